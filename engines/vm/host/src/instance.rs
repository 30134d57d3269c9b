//! One VM instance: its configuration, current machine, console and request history.
//!
//! Requests run one at a time and may block on files and vCPUs, so call them from a blocking thread. Console input and
//! output never wait for a request. After a machine stops, its console and configuration are kept.

use std::collections::VecDeque;
use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use qd_core::Wake;
use qd_vm::model::config::Level;
use qd_vm::model::controller::{Controller, Outcome};
use qd_vm::model::file::{ConfigFile, CpuSource};
use qd_vm::model::{Action, Fault, Method, VmConfig};
use qd_vm::{Console, EngineChoice, Machine, State, StopReason};
use tokio::sync::watch;

use crate::backend::Backend;
use crate::host::MachineHost;
use crate::lines::Lines;
use crate::logger::Logger;
use crate::metrics::Metrics;
use crate::problem::{PanicDetector, Problem};
use crate::settings::{OnReboot, Settings};
use crate::view::{DeviceInfo, LifecycleState, RequestRecord, View};
use crate::window::WindowSizes;

/// The size limit of a configuration file or CPU template.
const MAX_CONFIG_BYTES: usize = 16 << 20;
const MAX_HISTORY: usize = 100;
/// Maximum bytes of input queued in addition to the serial port's backlog.
const MAX_QUEUED_INPUT: usize = 1 << 20;
const RETRY_INTERVAL: Duration = Duration::from_millis(2);
/// Minimum interval between console reads, so that a flooding guest does not cause a wakeup per byte.
const MIN_READ_INTERVAL: Duration = Duration::from_millis(10);
const CHUNK_SIZE: usize = 64 << 10;
/// A guest that resets sooner is in a boot loop and is not restarted.
const MIN_UPTIME: Duration = Duration::from_secs(1);
/// How long teardown waits for other threads to release the machine.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const METRICS_INTERVAL: Duration = Duration::from_secs(60);
/// QEMU's counters end with it, so the last line of metrics misses the drives' I/O of up to this time.
const DRIVE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The console of one run of an instance.
#[derive(Debug)]
pub struct Output {
    /// The guest's output.
    pub console: Arc<Console>,
    /// The run number, starting at 1.
    pub life: u64,
    /// Whether it continues a snapshot, whose earlier output is not here.
    pub restored: bool,
}

pub(crate) struct ActiveMachine {
    pub(crate) machine: Backend,
    pub(crate) since: Instant,
    /// When its console was first written.
    pub(crate) first: Arc<OnceLock<Instant>>,
    pub(crate) panic: Mutex<PanicDetector>,
}

/// State that is accessible without waiting for a request.
pub(crate) struct SharedState {
    pub(crate) live: ArcSwapOption<ActiveMachine>,
    output: ArcSwapOption<Output>,
    lives: AtomicU64,
    /// How the last run ended. Meaningless during a run.
    pub(crate) last: Mutex<LifecycleState>,
    /// The problems of the runs that have ended since the user last started the machine.
    pub(crate) past_problem: Mutex<Problem>,
    /// The notice of the emulator that the last start chose, if it did.
    pub(crate) emulation: Mutex<Option<String>>,
    pub(crate) window: Mutex<WindowSizes>,
    /// Uptime and boot time of the last run.
    times: Mutex<(Option<Duration>, Option<Duration>)>,
    pub(crate) queue: Mutex<VecDeque<u8>>,
    unheard: AtomicU64,
    /// Incremented on new console output and on state changes.
    news: watch::Sender<u64>,
    wake: Wake,
}

impl SharedState {
    fn notify(&self) {
        self.news.send_modify(|n| *n += 1);
    }

    /// Notifies subscribers and wakes the session.
    pub(crate) fn notify_and_wake(&self) {
        self.notify();
        (self.wake)();
    }

    /// Returns the change callback for a machine.
    pub(crate) fn watch(self: Arc<SharedState>, first: &Arc<OnceLock<Instant>>) -> qd_vm::Watch {
        let first = Arc::clone(first);
        Arc::new(move || {
            first.get_or_init(Instant::now);
            self.notify_and_wake();
        })
    }

    /// Makes `live` the current machine.
    pub(crate) fn enter(&self, live: ActiveMachine) -> Arc<ActiveMachine> {
        let life = self.lives.fetch_add(1, Ordering::SeqCst) + 1;
        let console = Arc::clone(live.machine.console());
        self.queue.lock().clear();
        self.output.store(Some(Arc::new(Output {
            console,
            life,
            restored: live.machine.kvm().is_some_and(Machine::is_restored),
        })));
        let live = Arc::new(live);
        self.live.store(Some(Arc::clone(&live)));
        self.resize(|_| ());
        self.notify_and_wake();
        live
    }
}

pub(crate) struct RequestState {
    controller: Controller,
    pub(crate) real: MachineHost,
}

/// An event from [`Instance::monitor`].
#[derive(Debug, Clone, Copy)]
pub enum InstanceEvent<'a> {
    /// A line of the console, without control characters.
    Line(&'a str),
    /// The lifecycle state changed.
    Life(&'a LifecycleState),
}

/// An API response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiResponse {
    /// The HTTP status code: 200, 204, 400 or 413.
    pub status: u16,
    /// JSON; none with 204.
    pub body: Option<String>,
}

/// An instance.
pub struct Instance {
    settings: Settings,
    /// The host requested a shutdown, so the next reset does not restart the guest.
    stopping: AtomicBool,
    /// Unnamed copies of a snapshot's drives, which exist as long as they are open.
    pub(crate) scratch_drives: Mutex<Vec<File>>,
    /// How the engine created it, for restarts and upgrades.
    pub(crate) birth: Mutex<Option<crate::VmSpec>>,
    /// Its guest continues in the next server, so its end here is not reported.
    pub(crate) is_suspended: AtomicBool,
    pub(crate) stage: Arc<SharedState>,
    pub(crate) requests: Mutex<RequestState>,
    calls: Mutex<VecDeque<RequestRecord>>,
    /// A copy of the configuration for views, which must not wait for a request.
    pub(crate) shown: Mutex<VmConfig>,
    /// The snapshot that it was restored from, or that was taken of it last.
    snapshot: Mutex<Option<String>>,
}

impl std::fmt::Debug for Instance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Instance")
            .field("id", &self.id())
            .field("life", &self.life())
            .finish_non_exhaustive()
    }
}

fn unreadable(path: &str, why: impl std::fmt::Display) -> Fault {
    Fault::Json(format!("{path}: {why}"))
}

impl Instance {
    /// Creates an unconfigured instance.
    pub fn new(settings: Settings) -> Arc<Instance> {
        let stage = Arc::new(SharedState {
            live: ArcSwapOption::empty(),
            output: ArcSwapOption::empty(),
            lives: AtomicU64::new(0),
            last: Mutex::default(),
            past_problem: Mutex::default(),
            emulation: Mutex::default(),
            window: Mutex::default(),
            times: Mutex::default(),
            queue: Mutex::default(),
            unheard: AtomicU64::new(0),
            news: watch::Sender::new(0),
            wake: Arc::clone(&settings.wake),
        });
        let requests = RequestState {
            controller: Controller::new(&settings.id).with_cwd(settings.cwd.clone()),
            real: MachineHost {
                id: settings.id.clone(),
                stage: Arc::clone(&stage),
                logger: Logger::default(),
                metrics: Metrics::default(),
                mmds: qd_vm::Options::default().mmds,
                console: settings.console,
                seccomp: settings.seccomp,
                engine: EngineChoice::Kvm,
                incoming: None,
            },
        };
        Arc::new(Instance {
            settings,
            stopping: AtomicBool::new(false),
            scratch_drives: Mutex::default(),
            birth: Mutex::default(),
            is_suspended: AtomicBool::new(false),
            stage,
            requests: Mutex::new(requests),
            calls: Mutex::default(),
            shown: Mutex::default(),
            snapshot: Mutex::default(),
        })
    }

    /// Reads a `--config-file` file and any CPU template that it names. The template's path is relative to `cwd`.
    /// Fails if a file is unreadable or invalid. The error includes the path and position.
    pub fn read_config(cwd: &Path, path: &str) -> Result<ConfigFile, Fault> {
        let text = qd_os::input::read_text(path, MAX_CONFIG_BYTES).map_err(|e| unreadable(path, e))?;
        let mut file = ConfigFile::read(&text).map_err(|e| unreadable(path, e))?;
        let config = &mut file.config;
        if let Some(CpuSource::Path(template)) = &config.cpu_config {
            let text =
                qd_os::input::read_text(cwd.join(template), MAX_CONFIG_BYTES).map_err(|e| unreadable(template, e))?;
            let read = serde_json::from_str(&text).map_err(|e| unreadable(template, e))?;
            config.cpu_config = Some(CpuSource::Inline(read));
        }
        Ok(file)
    }

    /// Returns the name.
    pub fn id(&self) -> &str {
        &self.settings.id
    }

    /// Chooses the engine of later starts. The default is KVM, without a fallback.
    pub fn set_engine(&self, engine: EngineChoice) {
        self.requests.lock().real.engine = engine;
    }

    /// Returns a notice with the reason if the current or last guest is emulated.
    pub fn emulation(&self) -> Option<String> {
        self.stage.emulation.lock().clone()
    }

    /// Clears the configuration, unless the machine is running.
    pub fn forget(&self) {
        self.settle();
        let mut requests = self.requests.lock();
        if self.stage.live.load().is_none() {
            requests.controller = Controller::new(self.id()).with_cwd(self.settings.cwd.clone());
            self.scratch_drives.lock().clear();
            self.set_snapshot(None);
        }
    }

    /// Records a configuration or start error as the lifecycle state.
    pub fn refuse(&self, why: String) {
        *self.stage.last.lock() = LifecycleState::Refused(why);
        self.stage.notify_and_wake();
    }

    /// Undoes [`Instance::refuse`] before the first start.
    pub(crate) fn clear_refusal(&self) {
        *self.stage.last.lock() = LifecycleState::New;
    }

    /// Applies a whole configuration without starting the machine.
    pub fn configure(&self, config: VmConfig) -> Result<(), Fault> {
        let mut requests = self.requests.lock();
        let requests = &mut *requests;
        let done = requests.controller.load(config, &mut requests.real);
        *self.shown.lock() = requests.controller.config().clone();
        done
    }

    /// Performs an action like the equivalent API request. May block.
    /// Fails if the action is invalid in this state, or fails.
    pub fn act(&self, action: Action) -> Result<Outcome, Fault> {
        self.settle();
        let mut requests = self.requests.lock();
        let requests = &mut *requests;
        match action {
            Action::Start | Action::SnapshotLoad(_) => self.stopping.store(false, Ordering::SeqCst),
            Action::CtrlAltDel => self.stopping.store(true, Ordering::SeqCst),
            _ => {}
        }
        let is_start = matches!(action, Action::Start | Action::SnapshotLoad(_));
        let done = requests.controller.request(action, &mut requests.real);
        if done.is_ok() {
            if is_start {
                *self.stage.past_problem.lock() = Problem::default();
            }
            self.shown.lock().clone_from(requests.controller.config());
            self.stage.notify_and_wake();
        }
        done
    }

    /// Handles an API request. May block.
    pub fn request(&self, method: &str, path: &str, body: Option<&[u8]>) -> ApiResponse {
        let (at, since) = (SystemTime::now(), Instant::now());
        let parsed = match Method::from_name(method) {
            Some(m) => Action::parse(m, path, body),
            None => Err(Fault::Path {
                method: other_method(method),
                path: path.chars().take(256).collect(),
            }),
        };
        let done = parsed.and_then(|action| self.act(action));
        let (answer, fault) = match done {
            Ok(Outcome::Answer(value)) => {
                let body = Some(value.to_string());
                (ApiResponse { status: 200, body }, None)
            }
            Ok(Outcome::Done | Outcome::Restored(_)) => (
                ApiResponse {
                    status: 204,
                    body: None,
                },
                None,
            ),
            Err(fault) => {
                let body = Some(fault.body());
                let status = fault.status().code();
                (ApiResponse { status, body }, Some(fault.to_string()))
            }
        };
        {
            let real = &mut self.requests.lock().real;
            real.metrics.call(method, path, fault.is_some());
            let (level, text) = match &fault {
                None => (
                    Level::Info,
                    format!("Request {method} {path} succeeded: {}.", answer.status),
                ),
                Some(why) => (
                    Level::Error,
                    format!("Request {method} {path} failed: {}: {why}", answer.status),
                ),
            };
            real.log(level, "api", &text);
        }
        let mut calls = self.calls.lock();
        if calls.len() >= MAX_HISTORY {
            calls.pop_front();
        }
        calls.push_back(RequestRecord {
            at,
            method: method.to_owned(),
            path: path.to_owned(),
            status: answer.status,
            took: since.elapsed(),
            fault,
        });
        answer
    }

    /// Starts the machine, killing it first if it is running. May block. Fails if the machine cannot be started.
    pub fn restart(&self) -> Result<(), Fault> {
        self.kill();
        self.act(Action::Start).map(drop)
    }

    /// Stops the machine immediately and waits for its teardown.
    pub fn kill(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        let stop = || self.stage.live.load().iter().for_each(|live| live.machine.stop());
        // First without the lock, which a request that waits for this machine may hold. Then again, for a machine that
        // was being started meanwhile.
        stop();
        drop(self.requests.lock());
        stop();
        self.settle();
        // Another thread may be the one that tears it down.
        drop(self.requests.lock());
    }

    fn reboots_after(&self, end: &StopReason) -> bool {
        *end == StopReason::Reset
            && self.settings.on_reboot == OnReboot::Restart
            && !self.stopping.load(Ordering::SeqCst)
    }

    /// Requests a shutdown and kills the guest if it is still running after `timeout`. Blocks.
    pub fn stop(&self, timeout: Duration) {
        self.stopping.store(true, Ordering::SeqCst);
        if let Some(live) = self.stage.live.load_full() {
            // A paused guest cannot react to Ctrl-Alt-Del, but it must not run while a snapshot is written.
            if live.machine.state() == State::Paused
                && let Some(_requests) = self.requests.try_lock_for(timeout)
            {
                let _ended = live.machine.resume();
            }
            if !timeout.is_zero() && live.machine.ctrl_alt_del() {
                live.machine.wait(timeout);
            }
        }
        self.kill();
    }

    /// Tears down a stopped machine, keeping its console and configuration. Returns whether there was one.
    pub fn settle(&self) -> bool {
        let ended = |live: &Arc<ActiveMachine>| match live.machine.state() {
            State::Ended(end) => Some(end),
            _ => None,
        };
        if self.stage.live.load_full().as_ref().and_then(ended).is_none() {
            return false;
        }
        let mut requests = self.requests.lock();
        let Some(live) = self.stage.live.load_full() else {
            return false;
        };
        let Some(end) = ended(&live) else { return false };
        let counts = live.machine.metrics();
        *self.stage.times.lock() = times(&live);
        let reboots = self.reboots_after(&end) && live.since.elapsed() >= MIN_UPTIME;
        *self.stage.last.lock() = if reboots {
            LifecycleState::Running
        } else {
            LifecycleState::Ended(end.clone())
        };
        self.keep_problem(reboots);
        self.stage.live.store(None);
        requests.controller.ended();
        let level = match end {
            StopReason::Reset | StopReason::PowerOff | StopReason::Stopped => Level::Info,
            _ => Level::Error,
        };
        requests.real.log(level, "vmm", &format!("The microVM exited: {end}"));
        if requests.real.metrics.is_on() {
            requests.real.metrics.flush(Some(counts));
        }
        // Taps, sockets and drive locks are released under the lock, so that the next start finds them free.
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while Arc::strong_count(&live) > 1 && Instant::now() < deadline {
            std::thread::sleep(RETRY_INTERVAL);
        }
        drop(live);
        let RequestState { controller, real } = &mut *requests;
        if reboots && let Err(why) = controller.request(Action::Start, real) {
            self.refuse(why.to_string());
        }
        self.stage.notify_and_wake();
        true
    }

    /// Returns the lifecycle state.
    pub fn life(&self) -> LifecycleState {
        match self.stage.live.load().as_ref().map(|l| l.machine.state()) {
            Some(State::Running) => LifecycleState::Running,
            Some(State::Paused) => LifecycleState::Paused,
            Some(State::Ended(end)) if self.reboots_after(&end) => LifecycleState::Running,
            Some(State::Ended(end)) => LifecycleState::Ended(end),
            None => self.stage.last.lock().clone(),
        }
    }

    /// Returns the console of the current or most recent run.
    pub fn output(&self) -> Option<Arc<Output>> {
        self.stage.output.load_full()
    }

    /// Sends console input. Up to 1 MiB is queued for a slow guest. Any excess is dropped and counted.
    pub fn input(&self, bytes: &[u8]) {
        let live = self.stage.live.load_full();
        let Some(live) = live else { return };
        let mut queue = self.stage.queue.lock();
        let taken = if queue.is_empty() { live.machine.input(bytes) } else { 0 };
        let rest = bytes.get(taken..).unwrap_or_default();
        let room = MAX_QUEUED_INPUT - queue.len().min(MAX_QUEUED_INPUT);
        queue.extend(rest.iter().take(room));
        let lost = u64::try_from(rest.len().saturating_sub(room)).unwrap_or(u64::MAX);
        self.stage.unheard.fetch_add(lost, Ordering::Relaxed);
        if !rest.is_empty() {
            self.stage.notify();
        }
    }

    /// Passes queued input to the guest. Returns whether any remains.
    fn offer(&self) -> bool {
        let mut queue = self.stage.queue.lock();
        if queue.is_empty() {
            return false;
        }
        let Some(live) = self.stage.live.load_full() else {
            queue.clear();
            return false;
        };
        let taken = live.machine.input(queue.make_contiguous());
        queue.drain(..taken);
        !queue.is_empty()
    }

    /// Subscribes to console output and state changes.
    pub fn news(&self) -> watch::Receiver<u64> {
        self.stage.news.subscribe()
    }

    /// Runs the instance's background work until dropped: delivers queued input, reports console lines and state
    /// changes, writes metrics and tears down a stopped machine.
    pub async fn monitor(self: Arc<Instance>, notify: impl Fn(InstanceEvent<'_>) + Send) {
        let mut news = self.news();
        // A fast guest may finish its output before this task runs.
        news.mark_changed();
        let mut lines = Lines::default();
        let (mut life, mut from) = (0, 0);
        let mut last = LifecycleState::New;
        let mut logged_boot = None;
        let mut flushed = Instant::now();
        let mut polled = Instant::now();
        loop {
            let polls_drives = self.poll_drives(&mut polled);
            let waits = self.offer();
            tokio::select! {
                _ = news.changed() => {}
                () = tokio::time::sleep(RETRY_INTERVAL), if waits => continue,
                () = tokio::time::sleep(DRIVE_POLL_INTERVAL.saturating_sub(polled.elapsed())), if polls_drives => {}
                () = tokio::time::sleep(METRICS_INTERVAL) => {}
            }
            if let Some(out) = self.output() {
                if out.life != life {
                    (life, from) = (out.life, 0);
                    lines = Lines::default();
                }
                loop {
                    let read = out.console.read(from, CHUNK_SIZE);
                    from = read.next;
                    if read.bytes.is_empty() {
                        break;
                    }
                    lines.feed(&read.bytes, |line| notify(InstanceEvent::Line(line)));
                }
            }
            // The serial port buffers only the newest kernel messages.
            if let Some(live) = self.stage.live.load().as_ref() {
                live.poll_panic();
            }
            let now = self.life();
            let due = flushed.elapsed() >= METRICS_INTERVAL;
            let (ended, boot) = self.stage.live.load().as_ref().map_or((false, None), |live| {
                let boot = live
                    .machine
                    .kvm()
                    .and_then(Machine::boot_complete)
                    .map(|at| at - live.since);
                (matches!(live.machine.state(), State::Ended(_)), boot)
            });
            let boot = boot.filter(|time| self.settings.boot_timer && logged_boot.replace(*time) != Some(*time));
            if due || ended || boot.is_some() {
                let me = Arc::clone(&self);
                // Joining a machine's threads can block, and so can a request in progress.
                let _settled = tokio::task::spawn_blocking(move || {
                    if let Some(time) = boot {
                        let text = format!("Guest-boot-time = {:>6} us {} ms", time.as_micros(), time.as_millis());
                        me.requests.lock().real.log(Level::Info, "vmm", &text);
                    }
                    me.settle();
                    if due {
                        me.flush();
                    }
                })
                .await;
                if due {
                    flushed = Instant::now();
                }
            }
            if now != last && !self.is_suspended.load(Ordering::SeqCst) {
                notify(InstanceEvent::Life(&now));
                last = now;
            }
            tokio::time::sleep(MIN_READ_INTERVAL).await;
        }
    }

    /// Refreshes an emulated machine's drive counters if that is due. Returns whether a metrics file may need them.
    fn poll_drives(&self, polled: &mut Instant) -> bool {
        let Some(live) = self.stage.live.load_full().filter(|live| live.machine.kvm().is_none()) else {
            return false;
        };
        // A request in progress, such as the start, must not end the polling.
        let is_needed = self
            .requests
            .try_lock()
            .is_none_or(|requests| requests.real.metrics.is_on());
        if is_needed && polled.elapsed() >= DRIVE_POLL_INTERVAL {
            *polled = Instant::now();
            let _detached = tokio::task::spawn_blocking(move || live.machine.metrics());
        }
        is_needed
    }

    fn flush(&self) {
        let mut requests = self.requests.lock();
        if requests.real.metrics.is_on() {
            let counts = self.stage.live.load_full().map(|l| l.machine.metrics());
            requests.real.metrics.flush(counts);
        }
    }

    /// Returns the current status. This checks the residency of every page of guest memory.
    pub fn view(&self) -> View {
        let live = self.stage.live.load_full();
        let (uptime, boot) = match &live {
            Some(live) => times(live),
            None => *self.stage.times.lock(),
        };
        let kvm = live.as_ref().and_then(|live| live.machine.kvm());
        let counts = kvm.map(Machine::counts).unwrap_or_default();
        let config = self.shown.lock().clone();
        let machine = config.machine_config.clone().unwrap_or_default();
        let drives = config.drives.iter().map(|d| DeviceInfo {
            id: d.drive_id.clone(),
            what: format!(
                "{}{}",
                d.path_on_host.as_deref().unwrap_or_default(),
                if d.read_only() { " (read only)" } else { "" }
            ),
            limits: Vec::from_iter(d.rate_limiter.map(|l| ("limit", l))),
        });
        let nets = config.network_interfaces.iter().map(|n| DeviceInfo {
            id: n.iface_id.clone(),
            what: n.host_dev_name.clone(),
            limits: [("rx limit", n.rx_rate_limiter), ("tx limit", n.tx_rate_limiter)]
                .into_iter()
                .filter_map(|(name, l)| Some((name, l?)))
                .collect(),
        });
        View {
            id: self.id().to_owned(),
            life: self.life(),
            lives: self.stage.lives.load(Ordering::SeqCst),
            uptime,
            boot,
            vcpus: machine.vcpu_count,
            mem_mib: machine.mem_size_mib,
            resident: live.as_ref().map_or(0, |live| live.machine.resident_bytes()),
            kernel: config
                .boot_source
                .as_ref()
                .map(|b| b.kernel_image_path.clone())
                .unwrap_or_default(),
            drives: drives.collect(),
            nets: nets.collect(),
            vcpu_times: live.as_ref().map(|l| l.machine.vcpu_times()).unwrap_or_default(),
            dirtied: kvm.and_then(Machine::dirtied_bytes),
            balloon_mib: kvm
                .and_then(|machine| machine.balloon_statistics().ok())
                .map(|s| (s.actual_mib, s.target_mib)),
            exits: counts.exits,
            devices: counts.devices,
            metrics: live.as_ref().map(|l| l.machine.metrics()).unwrap_or_default(),
            console: live.as_ref().map_or(0, |live| live.machine.console().end()),
            unheard: self.stage.unheard.load(Ordering::Relaxed),
            calls: self.calls.lock().iter().cloned().collect(),
        }
    }

    /// Returns the snapshot that was last restored or taken.
    pub fn snapshot(&self) -> Option<String> {
        self.snapshot.lock().clone()
    }

    /// Returns whether the guest has temporary drives, whose contents only a snapshot preserves.
    pub fn has_temporary_drives(&self) -> bool {
        !self.scratch_drives.lock().is_empty()
    }

    /// Sets the parent of the next snapshot.
    pub fn set_snapshot(&self, name: Option<String>) {
        *self.snapshot.lock() = name;
    }

    /// Sets the MMDS size limit in bytes.
    pub fn set_mmds_limit(&self, bytes: usize) {
        self.requests.lock().real.mmds.set_limit(bytes);
    }

    /// Returns a copy of the configuration.
    pub fn config(&self) -> VmConfig {
        self.shown.lock().clone()
    }
}

/// Returns the uptime and the time to the first console byte.
fn times(live: &ActiveMachine) -> (Option<Duration>, Option<Duration>) {
    let has_output = live.machine.console().end() > 0;
    let first = live.first.get().filter(|_| has_output);
    let boot = first.map(|at| at.saturating_duration_since(live.since));
    (Some(live.since.elapsed()), boot)
}

/// Returns the name of an unsupported method for error messages.
fn other_method(method: &str) -> &'static str {
    ["POST", "HEAD", "OPTIONS", "TRACE", "CONNECT"]
        .into_iter()
        .find(|m| *m == method)
        .unwrap_or("?")
}
