//! `qd-oci`: an OCI runtime with the command line of runc.
//!
//! libcontainer creates the namespaces and mounts, and libcgroups sets the limits. Their high-level `Container` type is
//! not used: its `exec` omits the seccomp profile and the user namespace, and its state is wrong after a signal.
//! Each call is a new process that stays single-threaded until it has cloned the container's.

mod cgroup;
mod foreground;
mod inspect;
mod launch;
mod log;
mod mounts;
mod seccomp;
mod spec;
mod staging;
mod state;
mod workload;

use std::{io::Write, path::PathBuf, process::ExitCode};

use anyhow::{Context, Result, bail};
use clap::{Arg, CommandFactory, FromArgMatches};
use liboci_cli as cli;
use serde_json::{Value, json};

use state::Container;

/// OCI container runtime with the command line of runc
#[derive(clap::Parser)]
#[command(name = "qd-oci", version = concat!("version ", env!("CARGO_PKG_VERSION"), "\nspec: 1.1.0"))]
struct Cli {
    /// Directory for container state (default: /run/qd-oci, or $XDG_RUNTIME_DIR/qd-oci without root)
    #[arg(long, value_name = "DIR", overrides_with = "root")]
    root: Option<PathBuf>,
    /// Also append errors to this file
    #[arg(long, value_name = "FILE", overrides_with = "log")]
    log: Option<PathBuf>,
    /// Format of the log file
    #[arg(long, default_value = "text", value_parser = ["text", "json"])]
    log_format: String,
    /// Let systemd create the cgroup; cgroupsPath is then SLICE:PREFIX:NAME
    #[arg(long)]
    systemd_cgroup: bool,
    /// Ignored: only errors are logged
    #[arg(long)]
    debug: bool,
    /// Ignored: missing privileges are detected
    #[arg(long, hide = true)]
    rootless: Option<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Create a container, which waits for `start`
    Create(cli::Create),
    Start(cli::Start),
    Run(cli::Run),
    /// Run another process in a container
    Exec(cli::Exec),
    State(cli::State),
    List(cli::List),
    Ps(cli::Ps),
    Events(cli::Events),
    Pause(cli::Pause),
    Resume(cli::Resume),
    Update(cli::Update),
    Kill(cli::Kill),
    Delete(cli::Delete),
    /// Write an example config.json
    Spec(cli::Spec),
    /// Print the supported features as JSON
    Features(cli::Features),
}

/// Parses the command line, with the spellings of runc that liboci-cli lacks.
fn parse() -> Cli {
    let size = |arg: Arg| {
        arg.allow_negative_numbers(true)
            .value_parser(|s: &str| parse_size(s).map(i64::cast_unsigned))
    };
    let seconds = |s: &str| s.trim_end_matches('s').parse::<std::num::NonZeroU32>().map(u32::from);
    let command = Cli::command()
        .mut_subcommand("kill", |c| {
            c.mut_arg("signal", |a| a.required(false).default_value("TERM"))
        })
        .mut_subcommand("exec", |c| c.mut_arg("cap", |a| a.short('c')))
        .mut_subcommand("list", |c| {
            c.mut_arg("format", |a| a.short('f').value_parser(["table", "json"]))
        })
        .mut_subcommand("events", |c| c.mut_arg("interval", |a| a.value_parser(seconds)))
        .mut_subcommand("update", |c| {
            c.mut_arg("memory", size)
                .mut_arg("memory_reservation", size)
                .mut_arg("cpu_quota", size)
                .mut_arg("memory_swap", |a| {
                    a.allow_negative_numbers(true).value_parser(parse_size)
                })
                .mut_arg("pids_limit", |a| a.allow_negative_numbers(true))
        });
    let matches = command.try_get_matches().unwrap_or_else(|error| {
        if !error.use_stderr() {
            error.exit();
        }
        // clap quotes arguments verbatim.
        let text = error.to_string().replace(|c: char| c.is_control() && c != '\n', " ");
        let _ = std::io::stderr().write_all(text.as_bytes());
        std::process::exit(error.exit_code())
    });
    Cli::from_arg_matches(&matches).unwrap_or_else(|e| e.exit())
}

/// Parses bytes with an optional binary suffix. -1 means unlimited.
fn parse_size(text: &str) -> Result<i64> {
    let text = text.to_ascii_lowercase();
    let digits = text.trim_end_matches(['k', 'm', 'g', 't', 'i', 'b']);
    let power = ["k", "m", "g", "t"]
        .iter()
        .position(|unit| text[digits.len()..].starts_with(unit))
        .map_or(0, |p| p + 1);
    let size = digits
        .parse::<i64>()
        .ok()
        .and_then(|n| n.checked_mul(1 << (10 * power)));
    size.filter(|&n| n >= -1).context("expected a size such as 512m, or -1")
}

fn parse_signal(text: &str) -> Result<i32> {
    let name = format!("SIG{}", text.to_ascii_uppercase().trim_start_matches("SIG"));
    let number = text.parse().ok().filter(|n| (0..=64).contains(n));
    let named = || {
        name.parse::<nix::sys::signal::Signal>()
            .ok()
            .map(|signal| signal as i32)
    };
    number
        .or_else(named)
        .with_context(|| format!("unknown signal {text:?}"))
}

fn requested_limits(args: &cli::Update) -> Result<Value> {
    if args.l3_cache_schema.is_some() || args.mem_bw_schema.is_some() {
        bail!("Intel RDT is unsupported");
    }
    let limits = match &args.resources {
        Some(path) if path.as_os_str() == "-" => serde_json::from_reader(std::io::stdin()),
        Some(path) => Ok(state::read_json(path)?),
        None => Ok(json!({
            "memory": {
                "limit": args.memory.map(u64::cast_signed), "swap": args.memory_swap,
                "reservation": args.memory_reservation.map(u64::cast_signed),
            },
            "cpu": {
                "shares": args.cpu_share, "quota": args.cpu_quota.map(u64::cast_signed), "period": args.cpu_period,
                "realtimePeriod": args.cpu_rt_period, "realtimeRuntime": args.cpu_rt_runtime,
                "cpus": args.cpuset_cpus, "mems": args.cpuset_mems,
            },
            "pids": {"limit": args.pids_limit},
            "blockIO": {"weight": args.blkio_weight},
        })),
    };
    limits.context("invalid resources on standard input")
}

/// Returns the exit status.
fn run(cli: &Cli) -> Result<u8> {
    if matches!(cli.command, Command::Create(_) | Command::Run(_) | Command::Exec(_)) {
        // Runs again from a sealed copy, so that a container cannot overwrite the file through /proc/PID/exe.
        pentacle::ensure_sealed().context("cannot run a sealed copy of the executable")?;
    }
    let root = std::path::absolute(cli.root.clone().unwrap_or_else(state::default_root))?;
    let load = |id: &str| Container::load(&root, id);
    match &cli.command {
        Command::Create(args) => drop(launch::create(&root, cli.systemd_cgroup, args, true)?),
        Command::Run(args) => return launch::run(&root, cli.systemd_cgroup, args),
        Command::Exec(args) => return launch::exec(&load(&args.container_id)?, args).context("exec failed"),
        Command::Start(args) => load(&args.container_id)?.start()?,
        Command::State(args) => inspect::print(format_args!("{:#}", inspect::state(&load(&args.container_id)?)))?,
        Command::List(args) => inspect::list(&root, args)?,
        Command::Ps(args) => inspect::ps(&load(&args.container_id)?, args)?,
        Command::Events(args) => inspect::events(&load(&args.container_id)?, args)?,
        Command::Pause(args) => load(&args.container_id)?.set_paused(true)?,
        Command::Resume(args) => load(&args.container_id)?.set_paused(false)?,
        Command::Update(args) => load(&args.container_id)?.update(&requested_limits(args)?)?,
        Command::Kill(args) => load(&args.container_id)?.kill(parse_signal(&args.signal)?, args.all)?,
        Command::Delete(args) => Container::delete(&root, &args.container_id, args.force)?,
        Command::Spec(args) => spec::write_example(args)?,
        Command::Features(_) => inspect::print(include_str!("features.json").trim_end())?,
    }
    Ok(0)
}

fn main() -> ExitCode {
    let cli = parse();
    log::init(cli.log.as_deref(), cli.log_format == "json");
    ExitCode::from(run(&cli).unwrap_or_else(|error| {
        log::write("error", &error);
        if matches!(cli.command, Command::Exec(_)) {
            255
        } else {
            1
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_binary_suffixes() {
        let sizes = ["512", "2k", "64M", "1GiB", "-1"].map(|s| parse_size(s).unwrap());
        assert_eq!(sizes, [512, 2048, 64 << 20, 1 << 30, -1]);
        assert!(
            ["", "m", "1x", "-2", "9999999999t"]
                .iter()
                .all(|s| parse_size(s).is_err())
        );
    }

    #[test]
    fn signals_are_names_or_numbers() {
        assert_eq!(
            ["term", "SIGKILL", "7", "37"].map(|s| parse_signal(s).unwrap()),
            [15, 9, 7, 37]
        );
        assert!(["", "65", "-9", "NOPE"].iter().all(|s| parse_signal(s).is_err()));
    }
}
