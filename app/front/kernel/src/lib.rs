//! The kernel pane and `qd kernel`.

mod cli;
mod pane;
mod tail;
mod tasks;

use qd_command::{
    Check,
    CheckResult::{self, Passed, Warning},
    Commands,
};
use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(
    &[pane::KIND],
    &[
        &Commands::new::<cli::KernelCommands>(),
        &Check::new("kernel", kernel_log),
        &tasks::TASKS,
    ],
);

fn kernel_log() -> CheckResult {
    match qd_kernel::KmsgReader::open() {
        Ok(_) => Passed("the kernel's log is readable".to_owned()),
        Err(e) => Warning(e.to_string()),
    }
}
