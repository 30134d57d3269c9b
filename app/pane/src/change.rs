//! Records the changes that a user makes from a pane, for the timeline and the write-up.

use std::{fmt::Display, sync::Arc};

use qd_bus::Outlet;
use qd_core::Severity;

use crate::OpenContext;

/// A change that a user has requested. None of its texts may hold a secret or a stored value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Change {
    /// The name of the changed service.
    pub service: String,
    /// One word, such as `restart` or `configure`.
    pub verb: String,
    /// An imperative phrase that names the target: `restart web`.
    pub description: String,
    /// The exact command, if there is one.
    pub command: Option<String>,
    /// A sentence that a later reader needs, such as that a restart undoes it.
    pub caveat: Option<String>,
}

impl Change {
    /// Creates a change without a command.
    pub fn new(service: impl Into<String>, verb: impl Into<String>, description: impl Into<String>) -> Self {
        Self {
            service: service.into(),
            verb: verb.into(),
            description: description.into(),
            command: None,
            caveat: None,
        }
    }
}

/// Publishes a pane's changes as records with `event:change`. Any thread may use it.
#[derive(Clone)]
pub struct ChangeLog(Arc<Outlet>);

impl ChangeLog {
    /// Creates the log of the pane that is being opened.
    #[must_use]
    pub fn new(context: &OpenContext<'_>) -> Self {
        Self(Arc::clone(context.outlet))
    }

    /// Records a change with its result. As for a command, the field `status` is 0 after a success.
    pub fn record<T, E: Display>(&self, change: &Change, result: &Result<T, E>) {
        let (severity, body) = match result {
            Ok(_) => (Severity::Info, format!("{}: done", change.description)),
            Err(error) => (Severity::Warn, format!("cannot {}: {error}", change.description)),
        };
        let mut record = self
            .0
            .record(severity)
            .field("event", "change")
            .field("service", change.service.as_str())
            .field("verb", change.verb.as_str())
            .field("status", i64::from(result.is_err()));
        if let Some(command) = &change.command {
            record = record.field("command", command.as_str());
        }
        if let Some(caveat) = change.caveat.as_ref().filter(|_| result.is_ok()) {
            record = record.field("caveat", caveat.as_str());
        }
        self.0.publish([record.body(body).finish()]);
    }
}
