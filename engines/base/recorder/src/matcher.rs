//! Finds the records of a pack that match a query, and builds only those.
//!
//! The filter engine evaluates each term separately, after its [`Prefilter`]. The terms only reject records: a match is
//! always confirmed by the query's own filter.

use std::ops::RangeInclusive;

use qd_core::filter::{self, Expr, FieldType, Term, TermKind, Test};
use qd_core::input_priority::maybe_yield;
use qd_core::{Filter, Record, Schema, TimeContext, Timestamp, ValueRef};

use crate::prefilter::{MAX_CLASSES, Prefilter};
use crate::record_view::{Numbers, RawValue, RecordView};
use crate::summary::{SingleValue, Summary};
use crate::{Query, pack};

/// Number of records between checks for a pending keystroke.
const YIELD_RECORDS: usize = 64;

/// One term of a filter.
struct CompiledTerm {
    /// The field that it tests, or `None` for all text.
    field: Option<String>,
    filter: Filter,
    /// Applies to the field's value only if that is a string.
    prefilter: Option<Prefilter>,
    /// Whether every text in which the prefilter finds its sequence matches.
    is_exact: bool,
}

/// Returns whether a term is one short ASCII word, which its filter finds in either case and inside a longer text.
fn is_plain_word(term: &Term, filter: &Filter) -> bool {
    let (TermKind::Text(glob)
    | TermKind::Field {
        test: Test::Is(glob), ..
    }) = &term.kind
    else {
        return false;
    };
    let is_found = |word: String| filter.matches(&SingleValue(ValueRef::Str(&format!(" {word} "))));
    glob.as_literal().is_some_and(|word| {
        word.is_ascii() && word.len() <= MAX_CLASSES && is_found(word.to_lowercase()) && is_found(word.to_uppercase())
    })
}

impl CompiledTerm {
    /// Returns `None` for a field of timestamps, whose operand depends on when and where the query was compiled.
    fn new(term: &Term, schema: &Schema) -> Option<Self> {
        let (field, prefilter) = match &term.kind {
            TermKind::Text(glob) => (None, Prefilter::from_glob(glob)),
            TermKind::Regex(rx) => (None, Prefilter::from_regex(rx)),
            TermKind::Fuzzy(word) => (None, Prefilter::from_fuzzy(word)),
            TermKind::Field { name, test, .. } => {
                let prefilter = match (schema.get(name).map_or(FieldType::Any, |field| field.kind), test) {
                    (FieldType::Time, _) => return None,
                    _ if test.names_set() => None,
                    (FieldType::Any | FieldType::Keyword | FieldType::Text, Test::Is(glob)) => {
                        Prefilter::from_glob(glob)
                    }
                    (_, Test::Regex(rx)) => Prefilter::from_regex(rx),
                    (_, Test::Fuzzy(word)) => Prefilter::from_fuzzy(word),
                    _ => None,
                };
                (Some(name.clone()), prefilter)
            }
        };
        let query = filter::Query {
            expr: Expr::Term(term.clone()),
            ..filter::Query::default()
        };
        let filter = Filter::compile(query, schema, &TimeContext::utc(Timestamp(0))).ok()?;
        Some(Self {
            is_exact: is_plain_word(term, &filter),
            field,
            filter,
            prefilter,
        })
    }

    fn matches_value(&self, value: ValueRef<'_>) -> Option<bool> {
        (!matches!(value, ValueRef::Time(_))).then(|| self.filter.matches(&SingleValue(value)))
    }

    fn matches_text(&self, text: &[u8]) -> bool {
        match self.prefilter.as_ref().and_then(|prefilter| prefilter.occurs_in(text)) {
            Some(false) => false,
            Some(true) if self.is_exact => true,
            _ => str::from_utf8(text).is_ok_and(|text| self.filter.matches(&SingleValue(ValueRef::Str(text)))),
        }
    }

    fn matches(&self, record: &RecordView<'_>) -> Option<bool> {
        let Some(name) = &self.field else {
            let numbers = self
                .prefilter
                .as_ref()
                .map_or(Numbers::Include, |prefilter| prefilter.numbers);
            return Some(record.any_text(numbers, |text| self.matches_text(text)));
        };
        match record.raw_field(name) {
            None => Some(false),
            Some(RawValue::Text(text)) => Some(self.matches_text(text)),
            Some(RawValue::Other(value)) => self.matches_value(value),
        }
    }
}

/// A filter's expression in three-valued logic, where `None` is unknown.
enum Condition {
    And(Vec<Condition>),
    Or(Vec<Condition>),
    Not(Box<Condition>),
    Term(CompiledTerm),
    Unknown,
}

impl Condition {
    fn new(expr: &Expr, schema: &Schema) -> Self {
        let each = |list: &[Expr]| list.iter().map(|expr| Self::new(expr, schema)).collect();
        match expr {
            Expr::All => Self::And(Vec::new()),
            Expr::And(list) => Self::And(each(list)),
            Expr::Or(list) => Self::Or(each(list)),
            Expr::Not(inner) => Self::Not(Box::new(Self::new(inner, schema))),
            Expr::Term(term) => CompiledTerm::new(term, schema).map_or(Self::Unknown, Self::Term),
        }
    }

    fn evaluate(&self, term: &impl Fn(&CompiledTerm) -> Option<bool>) -> Option<bool> {
        let (list, decisive) = match self {
            Self::And(list) => (list, false),
            Self::Or(list) => (list, true),
            Self::Not(inner) => return inner.evaluate(term).map(|holds| !holds),
            Self::Term(compiled) => return term(compiled),
            Self::Unknown => return None,
        };
        let mut result = Some(!decisive);
        for condition in list {
            match condition.evaluate(term) {
                Some(holds) if holds == decisive => return Some(decisive),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    }
}

/// A query compiled for one thread. Threads that share a regular expression contend for its cache.
pub(crate) struct Matcher<'a> {
    filter: &'a Filter,
    times: RangeInclusive<Timestamp>,
    condition: Condition,
}

impl<'a> Matcher<'a> {
    pub(crate) fn new(query: &'a Query) -> Self {
        Self {
            filter: &query.filter,
            times: query.times(),
            condition: Condition::new(&query.filter.query().expr, &query.schema),
        }
    }

    /// Returns false if no combination of a pack's sources and levels can match. Unlike the index, this covers negations.
    pub(crate) fn admits(&self, summary: &Summary) -> bool {
        summary.origins().any(|(source, level)| {
            let term = |term: &CompiledTerm| match term.field.as_deref().filter(|name| summary.lacks(name))? {
                "source" => term.matches_value(ValueRef::Str(source)),
                "level" | "severity" => term.matches_value(ValueRef::Severity(level)),
                "time" | "body" | "message" => None,
                _ => Some(false),
            };
            self.condition.evaluate(&term) != Some(false)
        })
    }

    /// Returns the matches in an uncompressed pack, up to an invalid record. See [`pack::encoded`] for `clue`.
    pub(crate) fn find(&self, raw: &[u8], clue: &str) -> Vec<Record> {
        let (mut view, mut found) = (RecordView::default(), Vec::new());
        for (index, bytes) in pack::encoded(raw, clue).enumerate() {
            if index % YIELD_RECORDS == 0 {
                maybe_yield();
            }
            if view.parse(bytes).is_some_and(|view| self.rejects(view)) {
                continue;
            }
            let Some(record) = pack::decode(bytes) else { break };
            if self.times.contains(&record.wall()) && self.filter.matches(&record) {
                found.push(record);
            }
        }
        found
    }

    fn rejects(&self, record: &RecordView<'_>) -> bool {
        match self.condition.evaluate(&|term| term.matches(record)) {
            Some(false) => true,
            Some(true) => !self.times.contains(&record.wall()),
            None => !self.filter.matches(record),
        }
    }
}
