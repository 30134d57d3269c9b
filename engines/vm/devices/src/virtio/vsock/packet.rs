//! The header of vsock's packets.

use super::super::queue::Chain;
use crate::Memory;

/// Header size in bytes.
pub(super) const SIZE: usize = 44;
pub(super) const HOST: u64 = 2;
/// `VIRTIO_VSOCK_TYPE_STREAM`.
const STREAM: u16 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Op {
    Request,
    Response,
    Reset,
    Shutdown,
    Data,
    Credit,
    CreditRequest,
}

const OPS: [Op; 7] = [
    Op::Request,
    Op::Response,
    Op::Reset,
    Op::Shutdown,
    Op::Data,
    Op::Credit,
    Op::CreditRequest,
];

/// In a shutdown: the sender reads no more.
pub(super) const NO_READ: u32 = 1;
/// In a shutdown: the sender writes no more.
pub(super) const NO_WRITE: u32 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) from_port: u32,
    pub(super) to_port: u32,
    pub(super) length: u32,
    pub(super) op: Op,
    pub(super) flags: u32,
    /// `buf_alloc`: the size of the sender's receive buffer.
    pub(super) room: u32,
    /// `fwd_cnt`: the total bytes consumed from that buffer.
    pub(super) forwarded: u32,
}

impl Header {
    /// Parses the header at the start of a chain. Returns `None` if it is short or unsupported.
    pub(super) fn read(memory: &Memory, chain: &Chain) -> Option<Header> {
        let mut raw = [0; SIZE];
        if chain.read(memory, &mut raw) < SIZE {
            return None;
        }
        let short = |at: usize| raw.get(at..at + 2)?.try_into().ok().map(u16::from_le_bytes);
        let word = |at: usize| raw.get(at..at + 4)?.try_into().ok().map(u32::from_le_bytes);
        let long = |at: usize| raw.get(at..at + 8)?.try_into().ok().map(u64::from_le_bytes);
        let op = usize::from(short(30)?).checked_sub(1)?;
        Some(Header {
            from: long(0)?,
            to: long(8)?,
            from_port: word(16)?,
            to_port: word(20)?,
            length: word(24)?,
            op: *OPS.get(op).filter(|_| short(28) == Some(STREAM))?,
            flags: word(32)?,
            room: word(36)?,
            forwarded: word(40)?,
        })
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        let op = OPS
            .iter()
            .position(|o| *o == self.op)
            .and_then(|i| u16::try_from(i + 1).ok());
        let mut out = Vec::with_capacity(SIZE);
        out.extend(self.from.to_le_bytes());
        out.extend(self.to.to_le_bytes());
        out.extend(self.from_port.to_le_bytes());
        out.extend(self.to_port.to_le_bytes());
        out.extend(self.length.to_le_bytes());
        out.extend(STREAM.to_le_bytes());
        out.extend(op.unwrap_or(0).to_le_bytes());
        out.extend(self.flags.to_le_bytes());
        out.extend(self.room.to_le_bytes());
        out.extend(self.forwarded.to_le_bytes());
        out
    }
}
