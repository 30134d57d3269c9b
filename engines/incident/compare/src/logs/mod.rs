//! The logs that show a service's work, and the reading of a period from them.

mod find;
mod syslog;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    io,
    ops::Range,
    time::{Duration, Instant},
};

use qd_catalog::Program;
use qd_history::{Comparison, Second, ServiceHistory, Source};
use qd_logs_entry::ScannedEntry;
use qd_logs_source::journal::is_denied;
use qd_service_logs::{Extent, JournalSelection, describe_error, read_journal_range, read_range};

use self::syslog::SyslogFilter;
pub use self::{
    find::{Machine, log_source},
    syslog::is_local_host,
};
use crate::{Addresses, Attribution, CommonFields, ProxyLog, WorkReader};

/// The time for reading one period. What does not fit is sampled.
const READ_TIME: Duration = Duration::from_secs(20);
/// Up to this share, requests without a known upstream are those of scanners and of other sites' front pages.
const MAX_UNNOTED_SHARE: f64 = 0.05;

pub(crate) fn deadline() -> Instant {
    Instant::now() + READ_TIME
}

#[derive(Debug, Clone)]
enum Location {
    File(String),
    Journal(JournalSelection),
}

/// One stream of entries.
#[derive(Debug, Clone)]
struct WorkLog {
    location: Location,
    /// The name for the user.
    label: String,
    source: Source,
    writer: Option<&'static Program>,
    /// Present if it is a proxy's log, of which only some entries are the service's.
    proxy: Option<ProxyLog>,
    /// Present if it is a file of syslog, of which only some entries are the writer's.
    syslog: Option<SyslogFilter>,
    /// Whether its latest entries may still be in the writer's memory.
    is_buffered: bool,
    /// The second from which an earlier read has found it complete.
    start: Option<Second>,
}

/// The outcome of one pass over a log.
#[derive(Debug, Default)]
struct Pass {
    extent: Extent,
    error: Option<io::Error>,
    /// The seconds with any entry.
    seconds: BTreeSet<Second>,
    own: u64,
    unattributed: u64,
}

impl WorkLog {
    /// Passes the service's entries in a period. Only those that pass `prefilter` are attributed.
    fn scan(
        &mut self,
        addresses: &Addresses,
        period: &Range<Second>,
        deadline: Instant,
        prefilter: &dyn Fn(&ScannedEntry<'_>) -> bool,
        each: &mut dyn FnMut(&ScannedEntry<'_>, Second),
    ) -> Pass {
        let mut pass = Pass::default();
        let proxy = &mut self.proxy;
        let syslog = &mut self.syslog;
        let mut take = |entry: &ScannedEntry<'_>, second: Second| {
            if !period.contains(&second) || !prefilter(entry) {
                return;
            }
            pass.seconds.insert(second);
            let is_foreign = syslog.as_mut().is_some_and(|filter| !filter.includes(entry));
            let attribution = match proxy {
                _ if is_foreign => Attribution::Other,
                Some(_) if entry.http_status().is_none() => Attribution::Other,
                Some(proxy) => addresses.attribute(&proxy.upstreams(entry)),
                None => Attribution::Own,
            };
            match attribution {
                Attribution::Own => {
                    pass.own += 1;
                    each(entry, second);
                }
                Attribution::Unknown => pass.unattributed += 1,
                Attribution::Other => {}
            }
        };
        let seconds = period.start..=period.end - 1;
        let (extent, result) = match &self.location {
            Location::File(path) => read_range(path, seconds, deadline, &mut take),
            Location::Journal(journal) => {
                let result = read_journal_range(seconds, &journal.matches, deadline, &mut |writer, entry, second| {
                    if journal.includes(writer) {
                        take(entry, second);
                    }
                });
                (result.as_ref().copied().unwrap_or_default(), result.map(drop))
            }
        };
        (pass.extent, pass.error) = (extent, result.err());
        pass
    }

    /// Returns the parts of a period for which the log has all entries.
    fn vouched(&mut self, period: &Range<Second>, pass: &Pass) -> Vec<Range<Second>> {
        if pass.extent.is_sampled || pass.error.is_some() {
            return pass.seconds.iter().map(|second| *second..second + 1).collect();
        }
        self.start = self.start.into_iter().chain(pass.extent.start).min();
        let last = pass.seconds.last().copied().unwrap_or(period.start);
        let end = if self.is_buffered { last } else { period.end };
        Vec::from_iter(self.start.map(|start| start.max(period.start)..end))
    }

    /// Returns a sentence on what a pass has missed.
    fn note(&self, pass: &Pass) -> Option<String> {
        let label = &self.label;
        // journalctl may also succeed with only the user's own entries.
        if matches!(self.location, Location::Journal(_)) && is_denied(&qd_inspect::path("/")) {
            let cause = describe_error(&io::ErrorKind::PermissionDenied.into());
            Some(format!("Cannot read the journal: {cause}."))
        } else if let Some(error) = pass
            .error
            .as_ref()
            .filter(|error| error.kind() != io::ErrorKind::InvalidInput)
        {
            Some(format!("Cannot read {label}: {}.", describe_error(error)))
        } else if pass.unattributed as f64 > MAX_UNNOTED_SHARE * pass.own as f64 {
            Some(format!(
                "Requests in {label} that may be another service's were left out. Log the upstream's address \
                 (nginx: upstream_addr=$upstream_addr), or give the site its own log."
            ))
        } else if pass.extent.is_sampled && pass.error.is_none() {
            Some(format!("For lack of time, only a sample of {label} was read."))
        } else if pass.extent.start.is_none() && pass.own > 0 {
            Some(format!("The entries of {label} have no times, so they were left out."))
        } else if self.is_buffered && pass.seconds.is_empty() {
            Some(format!("{label} is buffered, and has no entries for that time yet."))
        } else {
            None
        }
    }
}

/// The logs that show a service's work: its own, and those of the proxies in front of it.
#[derive(Debug, Clone, Default)]
pub struct WorkLogs {
    logs: Vec<WorkLog>,
    addresses: Addresses,
    notes: BTreeSet<String>,
}

impl WorkLogs {
    /// Returns a sentence on where no work was found.
    pub(crate) fn describe_search(&self, service: &str) -> String {
        let labels = Vec::from_iter(self.logs.iter().map(|log| log.label.as_str()));
        match &labels[..] {
            [] => format!("No log of {service}, or of a proxy in front of it, was found."),
            _ => format!("Requests and jobs were looked for in {}.", labels.join(", ")),
        }
    }

    /// Returns whether the service listens, or is configured to.
    pub(crate) fn is_of_server(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Returns a sentence for each log that the search or a read has missed, wholly or in part.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        self.notes.iter().map(String::as_str)
    }

    /// Reads a period, in rotated files too. What does not fit before the deadline is sampled.
    ///
    /// To follow the logs, read the period again as it grows. That also finds the entries that are written late, as
    /// those of slow requests and of buffered logs are.
    pub fn read(&mut self, period: Range<Second>, deadline: Instant) -> ServiceHistory {
        let mut history = ServiceHistory::default();
        if period.is_empty() {
            return history;
        }
        for log in &mut self.logs {
            let mut own = ServiceHistory::default();
            let mut reader = WorkReader::new(log.source.clone(), log.writer);
            // Most logs are short, so each may take half of the time that is left.
            let share = Instant::now() + deadline.saturating_duration_since(Instant::now()) / 2;
            let pass = log.scan(&self.addresses, &period, share, &|_| true, &mut |entry, second| {
                reader.add(&mut own, entry, second, 1.0);
            });
            let vouched = log.vouched(&period, &pass);
            let end = vouched.last().map_or(period.start, |last| last.end);
            (vouched.into_iter()).for_each(|seconds| own.series_mut(&log.source).cover(seconds));
            history.merge(&own.slice(period.start..end));
            self.notes.extend(log.note(&pass));
        }
        history
    }

    /// Returns a sentence on what the bad requests of a comparison have in common, given its later period.
    pub(crate) fn find_common(&mut self, comparison: &Comparison, period: &Range<Second>) -> Option<String> {
        let mut common = CommonFields::new(comparison)?;
        let source = common.source.clone();
        let prefilter = common.prefilter();
        let deadline = deadline();
        for log in self.logs.iter_mut().filter(|log| log.source == source) {
            let writer = log.writer;
            log.scan(&self.addresses, period, deadline, &prefilter, &mut |entry, _| {
                common.add(entry, writer)
            });
        }
        common.sentence()
    }
}
