//! Turns on the features that the console's dependencies have in the full build. It has no code.
//!
//! cargo rebuilds a crate and its dependents when its features change. With these, `cargo run` reuses the libraries
//! of `cargo console`, and the console has the libraries that were tested. `tests/e2e/build_cost.rs` names any feature
//! that the manifest lacks.
