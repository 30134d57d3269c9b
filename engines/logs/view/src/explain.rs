//! Explains an empty result: how many entries each term matches alone, and how many have what it tests.

use std::sync::Arc;

use qd_core::filter::{Expr, Query, Span, TermKind};
use qd_core::{Fields, Filter, TimeContext, Timestamp};
use qd_logs_entry::internal::{UNKNOWN, level_number};
use qd_logs_entry::{Entry, Error, Result};

use crate::filter::{FilterEntry, FilterKind, FilterSet, Matcher};
use crate::find::Job;
use crate::sanitize::plain;
use crate::segment::Segment;
use crate::shared::Shared;
use crate::stream::Scope;
use crate::view::View;

/// The number of blocks of 64 KiB that are read, in all sources together. A longer input is sampled.
const MAX_BLOCKS: u64 = 256;
/// The number of evenly spread parts from which a long source is sampled.
const SAMPLES: u64 = 8;
const MAX_TERMS: usize = 12;

/// The number of entries that one term matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TermCount {
    /// The term as typed.
    pub text: String,
    /// Whether it shows or hides the entries that it matches.
    pub kind: FilterKind,
    /// The number of entries that it matches, whatever the other terms.
    pub matched: u64,
    /// The field that it tests, if there is exactly one, and the number of entries that have it.
    pub field: Option<(String, u64)>,
}

/// The counts that explain why no entry passes the filters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TermCounts {
    /// The number of entries that were examined.
    pub entries: u64,
    /// Whether they are only a sample of the input.
    pub is_sample: bool,
    /// The times of the earliest and the latest of them.
    pub span: Option<(Timestamp, Timestamp)>,
    /// The terms of the enabled filters, and the minimum level.
    pub terms: Vec<TermCount>,
}

impl TermCounts {
    /// Returns a heading and a line for each term, safe for a terminal.
    pub fn describe(&self, now: &TimeContext) -> Vec<String> {
        let heading = match (self.entries, self.is_sample) {
            (0, _) => return vec!["the input has no entries".to_owned()],
            (1, _) => "nothing matched; of 1 entry:".to_owned(),
            (count, false) => format!("nothing matched; of {count} entries:"),
            (count, true) => format!("nothing matched; of a sample of {count} entries:"),
        };
        let line = |term: &TermCount| {
            let verb = if term.kind == FilterKind::In {
                "matches"
            } else {
                "hides"
            };
            let coverage = term
                .field
                .as_ref()
                .map(|(name, count)| self.coverage(name, *count, now));
            let coverage = coverage.map(|text| format!("; {text}")).unwrap_or_default();
            plain(&format!("  `{}` {verb} {}{coverage}", term.text, term.matched))
        };
        std::iter::once(heading).chain(self.terms.iter().map(line)).collect()
    }

    fn coverage(&self, name: &str, count: u64, now: &TimeContext) -> String {
        let subject = match count {
            0 => "none has".to_owned(),
            1 => "1 has".to_owned(),
            count => format!("{count} have"),
        };
        match (name, self.span) {
            ("time", Some((first, last))) => {
                let (first, last) = (first.date_time(&now.zone), last.date_time(&now.zone));
                format!("{subject} a time, from {first:.19} to {last:.19}")
            }
            ("time" | "level", _) => format!("{subject} a {name}"),
            _ => format!("{subject} the field `{name}`"),
        }
    }
}

enum Condition {
    Term(Filter),
    /// A filter that has no separate terms, such as one in VRL.
    Whole(Arc<Matcher>),
}

struct Counter {
    condition: Condition,
    count: TermCount,
}

impl Counter {
    fn new(condition: Condition, text: String, kind: FilterKind, field: Option<&str>) -> Self {
        let count = TermCount {
            text,
            kind,
            matched: 0,
            field: field.map(|name| (name.to_owned(), 0)),
        };
        Self { condition, count }
    }

    fn add(&mut self, entry: &Entry<'_>) {
        self.count.matched += u64::from(match &self.condition {
            Condition::Term(filter) => filter.matches(entry),
            Condition::Whole(matcher) => matcher.matches(entry),
        });
        if let Some((name, count)) = &mut self.count.field {
            *count += u64::from(match name.as_str() {
                "level" => level_number(entry) != UNKNOWN,
                "time" => entry.time().is_some(),
                name => entry.field(name).is_some(),
            });
        }
    }
}

/// Returns the span from the first term of `expr` to the end of its last.
fn extent(expr: &Expr) -> Option<Span> {
    match expr {
        Expr::All => None,
        Expr::Term(term) => Some(term.span),
        Expr::Not(inner) => extent(inner),
        Expr::And(list) | Expr::Or(list) => list.iter().filter_map(extent).reduce(|a, b| Span {
            start: a.start.min(b.start),
            end: a.end.max(b.end),
        }),
    }
}

fn first_span(expr: &Expr) -> Option<Span> {
    match expr {
        Expr::And(list) | Expr::Or(list) => first_span(list.first()?),
        other => extent(other),
    }
}

/// Returns whether `expr` was typed as one term. The parser expands `status >= 500` into several.
fn is_one_term(expr: &Expr) -> bool {
    first_span(expr) == extent(expr)
}

/// Returns `expr` as it was typed in `text`, without a group's own spelling.
fn typed(expr: &Expr, text: &str) -> String {
    let group = |list: &[Expr], separator| {
        let terms = Vec::from_iter(list.iter().map(|expr| typed(expr, text)));
        format!("({})", terms.join(separator))
    };
    match expr {
        Expr::Not(inner) => format!("-{}", typed(inner, text)),
        Expr::And(list) if !is_one_term(expr) => group(list, " "),
        Expr::Or(list) if !is_one_term(expr) => group(list, " OR "),
        _ => (extent(expr).and_then(|span| text.get(span.range()))).map_or_else(|| expr.to_string(), str::to_owned),
    }
}

fn field_names<'a>(expr: &'a Expr, names: &mut Vec<&'a str>) {
    match expr {
        Expr::All => {}
        Expr::And(list) | Expr::Or(list) => list.iter().for_each(|expr| field_names(expr, names)),
        Expr::Not(inner) => field_names(inner, names),
        Expr::Term(term) => match &term.kind {
            TermKind::Field { name, .. } if name == "severity" => names.push("level"),
            // Every entry has these.
            TermKind::Field { name, .. } if matches!(name.as_str(), "body" | "message" | "line" | "source") => {}
            TermKind::Field { name, .. } => names.push(name),
            _ => {}
        },
    }
}

fn only_field(expr: &Expr) -> Option<&str> {
    let mut names = Vec::new();
    field_names(expr, &mut names);
    names.dedup();
    (names.len() == 1).then(|| names[0])
}

/// Returns a counter for each term that all matches of a filter must satisfy.
fn filter_counters(filter: &FilterEntry, now: &TimeContext) -> Vec<Counter> {
    let (text, kind) = (&filter.matcher.text, filter.kind);
    let Some(query) = filter.matcher.query().filter(|_| kind == FilterKind::In) else {
        let field = filter.matcher.query().and_then(|query| only_field(&query.expr));
        let whole = Condition::Whole(Arc::clone(&filter.matcher));
        return vec![Counter::new(whole, text.clone(), kind, field)];
    };
    let counter = |part: Query, label: String, field| {
        let filter = Filter::compile(part, &crate::schema(), now).ok()?;
        Some(Counter::new(Condition::Term(filter), label, kind, field))
    };
    let terms = match &query.expr {
        Expr::And(_) if is_one_term(&query.expr) => std::slice::from_ref(&query.expr),
        _ => query.conjuncts(),
    };
    let term_counter = |expr| {
        let part = Query {
            expr: Expr::clone(expr),
            ..Query::default()
        };
        counter(part, typed(expr, text), only_field(expr))
    };
    let mut counters = Vec::from_iter(terms.iter().filter_map(term_counter));
    let bounds = Query {
        since: query.since.clone(),
        until: query.until.clone(),
        ..Query::default()
    };
    if bounds != Query::default() {
        let label = bounds.to_string();
        counters.extend(counter(bounds, label, Some("time")));
    }
    counters
}

fn count(view: &Shared, now: &TimeContext, cancelled: &dyn Fn() -> bool) -> Result<TermCounts> {
    let set = view.filters.set();
    let level = set.level.iter().map(|(least, matcher)| {
        let (condition, text) = (
            Condition::Whole(Arc::clone(matcher)),
            format!("level:>={}", least.name()),
        );
        Counter::new(condition, text, FilterKind::In, Some("level"))
    });
    let enabled = set.filters.iter().filter(|filter| filter.enabled);
    let terms = enabled.flat_map(|filter| filter_counters(filter, now));
    let mut counters = Vec::from_iter(level.chain(terms).take(MAX_TERMS));

    let segments = Vec::from_iter(view.sources.all().iter().map(Segment::new));
    let length = |segment: &Segment| segment.blocks.end - segment.blocks.start;
    let total: u64 = segments.iter().map(length).sum();
    let mut counts = TermCounts::default();
    for segment in segments {
        let blocks = length(&segment);
        let share = (blocks * MAX_BLOCKS).div_ceil(total.max(MAX_BLOCKS));
        let parts = if share < blocks {
            segment.split(blocks.div_ceil(SAMPLES))
        } else {
            vec![segment]
        };
        let part_share = share.div_ceil(parts.len() as u64);
        for mut part in parts {
            counts.is_sample |= part_share < length(&part);
            part.blocks.end = part.blocks.end.min(part.blocks.start + part_share);
            part.run(&FilterSet::default(), &mut |block| {
                block.each_entry(Scope::All, &mut |entry, _| {
                    counts.entries += 1;
                    if let Some(time) = entry.time() {
                        let (first, last) = counts.span.unwrap_or((time, time));
                        counts.span = Some((first.min(time), last.max(time)));
                    }
                    counters.iter_mut().for_each(|counter| counter.add(entry));
                    true
                });
                if cancelled() { Err(Error::Cancelled) } else { Ok(true) }
            })?;
        }
    }
    counts.terms = counters.into_iter().map(|counter| counter.count).collect();
    Ok(counts)
}

impl View {
    /// Counts the entries that each term of the filters matches alone, on a background thread. Reads about 16 MiB at most.
    pub fn count_terms(&self, now: &TimeContext) -> Result<Job<TermCounts>> {
        let now = now.clone();
        self.job(move |view, cancelled| count(view, &now, cancelled))
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use qd_core::Severity;

    use super::*;
    use crate::Options;

    fn explain(log: &str, filters: &[(FilterKind, &str)], level: Option<Severity>) -> Vec<String> {
        let (directory, now) = (tempfile::tempdir().unwrap(), TimeContext::utc(Timestamp(0)));
        let path = directory.path().join("app.log");
        std::fs::write(&path, log).unwrap();
        let view = View::for_queries(Options::default()).unwrap();
        view.add_path(&path).unwrap();
        for (kind, text) in filters {
            let predicate = crate::language(text, &now).unwrap();
            view.add_filter(*kind, text, predicate, true).unwrap();
        }
        view.set_level(level);
        view.count_terms(&now).unwrap().wait().unwrap().describe(&now)
    }

    #[test]
    fn each_term_is_counted_alone() {
        let log = "{\"time\":\"2027-01-02T10:00:00Z\",\"msg\":\"pay\",\"status\":500}\n\
                   {\"time\":\"2027-01-02T10:05:00Z\",\"msg\":\"cart\",\"status\":200}\n\
                   {\"time\":\"2027-01-02T10:09:00Z\",\"msg\":\"cart\"}\n";
        let filters = [
            (FilterKind::In, "status >= 500 cart -user:bob since:2027-01-03"),
            (FilterKind::In, "status:!=200 OR x"),
            (FilterKind::Out, "pay"),
        ];
        assert_eq!(
            explain(log, &filters, Some(Severity::Error)),
            [
                "nothing matched; of 3 entries:",
                "  `level:>=error` matches 0; none has a level",
                "  `status >= 500` matches 1; 2 have the field `status`",
                "  `cart` matches 2",
                "  `-user:bob` matches 3; none has the field `user`",
                "  `since:2027-01-03` matches 0; 3 have a time, from 2027-01-02 10:00:00 to 2027-01-02 10:09:00",
                "  `(status:!=200 OR x)` matches 1; 2 have the field `status`",
                "  `pay` hides 1",
            ]
        );
        assert_eq!(explain("", &[], None), ["the input has no entries"]);
    }

    #[test]
    fn long_input_is_sampled_and_says_so() {
        let mut log = String::new();
        (0..20_000).for_each(|n| writeln!(log, "entry {n} {}", "x".repeat(1000)).unwrap());
        let lines = explain(&log, &[(FilterKind::In, "absent")], None);
        assert!(lines[0].starts_with("nothing matched; of a sample of 1"), "{lines:?}");
    }
}
