//! Tests of the sampler on copies of /proc and /sys, and on this machine.

#![allow(clippy::unwrap_used, clippy::panic)]

mod cgroups;
mod details;
mod events;
mod fixture;
mod formats;
mod live;
mod namespaces;
mod units;
