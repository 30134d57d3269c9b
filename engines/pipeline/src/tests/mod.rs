//! Tests of the public interface of `qd-pipeline`.

#![allow(unreachable_pub, reason = "test code")]

#[cfg(feature = "components")]
mod acknowledgements;
#[cfg(feature = "components")]
mod checkpoints;
#[cfg(feature = "components")]
mod engine;
#[cfg(feature = "components")]
mod feedback;
mod flow;
#[cfg(feature = "components")]
mod full_disk;
mod kit;
mod reload;
#[cfg(feature = "components")]
mod tables;
mod units;
