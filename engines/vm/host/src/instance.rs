//! One instance: what is configured, the machine that runs or ran, its console and what was asked of it.
//!
//! Requests are done one after the other and may wait for files and vCPUs, so they belong on a thread that may block. What
//! a pane needs at every drawing (the console, typing) never waits for a request. When a machine has ended its console stays,
//! and the next start has the same configuration.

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
use qd_vm::model::extras::{ConfigFile, Extras};
use qd_vm::model::file::CpuSource;
use qd_vm::model::{Action, Fault, Method, VmConfig};
use qd_vm::{Console, End, Machine, State};
use tokio::sync::watch;

use crate::host::Real;
use crate::lines::Lines;
use crate::logger::Logger;
use crate::metrics::Metrics;
use crate::resident::resident;
use crate::settings::{OnReboot, Settings};
use crate::view::{Call, Life, Part, View};

/// The size limit of a configuration file or CPU template.
const MAX_CONFIG_BYTES: usize = 16 << 20;
/// Requests that are remembered.
const CALLS: usize = 100;
/// Typed bytes that wait for the guest besides those that its serial port holds.
const QUEUE: usize = 1 << 20;
/// How often bytes that wait are offered again.
const AGAIN: Duration = Duration::from_millis(2);
/// The console is read for lines this often at the most, so that a guest that floods wakes nobody for each byte.
const REST: Duration = Duration::from_millis(10);
/// Bytes that are read of a console at once.
const PIECE: usize = 64 << 10;
/// A guest that resets sooner is in a boot loop and is not restarted.
const MIN_UPTIME: Duration = Duration::from_secs(1);
/// How long the teardown of a machine waits for other threads to let go of it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often metrics are written by themselves.
const METRICS: Duration = Duration::from_secs(60);

/// The console of one life of an instance.
#[derive(Debug)]
pub struct Output {
    /// What the guest said.
    pub console: Arc<Console>,
    /// Which life it is, from 1.
    pub life: u64,
    /// Whether it continues a snapshot, whose earlier output is not here.
    pub restored: bool,
}

/// A machine and when it began.
pub(crate) struct Live {
    pub(crate) machine: Machine,
    pub(crate) since: Instant,
    /// When its console was first written.
    pub(crate) first: Arc<OnceLock<Instant>>,
}

/// What can be reached without waiting for a request.
pub(crate) struct Stage {
    pub(crate) live: ArcSwapOption<Live>,
    output: ArcSwapOption<Output>,
    lives: AtomicU64,
    /// How the last life ended; meaningless while one goes on.
    pub(crate) last: Mutex<Life>,
    /// Uptime and boot time of the last life.
    times: Mutex<(Option<Duration>, Option<Duration>)>,
    pub(crate) queue: Mutex<VecDeque<u8>>,
    unheard: AtomicU64,
    /// Grows whenever the console has something new or the life changed.
    news: watch::Sender<u64>,
    wake: Wake,
}

impl Stage {
    fn tell(&self) {
        self.news.send_modify(|n| *n += 1);
    }

    /// Says that something changed.
    pub(crate) fn ring(&self) {
        self.tell();
        (self.wake)();
    }

    /// What a machine calls.
    pub(crate) fn watch(self: Arc<Stage>, first: &Arc<OnceLock<Instant>>) -> qd_vm::Watch {
        let first = Arc::clone(first);
        Arc::new(move || {
            first.get_or_init(Instant::now);
            self.ring();
        })
    }

    /// A machine begins.
    pub(crate) fn enter(&self, live: Live) -> Arc<Live> {
        let life = self.lives.fetch_add(1, Ordering::SeqCst) + 1;
        let console = Arc::clone(live.machine.console());
        self.queue.lock().clear();
        self.output.store(Some(Arc::new(Output {
            console,
            life,
            restored: live.machine.is_restored(),
        })));
        let live = Arc::new(live);
        self.live.store(Some(Arc::clone(&live)));
        self.ring();
        live
    }
}

pub(crate) struct Desk {
    controller: Controller,
    pub(crate) real: Real,
}

/// What [`Instance::attend`] tells.
#[derive(Debug, Clone, Copy)]
pub enum Told<'a> {
    /// A line of the console, without control characters.
    Line(&'a str),
    /// It is there in its life now.
    Life(&'a Life),
}

/// An answer to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The HTTP status code: 200, 204, 400 or 413.
    pub status: u16,
    /// JSON; none with 204.
    pub body: Option<String>,
}

/// An instance.
pub struct Instance {
    settings: Settings,
    /// The host asked the guest to end, so its next reset is a shutdown.
    stopping: AtomicBool,
    /// Unnamed copies of a snapshot's drives, which exist as long as they are open.
    pub(crate) scratch_drives: Mutex<Vec<File>>,
    /// How the engine created it, for restarts and upgrades.
    pub(crate) birth: Mutex<Option<crate::Birth>>,
    /// Its guest continues in the next server, so its end here is not reported.
    pub(crate) is_suspended: AtomicBool,
    pub(crate) stage: Arc<Stage>,
    pub(crate) desk: Mutex<Desk>,
    calls: Mutex<VecDeque<Call>>,
    /// What the view shows of the configuration, so that it waits for no request.
    shown: Mutex<VmConfig>,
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

/// Why a file cannot be a configuration.
fn unreadable(path: &str, why: impl std::fmt::Display) -> Fault {
    Fault::Json(format!("{path}: {why}"))
}

impl Instance {
    /// One that was told nothing.
    pub fn new(settings: Settings) -> Arc<Instance> {
        let stage = Arc::new(Stage {
            live: ArcSwapOption::empty(),
            output: ArcSwapOption::empty(),
            lives: AtomicU64::new(0),
            last: Mutex::default(),
            times: Mutex::default(),
            queue: Mutex::default(),
            unheard: AtomicU64::new(0),
            news: watch::Sender::new(0),
            wake: Arc::clone(&settings.wake),
        });
        let desk = Desk {
            controller: Controller::new(&settings.id).with_cwd(settings.cwd.clone()),
            real: Real {
                id: settings.id.clone(),
                stage: Arc::clone(&stage),
                logger: Logger::default(),
                metrics: Metrics::default(),
                extras: Extras::default(),
                mmds: qd_vm::Options::default().mmds,
                console: settings.console,
                seccomp: settings.seccomp,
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
            desk: Mutex::new(desk),
            calls: Mutex::default(),
            shown: Mutex::default(),
            snapshot: Mutex::default(),
        })
    }

    /// Reads a configuration file as `--config-file` takes it, with the CPU template that it may name.
    ///
    /// # Errors
    /// A file that cannot be read, or is no configuration, with its place.
    pub fn read_config(path: &str) -> Result<VmConfig, Fault> {
        Instance::read_config_file(path).map(|file| file.config)
    }

    /// Like [`Instance::read_config`], with the options and unknown keys that [`VmConfig`] has no place for.
    ///
    /// # Errors
    /// The same.
    pub fn read_config_file(path: &str) -> Result<ConfigFile, Fault> {
        Instance::read_config_in(Path::new(""), path)
    }

    /// As [`Instance::read_config`], with the CPU template's path relative to `cwd`.
    pub(crate) fn read_config_in(cwd: &Path, path: &str) -> Result<ConfigFile, Fault> {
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

    /// Its name.
    pub fn id(&self) -> &str {
        &self.settings.id
    }

    /// Forgets what is configured, unless it runs.
    pub fn forget(&self) {
        self.settle();
        let mut desk = self.desk.lock();
        if self.stage.live.load().is_none() {
            desk.controller = Controller::new(self.id()).with_cwd(self.settings.cwd.clone());
            self.scratch_drives.lock().clear();
            self.set_snapshot(None);
        }
    }

    /// It could not be configured: that is where it is in its life.
    pub fn refuse(&self, why: String) {
        *self.stage.last.lock() = Life::Refused(why);
        self.stage.ring();
    }

    /// Takes back [`Instance::refuse`] before the first start.
    pub(crate) fn clear_refusal(&self) {
        *self.stage.last.lock() = Life::New;
    }

    /// Takes a whole configuration, and starts nothing.
    ///
    /// # Errors
    /// What in it cannot be.
    pub fn configure(&self, config: VmConfig) -> Result<(), Fault> {
        self.configure_from(config.into())
    }

    /// Like [`Instance::configure`], for a file.
    ///
    /// # Errors
    /// The same.
    pub fn configure_from(&self, file: ConfigFile) -> Result<(), Fault> {
        let mut desk = self.desk.lock();
        let desk = &mut *desk;
        desk.real.extras.labels = file.labels;
        let done = desk.controller.load(file.config, &mut desk.real);
        *self.shown.lock() = desk.controller.config().clone();
        done
    }

    /// Does something, as the API's request of the same meaning would. It may wait.
    ///
    /// # Errors
    /// Why not.
    pub fn act(&self, action: Action) -> Result<Outcome, Fault> {
        self.act_with(action, Extras::default())
    }

    fn act_with(&self, action: Action, extras: Extras) -> Result<Outcome, Fault> {
        self.settle();
        let mut desk = self.desk.lock();
        let desk = &mut *desk;
        desk.real.extras = extras;
        match action {
            Action::Start | Action::SnapshotLoad(_) => self.stopping.store(false, Ordering::SeqCst),
            Action::CtrlAltDel => self.stopping.store(true, Ordering::SeqCst),
            _ => {}
        }
        let done = desk.controller.request(action, &mut desk.real);
        if done.is_ok() {
            self.shown.lock().clone_from(desk.controller.config());
            self.stage.ring();
        }
        done
    }

    /// Takes a request of the API. It may wait.
    pub fn request(&self, method: &str, path: &str, body: Option<&[u8]>) -> Answer {
        let (at, since) = (SystemTime::now(), Instant::now());
        let parsed = match Method::of(method) {
            Some(m) => Extras::split(path, body.unwrap_or_default())
                .and_then(|(extras, rest)| Ok((Action::parse(m, path, rest.as_deref().or(body))?, extras))),
            None => Err(Fault::Path {
                method: other_method(method),
                path: path.chars().take(256).collect(),
            }),
        };
        let done = parsed.and_then(|(action, extras)| self.act_with(action, extras));
        let (answer, fault) = match done {
            Ok(Outcome::Answer(value)) => {
                let body = Some(value.to_string());
                (Answer { status: 200, body }, None)
            }
            Ok(Outcome::Done | Outcome::Restored(_)) => (
                Answer {
                    status: 204,
                    body: None,
                },
                None,
            ),
            Err(fault) => {
                let body = Some(fault.body());
                let status = fault.status().code();
                (Answer { status, body }, Some(fault.to_string()))
            }
        };
        {
            let real = &mut self.desk.lock().real;
            real.metrics.call(method, path, fault.is_some());
            let (level, text) = match &fault {
                None => (
                    Level::Info,
                    format!("The request {method} {path} was done: {}.", answer.status),
                ),
                Some(why) => (
                    Level::Error,
                    format!("The request {method} {path} was refused: {}: {why}", answer.status),
                ),
            };
            real.log(level, "api", &text);
        }
        let mut calls = self.calls.lock();
        if calls.len() >= CALLS {
            calls.pop_front();
        }
        calls.push_back(Call {
            at,
            method: method.to_owned(),
            path: path.to_owned(),
            status: answer.status,
            took: since.elapsed(),
            fault,
        });
        answer
    }

    /// Starts it; if it runs, ends it before. It may wait.
    ///
    /// # Errors
    /// Why it cannot be started.
    pub fn restart(&self) -> Result<(), Fault> {
        self.kill();
        self.act(Action::Start).map(drop)
    }

    /// Ends it at once, if it runs, and waits until it is gone.
    pub fn kill(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        let stop = || self.stage.live.load().iter().for_each(|live| live.machine.stop());
        // First without the lock, which a request that waits for this machine may hold. Then again, for a machine that was
        // being started meanwhile.
        stop();
        drop(self.desk.lock());
        stop();
        self.settle();
        // Another thread may be the one that tears it down.
        drop(self.desk.lock());
    }

    fn reboots_after(&self, end: &End) -> bool {
        *end == End::Reset && self.settings.on_reboot == OnReboot::Restart && !self.stopping.load(Ordering::SeqCst)
    }

    /// Asks the guest to end, and ends it when it has not within this time. It waits.
    pub fn stop(&self, patience: Duration) {
        self.stopping.store(true, Ordering::SeqCst);
        if let Some(live) = self.stage.live.load_full() {
            // A guest that stands still hears nothing.
            let _ended = live.machine.resume();
            if !patience.is_zero() && live.machine.ctrl_alt_del() {
                live.machine.wait(patience);
            }
        }
        self.kill();
    }

    /// Notices that its machine has ended: then it is as before its start, and its console stays. Answers whether it has.
    pub fn settle(&self) -> bool {
        let ended = |live: &Arc<Live>| match live.machine.state() {
            State::Ended(end) => Some(end),
            _ => None,
        };
        if self.stage.live.load_full().as_ref().and_then(ended).is_none() {
            return false;
        }
        let mut desk = self.desk.lock();
        let Some(live) = self.stage.live.load_full() else {
            return false;
        };
        let Some(end) = ended(&live) else { return false };
        let counts = live.machine.metrics();
        *self.stage.times.lock() = times(&live);
        let reboots = self.reboots_after(&end) && live.since.elapsed() >= MIN_UPTIME;
        *self.stage.last.lock() = if reboots {
            Life::Running
        } else {
            Life::Ended(end.clone())
        };
        self.stage.live.store(None);
        desk.controller.ended();
        let level = match end {
            End::Reset | End::PowerOff | End::Stopped => Level::Info,
            _ => Level::Error,
        };
        desk.real.log(level, "vmm", &format!("The microVM has ended: {end}"));
        if desk.real.metrics.is_on() {
            desk.real.metrics.flush(Some(counts));
        }
        // Taps, sockets and drive locks are released under the lock, so that the next start finds them free.
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while Arc::strong_count(&live) > 1 && Instant::now() < deadline {
            std::thread::sleep(AGAIN);
        }
        drop(live);
        let Desk { controller, real } = &mut *desk;
        if reboots && let Err(why) = controller.request(Action::Start, real) {
            self.refuse(why.to_string());
        }
        self.stage.ring();
        true
    }

    /// Where it is in its life.
    pub fn life(&self) -> Life {
        match self.stage.live.load().as_ref().map(|l| l.machine.state()) {
            Some(State::Running) => Life::Running,
            Some(State::Paused) => Life::Paused,
            Some(State::Ended(end)) if self.reboots_after(&end) => Life::Running,
            Some(State::Ended(end)) => Life::Ended(end),
            None => self.stage.last.lock().clone(),
        }
    }

    /// Its console: of the machine that runs, or of the last one.
    pub fn output(&self) -> Option<Arc<Output>> {
        self.stage.output.load_full()
    }

    /// Types on its console. What the guest does not take now it gets later; beyond 1 MiB it is lost and counted.
    pub fn input(&self, bytes: &[u8]) {
        let live = self.stage.live.load_full();
        let Some(live) = live else { return };
        let mut queue = self.stage.queue.lock();
        let taken = if queue.is_empty() { live.machine.input(bytes) } else { 0 };
        let rest = bytes.get(taken..).unwrap_or_default();
        let room = QUEUE - queue.len().min(QUEUE);
        queue.extend(rest.iter().take(room));
        let lost = u64::try_from(rest.len().saturating_sub(room)).unwrap_or(u64::MAX);
        self.stage.unheard.fetch_add(lost, Ordering::Relaxed);
        if !rest.is_empty() {
            self.stage.tell();
        }
    }

    /// Offers what waits; answers whether something still does.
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

    /// Told of everything new on its console, and of changes of its life.
    pub fn news(&self) -> watch::Receiver<u64> {
        self.stage.news.subscribe()
    }

    /// Does what an instance needs while it exists: what is typed reaches the guest, lines of the console are told, metrics
    /// are written, an end is noticed. It goes on until it is dropped.
    pub async fn attend(self: Arc<Instance>, tell: impl Fn(Told<'_>) + Send) {
        let mut news = self.news();
        // A quick guest may have said all it has to say before this task runs.
        news.mark_changed();
        let mut lines = Lines::default();
        let (mut life, mut from) = (0, 0);
        let mut last = Life::New;
        let mut logged_boot = None;
        let mut flushed = Instant::now();
        loop {
            let waits = self.offer();
            tokio::select! {
                _ = news.changed() => {}
                () = tokio::time::sleep(AGAIN), if waits => continue,
                () = tokio::time::sleep(METRICS) => {}
            }
            if let Some(out) = self.output() {
                if out.life != life {
                    (life, from) = (out.life, 0);
                    lines = Lines::default();
                }
                loop {
                    let read = out.console.read(from, PIECE);
                    from = read.next;
                    if read.bytes.is_empty() {
                        break;
                    }
                    lines.feed(&read.bytes, |line| tell(Told::Line(line)));
                }
            }
            let now = self.life();
            let due = flushed.elapsed() >= METRICS;
            let (ended, boot) = self.stage.live.load().as_ref().map_or((false, None), |live| {
                let boot = live.machine.boot_complete().map(|at| at - live.since);
                (matches!(live.machine.state(), State::Ended(_)), boot)
            });
            let boot = boot.filter(|time| self.settings.boot_timer && logged_boot.replace(*time) != Some(*time));
            if due || ended || boot.is_some() {
                let me = Arc::clone(&self);
                // Joining a machine's threads may wait, and so may a request that is being done.
                let _settled = tokio::task::spawn_blocking(move || {
                    if let Some(time) = boot {
                        let text = format!("Guest-boot-time = {:>6} us {} ms", time.as_micros(), time.as_millis());
                        me.desk.lock().real.log(Level::Info, "vmm", &text);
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
                tell(Told::Life(&now));
                last = now;
            }
            tokio::time::sleep(REST).await;
        }
    }

    fn flush(&self) {
        let mut desk = self.desk.lock();
        if desk.real.metrics.is_on() {
            let counts = self.stage.live.load_full().map(|l| l.machine.metrics());
            desk.real.metrics.flush(counts);
        }
    }

    /// Everything that people see of it. It looks at every page of the guest's memory.
    pub fn view(&self) -> View {
        let live = self.stage.live.load_full();
        let (uptime, boot) = match &live {
            Some(live) => times(live),
            None => *self.stage.times.lock(),
        };
        let counts = live.as_ref().map(|l| l.machine.counts()).unwrap_or_default();
        let config = self.shown.lock().clone();
        let machine = config.machine_config.clone().unwrap_or_default();
        let drives = config.drives.iter().map(|d| Part {
            id: d.drive_id.clone(),
            what: format!(
                "{}{}",
                d.path_on_host.as_deref().unwrap_or_default(),
                if d.read_only() { " (read only)" } else { "" }
            ),
            limits: Vec::from_iter(d.rate_limiter.map(|l| ("limit", l))),
        });
        let nets = config.network_interfaces.iter().map(|n| Part {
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
            resident: live.as_ref().map_or(0, |l| resident(l.machine.memory())),
            kernel: config
                .boot_source
                .as_ref()
                .map(|b| b.kernel_image_path.clone())
                .unwrap_or_default(),
            drives: drives.collect(),
            nets: nets.collect(),
            vcpu_times: live.as_ref().map(|l| l.machine.vcpu_times()).unwrap_or_default(),
            dirtied: live.as_ref().and_then(|l| l.machine.dirtied_bytes()),
            balloon_mib: live
                .as_ref()
                .and_then(|l| l.machine.balloon_statistics().ok())
                .map(|s| (s.actual_mib, s.target_mib)),
            exits: counts.exits,
            devices: counts.devices,
            metrics: live.as_ref().map(|l| l.machine.metrics()).unwrap_or_default(),
            console: counts.console,
            unheard: self.stage.unheard.load(Ordering::Relaxed),
            calls: self.calls.lock().iter().cloned().collect(),
        }
    }

    /// The snapshot that it was restored from, or that was taken of it last.
    pub fn snapshot(&self) -> Option<String> {
        self.snapshot.lock().clone()
    }

    /// Notes which snapshot it comes from.
    pub fn set_snapshot(&self, name: Option<String>) {
        *self.snapshot.lock() = name;
    }

    /// Bytes that its MMDS may hold.
    pub fn set_mmds_limit(&self, bytes: usize) {
        self.desk.lock().real.mmds.set_limit(bytes);
    }

    /// What is configured, to make another one of it.
    pub fn config(&self) -> VmConfig {
        self.shown.lock().clone()
    }
}

/// How long a machine runs, and how long it took to say something.
fn times(live: &Live) -> (Option<Duration>, Option<Duration>) {
    let said = live.machine.console().end() > 0;
    let first = live.first.get().filter(|_| said);
    let boot = first.map(|at| at.saturating_duration_since(live.since));
    (Some(live.since.elapsed()), boot)
}

/// A method that the API does not have, as it is written back.
fn other_method(method: &str) -> &'static str {
    ["POST", "HEAD", "OPTIONS", "TRACE", "CONNECT"]
        .into_iter()
        .find(|m| *m == method)
        .unwrap_or("?")
}
