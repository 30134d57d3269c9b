//! The data model and component traits of the log pipeline.
//!
//! Data flows in [`Batch`]es of up to [`MAX_BATCH_EVENTS`] events or [`MAX_BATCH_BYTES`] bytes from one source. Log
//! events are kept in the cheapest equivalent representation: raw [`Lines`], indexed JSON text ([`Docs`]), or values
//! ([`LogEvent`]s). A component that cannot use a cheap representation converts the batch to values.
//!
//! A component is a [`Source`], [`Transform`] or [`Sink`], built from its [`SourceConfig`], [`TransformConfig`] or
//! [`SinkConfig`], which the [`Catalog`] finds by `type` name. `qd-pipeline` connects and runs components. This crate must
//! not depend on it, nor on any particular component.

pub mod batch;
mod blocking;
pub mod catalog;
pub mod component;
pub mod dead;
pub mod docs;
pub mod event;
pub mod finalize;
pub mod metric;
pub mod telemetry;
mod throttle;
pub mod zone;
#[cfg(test)]
#[allow(unreachable_pub, reason = "the root of another crate")]
#[path = "../../zones/lib.rs"]
mod zones;

pub use batch::{Batch, EventKind, Line, Lines, LogBatch, MAX_BATCH_BYTES, MAX_BATCH_EVENTS, Origin, Rows};
pub use blocking::blocking;
pub use catalog::{Catalog, Entry};
pub use component::{
    BoxFuture, BuildError, BuiltSink, ComponentError, Context, Globals, Inlet, InputKinds, LogSchema, Outlet,
    OutputPort, PipelineClosed, ProxySettings, Resource, Shutdown, Sink, SinkConfig, SinkInput, Source, SourceConfig,
    SourceOut, Transform, TransformConfig, TransformOut,
};
pub use dead::{ClaimedLetters, DeadLetter, DeadLetters};
pub use docs::{Docs, DocsBuilder, FieldKind, FieldSpan, NeedsValues, Row};
pub use event::{LogEvent, Metadata, Value};
pub use finalize::{Delivery, Finalizers, Token};
pub use metric::{Bucket, Metric, MetricBatch, MetricKind, MetricValue, Quantile, Sample, Statistic, TagValue, Tags};
pub use telemetry::{Counter, Gauge, Histogram, InternalEvent, InternalLog, Labels, Telemetry};
pub use throttle::LogThrottle;
