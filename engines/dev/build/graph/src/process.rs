//! Commands in sessions of their own, which end with the build.

mod stop;

use std::{
    collections::VecDeque,
    fs,
    io::{self, Read, Write},
    os::{fd::AsRawFd, unix::process::CommandExt},
    path::PathBuf,
    process::{self, Child, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use qd_os::process::signal_group;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid},
};

use self::stop::Stop;
use crate::{CancelToken, Command, Digest, InputMode, PARENTS_VARIABLE, ProcessControl, disk::context};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time for which a program that is open for writing is tried again.
const SPAWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which background processes can still write after the command has exited.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(250);
const MAX_LOG_HEAD: usize = 1 << 20;
const MAX_LOG_TAIL: usize = 1 << 20;
/// Reads process groups until the end of input, and kills the last one. An empty line stands for none.
const WATCHDOG_SCRIPT: &str = r#"g=; while read -r line; do g=$line; done; [ -z "$g" ] || kill -9 "-$g"; echo"#;

/// The start and the end of a log.
#[derive(Default)]
pub(crate) struct LogBuffer {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    lost: usize,
}

impl LogBuffer {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        let (head, tail) = bytes.split_at(bytes.len().min(MAX_LOG_HEAD - self.head.len()));
        self.head.extend_from_slice(head);
        self.tail.extend(tail);
        self.lost += self.tail.drain(..self.tail.len().saturating_sub(MAX_LOG_TAIL)).len();
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        if self.lost > 0 {
            self.head
                .extend(format!("\n[{} bytes of this log were not stored]\n", self.lost).bytes());
        }
        self.head.extend(self.tail);
        self.head
    }
}

/// The circumstances of one run of a command.
pub(crate) struct Launch {
    pub(crate) id: String,
    pub(crate) key: Digest,
    pub(crate) root: PathBuf,
    /// The value of [`PARENTS_VARIABLE`].
    pub(crate) parents: String,
    pub(crate) control: ProcessControl,
}

/// A shell that kills a command's process group if this process dies, even by SIGKILL.
pub(crate) struct Watchdog(Child);

impl Watchdog {
    /// Starts the shell. If this process dies, the shell appends to `marker`, whose mtime then is the time of death.
    pub(crate) fn spawn(marker: Option<fs::File>) -> io::Result<Self> {
        let mut shell = process::Command::new("/bin/sh");
        shell
            .args(["-c", WATCHDOG_SCRIPT])
            .env_clear()
            .current_dir("/")
            .stdin(Stdio::piped())
            .stderr(Stdio::null());
        isolate(shell.stdout(marker.map_or_else(Stdio::null, Stdio::from)), None);
        shell.spawn().map(Self).map_err(context("run", "/bin/sh"))
    }

    /// Runs a command to its end, and kills what it leaves in its process group.
    pub(crate) fn run(
        &mut self,
        command: &Command,
        launch: &Launch,
        cancel: &CancelToken,
        on_output: &mut dyn FnMut(&[u8]),
    ) -> io::Result<ExitStatus> {
        let (program, arguments) = command.arguments.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let (reader, writer) = io::pipe()?;
        let mut builder = process::Command::new(program);
        builder
            .args(arguments)
            .current_dir(launch.root.join(&command.directory));
        builder
            .env_clear()
            .envs(command.pass_through_env.iter())
            .envs(&command.env)
            .envs(
                command
                    .key_variable
                    .iter()
                    .map(|name| (name, format!("{:.16}", launch.key))),
            )
            .env(PARENTS_VARIABLE, &launch.parents);
        let input = launch.control.open_input(&launch.id, command.input);
        let (input, _writer) = input.map_err(context("open the input of", program))?;
        builder.stdin(input).stdout(writer.try_clone()?).stderr(writer);
        isolate(&mut builder, self.0.stdin.as_ref().map(AsRawFd::as_raw_fd));
        let deadline = Instant::now() + SPAWN_TIMEOUT;
        let mut child = loop {
            match builder.spawn() {
                // A process that another thread has just forked can still hold a new program open for writing.
                Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy && Instant::now() < deadline => {
                    std::thread::sleep(POLL_INTERVAL);
                }
                result => break result.map_err(context("run", program))?,
            }
        };
        drop(builder);
        let pid = Pid::from_child(&child);
        supervise(pid, command, reader, &launch.control, cancel, on_output);
        // The group's ID can be reused once the child is reaped.
        let _ = self.0.stdin.as_mut().map(|input| input.write_all(b"\n"));
        child.wait()
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Forwards a command's output until it has ended, and leaves it unreaped.
fn supervise(
    pid: Pid,
    command: &Command,
    mut reader: io::PipeReader,
    control: &ProcessControl,
    cancel: &CancelToken,
    on_output: &mut dyn FnMut(&[u8]),
) {
    let mut buffer = vec![0; 64 << 10];
    let (mut is_open, mut has_prompt, mut exited, mut stop) = (true, false, None, None::<Stop>);
    let mut pause = Duration::from_micros(100);
    let mut forward = |timeout: Duration| {
        let timeout = Timespec::try_from(timeout).unwrap_or_default();
        if !poll(&mut [PollFd::new(&reader, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready > 0) {
            if std::mem::take(&mut has_prompt) {
                on_output(b"\n");
            }
            return true;
        }
        let length = reader.read(&mut buffer).unwrap_or(0);
        if length > 0 {
            has_prompt = command.input == InputMode::Terminal && buffer[length - 1] != b'\n';
            on_output(&buffer[..length]);
        }
        length > 0
    };
    loop {
        if is_open {
            is_open = forward(POLL_INTERVAL);
        } else {
            std::thread::sleep(pause);
            pause = POLL_INTERVAL.min(pause * 2);
        }
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if exited.is_none() && !matches!(waitid(WaitId::Pid(pid), options), Ok(None)) {
            exited = Some(Instant::now());
        }
        if let Some(stop) = &mut stop {
            if stop.started.elapsed() >= control.stop_timeout() || exited.is_some() && stop.is_complete() {
                break;
            }
        } else if exited.is_some_and(|time| !is_open || !command.is_script && time.elapsed() > DRAIN_TIMEOUT) {
            break;
        } else if cancel.is_cancelled() {
            stop = Some(Stop::start(pid, command.is_script));
        }
    }
    signal_group(pid, Signal::KILL);
    if let Some(mut stop) = stop {
        stop.update();
        for process in &stop.processes {
            let _ = kill_process(process.pid, Signal::KILL);
        }
    }
    // A slow observer must not lose the end of the output, which fits the pipe's buffer.
    forward(Duration::ZERO);
}

/// Gives a child its own session, default signal handling and only the standard descriptors. It writes its ID to the
/// descriptor `report` before it runs the program.
#[allow(unsafe_code)]
fn isolate(command: &mut process::Command, report: Option<i32>) {
    let prepare = move || {
        let mut line = io::Cursor::new([0; 16]);
        writeln!(line, "{}", rustix::process::setsid()?.as_raw_nonzero())?;
        // SAFETY: The pointers refer to live local values of the given sizes, and a zeroed `sigset_t` is the empty set.
        // Invalid signal numbers and descriptors only make the calls fail.
        unsafe {
            report.map(|report| libc::write(report, line.get_ref().as_ptr().cast(), line.position() as usize));
            for signal in 1..=64 {
                libc::signal(signal, libc::SIG_DFL);
            }
            libc::sigprocmask(libc::SIG_SETMASK, &std::mem::zeroed(), std::ptr::null_mut());
            // Kernels before 5.11 lack this flag.
            if libc::syscall(libc::SYS_close_range, 3, u32::MAX, libc::CLOSE_RANGE_CLOEXEC) != 0 {
                for descriptor in 3..4096 {
                    libc::fcntl(descriptor, libc::F_SETFD, libc::FD_CLOEXEC);
                }
            }
        }
        Ok(())
    };
    // SAFETY: `prepare` makes only async-signal-safe calls, and neither allocates nor locks.
    unsafe { command.pre_exec(prepare) };
}
