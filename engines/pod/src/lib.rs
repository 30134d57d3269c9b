//! Runs Kubernetes pods whose containers are WASI programs.
