//! Prometheus' formats, which sources and sinks share.

pub(crate) mod group;
pub(crate) mod proto;
pub(crate) mod text;
pub(crate) mod type_cache;
