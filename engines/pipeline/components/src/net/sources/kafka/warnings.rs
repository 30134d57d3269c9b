//! Forwards the Kafka client's warnings to the component's log. The client retries failed fetches, and only logs them.

use std::fmt::{Debug, Write};

use qd_core::Severity;
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::Field,
    level_filters::LevelFilter,
    span::{Attributes, Id, Record},
};

use crate::net::request::Report;

pub(super) struct ClientWarnings(pub Report);

impl Subscriber for ClientWarnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN && metadata.target().starts_with("krafka")
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        self.0.telemetry.error("kafka_read", "receiving");
        self.0.log_limited("client", Severity::Warn, || {
            let mut text = "Kafka:".to_owned();
            event.record(&mut |field: &Field, value: &dyn Debug| {
                let _cannot_fail = match field.name() {
                    "message" => write!(text, " {value:?}"),
                    name => write!(text, " {name}={value:?}"),
                };
            });
            text
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
