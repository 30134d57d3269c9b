//! Tests of the decoders through `ConnectionDecoder`.
#![cfg(test)]

mod http2;
mod messages;
mod pairing;
mod properties;
mod recordings;
mod sql;
mod support;
