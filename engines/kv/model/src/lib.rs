//! The data model of the replicated store: keys, timestamps, regions, and the encoding of Raft entries.
//!
//! The crate does no I/O, reads no clock and does not depend on Raft. Decoders accept untrusted input: their work is
//! bounded by its size, and they return [`CodecError`] instead of panicking.

mod codec;
mod command;
mod hex_input;
mod key;
mod log;
mod mem;
mod raw;
mod read;
mod region;
mod ts;

pub use codec::{CodecError, Reader, Writer};
pub use command::{Admin, Command, Modify, NewRegion, Payload};
pub use hex_input::{HexInputError, parse_hex_input};
pub use key::{KeyError, decode_bytes, encode_bytes, encoded_len, join_ts, split_ts};
pub use log::{HardState, LogEntry, LogWrite, RegionLog};
pub use mem::MemData;
pub use raw::{RAW_SPACE, RawValue, Space, is_txn_key};
pub use read::{Cf, Direction, Pair, Range, ReadError, Snapshot, contains};
pub use region::{ConfError, Epoch, NodeId, Peer, PeerChange, PeerId, Region, RegionId, RegionState, Role};
pub use ts::{LOGICAL_BITS, Ts};
