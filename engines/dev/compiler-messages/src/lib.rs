//! Findings of linters and compilers, and the store that their producers share.
//!
//! A linter converts its output to [`Diagnostic`]s and calls [`Store::replace`] or [`Store::replace_files`]. A build
//! calls [`Store::report_task`] for each task that ends, which finds the compilers' messages in the task's output.
//! Both get a [`Change`] for their records. Readers take a [`Snapshot`]. Nothing is stored on disk.

mod fields;
mod model;
mod parse;
mod reports;
mod source;
mod store;

pub use model::{Diagnostic, Edit, Fix, Position, Range, Severity};
pub use parse::TaskOutput;
pub use store::{Change, Entry, MAX_FINDINGS, Producer, Set, SetState, Snapshot, Store};
