//! Evaluates BUCK files into an action graph.
//!
//! [`plan`] and [`list_targets`] start this executable again with a hidden argument, so its `main` must call
//! [`run_early`]. The child has limits on time, memory and stack. It only reads the project.
//!
//! The build language is written in Starlark, in `src/prelude`. Rust supplies the files, the configuration and one
//! value type, and turns the resulting steps into actions.

mod child;
mod config;
mod credentials;
mod error;
mod evaluate;
mod files;
mod flags;
mod includes;
mod lower;
mod model;
mod object;
#[cfg(test)]
mod tests;
mod tools;

pub use child::{list_targets, plan, run_early};
pub use config::find_root;
pub use error::Error;
pub use model::{ExecutionPlatform, Plan, Request, Target, TargetSummary};

/// The directory in the root that holds all outputs.
pub const OUTPUT_DIRECTORY: &str = "buck-out";
