//! The thin client. It puts the terminal in raw mode, detects its capabilities and sends input events to the server.
//! The server reads keys and writes frames directly if it can, and through the client otherwise. The client holds no
//! session state and restores the terminal on every exit path.

mod loan;
pub mod modes;
pub mod probe;
mod run;
mod signals;
#[cfg(test)]
mod tests;
mod tty;

pub use qd_proto::decode;
pub use run::{ClientError, Exit, Mouse, Options, Probe, Writer, run, run_on};
pub use tty::terminal_size;

/// Entry points for fuzzing: bytes from a terminal.
pub mod fuzz {
    pub use qd_proto::fuzz::decoder;
}
