//! eBPF probes of system calls and kernel events, and the engine that runs them in a child process.

mod child;
mod engine;
pub mod protocol;

pub use child::{executable, sudo_command};
pub use engine::{LineHandler, Phase, ProbeCommand, ProbeConfig, ProbeEngine, ProbeState};
