//! The binary encoding of log entries and table rows: LEB128 varints and length-prefixed byte strings.

/// A decoding error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input is truncated.
    #[error("invalid {what}: truncated at byte {at}")]
    Cut {
        /// The name of the value being decoded.
        what: &'static str,
        /// The byte offset.
        at: usize,
    },
    /// A varint exceeds 64 bits.
    #[error("invalid {what}: integer overflow at byte {at}")]
    Number {
        /// The name of the value being decoded.
        what: &'static str,
        /// The byte offset.
        at: usize,
    },
    /// A type tag is unknown.
    #[error("invalid {what}: unknown type {kind} at byte {at}")]
    Kind {
        /// The name of the value being decoded.
        what: &'static str,
        /// The tag.
        kind: u64,
        /// The byte offset.
        at: usize,
    },
    /// The input has trailing bytes.
    #[error("invalid {what}: {extra} trailing bytes")]
    Extra {
        /// The name of the value being decoded.
        what: &'static str,
        /// The number of trailing bytes.
        extra: usize,
    },
}

/// An encoder.
#[derive(Debug, Default, Clone)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// Creates an encoder with space for `n` bytes.
    pub fn with_capacity(n: usize) -> Self {
        Self(Vec::with_capacity(n))
    }

    /// Writes one byte.
    pub fn byte(&mut self, b: u8) -> &mut Self {
        self.0.push(b);
        self
    }

    /// Writes a varint.
    pub fn num(&mut self, mut n: u64) -> &mut Self {
        while n >= 0x80 {
            self.0.push(n as u8 | 0x80);
            n >>= 7;
        }
        self.0.push(n as u8);
        self
    }

    /// Writes a length-prefixed byte string.
    pub fn bytes(&mut self, b: &[u8]) -> &mut Self {
        self.num(b.len() as u64);
        self.0.extend_from_slice(b);
        self
    }

    /// Returns the encoded bytes.
    pub fn finish(self) -> Vec<u8> {
        self.0
    }
}

/// A decoder whose errors name the value being decoded.
#[derive(Debug, Clone)]
pub struct Reader<'a> {
    all: &'a [u8],
    at: usize,
    what: &'static str,
}

impl<'a> Reader<'a> {
    /// Creates a decoder. `what` names the value in errors.
    pub fn new(what: &'static str, all: &'a [u8]) -> Self {
        Self { all, at: 0, what }
    }

    /// Returns the number of unread bytes.
    pub fn left(&self) -> usize {
        self.all.len() - self.at
    }

    /// Reads one byte.
    pub fn byte(&mut self) -> Result<u8, CodecError> {
        let b = *self.all.get(self.at).ok_or_else(|| self.cut())?;
        self.at += 1;
        Ok(b)
    }

    /// Reads a varint. Fails if it is truncated or exceeds 64 bits.
    pub fn num(&mut self) -> Result<u64, CodecError> {
        let begin = self.at;
        let mut n = 0u64;
        for shift in (0..64).step_by(7) {
            let b = self.byte()?;
            let part = u64::from(b & 0x7f);
            if shift == 63 && part > 1 {
                break;
            }
            n |= part << shift;
            if b & 0x80 == 0 {
                return Ok(n);
            }
        }
        Err(CodecError::Number {
            what: self.what,
            at: begin,
        })
    }

    /// Reads a length-prefixed byte string.
    pub fn bytes(&mut self) -> Result<&'a [u8], CodecError> {
        let n = self.num()?;
        if n > self.left() as u64 {
            return Err(self.cut());
        }
        let b = &self.all[self.at..self.at + n as usize];
        self.at += n as usize;
        Ok(b)
    }

    /// Reads an element count. Fails if it exceeds the remaining bytes, since each element takes at least one.
    pub fn count(&mut self) -> Result<usize, CodecError> {
        let n = self.num()?;
        if n > self.left() as u64 {
            return Err(self.cut());
        }
        Ok(n as usize)
    }

    /// Returns the error for an unknown type tag in the byte just read.
    pub fn kind(&self, kind: u64) -> CodecError {
        CodecError::Kind {
            what: self.what,
            kind,
            at: self.at.saturating_sub(1),
        }
    }

    fn cut(&self) -> CodecError {
        CodecError::Cut {
            what: self.what,
            at: self.at,
        }
    }

    /// Checks that the input is fully consumed.
    pub fn end(self) -> Result<(), CodecError> {
        match self.left() {
            0 => Ok(()),
            extra => Err(CodecError::Extra { what: self.what, extra }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_bytes_come_back() {
        let mut w = Writer::default();
        for n in [0, 1, 127, 128, 1 << 35, u64::MAX] {
            w.num(n);
        }
        w.bytes(b"abc").byte(9);
        let all = w.finish();
        let mut r = Reader::new("test", &all);
        for n in [0, 1, 127, 128, 1 << 35, u64::MAX] {
            assert_eq!(r.num().unwrap(), n);
        }
        assert_eq!(r.bytes().unwrap(), b"abc");
        assert_eq!(r.byte().unwrap(), 9);
        r.end().unwrap();
    }

    #[test]
    fn errors_give_the_offset() {
        assert_eq!(
            Reader::new("x", &[5, 1]).bytes(),
            Err(CodecError::Cut { what: "x", at: 1 })
        );
        assert_eq!(
            Reader::new("x", &[0xff; 10]).num(),
            Err(CodecError::Number { what: "x", at: 0 })
        );
        assert_eq!(
            Reader::new("x", &[1]).end(),
            Err(CodecError::Extra { what: "x", extra: 1 })
        );
    }
}
