//! The `qd` binary: parses the command line and dispatches to the engines and the session server.

#![cfg_attr(
    not(all(
        feature = "build",
        feature = "container",
        feature = "host",
        feature = "kube",
        feature = "kv",
        feature = "lint",
        feature = "logs",
        feature = "plugin",
        feature = "pod",
        feature = "probe",
        feature = "proxy",
        feature = "search",
        feature = "vm",
        feature = "worker",
        target_arch = "x86_64"
    )),
    allow(
        dead_code,
        reason = "shared helpers are unused when the commands that call them are left out"
    )
)]

mod action;
mod attach;
#[cfg(feature = "build")]
mod build;
mod cli;
mod complete;
mod connect;
#[cfg(feature = "container")]
mod container;
mod control;
#[cfg(feature = "lint")]
mod diagnostics;
mod doctor;
mod events;
mod filter;
#[cfg(feature = "host")]
mod host;
#[cfg(feature = "container")]
mod image;
#[cfg(feature = "host")]
mod kernel;
#[cfg(feature = "kube")]
mod kube;
#[cfg(feature = "kv")]
mod kv;
#[cfg(feature = "lint")]
mod lint;
#[cfg(feature = "logs")]
mod logs;
mod manual;
#[cfg(all(target_arch = "x86_64", any(target_env = "musl", test)))]
mod memory;
#[cfg(feature = "container")]
mod oci;
mod output;
mod pane;
#[cfg(feature = "pod")]
mod pod;
#[cfg(feature = "probe")]
mod probe;
#[cfg(feature = "proxy")]
mod proxy;
mod records;
mod remote;
mod root;
mod rows;
#[cfg(feature = "search")]
mod search;
mod serve;
mod sessions;
mod setup;
mod short_flags;
mod time;
mod upgrade;
#[cfg(all(feature = "vm", target_arch = "x86_64"))]
mod vm;
#[cfg(feature = "worker")]
mod worker;

use std::{io::IsTerminal, process::ExitCode};

use clap::Parser;
use cli::{Cli, Command};
use output::{print, print_stderr};

/// musl's allocator takes one global lock, which the engines' threads would contend for.
#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Debug)]
pub(crate) struct Failure {
    status: u8,
    text: String,
}

impl Failure {
    /// Creates a failure with any exit status. An empty message is not printed.
    pub(crate) fn new(status: u8, text: impl ToString) -> Self {
        let text = text.to_string();
        Self { status, text }
    }

    /// Creates a usage error (exit status 2).
    pub(crate) fn usage(text: impl ToString) -> Self {
        Self::new(2, text)
    }

    /// Creates a runtime error (exit status 1).
    pub(crate) fn failed(text: impl ToString) -> Self {
        Self::new(1, text)
    }

    /// Creates a runtime error whose message includes the chain of causes.
    pub(crate) fn from_error(e: &dyn std::error::Error) -> Self {
        let mut text = e.to_string();
        let mut source = e.source();
        while let Some(s) = source {
            let part = s.to_string();
            if !text.contains(&part) {
                text.push_str(": ");
                text.push_str(&part);
            }
            source = s.source();
        }
        Self { status: 1, text }
    }
}

pub(crate) fn runtime(name: &str, workers: usize) -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name(name)
        .enable_all()
        .build()
        .map_err(|e| Failure::failed(format!("cannot start the async runtime: {e}")))
}

/// Raises the soft limit on open files to the hard one: the usual 1,024 is too few for many connections, files or VMs.
pub(crate) fn raise_descriptor_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // Each engine copes with running out of descriptors.
    let _unchanged = setrlimit(Resource::Nofile, limit);
}

/// Raises a very low soft limit on open files to the usual 1,024. Shells inherit it, and `select` fails above that.
pub(crate) fn ensure_descriptors() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    let usual = limit.maximum.unwrap_or(u64::MAX).min(1024);
    limit.current = limit.current.map(|current| current.max(usual));
    let _unchanged = setrlimit(Resource::Nofile, limit);
}

/// Returns whether the process was started with `nohup`, which a handler would defeat.
pub(crate) fn is_hangup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.is_some_and(|mask| {
        u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & (1 << (signal_hook::consts::SIGHUP - 1)) != 0)
    })
}

pub(crate) fn require_terminal() -> Result<(), Failure> {
    if std::io::stdin().is_terminal() && std::io::stdout().is_terminal() {
        return Ok(());
    }
    Err(Failure::usage(
        "this command needs a terminal on standard input and output; from a script use qd action, qd ls or qd attach --create-background",
    ))
}

/// Parses the command line, and exits on a usage error or after printing help. Returns an error for a command whose engine
/// this build leaves out.
fn parse() -> Result<Cli, String> {
    let called = std::env::args_os()
        .next()
        .map(std::path::PathBuf::from)
        .unwrap_or_default();
    let engine = match called.file_stem().and_then(|name| name.to_str()) {
        Some("rg") => "search",
        Some("ruff") => "lint",
        Some("firecracker") => "vm",
        _ => "",
    };
    if let Some(error) = qd_server::missing_engine_error(engine) {
        return Err(error);
    }
    let args = short_flags::resolve(std::env::args_os().collect());
    args.and_then(Cli::try_parse_from).map_err(|error| {
        let command = error.get(clap::error::ContextKind::InvalidSubcommand);
        let missing = command.and_then(|name| qd_server::missing_engine_error(&name.to_string()));
        missing.unwrap_or_else(|| error.exit())
    })
}

fn main() -> ExitCode {
    #[cfg(feature = "search")]
    if let Some(status) = search::run(std::env::args_os()) {
        return ExitCode::from(status);
    }
    #[cfg(feature = "lint")]
    if let Some(status) = lint::run() {
        return status;
    }
    #[cfg(all(feature = "vm", target_arch = "x86_64"))]
    if let Some(status) = vm::firecracker(std::env::args_os()) {
        return ExitCode::from(status);
    }
    // A process that is started through /proc/self/exe would be named `exe`. Discovery also relies on this name.
    let _unchanged = rustix::thread::set_name(c"qd");
    if let Some(result) = root::run_early() {
        return exit_code(result);
    }
    #[cfg(feature = "build")]
    if let Some(status) = qd_build::run_early().or_else(|| build::run_early().map(exit_code)) {
        return status;
    }
    #[cfg(feature = "pod")]
    if let Some(result) = pod::run_early() {
        return exit_code(result);
    }
    if let Some(status) = complete::run_early() {
        return status;
    }
    let mut cli = match parse() {
        Ok(cli) => cli,
        Err(error) => {
            print_stderr(&error);
            return ExitCode::from(2);
        }
    };
    cli.config = cli.config.or_else(remote::forwarded_config);
    let named = cli.config.as_ref().filter(|c| !c.exists());
    if let Some(missing) = named {
        print_stderr(&format!("configuration file {} not found", missing.display()));
        return ExitCode::from(2);
    }
    let result = match cli.command.clone() {
        None => connect::open(&cli),
        Some(Command::Attach(a)) => connect::attach(&cli, &a),
        Some(Command::Welcome) => connect::welcome(&cli),
        Some(Command::Subscribe(s)) => events::subscribe(&cli, &s),
        Some(Command::Pipe(p)) => events::pipe(&cli, p),
        Some(Command::Bridge(b)) => remote::bridge(&cli, &b),
        Some(Command::Watch { name, remote_qd }) => connect::watch(&cli, name.as_deref(), &remote_qd),
        Some(Command::Ls(l)) => connect::list(&l),
        Some(Command::Kill(k)) => connect::kill(&k),
        Some(Command::KillAllSessions { yes }) => sessions::kill_all(yes),
        Some(Command::DeleteSession { name, force }) => sessions::delete(&name, force),
        Some(Command::DeleteAllSessions { yes, force }) => sessions::delete_all(yes, force),
        Some(Command::Options { words }) => sessions::start_with_options(&cli, &words),
        Some(Command::Upgrade(u)) => upgrade::run(&u),
        Some(Command::Run(r)) => connect::run(&cli, r),
        Some(Command::Edit { words }) => action::run(&cli, [vec!["edit".to_owned()], words].concat()),
        // zellij has `pipe` as an action too; it reads standard input, so it cannot run in the server.
        Some(Command::Action { words }) if words.first().is_some_and(|w| w == "pipe") => {
            events::pipe(&cli, cli::PipeArgs::parse_from(words))
        }
        Some(Command::Action { words }) => action::run(&cli, words),
        #[cfg(feature = "host")]
        Some(Command::Host(a)) => host::run(&cli, &a),
        #[cfg(feature = "host")]
        Some(Command::Kernel(a)) => kernel::run(&cli, &a),
        #[cfg(feature = "lint")]
        Some(Command::Diagnostics(a)) => diagnostics::run(&cli, &a),
        #[cfg(feature = "probe")]
        Some(Command::Probe(a)) => probe::run(&cli, &a),
        #[cfg(feature = "container")]
        Some(Command::Container(a)) => container::run(&cli, &a),
        #[cfg(feature = "container")]
        Some(Command::Image(a)) => image::run(&cli, &a),
        #[cfg(feature = "container")]
        Some(Command::Oci(a)) => oci::run(&cli, &a),
        #[cfg(feature = "kube")]
        Some(Command::Kube(a)) => kube::run(&cli, &a),
        #[cfg(feature = "pod")]
        Some(Command::Pod(a)) => pod::run(&cli, &a),
        #[cfg(feature = "build")]
        Some(Command::Build(a)) => build::run(Some(&cli), &a),
        #[cfg(feature = "worker")]
        Some(Command::Worker(a)) => worker::run(&cli, &a),
        #[cfg(feature = "logs")]
        Some(Command::Logs(c)) => logs::run(&cli, c),
        #[cfg(feature = "kv")]
        Some(Command::Kv(c)) => kv::run(&cli, c),
        #[cfg(feature = "proxy")]
        Some(Command::Proxy(a)) => proxy::run(&cli, *a),
        #[cfg(feature = "search")]
        Some(Command::Search { .. }) => Err(Failure::usage("`search` must be the first argument: qd search PATTERN")),
        #[cfg(feature = "lint")]
        Some(Command::Lint { .. }) => Err(Failure::usage("`lint` must be the first argument: qd lint check")),
        Some(Command::Replay { file, at }) => connect::replay(&cli, &file, at),
        Some(Command::Doctor(a)) => doctor::run(&cli, &a),
        Some(Command::Records(r)) => records::run(&cli, &r),
        #[cfg(all(feature = "vm", target_arch = "x86_64"))]
        Some(Command::Vm(c)) => vm::run(&cli, c),
        Some(Command::Setup(s)) => setup::run(&cli, &s),
        Some(Command::HandoverFormats) => {
            print(&format!("{}\n", qd_server::handover_formats()));
            Ok(())
        }
        Some(Command::Hold(s)) => serve::hold(&cli, &s),
        Some(Command::Server(s)) => serve::run(&cli, &s),
    };
    exit_code(result)
}

/// Prints a command's error, if it has one, and returns the exit status.
fn exit_code(result: Result<(), Failure>) -> ExitCode {
    match result.and_then(|()| output::finish().map_err(Failure::failed)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(f) => {
            if !f.text.is_empty() {
                print_stderr(&f.text);
            }
            ExitCode::from(f.status)
        }
    }
}
