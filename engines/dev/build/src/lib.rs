//! Finds a project, builds it, and rebuilds it on change.
//!
//! A [`Builder`] runs a [`BuildRequest`] on the calling thread and reports to a [`Listener`]. [`BuildEngine`] runs one
//! for a pane, and accepts requests from shells through [`submit`].

mod builder;
mod cache;
mod diagram;
mod engine;
mod plan;
mod request;
mod snapshot;
mod socket;
mod summary;
mod tracker;
mod variables;

pub use builder::Builder;
pub use diagram::DiagramFormat;
pub use engine::{BuildEngine, Command, CommandError, EngineConfig};
pub use plan::{Plan, Target, list_targets};
pub use qd_build_buck::run_early;
pub use request::{BuildOptions, BuildRequest};
pub use snapshot::{BuildSnapshot, Counts, Phase, Task};
pub use socket::{Response, submit};
pub use tracker::{Listener, Update};
