//! The thin client. It puts the terminal in raw mode, detects its capabilities and sends input events to the server.
//! The server writes frames to the terminal directly if it can, and through the client otherwise. The client holds no
//! session state and restores the terminal on every exit path.

mod compat;
pub mod decode;
mod keys;
pub mod modes;
pub mod probe;
mod run;
mod signals;
mod tty;

pub use run::{ClientError, Exit, Mouse, Options, Probe, Writer, run, run_on};
pub use tty::terminal_size;

/// Entry points for fuzzing: bytes from a terminal.
pub mod fuzz {
    use crate::decode::Decoder;

    /// Feeds arbitrary bytes to the input decoder, whole and cut in three, and flushes it.
    pub fn decoder(data: &[u8]) {
        let mut whole = Vec::new();
        let mut d = Decoder::new();
        d.push(data, &mut whole);
        d.flush(&mut whole);
        let mut cut = Vec::new();
        let mut d = Decoder::new();
        for part in data.chunks(data.len() / 3 + 1) {
            d.push(part, &mut cut);
        }
        d.flush(&mut cut);
        assert!(whole == cut, "the decoder depends on how its input is cut");
    }
}
