//! The loop that joins discovery, the probe and the logs.

use std::{
    collections::{BTreeMap, HashSet},
    io,
    path::PathBuf,
    sync::mpsc::{Receiver, RecvTimeoutError},
    time::{Duration, Instant},
};

use qd_probe_http::{Address, ObservedOperation, Role};
use qd_probe_loader::{Budget, Capability, LoadError, parent_pid, require};
use qd_probe_protocols::{Protocol, UndecodedReason};
use serde::{Deserialize, Serialize};

use crate::{
    ProbeState, Request, Status,
    discovery::{self, Inventory},
    ledger::{Second, second_of},
    service::{MAX_RUN_SECONDS, RETENTION_SECONDS, Tick, TrackedService},
    tls::TlsObstacle,
    tracer::{Tracer, now},
};

const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// A poll that takes this long and returns nothing has found no events. The next one waits, which saves wake-ups.
const QUIET_POLL: Duration = Duration::from_millis(20);
const QUIET_PAUSE: Duration = Duration::from_millis(100);

/// A function that removes a path's query and replaces its IDs by placeholders.
pub type FoldPath = fn(&str) -> String;

/// The settings of [`run`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MonitorConfig {
    /// Whether the probe may be loaded.
    pub may_trace: bool,
    /// The time after the last [`Control`] at which the probe is detached.
    pub idle_timeout: Option<Duration>,
    /// Whether the metrics cover the whole run, of at most an hour, instead of ten seconds. All requests are then emitted.
    pub is_cumulative: bool,
    /// Replaces the probe's default budget.
    #[serde(skip)]
    pub budget: Option<Budget>,
    /// Limits the services to the processes that work below this directory.
    #[serde(skip)]
    pub scope: Option<PathBuf>,
}

/// The services whose requests are emitted.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub enum Watch {
    /// No service.
    #[default]
    Nothing,
    /// The service with this key.
    Service(String),
    /// Every service.
    All,
}

/// A command to the monitor.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Control {
    /// Restarts the idle timeout.
    KeepAlive,
    /// Replaces the watch, under an ID of the caller's choice. The latest requests are emitted first.
    Watch(u64, Watch),
}

/// An output of the monitor.
#[derive(Debug, Serialize, Deserialize)]
pub enum Event {
    /// The state after the first scan, at the start of the measurement, and then each second.
    Status(Status),
    /// A request, with the ID of its watch.
    Request(u64, Box<Request>),
}

struct Monitor {
    config: MonitorConfig,
    fold_path: FoldPath,
    inventory: Inventory,
    services: BTreeMap<String, TrackedService>,
    tracer: Option<Tracer>,
    state: ProbeState,
    watch: (u64, Watch),
    controlled_at: Instant,
    started: Second,
    /// The second in which the probe's requests count.
    second: Second,
}

impl Monitor {
    fn set_inventory(&mut self, inventory: Inventory) {
        for service in self.services.values_mut() {
            service.stopped.get_or_insert(self.second);
        }
        for found in &inventory.services {
            let service = self.services.entry(found.info.key.clone()).or_default();
            (service.found, service.stopped) = (found.clone(), None);
        }
        let is_listening = |pid| inventory.services.iter().any(|it| it.info.pid == pid);
        let retention = if self.config.is_cumulative {
            MAX_RUN_SECONDS
        } else {
            RETENTION_SECONDS
        };
        self.services.retain(|_, it| {
            let was_used = it.protocol.is_some() && it.found.info.pid.is_some() && !is_listening(it.found.info.pid);
            it.stopped.is_none_or(|at| was_used && self.second - at < retention)
        });
        self.inventory = inventory;
        self.apply_watch();
    }

    fn apply_watch(&mut self) {
        for (key, service) in self.services.iter_mut().filter(|(_, it)| it.listing.is_none()) {
            if matches!(&self.watch.1, Watch::Service(watched) if watched == key) || matches!(self.watch.1, Watch::All)
            {
                service.watch(self.config.is_cumulative);
            }
        }
    }

    fn control(&mut self, control: Control) {
        self.controlled_at = Instant::now();
        if let Control::Watch(id, watch) = control {
            self.watch = (id, watch);
            self.services.values_mut().for_each(|it| it.listing = None);
            self.apply_watch();
        }
    }

    fn fail(&mut self, error: &LoadError) {
        self.tracer = None;
        self.state = match error {
            LoadError::Capabilities(_) if !qd_root::is_root() => ProbeState::Denied,
            _ => ProbeState::Failed(error.to_string().lines().next().unwrap_or_default().to_owned()),
        };
    }

    /// Attaches or detaches the probe. A failure is final.
    fn update_probe(&mut self) {
        if !matches!(
            self.state,
            ProbeState::Starting | ProbeState::Tracing | ProbeState::Paused
        ) {
            return;
        }
        let pids = HashSet::from_iter(self.inventory.services.iter().filter_map(|it| it.info.pid));
        if pids.is_empty()
            || self
                .config
                .idle_timeout
                .is_some_and(|it| self.controlled_at.elapsed() >= it)
        {
            (self.tracer, self.state) = (None, ProbeState::Paused);
            return;
        }
        match self.tracer.take().map_or_else(
            || Tracer::start(self.config.budget.unwrap_or(Budget::DEFAULT), &pids),
            Ok,
        ) {
            Ok(mut tracer) => {
                tracer.set_services(pids);
                (self.tracer, self.state) = (Some(tracer), ProbeState::Tracing);
            }
            Err(error) => self.fail(&error),
        }
    }

    fn attribute(&mut self, observed: ObservedOperation) -> Option<(&mut TrackedService, Request)> {
        let service = self
            .services
            .get_mut(self.inventory.attribute(&observed, parent_pid)?)?;
        if let (Role::Server, Some(Address::Tcp(address))) = (observed.role, &observed.server)
            && (observed.is_tls || observed.operation.protocol == Protocol::Tls)
        {
            service.tls_ports.insert(address.port());
        } else if observed.is_tls && observed.role == Role::Server && observed.server.is_none() {
            service.tls_ports.extend(&service.found.info.ports);
        }
        let tracer = self.tracer.as_mut()?;
        let is_received = observed.role == Role::Server;
        if observed.operation.undecoded == Some(UndecodedReason::Encrypted) {
            let obstacle = tracer.explain_encrypted(&observed).filter(|_| is_received);
            // Handshakes are among these exchanges, so counting them would spoil the rate and the choice of the source.
            if obstacle == Some(TlsObstacle::NotYet) {
                service.note_early_tls(self.second);
                return None;
            }
            service.tls_obstacle = obstacle.or(service.tls_obstacle.take());
        }
        let clients = is_received.then(|| tracer.probe.client_pids(&observed));
        // The polls of a store's pane always succeed, and would dilute the share of errors.
        let is_from_viewer = clients.as_ref().is_some_and(|pids| self.inventory.is_from_viewer(pids));
        if is_from_viewer && observed.operation.protocol == Protocol::Redis {
            return None;
        }
        let mut request = Request::from_probe(observed);
        request.caller = clients.and_then(|pids| self.inventory.caller(&pids));
        service.found.info.own_name().clone_into(&mut request.service);
        request.display_name.clone_from(&service.found.info.name);
        request.fold(self.fold_path);
        Some((service, request))
    }

    /// Returns the time that the next call may wait.
    fn poll_probe(&mut self) -> Duration {
        let (Some(tracer), second, started) = (&mut self.tracer, self.second, Instant::now()) else {
            return Duration::ZERO;
        };
        let ended = tracer
            .probe
            .poll()
            .inspect_err(|error| self.fail(error))
            .unwrap_or_default();
        if ended.is_empty() && started.elapsed() >= QUIET_POLL {
            return QUIET_PAUSE;
        }
        let is_cumulative = self.config.is_cumulative;
        for observed in ended {
            match self.attribute(observed) {
                Some((service, request)) if is_cumulative => service.add_probed(second, request),
                Some((service, request)) => service.add_to_timeline(second, request),
                None => {}
            }
        }
        Duration::ZERO
    }

    fn close_second(&mut self) {
        let Some(tracer) = &mut self.tracer else { return };
        let coverage = tracer.take_coverage();
        for service in self
            .services
            .values_mut()
            .filter(|it| it.stopped.is_none() && it.found.info.pid.is_some())
        {
            service.probed.cover(self.second, coverage);
        }
        for observed in tracer.probe.pending() {
            if let Some((service, request)) = self.attribute(observed) {
                service.pending.push(request);
            }
        }
    }

    fn status(&mut self) -> Event {
        let since = self.config.is_cumulative.then_some(self.started);
        let tick = Tick {
            now: now(),
            probe: &self.state,
            since,
            fold_path: self.fold_path,
        };
        self.second = second_of(tick.now);
        let mut services = Vec::from_iter(self.services.values_mut().map(|it| it.status(&tick)));
        // A file without a listener is listed only if it has had requests.
        services.retain(|it| !it.info.listeners.is_empty() || it.source.is_some() && it.protocol.is_some());
        let position = |key: &str| self.inventory.services.iter().position(|it| it.info.key == key);
        services.sort_by_cached_key(|it| (it.protocol.is_none(), it.source.is_none(), position(&it.info.key)));
        Event::Status(Status {
            time: tick.now,
            probe: self.state.clone(),
            services,
        })
    }
}

/// Measures until `emit` returns false or `controls` is closed.
pub fn run(
    config: MonitorConfig,
    fold_path: FoldPath,
    controls: &Receiver<Control>,
    emit: &mut dyn FnMut(Event) -> bool,
) -> io::Result<()> {
    let scans = discovery::start(config.scope.clone())?;
    let first = scans.recv_timeout(DISCOVERY_TIMEOUT);
    let first = first.map_err(|_| io::Error::other("the scan of this machine's listeners timed out"))?;
    let mut monitor = Monitor {
        config,
        fold_path,
        inventory: Inventory::default(),
        services: BTreeMap::new(),
        tracer: None,
        state: ProbeState::Starting,
        watch: Default::default(),
        controlled_at: Instant::now(),
        started: second_of(now()),
        second: second_of(now()),
    };
    monitor.set_inventory(first);
    if !monitor.config.may_trace {
        monitor.state = ProbeState::Off;
    } else if let Err(error) = require(&Capability::TRACING) {
        monitor.fail(&error);
    } else if !emit(monitor.status()) {
        return Ok(());
    }
    monitor.update_probe();
    monitor.started = second_of(now());
    let mut is_open = emit(monitor.status());
    let mut pause = Duration::ZERO;
    while is_open {
        let rest = Duration::from_nanos((1_000_000_000 - now().0.rem_euclid(1_000_000_000)).unsigned_abs());
        match controls.recv_timeout(if monitor.tracer.is_some() {
            rest.min(pause)
        } else {
            rest
        }) {
            Ok(control) => monitor.control(control),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        pause = monitor.poll_probe();
        let status = (second_of(now()) != monitor.second).then(|| {
            monitor.close_second();
            for service in monitor.services.values_mut() {
                service.release_slow(monitor.second, &monitor.inventory.services);
            }
            if let Ok(inventory) = scans.try_recv() {
                monitor.set_inventory(inventory);
            }
            monitor.update_probe();
            monitor.status()
        });
        let listings = monitor.services.values_mut().filter_map(|it| it.listing.as_mut());
        let requests = listings.flat_map(|it| std::mem::take(&mut it.queue));
        is_open = requests
            .map(|it| Event::Request(monitor.watch.0, Box::new(it)))
            .chain(status)
            .all(&mut *emit);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_stopped_early_stays_in_a_long_measurement() {
        for is_cumulative in [false, true] {
            let mut service = TrackedService::default();
            (service.protocol, service.found.info.pid, service.stopped) = (Some(Protocol::Http1), Some(7), Some(0));
            let mut monitor = Monitor {
                config: MonitorConfig {
                    is_cumulative,
                    ..MonitorConfig::default()
                },
                fold_path: str::to_owned,
                inventory: Inventory::default(),
                services: [("web".to_owned(), service)].into(),
                tracer: None,
                state: ProbeState::Off,
                watch: Default::default(),
                controlled_at: Instant::now(),
                started: 0,
                second: 600,
            };
            monitor.set_inventory(Inventory::default());
            assert_eq!(monitor.services.contains_key("web"), is_cumulative);
        }
    }
}
