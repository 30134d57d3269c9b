//! Reads `name=value`, `name!=value` and `name>value`, the syntax of kubectl, Docker and most other tools, and
//! `name >= value` and `name in (a, b)`, that of SQL.
//!
//! They become ordinary terms, so indexes and the printed form of a filter need not know them.

use super::ast::{Expr, Glob, Op, Query, Span, Term, TermKind, Test};
use super::compile::{self, Strictness};
use super::diagnostic::{Diagnostic, Level};
use super::display::quote;
use super::list::{self, ValueList};
use super::parse::{ParseResult, Parser, glob};
use super::scan;
use super::schema::{FieldType, Schema, TextSearch};
use crate::time::TimeContext;

const IN: &str = "in";
const NOT_IN: &str = "not in";

/// The start of a comparison: its name's bytes, its operator and the offset of its value.
#[derive(Clone, Copy)]
struct Head {
    start: usize,
    end: usize,
    sign: &'static str,
    value: usize,
}

impl Head {
    fn is_spaced(self) -> bool {
        self.value > self.end + self.sign.len()
    }

    fn order(self) -> Option<Op> {
        let orders = [Op::Lt, Op::Le, Op::Gt, Op::Ge];
        orders.into_iter().find(|op| op.sign() == self.sign)
    }

    fn bracketed_list(self, text: &str) -> Option<ValueList> {
        list::bracketed(text, self.value).filter(|_| matches!(self.sign, IN | NOT_IN))
    }
}

impl Parser<'_> {
    /// Returns the end of the name at `start`. The name of a label or header may contain slashes.
    fn name_end(&self, start: usize) -> usize {
        let end = scan::name(self.text, start);
        if !self
            .checked
            .is_some_and(|(schema, _)| schema.has_prefix_of(&self.text[start..end]))
        {
            return end;
        }
        let length = self.text[end..].find(|c: char| c.is_whitespace() || ":=!<>~()\"\\".contains(c));
        length.map_or(self.text.len(), |length| end + length)
    }

    /// Returns the end of the field's name at `start`, if a colon makes it one.
    pub(super) fn field_end(&self, start: usize) -> Option<usize> {
        let end = self.name_end(start);
        if end == scan::name(self.text, start) {
            return scan::field(self.text, start);
        }
        self.text[end..].starts_with(':').then_some(end)
    }

    /// Returns a field's name. The rows of a closed schema know only the declared name, not an alias of it.
    pub(super) fn field_name(&self, start: usize, end: usize) -> String {
        let name = &self.text[start..end];
        let closed = self.checked.filter(|(schema, _)| schema.is_closed());
        let declared = closed.and_then(|(schema, _)| schema.get(name));
        declared.map_or(name, |field| &*field.name).to_owned()
    }

    /// Returns the start of the comparison at the current offset, if there is one.
    fn head(&self) -> Option<Head> {
        let (text, start) = (self.text, self.at);
        let end = self.name_end(start);
        if end == start {
            return None;
        }
        let compact = scan::operator(text, end).map(|sign| Head {
            start,
            end,
            sign,
            value: end + sign.len(),
        });
        self.spaced_head(start, end).or(compact)
    }

    /// Returns the start of a comparison that has a space before or after its operator.
    fn spaced_head(&self, start: usize, end: usize) -> Option<Head> {
        let text = self.text;
        let schema = self.extended_schema()?;
        let at = scan::space(text, end);
        let head = |sign, value| Head {
            start,
            end,
            sign,
            value,
        };
        if let Some((sign, value)) = list_operator(text, at) {
            let is_list = list::bracketed(text, value).is_some() && schema.allows(&text[start..end]);
            return is_list.then(|| head(sign, value));
        }
        let sql_sign = text[at..].starts_with("<>").then_some("!=");
        let sign = sql_sign.or_else(|| scan::operator(text, at))?;
        let head = head(sign, scan::space(text, at + sign.len()));
        let operand = &text[head.value..scan::chunk(text, head.value)];
        let is_other_term = scan::is_keyword(operand)
            || scan::field(operand, 0).is_some()
            || scan::is_comparison(operand)
            || scan::operator(operand, 0).is_some();
        if !head.is_spaced() || scan::boundary(text, head.value) || is_other_term {
            return None;
        }
        // In text, `message <none>` and `a > b` are words, and not an alphabetical order.
        let is_quantity = operand
            .trim_start_matches(['"', '\'', '-', '.'])
            .starts_with(char::is_numeric);
        let kind = schema.get(&text[start..end]).map_or(FieldType::Any, |field| field.kind);
        let has_order = !matches!(kind, FieldType::Any | FieldType::Keyword | FieldType::Text);
        let is_table = schema.text_search() == TextSearch::Never;
        (head.order().is_none() || is_quantity || has_order || is_table).then_some(head)
    }

    /// Consumes a comparison of a checked filter. Returns `None`, and consumes nothing, for any other term.
    pub(super) fn comparison(&mut self) -> ParseResult<Option<Expr>> {
        let (Some((schema, now)), Some(head)) = (self.checked, self.head()) else {
            return Ok(None);
        };
        let (text, start) = (self.text, head.start);
        let name = &text[start..head.end];
        let with_hint = |mut error: Diagnostic| {
            let end = scan::chunk(text, if head.is_spaced() { head.value } else { start });
            let end = head.bracketed_list(text).map_or(end, |list| list.end);
            let word = quote(&text[start..end]);
            error.message = format!("{}; quote it to search for the text: {word}", error.message);
            error
        };
        if !schema.allows(name) {
            let unknown = with_hint(Diagnostic::error(
                Span::new(start, head.end),
                schema.unknown_field(name),
            ));
            // Upper-case keys, as in `TASK=1`, are usual in text.
            let is_typo = schema.misspelt(name).is_some() && name.contains(char::is_lowercase);
            if schema.text_search() == TextSearch::Never || is_typo && !head.is_spaced() {
                return Err(unknown);
            }
            self.warn(unknown);
            return Ok(None);
        }
        if schema.text_search() != TextSearch::Always {
            return self.field_comparison(head, false).map(Some).map_err(with_hint);
        }
        let field = match self.field_comparison(head, true) {
            Ok(field) => field,
            // An unfinished comparison, such as `user=`, is a word.
            Err(error) => {
                if head.is_spaced() && schema.declares(name) {
                    self.warn(with_hint(error));
                }
                self.at = start;
                return Ok(None);
            }
        };
        let span = Span::new(start, self.at);
        let kind = TermKind::Text(glob(&text[span.range()]));
        let word = Expr::Term(Term { kind, span });
        let has_spaces = head.is_spaced() || text[span.range()].contains(", ");
        let words = has_spaces.then(|| self.separate_terms(span)).flatten();
        let Some(error) = first_error(&field, schema, now) else {
            let mut branches = vec![word];
            match field {
                Expr::Or(values) => branches.extend(values),
                single => branches.push(single),
            }
            // The words of `status in (500, 502)` are in many lines with another status, so the field decides if the
            // item has it.
            let is_present = list::condition(name, vec![(Test::Is(glob("*")), span)], span, false);
            branches.extend(words.map(|words| Expr::And(vec![words, Expr::Not(Box::new(is_present))])));
            return Ok(Some(Expr::Or(branches)));
        };
        let is_severity = schema.get(name).is_some_and(|field| field.kind == FieldType::Severity);
        let has_choices = is_severity || schema.values(name).is_some();
        if has_choices && schema.is_closed() {
            return Err(with_hint(error));
        }
        // In a log, `time=0.3` and `status=ok` are ordinary text.
        if has_choices || schema.is_closed() || head.sign != "=" {
            self.warn(with_hint(error));
        }
        Ok(Some(words.unwrap_or(word)))
    }

    fn warn(&mut self, diagnostic: Diagnostic) {
        self.warnings.push(Diagnostic {
            level: Level::Warning,
            ..diagnostic
        });
    }

    /// Consumes a comparison as a condition on its field. If it `is_also_text`, it ends where a word or phrase would.
    fn field_comparison(&mut self, head: Head, is_also_text: bool) -> ParseResult<Expr> {
        let (text, from) = (self.text, head.value);
        let (name, to) = (self.field_name(head.start, head.end), scan::chunk(text, from));
        let (raw, whole) = (&text[from..to], Span::new(head.start, to));
        if head.sign.contains('~') {
            let message = format!("unsupported operator `{}`: write {name}:/regex/", head.sign);
            return Err(Diagnostic::error(whole, message));
        }
        // Like `field:!=x`, a negated comparison leaves out the items that lack the field.
        let is_negated = matches!(head.sign, "!=" | NOT_IN);
        let comma_list = || self.comma_list(&name, from).filter(|_| head.order().is_none());
        if let Some(list) = head.bracketed_list(text).or_else(comma_list) {
            self.at = list.end;
            self.terms += list.values.len();
            let span = Span::new(head.start, list.end);
            return Ok(list::condition(&name, list.values, span, is_negated));
        }
        if scan::boundary(text, from) {
            let message = format!("`{name}{}` needs a value right after it", head.sign);
            return Err(Diagnostic::error(whole, message));
        }
        let is_quoted = raw.starts_with('"');
        if !is_also_text && !is_quoted && raw.split(',').skip(1).any(scan::is_comparison) {
            return Err(Diagnostic::error(whole, "separate conditions with spaces, not commas"));
        }
        self.at = from;
        let in_apostrophes = scan::in_apostrophes(text, from);
        let test = if let Some((inner, end)) = in_apostrophes.filter(|(_, end)| *end == to || head.is_spaced()) {
            self.at = end;
            head.order()
                .map_or_else(|| Test::Is(glob(inner)), |op| Test::Compare(op, inner.to_owned()))
        } else if let Some(op) = head.order() {
            Test::Compare(op, self.operand()?)
        } else if is_quoted {
            Test::Is(Glob::literal(self.quoted()?))
        } else if is_also_text {
            self.at = to;
            Test::Is(glob(raw))
        } else {
            self.test(head.start, head.end)?
        };
        let (span, value) = (Span::new(head.start, self.at), Span::new(from, self.at));
        if is_also_text && !scan::boundary(text, self.at) {
            return Err(Diagnostic::error(span, "unexpected text after the closing quote"));
        }
        Ok(list::condition(&name, vec![(test, value)], span, is_negated))
    }
}

/// Returns `in` or `not in`, in any case, and the offset of the list after it.
fn list_operator(text: &str, at: usize) -> Option<(&'static str, usize)> {
    let after = |word: &str, at: usize| {
        let end = scan::name(text, at);
        text[at..end].eq_ignore_ascii_case(word).then(|| scan::space(text, end))
    };
    match after("not", at) {
        Some(next) => Some((NOT_IN, after(IN, next)?)),
        None => Some((IN, after(IN, at)?)),
    }
}

fn first_error(expr: &Expr, schema: &Schema, now: &TimeContext) -> Option<Diagnostic> {
    let query = Query {
        expr: expr.clone(),
        ..Query::default()
    };
    let diagnostics = compile::compile(&query, schema, now, Strictness::Checked).diagnostics;
    diagnostics.into_iter().find(|found| found.level == Level::Error)
}
