//! Extracts from a filter what a server can apply without losing a match.
//!
//! Words never become conditions: a filter finds them anywhere in a line, while the server knows only the tokens of
//! some fields. Neither does the level, which is derived from many fields and from the message.

use std::{fmt, net::IpAddr};

use qd_core::{
    Bytes, Filter, Number, Schema, Timestamp,
    filter::{Expr, Op, TermKind, Test, TimeBound},
    parse_duration,
};
use serde_json::Value;

use crate::likely;

/// Keeps the regular expression for a word within the server's limit of 1,000 characters.
const MAX_WORD_BYTES: usize = 128;
/// A server that compares in floating point is exact up to this number.
const MAX_EXACT_INTEGER: u64 = 1 << 53;
/// The viewer computes or replaces fields whose last name contains one of these, such as by unwrapping a message.
const REWRITTEN_NAMES: [&str; 11] = [
    "body",
    "content",
    "description",
    "level",
    "line",
    "message",
    "msg",
    "payload",
    "severity",
    "text",
    "timestamp",
];

/// The values that a field must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ValueTest {
    /// This printable ASCII text, in any case.
    Word(String),
    /// A number within these inclusive bounds.
    Between(Option<u64>, Option<u64>),
}

/// A condition that every match of a filter meets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Condition {
    Field { name: String, test: ValueTest },
    All(Vec<Condition>),
    Any(Vec<Condition>),
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let join = |list: &[Condition], separator| Vec::from_iter(list.iter().map(ToString::to_string)).join(separator);
        let bound = |number: &Option<u64>| number.map(|number| number.to_string()).unwrap_or_default();
        match self {
            Condition::Field { name, test } => match test {
                ValueTest::Word(word) => write!(f, "{name}:{word}"),
                ValueTest::Between(low, high) => write!(f, "{name}:{}..{}", bound(low), bound(high)),
            },
            Condition::All(list) => write!(f, "({})", join(list, " ")),
            Condition::Any(list) => write!(f, "({})", join(list, " OR ")),
        }
    }
}

/// The time range and the conditions that are sent to the server. The default selects the last hour.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    pub(crate) since: Option<Timestamp>,
    pub(crate) until: Option<Timestamp>,
    /// The starts and ends as typed, such as `15m`.
    bounds: Vec<[Option<String>; 2]>,
    pub(crate) conditions: Vec<Condition>,
    /// The queries that most matches meet.
    pub(crate) likely: Vec<Value>,
    /// The fields that the filters compare.
    pub(crate) fields: Vec<String>,
}

impl Selection {
    /// Returns a selection without a time range.
    pub fn everything() -> Self {
        Selection {
            since: Some(Timestamp(0)),
            ..Selection::default()
        }
    }

    /// Narrows the selection to a filter's `since:` and `until:`.
    pub fn add_range(&mut self, filter: &Filter) {
        let (since, until) = filter.window();
        if since.is_none() && until.is_none() {
            return;
        }
        self.since = self.since.max(since);
        self.until = self.until.into_iter().chain(until).min();
        let text = |bound: &Option<TimeBound>| bound.as_ref().map(|bound| bound.text.clone());
        self.bounds
            .push([text(&filter.query().since), text(&filter.query().until)]);
    }

    /// Narrows the selection to a filter's simple terms. `schema` has the fields that the viewer itself supplies.
    pub fn add_terms(&mut self, filter: &Filter, schema: &Schema) {
        let terms = filter.query().conjuncts().iter();
        self.conditions.extend(terms.filter_map(|term| condition(term, schema)));
        self.likely.extend(likely::query(&filter.query().expr, schema));
        let names = filter.compared_fields().into_iter().map(|field| field.name);
        self.fields
            .extend(names.filter(|name| schema.get(name).is_none()).map(str::to_owned));
    }

    /// Makes the documents that contain a word the last to be cut by the limit.
    pub fn prefer_word(&mut self, word: &str) {
        self.likely.push(likely::phrase("*", word));
    }

    /// Returns whether both come from the same bounds and terms, even if at different times.
    pub fn is_equivalent(&self, other: &Selection) -> bool {
        self.bounds == other.bounds && self.conditions == other.conditions && self.likely == other.likely
    }
}

fn condition(expr: &Expr, schema: &Schema) -> Option<Condition> {
    match expr {
        Expr::All | Expr::Not(_) => None,
        Expr::And(list) => {
            let known = Vec::from_iter(list.iter().filter_map(|expr| condition(expr, schema)));
            (!known.is_empty()).then_some(Condition::All(known))
        }
        Expr::Or(list) => {
            let alternatives: Option<_> = list.iter().map(|expr| condition(expr, schema)).collect();
            alternatives.map(Condition::Any)
        }
        Expr::Term(term) => match &term.kind {
            TermKind::Field { name, test, .. } if is_stored_field(name, schema) => Some(Condition::Field {
                name: name.clone(),
                test: value_test(test)?,
            }),
            _ => None,
        },
    }
}

/// Returns whether a filter sees the document's own value for this name, if it has one.
pub(crate) fn is_stored_field(name: &str, schema: &Schema) -> bool {
    let last = name.rsplit('.').next().unwrap_or(name).to_ascii_lowercase();
    let is_rewritten = matches!(last.as_str(), "event" | "log" | "logentry" | "logs" | "raw")
        || REWRITTEN_NAMES.iter().any(|part| last.contains(part));
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c));
    is_plain && !is_rewritten && schema.get(name).is_none()
}

fn value_test(test: &Test) -> Option<ValueTest> {
    let bound = |text: &Option<String>| text.as_deref().and_then(enclosing_integers);
    match test {
        Test::Is(glob) => equality(glob.as_literal()?),
        Test::Compare(Op::Eq, text) => equality(text),
        Test::Compare(Op::Gt | Op::Ge, text) => Some(ValueTest::Between(Some(enclosing_integers(text)?.0), None)),
        Test::Compare(Op::Lt | Op::Le, text) => Some(ValueTest::Between(None, Some(enclosing_integers(text)?.1))),
        Test::Range(low, high) => {
            let low = bound(low).map(|(below, _)| below);
            let high = bound(high).map(|(_, above)| above);
            low.or(high).map(|_| ValueTest::Between(low, high))
        }
        _ => None,
    }
}

fn equality(text: &str) -> Option<ValueTest> {
    let bounds = status_class(text).or_else(|| enclosing_integers(text));
    match bounds {
        Some((low, high)) => Some(ValueTest::Between(Some(low), Some(high))),
        None => has_one_spelling(text).then(|| ValueTest::Word(text.to_owned())),
    }
}

/// Returns the first and last status of `5xx` or `50x`.
pub(crate) fn status_class(text: &str) -> Option<(u64, u64)> {
    let text = text.to_ascii_lowercase();
    let is_class = matches!(text.as_bytes(), [b'1'..=b'5', b'0'..=b'9' | b'x', b'x']);
    let filled = |digit| text.replace('x', digit).parse::<u64>().ok();
    filled("0").zip(filled("9")).filter(|_| is_class)
}

/// Returns the integers at or around a plain decimal number. A mapping may have rounded or truncated the values, so
/// nothing finer can be compared.
fn enclosing_integers(text: &str) -> Option<(u64, u64)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let below = whole.parse::<u64>().ok().filter(|number| *number < MAX_EXACT_INTEGER)?;
    // `007` is an identifier.
    let is_plain = below.to_string() == whole && fraction.bytes().all(|byte| byte.is_ascii_digit());
    is_plain.then_some((below, below + u64::from(!fraction.is_empty())))
}

/// Returns whether only this text equals the operand. `1.5s` also equals `1500ms`, and `yes` equals `true`.
fn has_one_spelling(text: &str) -> bool {
    let is_quantity = text.parse::<Number>().is_ok() || text.parse::<Bytes>().is_ok() || parse_duration(text).is_ok();
    let is_version = text
        .trim_start_matches('v')
        .chars()
        .all(|c| c.is_ascii_digit() || ".+-".contains(c));
    let is_address = text.split('/').next().unwrap_or(text).parse::<IpAddr>().is_ok();
    let is_constant = ["true", "false", "yes", "no", "on", "off", "null"].contains(&text.to_ascii_lowercase().as_str());
    let is_plain =
        text.len() <= MAX_WORD_BYTES && text.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'\\');
    is_plain && !(is_quantity || is_version || is_address || is_constant)
}
