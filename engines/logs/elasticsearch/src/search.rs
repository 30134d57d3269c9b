//! The request and the response of a search.

use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Client, Error, client::reason, hit::Hit, time_field::TimeField};

/// The order of a search's documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

/// The documents to search for. Times are milliseconds since 1970.
#[derive(Debug, Clone)]
pub(crate) struct Search {
    pub(crate) time_field: TimeField,
    pub(crate) start: i64,
    /// The first time that is left out.
    pub(crate) end: Option<i64>,
    /// The queries that a document must all match.
    pub(crate) required: Vec<Value>,
    /// The queries of which it must match none.
    pub(crate) excluded: Vec<Value>,
    pub(crate) order: Order,
    /// Whether the documents are transferred, and not only their IDs.
    pub(crate) has_source: bool,
}

#[derive(Deserialize)]
struct ShardCounts {
    total: u64,
    successful: u64,
    #[serde(default)]
    failed: u64,
    #[serde(default)]
    failures: Vec<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ClusterCounts {
    skipped: u64,
    partial: u64,
    failed: u64,
}

#[derive(Deserialize)]
struct Total {
    value: u64,
}

#[derive(Deserialize)]
struct HitList {
    total: Option<Total>,
    hits: Vec<Hit>,
}

/// The server's response to a search, or to a request for its next page.
#[derive(Deserialize)]
pub(crate) struct SearchResponse {
    #[serde(rename = "_scroll_id")]
    pub(crate) scroll_id: Option<String>,
    timed_out: bool,
    #[serde(rename = "_shards")]
    shards: ShardCounts,
    #[serde(rename = "_clusters", default)]
    clusters: ClusterCounts,
    hits: HitList,
}

impl SearchResponse {
    /// Returns the number of documents that match the search.
    pub(crate) fn total(&self) -> Option<u64> {
        self.hits.total.as_ref().map(|total| total.value)
    }

    pub(crate) fn into_hits(self) -> Vec<Hit> {
        self.hits.hits
    }

    /// Returns why matching documents may be missing.
    pub(crate) fn partial_reason(&self, time_field: &TimeField) -> Option<String> {
        let ShardCounts {
            total,
            successful,
            failed,
            ref failures,
        } = self.shards;
        // An index that cannot be sorted by time fails. An alias cannot be searched without it.
        let is_expected = |failure: &&Value| time_field.unread_indices.iter().any(|index| failure["index"] == *index);
        let unexpected = failures.iter().find(|failure| !is_expected(failure));
        let expected = if failures.is_empty() || unexpected.is_some() {
            0
        } else {
            failed
        };
        // A shard without an assigned copy is neither successful nor failed.
        let shards = failed.max(total.saturating_sub(successful)) - expected;
        let clusters = self.clusters.skipped + self.clusters.partial + self.clusters.failed;
        if shards > 0 {
            let cause = unexpected.and_then(|failure| reason(&failure["reason"]));
            let cause = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
            Some(format!("{shards} of {total} shards failed{cause}"))
        } else if self.timed_out {
            Some("the search timed out on the server; narrow the time range, or raise `timeout`".to_owned())
        } else {
            (clusters > 0).then(|| format!("{clusters} of the remote clusters did not respond in full"))
        }
    }
}

/// Sends a search. `parameters` is empty or starts with `?`.
pub(crate) async fn send(client: &mut Client, parameters: &str, mut body: Value) -> Result<SearchResponse, Error> {
    body["timeout"] = format!("{}ms", client.location.timeout.as_millis().max(1)).into();
    let path = format!("{}/_search{parameters}", client.location.index);
    client.send(Method::POST, &path, Some(&body)).await
}

impl Search {
    /// Returns the search for those of its documents that also match a query.
    pub(crate) fn requiring(&self, query: Value) -> Search {
        let mut search = self.clone();
        search.required.push(query);
        search
    }

    /// Returns the search for those of its documents that do not match a query.
    pub(crate) fn excluding(&self, query: Value) -> Search {
        let mut search = self.clone();
        search.excluded.push(query);
        search
    }

    /// Narrows it to the documents of this time, and those that follow them in its order.
    pub(crate) fn continue_at(&mut self, millis: i64) {
        match self.order {
            Order::OldestFirst => self.start = millis,
            Order::NewestFirst => self.end = Some(millis.max(0) + 1),
        }
    }

    /// Returns the request for its first `size` documents.
    pub(crate) fn body(&self, size: usize) -> Value {
        let mut range = json!({"format": "epoch_millis"});
        // A field of nanoseconds cannot be compared with a time before 1970.
        if self.start > 0 {
            range["gte"] = self.start.into();
        }
        if let Some(end) = self.end {
            range["lt"] = end.into();
        }
        let field = self.time_field.name.as_str();
        let mut required = vec![json!({"range": {field: range}})];
        required.extend(self.required.iter().cloned());
        let excluded = Vec::from_iter(self.excluded.iter().cloned().chain(self.time_field.unread_query()));
        let order = match self.order {
            Order::OldestFirst => "asc",
            Order::NewestFirst => "desc",
        };
        let mut body = json!({
            "size": size,
            "track_total_hits": true,
            "query": {"bool": {"filter": required, "must_not": excluded}},
            // `numeric_type` gives milliseconds in every index. `_doc` keeps equal times in the order of their arrival.
            "sort": [{field: {"order": order, "unmapped_type": "date", "numeric_type": "date"}}, {"_doc": order}],
        });
        if !self.has_source {
            body["_source"] = false.into();
        }
        body
    }
}
