//! Containers that run without a daemon, on an OCI runtime.
