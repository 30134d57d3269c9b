//! Sockets, TLS and timers.

pub(crate) mod alarm;
pub(crate) mod intercept;
pub(crate) mod io;
pub(crate) mod task;
pub(crate) mod tls;
