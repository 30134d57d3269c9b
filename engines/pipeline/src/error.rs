//! Pipeline errors and the shutdown report.

use std::time::Duration;

use qd_pipeline_config::ConfigError;
use qd_pipeline_model::BuildError;

use crate::buffer::BufferError;

/// A failure to start, reload or run a pipeline.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration is invalid.
    #[error("{}", sentence(.0))]
    Config(Vec<ConfigError>),
    /// A component could not be built.
    #[error("cannot build component `{component}`: {error}")]
    Build {
        /// Its id.
        component: String,
        /// The cause.
        error: BuildError,
    },
    /// An enrichment table could not be loaded.
    #[error("enrichment table `{table}`: {reason}")]
    Table {
        /// Its name.
        table: String,
        /// The cause, including the file name.
        reason: String,
    },
    /// A buffer could not be opened.
    #[error("cannot open the buffer of sink `{component}`: {error}")]
    Buffer {
        /// The sink's id.
        component: String,
        /// The cause.
        error: BufferError,
    },
    /// A sink's health check failed and `healthchecks.require_healthy` is set.
    #[error("the health check of sink `{component}` failed: {reason}")]
    Unhealthy {
        /// The sink's id.
        component: String,
        /// The check's error.
        reason: String,
    },
    /// A component ended with an error.
    #[error("component `{component}` failed: {reason}")]
    Failed {
        /// Its id.
        component: String,
        /// The component's error.
        reason: String,
    },
    /// A component's code panicked.
    #[error("component `{component}` crashed: {reason}")]
    Panicked {
        /// Its id.
        component: String,
        /// The panic's message.
        reason: String,
    },
    /// A reload failed after old components had stopped, and they could not be restarted.
    #[error("reload failed ({change}), and the previous pipeline could not be restored: {restore}")]
    NotRestored {
        /// The reload's error.
        change: Box<Error>,
        /// The error from restarting the old component.
        restore: Box<Error>,
    },
    /// The pipeline stops or has stopped.
    #[error("the pipeline is stopping")]
    Stopping,
}

fn sentence(errors: &[ConfigError]) -> String {
    match errors {
        [] => "invalid configuration".to_owned(),
        [one] => one.to_string(),
        [first, rest @ ..] => format!("{first} (and {} more)", rest.len()),
    }
}

/// The outcome of a shutdown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StopReport {
    /// Components still running at the deadline, sources first.
    pub late: Vec<String>,
    /// By sink, the events in flight or in its memory buffer at the deadline. Sources that can resume read them again;
    /// otherwise they are lost.
    pub lost: Vec<(String, u64)>,
    /// By sink: events that stay in its disk buffer for the next start.
    pub kept: Vec<(String, u64)>,
    /// The duration of the shutdown.
    pub took: Duration,
}

impl StopReport {
    /// Returns the total of lost events.
    pub fn lost_events(&self) -> u64 {
        self.lost.iter().map(|(_, n)| n).sum()
    }
}
