//! The monitor and the history that a session's panes on one server share.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use qd_bus::Outlet;
use qd_core::{EngineHandle, Policy, Supervisor, Timestamp, Wake, WatchCell};
use qd_database::{
    connection::Target,
    control::{EndReport, EndRequest},
    history::{Entry, History, ServerName},
    model::{Session, Snapshot},
    monitor::{Monitor, MonitorConfig, Observer, VerdictChange, View},
};
use qd_pane::{
    OpenContext, Recording, Refused,
    view::{EngineGuard, refused},
};
use qd_redact::Redactor;

use super::past::{Past, ServerChoice};
use crate::recording::{EndRecord, STREAM, publish_verdict, service_name};

/// The pause before another attempt to load a time whose sample has yet to be taken.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A pane that shows the server.
struct Member {
    id: u64,
    outlet: Arc<Outlet>,
    view: View,
    /// The server, with this pane's right to the user's credentials.
    target: Target,
}

/// Records each sample and event once, however many panes show the server.
struct Panes {
    target: Target,
    /// The pane that has changed its view last is the last.
    members: Mutex<Vec<Member>>,
    /// Whether the recorder has received the last entry.
    is_recorded: AtomicBool,
}

impl Panes {
    /// Returns the outlet of a pane that is recorded, or else that of any.
    fn outlet(&self) -> Option<Arc<Outlet>> {
        let members = self.members.lock();
        let recorded = members.iter().find(|member| member.outlet.recorder().is_some());
        Some(Arc::clone(&recorded.or(members.first())?.outlet))
    }
}

impl Observer for Panes {
    fn needs_keyframe(&self) -> bool {
        let recorder = self.outlet().and_then(|outlet| outlet.recorder());
        recorder
            .is_some_and(|recorder| !self.is_recorded.load(Ordering::Relaxed) || recorder.needs_keyframe(STREAM.name))
    }

    fn store(&self, entry: &Entry) {
        let is_keyframe = entry.keyframe_server().is_some();
        let is_readable = is_keyframe || self.is_recorded.load(Ordering::Relaxed);
        let recorder = self.outlet().and_then(|outlet| outlet.recorder());
        let recorder = recorder.filter(|_| is_readable);
        if let Some(recorder) = &recorder {
            recorder.append(STREAM.name, entry.time, &entry.bytes, is_keyframe);
        }
        self.is_recorded.store(recorder.is_some(), Ordering::Relaxed);
    }

    fn verdict_changed(&self, change: &VerdictChange<'_>) {
        if let Some(outlet) = self.outlet() {
            publish_verdict(&outlet, &self.target, change);
        }
    }

    fn session_ended(&self, request: &EndRequest, session: Option<&Session>, result: &qd_database::Result<EndReport>) {
        if let Some(outlet) = self.outlet() {
            EndRecord::new(&self.target, request, session, result).publish(&outlet);
        }
    }
}

/// The running monitor of one server. It stops with the last pane.
struct SharedMonitor {
    handle: EngineGuard<Monitor>,
    panes: Arc<Panes>,
    login: WatchCell<Target>,
    views: WatchCell<Vec<View>>,
    history: Arc<Mutex<History>>,
}

/// The monitors of a session.
#[derive(Default)]
struct Monitors(Mutex<Vec<Weak<SharedMonitor>>>);

/// Returns a server's names in the history. The key must outlast a restart.
fn server_name(target: &Target) -> ServerName {
    let socket = match target {
        // A program without a port may be named by its pid. Containers can have the same paths.
        Target::Local(server) if server.tcp.is_none() && !server.service.starts_with("container:") => {
            server.socket_paths.first()
        }
        _ => None,
    };
    ServerName {
        key: socket.cloned().unwrap_or_else(|| service_name(target)),
        shown: target.name(),
    }
}

/// Returns whether two targets can share a monitor. A local server may have been restarted between them.
fn is_same_server(first: &Target, second: &Target) -> bool {
    match (first, second) {
        (Target::Local(first), Target::Local(second)) => first.service == second.service && first.uid == second.uid,
        _ => first == second,
    }
}

/// Returns the login that replaces the current one. Credentials are used while a pane that the user has chosen is open.
fn next_login<'a>(current: &Target, wanted: impl Iterator<Item = &'a Target>) -> Option<&'a Target> {
    let best = wanted.max_by_key(|target| target.may_use_credentials())?;
    (best.may_use_credentials() != current.may_use_credentials()).then_some(best)
}

impl SharedMonitor {
    fn start(links: &PaneLinks, target: Target, first: Member) -> Result<Self, Refused> {
        let login = WatchCell::new(target.clone());
        let views = WatchCell::new(Vec::new());
        let history = Arc::<Mutex<History>>::default();
        let panes = Arc::new(Panes {
            target: target.clone(),
            members: Mutex::new(vec![first]),
            is_recorded: AtomicBool::new(false),
        });
        let config = MonitorConfig {
            name: server_name(&target),
            target: login.clone(),
            views: views.clone(),
            history: Arc::clone(&history),
            observer: Arc::<Panes>::clone(&panes),
        };
        let policy = Policy::default();
        let stop_timeout = policy.stop_deadline;
        let source = links.outlet.source().clone();
        let handle = links.supervisor.start(source, config, policy).map_err(refused)?;
        Ok(Self {
            handle: EngineGuard::new(handle, Arc::clone(&links.wake), stop_timeout),
            panes,
            login,
            views,
            history,
        })
    }

    /// Changes the list of panes, and passes their views and login to the monitor.
    fn update_members(&self, change: impl FnOnce(&mut Vec<Member>)) {
        let mut members = self.panes.members.lock();
        change(&mut members);
        let views = Vec::from_iter(members.iter().map(|member| member.view.clone()));
        if *self.views.load() != views {
            self.views.publish(views);
        }
        if let Some(login) = next_login(&self.login.load(), members.iter().map(|member| &member.target)) {
            self.login.publish(login.clone());
        }
    }
}

/// The parts of a pane's [`OpenContext`] with which it starts or joins a monitor.
#[derive(Clone)]
struct PaneLinks {
    supervisor: Supervisor,
    wake: Wake,
    outlet: Arc<Outlet>,
    monitors: Arc<Monitors>,
}

/// One pane's share of a monitor.
pub(super) struct LiveSource {
    monitor: Arc<SharedMonitor>,
    /// Identifies this pane. Its outlet does not, since a pane that is opened anew has that of the old one.
    id: u64,
    target: Target,
    links: PaneLinks,
}

impl LiveSource {
    pub(super) fn open(context: &OpenContext<'_>, target: Target) -> Result<Self, Refused> {
        let links = PaneLinks {
            supervisor: context.supervisor.clone(),
            wake: Arc::clone(&context.wake),
            outlet: Arc::clone(context.outlet),
            monitors: context.share(|| Ok(Monitors::default()))?,
        };
        Self::join(links, target)
    }

    /// Returns the same pane's share of the monitor of another target.
    pub(super) fn with_target(&self, target: Target) -> Result<Self, Refused> {
        Self::join(self.links.clone(), target)
    }

    fn join(links: PaneLinks, target: Target) -> Result<Self, Refused> {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        let member = Member {
            id,
            outlet: Arc::clone(&links.outlet),
            view: View::Sessions,
            target: target.clone(),
        };
        let mut running = links.monitors.0.lock();
        running.retain(|monitor| monitor.strong_count() > 0);
        let mut others = running.iter().filter_map(Weak::upgrade);
        let monitor = match others.find(|monitor| is_same_server(&monitor.panes.target, &target)) {
            Some(monitor) => {
                monitor.update_members(|members| members.push(member));
                monitor
            }
            None => {
                let monitor = Arc::new(SharedMonitor::start(&links, target.clone(), member)?);
                running.push(Arc::downgrade(&monitor));
                monitor
            }
        };
        drop(running);
        Ok(Self {
            monitor,
            id,
            target,
            links,
        })
    }

    pub(super) fn target(&self) -> &Target {
        &self.target
    }

    pub(super) fn handle(&self) -> &EngineHandle<Monitor> {
        &self.monitor.handle
    }

    /// Returns the latest snapshot. An engine that has stopped or crashed has none.
    pub(super) fn snapshot(&self) -> Option<Arc<Snapshot>> {
        let is_running = self.handle().states().load().is_running();
        is_running.then(|| self.handle().snapshot())
    }

    pub(super) fn history(&self) -> Arc<Mutex<History>> {
        Arc::clone(&self.monitor.history)
    }

    pub(super) fn show(&self, view: View) {
        self.monitor.update_members(|members| {
            let changed = members
                .iter()
                .position(|member| member.id == self.id && member.view != view);
            if let Some(index) = changed {
                let member = members.remove(index);
                members.push(Member { view, ..member });
            }
        });
    }

    /// Returns a function that loads the state at a time. If its sample may still arrive, the function also returns the
    /// delay before another attempt.
    pub(super) fn history_reader(&self) -> impl Fn(Timestamp) -> (Past, Option<Duration>) + Send + use<> {
        let history = self.history();
        let outlet = Arc::clone(&self.links.outlet);
        let name = server_name(&self.monitor.panes.target);
        move |at| {
            let now = outlet.bus().clock().now().wall;
            let mut past = Past::from_history(Arc::clone(&history), at);
            if past.data.notice.is_some()
                && let Some(recorder) = outlet.bus().recorder()
            {
                let recording = Recording {
                    path: recorder.path().to_owned(),
                    writer: Some(recorder),
                    end: None,
                };
                let key = name.redacted(&Redactor::configured().with_known_values()).key;
                past = Past::from_recording(&recording, &ServerChoice::Key(key), at);
            }
            (past, (at > now).then(|| at.since(now).saturating_add(RETRY_INTERVAL)))
        }
    }
}

impl Drop for LiveSource {
    fn drop(&mut self) {
        self.monitor.update_members(|members| {
            // The last pane stays, so that an ending that is still being observed gets its record.
            if members.len() > 1 {
                members.retain(|member| member.id != self.id);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use qd_database::connection::LocalServer;

    use super::*;

    fn local(uid: u32, may_use_credentials: bool) -> Target {
        Target::Local(LocalServer {
            service: "port 5432".to_owned(),
            uid: Some(uid),
            may_use_credentials,
            ..LocalServer::default()
        })
    }

    #[test]
    fn a_companion_shares_the_login_of_a_chosen_pane_while_that_is_open() {
        let companion = local(105, false);
        let chosen = local(105, true);
        assert!(is_same_server(&companion, &chosen) && !is_same_server(&local(1000, false), &chosen));
        assert_eq!(next_login(&companion, [&chosen, &companion].into_iter()), Some(&chosen));
        assert_eq!(next_login(&chosen, [&chosen, &companion].into_iter()), None);
        assert_eq!(next_login(&chosen, [&companion].into_iter()), Some(&companion));
    }
}
