//! Computes statistics from the entries of a view.

use std::fmt::Write;

use parking_lot::Mutex;
use qd_logs_patterns::{MAX_PATTERNS, Miner, PatternId};
use qd_logs_view::{Entry, RepeatCount, Result, Scope, View, group_text, query_threads};

use crate::stats::SEPARATOR;
use crate::summary::Sample;
use crate::{Dimension, FastMap, PATTERN, Stats, StatsQuery};

/// The memory for the groups of all threads, in bytes. A thread that exceeds its share adds them to the result.
const MAX_THREAD_WEIGHT: usize = 12 << 20;
pub(crate) const SECOND: i64 = 1_000_000_000;

/// The statistics of one thread.
struct Collector<'a> {
    query: &'a StatsQuery,
    total: &'a Mutex<Stats>,
    stats: Stats,
    weight: usize,
    max_weight: usize,
    key: String,
    /// Whether an entry had a value in the measured field.
    has_value: bool,
}

fn push_value(key: &mut String, text: &str) {
    if text.as_bytes().contains(&(SEPARATOR as u8)) {
        key.push_str(&text.replace(SEPARATOR, "\u{2400}"));
    } else {
        key.push_str(text);
    }
}

impl Collector<'_> {
    fn measure(&mut self, entry: &Entry<'_>, count: u64) -> Option<(Dimension, f64)> {
        let name = self.query.value_name();
        let duration = (name == "duration").then(|| entry.duration()).flatten();
        let quantity = duration.map(qd_core::Quantity::Duration).or_else(|| {
            let value = entry.value(name).filter(|value| !value.is_missing())?;
            self.has_value = true;
            let quantity = value.quantity();
            self.stats.unmeasured += if quantity.is_none() { count } else { 0 };
            quantity
        })?;
        self.has_value = true;
        Some((Dimension::from_quantity(quantity), quantity.as_f64()))
    }

    /// Counts an entry. `pattern` stands for its pattern until all are known.
    fn add(&mut self, entry: &Entry<'_>, pattern: &str) {
        let count = entry.message_count();
        let sample = Sample {
            count,
            level: entry.level(),
            value: self.measure(entry, count),
        };
        let (query, stats, key) = (self.query, &mut self.stats, &mut self.key);
        stats.add_repeats(RepeatCount::from_entry(entry));
        key.clear();
        if let Some(time) = entry.time().map(|time| time.0) {
            let local = time.saturating_add(i64::from(query.utc_offset) * SECOND);
            if !query.omits_chart {
                stats.timeline.add(local.div_euclid(SECOND), sample);
            }
            stats.span = Some(
                stats
                    .span
                    .map_or((time, time), |(first, last)| (first.min(time), last.max(time))),
            );
            if let Some(width) = query.bucket {
                let _ = write!(
                    key,
                    "{}",
                    time.saturating_sub(local.rem_euclid((width.as_nanos() as i64).max(1)))
                );
            }
        } else {
            stats.untimed += count;
        }
        key.extend(query.bucket.map(|_| SEPARATOR));
        for name in &query.by {
            let start = key.len();
            if name == PATTERN {
                key.push_str(pattern);
            } else if let Some(constant) = query.constants.get(name) {
                push_value(key, constant);
            } else if let Some(value) = entry.group_value(name) {
                push_value(key, &group_text(value));
            }
            if stats.seen.len() < query.by.len() && key.len() > start && !stats.seen.contains(name) {
                stats.seen.insert(name.clone());
            }
            key.push(SEPARATOR);
        }
        if let Some(group) = stats.groups.get_mut(key.as_str()) {
            self.weight -= group.weight();
            group.add(sample);
            self.weight += group.weight();
        } else {
            let group = stats.groups.entry(key.as_str().into()).or_default();
            group.add(sample);
            self.weight += key.len() + group.weight();
        }
        if self.weight > self.max_weight {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.stats
            .seen
            .extend(self.has_value.then(|| self.query.value_name().to_owned()));
        self.total.lock().merge(std::mem::take(&mut self.stats));
        self.weight = 0;
    }
}

impl Stats {
    /// Reads the entries that pass a view's filters. It uses all cores, or one to group by pattern.
    pub fn collect(view: &View, query: &StatsQuery, cancelled: &dyn Fn() -> bool) -> Result<Stats> {
        let total = Mutex::default();
        let new = |threads: usize| Collector {
            query,
            total: &total,
            stats: Stats::default(),
            weight: 0,
            max_weight: MAX_THREAD_WEIGHT / threads,
            key: String::new(),
            has_value: false,
        };
        if !query.by.iter().any(|name| name == PATTERN || name == "line") {
            let add = |collector: &mut Collector<'_>, entry: &Entry<'_>, _| collector.add(entry, "");
            let collectors = view.fold_entries(Scope::Matching, cancelled, || new(query_threads()), add)?;
            collectors.into_iter().for_each(|mut collector| collector.flush());
            return Ok(total.into_inner());
        }
        // Patterns and line numbers depend on the order of the entries.
        let (mut collector, mut miner, mut labels) = (new(1), Miner::new(MAX_PATTERNS), FastMap::default());
        view.each_entry(cancelled, &mut |entry| {
            let next = labels.len();
            let label = miner
                .add_entry(entry)
                .map(|id| labels.entry(id).or_insert_with(|| next.to_string()));
            collector.add(entry, label.map_or("", |label| label));
            Ok(true)
        })?;
        collector.flush();
        let mut stats = total.into_inner();
        stats.name_patterns(
            query,
            &miner,
            &labels.into_iter().map(|(id, label)| (label, id)).collect(),
        );
        Ok(stats)
    }

    /// Replaces the labels of patterns with their templates, and joins the groups of patterns that were merged.
    fn name_patterns(&mut self, query: &StatsQuery, miner: &Miner, ids: &FastMap<String, PatternId>) {
        let has_dropped = self.unlisted.count > 0;
        'groups: for (key, mut group) in std::mem::take(&mut self.groups) {
            let names = query
                .bucket
                .map(|_| "")
                .into_iter()
                .chain(query.by.iter().map(String::as_str));
            let mut named = String::new();
            for (name, value) in names.zip(key.split(SEPARATOR)) {
                if name != PATTERN {
                    named.push_str(value);
                } else if let Some(id) = ids.get(value).map(|id| miner.group(*id)) {
                    push_value(&mut named, &miner.template(id));
                    self.pattern_filters
                        .extend(miner.filter(id).map(|filter| (miner.template(id), filter)));
                } else {
                    self.unlisted.merge(&group);
                    continue 'groups;
                }
                named.push(SEPARATOR);
            }
            group.is_partial |= has_dropped;
            self.groups.entry(named.into()).or_default().merge(&group);
        }
    }
}
