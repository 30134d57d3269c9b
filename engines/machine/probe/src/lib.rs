//! eBPF probes of system calls and kernel events, and the engine that runs them in a child process.
//!
//! `qd probe` opens an [`EventSource`] and prints its records. A pane starts a [`ProbeEngine`], which runs that command
//! and speaks the [`protocol`] with it.

mod child;
mod engine;
mod event;
mod histogram;
mod names;
pub mod object;
mod probes;
pub mod protocol;

pub use child::{executable, sudo_command};
pub use engine::{LineHandler, Phase, ProbeCommand, ProbeConfig, ProbeEngine, ProbeState};
pub use event::{EventField, EventKind, EventSource, to_json};
pub use histogram::{Histogram, HistogramRow, Histograms};
pub use probes::{block, exec, open, signal, tcp, xdp};
