//! Finds a project, builds it, and rebuilds it on change.
//!
//! A [`Builder`] runs a [`BuildRequest`] on the calling thread and reports to a [`Listener`]. [`BuildEngine`] runs one
//! for a pane, and accepts requests from shells through [`submit`].

pub mod buck;
mod builder;
mod cache;
mod diagram;
mod engine;
mod plan;
pub mod remote;
mod request;
mod snapshot;
mod socket;
mod summary;
#[cfg(test)]
mod tests;
mod tracker;
pub mod turbo;
mod variables;

pub use buck::run_early;
pub use builder::Builder;
pub use diagram::DiagramFormat;
pub use engine::{BuildEngine, Command, CommandError, EngineConfig};
pub use plan::{Plan, Target, list_targets};
pub use request::{BuildOptions, BuildRequest};
pub use snapshot::{BuildSnapshot, Counts, Phase, Task};
pub use socket::{Response, submit};
pub use tracker::{Listener, Update};
