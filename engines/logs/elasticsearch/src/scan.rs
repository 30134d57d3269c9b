//! Reads the results of one search in pages of a similar number of bytes.
//!
//! It uses the scroll API, which reads one snapshot and orders equal timestamps in both products. Their points in time
//! have different paths and permissions, and OpenSearch before 3.3 has no tiebreaker for `search_after`.
//!
//! All pages of a scroll have the same number of documents. To change it, a new search starts at the time of the last
//! document, and skips those of that time that have been returned.

use std::collections::BTreeSet;

use http::Method;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::{
    Client, Error,
    hit::{Hit, HitKey},
    search::{self, Order, Search, SearchResponse},
};

const MAX_PAGE_SIZE: usize = 1000;
/// The first page measures the documents. It fits into a response even if each has the 1 MiB that the viewer shows.
const FIRST_PAGE_SIZE: usize = 50;
/// The number of pages of the intended size that fit into a response. The next documents may be much larger.
const PAGES_PER_RESPONSE: usize = 16;
/// A scroll is replaced only if its pages are this many times too large or too small.
const RESIZE_FACTOR: usize = 4;
/// A page that was too large is requested again with this many times fewer documents.
const SHRINK_FACTOR: usize = 10;
/// The number of documents with the same time whose IDs are stored, in about 10 MB.
const MAX_EQUAL_TIMES: usize = 100_000;
/// How long the server keeps a snapshot between two pages, and after this process is killed.
const KEEP_ALIVE: &str = "2m";

/// Documents that a scan has not returned before. There may be none.
pub(crate) struct Page {
    pub(crate) hits: Vec<Hit>,
    /// Why matching documents may be missing.
    pub(crate) partial_reason: Option<String>,
}

/// A search in progress. Call [`Scan::close`] to release the server's snapshot before it expires.
pub(crate) struct Scan {
    search: Search,
    page_size: usize,
    first_page: Option<Page>,
    scroll_id: Option<String>,
    /// The number of searches that the server has answered.
    searches: u64,
    /// The number of documents that matched at the start.
    total: u64,
    /// The number of documents of the latest search that have not been received.
    remaining: u64,
    /// The time of the last document that was returned, and all returned documents of that time.
    position: Option<i64>,
    at_position: BTreeSet<HitKey>,
    /// The number of further documents that were in a page that was too large. Pages do not grow among them.
    oversized: usize,
}

impl Scan {
    pub(crate) async fn start(client: &mut Client, search: Search) -> Result<Scan, Error> {
        let mut scan = Scan {
            page_size: if search.has_source {
                FIRST_PAGE_SIZE
            } else {
                MAX_PAGE_SIZE
            },
            search,
            first_page: None,
            scroll_id: None,
            searches: 0,
            total: 0,
            remaining: 0,
            position: None,
            at_position: BTreeSet::new(),
            oversized: 0,
        };
        let page = scan.fetch(client).await?;
        scan.total = scan.remaining + page.hits.len() as u64;
        scan.first_page = Some(page);
        Ok(scan)
    }

    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// Returns whether the first page is partial, until [`Scan::next_page`] has returned that.
    pub(crate) fn starts_partial(&self) -> bool {
        self.first_page
            .as_ref()
            .is_some_and(|page| page.partial_reason.is_some())
    }

    pub(crate) fn has_more(&self) -> bool {
        self.first_page.is_some() || self.remaining > 0
    }

    /// Returns the next page. It must not be called after a failure, because the server may have advanced.
    pub(crate) async fn next_page(&mut self, client: &mut Client) -> Result<Option<Page>, Error> {
        match self.first_page.take() {
            None if self.remaining > 0 => self.fetch(client).await.map(Some),
            page => Ok(page),
        }
    }

    async fn request(&mut self, client: &mut Client) -> Result<SearchResponse, Error> {
        if let Some(id) = &self.scroll_id {
            let body = json!({"scroll": KEEP_ALIVE, "scroll_id": id});
            return client.send(Method::POST, "_search/scroll", Some(&body)).await;
        }
        // Most searches end within two pages, and need no snapshot.
        let is_last = self.remaining + self.at_position.len() as u64 <= self.page_size as u64;
        let parameters = match self.searches {
            0 => String::new(),
            1 if is_last => String::new(),
            _ => format!("?scroll={KEEP_ALIVE}"),
        };
        let response = search::send(client, &parameters, self.search.body(self.page_size)).await?;
        if !parameters.is_empty() && response.scroll_id.is_none() {
            return Err(Error::InvalidResponse);
        }
        self.remaining = response.total().ok_or(Error::InvalidResponse)?;
        self.searches += 1;
        Ok(response)
    }

    async fn fetch(&mut self, client: &mut Client) -> Result<Page, Error> {
        let response = loop {
            match self.request(client).await {
                // The server's circuit breaker responds with 429 if it lacks the memory for a page.
                Err(Error::ResponseTooLarge(_) | Error::Status { status: 429, .. })
                    if self.page_size > 1 && self.can_restart() =>
                {
                    self.oversized = self.oversized.max(self.page_size);
                    self.page_size = self.page_size.div_ceil(SHRINK_FACTOR);
                    self.close(client).await;
                }
                result => break result?,
            }
        };
        if response.scroll_id.is_some() {
            self.scroll_id.clone_from(&response.scroll_id);
        }
        let partial_reason = response.partial_reason(&self.search.time_field);
        let mut hits = response.into_hits();
        if hits.is_empty() && self.remaining > 0 && partial_reason.is_none() {
            return Err(Error::MissingResults(self.remaining));
        }
        self.remaining = match hits.len() {
            0 => 0,
            count => self.remaining.saturating_sub(count as u64),
        };
        hits.retain(|hit| self.advance(hit));
        self.resize(client, &hits).await;
        Ok(Page { hits, partial_reason })
    }

    /// Moves the position to a document, and returns whether that has not been returned yet.
    fn advance(&mut self, hit: &Hit) -> bool {
        let millis = hit.millis();
        let is_passed = self.position.is_some_and(|position| match self.search.order {
            Order::OldestFirst => millis < position,
            Order::NewestFirst => millis > position,
        });
        if is_passed {
            return false;
        }
        if self.position.replace(millis) != Some(millis) {
            self.at_position.clear();
            self.search.continue_at(millis);
        }
        if self.can_restart() {
            self.at_position.insert(hit.key())
        } else {
            !self.at_position.contains(&hit.key())
        }
    }

    /// Returns whether a new search could skip all documents that have been returned.
    fn can_restart(&self) -> bool {
        self.at_position.len() < MAX_EQUAL_TIMES
    }

    /// Adapts the size of the next pages to that of these documents.
    async fn resize(&mut self, client: &mut Client, hits: &[Hit]) {
        self.oversized = self.oversized.saturating_sub(hits.len());
        let Some(mean_bytes) = hits.iter().map(Hit::size).sum::<usize>().checked_div(hits.len()) else {
            return;
        };
        let limit = if self.oversized > 0 {
            self.page_size
        } else {
            MAX_PAGE_SIZE
        };
        let fitting = (client.max_response_bytes / PAGES_PER_RESPONSE / mean_bytes).clamp(1, limit);
        let is_far_off = fitting.max(self.page_size) >= RESIZE_FACTOR * fitting.min(self.page_size);
        // A new search transfers the documents of the current time again.
        let is_cheap = self.at_position.len() <= MAX_PAGE_SIZE;
        if self.scroll_id.is_none() || is_far_off && is_cheap {
            self.page_size = fitting;
            self.close(client).await;
        }
    }

    /// Releases the server's snapshot, if there is one.
    pub(crate) async fn close(&mut self, client: &mut Client) {
        if let Some(id) = self.scroll_id.take() {
            let body = json!({"scroll_id": [id]});
            let _expires_otherwise = client
                .send::<IgnoredAny>(Method::DELETE, "_search/scroll", Some(&body))
                .await;
        }
    }
}
