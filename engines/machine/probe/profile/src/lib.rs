//! The sampling CPU profiler and its call tree.
//!
//! A [`Profiler`] samples stacks with eBPF and resolves them into [`Batch`]es. A [`Profile`] adds batches up in a
//! [`CallTree`], which also reads and writes folded stacks. Only the profiler needs privileges.

mod batch;
mod folded;
mod frame;
mod jit;
mod profiler;
mod symbols;
#[cfg(test)]
mod tests;
mod tree;

pub use batch::{Batch, Profile, Quality, Stack, percent};
pub use folded::FoldedError;
pub use frame::FrameKind;
pub use profiler::{DEFAULT_FREQUENCY, MAX_FREQUENCY, Profiler};
pub use tree::{CallTree, Function, Node, NodeId};
