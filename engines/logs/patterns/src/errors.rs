//! Counts the errors of a log view: exceptions by their group, and other errors by their pattern.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use qd_catalog::{Catalog, Exception, ExceptionGroupId, Tag};
use qd_core::{Severity, Timestamp};
use qd_logs_view::{Entry, EntryRows, OpenTraces, Row};

use crate::{
    PatternSummary, Report,
    counter::Counts,
    exception::{find_exception, may_have_exception},
    filter::EXCEPTION_FIELD,
    report::Periods,
    timeline::Timeline,
};

/// The number of groups of exceptions that an [`ErrorCounter`] stores.
pub const MAX_EXCEPTIONS: usize = 2000;
const MAX_EXAMPLE_BYTES: usize = 8 << 10;
/// Further rows of an entry are not stored. The parser reads 1 MiB of its text, without the wrappers.
const MAX_ENTRY_BYTES: usize = 4 << 20;
const MAX_DEPLOYMENT_BYTES: usize = 200;
/// One of these is in each line that announces a deployment. They spare the catalogue most lines.
const DEPLOYMENT_HINTS: [&str; 4] = ["eploy", "elease ", "ollback to ", " back to "];

/// An entry that announces a deployment.
#[derive(Debug, Clone)]
pub struct Deployment {
    /// Its time.
    pub time: Timestamp,
    /// The start of its message. It may contain control characters.
    pub message: String,
}

/// The entries of one group of exceptions.
#[derive(Debug, Clone)]
struct ExceptionSeries {
    /// The first one that was read.
    exception: Arc<Exception>,
    example: String,
    count: u64,
    level: Option<Severity>,
    timeline: Timeline,
}

#[derive(Debug, Clone, Default)]
struct ErrorCounts {
    exceptions: BTreeMap<ExceptionGroupId, ExceptionSeries>,
    /// The entries whose exception came after the limit was reached.
    ungrouped: u64,
    without_trace: Counts,
    deployment: Option<Deployment>,
}

/// Counts exceptions and other errors by group and time, in bounded memory.
#[derive(Debug, Default)]
pub struct ErrorCounter {
    counts: ErrorCounts,
    /// The times of the first and last entry of any level, so that a log's only errors can be new.
    span: Option<(Timestamp, Timestamp)>,
    /// The last entry, which further rows may continue, and their size.
    pending: Option<EntryRows>,
    pending_bytes: usize,
    /// The entries that wait for the rest of a trace, which another writer has interrupted.
    open_traces: OpenTraces<EntryRows>,
}

impl ErrorCounter {
    /// Counts a row. Add every row of the view, in order.
    pub fn add(&mut self, row: &Row) {
        if row.continues {
            self.pending_bytes += row.bytes().len() + size_of::<Row>();
            if let Some(entry) = self.pending.as_mut().filter(|_| self.pending_bytes < MAX_ENTRY_BYTES) {
                entry.push(row);
            }
            return;
        }
        if let Some(time) = row.time {
            let (first, last) = self.span.unwrap_or((time, time));
            self.span = Some((first.min(time), last.max(time)));
        }
        self.pending_bytes = 0;
        if let Some(entry) = self.pending.replace(EntryRows::new(row.clone())) {
            self.counts.add_deployment(&entry);
            self.counts.add_or_hold(&entry, &mut self.open_traces);
        }
    }

    /// Returns the counts with the last entry. That may still grow, so only a copy learns it.
    fn complete_counts(&self) -> ErrorCounts {
        let mut counts = self.counts.clone();
        let mut open_traces = self.open_traces.clone();
        if let Some(last) = &self.pending {
            counts.add_or_hold(last, &mut open_traces);
        }
        counts.add_traces(open_traces.finish());
        counts
    }

    /// Returns the latest entry that announces a deployment, such as `deploying v42`.
    pub fn last_deployment(&self) -> Option<Deployment> {
        let last = self.pending.as_ref().and_then(deployment);
        let all = self.counts.deployment.clone().into_iter().chain(last);
        all.max_by_key(|deployment| deployment.time)
    }

    /// Returns the groups so far, with their changes since a time. The default is that of
    /// [`PatternCounter::report`](crate::PatternCounter::report).
    pub fn report(&self, since: Option<Timestamp>) -> Report {
        let counts = self.complete_counts();
        let periods = self.span.map(|(start, end)| Periods::new(start, since, end));
        let mut report = counts.without_trace.report_in(periods);
        for pattern in &mut report.patterns {
            pattern.filter = format!("{} -{EXCEPTION_FIELD}:*", pattern.filter);
        }
        let exceptions = counts.exceptions.into_iter();
        report
            .patterns
            .extend(exceptions.map(|(id, series)| series.into_summary(id, periods)));
        report.patterns.sort_by_key(|group| Reverse(group.count));
        report.ungrouped += counts.ungrouped;
        report.entries = report.ungrouped + report.patterns.iter().map(|group| group.count).sum::<u64>();
        report
    }
}

/// Returns whether a message announces a deployment. A path or a value such as `user=deploy` does not.
fn is_deployment(entry: &Entry<'_>) -> bool {
    let words = entry.body().split(' ').filter(|word| !word.contains(['/', '=', '@']));
    let prose = Vec::from_iter(words).join(" ");
    let names_user = prose.contains("for deploy ") || prose.contains("user deploy");
    let has_hint = DEPLOYMENT_HINTS.iter().any(|hint| prose.contains(hint));
    has_hint && !names_user && Catalog::current().classify(None, None, &prose).has(Tag::Deployment)
}

fn deployment(rows: &EntryRows) -> Option<Deployment> {
    let first = rows.first();
    let time = first.time.filter(|_| first.level < Some(Severity::Error))?;
    let line = first.text();
    DEPLOYMENT_HINTS.iter().find(|hint| line.contains(**hint))?;
    rows.read("", |entry| {
        let body = entry.body();
        let message = body[..body.floor_char_boundary(MAX_DEPLOYMENT_BYTES)].to_owned();
        is_deployment(entry).then_some(Deployment { time, message })
    })
}

/// Returns an entry's lines. A long one keeps its start and its end, where the root cause may be.
fn example(text: &str) -> String {
    if text.len() <= MAX_EXAMPLE_BYTES {
        return text.to_owned();
    }
    let start = &text[..text.floor_char_boundary(MAX_EXAMPLE_BYTES / 2)];
    let end = &text[text.floor_char_boundary(text.len() - MAX_EXAMPLE_BYTES / 2)..];
    // Whole lines are kept where possible, so that a secret is not cut from the name by which it is recognised.
    let start = start.rsplit_once('\n').map_or(start, |(lines, _)| lines);
    let end = end.split_once('\n').map_or("", |(_, lines)| lines);
    format!("{start}\n...\n{end}")
}

impl ErrorCounts {
    fn add_deployment(&mut self, rows: &EntryRows) {
        if let Some(found) = deployment(rows)
            && self.deployment.as_ref().is_none_or(|known| known.time <= found.time)
        {
            self.deployment = Some(found);
        }
    }

    fn add_or_hold(&mut self, rows: &EntryRows, open_traces: &mut OpenTraces<EntryRows>) {
        let first = rows.first();
        let is_routine = rows.rows().nth(1).is_none() && first.level < Some(Severity::Warn);
        let may_be_part = !is_routine || !open_traces.is_empty() || OpenTraces::<EntryRows>::may_start(first.bytes());
        let is_held = may_be_part && rows.read("", |entry| open_traces.push(first.pos.source, entry, || rows.clone()));
        self.add_traces(open_traces.take_complete());
        if !is_held {
            self.add(rows);
        }
    }

    fn add_traces(&mut self, traces: impl Iterator<Item = Vec<EntryRows>>) {
        traces
            .filter_map(EntryRows::from_parts)
            .for_each(|rows| self.add(&rows));
    }

    fn add(&mut self, rows: &EntryRows) {
        let first = rows.first();
        if rows.rows().nth(1).is_none() && !may_have_exception(&first.text(), first.level) {
            return;
        }
        rows.read("", |entry| match find_exception(entry) {
            Some(exception) => self.add_exception(exception, entry),
            None if first.level >= Some(Severity::Error) => self.without_trace.add_parsed(entry, first),
            None => {}
        });
    }

    fn add_exception(&mut self, exception: Exception, entry: &Entry<'_>) {
        let id = exception.group();
        if self.exceptions.len() >= MAX_EXCEPTIONS && !self.exceptions.contains_key(&id) {
            self.ungrouped += entry.message_count();
            return;
        }
        let series = self.exceptions.entry(id).or_insert_with(|| ExceptionSeries {
            exception: Arc::new(exception),
            example: example(entry.text()),
            count: 0,
            level: None,
            timeline: Timeline::default(),
        });
        series.count += entry.message_count();
        series.level = series.level.max(entry.level());
        if let Some(time) = entry.time() {
            series.timeline.add(time.0, entry.message_count());
        }
    }
}

impl ExceptionSeries {
    fn into_summary(self, id: ExceptionGroupId, periods: Option<Periods>) -> PatternSummary {
        let count = |range| self.timeline.count(&range);
        let first = self.timeline.first().map(Timestamp);
        let trend = periods.into_iter().flat_map(Periods::bars).map(count).collect();
        let change = periods
            .zip(first)
            .and_then(|(periods, first)| periods.change(first, count));
        PatternSummary {
            template: self.exception.to_string(),
            filter: format!("{EXCEPTION_FIELD}:{id}"),
            count: self.count,
            level: self.level,
            first,
            last: self.timeline.last().map(Timestamp),
            trend,
            change,
            example: self.example,
            exception: Some(self.exception),
        }
    }
}
