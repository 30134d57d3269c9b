//! A session's two background processes: the holder, which receives the socket and lock from the client, and the server
//! that the holder starts.

use std::{
    ffi::OsString,
    fs::File,
    os::{
        fd::{AsFd, OwnedFd},
        unix::{net::UnixListener, process::CommandExt},
    },
    path::{Path, PathBuf},
    process::Command,
};

use qd_command::{Cli, Failure, ResultExt, session};
use qd_os::socket::SocketPin;
use qd_session::{HolderResources, Options, RestorePolicy, SessionLog, TestPanes, Welcome};
use qd_sockets::SocketDir;
use qd_terminal::{Link, LinkError};
use qd_tty::Size;
use rustix::process::Pid;
use signal_hook::consts::{SIGHUP, SIGXFSZ};
use tracing_subscriber::EnvFilter;

use crate::{cli::ServerArgs, fork};

pub(crate) fn internal_command(name: &str) -> Failure {
    Failure::usage(format!("qd {name} is an internal command started by qd itself"))
}

/// Names the session's directory to a server that cannot be started in it.
const MISSING_DIR: &str = "QD_MISSING_DIR";

/// Runs `qd hold`, which starts the server and holds what must outlive it. Standard input is the listening socket,
/// standard output the lock and standard error the log.
pub(crate) fn hold(cli: &Cli, a: &ServerArgs) -> Result<(), Failure> {
    if cli.session.is_none() {
        return Err(internal_command("hold"));
    }
    let listener = inherit_fd("socket", rustix::stdio::stdin())?;
    let lock = inherit_fd("lock", rustix::stdio::stdout())?;
    let listener = UnixListener::from(listener);
    let address = listener.local_addr().map_err(|_| internal_command("hold"))?;
    // Keeps the socket reachable for the next server and its clients after the file is removed.
    let _pin = address.as_pathname().map(SocketPin::open);
    let cwd = daemonize()?;
    // This build, even if the file on disk has been replaced.
    let own = PathBuf::from("/proc/self/exe");
    let mut is_first = true;
    let mut start = |exe: Option<&Path>, link: OwnedFd| {
        let mut command = Command::new(exe.unwrap_or(&own));
        command.arg0("qd").args(server_args(cli, a, "server"));
        command.env_remove(MISSING_DIR);
        match &cwd {
            Some(dir) if qd_os::mounts::responds(dir) && dir.join(".").is_dir() => _ = command.current_dir(dir),
            Some(dir) => _ = command.env(MISSING_DIR, dir),
            None => {}
        }
        let mut forked = None;
        if std::mem::take(&mut is_first) {
            forked = fork::start(cli.fronts, &mut command, &[link.as_fd()]);
        }
        forked.map_or_else(|| Ok(Pid::from_child(&command.stdin(link).spawn()?)), Ok)
    };
    let keep = qd_terminal::SessionFds {
        listener: listener.into(),
        lock,
    };
    match qd_terminal::hold(keep, &mut start) {
        Ok(qd_terminal::HoldOutcome::Ended) => Ok(()),
        // The server has already logged the cause.
        Ok(qd_terminal::HoldOutcome::Never(_)) => Err(Failure::failed("the session's server did not start")),
        Err(e) => Err(Failure::failed(format!("cannot start the session's server: {e}"))),
    }
}

/// The value of `--layout` for a process in another directory.
pub(crate) fn layout_for_server(cli: &Cli) -> Option<OsString> {
    let layout = cli.layout.as_ref()?;
    let literal = Some(PathBuf::from(layout)).filter(|path| path.exists());
    let path = literal.unwrap_or_else(|| qd_os::path::expand(layout));
    let is_file = layout.contains('/') || layout.ends_with(".kdl") && path.is_file();
    Some(if is_file {
        std::path::absolute(&path).unwrap_or(path).into()
    } else {
        layout.into()
    })
}

pub(crate) fn server_args(cli: &Cli, a: &ServerArgs, command: &str) -> Vec<OsString> {
    let mut args: Vec<OsString> = vec![command.into()];
    if let Some(name) = &cli.session {
        args.extend(["--session".into(), name.into()]);
    }
    let absolute = |p: &Path| std::path::absolute(p).unwrap_or_else(|_| p.to_owned());
    if let Some(c) = &cli.config {
        args.extend(["--config".into(), absolute(c).into()]);
    }
    if let Some(layout) = layout_for_server(cli) {
        args.extend(["--layout".into(), layout]);
    }
    for (on, flag) in [(a.restore, "--restore"), (a.welcome, "--welcome")] {
        args.extend(on.then(|| OsString::from(flag)));
    }
    if let Some(file) = &a.replay {
        args.extend(["--replay".into(), absolute(file).into()]);
    }
    args.extend(a.at.iter().map(|at| format!("--at={at}").into()));
    if let Some(size) = &a.detached {
        args.extend(["--detached".into(), size.into()]);
    }
    args
}

pub(crate) fn inherit_fd(what: &str, fd: impl AsFd) -> Result<OwnedFd, Failure> {
    rustix::io::fcntl_dupfd_cloexec(fd, 3).context(format_args!("cannot inherit the {what}"))
}

/// Detaches from the terminal and the working directory, and returns that directory.
pub(crate) fn daemonize() -> Result<Option<PathBuf>, Failure> {
    let null = File::options()
        .read(true)
        .write(true)
        .open("/dev/null")
        .context("cannot open /dev/null")?;
    rustix::stdio::dup2_stdin(&null).context("cannot close standard input")?;
    rustix::stdio::dup2_stdout(&null).context("cannot close standard output")?;
    // A hangup or a file size limit must not end the session. Unlike an ignored signal, a handler is not inherited by shells.
    for signal in [SIGHUP, SIGXFSZ] {
        signal_hook::flag::register(signal, std::sync::Arc::default())?;
    }
    // Fails if the process already leads a session, as under a service manager.
    let _ = rustix::process::setsid();
    // The name of a deleted directory makes commands fail, instead of running in `/`.
    let cwd = std::env::current_dir()
        .or_else(|_| std::fs::read_link("/proc/self/cwd"))
        .ok();
    // Do not keep a file system busy that the user may want to unmount.
    let _ = std::env::set_current_dir("/");
    Ok(cwd)
}

/// `qd server`: standard input is the socket to the holder, standard error the log.
pub(crate) fn run(cli: &Cli, a: &ServerArgs) -> Result<(), Failure> {
    let name = cli.session.clone().ok_or_else(|| internal_command("server"))?;
    let paths = session::paths();
    qd_command::raise_descriptor_limit();
    let link = inherit_fd("connection to the holder", rustix::stdio::stdin())?;
    let (link, greeting) = Link::greet(link).map_err(|e| match e {
        LinkError::Io(_) => internal_command("server"),
        other => Failure::from_error(&other),
    })?;
    let cwd = std::env::var_os(MISSING_DIR).map(PathBuf::from).or(daemonize()?);
    install_log(&paths.state_dir, &name);
    let detached = a.detached.as_deref().map(parse_size).transpose()?;
    let listener = UnixListener::from(greeting.listener);
    let address = listener.local_addr()?;
    let dir = address.as_pathname().and_then(Path::parent);
    let sockets = SocketDir::at(dir.unwrap_or(&paths.runtime_dir), &paths);
    let claim = sockets.inherit(&name, listener, File::from(greeting.lock));
    let handed = HolderResources {
        link,
        state: greeting.state,
        was: greeting.was,
        held: greeting.held,
    };
    let test_panes = if std::env::var_os("QD_TEST_PANES").is_some() {
        TestPanes::Offered
    } else {
        TestPanes::Hidden
    };
    let open_replay = |file: &PathBuf| qd_session::Replay::open(file, a.at.as_deref()).map_err(Failure::failed);
    let options = Options {
        name,
        sockets,
        config_path: cli.config_file(),
        state_dir: paths.state_dir.clone(),
        layout_dir: paths.layout_dir(),
        layout: cli.layout.clone(),
        cwd,
        detached,
        replay: a.replay.as_ref().map(open_replay).transpose()?,
        test_panes,
        revive: if a.restore {
            RestorePolicy::Always
        } else {
            RestorePolicy::Lost
        },
        welcome: if a.welcome { Welcome::Yes } else { Welcome::No },
    };
    qd_session::serve(cli.fronts, options, claim, Some(handed)).map_err(Failure::from)
}

/// Sends this process's `tracing` events to a session's log.
pub(crate) fn install_log(state_dir: &Path, name: &str) {
    SessionLog::install(state_dir, name);
    tracing_subscriber::fmt()
        .with_writer(|| SessionLog)
        .log_internal_errors(false)
        .with_ansi(false)
        .with_env_filter(log_filter(std::env::var("QD_LOG").ok()))
        .init();
}

fn parse_size(text: &str) -> Result<Size, Failure> {
    let parse = |(columns, rows): (&str, &str)| Some(Size::new(columns.parse().ok()?, rows.parse().ok()?));
    let size = text.split_once('x').and_then(parse);
    size.ok_or_else(|| Failure::usage(format!("invalid size {text}: expected COLSxROWS, such as 80x24")))
}

/// Parses `QD_LOG`. The default is `info`.
fn log_filter(text: Option<String>) -> EnvFilter {
    let filter = text.and_then(|text| EnvFilter::try_new(text).ok());
    filter.unwrap_or_else(|| "info".into())
}
