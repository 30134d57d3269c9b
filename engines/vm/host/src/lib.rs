//! Runs machines behind Firecracker's API.
//!
//! An [`Instance`] corresponds to one `firecracker` process: it executes API requests on a [`qd_vm::Machine`]. [`api`]
//! serves it on a socket, [`VmEngine`] manages the instances of a session, and [`names`] locates their sockets.
//! `qd_vm::model` defines the requests and their allowed order.

#![cfg(target_arch = "x86_64")]

pub mod api;
mod backend;
pub mod carry;
pub mod client;
mod demo;
pub mod disk_image;
mod engine;
mod host;
pub mod image;
mod instance;
pub mod jail;
mod lines;
pub mod linux;
mod logger;
mod metrics;
pub mod names;
mod problem;
mod quick_config;
mod resident;
mod settings;
pub mod snapshots;
#[cfg(test)]
mod tests;
mod view;
mod window;

pub use demo::{Demo, DemoError};
pub use engine::{
    Command, EngineConfig, EngineStatus, FallbackVmEngine, Reply, Source, VmAction, VmEngine, VmSpec, VmStatus,
};
pub use instance::{ApiResponse, Instance, InstanceEvent, Output};
pub use problem::{KernelPanic, Problem};
pub use quick_config::QuickConfig;
pub use settings::{OnReboot, Settings};
pub use view::{DeviceInfo, LifecycleState, RequestRecord, View};
pub use window::WindowSize;

pub use qd_vm as vm;
pub use qd_vm::model;
