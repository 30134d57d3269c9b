//! Engine supervision.
//!
//! The [`Supervisor`] starts an [`Engine`] on a tokio runtime, catches its panics, restarts it with backoff, and stops
//! it with a deadline. Callers hold an [`EngineHandle`], or a `dyn` [`Handle`] for an engine of any kind.

mod engine;
mod handle;
mod state;
mod supervisor;
#[cfg(test)]
mod tests;
mod unwind;

pub use engine::{Context, Engine, ReplyTo, Request, StopToken};
pub use handle::{CallError, EngineHandle, Handle, PendingReply};
pub use state::{Backoff, EngineState, Failure, FailureKind, Health, HealthLevel, Policy, Restart, StopReason};
pub use supervisor::{Supervisor, SupervisorError};
