//! Tests of the public interface of `qd-proxy-config`.

mod files;
mod manifests;
mod restrictions;
mod router;
