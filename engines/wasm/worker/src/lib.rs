//! Loads a Workers project, runs it and reloads it on change.
//!
//! [`Worker::start`] takes [`Settings`] and returns a [`Handler`]. [`check`] loads a project without serving it, and
//! [`Project::read`] only reads its configuration.

mod assets;
mod bundle;
mod compatibility;
mod deploy;
mod dotenv;
mod durable;
mod error;
mod hyperdrive;
mod load;
mod project;
mod services;
mod settings;
mod source_map;
mod triggers;
mod unapplied;
pub mod wasi;
mod watch;
mod worker;
mod wrangler;

pub use error::{LoadError, Position};
pub use load::check;
pub use project::{D1Binding, KvBinding, Project};
pub use qd_worker_js::storage;
pub use qd_worker_model::{Console, Handler, LogEntry, LogKind, LogLevel};
pub use services::ServiceBinding;
pub use settings::Settings;
pub use triggers::Trigger;
pub use worker::{State, Status, Worker};
