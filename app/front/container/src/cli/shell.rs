//! `qd container exec` and `qd container shell`.

use std::{
    io::{self, IsTerminal, Write},
    os::unix::process::CommandExt,
    process::{Child, Command, Stdio},
    sync::Arc,
};

use clap::Args;
use qd_command::{Failure, RawModeGuard, ResultExt, output, refuse_unused_input};
use qd_container::daemonless::Store;
use qd_container::{Client, Container, Endpoint, Error, ExecIo, ExecOptions};
use rustix::termios::tcgetwinsize;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGWINCH};
use tokio::sync::{oneshot, watch};

use super::manage::{EndpointArgs, check_named, find};

pub(super) const TOOLBOX_VARIABLE: &str = "QD_TOOLBOX_IMAGE";
const DEFAULT_TOOLBOX: &str = "docker.io/library/busybox:latest";
const START_SHELL: &str = "command -v bash >/dev/null 2>&1 && exec bash; exec sh";
/// The variable that marks the processes of one shell session.
const SESSION_VARIABLE: &str = "QD_SHELL_ID";
/// Sends SIGHUP to the session leader whose environment has the pair `$0`.
const HANG_UP: &str = r#"for p in /proc/[0-9]*; do grep -q "$0" $p/environ && read -r stat <$p/stat &&
    set -- ${stat##*)} && [ "$4" = "${p#/proc/}" ] && [ "$5" != 0 ] && kill -HUP "$4"; done"#;
/// Enters the directory `$0` unless it is empty, exports the pairs before `--`, and runs the words after it.
const PREPARE: &str = r#"[ -z "$0" ] || cd "$0" || exit 126
    while [ "$1" != -- ]; do export "$1"; shift; done; shift; exec "$@""#;

#[derive(Debug, Clone, Args)]
pub(super) struct ExecArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Pass standard input to the program
    #[arg(short, long)]
    interactive: bool,
    /// Give the program a terminal
    #[arg(short, long)]
    tty: bool,
    /// Run as USER[:GROUP]; Docker and Podman only (default: the container's user)
    #[arg(short, long)]
    user: Option<String>,
    /// Set an environment variable; without a value, copy it from this environment; repeatable
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Run in this directory, given as an absolute path (default: the container's)
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// The container's name or ID, then the program and its arguments
    #[arg(required = true, num_args = 2.., trailing_var_arg = true, value_names = ["CONTAINER", "COMMAND"])]
    words: Vec<String>,
}

#[derive(Debug, Clone, Args)]
pub(super) struct ShellArgs {
    /// Name, ID or unique ID prefix
    container: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Run as USER[:GROUP]; Docker and Podman only (default: the container's user, or root in a toolbox)
    #[arg(short, long)]
    user: Option<String>,
    /// Use a toolbox without asking, even if the container has a shell
    #[arg(long)]
    toolbox: bool,
    /// Image of the toolbox (default: $QD_TOOLBOX_IMAGE, else docker.io/library/busybox:latest)
    #[arg(long, value_name = "IMAGE")]
    toolbox_image: Option<String>,
}

/// The reason why a program's streams ended.
enum Outcome {
    Exited(u8),
    /// This process received a signal, and the program may still run.
    Signalled(u8),
}

impl Outcome {
    fn into_result(self) -> Result<(), Failure> {
        match self {
            Self::Exited(code) => Failure::check_status(code),
            Self::Signalled(signal) => Err(Failure::new(128 + signal, "")),
        }
    }
}

fn terminal_size() -> (u16, u16) {
    let size = tcgetwinsize(io::stdout()).or_else(|_| tcgetwinsize(io::stdin())).ok();
    let size = size.filter(|size| size.ws_col > 0 && size.ws_row > 0);
    size.map_or((80, 24), |size| (size.ws_col, size.ws_row))
}

/// Runs a program on this process's standard streams.
async fn attach(
    client: &Client,
    id: &str,
    mut options: ExecOptions,
    has_input: bool,
    has_tty: bool,
) -> Result<Outcome, Error> {
    let ((resize, size), (notify, signalled)) = (watch::channel(terminal_size()), oneshot::channel());
    let mut signals = signal_hook::iterator::Signals::new([SIGWINCH, SIGHUP, SIGINT, SIGTERM])?;
    std::thread::Builder::new().spawn(move || {
        let is_fatal = |signal: &i32| {
            resize.send_replace(terminal_size());
            *signal != SIGWINCH
        };
        let _session_may_have_ended = signals.forever().find(is_fatal).map(|signal| notify.send(signal));
    })?;
    let is_raw = has_tty && has_input && io::stdin().is_terminal();
    let _guard = is_raw.then(RawModeGuard::enter).transpose()?;
    // Images rarely have the description of another terminal type.
    let needs_term = has_tty && !options.env.iter().any(|pair| pair.starts_with("TERM="));
    options.env.extend(needs_term.then(|| "TERM=xterm".to_owned()));
    let streams = ExecIo {
        stdin: has_input.then(|| Box::new(tokio::io::stdin()) as _),
        stdout: Box::new(tokio::io::stdout()),
        stderr: Box::new(tokio::io::stderr()),
        terminal: has_tty.then_some(size),
    };
    tokio::select! {
        biased;
        Ok(signal) = signalled => Ok(Outcome::Signalled(signal as u8)),
        code = client.exec(id, options, streams) => code.map(Outcome::Exited),
    }
}

/// Runs `sh -c` with these arguments and discards its output.
async fn run_script(client: &Client, id: &str, user: Option<String>, arguments: &[&str]) -> Result<u8, Error> {
    let options = ExecOptions {
        command: Vec::from_iter(["sh", "-c"].iter().chain(arguments).map(|word| (*word).to_owned())),
        env: Vec::new(),
        user,
        workdir: None,
    };
    let streams = ExecIo {
        stdin: None,
        stdout: Box::new(tokio::io::sink()),
        stderr: Box::new(tokio::io::sink()),
        terminal: None,
    };
    client.exec(id, options, streams).await
}

async fn find_running(
    endpoint: &EndpointArgs,
    key: &str,
    user: Option<&str>,
) -> Result<(Client, Arc<Container>), Failure> {
    let (client, container) = find(&endpoint.connect().await?, key).await?;
    check_named(key, &container).map_err(Failure::failed)?;
    if container.state != "running" {
        let (name, state) = (&container.name, &container.state);
        return Err(Failure::failed(format!(
            "container {name} is not running: it is {state}"
        )));
    }
    if user.is_some() && matches!(container.endpoint, Endpoint::Local(_)) {
        return Err(Failure::usage("--user is unsupported for local containers"));
    }
    Ok((client, container))
}

/// Replaces this process. Returns only if that fails.
fn replace_process(command: Result<Vec<String>, qd_container::daemonless::Error>) -> Result<(), Failure> {
    let command = command.map_err(Failure::failed)?;
    let [program, arguments @ ..] = &command[..] else {
        return Err(Failure::failed("the command is empty"));
    };
    Err(Command::new(program).args(arguments).exec()).context(format_args!("cannot run {program}"))
}

/// Returns the pairs of `--env`. A name that has no value here is left out.
fn variables(flags: &[String]) -> Result<Vec<String>, Failure> {
    let mut pairs = Vec::new();
    for flag in flags {
        if flag.is_empty() || flag.starts_with('=') {
            return Err(Failure::usage("invalid --env: expected NAME or NAME=VALUE"));
        } else if flag.contains('=') {
            pairs.push(flag.clone());
        } else if let Some(value) = std::env::var_os(flag) {
            let invalid = || Failure::usage(format!("invalid --env `{flag}`: its value is not UTF-8"));
            pairs.push(format!("{flag}={}", value.to_str().ok_or_else(invalid)?));
        }
    }
    Ok(pairs)
}

pub(super) async fn exec(args: &ExecArgs) -> Result<(), Failure> {
    let (key, command) = match &args.words[..] {
        [key, separator, command @ ..] if separator == "--" && !command.is_empty() => (key, command),
        [key, command @ ..] => (key, command),
        [] => return Err(Failure::usage("expected a container and a command")),
    };
    let (env, workdir) = (variables(&args.env)?, args.workdir.as_deref());
    if let Some(dir) = workdir.filter(|dir| !dir.starts_with('/')) {
        return Err(Failure::usage(format!(
            "invalid --workdir `{dir}`: expected an absolute path"
        )));
    }
    if !args.interactive {
        refuse_unused_input()?;
    }
    let (client, container) = find_running(&args.endpoint, key, args.user.as_deref()).await?;
    if let Endpoint::Local(dir) = &container.endpoint {
        if !args.interactive && !args.tty {
            let null = std::fs::File::open("/dev/null").and_then(|null| Ok(rustix::stdio::dup2_stdin(null)?));
            null.context("cannot open /dev/null")?;
        }
        let mut words = Vec::new();
        if !env.is_empty() || workdir.is_some() {
            if !has_shell(&client, &container).await.map_err(Failure::failed)? {
                let message = format!("--env and --workdir need /bin/sh in a local container, and {key} has none");
                return Err(Failure::failed(message));
            }
            words.extend(["/bin/sh", "-c", PREPARE, workdir.unwrap_or_default()].map(str::to_owned));
            words.extend(env.into_iter().chain(["--".to_owned()]));
        }
        words.extend_from_slice(command);
        return replace_process(Store::new(dir).exec_command(&container.id, &words, args.tty));
    }
    let options = ExecOptions {
        command: command.to_vec(),
        env,
        user: args.user.clone(),
        workdir: args.workdir.clone(),
    };
    let outcome = attach(&client, &container.id, options, args.interactive, args.tty).await;
    outcome
        .context(format_args!("cannot run the command in {key}"))?
        .into_result()
}

async fn has_shell(client: &Client, container: &Container) -> Result<bool, Error> {
    if let Endpoint::Local(dir) = &container.endpoint {
        return Ok(Store::new(dir).has_file(&container.id, "/bin/sh")?);
    }
    match run_script(client, &container.id, None, &["exit 0"]).await {
        Ok(code) => Ok(code == 0),
        Err(Error::Rejected { message, .. }) if message.contains("not found") => Ok(false),
        Err(error) => Err(error),
    }
}

fn confirm_toolbox(name: &str, image: &str) -> Result<(), Failure> {
    let message = format!("container {name} has no shell; --toolbox opens one from {image}");
    let refusal = || Failure::failed(&message);
    if !io::stdin().is_terminal() {
        return Err(refusal());
    }
    output::print_data(&format!(
        "{name} has no shell. A temporary toolbox container can share its processes and network.\n\
         Start one from {image}, pulling it if needed? [Y/n] "
    ));
    let mut answer = String::new();
    let count = io::stdout().flush().and_then(|()| io::stdin().read_line(&mut answer));
    let is_yes = matches!(answer.trim().to_lowercase().as_str(), "" | "y" | "yes");
    (is_yes && count.is_ok_and(|count| count > 0))
        .then_some(())
        .ok_or_else(refusal)
}

/// Starts a process that removes a toolbox when this one dies. Podman 4 does not end an attached input by itself.
fn spawn_watchdog(endpoint: &Endpoint, id: &str) -> io::Result<Child> {
    Command::new("/bin/sh")
        .args(["-c", "trap '' HUP TERM; read line; exec \"$@\"", "sh"])
        .arg(std::env::current_exe()?)
        .args(["container", "rm", "--force", &format!("--endpoint={endpoint}"), id])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
}

pub(super) async fn shell(args: &ShellArgs) -> Result<(), Failure> {
    let (client, container) = find_running(&args.endpoint, &args.container, args.user.as_deref()).await?;
    let (id, name, has_tty) = (&container.id, &container.name, io::stdin().is_terminal());
    let chosen = args.toolbox_image.clone().or(std::env::var(TOOLBOX_VARIABLE).ok());
    let image = chosen.as_deref().filter(|it| !it.is_empty()).unwrap_or(DEFAULT_TOOLBOX);
    let needs_toolbox = args.toolbox || !has_shell(&client, &container).await.map_err(Failure::failed)?;
    if needs_toolbox && !args.toolbox {
        confirm_toolbox(name, image)?;
    }
    let announce_toolbox = || {
        output::print_stderr(&format!(
            "the files of {name} are in /proc/1/root if it has its own PID namespace; the toolbox is removed on exit"
        ));
    };
    let command = ["sh", "-c", START_SHELL].map(str::to_owned).to_vec();
    if let Endpoint::Local(dir) = &container.endpoint {
        if needs_toolbox {
            if !has_tty {
                return Err(Failure::usage("a toolbox for a local container needs a terminal"));
            }
            announce_toolbox();
            return replace_process(Store::new(dir).toolbox_command(id, image));
        }
        return replace_process(Store::new(dir).exec_command(id, &command, has_tty));
    }

    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    let marker = format!("{SESSION_VARIABLE}={}-{now:?}.", std::process::id());
    let options = ExecOptions {
        command,
        env: vec![marker.clone()],
        user: args.user.clone(),
        workdir: None,
    };
    if !needs_toolbox {
        let outcome = attach(&client, id, options, true, has_tty).await;
        if !matches!(outcome, Ok(Outcome::Exited(_))) {
            // A daemon keeps the shell running after its client has gone.
            let _container_may_be_gone = run_script(&client, id, args.user.clone(), &[HANG_UP, &marker]).await;
        }
        return outcome.map_err(Failure::failed)?.into_result();
    }
    let start = async {
        if !client.has_image(image).await? {
            output::print_stderr(&format!("pulling {image}"));
            client.pull(image).await?;
        }
        client.start_toolbox(&container, image).await
    };
    let toolbox = start.await.map_err(|error| {
        Failure::failed(format!(
            "cannot start a toolbox from {image}: {error}\n--toolbox-image or {TOOLBOX_VARIABLE} selects another image"
        ))
    })?;
    let watchdog = spawn_watchdog(&container.endpoint, toolbox.id());
    announce_toolbox();
    let outcome = attach(&client, toolbox.id(), options, true, has_tty).await;
    toolbox.remove().await;
    if let Ok(mut watchdog) = watchdog {
        let _already_exited = watchdog.kill().and_then(|()| watchdog.wait());
    }
    outcome.map_err(Failure::failed)?.into_result()
}
