//! Measures the rates of entries and errors in logs. It works only while [`LogMonitor::refresh`] runs.

mod file;
mod journal;
mod tally;

use std::{
    collections::HashMap,
    io,
    path::Path,
    time::{Duration, Instant},
};

use qd_catalog::{Catalog, Program};
use qd_core::{Clock, RealClock, Timestamp};

pub use self::tally::{EntrySummary, Rate};
use self::{
    file::FileMeter,
    journal::JournalMeter,
    tally::{HISTORY_MINUTES, MINUTE, Tally},
};
use crate::{JOURNAL, describe_error, formats, most_specific, program_of_log, report::is_error};

/// A container's last lines are fetched anew each time, so it is read less often than a file.
const CONTAINER_INTERVAL: Duration = Duration::from_secs(15);
const MAX_CONTAINER_LINES: u64 = 1000;

/// The measurements of all logs of one service.
#[derive(Debug, Clone, Default)]
pub struct LogActivity {
    /// The rate of each of the last ten minutes, the current one last. It is `None` where it is unknown.
    pub history: Vec<Option<Rate>>,
    /// The latest error that was read.
    pub last_error: Option<EntrySummary>,
    /// The oldest first.
    pub last_entries: Vec<EntrySummary>,
    /// Why one of the logs cannot be read.
    pub problem: Option<String>,
}

impl LogActivity {
    /// Returns the rate of the current minute.
    #[must_use]
    pub fn rate(&self) -> Option<Rate> {
        *self.history.last()?
    }

    /// Returns whether the last minute has errors or, while its rate is unknown, the last entries have.
    #[must_use]
    pub fn has_errors(&self, now: Timestamp) -> bool {
        let is_recent_error =
            |entry: &EntrySummary| entry.is_error && entry.time.is_none_or(|time| now.since(time) < MINUTE);
        match self.rate() {
            Some(rate) => rate.errors > 0.0,
            None => self.last_entries.iter().any(is_recent_error),
        }
    }

    /// Returns the known errors of the whole history.
    #[must_use]
    pub fn recent_errors(&self) -> f64 {
        self.history.iter().flatten().map(|rate| rate.errors).sum()
    }
}

#[derive(Debug, Default)]
struct LogState {
    program: Option<&'static Program>,
    meter: FileMeter,
    read_at: Option<Instant>,
    problem: Option<String>,
}

/// The rates of a set of logs. A location is an absolute path, `journal://UNIT`, or the URL of a container.
#[derive(Debug, Default)]
pub struct LogMonitor {
    journal: JournalMeter,
    journal_problem: Option<String>,
    /// The files and containers, by location.
    logs: HashMap<String, LogState>,
}

fn measure_container(location: &str, text: &[u8], program: Option<&'static Program>) -> Tally {
    let now = RealClock::new().now().wall;
    let mut tally = Tally::default();
    formats::scanner(location, text, now).scan(text, &mut |entry| {
        tally.add(entry, is_error(entry, program), entry.time(), 1.0);
        tally.store(entry, is_error(entry, program));
    });
    if text.split(|byte| *byte == b'\n').count() as u64 > MAX_CONTAINER_LINES {
        tally.covered_from = tally.first_time().unwrap_or(now);
    }
    tally.advance(now);
    tally
}

impl LogMonitor {
    /// Sets the logs to measure. Each item has the names of a service, which lead to its program, and its locations.
    pub fn set_services<'a>(&mut self, services: impl IntoIterator<Item = (Vec<&'a str>, &'a [String])>) {
        let catalog = Catalog::load();
        let mut known = std::mem::take(&mut self.logs);
        for (names, locations) in services {
            let named = most_specific(names.into_iter().filter_map(|name| catalog.by_name(name)));
            for location in locations.iter().filter(|location| !location.starts_with(JOURNAL)) {
                let log = self.logs.entry(location.clone());
                let log = log.or_insert_with(|| known.remove(location).unwrap_or_default());
                log.program = most_specific(program_of_log(location, None).into_iter().chain(named));
            }
        }
    }

    /// Reads the journal of the machine whose root directory is `root`.
    pub fn refresh_journal(&mut self, root: &Path) {
        let result = self.journal.read(root, RealClock::new().now().wall);
        self.journal_problem = result.err().as_ref().map(describe_error);
    }

    /// Reads the files and containers. Those that do not fit into `budget` come first in the next call.
    ///
    /// `read_container` returns the last N lines at a URL, in the CRI format.
    pub fn refresh(&mut self, budget: Duration, read_container: &dyn Fn(&str, u64) -> io::Result<Vec<u8>>) {
        let started = Instant::now();
        let mut logs = Vec::from_iter(&mut self.logs);
        logs.sort_by_key(|(_, log)| log.read_at);
        for (location, log) in logs.into_iter().take_while(|_| started.elapsed() < budget) {
            let result = if location.starts_with('/') {
                log.meter
                    .read(Path::new(location), log.program, RealClock::new().now().wall)
            } else if log.read_at.is_some_and(|at| at.elapsed() < CONTAINER_INTERVAL) {
                continue;
            } else {
                let text = read_container(location, MAX_CONTAINER_LINES);
                text.map(|text| log.meter.tally = measure_container(location, &text, log.program))
            };
            log.read_at = Some(Instant::now());
            log.problem = result.err().as_ref().map(describe_error);
        }
    }

    /// Returns the sum of these logs. A service is listed without any only if its logs are hidden.
    #[must_use]
    pub fn activity(&self, locations: &[String]) -> LogActivity {
        let denied = || describe_error(&io::ErrorKind::PermissionDenied.into());
        let mut problem = locations.is_empty().then(denied);
        let mut tallies = Vec::new();
        for location in locations {
            let (tally, own) = match self.logs.get(location) {
                Some(log) => (log.meter.tally.clone(), &log.problem),
                None => (
                    self.journal.tally(location.trim_start_matches(JOURNAL)),
                    &self.journal_problem,
                ),
            };
            tallies.extend(own.is_none().then_some(tally));
            problem = problem.or_else(|| own.clone());
        }
        let now = RealClock::new().now().wall;
        let rate = |age| {
            let current = |tally: &Tally| tally.rate(age).filter(|_| now.since(tally.covered_to) < 2 * MINUTE);
            let rates = Vec::from_iter(tallies.iter().map(current));
            let sum = rates.iter().flatten().copied().fold(Rate::default(), Rate::plus);
            // Errors in one log count even if another is unknown, but their absence does not.
            let is_complete = problem.is_none() && !rates.contains(&None);
            (is_complete || sum.errors > 0.0).then_some(Rate {
                is_estimate: sum.is_estimate || !is_complete,
                ..sum
            })
        };
        let mut last_entries = Vec::from_iter(tallies.iter().flat_map(|tally| &tally.last_entries).cloned());
        if tallies.len() > 1 {
            last_entries.sort_by_key(|entry| entry.time);
        }
        let errors = tallies.iter().filter_map(|tally| tally.last_error.clone());
        LogActivity {
            history: (0..HISTORY_MINUTES).rev().map(rate).collect(),
            last_error: errors.max_by_key(|error| error.time),
            last_entries,
            problem,
        }
    }
}
