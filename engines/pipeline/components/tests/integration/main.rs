//! The integration tests of `qd-pipeline-components`.

mod certs;
mod kubernetes;
mod local;
mod net;
mod tls;
