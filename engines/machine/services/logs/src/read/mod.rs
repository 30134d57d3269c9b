//! The readers of log files.

pub(crate) mod file;
pub(crate) mod follow;
pub(crate) mod range;
pub(crate) mod text;
