//! The running probe: the eBPF programs and the reassembler behind them.

use std::time::{Duration, Instant};

use aya::{
    maps::{Array, HashMap, MapData, PerCpuArray},
    util::KernelVersion,
};
use qd_core::{Clock, RealClock, Timestamp};
use qd_probe_loader::{
    Budget, Capability, KernelClock, LoadError, Object, Overhead, Probe, Progress, Target, Throttle,
    include_bytes_aligned, require,
};

use crate::{
    Config, Coverage, ObservedFlow, Reassembler, Stats, TrafficConfig,
    clients::ClientIndex,
    decoders::Decoders,
    event::{self, Counter},
    tls::TlsProbes,
};

pub(crate) static OBJECT: &[u8] = include_bytes_aligned!("../bpf/http.bpf.o");
const RING_BYTES: u32 = 16 << 20;
/// The programs never wake the reader, since that would slow down the traced process.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
const TICK_INTERVAL: Duration = Duration::from_millis(250);
const TLS_CAPABILITIES: &[Capability] = &[Capability::SysPtrace, Capability::SysAdmin];
/// An odd number, at which the programs record nothing.
const STARTUP_WINDOW: u32 = 1;

fn set_window(map: &mut Array<MapData, u32>, window: u32) -> Result<(), LoadError> {
    let written = map.set(0, &window, 0);
    written.map_err(|error| LoadError::failed("write map `window_number`", &error))
}

/// The receivers of the kernel's chunks.
pub(crate) struct Parsers {
    pub(crate) http1: Reassembler,
    pub(crate) others: Decoders,
    /// Present if the target may have both ends of a connection.
    pub(crate) clients: Option<ClientIndex>,
}

impl Parsers {
    /// Processes an event, and returns its time.
    fn push(&mut self, event: &[u8], clock: KernelClock) -> Option<Timestamp> {
        let (chunk, state) = event::decode(event, clock)?;
        let time = chunk.time;
        if let Some(clients) = &mut self.clients {
            clients.add(&chunk);
        }
        if let Some(state) = state {
            self.others.push(&chunk, state);
        } else {
            // A connection that was joined within a body turns out to be HTTP/1 only later.
            self.others.discard(chunk.connection);
            self.http1.push(chunk);
        }
        Some(time)
    }

    fn interrupt(&mut self, time: Timestamp) {
        self.http1.interrupt(time);
        self.others.finish();
    }
}

/// The connections that the kernel reports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Http1,
    AllProtocols,
}

/// A probe of the HTTP/1 traffic of some processes. Dropping it detaches its programs.
pub struct HttpProbe {
    probe: Probe,
    pub(crate) parsers: Parsers,
    verdicts: HashMap<MapData, u64, u8>,
    counters: PerCpuArray<MapData, i64>,
    skip_hints: HashMap<MapData, u64, [u64; 2]>,
    tls: Option<TlsProbes>,
    ticked_at: Instant,
    lost_events: u64,
    throttle: Throttle,
    window_number: Array<MapData, u32>,
    /// The value in `window_number`: the number of pauses and resumptions.
    window: u32,
    /// The start of the current pause, until the reassembler has reached it.
    paused_at: Option<Timestamp>,
    started_at: Instant,
    /// The start of the current window; `None` during a pause.
    resumed_at: Option<Instant>,
    /// The length of all earlier windows.
    observed: Duration,
}

impl HttpProbe {
    /// Starts tracing. With `has_tls`, it also traces the OpenSSL functions that the target's processes have mapped,
    /// which needs a target `pid`.
    pub fn start(target: &Target, has_tls: bool, config: Config) -> Result<Self, LoadError> {
        let config = TrafficConfig {
            limits: config,
            has_tls,
            is_server_only: false,
        };
        Self::start_with_scope(target, config, Scope::Http1, &[])
    }

    pub(crate) fn start_with_scope(
        target: &Target,
        config: TrafficConfig,
        scope: Scope,
        tls_pids: &[u32],
    ) -> Result<Self, LoadError> {
        let (has_tls, has_decoders) = (config.has_tls, scope == Scope::AllProtocols);
        if has_tls && target.pid.is_none() {
            return Err(LoadError::Target(
                "cannot decode TLS without a process whose library to trace: give a pid or a port".to_owned(),
            ));
        }
        let has_typed_task = KernelVersion::current().is_ok_and(|version| version >= KernelVersion::new(5, 11, 0));
        let object = Object {
            bytes: OBJECT,
            globals: &[
                // `trace_tls` may add the uprobes later.
                ("has_tls", &[(has_tls || has_decoders).into()]),
                ("has_decoders", &[has_decoders.into()]),
                ("is_server_only", &[config.is_server_only.into()]),
                ("has_typed_task", &[has_typed_task.into()]),
            ],
            map_sizes: &[("events", RING_BYTES)],
            capabilities: if has_tls { TLS_CAPABILITIES } else { &[] },
        };
        let mut probe = Probe::load(&object, target)?;
        // Attaching the uprobes takes up to a second. TLS would be reported as encrypted if the other programs ran by then.
        let mut window_number = probe.take_map("window_number")?;
        set_window(&mut window_number, STARTUP_WINDOW)?;
        probe.attach("socket_destroyed", "tcp_destroy_sock")?;
        // The exit hook clears what the entry hook sets.
        probe.attach("syscall_exit", "sys_exit")?;
        probe.attach("syscall_enter", "sys_enter")?;
        let tls = has_tls.then(|| TlsProbes::start(&mut probe)).transpose()?;
        let mut throttle = Throttle::new(&mut probe)?;
        if let Some(tls) = &tls {
            throttle.set_uprobe_cost(tls.uprobes.call_cost);
        }
        let started_at = Instant::now();
        let mut started = Self {
            started_at,
            resumed_at: Some(started_at),
            observed: Duration::ZERO,
            throttle,
            window_number,
            window: 0,
            paused_at: None,
            counters: probe.take_map("counters")?,
            skip_hints: probe.take_map("skip_hints")?,
            verdicts: probe.take_map("verdicts")?,
            probe,
            parsers: Parsers {
                http1: Reassembler::new(config.limits),
                others: Decoders::new(config.limits),
                clients: (has_decoders && !config.is_server_only).then(ClientIndex::default),
            },
            tls,
            ticked_at: Instant::now(),
            lost_events: 0,
        };
        for pid in tls_pids {
            let _repeated_by_the_caller = started.trace_tls(*pid);
        }
        set_window(&mut started.window_number, 0)?;
        started.started_at = Instant::now();
        started.resumed_at = Some(started.started_at);
        Ok(started)
    }

    /// Waits briefly for traffic, and returns the flows that have ended.
    pub fn poll(&mut self) -> Result<Vec<ObservedFlow>, LoadError> {
        let (clock, mut newest) = (self.probe.clock(), None);
        // An empty ring buffer proves silence only up to here, since this thread may be suspended after reading it.
        let polled_at = RealClock::new().now().wall;
        let count = self.probe.poll(POLL_INTERVAL, |bytes| {
            newest = self.parsers.push(bytes, clock).or(newest);
        })?;
        if count == 0 && self.throttle.is_paused() {
            self.continue_pause()?;
        }
        self.enforce_budget();
        for hint in self.parsers.http1.take_hints() {
            let _only_an_optimization = self.skip_hints.insert(&hint.connection, &hint.offsets, 0);
        }
        for (connection, verdict) in self.parsers.others.take_verdicts() {
            let _repeated_at_next_chunk = self.verdicts.insert(&connection, &(verdict as u8), 0);
        }
        if self.ticked_at.elapsed() >= TICK_INTERVAL {
            self.ticked_at = Instant::now();
            let (now, lost) = (RealClock::new().now().wall, self.probe.lost());
            if std::mem::replace(&mut self.lost_events, lost) != lost {
                self.parsers.http1.note_loss(now);
                self.parsers.others.note_loss(now);
            }
            // With a backlog, timeouts follow the time of the events.
            let time = newest.unwrap_or(polled_at);
            let time = self.paused_at.map_or(time, |paused_at| time.min(paused_at));
            self.parsers.http1.tick(time);
            self.parsers
                .others
                .tick(time, |pid| qd_probe_loader::start_ticks(pid).is_some());
            if let Some(tls) = self.tls.as_mut().filter(|_| !self.throttle.is_paused()) {
                tls.rescan(&mut self.probe)?;
            }
        }
        Ok(self.parsers.http1.take_flows())
    }

    pub(crate) fn trace_tls(&mut self, pid: u32) -> Result<bool, LoadError> {
        require(TLS_CAPABILITIES)?;
        let tls = match &mut self.tls {
            Some(tls) => tls,
            absent => absent.insert(TlsProbes::start(&mut self.probe)?),
        };
        self.throttle.set_uprobe_cost(tls.uprobes.call_cost);
        let result = tls.scan(pid, &mut self.probe);
        if self.throttle.is_paused() {
            tls.uprobes.detach();
        }
        result
    }

    pub(crate) fn coverage(&self) -> Coverage {
        let now = Instant::now();
        Coverage {
            elapsed: now - self.started_at,
            observed: self.observed + self.resumed_at.map_or(Duration::ZERO, |at| now - at),
        }
    }

    /// Handles a pause whose events have all been read.
    fn continue_pause(&mut self) -> Result<(), LoadError> {
        if let Some(paused_at) = self.paused_at.take() {
            self.parsers.interrupt(paused_at);
        }
        if self.throttle.should_resume() {
            self.probe.resume()?;
            if let Some(tls) = &mut self.tls {
                tls.resume(&mut self.probe)?;
            }
            self.next_window()?;
            self.resumed_at = Some(Instant::now());
            self.throttle.resume();
        }
        Ok(())
    }

    fn next_window(&mut self) -> Result<(), LoadError> {
        self.window = self.window.wrapping_add(1);
        set_window(&mut self.window_number, self.window)
    }

    /// Stops all programs at once, and detaches them.
    fn pause(&mut self) {
        let _reported_at_resumption = self.next_window();
        self.observed += self.resumed_at.take().map_or(Duration::ZERO, |at| at.elapsed());
        self.probe.pause();
        if let Some(tls) = &mut self.tls {
            self.throttle.add_uncounted(tls.uprobes.detach());
        }
    }

    /// Stops tracing, and returns the remaining flows, including unfinished ones. [`HttpProbe::stats`] is then final.
    pub fn finish(&mut self) -> Vec<ObservedFlow> {
        self.throttle.measure();
        if !self.throttle.is_paused() {
            self.pause();
        }
        let clock = self.probe.clock();
        self.probe.finish(|bytes| {
            self.parsers.push(bytes, clock);
        });
        if let Some(paused_at) = self.paused_at.take() {
            self.parsers.interrupt(paused_at);
        }
        self.parsers.http1.finish();
        self.parsers.others.finish();
        self.parsers.http1.take_flows()
    }

    /// Returns the totals of the kernel and the reassembler.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let count = |counter: Counter| {
            let per_cpu = self.counters.get(&(counter as u32), 0);
            per_cpu.map_or(0, |counts| u64::try_from(counts.iter().sum::<i64>()).unwrap_or(0))
        };
        let own = self.parsers.http1.stats();
        let tls_libraries = self.tls.as_ref().map(|tls| tls.libraries.clone()).unwrap_or_default();
        // A pause can hide the session of a socket that has been counted.
        let is_tls_count_valid = tls_libraries.is_empty() || !self.throttle.overhead().total.is_sampled();
        // A library that does no I/O itself, as in node, cannot be linked to its socket.
        let tls_connections = count(Counter::TlsSockets).saturating_sub(count(Counter::TlsSessions));
        Stats {
            lost_requests: own.lost_requests + count(Counter::LostRequests),
            invalid_requests: own.invalid_requests + count(Counter::InvalidRequests),
            lost_events: self.probe.lost(),
            http2_connections: count(Counter::Http2),
            tls_connections: if is_tls_count_valid { tls_connections } else { 0 },
            other_connections: count(Counter::Unrecognized),
            tls_libraries,
            ..own
        }
    }
}

impl Progress for HttpProbe {
    /// Returns the number of lost requests, which are this probe's events.
    fn lost(&self) -> u64 {
        self.stats().lost_requests
    }

    fn target_end(&mut self) -> Option<String> {
        self.probe.target_end()
    }

    fn overhead(&self) -> Option<Overhead> {
        Some(self.throttle.overhead())
    }

    fn set_budget(&mut self, budget: Budget) {
        self.throttle.set_budget(budget);
    }

    fn enforce_budget(&mut self) {
        if self.throttle.try_pause() {
            self.paused_at = Some(RealClock::new().now().wall);
            self.pause();
        }
    }
}
