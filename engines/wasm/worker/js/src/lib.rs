//! Runs JavaScript Workers on QuickJS.
//!
//! [`load`] starts one thread with one isolate and returns its [`Handler`]. The web APIs are JavaScript sources over
//! a few native functions, and each source is compiled only when a Worker first uses it.
//!
//! A request that exceeds a limit gets [`qd_worker_model::HandlerError::CpuLimit`] or `MemoryLimit`, and the isolate
//! is replaced from the sources that were read at first. Requests that the old isolate had already started fail with
//! `Unavailable`; those that were still queued run in the new one. An isolate that slow built-in functions keep from
//! stopping is abandoned with its thread, which can no longer respond, log or reach storage.
//!
//! Local time is UTC. `Intl` and the locale methods implement en-US, and throw for what they lack.
//!
//! Timers and outbound requests end with their request, or at most 30 s after its response with `waitUntil`.

mod bindings;
mod cache;
mod durable;
mod fetch;
mod node;
mod runtime;
mod socket;
pub mod storage;
mod tcp;
mod wasm;
mod web;

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

pub use bindings::{Binding, Service};
pub use durable::{DurableClass, DurableConfig};
pub use node::NodeCompat;
use qd_worker_model::{Console, Handler, Limits};

/// The code, bindings and limits of a Worker.
#[derive(Clone)]
pub struct WorkerConfig {
    /// The main ES module. Imports are relative to it: `.json` files are parsed, `.txt`, `.html` and `.sql` files
    /// are strings, `.bin` files are `ArrayBuffer`s and `.wasm` files are `WebAssembly.Module`s. Stacks and errors name
    /// files relative to its directory.
    pub main: PathBuf,
    /// The text of the main module, such as a bundle (default: read from `main`).
    pub source: Option<String>,
    /// The `.wasm` files that a bundle imports under other names, as pairs of a name beside `main` and a file.
    pub wasm_files: Vec<(String, PathBuf)>,
    /// The properties of `env`.
    pub bindings: Vec<(String, Binding)>,
    /// The classes that [`Binding::DurableObject`] can name.
    pub durable: DurableConfig,
    /// The CPU and memory limits.
    pub limits: Limits,
    /// The time after which a D1 query fails, including its wait for earlier ones (default: 30 s, as on Cloudflare).
    pub query_timeout: Duration,
    /// The receiver of console output, exceptions and exceeded limits. A [`LoadError`] is returned, not logged.
    pub console: Console,
    /// wrangler's `compatibility_flags`, such as `nodejs_compat`.
    pub compatibility_flags: Vec<String>,
    /// wrangler's `compatibility_date`, such as `2025-10-08`.
    pub compatibility_date: Option<String>,
}

impl WorkerConfig {
    /// Creates a configuration without bindings and with the default limits.
    pub fn new(main: impl Into<PathBuf>, console: Console) -> Self {
        WorkerConfig {
            main: main.into(),
            source: None,
            wasm_files: Vec::new(),
            bindings: Vec::new(),
            durable: DurableConfig::default(),
            limits: Limits::default(),
            query_timeout: Duration::from_secs(30),
            console,
            compatibility_flags: Vec::new(),
            compatibility_date: None,
        }
    }

    pub(crate) fn node_compat(&self) -> NodeCompat {
        NodeCompat::from_flags(&self.compatibility_flags, self.compatibility_date.as_deref())
    }
}

/// A running Worker.
pub struct LoadedWorker {
    /// The entry point. The thread stops after the last reference is dropped and all work has finished.
    pub handler: Arc<dyn Handler>,
    /// The files that were read while loading, to watch for changes.
    pub files: Vec<PathBuf>,
}

/// A position in a Worker's source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    /// The module: `main` as it was given, or a path derived from it.
    pub file: PathBuf,
    /// The line, from 1.
    pub line: u32,
    /// The column, from 1.
    pub column: u32,
}

/// The reason that a Worker could not be loaded. It is displayed as `file:line:column: message`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct LoadError {
    /// The cause, such as `SyntaxError: expecting ';'`.
    pub message: String,
    /// The innermost position in the Worker's own code, if known.
    pub location: Option<Location>,
    /// The files that were read or looked for, to watch for a fix.
    pub files: Vec<PathBuf>,
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(Location { file, line, column }) = &self.location {
            write!(f, "{}:{line}:{column}: ", file.display())?;
        }
        f.write_str(&self.message)
    }
}

/// Starts a Worker. Blocks until its top-level code has run, which [`Limits::cpu`] bounds, apart from the wait for
/// WebAssembly to compile. Meanwhile `is_obsolete` is polled with the files read so far, and can cancel the load.
pub fn load(config: WorkerConfig, mut is_obsolete: impl FnMut(&[PathBuf]) -> bool) -> Result<LoadedWorker, LoadError> {
    runtime::start(config, &mut is_obsolete)
}
