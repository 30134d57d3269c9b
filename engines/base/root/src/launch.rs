//! Starts the helper through sudo or doas, which prompts on a terminal of its own.
//!
//! Keys are written to that terminal as they arrive and are stored nowhere. Its echo is off from the start. Its output is
//! kept for display only: success is known from the helper's greeting, never from a prompt.

use std::{
    env,
    fs::{self, File},
    io::{self, Read, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{fs::MetadataExt, process::CommandExt},
    },
    path::{Path, PathBuf},
    process::{Child, Command},
    sync::Arc,
};

use parking_lot::Mutex;
use rustix::{
    net::{AddressFamily, SocketFlags, SocketType, socketpair},
    pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt},
    termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr},
};

use crate::{
    Connection,
    channel::{receive_with, wait_readable},
    client::{CURRENT, withdraw},
    helper::SUBCOMMAND,
    protocol::GREETING,
};

const RUNNING_EXECUTABLE: &str = "/proc/self/exe";
const MAX_OUTPUT_BYTES: usize = 4096;
/// The programs that can start the helper, with their options. With `-k`, sudo does not cache the password's check, so it
/// unlocks nothing else.
const PROGRAMS: [(&str, &[&str]); 2] = [("sudo", &["-k", "--"]), ("doas", &["--"])];

/// Returns a path by which another process can run this build, even after an upgrade has replaced the file.
#[must_use]
pub fn executable() -> PathBuf {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let is_running = |path: &PathBuf| identity(path) == identity(Path::new(RUNNING_EXECUTABLE));
    let installed = env::current_exe().ok().filter(is_running);
    installed.unwrap_or_else(|| format!("/proc/{}/exe", std::process::id()).into())
}

/// The progress of a [`Launch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LaunchState {
    /// The helper has not started yet, as while sudo prompts.
    Waiting,
    /// The helper has started. It may have exited since.
    Started,
    /// The helper did not start, for this reason.
    Failed(String),
}

#[derive(Debug)]
struct Progress {
    state: LaunchState,
    /// The terminal's master side, until the state changes.
    input: Option<File>,
    /// The end of the terminal's output.
    output: Vec<u8>,
}

/// One run of sudo or doas. Its clones refer to the same run.
#[derive(Debug, Clone)]
pub struct Launch {
    connection: Arc<Connection>,
    progress: Arc<Mutex<Progress>>,
}

impl Launch {
    /// Starts the first of sudo and doas that is installed. `wake` is called after new output, and when the helper has
    /// started, failed or exited.
    pub fn start(wake: Arc<dyn Fn() + Send + Sync>) -> io::Result<Self> {
        let (master, terminal) = open_terminal()?;
        let (socket, theirs) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        let progress = Progress {
            state: LaunchState::Waiting,
            input: Some(master.try_clone()?),
            output: Vec::new(),
        };
        let (program, child) = spawn(&theirs, &terminal)?;
        let launch = Self {
            connection: Arc::new(Connection { socket, program }),
            progress: Arc::new(Mutex::new(progress)),
        };
        let shared = launch.clone();
        let thread = std::thread::Builder::new().name("qd-root".to_owned());
        thread.spawn(move || shared.supervise(master, child, &*wake))?;
        Ok(launch)
    }

    /// Returns `sudo` or `doas`.
    #[must_use]
    pub fn program(&self) -> &'static str {
        self.connection.program
    }

    /// Returns the progress.
    #[must_use]
    pub fn state(&self) -> LaunchState {
        self.progress.lock().state.clone()
    }

    /// Returns the last 4 KiB that the program has written to its terminal, with any control characters.
    #[must_use]
    pub fn output(&self) -> String {
        String::from_utf8_lossy(&self.progress.lock().output).into_owned()
    }

    /// Types into the terminal while the program waits. Bytes that do not fit into its buffer are dropped.
    pub fn send_input(&self, bytes: &[u8]) {
        if let Some(input) = &mut self.progress.lock().input {
            let _full = input.write_all(bytes);
        }
    }

    /// Makes every prompt fail, for a launch that no user can see. A rule that needs no password still works.
    pub fn close_input(&self) {
        const END_OF_FILE: u8 = 4;
        self.send_input(&[END_OF_FILE; 16]);
    }

    /// Stops the program, unless the helper has started.
    pub fn cancel(&self) {
        let mut progress = self.progress.lock();
        if progress.state == LaunchState::Waiting {
            progress.state = LaunchState::Failed("cancelled".to_owned());
            self.connection.close();
        }
    }

    /// Publishes the connection for as long as the helper runs, and then reaps the program.
    fn supervise(&self, master: File, mut child: Child, wake: &(dyn Fn() + Send + Sync)) {
        let result = self.watch(&master, wake);
        withdraw(&self.connection);
        self.read_output(&master);
        self.progress.lock().input = None;
        wake();
        // The hangup ends a program that still prompts.
        drop(master);
        let status = child.wait();
        let mut progress = self.progress.lock();
        if progress.state == LaunchState::Waiting {
            progress.state = LaunchState::Failed(match result.and(status) {
                Ok(_) => format!("{} did not start the helper", self.program()),
                Err(error) => error.to_string(),
            });
        }
        drop(progress);
        wake();
    }

    /// Returns when the socket has been closed.
    fn watch(&self, master: &File, wake: &(dyn Fn() + Send + Sync)) -> io::Result<()> {
        let (socket, mut is_terminal_open) = (self.connection.socket.as_fd(), true);
        loop {
            if is_terminal_open && wait_readable([master.as_fd(), socket], None)?[0] {
                is_terminal_open = self.read_output(master);
                wake();
                continue;
            }
            let mut packet = [0; 64];
            let (length, _) = receive_with(socket, &mut packet)?;
            let mut progress = self.progress.lock();
            if length == 0 || progress.state != LaunchState::Waiting {
                return Ok(());
            }
            if &packet[..length] != GREETING {
                return Err(io::Error::other("unsupported version of the root helper"));
            }
            crate::files::OPENED.lock().clear();
            *CURRENT.lock() = Some(Arc::clone(&self.connection));
            (progress.state, progress.input) = (LaunchState::Started, None);
            drop(progress);
            wake();
        }
    }

    /// Stores the available output. Returns false once the terminal has been closed.
    fn read_output(&self, mut master: &File) -> bool {
        let mut chunk = [0; MAX_OUTPUT_BYTES];
        match master.read(&mut chunk) {
            Ok(length) => {
                let mut progress = self.progress.lock();
                progress.output.extend_from_slice(&chunk[..length]);
                let excess = progress.output.len().saturating_sub(MAX_OUTPUT_BYTES);
                progress.output.drain(..excess);
                length > 0
            }
            Err(error) => matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted),
        }
    }
}

/// Returns the non-blocking master side and the other side of a new terminal without echo.
fn open_terminal() -> io::Result<(File, OwnedFd)> {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let master = openpt(flags)?;
    unlockpt(&master)?;
    let terminal = ioctl_tiocgptpeer(&master, flags)?;
    rustix::io::ioctl_fionbio(&master, true)?;
    let mut modes = tcgetattr(&terminal)?;
    modes.local_modes -= LocalModes::ECHO;
    modes.input_modes |= rustix::termios::InputModes::IUTF8;
    tcsetattr(&terminal, OptionalActions::Now, &modes)?;
    Ok((master.into(), terminal))
}

/// Starts the first installed program. sudo closes all other descriptors, so the socket is its standard input.
fn spawn(socket: &OwnedFd, terminal: &OwnedFd) -> io::Result<(&'static str, Child)> {
    for (program, options) in PROGRAMS {
        let mut command = Command::new(program);
        command.args(options).arg(executable()).arg(SUBCOMMAND).current_dir("/");
        command.stdin(socket.try_clone()?);
        command.stdout(terminal.try_clone()?).stderr(terminal.try_clone()?);
        let take_terminal = || -> io::Result<()> {
            rustix::process::setsid()?;
            Ok(rustix::process::ioctl_tiocsctty(rustix::stdio::stderr())?)
        };
        #[allow(unsafe_code)]
        // SAFETY: the closure makes two system calls, and neither allocates nor locks.
        unsafe {
            command.pre_exec(take_terminal);
        }
        match command.spawn() {
            // A directory in PATH that the user cannot search makes a missing program look denied.
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {}
            spawned => return Ok((program, spawned?)),
        }
    }
    Err(io::Error::new(
        io::ErrorKind::NotFound,
        "sudo or doas not found in PATH",
    ))
}
