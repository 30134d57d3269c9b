//! Runs a query on logs. qd runs the same code on the text of a host that has no collector.

mod entries;
mod filters;
mod follow;
mod resume;
mod services;
mod sources;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    io::{self, Cursor},
};

use entries::{Newest, parse_entry};
pub use filters::{Filters, schema};
use follow::Follower;
use jiff::tz::TimeZone;
use qd_core::Timestamp;
use qd_logs_patterns::PatternCounter;
use qd_logs_stats::{Stats, StatsQuery};
pub use qd_logs_view::MAX_GROUPS;
use qd_logs_view::{Aggregate, EntryJoiner, EntryRows, Options, Row, SourceRule, View};
use qd_redact::Redactor;
pub use resume::gap_note;
pub use services::SERVICE;
use sources::Sources;
pub use sources::{
    DEFAULT_FILES, JOURNAL, JOURNAL_COPIES, JOURNAL_FILES, JOURNAL_PERIOD, JOURNAL_WARNING, ROTATED_SUFFIX,
    is_compressed, is_text, report_denied,
};

use crate::protocol::{LogGroup, LogOutput, LogQuery, LogSummary, MAX_TEXT_BYTES, Message, clip};

/// The longest value or pattern of a group, in bytes.
const MAX_VALUE_BYTES: usize = 4 << 10;
/// The memory for the groups of the statistics that are sent, and the size of one message's part, in bytes.
const MAX_STATS_WEIGHT: usize = 16 << 20;
const STATS_CHUNK_BYTES: usize = 32 << 10;
/// The most omissions, and the most warnings, in a summary.
pub const MAX_NOTES: usize = 20;

/// The failure of a query.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A filter cannot be used.
    #[error("invalid filter: {0}")]
    Filter(String),
    /// The query cannot be run on redacted lines.
    #[error("cannot redact the logs: {0}")]
    Redaction(String),
    /// A log cannot be read.
    #[error(transparent)]
    Read(#[from] qd_logs_view::Error),
    /// The results cannot be sent.
    #[error("cannot send the results: {0}")]
    Send(#[from] io::Error),
}

/// The receiver of a query's results.
pub trait Sink {
    /// Sends or buffers a message.
    fn send(&mut self, message: Message) -> io::Result<()>;

    /// Sends what is buffered.
    fn flush(&mut self) -> io::Result<()>;
}

impl Sink for Vec<Message> {
    fn send(&mut self, message: Message) -> io::Result<()> {
        self.push(message);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn open(view: &View, sources: &Sources, journal_start: Timestamp, omissions: &mut Vec<String>) {
    let files = sources.files.iter().map(|path| view.add_path(path).err());
    let journals = sources
        .units
        .iter()
        .map(|unit| view.add_journal(unit, journal_start).err());
    omissions.extend(files.chain(journals).flatten().map(|error| error.to_string()));
}

/// Runs a query on this machine. One that follows returns only on an error.
pub(crate) fn run(query: &LogQuery, sink: &mut dyn Sink) -> Result<(), Error> {
    let (filters, mut summary) = (Filters::new(query)?, LogSummary::default());
    let query = &services::resolve(query, filters.since.is_some(), &mut summary);
    let on_host = |time: Timestamp| Timestamp(time.0.saturating_add(query.clock_offset));
    let mut sources = Sources::find(query, filters.since.map(on_host), &mut summary);
    if filters.since.is_none() && !sources.units.is_empty() {
        summary.warnings.push(JOURNAL_WARNING.to_owned());
    }
    // A pane follows or lists patterns, and its screen is recorded.
    if query.redaction.is_some() || query.follows || query.output == LogOutput::Patterns {
        qd_watch::read_all_service_secrets();
    }
    let past = configured(View::for_queries(options(query)?)?, query)?;
    // The tail starts first, so that no line falls between the two. The past then leaves out what the tail returns.
    let follower = query
        .follows
        .then(|| Follower::start(query, &filters, &sources, &mut summary));
    let mut follower = follower.transpose()?;
    let mut journal_start = on_host(filters.since.unwrap_or(query.now.before(JOURNAL_PERIOD)));
    if let Some((checkpoint, follower)) = query.resume.as_ref().zip(follower.as_mut()) {
        follower.resume(checkpoint, &mut sources, &mut summary);
        journal_start = checkpoint
            .journals
            .values()
            .min()
            .copied()
            .unwrap_or(checkpoint.new_since);
    }
    open(&past, &sources, journal_start, &mut summary.omissions);
    let is_past = |source: &str, row: &Row| follower.as_ref().is_none_or(|follower| follower.is_past(source, row));
    let summary = send_results(&past, query, &filters, summary, &is_past, sink)?;
    drop(past);
    if let Some(follower) = &mut follower {
        follower.send_checkpoint(query, sink)?;
    }
    sink.send(Message::Summary(Box::new(summary)))?;
    sink.flush()?;
    follower.map_or(Ok(()), |follower| follower.run(query, sink))
}

fn options(query: &LogQuery) -> Result<Options, Error> {
    let mut rule = SourceRule::default();
    query
        .settings
        .iter()
        .try_for_each(|(key, value)| rule.set(key, value))?;
    Ok(Options {
        rules: vec![rule],
        ..Options::default()
    })
}

/// Fails if a query's filters or settings are invalid.
pub fn validate(query: &LogQuery) -> Result<(), Error> {
    if !query.settings.is_empty() {
        View::for_queries(options(query)?)?.add_reader("-", Box::new(io::empty()))?;
    }
    redactor(query)?;
    Filters::new(query).map(drop)
}

/// Returns the rules of a query that redacts. Fails if the query could reach secrets despite them.
fn redactor(query: &LogQuery) -> Result<Option<Redactor>, Error> {
    let Some(rules) = &query.redaction else {
        return Ok(None);
    };
    let mut filters = query.filters.iter().chain(&query.exclusions);
    let has_vrl = filters.any(|text| qd_logs_condition::program(text).is_some());
    if has_vrl || query.settings.iter().any(|(key, _)| key == "encoding") {
        return Err(Error::Redaction("VRL and --encoding are unsupported".to_owned()));
    }
    let mut redactor = Redactor::default();
    for rule in rules {
        let added = redactor.add_rule(rule);
        added.map_err(|error| Error::Redaction(error.to_string()))?;
    }
    Ok(Some(redactor))
}

/// Applies a query's clock offset and redaction to a view that has no source yet.
fn configured(view: View, query: &LogQuery) -> Result<View, Error> {
    view.set_default_clock(query.clock_offset.saturating_neg());
    if let Some(redactor) = redactor(query)? {
        view.redact_with(redactor);
    }
    Ok(view)
}

/// The bytes of another host's log.
pub struct LogCopy {
    name: String,
    bytes: Vec<u8>,
    modified: Option<Timestamp>,
    header_lines: usize,
}

impl LogCopy {
    /// Creates a copy. The file's modification time completes timestamps without a year or date.
    pub fn new(name: String, bytes: Vec<u8>, modified: Option<Timestamp>) -> Self {
        Self {
            name,
            bytes,
            modified,
            header_lines: 0,
        }
    }

    /// Prepends the lines that name the file's fields. A query for entries does not return them.
    #[must_use]
    pub fn with_header(mut self, header: &[u8]) -> Self {
        self.bytes.splice(..0, header.iter().copied());
        self.header_lines += header.iter().filter(|byte| **byte == b'\n').count();
        self
    }
}

/// Runs a query on copies of logs. `zone` is that of times which name none.
pub fn run_on_copies(
    query: &LogQuery,
    copies: Vec<LogCopy>,
    zone: TimeZone,
    summary: LogSummary,
    sink: &mut dyn Sink,
) -> Result<(), Error> {
    let view = configured(
        View::for_queries(Options {
            zone,
            ..options(query)?
        })?,
        query,
    )?;
    let mut headers = HashMap::new();
    for copy in copies {
        let id = view.add_copy(&copy.name, Box::new(Cursor::new(copy.bytes)), copy.modified)?;
        headers.insert(id, copy.header_lines);
    }
    let is_wanted =
        |_: &str, row: &Row| row.pos.block > 0 || headers.get(&row.pos.source) <= Some(&(row.pos.line as usize));
    let summary = send_results(&view, query, &Filters::new(query)?, summary, &is_wanted, sink)?;
    sink.send(Message::Summary(Box::new(summary)))?;
    Ok(sink.flush()?)
}

fn names(view: &View) -> HashMap<u32, String> {
    let snapshot = view.snapshot();
    snapshot
        .sources
        .iter()
        .map(|source| (source.id, source.name.clone()))
        .collect()
}

fn send_results(
    view: &View,
    query: &LogQuery,
    filters: &Filters,
    mut summary: LogSummary,
    is_wanted: &dyn Fn(&str, &Row) -> bool,
    sink: &mut dyn Sink,
) -> Result<LogSummary, Error> {
    filters.apply(view, query)?;
    let groups = match &query.output {
        LogOutput::Entries => send_entries(view, query, is_wanted, &mut summary, sink).map(|()| Vec::new()),
        LogOutput::Counts(fields) => count(view, fields, &mut summary),
        LogOutput::Patterns => find_patterns(view, &mut summary),
        LogOutput::Stats(stats) => send_stats(view, stats, &mut summary, sink).map(|()| Vec::new()),
    };
    let mut is_cut = false;
    for mut group in groups? {
        summary.matched += group.count;
        group
            .values
            .iter_mut()
            .for_each(|value| is_cut |= clip(value, MAX_VALUE_BYTES));
        sink.send(Message::Group(Box::new(group)))?;
    }
    summary
        .warnings
        .extend(is_cut.then(|| "values were cut and grouped by their first 4 KiB".to_owned()));
    for source in &view.snapshot().sources {
        let named = |text: &String| format!("{}: {text}", source.name);
        summary.omissions.extend(source.omissions.iter().map(named));
        summary.warnings.extend(source.warnings.iter().map(named));
        if filters.has_bounds && !source.has_times && source.len > 0 && !query.paths.is_empty() {
            summary.warnings.push(format!(
                "{}: it has no timestamps, so time filters do not apply",
                source.name
            ));
        }
    }
    summary.mistake = filters.mistake();
    summary.warnings.extend(filters.warning());
    for problem in view.filter_problems() {
        if problem.is_total {
            // Other hosts may have matches, and then this one's are missing.
            summary.omissions.insert(0, problem.message.clone());
            summary.mistake.get_or_insert(problem.message);
        } else {
            summary.warnings.insert(0, problem.message);
        }
    }
    if summary.matched == 0 && !query.follows {
        summary.explanation = explain_empty(view, &filters.now);
        summary.omissions.extend(view.undecoded_matches(query.filters.iter()));
    }
    for notes in [&mut summary.omissions, &mut summary.warnings] {
        if let count @ 2.. = (notes.len() + 1).saturating_sub(MAX_NOTES) {
            notes.splice(MAX_NOTES - 1.., [format!("{count} more logs have a problem")]);
        }
        notes.iter_mut().for_each(|note| _ = clip(note, MAX_TEXT_BYTES));
    }
    Ok(summary)
}

/// Returns what each term of the filters matches alone, on one line.
fn explain_empty(view: &View, now: &qd_core::TimeContext) -> Option<String> {
    let counts = view.count_terms(now).ok()?.wait().ok()?;
    let lines = counts.describe(now);
    let (heading, terms) = lines.split_first().filter(|(_, terms)| !terms.is_empty())?;
    let terms = Vec::from_iter(terms.iter().map(|term| term.trim()));
    let mut text = format!("{heading} {}", terms.join(". "));
    clip(&mut text, MAX_TEXT_BYTES);
    Some(text)
}

fn send_stats(view: &View, query: &StatsQuery, summary: &mut LogSummary, sink: &mut dyn Sink) -> Result<(), Error> {
    let mut stats = Stats::collect(view, query, &|| false)?;
    stats.shrink(MAX_STATS_WEIGHT);
    let report = stats.report(query, 0);
    summary.matched = report.total.count;
    summary.warnings.extend(
        report
            .missing_fields
            .iter()
            .map(|name| view.describe_missing_field(name)),
    );
    let json = serde_json::to_string(&stats).map_err(io::Error::from)?;
    let mut rest = json.as_str();
    while !rest.is_empty() {
        let (chunk, after) = rest.split_at(rest.floor_char_boundary(STATS_CHUNK_BYTES));
        sink.send(Message::StatsChunk { text: chunk.to_owned() })?;
        rest = after;
    }
    Ok(())
}

fn send_entries(
    view: &View,
    query: &LogQuery,
    is_wanted: &dyn Fn(&str, &Row) -> bool,
    summary: &mut LogSummary,
    sink: &mut dyn Sink,
) -> Result<(), Error> {
    let names = names(view);
    let name = |id: u32| names.get(&id).map_or("", String::as_str);
    let parse = |rows: EntryRows| parse_entry(view, &rows, name(rows.first().pos.source), query.has_fields);
    let (mut joiner, mut newest, mut sent) = (EntryJoiner::default(), query.tail.map(Newest::new), Ok(()));
    let limit = query.limit.map_or(u64::MAX, |limit| limit as u64);
    let mut add = |entry: Option<EntryRows>| {
        summary.matched += u64::from(entry.is_some());
        match (entry, &mut newest) {
            (Some(entry), Some(newest)) => newest.push(entry, &parse),
            (Some(entry), None) if sent.is_ok() && summary.matched <= limit => {
                sent = sink.send(Message::Entry(Box::new(parse(entry))))
            }
            _ => {}
        }
        sent.is_ok() && (newest.is_some() || summary.matched < limit)
    };
    view.each(&|| false, &mut |row| {
        Ok(!is_wanted(name(row.pos.source), row) || add(joiner.push(row)))
    })?;
    add(joiner.finish());
    sent?;
    let mut kept = newest.into_iter().flat_map(|newest| newest.into_entries(&parse));
    Ok(kept.try_for_each(|entry| sink.send(Message::Entry(Box::new(entry))))?)
}

fn count(view: &View, fields: &[String], summary: &mut LogSummary) -> Result<Vec<LogGroup>, Error> {
    let aggregate = Aggregate {
        by: fields.to_vec(),
        ..Aggregate::default()
    };
    let table = view.aggregate(&aggregate, &|| false)?;
    summary.omissions.extend(table.note);
    summary.warnings.extend(table.warning);
    let group = |row: &Vec<qd_core::Value>| {
        let (qd_core::Value::Uint(count), values) = row.split_last()? else {
            return None;
        };
        Some(LogGroup {
            values: values.iter().map(ToString::to_string).collect(),
            count: *count,
            ..LogGroup::default()
        })
    };
    Ok(table.rows.iter().filter_map(group).collect())
}

fn find_patterns(view: &View, summary: &mut LogSummary) -> Result<Vec<LogGroup>, Error> {
    let mut counter = PatternCounter::default();
    view.each(&|| false, &mut |row| {
        counter.add(row);
        Ok(true)
    })?;
    let report = counter.report(None);
    if report.ungrouped > 0 {
        summary.omissions.push(format!(
            "{} entries are in no pattern: there are too many",
            report.ungrouped
        ));
    }
    let group = |pattern: qd_logs_patterns::PatternSummary| LogGroup {
        secrets: entries::pattern_secrets(view, &pattern.template),
        values: vec![pattern.template],
        count: pattern.count,
        level: pattern.level,
        first: pattern.first,
        last: pattern.last,
        filter: Some(pattern.filter)
            .filter(|text| text.len() <= MAX_VALUE_BYTES)
            .unwrap_or_default(),
    };
    Ok(report.patterns.into_iter().map(group).collect())
}
