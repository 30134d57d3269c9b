//! The containers pane, `qd container`, `qd image` and `qd oci`.

mod cli;
mod discovery;
mod logs;
mod pane;
mod removal;
mod service_logs;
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
        &Commands::new::<cli::ContainerCommands>(),
        &Check::new("oci", oci_runtime),
        &discovery::DETECTOR,
        &discovery::IMAGES,
        &logs::SCHEME,
        &logs::RESOLVER,
        &service_logs::FINDER,
        &service_logs::READER,
        &tasks::TASKS,
    ],
);

fn oci_runtime() -> CheckResult {
    match qd_container::daemonless::find_runtime() {
        Ok(path) => Passed(format!("containers run on {}", path.display())),
        Err(e) => Warning(e.to_string()),
    }
}
