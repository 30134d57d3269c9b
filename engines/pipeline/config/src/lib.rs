//! Configuration of log pipelines: files to a tree with spans, and the tree to typed values.
//!
//! A [`Node`] is one value of a TOML, YAML or JSON file, with its span. [`decode`] deserializes a node into any serde
//! type. Unknown keys, wrong types and missing keys become a [`ConfigError`] with a span and the closest valid key.
//! This crate has no component types; those are defined in `qd-pipeline-model`.
//!
//! [`load`] reads files, globs and directories into a [`Config`] as Vector 0.58 does. [`resolve`] connects its
//! components into a [`Graph`]. [`Files::render`] displays an error with its source line.

pub mod common;
mod draft;
mod ignored;
mod interpolate;
mod load;
mod paths;
mod resolve;
mod schema;
mod secrets;
#[cfg(test)]
mod tests;
mod unexpanded;

pub use load::{
    ConfigPath, DEFAULT_DATA_DIR, DEFAULT_PATH, Interpolation, LoadError, LoadOptions, LoadedConfig, load, load_text,
};
pub use qd_tree::{
    ConfigError, Diagnostic, FileId, Files, Format, Key, MAX_DEPTH, MAX_FILE_BYTES, MAX_NODES, Node, NodeValue,
    Position, Span, carry, decode, decode_all, limit_errors, nearest, parse,
};
pub use resolve::{Edge, Graph, OutputId, OutputsOf, resolve, resolve_for_tests};
pub use schema::{
    ApiOptions, ComponentId, ComponentSpec, Config, Globals, GraphOptions, Healthchecks, InputSpec, LogSchema,
    MetricSetExpiration, Role, SchemaOptions, SinkOptions, Telemetry, TelemetryTags, TestInput, TestInputKind,
    TestOutput, TestSpec, WildcardMatching,
};
pub use secrets::SecretBackend;
