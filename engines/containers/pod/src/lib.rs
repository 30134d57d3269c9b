//! Runs Kubernetes pods whose containers are WASI programs.
//!
//! [`Runner`] is the engine. It gets its pods from [`Manifests`] or through [`Command::Apply`], publishes a [`Snapshot`]
//! and emits lifecycle events and output as records. README.md describes the design and the files on disk.

mod config;
mod container;
mod environment;
mod events;
mod guest;
mod ignored;
mod image;
pub mod kubelet;
mod log;
mod log_reader;
mod manifest;
mod mounts;
mod pod;
mod quantity;
mod resources;
mod runner;
mod secrets;
mod snapshot;
mod state_dir;
mod status;
#[cfg(test)]
mod tests;
mod validate;
mod volumes;

pub use config::{Command, CommandError, PodRequest, RunnerConfig};
pub use k8s_openapi;
pub use log_reader::{LogError, LogOptions, LogReader};
pub use manifest::{ManifestError, Manifests};
pub use resources::{ResourceError, ResourceFuture, Resources, TokenRequest};
pub use runner::{Runner, RunnerError};
pub use snapshot::{ContainerSnapshot, PodSnapshot, Snapshot};

/// The value of the `kubernetes.io/arch` label and taint of a node that runs WASI pods.
pub const ARCH: &str = "wasm32-wasi";
