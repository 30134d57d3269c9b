//! Accepts client connections and reads their requests.

pub(crate) mod destination;
mod identity;
pub(crate) mod listener;
mod owner;
pub(crate) mod quic;
mod serve;
mod serve_h1;
mod serve_h2;
mod serve_h3;
