//! Decoders of captured HTTP/2, gRPC, PostgreSQL, MySQL and Redis connections.
//!
//! A [`ConnectionDecoder`] turns the [`Segment`]s of one connection into [`Operation`]s. It does no I/O and reads no
//! clock. README.md lists the limits.

mod connection;
mod detect;
mod framing;
mod hpack;
mod http2;
mod http2_frame;
mod http2_stream;
mod input;
mod mysql;
mod operation;
mod pairing;
mod postgres;
mod redis;
mod redis_commands;
mod resp;
mod statements;

pub use connection::ConnectionDecoder;
pub use input::{DecoderConfig, Segment, Side};
pub use operation::{HttpExchange, HttpMessage, Operation, Outcome, Protocol, UndecodedReason};
