//! Reads the newest documents of a selection, and then follows it.

use std::{
    collections::BTreeSet,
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
use serde_json::json;

use crate::{
    Client, Error, Selection, Tail,
    history::History,
    hit::{Hit, HitKey, format_millis},
    mapping::{Exclusions, Mappings},
    scan::Scan,
    search::{self, Order, Search},
    spool::PageSpool,
    time_field::TimeField,
};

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
pub enum ReadMode {
    /// The present documents. The first failure ends the read.
    Once,
    /// The present documents and then new ones, across outages.
    Follow,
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
    time_field: TimeField,
    exclusions: Exclusions,
    tail: Option<Tail>,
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
            time_field: TimeField::default(),
            exclusions: Exclusions::default(),
            tail: None,
            window,
            converter: RecordConverter::default(),
            history: None,
            has_read_history: false,
            has_reported_partial: false,
            polls: 0,
        }
    }

    /// Lets the download stop once it has the last matches.
    pub fn set_tail(&mut self, tail: Tail) {
        self.tail = Some(tail);
    }

    /// Checks the login and the indices, and finds their time field.
    async fn connect(&mut self) -> Result<(), Error> {
        self.time_field = TimeField::find(&mut self.client).await?;
        for problem in &self.time_field.problems {
            (self.notify)(Notice::Omission(format!(
                "{problem}, whose documents are not read: name other indices, or set `time-field`"
            )));
        }
        if !self.selection.conditions.is_empty() {
            let path = format!("{}/_mapping", self.client.location.index);
            // Without permission to read the mappings, all terms are applied locally.
            if let Ok(mappings) = self.client.send::<Mappings>(Method::GET, &path, None).await {
                self.exclusions = Exclusions::new(&self.selection.conditions, &mappings);
            }
        }
        Ok(())
    }

    /// Returns a search for the documents from `start` on.
    fn search(&self, start: i64, order: Order) -> Search {
        Search {
            time_field: self.time_field.clone(),
            start,
            end: self.selection.until.map(|until| to_millis(until) + 1),
            required: Vec::new(),
            excluded: self.exclusions.queries.clone(),
            order,
            has_source: true,
        }
    }

    fn write_lines<'a>(&mut self, hits: impl Iterator<Item = &'a Hit>) -> Result<Vec<u8>, Error> {
        let mut lines = Vec::new();
        for hit in hits {
            hit.write_line(&self.time_field.name, &mut self.converter, &mut lines)
                .map_err(|_| Error::InvalidResponse)?;
        }
        Ok(lines)
    }

    /// Reports the first partial response, and returns whether this is one.
    fn check_partial(&mut self, reason: Option<&str>) -> bool {
        let Some(reason) = reason else {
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

    /// Starts the searches for the present documents.
    async fn start_history(&mut self) -> Result<History, Error> {
        let limit = match (self.client.location.limit, self.mode) {
            (Some(0), _) => u64::MAX,
            (Some(limit), _) => limit,
            (None, ReadMode::Once) => DEFAULT_LIMIT,
            (None, ReadMode::Follow) => DEFAULT_FOLLOW_LIMIT,
        };
        loop {
            let search = self.search(self.window.start, Order::NewestFirst);
            match History::start(&mut self.client, &search, &self.selection.likely, limit).await {
                // A server may forbid regular expressions, with `search.allow_expensive_queries`.
                Err(Error::Status { status: 400, .. }) if !search.excluded.is_empty() => {
                    self.exclusions = Exclusions::default();
                }
                result => {
                    let mut history = result?;
                    history
                        .add_examples(&mut self.client, &search, &self.selection.fields)
                        .await;
                    return Ok(history);
                }
            }
        }
    }

    fn describe_search(&self, history: &History) {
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
        let examples = match history.examples {
            0 => String::new(),
            count => format!("; of the others, only a sample of {count} was read"),
        };
        let total = history.total;
        (self.notify)(Notice::Search(format!(
            "documents in the time range{terms}: {total}{examples}"
        )));
    }

    /// Reports the documents that no time range can select.
    async fn report_untimed(&mut self) {
        let mut excluded = self.exclusions.queries.clone();
        let field = &self.time_field.name;
        excluded.push(json!({"exists": {"field": field}}));
        excluded.extend(self.time_field.unread_query());
        let body = json!({"size": 0, "query": {"bool": {"must_not": excluded}}});
        let message = match search::send(&mut self.client, "", body).await.map(|page| page.total()) {
            Ok(Some(0)) => return,
            Ok(_) => format!("documents without `{field}` are not read: name other indices, or set `time-field`"),
            Err(error) => format!("cannot check for documents without `{field}`: {error}"),
        };
        (self.notify)(Notice::Omission(message));
    }

    /// Downloads the newest documents up to the limit. After the first page, a failure only ends the search early.
    async fn read_history(&mut self) -> Result<(), Error> {
        let mut spool = PageSpool::new().map_err(Error::Spool)?;
        let mut history = self.start_history().await?;
        self.describe_search(&history);
        let result = self.spool_history(&mut history, &mut spool).await;
        history.close(&mut self.client).await;
        let stop_cause = match result {
            Err(error) if spool.bytes() == 0 => return Err(error),
            Err(error) => Some(error.to_string()),
            Ok(()) => (spool.bytes() >= MAX_SPOOL_BYTES).then(|| "the limit is 4 GiB".to_owned()),
        };
        self.check_partial(history.partial_reason.as_deref());
        let tail = self.tail.take();
        for gap in history.gaps(stop_cause.as_deref()) {
            if tail.as_ref().is_none_or(|tail| tail.needs(gap.newest)) {
                (self.notify)(Notice::Omission(gap.message));
            }
            // Polls must not return the documents that were cut off.
            self.window.start_at(gap.newest.saturating_add(1));
        }
        self.report_untimed().await;
        self.has_read_history = true;
        self.history = Some(spool);
        Ok(())
    }

    async fn spool_history(&mut self, history: &mut History, spool: &mut PageSpool) -> Result<(), Error> {
        while spool.bytes() < MAX_SPOOL_BYTES {
            let hits = history.next_batch(&mut self.client).await;
            let Some(oldest) = hits.last().map(Hit::millis) else {
                break;
            };
            let lines = self.write_lines(hits.iter().rev())?;
            spool.push(&lines).map_err(Error::Spool)?;
            if self.mode == ReadMode::Follow {
                for hit in &hits {
                    self.window.insert(hit);
                }
                self.window
                    .advance(self.lateness(history.partial_reason.is_some()), i64::MAX);
            }
            if let Some(tail) = &mut self.tail {
                tail.add(lines, hits.len() as u64, oldest);
                // A poll would take the unread documents of its window for new ones.
                let is_in_window = self.mode == ReadMode::Follow && oldest >= self.window.start;
                if tail.is_satisfied() && !is_in_window {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the time of the oldest document in the window that has not been written. Only IDs are transferred.
    async fn find_new(&mut self, scan: &mut Scan) -> Result<Option<i64>, Error> {
        while let Some(page) = scan.next_page(&mut self.client).await? {
            // The documents of the failed shards may be anywhere in the window.
            if self.check_partial(page.partial_reason.as_deref()) {
                return Ok(Some(self.window.start));
            }
            if let Some(hit) = page.hits.iter().find(|hit| !self.window.written.contains(&hit.key())) {
                return Ok(Some(hit.millis()));
            }
        }
        Ok(None)
    }

    /// Writes the new documents of a search, and returns why it is partial if it is.
    async fn write_new(&mut self, scan: &mut Scan) -> Result<Option<String>, Error> {
        let mut partial_reason = None;
        while let Some(page) = scan.next_page(&mut self.client).await? {
            if self.check_partial(page.partial_reason.as_deref()) {
                partial_reason = page.partial_reason;
            }
            let new = Vec::from_iter(page.hits.iter().filter(|hit| self.window.insert(hit)));
            let lines = self.write_lines(new.into_iter())?;
            self.out.write_all(&lines).map_err(Error::Output)?;
            if let Some(last) = page.hits.last() {
                self.window
                    .advance(self.lateness(partial_reason.is_some()), last.millis());
            }
        }
        Ok(partial_reason)
    }

    /// Writes the documents that have arrived in the window, and returns the state to show.
    pub(crate) async fn poll(&mut self) -> Result<FollowState, Error> {
        let mut listing = self.search(self.window.start, Order::OldestFirst);
        listing.has_source = false;
        let mut scan = Scan::start(&mut self.client, listing).await?;
        let first_new = self.find_new(&mut scan).await;
        scan.close(&mut self.client).await;
        let Some(start) = first_new? else {
            return Ok(FollowState::Following);
        };
        let search = self.search(start, Order::OldestFirst);
        let mut scan = Scan::start(&mut self.client, search).await?;
        let partial_reason = self.write_new(&mut scan).await;
        scan.close(&mut self.client).await;
        Ok(partial_reason?.map_or(FollowState::Following, FollowState::Waiting))
    }

    /// Downloads the present documents without writing them, so that a caller can fail before it has any output.
    /// Otherwise the first read does so.
    pub async fn download(&mut self) -> Result<(), Error> {
        if self.time_field.name.is_empty() {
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
