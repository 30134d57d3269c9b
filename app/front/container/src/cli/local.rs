//! `qd container run`, and the hidden command that serves its containers.

use std::{
    io::IsTerminal,
    path::{Path, PathBuf},
};

use qd_command::{Cli, Failure, action, output, pane};
use qd_container::daemonless::{Config, Error, RemoveOptions, Store, find_runtime, resolve_runtime};
use qd_core::Bytes;
use qd_image::{Platform, PullOptions, PullPolicy};

use super::image::MirrorArgs;

/// Docker's exit status for a failure of the engine rather than of the command.
const ENGINE_FAILURE: u8 = 125;

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct RunArgs {
    /// Name of the container (default: the image's name with a random suffix)
    #[arg(long)]
    name: Option<String>,
    /// Run in the background and print the container's ID
    #[arg(short, long)]
    detach: bool,
    /// Keep standard input open
    #[arg(short, long)]
    interactive: bool,
    /// Give the command a terminal
    #[arg(short, long)]
    tty: bool,
    /// Remove the container and its volumes when it exits
    #[arg(long)]
    rm: bool,
    /// Set an environment variable; a name alone copies it from this shell
    #[arg(short, long, value_name = "NAME[=VALUE]")]
    env: Vec<String>,
    /// Read environment variables from a file, one per line
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Mount a file or directory of the host, with options such as ro,z; PATH alone is a volume
    #[arg(short, long, value_name = "[HOST_PATH:]PATH[:OPTIONS]")]
    volume: Vec<String>,
    /// Working directory in the container (default: the image's)
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// User and group, as names or numbers (default: the image's)
    #[arg(short, long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Replace the image's entry point and discard its default command
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,
    /// Host name (default: the short ID)
    #[arg(long, value_name = "NAME")]
    hostname: Option<String>,
    /// Memory limit, such as 512m (default: unlimited)
    #[arg(short, long, value_name = "SIZE")]
    memory: Option<Bytes>,
    /// CPU limit as a number of CPUs, such as 0.5 (default: unlimited)
    #[arg(long, value_name = "N")]
    cpus: Option<f64>,
    /// Limit on processes and threads (default: unlimited)
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pids_limit: Option<i64>,
    /// Network: private (its own, with outbound traffic if pasta is installed), host, none or container:NAME
    #[arg(long, alias = "net", value_name = "MODE", default_value = "private")]
    network: String,
    /// Forward a port of the host to the container; needs pasta (default address: 127.0.0.1, default port: a free one)
    #[arg(short, long, value_name = "[[ADDRESS:]HOST_PORT:]PORT[/udp]")]
    publish: Vec<String>,
    /// Share the processes of another container
    #[arg(long, value_name = "container:NAME")]
    pid: Option<String>,
    /// Mount the root file system read-only, except for volumes
    #[arg(long)]
    read_only: bool,
    /// Add a capability to Docker's default set, or ALL
    #[arg(long, value_name = "CAPABILITY", value_delimiter = ',')]
    cap_add: Vec<String>,
    /// Remove a capability from the default set, or ALL
    #[arg(long, value_name = "CAPABILITY", value_delimiter = ',')]
    cap_drop: Vec<String>,
    /// When to pull the image: missing, always or never
    #[arg(long, value_name = "WHEN", default_value = "missing")]
    pull: PullPolicy,
    /// Connect to the registry without TLS
    #[arg(long)]
    plain_http: bool,
    #[command(flatten)]
    mirrors: MirrorArgs,
    /// Platform of the image, such as linux/arm64 (default: this machine's)
    #[arg(long, value_name = "OS/ARCH")]
    platform: Option<Platform>,
    /// OCI runtime, such as runc (default: qd-oci)
    #[arg(long, value_name = "PROGRAM")]
    runtime: Option<PathBuf>,
    /// Directory of the containers (default: $XDG_STATE_HOME/quarterdeck/containers)
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Run in the foreground even on a session's terminal
    #[arg(long)]
    headless: bool,
    #[arg(long, hide = true)]
    label: Vec<String>,
    #[arg(short = 'P', long, hide = true)]
    publish_all: bool,
    /// The image (NAME[:TAG], HOST/NAME[:TAG] or oci:DIR[:TAG]), then a command that replaces its default one
    #[arg(required = true, trailing_var_arg = true, num_args = 1.., value_names = ["IMAGE", "COMMAND"])]
    words: Vec<String>,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct MonitorArgs {
    /// Directory of the containers
    #[arg(long, value_name = "DIR")]
    state_dir: PathBuf,
    /// Copy the container's output to standard output and standard error
    #[arg(long, group = "mode")]
    forward: bool,
    /// Start a monitor and stay in the foreground
    #[arg(long, group = "mode")]
    attach: bool,
    /// Run a command in the container
    #[arg(long, group = "mode", requires = "command")]
    exec: bool,
    /// Unpack the image whose digest is ID, from this image store
    #[arg(long, group = "mode", value_name = "DIR")]
    unpack: Option<PathBuf>,
    /// Move the container's volumes out of it
    #[arg(long, group = "mode")]
    keep_volumes: bool,
    /// Give that command a terminal
    #[arg(long)]
    tty: bool,
    /// ID of the container
    id: String,
    /// Command for --exec
    #[arg(last = true)]
    command: Vec<String>,
}

fn local_failure(error: Error) -> Failure {
    Failure::new(error.exit_status(), error)
}

fn failure(message: impl ToString) -> Failure {
    Failure::new(ENGINE_FAILURE, message)
}

pub(crate) fn run(cli: &Cli, args: &RunArgs) -> Result<(), Failure> {
    if !args.label.is_empty() || cli.layout.is_some() {
        return Err(failure("labels (-l) and layouts are unsupported here"));
    }
    let has_terminal = std::io::stdin().is_terminal();
    let in_pane = !args.detach && has_terminal && pane::should_open(args.headless);
    let mut config = config(args)?;
    config.tty |= in_pane;
    config.interactive |= in_pane;
    if config.tty && config.interactive && !args.detach && !has_terminal {
        return Err(failure(
            "the input device is not a TTY: leave out -t to read from a pipe or file",
        ));
    }
    if !config.interactive && !args.detach {
        qd_command::refuse_unused_input()?;
    }
    let dir = args.state_dir.clone().or_else(Store::default_dir);
    let store = Store::new(dir.ok_or_else(|| failure("no home directory: set XDG_STATE_HOME"))?);
    store.validate(args.name.as_deref(), &config).map_err(local_failure)?;
    let runtime = args.runtime.as_deref().map_or_else(find_runtime, resolve_runtime);
    config.runtime = runtime.map_err(local_failure)?;
    let options = PullOptions {
        policy: args.pull,
        platforms: args.platform.iter().cloned().collect(),
        plain_http: args.plain_http,
        ..PullOptions::default()
    };
    let image = super::image::get(&config.image, options, &args.mirrors).map_err(failure)?;
    let container = store
        .create(args.name.as_deref(), config, &image, &|notice| {
            output::print_stderr(notice)
        })
        .map_err(local_failure)?;
    if args.detach {
        store.start(&container.id).map_err(local_failure)?;
        // A container with `--rm` may be gone already.
        if let Some(warning) = store
            .inspect(&container.id)
            .ok()
            .and_then(|started| started.network_warning())
        {
            output::print_stderr(&warning);
        }
        output::print(&format!("{}\n", container.id));
        Ok(())
    } else if in_pane {
        // The pane's command names only the ID, which keeps environment values out of the saved session.
        let session = cli.session_name().unwrap_or_default();
        let mut words = pane::placement(&session, "container", Some(&container.name), None);
        words.push("--".into());
        words.extend(store.attached_command(&container.id).map_err(local_failure)?);
        action::run(cli, words).inspect_err(|_| drop(store.remove(&container.id, RemoveOptions::default())))
    } else {
        run_attached(&store, &container.id)
    }
}

/// Must be called before the process starts a thread.
pub(crate) fn monitor(args: &MonitorArgs) -> Result<(), Failure> {
    if let Some(images) = &args.unpack {
        output::print_data(&Store::unpack(images, &args.id).map_err(local_failure)?);
        return Ok(());
    }
    let store = Store::new(&args.state_dir);
    if args.exec {
        match store.exec(&args.id, &args.command, args.tty).map_err(local_failure)? {}
    }
    if args.keep_volumes {
        return store.move_volumes(&args.id).map_err(local_failure);
    }
    if args.attach {
        return run_attached(&store, &args.id);
    }
    store.monitor(&store.inspect(&args.id).map_err(local_failure)?.id, args.forward);
    Ok(())
}

fn run_attached(store: &Store, id: &str) -> Result<(), Failure> {
    Failure::check_status(store.run_attached(id).map_err(local_failure)?)
}

fn config(args: &RunArgs) -> Result<Config, Failure> {
    if args.publish_all {
        return Err(failure("-P is unsupported: name each port with -p"));
    }
    let mut config = Config::default();
    let mut words = args.words.iter().cloned();
    config.image = words.next().unwrap_or_default();
    config.command = words.skip_while(|word| word == "--").collect();
    config.entrypoint.clone_from(&args.entrypoint);
    for file in &args.env_file {
        config.env.extend(read_env_file(file)?);
    }
    for text in &args.env {
        let invalid = || failure("invalid --env: expected NAME or NAME=VALUE");
        config.env.push(variable(text).ok_or_else(invalid)?);
    }
    config.workdir = args.workdir.clone().unwrap_or_default();
    config.user = args.user.clone().unwrap_or_default();
    config.hostname = args.hostname.clone().unwrap_or_default();
    for text in &args.volume {
        config.add_volume(text).map_err(local_failure)?;
    }
    // Zero means unlimited, as in Docker.
    config.limits.memory = args.memory.map(|size| size.0).filter(|bytes| *bytes != 0);
    config.limits.cpus = args.cpus.filter(|cpus| *cpus != 0.0);
    config.limits.pids = args.pids_limit.filter(|pids| *pids > 0).map(i64::unsigned_abs);
    config.network = args.network.parse().map_err(local_failure)?;
    for text in &args.publish {
        config.publish(text).map_err(local_failure)?;
    }
    if let Some(mode) = &args.pid {
        let unsupported = || failure(format!("unsupported --pid `{mode}`: expected container:NAME"));
        config.pid_container = Some(mode.strip_prefix("container:").ok_or_else(unsupported)?.to_owned());
    }
    config.cap_add.clone_from(&args.cap_add);
    config.cap_drop.clone_from(&args.cap_drop);
    (config.read_only, config.auto_remove) = (args.read_only, args.rm);
    (config.tty, config.interactive) = (args.tty, args.interactive);
    Ok(config)
}

/// Completes `NAME` with its value in this process, if it has one. Returns `None` for an invalid name.
fn variable(text: &str) -> Option<String> {
    let name = text.split('=').next()?;
    if name.is_empty() || name.contains(char::is_whitespace) || text.contains('\0') {
        return None;
    }
    let inherited = std::env::var(name).ok().filter(|_| name == text);
    Some(inherited.map_or_else(|| text.to_owned(), |value| format!("{name}={value}")))
}

/// Reads Docker's format, in which quotes are part of the value. Errors omit the line's text, which may be a secret.
fn read_env_file(path: &Path) -> Result<Vec<String>, Failure> {
    let name = path.display();
    let text = std::fs::read_to_string(path).map_err(|error| failure(format!("cannot read {name}: {error}")))?;
    let lines = text
        .trim_start_matches('\u{feff}')
        .lines()
        .map(str::trim_start)
        .zip(1..);
    let invalid = |number| {
        failure(format!(
            "{name}:{number}: invalid variable: expected NAME or NAME=VALUE"
        ))
    };
    lines
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
        .map(|(line, number)| variable(line).ok_or_else(|| invalid(number)))
        .collect()
}
