//! The messages between the init and the host, on the serial console.
//!
//! The init sends `ESC ] 7770 ; KIND NNNN BEL`, which terminals ignore. `NNNN` is a decimal number.
//!
//! | Kind | Meaning |
//! | --- | --- |
//! | `x` | The command exited with this status. On a terminal, no other message is sent. |
//! | `1`, `2` | This many bytes of standard output or standard error follow. |
//! | `i` | The command can take this many bytes of input. |
//!
//! The host sends input only on request, because the line has no flow control: a 16-bit little-endian length and the
//! bytes. Length zero ends the input. [`TERMINATE`] may be sent at any time after the first request.

const PREFIX: &[u8] = b"\x1b]7770;";
const HEADER_LEN: usize = PREFIX.len() + 6;

/// The message that makes the init send SIGTERM to the command.
pub const TERMINATE: &[u8] = b"\xff\xff";

/// A message from a guest whose command runs between pipes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Standard output.
    Stdout(Vec<u8>),
    /// Standard error, or text from the kernel or the init.
    Stderr(Vec<u8>),
    /// A request for one [`encode_input`] message of up to this many bytes.
    InputRequest(usize),
    /// The command's exit status.
    Exit(u8),
}

/// Encodes the response to an input request. No bytes mean the end of input.
pub fn encode_input(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_le_bytes(), bytes].concat()
}

/// A decoder of console output that arrives in arbitrary chunks.
#[derive(Debug, Default)]
pub struct Decoder {
    /// The start of an incomplete message, at most 10 kB.
    pending: Vec<u8>,
}

impl Decoder {
    /// Returns the messages that `bytes` complete.
    pub fn feed(&mut self, bytes: &[u8]) -> Vec<Message> {
        self.pending.extend_from_slice(bytes);
        let (mut messages, mut offset) = (Vec::new(), 0);
        while let Some((message, len)) = decode(&self.pending[offset..]) {
            messages.push(message);
            offset += len;
        }
        self.pending.drain(..offset);
        messages
    }
}

/// Returns the first message and its length, or `None` if it is incomplete.
fn decode(bytes: &[u8]) -> Option<(Message, usize)> {
    if bytes.len() < HEADER_LEN && bytes.iter().zip(PREFIX).all(|(a, b)| a == b) {
        return None;
    }
    let number = |digits: &[u8]| str::from_utf8(digits).ok()?.parse::<usize>().ok();
    if let Some([kind, a, b, c, d, 7, rest @ ..]) = bytes.strip_prefix(PREFIX)
        && let Some(n) = number(&[*a, *b, *c, *d])
    {
        match kind {
            b'1' => return Some((Message::Stdout(rest.get(..n)?.to_vec()), HEADER_LEN + n)),
            b'2' => return Some((Message::Stderr(rest.get(..n)?.to_vec()), HEADER_LEN + n)),
            b'i' => return Some((Message::InputRequest(n), HEADER_LEN)),
            b'x' => return Some((Message::Exit(n.try_into().unwrap_or(u8::MAX)), HEADER_LEN)),
            _ => {}
        }
    }
    let len = 1 + bytes.iter().skip(1).take_while(|byte| **byte != PREFIX[0]).count();
    Some((Message::Stderr(bytes[..len].to_vec()), len))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_chunking_gives_the_same_streams() {
        let console = b"boot\x1b[0m\x1b]7770;i2048\x07\x1b]7770;10013\x07\x1b]7770;x0001\x07\x1b]7770;20002\x07e\n\x1b]7770;x0042\x07";
        for size in 1..=console.len() {
            let mut decoder = Decoder::default();
            let (mut stderr, mut others) = (Vec::new(), Vec::new());
            for message in console.chunks(size).flat_map(|chunk| decoder.feed(chunk)) {
                match message {
                    Message::Stderr(bytes) => stderr.extend(bytes),
                    other => others.push(other),
                }
            }
            assert_eq!(stderr, b"boot\x1b[0me\n");
            let imitation = Message::Stdout(b"\x1b]7770;x0001\x07".to_vec());
            assert_eq!(others, [Message::InputRequest(2048), imitation, Message::Exit(42)]);
        }
    }
}
