//! Reads the newest documents of a selection, and then follows it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    time::{Duration, Instant},
};

use http::Method;
use qd_core::{
    Timestamp,
    follow::{FollowState, FollowStatus, LOGIN_RETRY, LogSource, ReadEnd},
    retry::Retry,
};
use qd_logs_entry::RecordConverter;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};

use crate::{
    Client, Error, Selection,
    hit::{Hit, HitKey, format_millis},
    mapping::{Exclusions, Mappings},
    scan::{self, PAGE_SIZE, Scan, SearchResponse},
    spool::PageSpool,
};

/// The usual names of the time field. The first is that of data streams, and the second that of Vector's bulk mode.
const TIME_FIELDS: [&str; 3] = ["@timestamp", "timestamp", "time"];
const DEFAULT_RANGE: Duration = Duration::from_secs(3600);
const DEFAULT_LIMIT: u64 = 100_000;
/// The default limit of a followed source, whose user waits for the first screen.
const DEFAULT_FOLLOW_LIMIT: u64 = 10_000;
/// The size of the viewer's own spool.
const MAX_SPOOL_BYTES: u64 = 4 << 30;
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause lasts at least this many times as long as the poll, so that a slow server is not kept busy.
const PAUSE_FACTOR: u32 = 2;
/// How much longer the documents of failed shards are waited for while following.
const PARTIAL_GRACE: Duration = Duration::from_secs(600);

/// A message about the documents that were read.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// Selected documents were left out.
    Omission(String),
    /// A default has limited the selection.
    Warning(String),
    /// The description of the search, which explains an empty result.
    Search(String),
}

/// The extent of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReadMode {
    /// The present documents. The first failure ends the read.
    Once,
    /// The present documents and then new ones, across outages.
    Follow,
}

#[derive(Deserialize)]
struct FieldCapabilities {
    indices: Vec<IgnoredAny>,
    /// The types of each field.
    fields: BTreeMap<String, BTreeMap<String, IgnoredAny>>,
}

/// The documents that have been written and that a poll can return again.
#[derive(Default)]
struct FollowWindow {
    /// The time from which polls search, in milliseconds since 1970.
    start: i64,
    written: BTreeSet<HitKey>,
    /// The newest time that was not in the future when it was read. A host with a wrong clock must not move the window.
    newest: Option<i64>,
}

impl FollowWindow {
    /// Records a document, and returns whether it is new.
    fn insert(&mut self, hit: &Hit) -> bool {
        if hit.millis() <= jiff::Timestamp::now().as_millisecond() {
            self.newest = self.newest.max(Some(hit.millis()));
        }
        self.written.insert(hit.key())
    }

    fn start_at(&mut self, millis: i64) {
        self.start = self.start.max(millis);
        self.written = self.written.split_off(&HitKey::first_at(self.start));
    }

    /// Forgets the documents that are more than `lateness` behind the newest one, or behind `read_until`.
    fn advance(&mut self, lateness: Duration, read_until: i64) {
        if let Some(newest) = self.newest {
            let lateness = i64::try_from(lateness.as_millis()).unwrap_or(i64::MAX);
            self.start_at(newest.min(read_until).saturating_sub(lateness));
        }
    }
}

fn to_millis(time: Timestamp) -> i64 {
    time.0.div_euclid(1_000_000)
}

/// A log source that writes documents as JSON lines, oldest first. Run it with [`qd_core::follow::follow`], on a thread
/// of its own, because it blocks on its output and on a temporary file.
pub struct StoreReader {
    client: Client,
    selection: Selection,
    mode: ReadMode,
    out: Box<dyn Write + Send>,
    notify: Box<dyn Fn(Notice) + Send>,
    /// Empty until the first response.
    time_field: String,
    exclusions: Exclusions,
    window: FollowWindow,
    converter: RecordConverter,
    /// The present documents, between their download and their output.
    history: Option<PageSpool>,
    has_read_history: bool,
    has_reported_partial: bool,
    polls: u64,
}

impl std::fmt::Debug for StoreReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("StoreReader").field(&self.client).finish()
    }
}

impl StoreReader {
    /// Creates a reader that has sent nothing yet.
    pub fn new(
        client: Client,
        selection: Selection,
        mode: ReadMode,
        out: impl Write + Send + 'static,
        notify: impl Fn(Notice) + Send + 'static,
    ) -> Self {
        let now = Timestamp(jiff::Timestamp::now().as_millisecond().saturating_mul(1_000_000));
        let end = selection.until.map_or(now, |until| until.min(now));
        let mut window = FollowWindow::default();
        window.start_at(to_millis(selection.since.unwrap_or(end.before(DEFAULT_RANGE))));
        StoreReader {
            client,
            selection,
            mode,
            out: Box::new(out),
            notify: Box::new(notify),
            time_field: String::new(),
            exclusions: Exclusions::default(),
            window,
            converter: RecordConverter::default(),
            history: None,
            has_read_history: false,
            has_reported_partial: false,
            polls: 0,
        }
    }

    /// Checks the login and the indices, and finds their time field.
    async fn connect(&mut self) -> Result<(), Error> {
        let location = self.client.location.clone();
        let candidates = location
            .time_field
            .as_deref()
            .map_or(TIME_FIELDS.to_vec(), |name| vec![name]);
        let path = format!("{}/_field_caps?fields={}", location.index, candidates.join(","));
        let found: FieldCapabilities = self.client.send(Method::GET, &path, None).await?;
        if found.indices.is_empty() {
            return Err(Error::NoIndex(location.index));
        }
        let is_date = |name: &&&str| {
            let types = found.fields.get(**name);
            types.is_some_and(|types| types.keys().all(|kind| kind == "date" || kind == "date_nanos"))
        };
        let name = candidates.iter().find(is_date);
        let name = *name.ok_or_else(|| Error::NoTimeField(candidates.join(", ")))?;
        if !self.selection.conditions.is_empty() {
            let path = format!("{}/_mapping", location.index);
            // Without permission to read the mappings, all terms are applied locally.
            if let Ok(mappings) = self.client.send::<Mappings>(Method::GET, &path, None).await {
                self.exclusions = Exclusions::new(&self.selection.conditions, &mappings);
            }
        }
        name.clone_into(&mut self.time_field);
        Ok(())
    }

    fn timeout(&self) -> String {
        format!("{}ms", self.client.location.timeout.as_millis().max(1))
    }

    /// Returns a search for the documents from `start` on. `order` is `asc` or `desc`.
    fn search_body(&self, start: i64, order: &str) -> Value {
        let mut range = json!({"format": "epoch_millis"});
        // A field of nanoseconds cannot be compared with a time before 1970.
        if start > 0 {
            range["gte"] = start.into();
        }
        if let Some(until) = self.selection.until {
            range["lt"] = (to_millis(until) + 1).into();
        }
        let field = self.time_field.as_str();
        json!({
            "size": PAGE_SIZE,
            "timeout": self.timeout(),
            "query": {"bool": {"filter": [{"range": {field: range}}], "must_not": self.exclusions.queries}},
            // `numeric_type` gives milliseconds in every index. `_doc` keeps equal times in the order of their arrival.
            "sort": [{field: {"order": order, "unmapped_type": "date", "numeric_type": "date"}}, {"_doc": order}],
        })
    }

    fn write_lines<'a>(&mut self, hits: impl Iterator<Item = &'a Hit>) -> Result<Vec<u8>, Error> {
        let mut lines = Vec::new();
        for hit in hits {
            hit.write_line(&self.time_field, &mut self.converter, &mut lines)
                .map_err(|_| Error::InvalidResponse)?;
        }
        Ok(lines)
    }

    /// Reports the first partial response, and returns whether this is one.
    fn check_partial(&mut self, page: &SearchResponse) -> bool {
        let Some(reason) = page.partial_reason() else {
            return false;
        };
        if !std::mem::replace(&mut self.has_reported_partial, true) {
            (self.notify)(Notice::Omission(format!("the server's response is partial: {reason}")));
        }
        true
    }

    fn lateness(&self, is_partial: bool) -> Duration {
        let grace = if is_partial { PARTIAL_GRACE } else { Duration::ZERO };
        self.client.location.lateness.saturating_add(grace)
    }

    /// Starts the search for the present documents, newest first.
    async fn start_history(&mut self) -> Result<Scan, Error> {
        let body = self.search_body(self.window.start, "desc");
        match Scan::start(&mut self.client, &body).await {
            // A server may forbid regular expressions, with `search.allow_expensive_queries`.
            Err(Error::Status { status: 400, .. }) if !self.exclusions.queries.is_empty() => {
                self.exclusions = Exclusions::default();
                let body = self.search_body(self.window.start, "desc");
                Scan::start(&mut self.client, &body).await
            }
            result => result,
        }
    }

    fn describe_search(&self, total: u64) {
        let start = format_millis(self.window.start / 1000 * 1000);
        if self.selection.since.is_none() {
            (self.notify)(Notice::Warning(format!(
                "only one hour is read, from {start}: for more, use --since or a filter such as since:24h"
            )));
        }
        let terms = match self.exclusions.terms.join(" ").as_str() {
            "" => String::new(),
            terms => format!(" that may match `{terms}`"),
        };
        (self.notify)(Notice::Search(format!("documents in the time range{terms}: {total}")));
    }

    /// Reports the documents that no time range can select.
    async fn report_untimed(&mut self) {
        let mut excluded = self.exclusions.queries.clone();
        excluded.push(json!({"exists": {"field": self.time_field}}));
        let body = json!({"size": 0, "timeout": self.timeout(), "query": {"bool": {"must_not": excluded}}});
        let field = &self.time_field;
        let message = match scan::search(&mut self.client, &body).await.map(|page| page.total()) {
            Ok(Some(0)) => return,
            Ok(_) => format!("documents without `{field}` are not read: name other indices, or set `time-field`"),
            Err(error) => format!("cannot check for documents without `{field}`: {error}"),
        };
        (self.notify)(Notice::Omission(message));
    }

    /// Downloads the newest documents up to the limit. After the first page, a failure only ends the search early.
    async fn read_history(&mut self) -> Result<(), Error> {
        let limit = match (self.client.location.limit, self.mode) {
            (Some(0), _) => u64::MAX,
            (Some(limit), _) => limit,
            (None, ReadMode::Once) => DEFAULT_LIMIT,
            (None, ReadMode::Follow) => DEFAULT_FOLLOW_LIMIT,
        };
        let mut spool = PageSpool::new().map_err(Error::Spool)?;
        let mut scan = self.start_history().await?;
        let total = scan.remaining();
        self.describe_search(total);
        let mut history = HistoryProgress::default();
        let result = self.spool_history(&mut scan, &mut spool, limit, &mut history).await;
        scan.close(&mut self.client).await;
        let cause = match result {
            Err(error) if history.count == 0 => return Err(error),
            Err(error) => Some(error.to_string()),
            Ok(()) if history.count >= total => None,
            Ok(()) if history.count >= limit => Some("narrow the range or the filter, or raise `limit`".to_owned()),
            Ok(()) if spool.bytes() >= MAX_SPOOL_BYTES => Some("the limit is 4 GiB".to_owned()),
            // The response was partial, which has been reported.
            Ok(()) => None,
        };
        if let Some(cause) = cause {
            let (count, oldest) = (history.count, format_millis(history.oldest));
            (self.notify)(Notice::Omission(format!(
                "only the newest {count} of {total} documents were read, back to {oldest}: {cause}"
            )));
            // Polls must not return the documents that were cut off.
            self.window.start_at(history.oldest + 1);
        }
        self.report_untimed().await;
        self.has_read_history = true;
        self.history = Some(spool);
        Ok(())
    }

    async fn spool_history(
        &mut self,
        scan: &mut Scan,
        spool: &mut PageSpool,
        limit: u64,
        history: &mut HistoryProgress,
    ) -> Result<(), Error> {
        let mut is_partial = false;
        while history.count < limit
            && spool.bytes() < MAX_SPOOL_BYTES
            && let Some(page) = scan.next_page(&mut self.client).await?
        {
            is_partial |= self.check_partial(&page);
            let wanted = usize::try_from(limit - history.count).unwrap_or(usize::MAX);
            let hits = &page.hits()[..page.hits().len().min(wanted)];
            spool
                .push(&self.write_lines(hits.iter().rev())?)
                .map_err(Error::Spool)?;
            history.count += hits.len() as u64;
            history.oldest = hits.last().map_or(history.oldest, Hit::millis);
            if self.mode == ReadMode::Follow {
                for hit in hits {
                    self.window.insert(hit);
                }
                self.window.advance(self.lateness(is_partial), i64::MAX);
            }
        }
        Ok(())
    }

    /// Returns the time of the oldest document in the window that has not been written. Only IDs are transferred.
    async fn find_new(&mut self, scan: &mut Scan) -> Result<Option<i64>, Error> {
        while let Some(page) = scan.next_page(&mut self.client).await? {
            // The documents of the failed shards may be anywhere in the window.
            if self.check_partial(&page) {
                return Ok(Some(self.window.start));
            }
            if let Some(hit) = page.hits().iter().find(|hit| !self.window.written.contains(&hit.key())) {
                return Ok(Some(hit.millis()));
            }
        }
        Ok(None)
    }

    /// Writes the new documents of a search, and returns why it is partial if it is.
    async fn write_new(&mut self, scan: &mut Scan) -> Result<Option<String>, Error> {
        let mut partial_reason = None;
        while let Some(page) = scan.next_page(&mut self.client).await? {
            if self.check_partial(&page) {
                partial_reason = page.partial_reason();
            }
            let new = Vec::from_iter(page.hits().iter().filter(|hit| self.window.insert(hit)));
            let lines = self.write_lines(new.into_iter())?;
            self.out.write_all(&lines).map_err(Error::Output)?;
            if let Some(last) = page.hits().last() {
                self.window
                    .advance(self.lateness(partial_reason.is_some()), last.millis());
            }
        }
        Ok(partial_reason)
    }

    /// Writes the documents that have arrived in the window, and returns the state to show.
    pub(crate) async fn poll(&mut self) -> Result<FollowState, Error> {
        let mut listing = self.search_body(self.window.start, "asc");
        listing["_source"] = false.into();
        let mut scan = Scan::start_short(&mut self.client, &listing).await?;
        let first_new = self.find_new(&mut scan).await;
        scan.close(&mut self.client).await;
        let Some(start) = first_new? else {
            return Ok(FollowState::Following);
        };
        let body = self.search_body(start, "asc");
        let mut scan = Scan::start_short(&mut self.client, &body).await?;
        let partial_reason = self.write_new(&mut scan).await;
        scan.close(&mut self.client).await;
        Ok(partial_reason?.map_or(FollowState::Following, FollowState::Waiting))
    }

    /// Downloads the present documents without writing them, so that a caller can fail before it has any output.
    /// Otherwise the first read does so.
    pub async fn download(&mut self) -> Result<(), Error> {
        if self.time_field.is_empty() {
            self.connect().await?;
        }
        if !self.has_read_history {
            self.read_history().await?;
        }
        Ok(())
    }

    /// Writes the present documents, unless an earlier call has.
    pub(crate) async fn write_history(&mut self) -> Result<(), Error> {
        self.download().await?;
        let history = self.history.take();
        history.map_or(Ok(()), |history| history.write_reversed(&mut self.out))
    }

    async fn run(&mut self, status: &FollowStatus) -> Result<(), Error> {
        self.write_history().await?;
        while self.mode == ReadMode::Follow {
            let started = Instant::now();
            status.set(self.poll().await?);
            self.polls += 1;
            tokio::time::sleep(POLL_INTERVAL.max(started.elapsed() * PAUSE_FACTOR)).await;
        }
        Ok(())
    }
}

/// The part of the present documents that has been read.
#[derive(Default)]
struct HistoryProgress {
    count: u64,
    /// The time of the last one, in milliseconds since 1970.
    oldest: i64,
}

impl LogSource for StoreReader {
    type Error = Error;

    async fn read(&mut self, status: &FollowStatus) -> Result<ReadEnd, Error> {
        match self.run(status).await {
            Err(Error::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(ReadEnd::Finished),
            result => result.map(|()| ReadEnd::Finished),
        }
    }

    fn progress(&self) -> u64 {
        self.polls
    }

    fn retry(&self, error: &Error) -> Retry {
        match error {
            _ if self.mode == ReadMode::Once => Retry::Never,
            Error::Spool(_) | Error::Output(_) => Retry::Never,
            Error::Unauthorized | Error::Status { status: 403, .. } if self.has_read_history => LOGIN_RETRY,
            // The location has worked, so the failure is not a typing error.
            _ if self.has_read_history => Retry::Backoff,
            Error::Timeout(_) => Retry::Backoff,
            Error::Connect(cause) => Retry::when(cause.kind() == io::ErrorKind::ConnectionRefused),
            Error::Status { status, .. } => Retry::from_response(*status, None),
            _ => Retry::Never,
        }
    }
}
