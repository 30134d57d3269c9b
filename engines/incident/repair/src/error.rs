//! The errors of a repair.

use std::io;

use qd_services::SelectError;

use crate::Verb;

/// The reason why a service was not found, or cannot be changed.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// A name selects several services, or is invalid.
    #[error(transparent)]
    Selection(SelectError),
    /// A name selects no service.
    #[error("{0}; `qd services` lists those that run")]
    NotFound(SelectError),
    /// The process that a name or a plan refers to has ended.
    #[error("process {0} not found: it has exited")]
    ProcessExited(u32),
    /// The process has ended, and a later one has its pid.
    #[error("process {0} has exited, and another has its pid")]
    PidReused(u32),
    /// No command makes this change safely.
    #[error("cannot {} {service}: {reason}", verb.as_str())]
    Refused {
        /// The change.
        verb: Verb,
        /// The name of the service.
        service: String,
        /// The cause, with the remedy if there is one.
        reason: String,
    },
    /// A command did not start.
    #[error("cannot run {program}: {error}")]
    Spawn {
        /// The name or path of its program.
        program: String,
        /// The error of the operating system.
        error: io::Error,
    },
}
