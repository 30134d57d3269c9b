//! The kernel log with folded reports, taint flags and modules.
//!
//! A [`LogReader`] reads a [`Source`]. Its [`LineParser`] removes each line's prefix, and its [`Folder`] turns the
//! lines of an oops, an OOM kill or another incident into one [`Entry`] with a [`Report`]. [`KernelStatus`] has the
//! taint flags, modules and Rust support. [`KernelEngine`] follows a source for a pane.
//!
//! [`KmsgReader`] and [`OomParser`] also work alone, to watch for OOM kills cheaply, and so does [`Failure::classify`].

mod engine;
mod entry;
mod input;
mod kmsg;
mod oom;
mod report;
mod status;
mod taint;

pub use engine::{EntryBuffer, KernelEngine, Snapshot};
pub use entry::{Entry, Line};
pub use input::{LineParser, LogReader, ReadState, Source, SourceError};
pub use kmsg::{KmsgError, KmsgEvent, KmsgReader, KmsgRecord};
pub use oom::{OomParser, OomVictim};
pub use report::{Failure, Folder, Frame, Report, ReportKind, UserFault};
pub use status::{KernelStatus, Module};
pub use taint::Taint;
