//! The server's process: its log, its memory, its login, and the commands that it runs.

pub(crate) mod heap;
pub(crate) mod job;
mod log;
pub mod logind;
pub(crate) mod probe;
pub(crate) mod shell_command;

pub use log::SessionLog;
