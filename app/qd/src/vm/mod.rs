//! `qd vm`, and what this program is under the name `firecracker`: microVMs from the command line, in a pane of the session
//! or on this terminal, and speaking with those that run.

mod args;
mod ask;
mod firecracker;
mod jail;
mod run;
mod terminal;

pub(crate) use args::VmCommand;
pub(crate) use firecracker::run as firecracker;

use std::path::PathBuf;

use crate::{Failure, cli::Cli, connect};

/// `qd vm …`.
pub(crate) fn run(cli: &Cli, c: VmCommand) -> Result<(), Failure> {
    match c {
        VmCommand::Run(a) => run::run(cli, &a),
        VmCommand::Demo(p) => run::demo(cli, &p),
        VmCommand::Linux(a) => run::linux(cli, a),
        VmCommand::Jail(a) => jail::run(&a),
        VmCommand::Jailed(a) => jail::inside(&a),
        VmCommand::Ls { json, only } => ask::list(json, &only),
        VmCommand::Console(w) => ask::console(&w),
        VmCommand::Pause(w) => ask::state(&w, "Paused"),
        VmCommand::Resume(w) => ask::state(&w, "Resumed"),
        VmCommand::Stop(w) => ask::order(&w, "stop"),
        VmCommand::Kill(w) => ask::order(&w, "kill"),
        VmCommand::Restart(w) => ask::order(&w, "restart"),
        VmCommand::Snapshot(a) => ask::snapshot(&a),
        VmCommand::Restore(a) => run::restore(cli, &a),
        VmCommand::Metrics(w) => ask::metrics(&w),
        VmCommand::Api(a) => ask::api(&a),
    }
}

/// The directory of the machines' sockets.
fn sockets() -> Result<PathBuf, Failure> {
    connect::engine_sockets("vm")
}

/// A runtime for what speaks with sockets.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("qd-vm")
        .enable_all()
        .build()
        .map_err(|e| Failure::failed(format!("the runtime could not be started: {e}")))
}
