//! The process's WebAssembly engines, with their compilation caches and limits.
//!
//! [`load`] compiles a file in a child process with limits, for which the program must call [`serve_if_compiler`].
//! Create a store on [`engine`], give it a [`Limiter`], call `epoch_deadline_async_yield_and_update`, and run the guest
//! inside [`preemptible`].
//!
//! A guest that has a thread to itself never has to yield, and runs faster without epochs. [`load_polled`] compiles it for
//! [`polled_engine`], and another thread stops it through [`POLL_MEMORY_EXPORT`].
//!
//! # Cache format
//!
//! An entry is the file `v1-SOURCE-ENGINE.cwasm`. SOURCE is the SHA-256 of the program, followed by a version if
//! it is polled. ENGINE identifies the wasmtime version, its settings and the CPU.
//! The file holds wasmtime's artifact, then the little-endian CRC-32C of
//! the file name and the artifact. Any entry may be deleted at any time.

mod child;
mod compile;
mod compile_limits;
mod disk_cache;
mod epoch;
mod limiter;
mod poll;

use std::{io, path::PathBuf, sync::LazyLock};

pub use child::serve_if_compiler;
pub use compile::{Program, load, load_polled};
pub use disk_cache::default_cache_dir;
pub use epoch::preemptible;
pub use limiter::{Limiter, MemoryLimitError};
pub use poll::{POLL_MEMORY_BYTES, POLL_MEMORY_EXPORT, START_EXPORT, export_indexes};
use wasmtime::{Config, Engine, Inlining};

/// Native stack that a guest may use.
const GUEST_STACK_BYTES: usize = 1 << 20;

/// The guest's stack plus space for host calls. Under 2 MiB, so that it never occupies a transparent huge page.
const FIBER_STACK_BYTES: usize = 1792 << 10;

/// An error in creating the engine or loading a program.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The engine or one of its threads could not be created.
    #[error("cannot start the WebAssembly engine: {0}")]
    Engine(String),
    /// The program's file could not be read.
    #[error("cannot read {0}: {1}")]
    Read(PathBuf, #[source] io::Error),
    /// The file is in neither the binary nor the text format.
    #[error("not a WebAssembly module or component")]
    NotWasm,
    /// The program is malformed or needs a disabled feature.
    #[error("invalid WebAssembly: {0}")]
    Invalid(String),
    /// The compiler used up this many seconds of CPU time.
    #[error("compiling timed out after {0} s of CPU time; QD_WASM_COMPILE_SECONDS sets the limit")]
    CompileTimeout(u64),
    /// The compiler needed more than this many MiB.
    #[error("compiling exceeded the memory limit of {0} MiB; QD_WASM_COMPILE_MIB sets the limit")]
    CompileMemory(u64),
    /// The variable of this name has an invalid value.
    #[error("invalid {0}: expected a positive integer")]
    InvalidLimit(&'static str),
    /// The compiler's process could not be started, or it crashed.
    #[error("the WebAssembly compiler failed: {0}")]
    Compiler(#[source] io::Error),
    /// The compiler was stopped because its result was no longer needed.
    #[error("compiling was cancelled")]
    Cancelled,
}

/// Returns the engine, which the first call creates.
pub fn engine() -> Result<&'static Engine, Error> {
    static ENGINE: LazyLock<Result<Engine, String>> = LazyLock::new(|| {
        let mut config = Config::new();
        // Only JavaScript Workers need the garbage collector. Other guests get no heap besides their memories and tables.
        config.gc_support(false).wasm_exceptions(false);
        config
            .epoch_interruption(true)
            .max_wasm_stack(GUEST_STACK_BYTES)
            .async_stack_size(FIBER_STACK_BYTES);
        let engine = Engine::new(&config).map_err(|error| format!("{error:#}"))?;
        epoch::start_ticker(engine.clone()).map_err(|error| error.to_string())?;
        Ok(engine)
    });
    ENGINE.as_ref().map_err(|error| Error::Engine(error.clone()))
}

/// Returns the engine of the modules from [`load_polled`], which the first call creates.
pub fn polled_engine() -> Result<&'static Engine, Error> {
    static ENGINE: LazyLock<Result<Engine, String>> = LazyLock::new(|| {
        let mut config = Config::new();
        // With inlining, Cranelift could merge a loop's poll with one of its caller.
        config.compiler_inlining(Inlining::No).max_wasm_stack(GUEST_STACK_BYTES);
        Engine::new(&config).map_err(|error| format!("{error:#}"))
    });
    ENGINE.as_ref().map_err(|error| Error::Engine(error.clone()))
}
