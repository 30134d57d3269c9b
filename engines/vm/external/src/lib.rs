//! The QEMU, libvirt and Firecracker guests that this machine already runs.
//!
//! A [`Scanner`] lists them from `/proc` and libvirt's files, and a [`GuestWatcher`] does so without connecting to
//! anything. [`Scanner::examine`] checks one of them for `qd why`. All calls block.
//!
//! Any user can start a process that looks like QEMU, so a socket, log or terminal on its
//! command line is used only if that process has it open.

mod boots;
mod change;
mod channel;
mod checks;
mod console;
mod control;
mod depth;
mod disk_usage;
mod domain;
mod error;
mod exit;
mod files;
mod firecracker;
mod image;
mod libvirt;
mod manager;
mod model;
mod monitor;
mod network;
mod own;
mod panic;
mod process;
mod qemu;
mod rates;
mod scan;
mod seen;
mod setup;
mod socket;
mod storage;
mod virsh;
mod virsh_domains;
mod watcher;
mod xml;

pub use change::{Change, Resource, Scope};
pub use checks::{Examination, GuestBridge};
pub use console::{Console, HeldPolicy};
pub use control::Operation;
pub use error::{Error, Takeover};
pub use files::plain_text;
pub use manager::Manager;
pub use model::{Disk, FileSystem, Guest, Interface, Inventory, Problem, Snapshot, State};
pub use panic::kernel_panic;
pub use process::OWN_GUEST_PREFIX;
pub use scan::Scanner;
pub use watcher::GuestWatcher;
