//! Reads the results of one search page by page.
//!
//! It uses the scroll API, which reads one snapshot and orders equal timestamps in both products. Their points in time
//! have different paths and permissions, and OpenSearch before 3.3 has no tiebreaker for `search_after`.

use http::Method;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};

use crate::{Client, Error, client::reason, hit::Hit};

pub(crate) const PAGE_SIZE: usize = 1000;
/// How long the server keeps a snapshot between two pages, and after this process is killed.
const KEEP_ALIVE: &str = "2m";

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

/// One page of results.
#[derive(Deserialize)]
pub(crate) struct SearchResponse {
    #[serde(rename = "_scroll_id")]
    scroll_id: Option<String>,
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

    pub(crate) fn hits(&self) -> &[Hit] {
        &self.hits.hits
    }

    /// Returns why matching documents may be missing.
    pub(crate) fn partial_reason(&self) -> Option<String> {
        let ShardCounts { total, successful, .. } = self.shards;
        // A shard without an assigned copy is neither successful nor failed.
        let shards = self.shards.failed.max(total.saturating_sub(successful));
        let clusters = self.clusters.skipped + self.clusters.partial + self.clusters.failed;
        if shards > 0 {
            let cause = self
                .shards
                .failures
                .first()
                .and_then(|failure| reason(&failure["reason"]));
            let cause = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
            Some(format!("{shards} of {total} shards failed{cause}"))
        } else if self.timed_out {
            Some("the search timed out on the server; narrow the time range, or raise `timeout`".to_owned())
        } else {
            (clusters > 0).then(|| format!("{clusters} of the remote clusters did not respond in full"))
        }
    }
}

/// Runs a search of one page.
pub(crate) async fn search(client: &mut Client, body: &Value) -> Result<SearchResponse, Error> {
    let path = format!("{}/_search", client.location.index);
    client.send(Method::POST, &path, Some(body)).await
}

/// A search in progress. Call [`Scan::close`] to release the server's snapshot before it expires.
pub(crate) struct Scan {
    first_page: Option<SearchResponse>,
    scroll_id: Option<String>,
    /// The number of matching documents that have not been returned.
    remaining: u64,
}

impl Scan {
    pub(crate) async fn start(client: &mut Client, body: &Value) -> Result<Scan, Error> {
        let path = format!("{}/_search?scroll={KEEP_ALIVE}", client.location.index);
        let page: SearchResponse = client.send(Method::POST, &path, Some(body)).await?;
        Ok(Scan {
            remaining: page.total().ok_or(Error::InvalidResponse)?,
            scroll_id: page.scroll_id.clone(),
            first_page: Some(page),
        })
    }

    /// Like [`Scan::start`], but creates no snapshot if the results fit into a page of [`PAGE_SIZE`].
    pub(crate) async fn start_short(client: &mut Client, body: &Value) -> Result<Scan, Error> {
        let page = search(client, body).await?;
        if page.hits().len() >= PAGE_SIZE {
            return Scan::start(client, body).await;
        }
        Ok(Scan {
            remaining: page.hits().len() as u64,
            scroll_id: None,
            first_page: Some(page),
        })
    }

    pub(crate) fn remaining(&self) -> u64 {
        self.remaining
    }

    /// Returns the next page. A failed request must not be repeated, because the server may have advanced.
    pub(crate) async fn next_page(&mut self, client: &mut Client) -> Result<Option<SearchResponse>, Error> {
        let page: SearchResponse = match (self.first_page.take(), &self.scroll_id) {
            (Some(page), _) => page,
            (None, _) if self.remaining == 0 => return Ok(None),
            (None, None) => return Err(Error::InvalidResponse),
            (None, Some(id)) => {
                let body = json!({"scroll": KEEP_ALIVE, "scroll_id": id});
                client.send(Method::POST, "_search/scroll", Some(&body)).await?
            }
        };
        if page.scroll_id.is_some() {
            self.scroll_id.clone_from(&page.scroll_id);
        }
        if page.hits().is_empty() && self.remaining > 0 && page.partial_reason().is_none() {
            return Err(Error::MissingResults(self.remaining));
        }
        self.remaining = match page.hits().len() {
            0 => 0,
            count => self.remaining.saturating_sub(count as u64),
        };
        Ok(Some(page))
    }

    pub(crate) async fn close(self, client: &mut Client) {
        if let Some(id) = self.scroll_id {
            let body = json!({"scroll_id": [id]});
            let _expires_otherwise = client
                .send::<IgnoredAny>(Method::DELETE, "_search/scroll", Some(&body))
                .await;
        }
    }
}
