//! Named in-process channels of records that connect pipelines and panes.
//!
//! A pane publishes its records to the channel with its name, and the `pane` source subscribes to it. The `pane` sink
//! publishes events to a channel that a log pane subscribes to. Publishing never blocks: each subscriber has a bounded
//! queue, which drops and counts what does not fit (see [`Counters`](qd_core::Counters)).
//!
//! ```
//! use qd_core::{Overflow, Record, Severity, SourceId};
//! use qd_pipeline_components::local::pane::Hub;
//!
//! let hub = Hub::new();
//! let mut reader = hub.subscribe("vm-1", 1000, Overflow::DropOldest);
//! let record = Record::build(&SourceId::new("vm-1"), Default::default(), Severity::Info).body("booted").finish();
//! hub.publish("vm-1", record.clone());
//! assert_eq!(reader.try_recv(), Some(record));
//! ```

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use chrono::{DateTime, Utc};
use parking_lot::RwLock;
use qd_core::{Instant, Overflow, Receiver, Record, Severity, SourceId, Timestamp};
use qd_pipeline_model::{LogSchema, Value};

/// The maximum number of channels in use per hub. Further names get an unregistered channel that is not shared.
pub const MAX_CHANNELS: usize = 4096;

/// Named channels of records. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Hub(Arc<RwLock<BTreeMap<String, qd_core::Hub<Record>>>>);

static GLOBAL: LazyLock<Hub> = LazyLock::new(Hub::new);

impl Hub {
    /// Creates an empty hub, for tests.
    pub fn new() -> Hub {
        Hub::default()
    }

    /// Returns the process-wide hub.
    pub fn global() -> &'static Hub {
        &GLOBAL
    }

    /// Returns the named channel, creating it if needed. Frequent publishers should keep the handle.
    pub fn channel(&self, name: &str) -> qd_core::Hub<Record> {
        if let Some(channel) = self.0.read().get(name) {
            return channel.clone();
        }
        let mut channels = self.0.write();
        if channels.len() >= MAX_CHANNELS {
            // Every pane that has been closed leaves its name behind.
            channels.retain(|_, channel| channel.is_in_use());
        }
        if channels.len() >= MAX_CHANNELS && !channels.contains_key(name) {
            return qd_core::Hub::default();
        }
        channels.entry(name.to_owned()).or_default().clone()
    }

    /// Sends a record to all subscribers of a channel.
    pub fn publish(&self, name: &str, record: Record) {
        self.channel(name).offer(record);
    }

    /// Subscribes to a channel with a queue of `capacity` records. Use [`Overflow::DropOldest`] or
    /// [`Overflow::DropNewest`], since publishers never block.
    pub fn subscribe(&self, name: &str, capacity: usize, overflow: Overflow) -> Receiver<Record> {
        self.channel(name).subscribe(capacity, overflow)
    }

    /// Returns the names of all channels.
    pub fn names(&self) -> Vec<String> {
        self.0.read().keys().cloned().collect()
    }
}

/// Values nested deeper than this are written as JSON.
const MAX_DEPTH: usize = 8;

/// Converts a log event to a record. The message becomes the body, and the time defaults to `now`. The severity is the
/// first valid one of `level`, `severity` and `log.level`. Fields get dotted names, and arrays become JSON.
pub fn record_of(event: &Value, source: &SourceId, now: Instant, schema: &LogSchema) -> Record {
    let time = schema.timestamp_key.as_ref().and_then(|p| event.get(p));
    let wall = match time {
        Some(Value::Timestamp(t)) => stamp(*t),
        Some(text) => text
            .to_str()
            .and_then(|s| DateTime::parse_from_rfc3339(s).ok())
            .and_then(|t| stamp(t.with_timezone(&Utc))),
        None => None,
    };
    let level = |name: &str| {
        let text = event.as_object()?.get(name)?.to_str_lossy()?;
        text.parse::<Severity>().ok()
    };
    let severity = level("level")
        .or_else(|| level("severity"))
        .or_else(|| level("log.level"));
    let at = Instant {
        wall: wall.unwrap_or(now.wall),
        mono: now.mono,
    };
    let message = event.get(&schema.message_key);
    let mut record = Record::build(source, at, severity.unwrap_or_default());
    let body = match message {
        Some(m) => m.to_string_lossy().into_owned(),
        None => event.to_string(),
    };
    let mut fields = Vec::new();
    flatten(event, &mut String::new(), 0, &mut fields);
    let message_name = schema.message_key.to_string();
    for (name, value) in fields {
        if name != message_name {
            record = record.field(name, value);
        }
    }
    record.body(body).finish()
}

fn stamp(t: DateTime<Utc>) -> Option<Timestamp> {
    t.timestamp_nanos_opt().map(Timestamp)
}

fn flatten(value: &Value, name: &mut String, depth: usize, out: &mut Vec<(String, qd_core::Value)>) {
    let scalar = match value {
        Value::Object(o) if depth < MAX_DEPTH => {
            for (k, v) in o {
                let len = name.len();
                if len > 0 {
                    name.push('.');
                }
                name.push_str(k.as_str());
                flatten(v, name, depth + 1, out);
                name.truncate(len);
            }
            return;
        }
        Value::Integer(i) => qd_core::Value::Int(*i),
        Value::Float(f) => qd_core::Value::Float(f.into_inner()),
        Value::Boolean(b) => qd_core::Value::Bool(*b),
        Value::Null => qd_core::Value::Null,
        Value::Timestamp(t) => stamp(*t).map_or(qd_core::Value::Null, qd_core::Value::Time),
        other => qd_core::Value::from(other.to_string_lossy().as_ref()),
    };
    out.push((name.clone(), scalar));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_channels_give_way_to_new_ones() {
        let hub = Hub::new();
        let _publisher = hub.channel("held");
        let _reader = hub.subscribe("read", 1, Overflow::DropOldest);
        (2..MAX_CHANNELS).for_each(|id| drop(hub.channel(&format!("terminal-{id}"))));
        let _late = hub.channel("late");
        assert_eq!(hub.names(), ["held", "late", "read"]);
    }
}
