//! Containers that run without a daemon.
