//! The integration tests of `qd-host-model`.

mod container;
mod interval;
