//! End-to-end tests: host history.
