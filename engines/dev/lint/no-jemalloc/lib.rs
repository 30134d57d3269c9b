//! An empty replacement for jemalloc's crate.
//!
//! The `ruff` package depends on jemalloc for its executable, but qd links only its library. Building jemalloc would need
//! `make` and take minutes.
