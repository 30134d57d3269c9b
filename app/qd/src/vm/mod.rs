//! `qd vm` and Firecracker mode: runs microVMs in a pane or on this terminal, and controls running ones.

mod args;
mod firecracker;
#[cfg(feature = "container")]
mod image;
mod jail;
mod manage;
#[cfg(feature = "container")]
mod pipes;
mod run;
mod terminal;

pub(crate) use args::VmCommand;
pub(crate) use firecracker::run as firecracker;

use std::path::PathBuf;

use crate::{Failure, cli::Cli, control};

pub(crate) fn run(cli: &Cli, c: VmCommand) -> Result<(), Failure> {
    match c {
        #[cfg(feature = "container")]
        VmCommand::Run(a) if a.image.reference.is_some() => image::boot(cli, *a),
        VmCommand::Run(a) => run::run(cli, &a),
        VmCommand::Demo(p) => run::demo(cli, &p),
        VmCommand::Linux(a) => run::linux(cli, a),
        VmCommand::Jail(a) => jail::run(&a),
        VmCommand::Jailed(a) => jail::run_jailed(&a),
        VmCommand::Ls { json, only } => manage::list(json, &only),
        VmCommand::Console(w) => manage::console(&w),
        VmCommand::Pause(w) => manage::state(&w, "Paused"),
        VmCommand::Resume(w) => manage::state(&w, "Resumed"),
        VmCommand::Stop(w) => manage::send_command(&w, "stop"),
        VmCommand::Kill(w) => manage::send_command(&w, "kill"),
        VmCommand::Restart(w) => manage::send_command(&w, "restart"),
        VmCommand::Snapshot(a) => manage::snapshot(&a),
        VmCommand::Restore(a) => run::restore(cli, &a),
        VmCommand::Metrics { target, .. } => manage::metrics(&target),
        VmCommand::Api(a) => manage::api(&a),
    }
}

fn sockets() -> Result<PathBuf, Failure> {
    control::socket_dir("vm")
}

pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    crate::runtime("qd-vm", 1)
}
