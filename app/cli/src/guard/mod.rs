//! Applies the guards `--read-only` and `--redact` to a command line.

pub(crate) mod flags;
