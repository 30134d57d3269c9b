//! Deprecated aliases of renamed items.

use std::collections::BTreeMap;

use qd_core::Severity;
use tokio::sync::broadcast;

use crate::{BuildError, Context, DeadLetters, InternalEvent, InternalLog, Telemetry, Value};
#[doc(hidden)]
pub use crate::{NeedsValues as Declined, PipelineClosed as Closed};

impl BuildError {
    /// The former name of [`BuildError::at`].
    #[deprecated(note = "renamed to `at`")]
    pub fn of(key: &str, message: impl Into<String>) -> Self {
        Self::at(key, message)
    }
}

impl DeadLetters {
    /// The former name of [`DeadLetters::new`].
    #[deprecated(note = "renamed to `new`")]
    pub fn of(cx: &Context) -> Self {
        Self::new(cx)
    }
}

impl Telemetry {
    /// The former name of [`Telemetry::set_active_error`].
    #[deprecated(note = "renamed to `set_active_error`")]
    pub fn trouble(&self, what: Option<String>) {
        self.set_active_error(what);
    }

    /// The former name of [`Telemetry::active_errors`].
    #[deprecated(note = "renamed to `active_errors`")]
    pub fn troubles(&self) -> BTreeMap<String, String> {
        self.active_errors()
    }
}

impl InternalLog {
    /// The former name of [`InternalLog::emit`].
    #[deprecated(note = "renamed to `emit`")]
    pub fn say(&self, severity: Severity, message: impl Into<String>, fields: Vec<(&'static str, Value)>) {
        self.emit(severity, message, fields);
    }

    /// The former name of [`InternalLog::subscribe`].
    #[deprecated(note = "renamed to `subscribe`")]
    pub fn listen(&self) -> broadcast::Receiver<InternalEvent> {
        self.subscribe()
    }
}
