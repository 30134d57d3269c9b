//! Framing, body streaming and translation between protocols.

pub(crate) mod compress;
pub(crate) mod fault;
pub(crate) mod grpc_web;
pub(crate) mod http2;
pub(crate) mod http3;
pub(crate) mod router;
pub(crate) mod side;
pub(crate) mod splice;
pub(crate) mod switch;
pub(crate) mod translate;
