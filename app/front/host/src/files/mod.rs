//! The configuration files of services: the session's watch over them, the `files` pane, and the diffs of changes.

mod change;
mod lines;
mod listing;
mod pane;
pub(crate) mod versions;
mod watch;

pub(crate) use change::{ChangeDiff, ChangeDiffRequest};
pub(crate) use lines::{diff_lines, diff_size};
pub(crate) use pane::KIND;
pub(crate) use watch::FileWatch;
