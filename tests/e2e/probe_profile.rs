//! End-to-end tests: probe profile.
