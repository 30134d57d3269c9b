//! The runtime state of the proxy, its routes, endpoints and connections.

pub(crate) mod cluster;
pub(crate) mod conns;
pub(crate) mod context;
pub(crate) mod cors;
pub(crate) mod handover;
pub(crate) mod route_state;
pub(crate) mod shared;
