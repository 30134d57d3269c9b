//! Safe defaults at the boundary to the operating system, shared by the engines and the application.

pub mod access;
pub mod atomic;
pub mod blocking;
pub mod clock;
pub mod descriptors;
pub mod handover;
pub mod input;
pub mod lock;
pub mod memory;
pub mod mount_table;
pub mod mounts;
pub mod netlink;
pub mod path;
mod peer;
pub mod private;
pub mod process;
pub mod remote;
pub mod socket;
pub mod sparse;
pub mod tasks;
pub mod text;
pub mod xdg;
