//! Sessions that leave nothing behind: a view as a tool, and the demo.
//!
//! The command starts a server without a holder, whose files are all in one private directory. A socket pair, the
//! lifeline, joins the two processes, so that whichever outlives the other removes that directory. A tool also
//! runs without the directory, and then records nothing.

use std::{
    fs::{self, File, Permissions},
    io::{self, BufRead, BufReader, IsTerminal, Read, Write},
    os::{
        fd::OwnedFd,
        unix::{fs::PermissionsExt, net::UnixStream, process::CommandExt},
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::{Arc, mpsc},
    time::{Duration, Instant, UNIX_EPOCH},
};

use qd_client::modes;
use qd_command::{Cli, Failure, ResultExt, session};
use qd_mux::PaneSpec;
use qd_os::{mounts, xdg};
use qd_session::{Options, RestorePolicy, TemporarySession, TestPanes, Welcome};
use qd_sockets::{Claim, SocketDir};
use rustix::termios::{self, OptionalActions, OutputModes, Termios};
use signal_hook::consts::SIGTERM;
use tempfile::TempDir;

use crate::{
    attach::{Attachment, SessionLocation},
    cli::ServerArgs,
    remote, serve,
};

const SERVER_COMMAND: &str = "temporary-server";
/// Leaves room for the names of engines' sockets within the 108 bytes of an address.
const MAX_BASE_DIR_BYTES: usize = 40;
/// The directories, the socket and the lock without which a server cannot start.
const MIN_FILES: usize = 8;
/// How long a server may take to stop its programs and engines.
const STOP_TIMEOUT: Duration = Duration::from_secs(6);
const STOP_INTERVAL: Duration = Duration::from_millis(100);

#[derive(clap::Subcommand)]
pub(crate) enum TemporaryCommand {
    /// Solve an incident in a small shop, from its traffic to the write-up
    ///
    /// Needs no root, listens only on loopback, and leaves nothing behind.
    Demo {
        /// Fault to find and repair (default: store, or config in a build without the store)
        scenario: Option<crate::demo::Scenario>,
    },
    /// Run the server of a tool or the demo
    #[command(hide = true)]
    TemporaryServer,
}

impl qd_command::Command for TemporaryCommand {
    fn run(self, cli: &Cli) -> Result<(), Failure> {
        match self {
            Self::Demo { scenario } => crate::demo::run(cli, scenario),
            Self::TemporaryServer => run_server(cli),
        }
    }
}

/// Shows one view on this terminal until the user quits it. In a session whose root view is on, it becomes a pane there,
/// since a session of its own would see less or need the password again.
pub(crate) fn run_tool(cli: &Cli, spec: PaneSpec) -> Result<(), Failure> {
    let own_files = format!("/proc/{}/", std::process::id());
    if cli.fronts.kind(&spec.kind).is_some_and(|kind| kind.uses_root_view)
        && spec.args.values().all(|value| !value.contains(&own_files))
        && !qd_command::guard::is_guarded()
        && qd_command::service::has_root_view()
    {
        let settings = spec.args.iter().map(|(key, value)| (key.as_str(), Some(value.clone())));
        return qd_command::pane::open(cli, &spec.kind, &Vec::from_iter(settings), None, None);
    }
    // As in less, keys come from the terminal even if standard input is redirected.
    if !io::stdin().is_terminal()
        && let Ok(tty) = File::options().read(true).write(true).open("/dev/tty")
    {
        rustix::stdio::dup2_stdin(&tty).context("cannot read from /dev/tty")?;
    }
    crate::require_terminal()?;
    let (mut cli, mut hung_variables) = (cli.clone(), Vec::new());
    if !mounts::responds(&session::paths().state_dir) {
        hung_variables.push(xdg::STATE.variable());
    }
    let dir = match mounts::check(&cli.config_file()) {
        Ok(()) => private_dir("qd-tool-", xdg::runtime_dir().unwrap_or_else(|| "/dev/shm".into()))
            .map_err(|_| "nothing is recorded: no temporary directory is writable".to_owned()),
        // A recording would lack the user's rules of redaction.
        Err(error) => {
            cli.config = None;
            hung_variables.push(xdg::CONFIG.variable());
            Err(format!("default settings, and nothing is recorded: {error}"))
        }
    };
    let avoid_hung =
        |server: &mut Command| _ = server.envs(hung_variables.iter().map(|name| (name, mounts::NO_DIRECTORY)));
    let kind = TemporarySession::Tool {
        spec: Box::new(spec),
        unrecorded_notice: dir.as_ref().err().cloned(),
    };
    match dir {
        Ok(dir) => run(&cli, "qd", dir.path(), &kind, avoid_hung),
        Err(_) => run_at(&cli, "qd", &Storage::without_directory(), &kind, avoid_hung),
    }
}

/// The place of a temporary server's socket and files.
#[derive(Clone)]
enum Storage {
    Directory(PathBuf),
    /// It stores nothing, and listens on the abstract socket with this name.
    SocketOnly(String),
}

impl Storage {
    fn without_directory() -> Self {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        Self::SocketOnly(format!("qd-tool-{}-{}", std::process::id(), now.as_nanos()))
    }

    /// Parses the result of [`Storage::as_path`]. A private directory is absolute, and the name of a socket is not.
    fn from_path(path: PathBuf) -> Self {
        if path.is_absolute() {
            Self::Directory(path)
        } else {
            Self::SocketOnly(path.to_string_lossy().into_owned())
        }
    }

    fn as_path(&self) -> &Path {
        match self {
            Self::Directory(dir) => dir,
            Self::SocketOnly(name) => Path::new(name),
        }
    }

    fn sockets(&self) -> Result<SocketDir, Failure> {
        match self {
            Self::Directory(dir) => sockets(dir),
            Self::SocketOnly(_) => Ok(SocketDir::unavailable()),
        }
    }

    fn remove(&self) {
        if let Self::Directory(dir) = self {
            let _removed = fs::remove_dir_all(dir);
        }
    }
}

/// Creates a private directory in `preferred`, or elsewhere if that is full, read-only or hung.
pub(crate) fn private_dir(prefix: &str, preferred: PathBuf) -> Result<TempDir, Failure> {
    let create = |base: &Path| -> io::Result<TempDir> {
        mounts::check(base)?;
        let private = Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new()
            .prefix(prefix)
            .permissions(private)
            .tempdir_in(base)?;
        // The server needs a few inodes and blocks, of which a nearly full file system may have just one.
        let write_file =
            |_| tempfile::tempfile_in(dir.path()).and_then(|mut file| file.write_all(b"\n").map(|()| file));
        (0..MIN_FILES).map(write_file).collect::<io::Result<Vec<_>>>()?;
        Ok(dir)
    };
    let is_usable =
        |base: &&PathBuf| base.is_absolute() && base.to_str().is_some_and(|text| text.len() <= MAX_BASE_DIR_BYTES);
    let bases = [preferred, std::env::temp_dir(), "/dev/shm".into(), "/var/tmp".into()];
    let created = bases.iter().filter(is_usable).find_map(|base| create(base).ok());
    created
        .map_or_else(|| create(Path::new("/tmp")), Ok)
        .context("cannot create a temporary directory in $TMPDIR, /dev/shm or /tmp")
}

/// Returns the directory that stands for `XDG_RUNTIME_DIR` in a private directory.
pub(crate) fn runtime_base(dir: &Path) -> PathBuf {
    dir.join(".run")
}

/// Returns the directory that stands for `XDG_STATE_HOME` in a private directory.
pub(crate) fn state_base(dir: &Path) -> PathBuf {
    dir.join(".state")
}

pub(crate) fn sockets(dir: &Path) -> Result<SocketDir, Failure> {
    Ok(SocketDir::open(&runtime_base(dir).join("quarterdeck"))?)
}

/// Starts a server in the private directory `dir`, shows its session, and waits until it has exited.
pub(crate) fn run(
    cli: &Cli,
    name: &str,
    dir: &Path,
    kind: &TemporarySession,
    configure: impl FnOnce(&mut Command),
) -> Result<(), Failure> {
    run_at(cli, name, &Storage::Directory(dir.to_owned()), kind, configure)
}

fn run_at(
    cli: &Cli,
    name: &str,
    storage: &Storage,
    kind: &TemporarySession,
    configure: impl FnOnce(&mut Command),
) -> Result<(), Failure> {
    crate::ensure_descriptors();
    let mut cli = cli.clone();
    cli.session = Some(name.to_owned());
    let (mut lifeline, theirs) = UnixStream::pair()?;
    let mut command = Command::new(qd_pane::executable());
    command
        .arg0("qd")
        .args(serve::server_args(&cli, &ServerArgs::default(), SERVER_COMMAND))
        .env_remove(remote::CONFIG_VARIABLE)
        .stdin(OwnedFd::from(theirs))
        .stderr(Stdio::null());
    configure(&mut command);
    let mut server = command.spawn().context("cannot start the view's server")?;
    // Closes this process's copy of the server's end.
    drop(command);
    let shown = open(&lifeline, storage, kind).and_then(|()| {
        let sockets = storage.sockets()?;
        let stream = match storage {
            Storage::Directory(_) => sockets.connect(name)?,
            Storage::SocketOnly(socket) => Claim::connect_without_file(socket, server.id())?,
        };
        Attachment::new(SessionLocation::Local(sockets), name.to_owned()).run_temporary(&cli, stream)
    });
    // Tells the server that the terminal has been restored.
    let _exited = lifeline.write_all(b"\n");
    let deadline = Instant::now() + STOP_TIMEOUT;
    while matches!(server.try_wait(), Ok(None)) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(2));
    }
    let _exited = server.kill();
    shown
}

/// Sends the server its session, and waits until that is open.
fn open(mut lifeline: &UnixStream, storage: &Storage, kind: &TemporarySession) -> Result<(), Failure> {
    const FAILED: &str = "the view's server did not start";
    writeln!(lifeline, "{}", serde_json::to_string(&(storage.as_path(), kind))?).context(FAILED)?;
    let error: Option<String> = serde_json::from_str(&read_line(lifeline)).map_err(|_| Failure::failed(FAILED))?;
    error.map_or(Ok(()), |error| Err(Failure::failed(error)))
}

/// Reads the peer's only message. It is empty or incomplete if the peer has exited.
fn read_line(lifeline: &UnixStream) -> String {
    let mut line = String::new();
    let _exited = BufReader::new(lifeline).read_line(&mut line);
    line
}

/// The command's terminal and its settings from before the view.
struct SavedTerminal {
    tty: File,
    settings: Termios,
}

impl SavedTerminal {
    /// Restores the terminal in place of a client that was killed.
    fn restore(&self) {
        // Most shells have already put their own settings in place.
        if termios::tcgetattr(&self.tty).is_ok_and(|now| !now.output_modes.contains(OutputModes::OPOST)) {
            let _closed = termios::tcsetattr(&self.tty, OptionalActions::Now, &self.settings);
        }
        let mut bytes = modes::POP_KEYBOARD.to_vec();
        modes::leave(&mut bytes);
        let _closed = (&self.tty).write_all(&bytes);
    }
}

/// Runs the server. Standard input is the lifeline, and standard output the command's terminal.
fn run_server(cli: &Cli) -> Result<(), Failure> {
    let internal = || serve::internal_command(SERVER_COMMAND);
    let name = cli.session.clone().ok_or_else(internal)?;
    let lifeline = UnixStream::from(serve::inherit_fd("lifeline", rustix::stdio::stdin())?);
    let (path, kind): (PathBuf, TemporarySession) =
        serde_json::from_str(&read_line(&lifeline)).map_err(|_| internal())?;
    let storage = Storage::from_path(path);
    let tty = File::from(serve::inherit_fd("terminal", rustix::stdio::stdout())?);
    let (size, settings) = (
        qd_client::terminal_size(rustix::stdio::stdout()),
        termios::tcgetattr(&tty),
    );
    let terminal = settings.ok().map(|settings| SavedTerminal { tty, settings });
    let respond = |error: Option<String>| drop(writeln!(&lifeline, "{}", serde_json::json!(error)));
    let (client_alive, client_gone) = mpsc::channel::<()>();
    let serve = || -> Result<(), Failure> {
        qd_command::raise_descriptor_limit();
        let cwd = serve::daemonize()?;
        // Until the session handles the signal, it must not skip the removal below.
        signal_hook::flag::register(SIGTERM, Arc::default())?;
        let (watched, own_storage) = (lifeline.try_clone()?, storage.clone());
        let watch = move || stop_with_client(watched, terminal, &own_storage, client_alive);
        let thread = std::thread::Builder::new().name("qd-lifeline".into());
        thread.spawn(watch).context("cannot start a thread")?;
        let sockets = storage.sockets()?;
        let (state_dir, claim) = match &storage {
            Storage::Directory(dir) => {
                let state_dir = state_base(dir).join("quarterdeck");
                serve::install_log(&state_dir, &name);
                (state_dir, sockets.claim_files(&name)?)
            }
            Storage::SocketOnly(socket) => {
                let client = qd_os::socket::peer_pid(&lifeline).ok_or_else(internal)?;
                (mounts::NO_DIRECTORY.into(), Claim::without_file(socket, client)?)
            }
        };
        let options = Options {
            name,
            sockets,
            config_path: cli.config_file(),
            state_dir,
            layout_dir: session::paths().layout_dir(),
            layout: cli.layout.clone(),
            cwd,
            detached: Some(size),
            replay: None,
            test_panes: TestPanes::Hidden,
            revive: RestorePolicy::Lost,
            welcome: Welcome::No,
        };
        Ok(qd_session::serve_temporary(cli.fronts, options, claim, kind, &respond)?)
    };
    let served = serve().inspect_err(|failure| respond(Some(failure.to_string())));
    let _disconnected = client_gone.recv_timeout(STOP_TIMEOUT);
    storage.remove();
    served
}

/// Waits until the client has finished or died, and then ends this process, by force if its session is stuck.
/// `client_alive` is dropped once the terminal has been restored.
fn stop_with_client(
    mut lifeline: UnixStream,
    terminal: Option<SavedTerminal>,
    storage: &Storage,
    client_alive: mpsc::Sender<()>,
) {
    let was_killed = lifeline.read_exact(&mut [0]).is_err();
    if let Some(terminal) = terminal.filter(|_| was_killed) {
        terminal.restore();
    }
    drop(client_alive);
    let deadline = Instant::now() + STOP_TIMEOUT;
    while Instant::now() < deadline {
        let _unsent = signal_hook::low_level::raise(SIGTERM);
        std::thread::sleep(STOP_INTERVAL);
    }
    storage.remove();
    signal_hook::low_level::exit(1)
}
