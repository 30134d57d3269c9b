//! The first process of the copy's PID namespace. It starts the copy, and watches it until it has started or exited.

use std::{
    collections::HashSet,
    fs, io,
    net::SocketAddr,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::ExitStatus,
    time::{Duration, Instant},
};

use qd_inspect::{
    ProcessDir,
    fields::{line_after, numbers, value},
    sockets::SocketFilter,
};
use rustix::{
    io::Errno,
    mount::{self, MountFlags},
    process::{self, Pid, Resource, Rlimit, Signal, WaitOptions},
    thread::UnshareFlags,
};

use super::{
    CopyState, Observation, TRIAL_TIMEOUT, Trial, TrialConfig, TrialObstacle, activity::Activity, logs::CopyLogs,
    network,
};
use crate::{
    command::status_code,
    config_test::{
        job::{MAX_OUTPUT_BYTES, Outcome},
        reads::ReadWatch,
        sandbox,
    },
};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A copy that sleeps this long without having started waits for something, such as a passphrase.
const MAX_IDLE_TIME: Duration = Duration::from_secs(4);
const MAX_MEMORY_BYTES: u64 = 1 << 30;
/// The copy may take the machine's available memory divided by this.
const MEMORY_SHARE_DIVISOR: u64 = 4;
/// The highest `oom_score_adj`, with which the kernel ends the copy before any other process.
const FIRST_OOM_VICTIM: &str = "1000";

/// Gives this process the running server's limit of open files, which its unit may have raised.
fn inherit_file_limit(server_pid: u32) {
    let limits = ProcessDir::new(server_pid).text("limits");
    if let Some([current @ Some(_), maximum]) = line_after(&limits, "Max open files").map(numbers) {
        let _own_limit_stays = process::setrlimit(Resource::Nofile, Rlimit { current, maximum });
    }
}

fn memory_limit() -> u64 {
    let memory = qd_inspect::kernel::table("meminfo").unwrap_or_default();
    let available = value(&memory, "MemAvailable").unwrap_or(0) << 10;
    (available / MEMORY_SHARE_DIVISOR).min(MAX_MEMORY_BYTES)
}

fn is_listening() -> bool {
    let filters = [SocketFilter::TCP_LISTENERS, SocketFilter::UNIX_LISTENERS];
    filters.into_iter().any(|filter| !network::sockets(filter).is_empty())
}

fn tcp_addresses() -> Vec<SocketAddr> {
    let listeners = network::sockets(SocketFilter::TCP_LISTENERS);
    listeners.iter().filter_map(|socket| socket.local).collect()
}

impl TrialConfig {
    fn ends_early(&self) -> bool {
        self.until_process.is_some() || self.ends_at_listener
    }

    fn has_started(&self, activity: &Activity, idle: Duration) -> bool {
        match &self.until_process {
            Some(part) => activity.has_command(part),
            None => (self.ends_at_listener || activity.is_settled(idle)) && is_listening(),
        }
    }
}

/// The copy while it runs.
struct RunningCopy {
    logs: CopyLogs,
    first: Pid,
    /// The status of its first process, which is 0 while that runs.
    status: i32,
    deadline: Instant,
    memory_limit: u64,
}

impl RunningCopy {
    /// Collects the children that have exited, and returns whether any is left.
    fn reap(&mut self) -> io::Result<bool> {
        loop {
            match process::wait(WaitOptions::NOHANG) {
                Ok(Some((pid, exit))) if pid == self.first => {
                    self.status = status_code(ExitStatus::from_raw(exit.as_raw()));
                }
                Ok(Some(_)) => {}
                Ok(None) => return Ok(true),
                Err(Errno::CHILD) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits until it has started, exited or reached a limit.
    fn watch(&mut self, config: &TrialConfig) -> io::Result<CopyState> {
        let mut active_at = Instant::now();
        let mut previous = Activity::default();
        loop {
            std::thread::sleep(POLL_INTERVAL);
            let is_running = self.reap()?;
            self.logs.poll()?;
            let activity = Activity::measure();
            if !activity.is_idle_since(&previous) {
                active_at = Instant::now();
            }
            let idle = active_at.elapsed();
            let is_late = idle >= MAX_IDLE_TIME || Instant::now() >= self.deadline;
            if !is_running {
                return Ok(CopyState::Exited);
            } else if config.has_started(&activity, idle) {
                return Ok(CopyState::Started(tcp_addresses()));
            } else if activity.resident_bytes > self.memory_limit {
                return Ok(CopyState::Stopped(TrialObstacle::Memory));
            } else if is_late || self.logs.output.metadata()?.len() > MAX_OUTPUT_BYTES {
                return Ok(CopyState::Stopped(TrialObstacle::Unfinished));
            }
            previous = activity;
        }
    }

    /// Connects to its ports, and returns its state with the lines that it logs then. Mail servers start their workers
    /// only for a client.
    fn connect(&mut self, addresses: &[SocketAddr], config: &TrialConfig) -> io::Result<(CopyState, String)> {
        let before = self.logs.text()?;
        let before: HashSet<&str> = before.lines().collect();
        let _connections = network::connect(addresses);
        let state = match self.watch(config)? {
            CopyState::Exited => CopyState::Exited,
            _ => CopyState::Started(addresses.to_vec()),
        };
        let after = self.logs.text()?;
        Ok((
            state,
            Vec::from_iter(after.lines().filter(|line| !before.contains(line))).join("\n"),
        ))
    }
}

impl Trial {
    fn isolate(&self) -> io::Result<()> {
        process::set_parent_process_death_signal(Some(Signal::KILL))?;
        fs::write(ProcessDir::own().path("oom_score_adj"), FIRST_OOM_VICTIM)?;
        inherit_file_limit(self.config.server_pid);
        let namespaces = UnshareFlags::NEWNET | UnshareFlags::NEWIPC | UnshareFlags::NEWUTS;
        self.job.sandbox.enter(&self.job.account, namespaces)?;
        mount::mount("proc", "/proc", "proc", MountFlags::NOSUID | MountFlags::NODEV, None)?;
        // The copy must not take one of its own processes for the server that its pid file names.
        let _unsupported = fs::write("/proc/sys/kernel/ns_last_pid", self.config.server_pid.to_string());
        self.network.apply()?;
        sandbox::make_read_only(Path::new("/proc"))
    }

    fn observe_copy(&self) -> io::Result<Observation> {
        if !process::getpid().is_init() {
            return Err(io::Error::other("it has no PID namespace of its own"));
        }
        self.isolate()?;
        let logs = CopyLogs::start(&self.logs, self.job.sandbox.emptied_logs())?;
        let reads = ReadWatch::start(&self.job.files);
        let mut copy = RunningCopy {
            memory_limit: memory_limit(),
            first: Pid::from_child(&self.job.command(&logs.output)?.spawn()?),
            logs,
            status: 0,
            deadline: Instant::now() + TRIAL_TIMEOUT,
        };
        let (state, after_connection) = match copy.watch(&self.config)? {
            CopyState::Started(addresses) if !self.config.ends_early() => copy.connect(&addresses, &self.config)?,
            state => (state, String::new()),
        };
        let unread = reads.unread();
        Ok(Observation {
            state,
            after_connection,
            has_missed_network: network::has_missed_packets(),
            outcome: Outcome {
                status: copy.status,
                output: copy.logs.text()?,
                has_read_any: unread.len() < self.job.files.len(),
                unread,
                is_isolated: true,
                is_protected: self.job.sandbox.has_protection(),
            },
        })
    }

    /// Runs it. The kernel ends all processes of the copy when this one exits.
    pub(crate) fn run_as_init(&self) -> Result<Observation, TrialObstacle> {
        self.observe_copy()
            .map_err(|error| TrialObstacle::Failed(error.to_string()))
    }
}
