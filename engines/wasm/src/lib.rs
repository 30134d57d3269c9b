//! The shared WebAssembly engine, with its compilation cache and limits.
