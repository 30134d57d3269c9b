//! Passive capture: requests from the reads and writes of a running process.
//!
//! The eBPF program in `bpf/` copies the bytes of HTTP connections to a ring buffer, as [`Chunk`]s with stream offsets.
//! The [`Reassembler`] turns them into flows with the proxy's parser, and does no I/O. [`HttpProbe`] joins the two.
//! [`TrafficProbe`] also passes every other connection to a decoder of `qd-probe-protocols`.

mod chunk;
mod clients;
mod connection;
mod decoders;
mod encoding;
mod event;
mod exchange;
mod flow;
mod observed;
mod port;
mod probe;
mod reassembler;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
mod traffic;
mod uprobe_multi;
mod uprobes;

pub use chunk::{Address, Chunk, ChunkKind, Direction};
pub use flow::{Incomplete, Observation, ObservedFlow, PendingRequest, Role, Stats, schema};
pub use observed::{Coverage, ObservedOperation};
pub use port::listener_of;
pub use probe::HttpProbe;
pub use reassembler::{Config, Reassembler, SkipHint};
pub use traffic::{TrafficConfig, TrafficProbe};
