//! The wire protocol between a client and a session's server: a version-independent handshake, then length-delimited
//! messages. Both sides read terminals, so the input decoder is here too.
//!
//! Each side first writes a [`Hello`] in a fixed layout (magic `QDCK`, protocol version as u16 LE, length of the
//! build's name as u8, the name). After that every frame is a u32 LE length (at most [`MAX_FRAME`]) and that many bytes
//! of `postcard`: a message, and optionally a trailer, which a reader that does not know it skips.

mod control;
pub mod decode;
mod environment;
pub mod loan;
mod message;
mod wire;

pub use control::Control;
pub use environment::CallerEnvironment;
pub use message::{
    ActionReply, ActionRequest, Attach, AttachMode, Capabilities, ClientMsg, CreateMode, Purpose, ServerMsg,
    SessionInfo, Subscribe, Tty,
};
pub use wire::{FrameBuf, Hello, MAX_FRAME, PROTOCOL, ProtoError, encode, protocol, read_hello, read_msg, write_msg};

/// Entry points for fuzzing: bytes from a socket or a terminal.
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

    /// Feeds arbitrary bytes to the handshake and to both directions of the frame decoder.
    pub fn frames(data: &[u8]) {
        let _ = super::read_hello(&mut &data[..]);
        let mut c = super::FrameBuf::new();
        c.push(data);
        while let Ok(Some(_)) = c.take_msg_with_trailer::<super::ClientMsg, super::CallerEnvironment>() {}
        let mut s = super::FrameBuf::new();
        s.push(data);
        while let Ok(Some(_)) = s.take_msg::<super::ServerMsg>() {}
    }
}
