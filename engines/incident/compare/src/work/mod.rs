//! Turns the entries of a log into the work, exceptions and versions of a history.

mod exception;
mod job;
#[cfg(test)]
mod tests;
mod version;

use std::{collections::VecDeque, time::Duration};

use qd_catalog::Program;
use qd_core::Unit;
use qd_history::{Outcome, Second, Series, ServiceHistory, Source, SourceKind, Work};
use qd_logs_entry::{Entry, ScannedEntry, fold_ids};
use qd_service_logs::{RequestOutcome, is_health_check, method_and_target};

use self::version::VersionTracker;

/// The two entries of one request are at most this far apart, in seconds and in other requests.
const MAX_TWIN_SECONDS: i64 = 1;
const MAX_UNPAIRED: usize = 64;
/// The most that a histogram holds. A larger number, such as 20 s in nanoseconds, counts as this.
const MAX_UNITLESS_DURATION: Duration = Duration::from_secs(u64::MAX / 1_000_000_000);

fn contains(text: &[u8], part: &str) -> bool {
    memchr::memmem::find(text, part.as_bytes()).is_some()
}

fn unitless_duration(entry: &Entry<'_>) -> Option<Duration> {
    let value = entry
        .value("duration")
        .filter(|value| value.unit() == Some(Unit::UnknownTime))?;
    Duration::try_from_secs_f64(value.text().parse().ok()?)
        .ok()
        .map(|number| number.min(MAX_UNITLESS_DURATION))
}

/// The kind of an entry that reports work. A server and its application each log a request in their own form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// A line of an access log, which has the protocol's version.
    Access,
    /// An application's line with a status.
    Response,
    /// An error that names a request, and has no status.
    Error,
    Job,
}

/// A request or job that one entry reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedWork {
    /// See [`Work::route`].
    pub route: String,
    /// The result.
    pub outcome: Outcome,
    /// The HTTP status.
    pub status: Option<u16>,
    /// The duration, if it is logged.
    pub duration: Option<Duration>,
    /// A logged duration whose unit is unknown, read as seconds.
    unitless_duration: Option<Duration>,
    form: Form,
}

impl LoggedWork {
    /// Returns the work of an entry in the log of `writer`. A WebSocket or a health check that succeeds is none.
    #[must_use]
    pub fn from_entry(entry: &ScannedEntry<'_>, writer: Option<&'static Program>) -> Option<Self> {
        match RequestOutcome::from_entry(entry) {
            Some(outcome) => Self::from_request(entry, outcome.status()),
            None => job::read(entry, writer),
        }
    }

    fn from_request(entry: &ScannedEntry<'_>, status: Option<u16>) -> Option<Self> {
        if status.is_some_and(|status| status < 200 || status < 400 && is_health_check(entry.raw())) {
            return None;
        }
        let ((method, target), duration) = entry.read(|entry| Some((method_and_target(entry)?, entry.duration())))?;
        Some(Self {
            route: format!("{method} {}", fold_ids(&target)),
            outcome: status.map_or(Outcome::Failed, Outcome::from_http_status),
            status,
            duration,
            // The other formats of access logs have a known unit, and are spared the second search.
            unitless_duration: (duration.is_none() && entry.raw().starts_with(b"{"))
                .then(|| entry.read(unitless_duration))
                .flatten(),
            form: match status {
                None => Form::Error,
                Some(_) if contains(entry.raw(), "HTTP/") => Form::Access,
                Some(_) => Form::Response,
            },
        })
    }

    /// Returns whether both can be the same request, as two loggers wrote it.
    fn is_twin_of(&self, other: &Self) -> bool {
        let has_other_form = self.form != other.form || self.duration.is_some() != other.duration.is_some();
        has_other_form && self.outcome == other.outcome && self.route == other.route
    }
}

/// The reader of one stream, such as a file or a service's lines in the journal. It takes entries in their order.
#[derive(Debug, Default)]
pub struct WorkReader {
    source: Source,
    writer: Option<&'static Program>,
    has_access_lines: bool,
    has_responses: bool,
    /// The latest requests that have been logged only once.
    unpaired: VecDeque<(Second, LoggedWork)>,
    versions: VersionTracker,
}

impl WorkReader {
    /// Creates a reader for a log that has the messages of `writer`.
    #[must_use]
    pub fn new(source: Source, writer: Option<&'static Program>) -> Self {
        Self {
            source,
            writer,
            has_access_lines: false,
            has_responses: false,
            unpaired: VecDeque::new(),
            versions: VersionTracker::default(),
        }
    }

    /// Returns the source under which it counts.
    #[must_use]
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// Adds an entry's request or job, its exception, and a change of the version that it logs.
    ///
    /// `weight` is the number of entries that it stands for, which is 1 unless the log is sampled. The caller
    /// [covers](Series::cover) the seconds that it has read. `history` may be a new one in each call.
    pub fn add(&mut self, history: &mut ServiceHistory, entry: &ScannedEntry<'_>, second: Second, weight: f64) {
        self.add_classified(
            history,
            entry,
            LoggedWork::from_entry(entry, self.writer),
            second,
            weight,
        );
    }

    /// Does the same as [`Self::add`] for an entry whose work the caller has read already.
    pub fn add_classified(
        &mut self,
        history: &mut ServiceHistory,
        entry: &ScannedEntry<'_>,
        work: Option<LoggedWork>,
        second: Second,
        weight: f64,
    ) {
        // A proxy's exceptions and version are not those of the service behind it.
        if self.source.kind != SourceKind::Proxy {
            if let Some(exception) = exception::read(entry, work.as_ref(), weight) {
                let series = history.series_mut(&self.source);
                series.interval_mut(second).add_exception(&exception);
            }
            if let Some(deploy) = self.versions.add(entry, second) {
                history.add_deploy(deploy);
            }
        }
        if let Some(work) = work {
            let weight = weight * entry.message_count() as f64;
            self.count(history.series_mut(&self.source), work, second, weight);
        }
    }

    /// Counts a request or job that stands for `weight` units, unless the stream has reported it in another form.
    pub fn count(&mut self, series: &mut Series, work: LoggedWork, second: Second, weight: f64) {
        self.has_access_lines |= work.form == Form::Access;
        self.has_responses |= work.status.is_some();
        // Failures alone give no share, and an access log has a line for each of them.
        if work.form == Form::Error && (self.has_access_lines || !self.has_responses) {
            return;
        }
        if let Some(number) = work.unitless_duration.filter(|_| work.outcome.is_served()) {
            let tally = series.interval_mut(second).route_mut(&work.route);
            tally.unitless_durations.add(number);
        }
        if let Some(twin) = self.take_twin(&work, second) {
            let is_timed = twin.duration.is_none() && matches!(work.outcome, Outcome::Succeeded | Outcome::Redirected);
            if let Some(duration) = work.duration.filter(|_| is_timed) {
                series
                    .interval_mut(second)
                    .route_mut(&work.route)
                    .durations
                    .add(duration);
            }
            return;
        }
        let status = work.status.map(|status| status.to_string());
        let counted = Work {
            route: &work.route,
            outcome: work.outcome,
            status: status.as_deref(),
            duration: work.duration,
            unseen: (weight - 1.0).max(0.0),
        };
        series.add(second, &counted);
        if work.form != Form::Job {
            self.unpaired.push_back((second, work));
        }
    }

    fn take_twin(&mut self, work: &LoggedWork, second: Second) -> Option<LoggedWork> {
        let is_old = |(logged, _): &(Second, LoggedWork)| (second - logged).abs() > MAX_TWIN_SECONDS;
        while self.unpaired.len() >= MAX_UNPAIRED || self.unpaired.front().is_some_and(is_old) {
            self.unpaired.pop_front();
        }
        let index = self.unpaired.iter().position(|(_, known)| known.is_twin_of(work))?;
        self.unpaired.remove(index).map(|(_, twin)| twin)
    }
}
