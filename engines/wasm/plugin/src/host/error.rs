//! The reasons why a run or a command fails.

use std::{io, path::PathBuf};

/// An error that ends a plugin's run. The pane shows it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    #[error(transparent)]
    NotFound(#[from] qd_plugin_protocol::location::NotFoundError),
    #[error("cannot load {0}: {1}")]
    Load(PathBuf, String),
    #[error("cannot start the plugin: {0}")]
    Start(#[from] io::Error),
    #[error("plugin panicked in `{0}`: {1}")]
    Panic(String, String),
    #[error("plugin failed in `{0}`: {1}")]
    Trap(String, String),
}

/// An error in one command. It is logged, and the plugin continues.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("unsupported by Quarterdeck")]
    Unsupported,
    #[error("permission {0} not granted")]
    Denied(&'static str),
    #[error("invalid payload: {0}")]
    Invalid(#[from] qd_plugin_protocol::DecodeError),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Failed(String),
}
