//! Runs wasi:http components as Workers.
