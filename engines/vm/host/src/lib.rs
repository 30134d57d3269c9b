//! Machines as Firecracker runs them.
//!
//! An [`Instance`] is what one `firecracker` process is to its clients: it takes the API's requests, does for real what they
//! ask of a [`qd_vm::Machine`], and says how that ended. [`api`] gives it a socket, [`VmEngine`] keeps several of them in a
//! session, [`names`] says where they are found. What a request means, and when it may come, is `engines/vm/model`'s affair.

#![cfg(target_arch = "x86_64")]

pub mod api;
pub mod carry;
pub mod client;
mod demo;
mod engine;
mod host;
mod instance;
pub mod jail;
mod lines;
pub mod linux;
mod logger;
mod metrics;
pub mod names;
mod resident;
mod settings;
pub mod shelf;
mod short;
mod view;

pub use demo::{Demo, NoDemo};
pub use engine::{Birth, Command, EngineConfig, Picture, Reply, Seen, Source, Verb, VmEngine};
pub use instance::{Answer, Instance, Output, Told};
pub use settings::{OnReboot, Settings};
pub use short::Short;
pub use view::{Call, Life, Part, View};

pub use qd_vm as vm;
pub use qd_vm::model;
