//! Counts the rows of a log view by pattern.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};

use qd_core::{Severity, Timestamp};
use qd_logs_view::{Entry, EntryRows, Row};

use crate::{
    Miner, PatternId, PatternSummary, Report, filter,
    message::Message,
    report::Periods,
    shape::ShapeHasher,
    timeline::Timeline,
    token::{MAX_MESSAGE_BYTES, hash, mix},
};

/// The number of patterns that a [`PatternCounter`] learns, including those that are later merged.
pub const MAX_PATTERNS: usize = 10_000;
const CACHE_SLOTS: usize = 1 << 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum LevelClass {
    Error,
    Warning,
    Other,
}

impl LevelClass {
    fn from_level(level: Option<Severity>) -> Self {
        match level {
            Some(Severity::Error | Severity::Fatal) => Self::Error,
            Some(Severity::Warn) => Self::Warning,
            _ => Self::Other,
        }
    }

    fn filter(self) -> &'static str {
        match self {
            Self::Error => "level:>=error",
            Self::Warning => "level:warn",
            Self::Other => "-level:>=warn",
        }
    }
}

/// The entries of one pattern and level class.
#[derive(Debug, Clone)]
struct Series {
    pattern: PatternId,
    count: u64,
    level: Option<Severity>,
    timeline: Timeline,
    example: String,
}

/// The patterns and their counts.
#[derive(Debug, Clone)]
pub(crate) struct Counts {
    miner: Miner,
    /// In the order of their first entries.
    series: Vec<Series>,
    indexes: HashMap<(PatternId, LevelClass), usize>,
    ungrouped: u64,
}

impl Default for Counts {
    fn default() -> Self {
        Self {
            miner: Miner::new(MAX_PATTERNS),
            series: Vec::new(),
            indexes: HashMap::new(),
            ungrouped: 0,
        }
    }
}

/// Counts log entries by pattern and time, in bounded memory.
#[derive(Debug)]
pub struct PatternCounter {
    counts: Counts,
    hasher: Box<ShapeHasher>,
    /// A direct-mapped cache from a line's shape to the index of its series. Empty slots have the key 0.
    cache: Vec<(u64, usize)>,
    /// The last entry, if it has a statement that further rows may continue.
    pending: Option<EntryRows>,
}

impl Default for PatternCounter {
    fn default() -> Self {
        Self {
            counts: Counts::default(),
            hasher: Box::new(ShapeHasher::new()),
            cache: vec![(0, 0); CACHE_SLOTS],
            pending: None,
        }
    }
}

impl PatternCounter {
    /// Counts a row, unless it continues an entry. Add those rows too, because a statement may span them.
    pub fn add(&mut self, row: &Row) {
        if self.pending.as_mut().is_some_and(|entry| entry.push(row)) || row.continues {
            return;
        }
        if let Some(entry) = self.pending.take() {
            self.counts.add_entry(&entry);
        }
        let key = self.cache_key(row);
        let slot = &mut self.cache[key.unwrap_or(0) as usize % CACHE_SLOTS];
        if key == Some(slot.0) {
            return self.counts.count(Some(slot.1), row);
        }
        let rows = EntryRows::new(row.clone());
        let is_statement = rows.read("", |entry| {
            let message = Message::from_entry(entry);
            if !message.is_statement {
                let index = self.counts.mine(&message, row, entry.line());
                *slot = key.zip(index).unwrap_or(*slot);
                self.counts.count(index, row);
            }
            message.is_statement
        });
        self.pending = is_statement.then_some(rows);
    }

    fn cache_key(&mut self, row: &Row) -> Option<u64> {
        let format = hash(row.format().unwrap_or_default().as_bytes());
        let context = mix(
            mix(format, row.pos.source.into()),
            LevelClass::from_level(row.level) as u64,
        );
        Some(self.hasher.hash(row.bytes())? ^ context).filter(|key| *key != 0)
    }

    /// Returns the patterns so far, with their changes since a time. The default is the start of the last quarter of the
    /// entries' time span, or of its last hour if that is later.
    pub fn report(&self, since: Option<Timestamp>) -> Report {
        let Some(entry) = &self.pending else {
            return self.counts.report(since);
        };
        // The entry may still grow, so only a copy learns it.
        let mut counts = self.counts.clone();
        counts.add_entry(entry);
        counts.report(since)
    }
}

impl Counts {
    fn add_entry(&mut self, rows: &EntryRows) {
        rows.read("", |entry| self.add_parsed(entry, rows.first()));
    }

    /// Counts an entry whose first row is `row`.
    pub(crate) fn add_parsed(&mut self, entry: &Entry<'_>, row: &Row) {
        let index = self.mine(&Message::from_entry(entry), row, entry.message());
        self.count(index, row);
    }

    fn count(&mut self, index: Option<usize>, row: &Row) {
        let count = row.line_format().map_or(1, |format| format.message_count(row.bytes()));
        let Some(index) = index else {
            self.ungrouped += count;
            return;
        };
        let series = &mut self.series[index];
        (series.count, series.level) = (series.count + count, series.level.max(row.level));
        if let Some(time) = row.time {
            series.timeline.add(time.0, count);
        }
    }

    /// Returns the index of a message's series.
    fn mine(&mut self, message: &Message<'_>, row: &Row, example: &str) -> Option<usize> {
        let pattern = self.miner.add_message(message)?;
        let entry = self.indexes.entry((pattern, LevelClass::from_level(row.level)));
        Some(*entry.or_insert_with(|| {
            self.series.push(Series {
                pattern,
                count: 0,
                level: row.level,
                timeline: Timeline::default(),
                example: example[..example.floor_char_boundary(MAX_MESSAGE_BYTES)].replace('\n', " "),
            });
            self.series.len() - 1
        }))
    }

    fn report(&self, since: Option<Timestamp>) -> Report {
        self.report_in(time_span(self.series.iter()).map(|(start, end)| Periods::new(start, since, end)))
    }

    pub(crate) fn report_in(&self, periods: Option<Periods>) -> Report {
        let mut groups = BTreeMap::<_, Vec<&Series>>::new();
        for series in &self.series {
            let key = (self.miner.group(series.pattern), LevelClass::from_level(series.level));
            groups.entry(key).or_default().push(series);
        }
        let mut patterns = Vec::from_iter(groups.iter().filter_map(|((id, class), members)| {
            let (template, span) = (self.miner.get(*id)?, time_span(members.iter().copied()));
            let count = |range| members.iter().map(|series| series.timeline.count(&range)).sum::<u64>();
            Some(PatternSummary {
                template: template.display(),
                filter: format!("{} {}", filter::term(template), class.filter()),
                count: members.iter().map(|series| series.count).sum(),
                level: members.iter().filter_map(|series| series.level).max(),
                first: span.map(|(first, _)| first),
                last: span.map(|(_, last)| last),
                trend: periods.into_iter().flat_map(Periods::bars).map(count).collect(),
                change: periods
                    .zip(span)
                    .and_then(|(periods, (first, _))| periods.change(first, count)),
                example: members.first()?.example.clone(),
                exception: None,
            })
        }));
        patterns.sort_by_key(|pattern| Reverse(pattern.count));
        Report {
            entries: self.ungrouped + patterns.iter().map(|pattern| pattern.count).sum::<u64>(),
            ungrouped: self.ungrouped,
            since: periods.map(|periods| periods.since),
            patterns,
        }
    }
}

fn time_span<'a>(all: impl Iterator<Item = &'a Series>) -> Option<(Timestamp, Timestamp)> {
    all.filter_map(|series| Some((Timestamp(series.timeline.first()?), Timestamp(series.timeline.last()?))))
        .reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
}
