//! Checks the framing of a stream before the `h3` crate reads it.
//!
//! `h3` buffers any frame other than DATA whole, takes an empty DATA frame for the end of the body, and accepts some
//! truncated ones. So this filter bounds the first kind, and drops empty DATA frames and those of unknown types.

use bytes::{Buf, Bytes};

const DATA: u64 = 0;
/// The types up to this one are defined or reserved.
const LAST_BASIC_TYPE: u64 = 9;
const MAX_PUSH_ID: u64 = 0xd;
const CONTROL_STREAM: u64 = 0;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    #[error("the frame is too large")]
    TooLarge,
    #[error("the stream ends inside a frame")]
    Truncated,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    StreamType,
    FrameHeader,
    /// Bytes of a payload that remain to be passed on.
    Pass(u64),
    Skip(u64),
    /// A stream that has no frames.
    Unframed,
}

#[derive(Debug)]
pub(super) struct FrameFilter {
    state: State,
    header: Vec<u8>,
    max_frame_bytes: u64,
}

/// Splits a QUIC variable-length integer from the front.
fn varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let first = *bytes.first()?;
    let (number, rest) = bytes.split_at_checked(1 << (first >> 6))?;
    let digits = number.iter().skip(1);
    Some((
        digits.fold(u64::from(first & 0x3f), |n, b| n << 8 | u64::from(*b)),
        rest,
    ))
}

impl FrameFilter {
    /// Creates the filter of a request stream.
    pub(super) fn request(max_frame_bytes: u64) -> FrameFilter {
        FrameFilter {
            state: State::FrameHeader,
            header: Vec::new(),
            max_frame_bytes,
        }
    }

    /// Creates the filter of a stream that starts with its type.
    pub(super) fn unidirectional(max_frame_bytes: u64) -> FrameFilter {
        FrameFilter {
            state: State::StreamType,
            ..FrameFilter::request(max_frame_bytes)
        }
    }

    /// Consumes `input` until it has something to pass on. Returns `None` when it needs more.
    pub(super) fn next(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, FrameError> {
        while !input.is_empty() {
            match self.state {
                State::Unframed => return Ok(Some(std::mem::take(input))),
                State::Pass(left) | State::Skip(left) => {
                    let passes = matches!(self.state, State::Pass(_));
                    let part = input.split_to(usize::try_from(left).unwrap_or(usize::MAX).min(input.len()));
                    self.state = payload(left - part.len() as u64, passes);
                    if passes {
                        return Ok(Some(part));
                    }
                }
                State::StreamType | State::FrameHeader => {
                    self.header.push(input.get_u8());
                    if let Some(header) = self.parse_header()? {
                        return Ok(Some(header));
                    }
                }
            }
        }
        Ok(None)
    }

    fn parse_header(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some((kind, rest)) = varint(&self.header) else {
            return Ok(None);
        };
        if self.state == State::StreamType {
            self.state = match kind {
                CONTROL_STREAM => State::FrameHeader,
                _ => State::Unframed,
            };
            return Ok(Some(std::mem::take(&mut self.header).into()));
        }
        let Some((length, _)) = varint(rest) else {
            return Ok(None);
        };
        let passes = match kind {
            DATA => length > 0,
            ..=LAST_BASIC_TYPE | MAX_PUSH_ID if length > self.max_frame_bytes => return Err(FrameError::TooLarge),
            ..=LAST_BASIC_TYPE | MAX_PUSH_ID => true,
            _ => false,
        };
        self.state = payload(length, passes);
        let header = std::mem::take(&mut self.header);
        Ok(passes.then(|| header.into()))
    }

    /// Checks that the stream may end here.
    pub(super) fn finish(&self) -> Result<(), FrameError> {
        match self.state {
            State::Pass(_) | State::Skip(_) => Err(FrameError::Truncated),
            State::FrameHeader if !self.header.is_empty() => Err(FrameError::Truncated),
            _ => Ok(()),
        }
    }
}

fn payload(left: u64, passes: bool) -> State {
    match (left, passes) {
        (0, _) => State::FrameHeader,
        (_, true) => State::Pass(left),
        (_, false) => State::Skip(left),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filtered(mut filter: FrameFilter, input: &[u8], chunk_bytes: usize) -> Result<Vec<u8>, FrameError> {
        let mut output = Vec::new();
        for chunk in input.chunks(chunk_bytes) {
            let mut chunk = Bytes::copy_from_slice(chunk);
            while let Some(part) = filter.next(&mut chunk)? {
                output.extend(part);
            }
        }
        filter.finish().map(|()| output)
    }

    #[test]
    fn empty_data_and_unknown_frames_are_dropped_however_the_input_is_split() {
        let input = b"\x01\x02hh\x00\x00\x21\x03xyz\x00\x40\x05hello\x40\x41\x00\x00\x00\x00\x01!";
        for chunk_bytes in 1..=input.len() {
            let output = filtered(FrameFilter::request(2), input, chunk_bytes);
            assert_eq!(output.unwrap(), b"\x01\x02hh\x00\x40\x05hello\x00\x01!");
        }
    }

    #[test]
    fn large_and_truncated_frames_are_errors() {
        let request = |input: &[u8]| filtered(FrameFilter::request(2), input, 1);
        assert_eq!(request(b"\x01\x03"), Err(FrameError::TooLarge));
        for input in [&b"\x00"[..], b"\x00\x40", b"\x00\x02a", b"\x21\x01"] {
            assert_eq!(request(input), Err(FrameError::Truncated));
        }
    }

    #[test]
    fn only_the_control_stream_has_frames() {
        let stream = |input: &[u8]| filtered(FrameFilter::unidirectional(2), input, 1);
        assert_eq!(stream(b"\x00\x04\x03"), Err(FrameError::TooLarge));
        assert_eq!(stream(b"\x02\x04\x03").unwrap(), b"\x02\x04\x03");
    }
}
