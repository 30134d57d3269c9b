//! Commands that find, create, attach to and control sessions.

use std::{
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt,
    },
    process::{Command, Stdio},
};

use qd_command::{
    Cli, Failure, ResultExt, action, guard,
    output::{self, print, print_stderr},
    pane::Launcher,
    remote::InputFile,
    session::{DEFAULT_SESSION, current_session, only_session, paths, sockets},
    time,
};
use qd_proto::{AttachMode, CreateMode, Purpose, ServerMsg, SessionInfo};
use qd_session::{SavedSession, SessionLog};
use qd_sockets::{SocketDir, SocketError};

use crate::{
    attach::{Attachment, SessionLocation},
    cli::{AttachArgs, LsArgs, RunArgs, ServerArgs},
    fork,
    remote::{self, Host, Installer},
    require_terminal, serve,
    startup::{self, Startup},
};

/// Loads the configuration, with the options of `qd options`.
pub(crate) fn load_config(cli: &Cli) -> Result<qd_config::LoadedConfig, Failure> {
    let mut loaded = cli.load_config();
    if let Some(text) = &cli.options {
        loaded
            .override_options(text)
            .map_err(|_| Failure::usage("an option is given twice or is invalid"))?;
    }
    Ok(loaded)
}

fn check_layout(cli: &Cli) -> Result<(), Failure> {
    let Some(layout) = &cli.layout else { return Ok(()) };
    let loaded = load_config(cli)?;
    let dir = qd_session::layout_dir(&loaded.config, &paths().layout_dir());
    qd_session::check_layout(cli.fronts, Some(layout), &dir, &loaded)
        .map(drop)
        .map_err(Failure::usage)
}

fn check_not_nested(cli: &Cli, name: &str) -> Result<(), Failure> {
    crate::root::check_not_nested(cli)?;
    match current_session() {
        Some(s) if !cli.nested => Err(Failure::usage(format!(
            "this terminal is inside the session {s}; use qd action switch-session, or --nested to attach to {name} anyway"
        ))),
        _ => Ok(()),
    }
}

/// Like [`check_not_nested`], for a local session. A session attached to itself would redraw and shrink forever.
fn check_not_recursive(cli: &Cli, name: &str) -> Result<(), Failure> {
    check_not_nested(cli, name)?;
    if current_session().is_some_and(|s| s == name) {
        return Err(Failure::usage(format!(
            "cannot attach to the session {name} from inside itself"
        )));
    }
    Ok(())
}

/// Runs plain `qd`: attaches to the session, creating it if needed.
pub(crate) fn open(cli: &Cli) -> Result<(), Failure> {
    // As in zellij, a layout that is opened inside a session adds its tabs to it.
    if let Some(layout) = &cli.layout
        && current_session()
            .is_some_and(|current| !cli.nested && cli.session.as_ref().is_none_or(|name| *name == current))
    {
        return action::run(cli, vec!["new-tab".to_owned(), format!("--layout={layout}")]);
    }
    let name = cli.session.clone().unwrap_or_else(|| DEFAULT_SESSION.to_owned());
    let args = AttachArgs {
        name: Some(name),
        create: true,
        remote_qd: remote::DEFAULT_PROGRAM.to_owned(),
        ..AttachArgs::default()
    };
    attach(cli, &args)
}

pub(crate) fn attach(cli: &Cli, a: &AttachArgs) -> Result<(), Failure> {
    if a.watch {
        return watch(cli, a);
    }
    let name = a.name.as_ref().or(cli.session.as_ref()).map_or("", String::as_str);
    if let Some((mut host, session)) = Host::parse(name, &a.remote_qd, cli)? {
        host.destination.options.clone_from(&a.ssh_option);
        if !guard::is_read_only() {
            host.offer_install(Installer::from_args(a));
        }
        return attach_remote(cli, a, host, session, AttachMode::Interactive);
    }
    if a.install || a.install_from.is_some() {
        return Err(Failure::usage(
            "--install and --install-from need a session on another host: ssh://user@host",
        ));
    }
    let dir = sockets();
    let name = match a.name.clone().or_else(|| cli.session.clone()) {
        Some(n) => n,
        None if a.create || a.create_background || a.restore => DEFAULT_SESSION.to_owned(),
        None => only_session(&dir)?,
    };
    qd_sockets::check_name(&name).map_err(Failure::usage)?;
    if a.restore && !a.create && dir.connect(&name).is_err() && saved_session(&name)?.is_none() {
        return Err(Failure::failed(format!(
            "saved session {name} not found; qd welcome lists them, and --create starts a new one"
        )));
    }
    if a.create_background {
        return match dir.connect(&name) {
            Ok(_) => Err(Failure::failed(SocketError::Taken(name))),
            Err(SocketError::Missing(_)) => {
                let args = ServerArgs {
                    restore: a.restore,
                    ..in_background()
                };
                launch(cli, &dir, &name, &args, StartMethod::Fork)?.await_response()
            }
            Err(e) => Err(Failure::from_error(&e)),
        };
    }
    require_terminal()?;
    check_not_recursive(cli, &name)?;
    let mut attachment = Attachment::new(SessionLocation::Local(dir), name);
    (attachment.create_mode, attachment.exclusive) = (create_mode(a), a.exclusive);
    attachment.run(cli)
}

/// Reads the newest saved state of a session. Fails if the state directory hangs.
pub(crate) fn saved_session(name: &str) -> Result<Option<SavedSession>, Failure> {
    let dir = paths().state_dir;
    qd_os::mounts::check(&dir).context(format_args!("cannot read the saved sessions in {}", dir.display()))?;
    Ok(qd_session::Archive::new(&dir).newest(name))
}

fn create_mode(a: &AttachArgs) -> CreateMode {
    match (a.create, a.restore) {
        (_, true) => CreateMode::Past,
        (true, _) => CreateMode::New,
        _ => CreateMode::No,
    }
}

/// Attaches to a session on another host.
fn attach_remote(
    cli: &Cli,
    a: &AttachArgs,
    mut host: Host,
    session: Option<String>,
    mode: AttachMode,
) -> Result<(), Failure> {
    let create_mode = if session.is_none() && mode == AttachMode::Interactive && !a.restore {
        CreateMode::New
    } else {
        create_mode(a)
    };
    let name = session
        .or_else(|| cli.session.clone().filter(|name| !name.starts_with(qd_ssh::SCHEME)))
        .unwrap_or_else(|| DEFAULT_SESSION.to_owned());
    qd_sockets::check_name(&name).map_err(Failure::usage)?;
    if a.create_background {
        guard::check_change("creating a session on another host")?;
        return host.create_background(&name, create_mode);
    }
    require_terminal()?;
    check_not_nested(cli, &name)?;
    let mut attachment = Attachment::new(SessionLocation::Remote(host), name);
    (attachment.create_mode, attachment.mode, attachment.exclusive) = (create_mode, mode, a.exclusive);
    attachment.run(cli)
}

/// Runs `qd welcome`: a temporary session that shows the session list until the user chooses one.
pub(crate) fn welcome(cli: &Cli) -> Result<(), Failure> {
    let args = ServerArgs {
        welcome: true,
        ..ServerArgs::default()
    };
    attach_temporary(cli, "welcome", &args)
}

pub(crate) fn replay(cli: &Cli, file: &str, at: Option<String>) -> Result<(), Failure> {
    let input = InputFile::open_recording(file.as_ref())?;
    let found = [
        input.path().to_owned(),
        qd_recorder::recording_path(&paths().state_dir, file),
    ]
    .into_iter()
    .find(|path| path.is_file());
    let path =
        found.ok_or_else(|| Failure::failed(format!("cannot replay {file}: file or recorded session not found")))?;
    // Open it here first: the server has no terminal to report errors on.
    let replay = qd_session::Replay::open(&path, at.as_deref()).map_err(Failure::failed)?;
    let args = ServerArgs {
        replay: Some(path),
        at,
        ..ServerArgs::default()
    };
    let attachment = attach_temporary(cli, "replay", &args);
    let Some(damage) = replay.damage() else {
        return attachment;
    };
    if let Err(failure) = attachment {
        print_stderr(&failure.text);
    }
    Err(Failure::failed(damage))
}

/// Starts and attaches to a session that exits when this client detaches.
fn attach_temporary(cli: &Cli, prefix: &str, args: &ServerArgs) -> Result<(), Failure> {
    require_terminal()?;
    let dir = sockets();
    let name = format!("{prefix}-{}", std::process::id());
    // A replay runs in a pane as any full-screen program does.
    if args.replay.is_none() {
        check_not_nested(cli, &name)?;
    }
    launch(cli, &dir, &name, args, StartMethod::Exec)?.await_response()?;
    Attachment::new(SessionLocation::Local(dir), name).run(cli)
}

fn in_background() -> ServerArgs {
    ServerArgs {
        detached: Some("80x24".to_owned()),
        ..ServerArgs::default()
    }
}

/// The [`Launcher`] of this program's sessions.
#[derive(Debug)]
pub(crate) struct LocalLauncher;

impl Launcher for LocalLauncher {
    fn ensure(&self, cli: &Cli, name: &str) -> Result<(), Failure> {
        crate::root::check_not_nested(cli)?;
        qd_sockets::check_name(name).map_err(Failure::usage)?;
        let dir = sockets();
        match dir.connect(name) {
            Ok(_) => Ok(()),
            Err(SocketError::Missing(_)) => {
                launch(cli, &dir, name, &in_background(), StartMethod::Exec)?.await_response()
            }
            Err(e) => Err(Failure::from_error(&e)),
        }
    }

    fn attach(&self, cli: &Cli) -> Result<(), Failure> {
        require_terminal()?;
        let dir = sockets();
        let name = cli.session.clone().map_or_else(|| only_session(&dir), Ok)?;
        check_not_recursive(cli, &name)?;
        let mut attachment = Attachment::new(SessionLocation::Local(dir), name);
        attachment.has_opened_view = true;
        attachment.run(cli)
    }

    fn run_tool(&self, cli: &Cli, spec: qd_mux::PaneSpec) -> Result<(), Failure> {
        crate::temporary::run_tool(cli, spec)
    }
}

/// Fails if a flag of a read-only attach would change a session or its host.
fn check_only_watches(args: &AttachArgs) -> Result<(), Failure> {
    let changes = [
        ("--create", args.create),
        ("--create-background", args.create_background),
        ("--exclusive", args.exclusive),
        ("--restore", args.restore),
        ("--install", args.install),
        ("--install-from", args.install_from.is_some()),
    ];
    match changes.into_iter().find(|(_, is_set)| *is_set) {
        Some((flag, _)) => Err(Failure::usage(format!(
            "-r attaches read-only, and cannot be combined with {flag}; to restore a session, use --restore without -r"
        ))),
        None => Ok(()),
    }
}

/// Runs `qd watch` and `qd attach -r`.
pub(crate) fn watch(cli: &Cli, args: &AttachArgs) -> Result<(), Failure> {
    check_only_watches(args)?;
    let name = args.name.as_deref().or(cli.session.as_deref());
    if let Some((mut host, session)) = Host::parse(name.unwrap_or(""), &args.remote_qd, cli)? {
        host.destination.options.clone_from(&args.ssh_option);
        host.keep_session_variables();
        return attach_remote(cli, args, host, session, AttachMode::ReadOnly);
    }
    require_terminal()?;
    let dir = sockets();
    let name = name.map_or_else(|| only_session(&dir), |name| Ok(name.to_owned()))?;
    check_not_recursive(cli, &name)?;
    let mut attachment = Attachment::new(SessionLocation::Local(dir), name);
    attachment.mode = AttachMode::ReadOnly;
    attachment.run(cli)
}

/// The way to start a session's holder.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StartMethod {
    /// Forks if possible. For commands that have done nothing else, since the session inherits their statics and heap.
    Fork,
    Exec,
}

/// Starts the server of a session that the caller has just failed to find. The socket is bound first, so
/// clients can connect immediately.
fn launch(cli: &Cli, dir: &SocketDir, name: &str, args: &ServerArgs, method: StartMethod) -> Result<Startup, Failure> {
    // A client that attaches sees the error in the session.
    if args.detached.is_some() {
        check_layout(cli)?;
    }
    startup::check_tasks(name)?;
    crate::ensure_descriptors();
    let scope = qd_session::logind::scope_command();
    // Another search of all processes is only worth its time after the slow probe for a scope.
    let claim = if scope.is_some() {
        dir.claim(name)
    } else {
        dir.claim_files(name)
    };
    let claim = claim?;
    // The server reports a log that cannot be opened, and retries.
    let state_dir = Some(paths().state_dir).filter(|dir| qd_os::mounts::responds(dir));
    let log = state_dir.and_then(|dir| SessionLog::open(&dir, name).ok());
    let startup = Startup::new(dir, name, log.as_ref());
    let may_fork = method == StartMethod::Fork && scope.is_none();
    let exe = std::env::current_exe().context("cannot find the qd executable")?;
    let mut command = if let Some(mut scope) = scope {
        scope.arg(exe);
        scope
    } else {
        let mut direct = Command::new(exe);
        direct.arg0("qd");
        direct
    };
    let mut cli = cli.clone();
    cli.session = Some(name.to_owned());
    command
        .args(serve::server_args(&cli, args, "hold"))
        .env_remove(remote::CONFIG_VARIABLE)
        .env_remove(qd_session::OPTIONS_VARIABLE)
        .envs(cli.options.as_ref().map(|text| (qd_session::OPTIONS_VARIABLE, text)));
    let Some((listener, lock)) = claim.into_parts() else {
        return Err(Failure::failed("cannot pass the session's socket to its server"));
    };
    if let Some(log) = log.as_ref().filter(|_| may_fork)
        && fork::start(cli.fronts, &mut command, &[listener.as_fd(), lock.as_fd(), log.as_fd()]).is_some()
    {
        return Ok(startup);
    }
    command
        .stdin(Stdio::from(OwnedFd::from(listener)))
        .stdout(Stdio::from(lock))
        .stderr(log.map_or_else(Stdio::null, Stdio::from));
    let spawned = command.spawn();
    // Releases the socket and the lock, whose files could otherwise not be removed.
    drop(command);
    match spawned {
        Ok(_) => Ok(startup),
        Err(error) => Err(startup.fail(&format!("cannot create a process: {error}"))),
    }
}

/// Starts a session for a client that attaches at once.
pub(crate) fn launch_for_attach(cli: &Cli, dir: &SocketDir, name: &str, restore: bool) -> Result<Startup, Failure> {
    let args = ServerArgs {
        restore,
        ..ServerArgs::default()
    };
    launch(cli, dir, name, &args, StartMethod::Fork)
}

/// Returns the information of the sessions that respond, and the names of those that are stuck.
fn infos(dir: &SocketDir) -> Result<(Vec<SessionInfo>, Vec<String>), Failure> {
    let (mut out, mut stuck) = (Vec::new(), Vec::new());
    for name in dir.names()? {
        match dir.ask_unless_stuck(&name, Purpose::Info) {
            Ok(ServerMsg::Info(i)) => out.push(i),
            Ok(_) => print_stderr(&format!("unexpected response from session {name}")),
            Err(e) if e.is_stuck() => stuck.push(name),
            Err(e) => print_stderr(&format!("{name}: {e}")),
        }
    }
    Ok((out, stuck))
}

pub(crate) fn list(l: &LsArgs) -> Result<(), Failure> {
    let dir = sockets();
    let to_json = |i: &SessionInfo| {
        serde_json::json!({
            "name": i.name, "pid": i.pid, "created": i.created, "clients": i.clients, "tabs": i.tabs,
            "panes": i.panes, "build": i.build,
        })
    };
    let filter = l.filter.within(&l.time)?;
    let (all, stuck) = infos(&dir)?;
    for name in &stuck {
        print_stderr(&format!(
            "the session {name} does not respond, and is not listed; `qd kill {name}` ends it"
        ));
    }
    if all.is_empty() && stuck.is_empty() && !l.short && !l.json {
        print_stderr("no session is running; run qd to start one");
    }
    let mut list = filter.select_timed(all, to_json, |i| Some(time::from_unix_seconds(i.created)))?;
    if l.reverse {
        list.reverse();
    }
    if l.json {
        output::print_json(&serde_json::Value::from_iter(list.iter().map(to_json)));
        return Ok(());
    }
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    for i in list {
        if l.short {
            print(&format!("{}\n", i.name));
            continue;
        }
        let count = |n: u32, noun| format!("{n} {noun}{}", if n == 1 { "" } else { "s" });
        let (tabs, panes) = (count(i.tabs, "tab"), count(i.panes, "pane"));
        let age = qd_kit::format::age(now.saturating_sub(i.created));
        let attached = (i.clients > 0).then(|| format!(" (attached: {})", i.clients));
        let attached = attached.unwrap_or_default();
        print(&format!("{}: {tabs}, {panes}, created {age} ago{attached}\n", i.name));
    }
    Ok(())
}

/// `qd run`: a new pane with a command.
pub(crate) fn run(cli: &Cli, r: RunArgs) -> Result<(), Failure> {
    let mut words = vec!["new-pane".to_owned()];
    let values = [
        ("direction", r.direction),
        ("name", r.name),
        ("cwd", r.cwd),
        ("x", r.x),
        ("y", r.y),
        ("width", r.width),
        ("height", r.height),
        ("pinned", r.pinned),
        ("borderless", r.borderless),
    ];
    words.extend(action::flags(values));
    let switches = [
        ("close-on-exit", r.close_on_exit),
        ("start-suspended", r.start_suspended),
        ("floating", r.floating),
        ("in-place", r.in_place),
        ("stacked", r.stacked),
        ("block-until-exit", r.wait),
    ];
    let enabled = switches.into_iter().filter(|(_, on)| *on);
    words.extend(enabled.map(|(flag, _)| format!("--{flag}")));
    words.push("--".to_owned());
    words.extend(r.command);
    action::run(cli, words)
}
