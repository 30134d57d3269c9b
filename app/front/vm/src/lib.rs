//! The VM and guests panes, `qd vm`, and Firecracker's command line. They exist on x86-64 only.

#![cfg(target_arch = "x86_64")]

mod cli;
mod guests;
mod pane;
mod tasks;

use qd_command::{
    Check,
    CheckResult::{self, Passed, Warning},
    Commands, DropIn,
};
use qd_pane::{Front, choice::Detector};
use qd_vm_host::vm::EngineChoice;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND, guests::KIND],
    &[
        &Commands::new::<cli::VmCommands>(),
        &DropIn::new("firecracker", None, |_, _| cli::firecracker().into()),
        &guests::worker::WORKER,
        &Check::new("kvm", kvm),
        &Detector::new("vm", || EngineChoice::Auto.emulator().ok().map(|_| Vec::new())),
        &tasks::TASKS,
    ],
);

fn kvm() -> CheckResult {
    match qd_vm_host::vm::host().map(|host| host.emulates_guest_kernel()) {
        Ok(Ok(false)) => Passed("VMs can run".to_owned()),
        Ok(Ok(true)) => Warning(qd_vm_host::linux::EMULATED_KERNEL.to_owned()),
        Ok(Err(e)) => Warning(e.to_string()),
        Err(kvm_error) => Warning(match EngineChoice::Auto.emulator() {
            Ok(Some(emulator)) => format!("VMs are {emulator}"),
            Ok(None) => kvm_error.to_string(),
            Err(error) => error.to_string(),
        }),
    }
}
