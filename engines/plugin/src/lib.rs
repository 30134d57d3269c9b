//! Runs zellij's WebAssembly plugins.
