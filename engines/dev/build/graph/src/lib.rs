//! The action graph, its content-addressed cache and its executor.
//!
//! A front end describes [`Action`]s and validates them with [`Graph::new`]. An [`Executor`] runs the graph on plain
//! threads and reports to an [`Observer`]. `README.md` describes the cache's format and limits.

mod action;
mod archive;
mod build;
mod claims;
mod control;
mod disk;
mod executor;
mod files;
mod git;
mod glob;
mod graph;
mod hash;
mod incremental;
mod key;
mod modes;
mod nesting;
mod options;
mod outputs;
mod owners;
mod process;
mod remote;
mod result;
mod store;

pub use action::{Action, Command, FileSet, InputMode, Location, LogMode, Operation, Outputs, Placement};
pub use control::ProcessControl;
pub use executor::Executor;
pub use glob::{GlobError, GlobMatcher};
pub use graph::{Graph, PlanError};
pub use nesting::PARENTS_VARIABLE;
pub use options::{CancelToken, RunOptions};
pub use remote::{RemoteCache, RemoteError, RemoteExecutor, RemoteOutcome, RemoteRequest};
pub use result::{
    ActionPreview, ActionResult, ActionState, BuildResult, CacheStatus, Digest, Event, FileKind, InputFile, Observer,
    Reason, ResultSource,
};
