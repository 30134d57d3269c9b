//! Records for one pod or container.

use std::sync::Arc;

use qd_core::{Clock, Hub, Instant, Record, RecordBuilder, Schema, Severity, SourceId, Value, filter::FieldType};

pub(crate) fn schema() -> Schema {
    Schema::records()
        .with("namespace", FieldType::Keyword, "The pod's namespace")
        .with("pod", FieldType::Keyword, "The pod's name")
        .with("uid", FieldType::Keyword, "The pod's UID")
        .with("container", FieldType::Keyword, "The container's name")
        .with(
            "reason",
            FieldType::Keyword,
            "An event's reason, such as Started, BackOff or OOMKilled",
        )
        .with("stream", FieldType::Keyword, "stdout or stderr, for a line of output")
        .with("partial", FieldType::Bool, "Whether the output lacks a final newline")
}

/// A source of records that share their identifying fields.
#[derive(Clone)]
pub(crate) struct Emitter {
    pub(crate) hub: Hub<Record>,
    pub(crate) source: SourceId,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) is_lossless: bool,
    pub(crate) fields: Vec<(&'static str, Value)>,
}

impl Emitter {
    pub(crate) fn with(&self, name: &'static str, value: &str) -> Self {
        let mut emitter = self.clone();
        emitter.fields.push((name, value.into()));
        emitter
    }

    pub(crate) fn record(&self, at: Instant, severity: Severity) -> RecordBuilder {
        let record = Record::build(&self.source, at, severity);
        self.fields
            .iter()
            .fold(record, |record, (name, value)| record.field(*name, value.clone()))
    }

    pub(crate) fn event_record(&self, severity: Severity, reason: &str, message: &str) -> Record {
        self.record(self.clock.now(), severity)
            .field("reason", reason)
            .body(message)
            .finish()
    }

    pub(crate) async fn event(&self, severity: Severity, reason: &str, message: &str) {
        let record = self.event_record(severity, reason, message);
        if self.is_lossless {
            self.hub.send(record).await
        } else {
            self.hub.offer(record)
        }
    }

    /// Sends a record from a guest's own thread.
    pub(crate) fn send_blocking(&self, record: Record) {
        if self.is_lossless {
            self.hub.send_blocking(record)
        } else {
            self.hub.offer(record)
        }
    }
}
