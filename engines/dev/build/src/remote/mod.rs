//! Clients of a Turborepo remote cache and of the Remote Execution API.
//!
//! [`HttpCache`] and [`ReapiExecutor`] implement the blocking traits of `qd_build_graph`. Their constructors only
//! validate the configuration: one I/O thread and the connections start with the first request.

mod cache;
mod cas;
mod config;
mod execute;
mod transport;
mod tree;

pub use cache::HttpCache;
pub use config::{ConfigError, HttpCacheConfig, ReapiConfig};
pub use execute::ReapiExecutor;
