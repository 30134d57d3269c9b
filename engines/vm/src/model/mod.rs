//! Firecracker's configuration and API as plain data.
//!
//! It defines the JSON objects with their bounds and defaults ([`config`], [`cpu`], [`snapshot`]), the REST
//! requests ([`request`]), the configuration file ([`file`]) and the state machine that orders requests
//! ([`controller`]). It does no I/O: side effects go through [`controller::Host`].
//!
//! Keys, bounds and ordering rules follow Firecracker's OpenAPI description and documentation (1.14 and later).

pub mod config;
pub mod controller;
pub mod cpu;
mod fault;
pub mod file;
pub mod request;
pub mod snapshot;
pub mod template;

pub use controller::{Controller, Host, Info, Phase, Work};
pub use fault::{Fault, Status};
pub use file::VmConfig;
pub use request::{Action, Method};

/// The API version that `GET /version` returns.
pub const API_VERSION: &str = "1.14.0";
