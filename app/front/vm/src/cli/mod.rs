//! `qd vm` and Firecracker mode: runs microVMs in a pane or on this terminal, and controls running ones.

mod args;
mod disk;
mod firecracker;
mod guests;
mod image;
mod jail;
mod manage;
mod pipes;
mod run;
mod terminal;

use args::VmCommand;
pub(crate) use firecracker::run as firecracker;

use std::path::PathBuf;

use qd_command::{Cli, Failure, FlagMeaning::Foreign, ShortFlag, control};
use qd_vm_external::Operation;

#[derive(clap::Subcommand)]
pub(crate) enum VmCommands {
    /// Run and manage microVMs, using Firecracker's configuration format, and the machine's libvirt and QEMU guests.
    ///
    /// `qd vm demo` boots a guest that needs no files. When run through a link named `firecracker`, qd accepts
    /// Firecracker's flags.
    #[command(subcommand)]
    Vm(VmCommand),
}

impl qd_command::Command for VmCommands {
    const SHORT_FLAGS: &[ShortFlag] = &[
        ("vm kill", 's', Foreign("Docker's --signal")),
        ("vm restart", 's', Foreign("Docker's --signal")),
        ("vm stop", 's', Foreign("Docker's --signal")),
    ];

    fn run(self, cli: &Cli) -> Result<(), Failure> {
        let Self::Vm(c) = self;
        match c {
            VmCommand::Run(a) => {
                run::check_name(a.id.as_deref())?;
                if a.image.reference.is_some() {
                    image::boot(cli, *a)
                } else {
                    run::run(cli, &disk::prepare(*a)?)
                }
            }
            VmCommand::Demo { id, engine, place } => run::demo(cli, id.as_deref(), engine, &place),
            VmCommand::Linux(a) => run::linux(cli, a),
            VmCommand::Jail(a) => jail::run(&a),
            VmCommand::Jailed(a) => jail::run_jailed(&a),
            VmCommand::Ls { all, json, only } => guests::list(all, json, &only),
            VmCommand::Console(a) => guests::console(&a),
            VmCommand::Guest(command) => command.run(),
            VmCommand::Pause(a) => guests::change(&a, Operation::Pause, |w| manage::state(w, "Paused")),
            VmCommand::Resume(a) => guests::change(&a, Operation::Resume, |w| manage::state(w, "Resumed")),
            VmCommand::Stop(a) => guests::change(&a, Operation::ShutDown, |w| manage::send_command(w, "stop")),
            VmCommand::Kill(a) => guests::change(&a, Operation::ForceOff, |w| manage::send_command(w, "kill")),
            VmCommand::Restart(a) => guests::change(&a, Operation::Reset, |w| manage::send_command(w, "restart")),
            VmCommand::Snapshot(a) => manage::snapshot(&a),
            VmCommand::Restore(a) => run::restore(cli, &a),
            VmCommand::Metrics { target, .. } => guests::metrics(&target),
            VmCommand::Api(a) => manage::api(&a),
        }
    }

    fn socket_kind(path: &[&str], flag: Option<&str>) -> Option<&'static str> {
        let is_vm = match (path, flag) {
            (["vm", command], Some("name")) => ["api", "snapshot"].contains(command),
            (["vm", command], None) => {
                ["console", "kill", "metrics", "pause", "restart", "resume", "stop"].contains(command)
            }
            _ => false,
        };
        is_vm.then_some("vm")
    }
}

fn sockets() -> Result<PathBuf, Failure> {
    control::socket_dir("vm")
}

pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    qd_command::runtime("qd-vm", 1)
}
