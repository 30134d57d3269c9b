//! The log pipeline: topology, buffers, acknowledgements, reload, and the engine that runs it.
//!
//! A [`Plan`] is a validated configuration with resolved inputs, and a [`Pipeline`] is a running plan. A batch passes
//! from its source through all downstream transforms in one call, without channels, into the sinks' buffers. Each sink
//! reads its buffer in its own task. A full buffer blocks the source.
//!
//! This crate handles startup, reload, shutdown and metrics. Components come from a [`qd_pipeline_model::Catalog`].

mod buffer;
mod checkpoint_lock;
#[cfg(feature = "components")]
pub mod engine;
mod error;
pub mod facade;
mod graph;
mod meter;
mod metric_json;
mod pipeline;
mod plan;
mod replay;
mod sink;
mod snapshot;
mod spool;
mod tables;
mod tap;
#[cfg(test)]
mod tests;
mod unit;
mod unsupported;

pub use buffer::BufferError;
pub use error::{Error, StopReport};
pub use pipeline::{Changes, Options, Pipeline, Tap};
pub use plan::{ComponentPlan, Inputs, OutputId, Plan, SinkPlan, SourcePlan, TransformPlan, hostname, same};
#[cfg(feature = "components")]
pub use qd_pipeline_components::local::pane;
pub use qd_pipeline_model::EventKind;
pub use replay::{ReplayError, ReplayStats, replay};
pub use snapshot::{BufferFill, ComponentSnapshot, DuplicateCounts, EdgeSnapshot, Kind, Snapshot, State};
pub use tables::{LoadedTables, TablePlan};
pub use tap::{TapEvent, TapRequest};
pub use unit::{TestResult, run_tests};
