//! Reads, judges and samples the activity of PostgreSQL, PgBouncer, MySQL and MariaDB with fixed statements.
//!
//! The pane, `qd db` and `qd why` all use this crate. Any user can give a process a server's name, so replies are
//! untrusted.

pub mod connection;
pub mod control;
pub mod error;
pub mod history;
pub mod local;
pub mod model;
pub mod monitor;
pub mod reader;
mod redact;
pub mod row;
pub mod statement;
pub mod verdict;
pub mod views;

pub use error::{DatabaseError, Result};
