//! The process that accompanies one run of a container.

use std::{
    fs::File,
    io::{self, IsTerminal, Read, Seek},
    os::{
        fd::{AsFd, BorrowedFd},
        unix::net::UnixStream,
    },
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::{Errno, retry_on_intr},
    process::WaitOptions,
    thread::UnshareFlags,
};

use crate::daemonless::{
    Container, Error, Network, State, Store, attach, cgroup,
    control::{active_process, release_leftovers},
    error::{ENGINE_FAILURE, IoContext},
    log::{LineEncoder, LogFile, MAX_FILE_SIZE},
    model::RunInfo,
    pasta::Pasta,
    process::{self, Process, now, wait_until},
    protocol::{self, Message},
    rootfs, rootless,
    runtime::{Runtime, Task},
    spec::{self, Placement},
    volume,
};

/// The time between the stop signal and `SIGKILL` when the client is gone or the monitor is terminated.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the record of an exit waits for a client that is slow to read the last output.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// The limit on output after the exit, which processes in a shared PID namespace could prolong.
const MAX_DRAIN_BYTES: usize = 4 << 20;

/// The result of a run.
struct Exit {
    status: u8,
    oom_killed: bool,
    /// Threads that may still be writing to the client.
    pumps: Vec<JoinHandle<()>>,
    error: Option<String>,
    /// A notice for the user: that the lack of root likely caused the failure, or why `--rm` was refused.
    advice: Option<String>,
}

impl Store {
    /// Becomes the monitor of a container, in a child process. With `forward`, its output also goes to this process's.
    ///
    /// Only `qd container monitor` calls this, before it starts a thread or opens a file. Errors go to the client.
    pub fn monitor(&self, id: &str, forward: bool) {
        let message = match process::daemonize().and_then(|()| self.record_run(id, forward)) {
            Ok(exit) => {
                exit.pumps.into_iter().for_each(|pump| drop(pump.join()));
                if let Some(advice) = exit.advice.filter(|_| forward) {
                    print_notice(&advice);
                }
                Message::Exited(exit.status)
            }
            Err(error) => Message::Failed {
                status: error.exit_status(),
                message: error.to_string(),
            },
        };
        protocol::send(&message, None);
    }

    fn record_run(&self, id: &str, forward: bool) -> Result<Exit, Error> {
        let (_claim, previous) = self.claim(id)?;
        release_leftovers(&previous)?;
        let container = self.update(id, &|record| {
            (record.state, record.pid) = (previous.state, None);
            record.run = Some(RunInfo::default());
        })?;
        let mut result = self.run(&container, forward);
        let is_restarting = self.read(id)?.run.is_some_and(|run| run.is_restarting);
        let mut should_remove = container.config.auto_remove && !is_restarting;
        if should_remove && let Err(refusal) = self.check_not_mounted(&container) {
            should_remove = false;
            if let Ok(exit) = &mut result {
                exit.advice = Some(refusal.to_string());
            }
        }
        let finish = |record: &mut Container| {
            if record.state.is_active() {
                (record.state, record.finished_at) = (State::Exited, Some(now()));
            }
            (record.pid, record.run, record.network_error) = (None, None, None);
            (record.exit_code, record.oom_killed, record.error) = match &result {
                Ok(exit) => (
                    Some(exit.status),
                    exit.oom_killed,
                    exit.error.clone().or(exit.advice.clone()),
                ),
                Err(error) => (Some(error.exit_status()), false, Some(error.to_string())),
            };
        };
        let recorded = self.update(id, &finish);
        if should_remove {
            // This does not depend on the update, which fails on a full disk.
            let _not_mounted = rustix::mount::unmount("rootfs", rustix::mount::UnmountFlags::DETACH);
            self.delete(&Container { run: None, ..container })?;
        } else if let (Err(error), Ok(_)) = (recorded, &result) {
            return Err(error);
        }
        result
    }

    /// Enters the namespaces in which the runtime is called, and finds those that the container joins.
    fn enter_namespaces(&self, container: &Container) -> Result<Placement, Error> {
        let is_rootless = process::is_rootless();
        let join = |id: &String| active_process(&self.inspect(id)?, "join");
        let pid_target = container.config.pid_container.as_ref().map(join).transpose()?;
        let (mut network, mut network_target) = (container.config.network.clone(), None);
        // The target may share the host's network, which an ordinary user cannot join.
        while let Network::Container(id) = &network {
            network_target = network_target.or(Some(join(id)?));
            network = self.inspect(id)?.config.network;
        }
        let network_target = network_target.filter(|_| network != Network::Host);
        match pid_target.as_ref().or(network_target.as_ref()) {
            _ if !is_rootless => {}
            Some(target) => target.join_namespace("user")?,
            None => rootless::enter_namespace(container)?,
        }
        process::create_mount_namespace()?;
        let uses_systemd = cgroup::has_systemd(is_rootless);
        if is_rootless && !cgroup::is_unified() {
            process::unshare(UnshareFlags::NEWCGROUP).context("create a cgroup namespace")?;
            cgroup::mount_unified_view()?;
        }
        Ok(Placement {
            is_rootless,
            uses_systemd,
            pid_target: pid_target.map(|target| target.pid),
            network_target: network_target.map(|target| target.pid),
            network,
            writable: Vec::new(),
        })
    }

    fn run(&self, container: &Container, forward: bool) -> Result<Exit, Error> {
        let (terminated, on_terminate) = UnixStream::pair().context("handle signals")?;
        signal_hook::low_level::pipe::register(libc::SIGTERM, on_terminate).context("handle signals")?;
        let bundle = self.bundle(&container.id);
        std::env::set_current_dir(&bundle).context(format_args!("enter {}", bundle.display()))?;
        let _image = qd_image::Rootfs::lock(&container.image_root)?;
        let log = LogFile::open(&container.log_file, MAX_FILE_SIZE).context("open the container's log")?;
        let log_start = container.log_file.metadata().map_or(0, |file| file.len());
        let mut placement = self.enter_namespaces(container)?;
        rootfs::prepare(container, placement.is_rootless)?;
        placement.writable = volume::prepare(&container.config, &bundle.join("rootfs"))?;
        rootfs::write_etc_files(container, &placement.network)?;
        let (runtime, task) = loop {
            let runtime = Runtime {
                container,
                bundle: &bundle,
                uses_systemd: placement.uses_systemd,
            };
            match runtime.create(&spec::build(container, &bundle, &placement)?) {
                Ok(task) => break (runtime, task),
                Err(error) => {
                    let _nothing_created = runtime.delete();
                    // Tries again without systemd, whose bus may be unreachable. Limits are verified either way.
                    if !std::mem::take(&mut placement.uses_systemd) || error.exit_status() != ENGINE_FAILURE {
                        return Err(error);
                    }
                }
            }
        };
        let result = self.supervise(&runtime, task, log, forward, &terminated);
        let deleted = runtime.delete();
        if deleted.is_err() {
            cgroup::remove(&container.id);
        }
        let diagnose = || rootless::diagnose(container, &placement.network, log_start);
        result.map(|exit| Exit {
            // A higher status stands for a signal.
            advice: (placement.is_rootless && (1..=127).contains(&exit.status))
                .then(diagnose)
                .flatten(),
            error: exit.error.or(deleted.err().map(|error| error.to_string())),
            ..exit
        })
    }

    fn supervise(
        &self,
        runtime: &Runtime<'_>,
        mut task: Task,
        log: LogFile,
        forward: bool,
        terminated: &UnixStream,
    ) -> Result<Exit, Error> {
        let container = runtime.container;
        task.cgroup.verify(&container.config.limits)?;
        let mut network_error = None;
        let mut pasta = match container.config.network {
            Network::Private => match Pasta::start(task.process.pid, &container.config.ports) {
                Ok(pasta) => Some(pasta),
                // The container can run without a way out, but not without the ports that the user has asked for.
                Err(error) if container.config.ports.is_empty() => {
                    network_error = Some(error.to_string());
                    None
                }
                Err(error) => return Err(error),
            },
            _ => None,
        };
        task.input.iter().for_each(attach::copy_window_size);
        let log = Arc::new(Mutex::new(log));
        // Closing the writer ends the pumps.
        let (done, done_writer) = io::pipe().context("create a pipe")?;
        let (done, mut done_writer, mut pumps) = (Arc::new(done), Some(done_writer), Vec::new());
        let streams = [("stdout", rustix::stdio::stdout()), ("stderr", rustix::stdio::stderr())];
        for (source, (stream, client)) in task.outputs.drain(..).zip(streams) {
            let (log, done) = (Arc::clone(&log), Arc::clone(&done));
            let encoder = LineEncoder::new(stream, container.config.tty);
            let copy = move || pump(source, encoder, &log, forward.then_some(client), done.as_fd());
            pumps.push(std::thread::Builder::new().spawn(copy).context("start a thread")?);
        }
        // The process is recorded before it runs, so that it is found even if the monitor is killed.
        let started = self.update(&container.id, &|record| {
            record.network_error.clone_from(&network_error);
            record.restarts += u32::from(record.started_at.is_some());
            let has_crashed = record.oom_killed || !matches!(record.exit_code, None | Some(0 | 130 | 137 | 143));
            record.crashes = if has_crashed {
                record.crashes.saturating_add(1)
            } else {
                0
            };
            (record.state, record.pid, record.started_at) = (State::Running, Some(task.pid), Some(now()));
            (record.exit_code, record.oom_killed, record.error, record.finished_at) = (None, false, None, None);
            record.run = Some(RunInfo {
                boot_id: process::boot_id(),
                start_ticks: task.process.start_ticks,
                uses_systemd: runtime.uses_systemd,
                cgroup: task.cgroup.clone(),
                is_restarting: false,
            });
        })?;
        if let Some(warning) = started.network_warning().filter(|_| forward) {
            print_notice(&warning);
        }
        runtime.start()?;
        // An attached client becomes the only writer, so that the end of its input reaches the container.
        let input = task.input.take_if(|_| forward);
        protocol::send(&Message::Started, input.as_ref().map(File::as_fd));
        drop(input);

        let mut oom_killed = false;
        let mut triggers = vec![terminated.as_fd()];
        triggers.extend(forward.then(rustix::stdio::stdin));
        if let Some(pasta) = &mut pasta {
            let with_pasta = [&triggers[..], &[pasta.process.pidfd.as_fd()]].concat();
            wait(&task, &with_pasta, None, &mut oom_killed)?;
            if let Err(error) = pasta.check() {
                // A full disk must not end the container.
                let _ = self.update(&container.id, &|record| record.network_error = Some(error.to_string()));
            }
        }
        if !wait(&task, &triggers, None, &mut oom_killed)? {
            if let Ok(null) = File::options().write(true).open("/dev/null") {
                let _ = (rustix::stdio::dup2_stdout(&null), rustix::stdio::dup2_stderr(&null));
            }
            // Hangs up the terminal, because shells ignore the stop signal.
            drop(done_writer.take_if(|_| container.config.tty));
            task.input = None;
            task.process.signal(container.stop_signal)?;
            let _not_frozen = task.cgroup.set_frozen(false);
            if !wait(&task, &[], Some(Instant::now() + STOP_TIMEOUT), &mut oom_killed)? {
                task.process.signal(libc::SIGKILL)?;
            }
        }
        let status = reap(&task.process)?;
        drop((pasta, done_writer));
        wait_until(DRAIN_TIMEOUT, || pumps.iter().all(JoinHandle::is_finished));
        let error = lock(&log).loss();
        Ok(Exit {
            status,
            oom_killed: oom_killed || task.cgroup.has_oom_kill(),
            pumps,
            error,
            advice: None,
        })
    }
}

/// Writes a line to an attached client's standard error.
fn print_notice(text: &str) {
    // The client's terminal may be in raw mode.
    let end = if io::stderr().is_terminal() { "\r\n" } else { "\n" };
    let _ = write_all(rustix::stdio::stderr(), format!("qd: {text}{end}").as_bytes());
}

fn lock(log: &Mutex<LogFile>) -> MutexGuard<'_, LogFile> {
    log.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns true when the container exits, and false when a trigger is readable or closed, or the deadline passes.
///
/// OOM kills are noted as they happen, because systemd removes a cgroup as soon as it is empty.
fn wait(task: &Task, triggers: &[BorrowedFd<'_>], deadline: Option<Instant>, oom: &mut bool) -> Result<bool, Error> {
    let mut events = task.cgroup.open_memory_events();
    loop {
        // Reading rearms the notification.
        events.take_if(|file| file.rewind().and_then(|()| file.read(&mut [0; 512])).is_err());
        *oom |= task.cgroup.has_oom_kill();
        let mut fds = vec![PollFd::new(&task.process.pidfd, PollFlags::IN)];
        fds.extend(triggers.iter().map(|fd| PollFd::new(fd, PollFlags::IN)));
        fds.extend(events.iter().map(|file| PollFd::new(file, PollFlags::PRI)));
        let timeout = deadline.and_then(|at| Timespec::try_from(at.saturating_duration_since(Instant::now())).ok());
        let ready = retry_on_intr(|| poll(&mut fds, timeout.as_ref())).context("wait for the container")?;
        if ready == 0 || fds[..=triggers.len()].iter().any(|fd| !fd.revents().is_empty()) {
            *oom |= task.cgroup.has_oom_kill();
            return Ok(!fds[0].revents().is_empty());
        }
    }
}

fn reap(process: &Process) -> Result<u8, Error> {
    let waited = retry_on_intr(|| rustix::process::waitpid(Some(process.pid), WaitOptions::empty()));
    let status = waited.context("wait for the container")?.and_then(|(_, status)| {
        let signalled = status.terminating_signal().map(|signal| 128 + signal);
        u8::try_from(status.exit_status().or(signalled)?).ok()
    });
    status.ok_or_else(|| Error::run("the container's exit status is unknown"))
}

/// Copies one stream to the log and the client. When the client's end is closed, so is the container's.
fn pump(
    mut source: File,
    mut encoder: LineEncoder,
    log: &Mutex<LogFile>,
    client: Option<BorrowedFd<'_>>,
    done: BorrowedFd<'_>,
) {
    let mut write_log = |chunk: &[u8]| {
        // The time is taken under the lock, so that the file is in order.
        let mut log = lock(log);
        log.append(&encoder.encode(chunk, jiff::Timestamp::now()));
    };
    let (mut buffer, mut drained) = (vec![0; 16 << 10], 0);
    while drained < MAX_DRAIN_BYTES {
        let mut fds = [PollFd::new(&source, PollFlags::IN), PollFd::new(&done, PollFlags::IN)];
        if retry_on_intr(|| poll(&mut fds, None)).is_err() || fds[0].revents().is_empty() {
            break;
        }
        let is_done = !fds[1].revents().is_empty();
        let Ok(length @ 1..) = source.read(&mut buffer) else {
            break;
        };
        drained += if is_done { length } else { 0 };
        write_log(&buffer[..length]);
        if client.is_some_and(|client| write_all(client, &buffer[..length]).is_err()) {
            break;
        }
    }
    write_log(&[]);
}

/// Writes to a descriptor that another process may have made non-blocking.
fn write_all(fd: BorrowedFd<'_>, mut bytes: &[u8]) -> rustix::io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::write(fd, bytes) {
            Err(Errno::AGAIN | Errno::INTR) => drop(poll(&mut [PollFd::new(&fd, PollFlags::OUT)], None)),
            written => bytes = &bytes[written?..],
        }
    }
    Ok(())
}
