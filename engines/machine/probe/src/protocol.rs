//! The protocol between the engine and its child, `qd probe NAME --json --supervised=PID`.
//!
//! Standard output carries one JSON event per line. Standard error carries one [`Status`] per line, and any other text
//! there is the final error. The child stops when its standard input closes. That also works through sudo, and when
//! the parent is killed.

use serde::{Deserialize, Serialize};

/// The exit status of a probe that lacks a capability: `EX_NOPERM` of sysexits.h.
pub const EXIT_NO_PERMISSION: u8 = 77;

/// The hidden flag that selects this protocol. Its value is the parent's process ID, which is not traced.
pub const SUPERVISED_FLAG: &str = "--supervised";

/// A message about the probe itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "status", rename_all = "lowercase")]
pub enum Status {
    /// All programs are attached.
    Attached {
        /// A description of the traced processes or interface.
        target: String,
        /// The start ticks of the target process.
        started: Option<u64>,
    },
    /// The count of lost events has changed.
    Lost {
        /// The total since the start.
        total: u64,
    },
    /// A limit or problem that does not stop the probe.
    Notice {
        /// One sentence.
        text: String,
    },
    /// The probe has stopped without an error.
    Ended {
        /// The cause, such as the exit of the target.
        reason: String,
    },
}
