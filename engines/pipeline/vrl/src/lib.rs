//! VRL and the transforms.
//!
//! A [`Program`] is compiled VRL, and a [`Condition`] is a read-only boolean program. Common forms of both run directly
//! on a batch's text ([`fast`]). Everything else, and any event that fails there, runs in VRL itself, which defines the
//! result. [`transforms`] holds the components and [`catalog`] lists them. This crate must not depend on how components
//! are connected.

pub mod condition;
pub mod enrichment;
pub mod fast;
mod functions;
pub mod program;
pub mod repl;
pub mod target;
pub mod transforms;

pub use condition::{Condition, compile_condition};
pub use program::{CompileError, Program, RunError};
pub use repl::Repl;
pub use target::{LogTarget, MetricTarget, TagMode};
pub use transforms::catalog;
