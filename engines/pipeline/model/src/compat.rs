//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use std::collections::BTreeMap;

use qd_core::Severity;
use tokio::sync::broadcast;

use crate::{BuildError, Context, DeadLetters, InternalEvent, InternalLog, Telemetry, Value};
#[doc(hidden)]
pub use crate::{NeedsValues as Declined, PipelineClosed as Closed};

impl BuildError {
    #[deprecated(note = "renamed to `at`")]
    pub fn of(key: &str, message: impl Into<String>) -> Self {
        Self::at(key, message)
    }
}

impl DeadLetters {
    #[deprecated(note = "renamed to `new`")]
    pub fn of(cx: &Context) -> Self {
        Self::new(cx)
    }
}

impl Telemetry {
    #[deprecated(note = "renamed to `set_active_error`")]
    pub fn trouble(&self, what: Option<String>) {
        self.set_active_error(what);
    }

    #[deprecated(note = "renamed to `active_errors`")]
    pub fn troubles(&self) -> BTreeMap<String, String> {
        self.active_errors()
    }
}

impl InternalLog {
    #[deprecated(note = "renamed to `emit`")]
    pub fn say(&self, severity: Severity, message: impl Into<String>, fields: Vec<(&'static str, Value)>) {
        self.emit(severity, message, fields);
    }

    #[deprecated(note = "renamed to `subscribe`")]
    pub fn listen(&self) -> broadcast::Receiver<InternalEvent> {
        self.subscribe()
    }
}
