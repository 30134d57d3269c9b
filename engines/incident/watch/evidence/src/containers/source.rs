//! Caches the containers of one runtime, and decides when to read them again.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    net::Ipv6Addr,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::Timestamp;
use qd_diagnosis::{Address, Detail, Endpoint, Fact, Listener, ListenerState, RunState};
use qd_host_model::{
    Container, container_id,
    evidence::{Log, LogOrigin},
};
use qd_inspect::ProcessDir;
use serde_json::Value;

use super::{
    MainProcesses, parse,
    runtime::{Client, Runtime, RuntimeError},
};
use crate::{logs::parse_output, worker::Input};

const MAX_RESTART_GAP: Duration = Duration::from_secs(4);
const MAX_CONTAINERS: usize = 1024;
/// After this time, a tick starts no further inspection. Logs have the same budget.
const TICK_BUDGET: Duration = Duration::from_millis(400);
/// Each this many containers add a tick to the shortest pause between two listings.
const CONTAINERS_PER_TICK: usize = 60;
/// The shortest pause in ticks where each request starts a program.
const COMMAND_PAUSE: u64 = 8;
/// The pause is this many times as long while nothing changes.
const IDLE_FACTOR: u64 = 10;
/// The ticks after an error. A dockerd that closes its connection gets the time to shut down.
const RETRY_PAUSE: u64 = 5;
const SHUTDOWN_PAUSE: u64 = 120;
/// The most containers whose last lines are read, and the most running peers of those.
const MAX_DOWN_LOGS: usize = 32;
const MAX_PEER_LOGS: usize = 8;
/// The peers of a container that has finished its work are read for this long.
const RECENT_END: Duration = Duration::from_secs(600);
/// The ticks between two reads of a peer's log, with and without errors in it.
const FAILING_LOG_PAUSE: u64 = 3;
const QUIET_LOG_PAUSE: u64 = 60;

#[derive(Default)]
pub(super) struct Entry {
    /// The parts of the listing that change with the container's state.
    signature: String,
    is_running: bool,
    is_stale: bool,
    pub(super) container: Option<Arc<Container>>,
    pub(super) facts: Vec<Arc<Fact>>,
    pub(super) log: Option<Arc<Log>>,
    /// The tick from which the log is read again.
    log_due: u64,
}

pub(super) struct Source {
    pub(super) client: Client,
    pub(super) entries: BTreeMap<String, Entry>,
    pub(super) error: Option<RuntimeError>,
    /// Whether a tick has ended with no inspection or log left to read.
    has_loaded: bool,
    listed_at: Option<u64>,
    /// The tick of the last change of a container's state.
    changed_at: u64,
}

impl Source {
    pub(super) fn new(runtime: Runtime) -> Self {
        Self {
            client: Client::new(runtime),
            entries: BTreeMap::new(),
            error: None,
            has_loaded: false,
            listed_at: None,
            changed_at: 0,
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.entries.len() < MAX_CONTAINERS && self.entries.values().all(|it| it.container.is_some())
    }

    pub(super) fn is_loaded(&self) -> bool {
        self.has_loaded || self.error.is_some()
    }

    fn containers(&self) -> impl Iterator<Item = &Arc<Container>> {
        self.entries.values().filter_map(|it| it.container.as_ref())
    }

    fn is_due(&self, tick: u64, processes: &MainProcesses) -> bool {
        let Some(listed_at) = self.listed_at else { return true };
        let base = if self.client.runtime == Runtime::Podman {
            COMMAND_PAUSE
        } else {
            1
        };
        let shortest = base + (self.entries.len() / CONTAINERS_PER_TICK) as u64;
        let pause = match self.error {
            Some(RuntimeError::Closed(_)) => SHUTDOWN_PAUSE,
            Some(_) => RETRY_PAUSE * base,
            // A daemon records an exit shortly after the process has gone.
            None if listed_at <= processes.changed_at + 1 => shortest,
            None => IDLE_FACTOR * shortest,
        };
        tick - listed_at >= pause
    }

    pub(super) async fn update(&mut self, input: &Input, tick: u64, processes: &MainProcesses) {
        if self.is_due(tick, processes) {
            self.listed_at = Some(tick);
            let result = self
                .client
                .list()
                .await
                .map(|listed| self.set_listing(&listed, processes));
            // One slow response does not end the findings, but an old state must not pass for the present one.
            if result
                .as_ref()
                .is_err_and(|it| self.error.is_some() || !matches!(it, RuntimeError::TimedOut))
            {
                self.entries.clear();
            }
            self.error = result.err();
        }
        if self.error.is_none() {
            self.inspect(tick, input.sample.time).await;
        }
        if self.error.is_none() {
            self.read_logs(input, tick).await;
        }
    }

    fn set_listing(&mut self, listed: &[Value], processes: &MainProcesses) {
        let mut earlier = std::mem::take(&mut self.entries);
        let (running, others): (Vec<_>, Vec<_>) = listed.iter().partition(|it| it["State"] == "running");
        for item in running.into_iter().chain(others).take(MAX_CONTAINERS) {
            // The ID becomes a part of paths and arguments.
            let Some(id) = item["Id"].as_str().and_then(container_id) else {
                continue;
            };
            let mut entry = earlier.remove(id).unwrap_or_default();
            entry.is_running = item["State"] == "running";
            // The status is `Up 3 hours (healthy)` or `Exited (1) 5 seconds ago`. Only its age shows a brief new run.
            let status = item["Status"].as_str().unwrap_or_default();
            let is_recent = status.contains("second");
            let detail = if is_recent && !entry.is_running {
                Some(status)
            } else {
                status.split(['(', ')']).nth(1)
            };
            let (state, names, networks) = (&item["State"], &item["Names"], &item["NetworkSettings"]);
            let signature = format!(
                "{state}{names}{networks}{detail:?}{is_recent}{:?}",
                processes.by_container.get(id)
            );
            entry.is_stale |= entry.signature != signature || state == "restarting" || entry.container.is_none();
            entry.signature = signature;
            self.entries.insert(id.to_owned(), entry);
        }
    }

    async fn inspect(&mut self, tick: u64, now: Timestamp) {
        let start = Instant::now();
        let mut stale = Vec::from_iter(self.entries.iter_mut().filter(|(_, it)| it.is_stale));
        stale.sort_by_key(|(_, it)| it.is_running);
        for (id, entry) in stale.into_iter().take_while(|_| start.elapsed() < TICK_BUDGET) {
            entry.is_stale = false;
            let inspected = match self.client.inspect(id).await {
                Err(error @ RuntimeError::Closed(_)) => {
                    self.error = Some(error);
                    return self.entries.clear();
                }
                result => result.unwrap_or_default(),
            };
            let Some(mut new) = parse::container(&inspected, self.client.runtime.command()) else {
                *entry = Entry::default();
                continue;
            };
            if new.lifecycle.ended_at.is_some() {
                parse::apply_events(&mut new, &self.client.events(id).await);
            }
            if is_between_runs(&new, now) {
                (new.lifecycle.state, entry.is_stale) = (RunState::Restarting, true);
            }
            if let Some(old) = &entry.container {
                keep_discarded(old, &mut new);
            }
            if entry.container.as_deref() != Some(&new) {
                (entry.facts, entry.log_due, self.changed_at) = (facts(&new), 0, tick);
                entry.container = Some(Arc::new(new));
            }
        }
    }

    /// Reads the last lines of the containers that are down, and the errors of peers whose log is no readable file.
    async fn read_logs(&mut self, input: &Input, tick: u64) {
        let (start, now) = (Instant::now(), input.sample.time);
        let mut down = Vec::from_iter(
            self.containers()
                .filter(|it| it.lifecycle.outage(now).is_some())
                .cloned(),
        );
        down.sort_by_key(|it| Reverse((it.has_restart_policy || it.project.is_some(), it.lifecycle.ended_at)));
        down.truncate(MAX_DOWN_LOGS);
        let files = input.logs.iter().filter(|log| {
            log.origin == LogOrigin::Attached && !log.last_lines.is_empty() && !log.label.contains("/local-logs/")
        });
        let followed = Vec::from_iter(files.filter_map(|log| container_id(&log.label)));
        let is_unread = |it: &Container| it.is_running() && !followed.contains(&it.id.as_str());
        let could_be_missed = |it: &Container| {
            !it.is_one_off && (!it.has_finished() || it.lifecycle.ended_at > Some(now.before(RECENT_END)))
        };
        let peers = self
            .containers()
            .filter(|it| down.iter().any(|other| other.is_peer(it) && could_be_missed(other)) && is_unread(it));
        let wanted = Vec::from_iter(down.iter().chain(peers.take(MAX_PEER_LOGS)).cloned());
        for (id, entry) in self
            .entries
            .iter_mut()
            .filter(|(_, it)| it.log_due > 0 || it.log.is_some())
        {
            if wanted.iter().all(|it| it.id != *id) {
                (entry.log, entry.log_due) = (None, 0);
            }
        }
        let shortest = if self.client.runtime == Runtime::Podman {
            COMMAND_PAUSE
        } else {
            FAILING_LOG_PAUSE
        };
        for container in wanted.iter().take_while(|_| start.elapsed() < TICK_BUDGET) {
            let Some(entry) = self.entries.get_mut(&container.id).filter(|it| it.log_due <= tick) else {
                continue;
            };
            let Ok(text) = self.client.output(&container.id).await else {
                (entry.log, entry.log_due) = (None, tick + QUIET_LOG_PAUSE);
                continue;
            };
            let main = container.pid.and_then(|pid| input.sample.process_by_pid(pid));
            let writer = main.and_then(|main| qd_catalog::Catalog::current().by_process(&main.info));
            let mut log = parse_output(&text, container, writer, now);
            entry.log_due = if !is_unread(container) {
                (log.patterns, log.has_new_errors) = (Vec::new(), false);
                u64::MAX
            } else if log.has_new_errors {
                tick + shortest
            } else {
                tick + (tick - self.changed_at).clamp(shortest, QUIET_LOG_PAUSE)
            };
            entry.log = Some(Arc::new(log));
        }
        self.has_loaded |= start.elapsed() < TICK_BUDGET && self.entries.values().all(|it| !it.is_stale);
    }
}

/// Returns whether Podman is about to restart a container. It has no state for that.
fn is_between_runs(container: &Container, now: Timestamp) -> bool {
    let run = &container.lifecycle;
    let has_just_ended = run
        .ended_at
        .is_some_and(|end| now.since(end).max(end.since(now)) < MAX_RESTART_GAP);
    let is_down = matches!(run.state, RunState::Exited | RunState::Stopped | RunState::Unknown);
    container.client == "podman" && container.has_restart_policy && run.restarts > 0 && is_down && has_just_ended
}

/// Keeps what a daemon discards: the addresses at an exit, the result at a restart, and old events.
fn keep_discarded(old: &Container, new: &mut Container) {
    if !new.is_running() && new.addresses.is_empty() {
        new.addresses.clone_from(&old.addresses);
    }
    let (old, new) = (&old.lifecycle, &mut new.lifecycle);
    if old.ended_at == new.ended_at && old.exit_code.is_some() {
        if new.exit_code.is_none() {
            (new.result, new.exit_code, new.last_run) = (old.result, old.exit_code, old.last_run);
        } else if (old.state, new.state) == (RunState::Stopped, RunState::Exited) && new.exit_code != Some(137) {
            new.state = RunState::Stopped;
        }
    }
}

/// Returns a container's addresses, and its ports on the host.
fn facts(container: &Container) -> Vec<Arc<Fact>> {
    let is_up = container.pid.is_some();
    let is_on_host = container.networks == ["host"];
    let exposed = container.exposed_ports.iter().filter(|_| is_on_host && !is_up);
    let exposed = exposed.map(|port| (Ipv6Addr::UNSPECIFIED, *port).into());
    let listeners = container
        .published_ports
        .iter()
        .map(|(host, _)| *host)
        .chain(exposed)
        .map(|address| {
            Detail::Listens(Listener {
                endpoint: Endpoint::Tcp(address, None),
                state: if is_up {
                    ListenerState::Open
                } else {
                    ListenerState::Configured
                },
                source: format!("its {} ports", if is_on_host { "exposed" } else { "published" }),
                ..Listener::default()
            })
        });
    let pid = container.pid.filter(|_| !container.addresses.is_empty());
    let address = pid
        .and_then(|pid| ProcessDir::new(pid).namespace("net"))
        .map(|namespace| {
            Detail::Address(Address {
                ips: container.addresses.iter().map(|(ip, _)| *ip).collect(),
                namespace: Some(namespace),
                is_private: true,
            })
        });
    let since = container.lifecycle.started_at.unwrap_or(container.created_at);
    listeners
        .chain(address)
        .map(|detail| Arc::new(Fact::new(container.entity(), since, detail)))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn idle_containers_are_listed_seldom_and_inspected_once() {
        let listing = |status: &str| {
            Vec::from_iter((0..300).map(|n| json!({"Id": format!("{n:064}"), "State": "running", "Status": status})))
        };
        let (mut source, mut processes) = (Source::new(Runtime::Local("".into())), MainProcesses::default());
        source.set_listing(&listing("Up 2 hours (healthy)"), &processes);
        for entry in source.entries.values_mut() {
            (entry.is_stale, entry.container) = (false, Some(Arc::default()));
        }
        for (status, stale) in [("Up 3 hours (healthy)", 0), ("Up 3 hours (unhealthy)", 300)] {
            source.set_listing(&listing(status), &processes);
            assert_eq!(source.entries.values().filter(|it| it.is_stale).count(), stale);
        }
        source.listed_at = Some(100);
        assert!(!source.is_due(159, &processes) && source.is_due(160, &processes));
        processes.changed_at = 110;
        assert!(source.is_due(110, &processes));
        source.error = Some(RuntimeError::Closed("shutdown".into()));
        assert!(!source.is_due(200, &processes));
    }
}
