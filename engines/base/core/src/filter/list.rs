//! Reads lists of values: `status:500,502` and `status in (500, 502)`.
//!
//! A list becomes one ordinary term for each value.

use super::ast::{Expr, Glob, Span, Term, TermKind, Test};
use super::parse::{Parser, glob, unquote};
use super::scan;
use super::schema::{FieldType, Schema};
use super::value_set::ValueSet;
use crate::units::Number;

/// The values of a list, and the offset after it.
pub(super) struct ValueList {
    pub(super) values: Vec<(Test, Span)>,
    pub(super) end: usize,
}

/// Returns whether `text` is a number or a class of statuses. The `000` of `1,000` is neither.
fn is_numeric(text: &str) -> bool {
    let has_leading_zero = matches!(text.as_bytes(), [b'0', b'0'..=b'9', ..]);
    let set = ValueSet::from_test(&Test::Is(Glob::literal(text)));
    !has_leading_zero && (text.parse::<Number>().is_ok() || matches!(set, Some(ValueSet::Statuses(_))))
}

fn bare_value_end(text: &str, at: usize) -> usize {
    let length = text[at..].find(|c: char| c.is_whitespace() || ",()[]\"\\".contains(c));
    length.map_or(text.len(), |length| at + length)
}

/// Returns the quoted or bare value at `at`, and its end.
fn value(text: &str, at: usize) -> Option<(Glob, usize)> {
    match scan::peek(text, at)? {
        '"' => {
            let end = scan::quoted(text, at)?;
            Some((Glob::literal(unquote(&text[at + 1..end - 1])), end))
        }
        '\'' => {
            let close = at + 1 + text[at + 1..].find('\'')?;
            Some((Glob::literal(&text[at + 1..close]), close + 1))
        }
        _ => {
            let end = bare_value_end(text, at);
            (end > at).then(|| (glob(&text[at..end]), end))
        }
    }
}

/// Returns the list `(a, b)` or `[a, b]` that starts at `at`.
pub(super) fn bracketed(text: &str, at: usize) -> Option<ValueList> {
    let close = match scan::peek(text, at)? {
        '(' => ')',
        '[' => ']',
        _ => return None,
    };
    let mut values = Vec::new();
    let mut separator = at;
    loop {
        let start = scan::space(text, separator + 1);
        let (glob, end) = value(text, start)?;
        // `error in (path:/api)` is two words and a group.
        if scan::field(text, start).is_some() || scan::is_comparison(&text[start..]) {
            return None;
        }
        values.push((Test::Is(glob), Span::new(start, end)));
        separator = scan::space(text, end);
        match scan::peek(text, separator)? {
            ',' => {}
            c if c == close && scan::boundary(text, separator + 1) => break,
            _ => return None,
        }
    }
    Some(ValueList {
        values,
        end: separator + 1,
    })
}

/// Returns the list `a,b` or `a, b` that starts at `at`, if the values are numbers or the field has fixed values.
fn comma_separated(text: &str, at: usize, name: &str, schema: &Schema) -> Option<ValueList> {
    let kind = schema.get(name).map_or(FieldType::Any, |field| field.kind);
    let has_fixed_values = kind == FieldType::Severity || schema.values(name).is_some();
    let can_be_text = matches!(kind, FieldType::Any | FieldType::Keyword);
    let is_value = |word: &str| {
        if has_fixed_values {
            let is_plain = word.chars().all(|c| c.is_alphanumeric() || "-_*".contains(c));
            is_plain && !word.is_empty() && !scan::is_keyword(word)
        } else {
            (can_be_text || kind == FieldType::Number) && is_numeric(word)
        }
    };
    let mut values = Vec::new();
    let mut start = at;
    let end = loop {
        let end = bare_value_end(text, start);
        if !is_value(&text[start..end]) {
            return None;
        }
        values.push((Test::Is(glob(&text[start..end])), Span::new(start, end)));
        if scan::peek(text, end) != Some(',') {
            break end;
        }
        start = scan::space(text, end + 1);
    };
    if values.len() < 2 || !scan::boundary(text, end) {
        return None;
    }
    // A value such as the ports `80,443` still matches its own text.
    if can_be_text && !has_fixed_values {
        values.push((Test::Is(Glob::literal(&text[at..end])), Span::new(at, end)));
    }
    Some(ValueList { values, end })
}

/// Returns the condition that a field passes one of `tests`. If it `is_negated`, the field must exist and pass none.
pub(super) fn condition(name: &str, tests: Vec<(Test, Span)>, span: Span, is_negated: bool) -> Expr {
    let term = |(test, value)| {
        let name = name.to_owned();
        let kind = TermKind::Field { name, test, value };
        Expr::Term(Term { kind, span })
    };
    let mut terms = Vec::from_iter(tests.into_iter().map(term));
    if is_negated {
        let is_present = term((Test::Is(glob("*")), span));
        let exclusions = terms.into_iter().map(|term| Expr::Not(Box::new(term)));
        return Expr::And(std::iter::once(is_present).chain(exclusions).collect());
    }
    if terms.len() == 1 {
        terms.remove(0)
    } else {
        Expr::Or(terms)
    }
}

impl Parser<'_> {
    /// Returns the list with commas that starts at `at`, if this filter and field can have one.
    pub(super) fn comma_list(&self, name: &str, at: usize) -> Option<ValueList> {
        comma_separated(self.text, at, name, self.extended_schema()?)
    }

    /// Consumes `name:a,b`, `name:=a,b` or `name:!=a,b`. Returns `None`, and consumes nothing, for any other term.
    pub(super) fn field_list(&mut self) -> Option<Expr> {
        let start = self.at;
        let end = self.field_end(start)?;
        let name = self.field_name(start, end);
        let sign = scan::operator(self.text, end + 1).unwrap_or("");
        if super::DIRECTIVES.contains(&name.as_str()) || !matches!(sign, "" | "=" | "!=") {
            return None;
        }
        let list = self.comma_list(&name, end + 1 + sign.len())?;
        self.at = list.end;
        self.terms += list.values.len();
        Some(condition(&name, list.values, Span::new(start, list.end), sign == "!="))
    }
}
