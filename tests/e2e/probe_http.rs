//! End-to-end tests: probe http.
