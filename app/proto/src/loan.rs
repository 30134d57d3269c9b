//! Lends a terminal's input to the server, so that a key does not pass through the client.
//!
//! The client attaches two descriptors to a [`ClientMsg::Direct`](crate::ClientMsg::Direct): its terminal, reopened in
//! non-blocking mode, and one end of a packet socket. It stops reading the terminal. The server sends one packet when
//! it accepts the loan, and a second one when it returns it, with the bytes that it has read but not used. Only one
//! side reads at any time, which keeps the input in order.
//!
//! A server that refuses closes the socket without a packet. So does one that predates loans, since it discards
//! attached descriptors. A server that ends the connection closes the socket without returning the loan, so that keys
//! stay in the terminal for the next server or the shell.

use qd_tty::InputEvent;

use crate::decode::{DecodedInput, Decoder};

/// The most bytes that the server reads at once. A read of this size is bulk input, which the client handles.
pub const MAX_READ: usize = 256;
/// The packet that accepts a loan.
pub const ACCEPTED: u8 = b'A';
/// The first byte of the packet that returns a loan.
pub const RETURNED: u8 = b'R';

/// Decodes a read that consists of complete keys and focus changes. Returns `None` for anything that needs the
/// client's state or timers: an incomplete sequence, a paste, a mouse report or a reply.
#[must_use]
pub fn typed_events(bytes: &[u8]) -> Option<Vec<InputEvent>> {
    let (mut decoder, mut decoded) = (Decoder::new(), Vec::new());
    decoder.push(bytes, &mut decoded);
    if bytes.len() >= MAX_READ || !decoder.is_idle() {
        return None;
    }
    let typed = |item| match item {
        DecodedInput::Event(e @ (InputEvent::Key(_) | InputEvent::FocusGained | InputEvent::FocusLost)) => Some(e),
        _ => None,
    };
    decoded.into_iter().map(typed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_keys_are_decoded() {
        assert_eq!(
            typed_events("aé\x1b[A\x1bx\x1b[I\r".as_bytes()).map(|e| e.len()),
            Some(6)
        );
        for bytes in [
            &b"a\x1b"[..],
            b"\x1b[1;",
            b"\xc3",
            b"\x1b[200~",
            b"\x1b[200~text\x1b[201~",
            b"\x1b[<0;1;1M",
            b"a\x1b[?997;1n",
            &[b'a'; MAX_READ],
        ] {
            assert_eq!(typed_events(bytes), None, "{bytes:?}");
        }
    }
}
