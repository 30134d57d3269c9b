//! Handshake and framing.

use std::convert::Infallible;
use std::{
    io::{self, Read, Write},
    sync::LazyLock,
};

use serde::{Serialize, de::DeserializeOwned};

/// The protocol version. Increment it whenever a message changes.
pub const PROTOCOL: u16 = 3;
/// Maximum frame length, in bytes. A longer frame is rejected before any allocation.
pub const MAX_FRAME: usize = 32 << 20;
const MAGIC: [u8; 4] = *b"QDCK";

/// A handshake, framing or socket error.
#[derive(Debug, thiserror::Error)]
pub enum ProtoError {
    /// The peer is not Quarterdeck.
    #[error("invalid handshake: the peer does not use the Quarterdeck protocol")]
    NotOurs,
    /// The peer uses another protocol version.
    #[error(
        "version mismatch: this is qd {ours} (protocol {}), the session runs qd {theirs} (protocol {number}): \
         run qd upgrade to switch it to this build; its shells keep running",
        protocol()
    )]
    Version {
        /// The local build.
        ours: String,
        /// The peer's build.
        theirs: String,
        /// The peer's protocol version.
        number: u16,
    },
    /// A frame exceeds [`MAX_FRAME`].
    #[error("frame of {0} bytes exceeds the limit of {MAX_FRAME}")]
    TooLong(usize),
    /// A frame is not a valid message.
    #[error("cannot decode frame: {0}")]
    Decode(#[from] postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>),
    /// A message cannot be serialized.
    #[error("cannot encode frame: {0}")]
    Encode(#[from] postcard::SerializerError<Infallible, Infallible>),
    /// The socket failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The handshake that each side sends first. Its layout never changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// The protocol version.
    pub protocol: u16,
    /// The build's name and version, at most 255 bytes.
    pub build: String,
}

/// Returns [`PROTOCOL`], unless an upgrade test overrides it with `QD_TEST_PROTOCOL`.
pub fn protocol() -> u16 {
    static VERSION: LazyLock<u16> = LazyLock::new(|| {
        let asked = std::env::var("QD_TEST_PROTOCOL").ok();
        asked.and_then(|n| n.parse().ok()).unwrap_or(PROTOCOL)
    });
    *VERSION
}

impl Hello {
    /// Returns this build's handshake.
    #[must_use]
    pub fn ours() -> Self {
        Self {
            protocol: protocol(),
            build: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// Encodes the handshake.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let name = &self.build.as_bytes()[..self.build.len().min(255)];
        let mut out = MAGIC.to_vec();
        out.extend_from_slice(&self.protocol.to_le_bytes());
        out.push(name.len() as u8);
        out.extend_from_slice(name);
        out
    }

    /// Parses a handshake at the start of `buf`. Returns it with its length, or `None` if it is incomplete.
    /// Fails with [`ProtoError::NotOurs`] if the magic is wrong.
    pub fn parse(buf: &[u8]) -> Result<Option<(Self, usize)>, ProtoError> {
        let n = buf.len().min(4);
        if buf[..n] != MAGIC[..n] {
            return Err(ProtoError::NotOurs);
        }
        let Some(&[a, b, len]) = buf.get(4..7).and_then(|s| <&[u8; 3]>::try_from(s).ok()) else {
            return Ok(None);
        };
        let end = 7 + usize::from(len);
        let Some(name) = buf.get(7..end) else { return Ok(None) };
        let build = String::from_utf8_lossy(name)
            .chars()
            .filter(|c| !c.is_control())
            .collect();
        Ok(Some((
            Self {
                protocol: u16::from_le_bytes([a, b]),
                build,
            },
            end,
        )))
    }

    /// Checks that the peer's protocol version equals ours.
    /// Fails with [`ProtoError::Version`], which has both versions.
    pub fn check(&self) -> Result<(), ProtoError> {
        if self.protocol == protocol() {
            return Ok(());
        }
        Err(ProtoError::Version {
            ours: Self::ours().build,
            theirs: self.build.clone(),
            number: self.protocol,
        })
    }
}

/// Reads and checks the peer's handshake on a blocking stream.
pub fn read_hello(r: &mut impl Read) -> Result<Hello, ProtoError> {
    let mut head = [0; 7];
    r.read_exact(&mut head)?;
    if head[..4] != MAGIC {
        return Err(ProtoError::NotOurs);
    }
    let mut all = head.to_vec();
    let mut name = vec![0; usize::from(head[6])];
    r.read_exact(&mut name)?;
    all.extend(name);
    let (hello, _) = Hello::parse(&all)?.ok_or(ProtoError::NotOurs)?;
    hello.check()?;
    Ok(hello)
}

/// Appends a message, framed, to `out`. Fails if the message is over [`MAX_FRAME`].
pub fn encode<T: Serialize>(msg: &T, out: &mut Vec<u8>) -> Result<(), ProtoError> {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    postcard::to_extend(msg, out).inspect_err(|_| out.truncate(start))?;
    let len = out.len() - start - 4;
    let head = u32::try_from(len).ok().filter(|_| len <= MAX_FRAME);
    let Some(head) = head else {
        out.truncate(start);
        return Err(ProtoError::TooLong(len));
    };
    out[start..start + 4].copy_from_slice(&head.to_le_bytes());
    Ok(())
}

/// Writes one message to a blocking stream, in one write. Fails if the stream fails or the message is too long.
pub fn write_msg<T: Serialize>(w: &mut impl Write, msg: &T) -> Result<(), ProtoError> {
    let mut out = Vec::with_capacity(64);
    encode(msg, &mut out)?;
    w.write_all(&out)?;
    Ok(w.flush()?)
}

/// Reads one message from a blocking stream. Returns `None` at end of stream.
pub fn read_msg<T: DeserializeOwned>(r: &mut impl Read) -> Result<Option<T>, ProtoError> {
    let mut head = [0; 4];
    match r.read_exact(&mut head) {
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        other => other?,
    }
    let len = u32::from_le_bytes(head) as usize;
    if len > MAX_FRAME {
        return Err(ProtoError::TooLong(len));
    }
    let mut body = Vec::new();
    let got = r.take(len as u64).read_to_end(&mut body)?;
    if got < len {
        return Ok(None);
    }
    Ok(Some(postcard::from_bytes(&body)?))
}

/// A buffer that reassembles messages from a non-blocking stream.
#[derive(Debug, Default)]
pub struct FrameBuf {
    buf: Vec<u8>,
    at: usize,
}

impl FrameBuf {
    /// Creates an empty buffer.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds bytes that were read.
    pub fn push(&mut self, data: &[u8]) {
        if self.at > 0 {
            self.buf.drain(..self.at);
            self.at = 0;
        }
        self.buf.extend_from_slice(data);
    }

    /// Returns the unconsumed bytes.
    #[must_use]
    pub fn rest(&self) -> &[u8] {
        &self.buf[self.at..]
    }

    /// Drops the first `n` bytes.
    pub fn skip(&mut self, n: usize) {
        self.at = (self.at + n).min(self.buf.len());
    }

    /// Removes and returns the next complete message, if any.
    ///
    /// # Errors
    /// Fails on an invalid message or a frame over [`MAX_FRAME`]. The stream is unusable afterwards.
    pub fn take_msg<T: DeserializeOwned>(&mut self) -> Result<Option<T>, ProtoError> {
        Ok(self.take_msg_with_trailer::<T, ()>()?.map(|(msg, _)| msg))
    }

    /// Like [`FrameBuf::take_msg`], and also returns the frame's trailer, if it has a valid one. A sender adds a
    /// trailer by encoding the pair of message and trailer. That extends a message without a new [`PROTOCOL`].
    ///
    /// # Errors
    /// Fails like [`FrameBuf::take_msg`].
    pub fn take_msg_with_trailer<T: DeserializeOwned, X: DeserializeOwned>(
        &mut self,
    ) -> Result<Option<(T, Option<X>)>, ProtoError> {
        let rest = self.rest();
        let Some(head) = rest.first_chunk::<4>() else {
            return Ok(None);
        };
        let len = u32::from_le_bytes(*head) as usize;
        if len > MAX_FRAME {
            return Err(ProtoError::TooLong(len));
        }
        let Some(body) = rest.get(4..4 + len) else {
            return Ok(None);
        };
        let (msg, rest) = postcard::take_from_bytes(body)?;
        let trailer = postcard::from_bytes(rest).ok();
        self.skip(4 + len);
        Ok(Some((msg, trailer)))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{ClientMsg, ServerMsg};

    proptest! {
        #[test]
        fn frames_survive_any_cut(bytes in prop::collection::vec(any::<u8>(), 0..500), cut in 1usize..40) {
            let msgs = vec![
                ServerMsg::Frame { number: 7, bytes: bytes.clone() },
                ServerMsg::Detached { reason: String::from_utf8_lossy(&bytes).into_owned() },
                ServerMsg::Frame { number: 8, bytes },
            ];
            let mut wire = Vec::new();
            for m in &msgs { encode(m, &mut wire).unwrap(); }
            let mut fb = FrameBuf::new();
            let mut got = Vec::new();
            for part in wire.chunks(cut) {
                fb.push(part);
                while let Some(m) = fb.take_msg::<ServerMsg>().unwrap() { got.push(m); }
            }
            prop_assert_eq!(&got, &msgs);
            let mut r = &wire[..];
            let first = read_msg::<ServerMsg>(&mut r).unwrap();
            prop_assert!(first.as_ref() == msgs.first());
        }

        #[test]
        fn arbitrary_bytes_never_panic(data in prop::collection::vec(any::<u8>(), 0..300)) {
            crate::fuzz::frames(&data);
        }
    }

    #[test]
    fn fuzz_for_as_long_as_asked() {
        let secs = std::env::var("QD_FUZZ_SECONDS")
            .ok()
            .and_then(|s| s.parse().ok())
            .unwrap_or(1);
        let end = std::time::Instant::now() + std::time::Duration::from_secs(secs);
        let mut x = 0x9e37_79b9_7f4a_7c15u64;
        let mut seed = Vec::new();
        encode(
            &ClientMsg::Input(vec![qd_tty::InputEvent::Paste(b"abc".to_vec())]),
            &mut seed,
        )
        .unwrap();
        let mut cases = 0u64;
        while std::time::Instant::now() < end {
            let mut data = seed.clone();
            for _ in 0..8 {
                x = x
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1_442_695_040_888_963_407);
                let at = (x >> 33) as usize % (data.len() + 1);
                if x & 1 == 0 {
                    data.insert(at, (x >> 24) as u8)
                } else if at < data.len() {
                    data[at] = (x >> 24) as u8
                }
            }
            crate::fuzz::frames(&data);
            cases += 1;
        }
        println!("{cases} cases");
    }

    #[test]
    fn a_mismatch_names_both_versions() {
        let theirs = Hello {
            protocol: PROTOCOL + 7,
            build: "9.9.9".into(),
        };
        let text = read_hello(&mut &theirs.to_bytes()[..]).unwrap_err().to_string();
        assert!(
            text.contains("9.9.9")
                && text.contains(&format!("protocol {PROTOCOL})"))
                && text.contains(&format!("protocol {})", PROTOCOL + 7)),
            "{text}"
        );
        assert!(matches!(
            read_hello(&mut &b"HTTP/1.1 200"[..]),
            Err(ProtoError::NotOurs)
        ));
    }

    #[test]
    fn a_huge_frame_is_refused_before_it_is_read() {
        let mut fb = FrameBuf::new();
        fb.push(&u32::MAX.to_le_bytes());
        assert!(matches!(fb.take_msg::<ClientMsg>(), Err(ProtoError::TooLong(_))));
    }
}
