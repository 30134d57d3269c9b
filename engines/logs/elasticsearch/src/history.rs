//! Merges the searches for a store's present documents, newest first, each within its share of the limit.

use std::collections::VecDeque;

use serde_json::{Value, json};

use crate::{
    Client, Error,
    hit::{Hit, format_millis},
    mapping::any_of,
    scan::Scan,
    search::{self, Search},
};

/// The number of excluded documents that are read for the names of their fields.
const MAX_EXAMPLES: usize = 20;

/// The documents of one search.
struct Part {
    /// `None` if all its documents are in `hits`.
    scan: Option<Scan>,
    /// The words that follow "documents" in a message.
    description: &'static str,
    /// The documents that have been received and not taken.
    hits: VecDeque<Hit>,
    limit: u64,
    taken: u64,
    /// The time back to which all its documents were taken, in milliseconds since 1970.
    oldest: i64,
    failure: Option<Error>,
}

impl Part {
    fn new(scan: Option<Scan>, description: &'static str, limit: u64) -> Self {
        Part {
            scan,
            description,
            hits: VecDeque::new(),
            limit,
            taken: 0,
            oldest: i64::MAX,
            failure: None,
        }
    }

    fn has_more(&self) -> bool {
        !self.hits.is_empty() || self.scan.as_ref().is_some_and(Scan::has_more)
    }

    fn is_open(&self) -> bool {
        self.has_more() && self.taken < self.limit && self.failure.is_none()
    }

    fn needs_page(&self) -> bool {
        self.hits.is_empty() && self.is_open()
    }

    /// Receives the next page, and returns why it is partial if it is.
    async fn receive(&mut self, client: &mut Client) -> Option<String> {
        match self.scan.as_mut()?.next_page(client).await {
            Ok(page) => {
                let page = page?;
                self.hits.extend(page.hits);
                page.partial_reason
            }
            Err(error) => {
                self.failure = Some(error);
                None
            }
        }
    }

    fn take(&mut self) -> Option<Hit> {
        let hit = self.hits.pop_front()?;
        self.taken += 1;
        self.oldest = hit.millis();
        Some(hit)
    }

    /// Returns the documents that were left out. `stop_cause` is why the reading has ended, if a limit has ended it.
    fn gap(&self, stop_cause: Option<&str>) -> Option<Gap> {
        let total = self.scan.as_ref().filter(|_| self.has_more())?.total();
        let cause = match &self.failure {
            Some(error) => error.to_string(),
            None if self.taken >= self.limit => "narrow the range or the filter, or raise `limit`".to_owned(),
            None => stop_cause?.to_owned(),
        };
        let Part { taken, description, .. } = self;
        let message = if *taken == 0 {
            format!("{total} documents{description} were not read: {cause}")
        } else {
            let oldest = format_millis(self.oldest);
            format!("only the newest {taken} of {total} documents{description} were read, back to {oldest}: {cause}")
        };
        Some(Gap {
            newest: self
                .hits
                .front()
                .filter(|_| *taken == 0)
                .map_or(self.oldest, Hit::millis),
            message,
        })
    }
}

/// Selected documents that were not read.
pub(crate) struct Gap {
    /// No such document is newer than this, in milliseconds since 1970.
    pub(crate) newest: i64,
    pub(crate) message: String,
}

/// The download of the present documents.
pub(crate) struct History {
    parts: Vec<Part>,
    /// The number of selected documents.
    pub(crate) total: u64,
    /// The number of excluded documents that are returned too.
    pub(crate) examples: usize,
    /// The reason of the first partial response.
    pub(crate) partial_reason: Option<String>,
}

/// Starts the searches for the likely matches and for the other documents, unless the server cannot tell them apart.
async fn split(client: &mut Client, search: &Search, likely: &[Value], is_partial: bool) -> Option<[Scan; 2]> {
    let query = json!({"bool": {"filter": likely}});
    let matches = Scan::start(client, search.requiring(query.clone())).await.ok();
    let matches = matches.filter(|scan| scan.total() > 0)?;
    let others = Scan::start(client, search.excluding(query)).await.ok()?;
    // A query of all fields fails in an index that has too many.
    let has_failed = !is_partial && (matches.starts_partial() || others.starts_partial());
    (!has_failed).then_some([matches, others])
}

impl History {
    /// Starts a search. If it has more documents than `limit`, those that match all of `likely` are the last to be cut.
    pub(crate) async fn start(
        client: &mut Client,
        search: &Search,
        likely: &[Value],
        limit: u64,
    ) -> Result<Self, Error> {
        let all = Scan::start(client, search.clone()).await?;
        let total = all.total();
        let scans = if total > limit && !likely.is_empty() {
            split(client, search, likely, all.starts_partial()).await
        } else {
            None
        };
        let parts = match scans {
            Some([matches, others]) => {
                let rest = limit.saturating_sub(matches.total());
                vec![
                    Part::new(Some(matches), " that the server matched", limit),
                    Part::new(Some(others), " that the server could not match or rule out", rest),
                ]
            }
            None => vec![Part::new(Some(all), "", limit)],
        };
        let mut history = History {
            parts,
            total,
            examples: 0,
            partial_reason: None,
        };
        for index in 0..history.parts.len() {
            history.receive(client, index).await;
        }
        Ok(history)
    }

    /// Adds a few of the documents that `search` excludes, and one with each of `fields`. They match no filter.
    ///
    /// Without them, a field that only excluded documents have would seem mistyped.
    pub(crate) async fn add_examples(&mut self, client: &mut Client, search: &Search, fields: &[String]) {
        let Some(is_excluded) = any_of(&search.excluded) else {
            return;
        };
        let mut excluded = search.requiring(is_excluded);
        excluded.excluded.clear();
        let with_field = |name| excluded.requiring(json!({"exists": {"field": name}})).body(1);
        let requests = Vec::from_iter(fields.iter().map(with_field).chain([excluded.body(MAX_EXAMPLES)]));
        let mut hits = Vec::new();
        for body in requests {
            // A failure loses no match.
            if let Ok(response) = search::send(client, "", body).await {
                hits.extend(response.into_hits());
            }
        }
        hits.sort_by_cached_key(Hit::key);
        hits.dedup_by_key(|hit| hit.key());
        self.examples = hits.len();
        let mut part = Part::new(None, "", u64::MAX);
        part.hits.extend(hits.into_iter().rev());
        self.parts.push(part);
    }

    async fn receive(&mut self, client: &mut Client, index: usize) {
        let reason = self.parts[index].receive(client).await;
        self.partial_reason = self.partial_reason.take().or(reason);
    }

    /// Returns the next documents, newest first, up to the end of a page. It is empty when all have been returned.
    pub(crate) async fn next_batch(&mut self, client: &mut Client) -> Vec<Hit> {
        while let Some(index) = self.parts.iter().position(Part::needs_page) {
            self.receive(client, index).await;
        }
        let mut batch = Vec::new();
        while !self.parts.iter().any(Part::needs_page) {
            let open = self.parts.iter_mut().filter(|part| part.is_open());
            let newest = open.max_by_key(|part| part.hits.front().map(Hit::sort_values));
            let Some(hit) = newest.and_then(Part::take) else { break };
            batch.push(hit);
        }
        batch
    }

    /// Returns the documents that were left out. `stop_cause` is why the reading has ended, if a limit has ended it.
    pub(crate) fn gaps(&self, stop_cause: Option<&str>) -> Vec<Gap> {
        self.parts.iter().filter_map(|part| part.gap(stop_cause)).collect()
    }

    /// Releases the server's snapshots.
    pub(crate) async fn close(&mut self, client: &mut Client) {
        for scan in self.parts.iter_mut().filter_map(|part| part.scan.as_mut()) {
            scan.close(client).await;
        }
    }
}
