//! Cluster events, and their conversion to records.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

use qd_core::{Instant, Record, Schema, Severity, SourceId, Timestamp, filter::FieldType};
use qd_kube_client::WatchEvent;
use serde::Deserialize;

use crate::{Resource, age::parse_time, json::nullable, metadata::Metadata};

impl Resource {
    /// Returns whether its objects are the cluster's events, in either of their two APIs.
    pub fn is_events(&self) -> bool {
        self.name == "events" && matches!(&*self.group, "" | "events.k8s.io")
    }
}

/// A `v1/Event`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Event {
    /// A word for the cause, such as `BackOff`.
    #[serde(deserialize_with = "nullable")]
    pub reason: String,
    /// The description, which may contain control characters.
    #[serde(deserialize_with = "nullable")]
    pub message: String,
    #[serde(deserialize_with = "nullable")]
    r#type: String,
    #[serde(deserialize_with = "nullable")]
    metadata: Metadata,
    #[serde(deserialize_with = "nullable")]
    involved_object: InvolvedObject,
    count: Option<u64>,
    last_timestamp: Option<String>,
    event_time: Option<String>,
    series: Option<Series>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct InvolvedObject {
    kind: String,
    name: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Series {
    count: Option<u64>,
    last_observed_time: Option<String>,
}

impl Event {
    /// Returns whether its type is `Warning` rather than `Normal`.
    pub fn is_warning(&self) -> bool {
        self.r#type == "Warning"
    }

    /// Returns how often it occurred.
    pub fn count(&self) -> u64 {
        self.series
            .as_ref()
            .and_then(|series| series.count)
            .or(self.count)
            .unwrap_or(1)
            .max(1)
    }

    /// Returns when it last occurred.
    pub fn time(&self) -> Option<Timestamp> {
        let in_series = self
            .series
            .as_ref()
            .and_then(|series| series.last_observed_time.as_ref());
        let own = [
            &self.last_timestamp,
            &self.event_time,
            &self.metadata.creation_timestamp,
        ];
        in_series
            .into_iter()
            .chain(own.into_iter().flatten())
            .find_map(|text| parse_time(text))
    }

    pub(crate) fn to_record(&self, context: &str, source: &SourceId, at: Instant) -> Record {
        let object = format!(
            "{}/{}",
            self.involved_object.kind.to_lowercase(),
            self.involved_object.name
        );
        Record::build(
            source,
            at,
            if self.is_warning() {
                Severity::Warn
            } else {
                Severity::Info
            },
        )
        .body(format!("{object}: {}: {}", self.reason, self.message))
        .field("context", context)
        .field("namespace", &*self.metadata.namespace)
        .field("object", object)
        .field("reason", &*self.reason)
        .field("count", self.count())
        .finish()
    }
}

pub(crate) fn record_schema() -> Schema {
    Schema::records()
        .with("context", FieldType::Keyword, "the kubeconfig context")
        .with("namespace", FieldType::Keyword, "the event's namespace")
        .with("object", FieldType::Keyword, "the kind and name, such as pod/web-0")
        .with("reason", FieldType::Keyword, "the event's reason, such as BackOff")
        .with("count", FieldType::Number, "how often the event has occurred")
}

/// Finds the events of a new list that the watch has not delivered. The first list is history and yields none.
#[derive(Default)]
pub(crate) struct EventTracker {
    hasher: RandomState,
    /// Hashes of the UID and version of each event on the server; `None` before the first list.
    seen: Option<HashMap<u64, u64>>,
}

impl EventTracker {
    pub(crate) fn has_listed(&self) -> bool {
        self.seen.is_some()
    }

    /// Returns the events that are new or have occurred again, oldest first.
    pub(crate) fn observe(&mut self, change: WatchEvent<Event>) -> Vec<Event> {
        let hash = |text: &str| self.hasher.hash_one(text);
        let entry = |event: &Event| (hash(&event.metadata.uid), hash(&event.metadata.resource_version));
        let mut new = Vec::new();
        match (change, &mut self.seen) {
            (WatchEvent::Replaced(list), seen) => {
                if let Some(old) = seen.replace(list.items.iter().map(entry).collect()) {
                    new = list.items;
                    new.retain(|event| old.get(&entry(event).0) != Some(&entry(event).1));
                    new.sort_by_cached_key(Event::time);
                }
            }
            (WatchEvent::Applied(event), Some(seen)) => {
                let (uid, version) = entry(&event);
                new.extend((seen.insert(uid, version) != Some(version)).then_some(event));
            }
            (WatchEvent::Deleted(event), Some(seen)) => drop(seen.remove(&entry(&event).0)),
            _ => {}
        }
        new
    }
}
