//! The kernel log with folded reports, taint flags and modules.

mod kmsg;
mod oom;

pub use kmsg::{KmsgError, KmsgEvent, KmsgReader, KmsgRecord};
pub use oom::{OomParser, OomVictim};
