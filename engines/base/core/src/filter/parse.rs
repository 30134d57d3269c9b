//! The filter parser.
//!
//! Recursive descent, with limits on length, depth and number of terms. Any input yields a tree or one error with a
//! span, in linear time and without panicking.

use super::ast::{Expr, Glob, Op, Query, Rx, RxCase, SortKey, SortOrder, Span, Term, TermKind, Test, TimeBound};
use super::diagnostic::Diagnostic;
use super::scan;
use super::schema::Schema;
use crate::time::TimeContext;
use crate::units::Number;

/// Maximum filter length in bytes.
pub const MAX_LENGTH: usize = 8192;
/// Maximum nesting depth of parentheses and negations.
pub const MAX_DEPTH: usize = 64;
/// Maximum number of terms.
pub const MAX_TERMS: usize = 512;

pub(super) type ParseResult<T> = Result<T, Diagnostic>;

pub(super) struct Parser<'a> {
    pub(super) text: &'a str,
    pub(super) at: usize,
    /// The context of a checked filter, in which `name=value` is a comparison.
    pub(super) checked: Option<(&'a Schema, &'a TimeContext)>,
    pub(super) warnings: Vec<Diagnostic>,
    depth: usize,
    groups: usize,
    pub(super) terms: usize,
    /// Whether lists and comparisons with spaces are read as plain terms.
    is_literal: bool,
    query: Query,
}

/// Parses a filter.
pub fn parse(text: &str) -> Result<Query, Diagnostic> {
    parse_with(text, None).map(|(query, _)| query)
}

/// Parses a filter, and returns it with the warnings about its comparisons.
pub(super) fn parse_with<'a>(
    text: &'a str,
    checked: Option<(&'a Schema, &'a TimeContext)>,
) -> ParseResult<(Query, Vec<Diagnostic>)> {
    if text.len() > MAX_LENGTH {
        let start = (0..=MAX_LENGTH)
            .rev()
            .find(|at| text.is_char_boundary(*at))
            .unwrap_or(0);
        let message = format!("filter is {} bytes long; the limit is {MAX_LENGTH}", text.len());
        return Err(Diagnostic::error(Span::new(start, text.len()), message));
    }
    let mut parser = Parser::new(text, checked);
    if let Some(expr) = parser.any_of()? {
        parser.query.expr = expr;
    }
    if parser.at < text.len() {
        // Only a closing parenthesis stops the descent early.
        let span = Span::new(parser.at, parser.at + 1);
        return Err(Diagnostic::error(
            span,
            "unmatched `)`; quote it to search for it: \")\"",
        ));
    }
    Ok((parser.query, parser.warnings))
}

pub(super) fn unquote(inner: &str) -> String {
    let mut text = String::with_capacity(inner.len());
    let mut chars = inner.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\\' => text.push(chars.next_if(|next| matches!(next, '"' | '\\')).unwrap_or('\\')),
            c => text.push(c),
        }
    }
    text
}

/// Unescapes unquoted text and splits it at wildcards.
fn pieces(raw: &str) -> Vec<String> {
    let mut all = vec![String::new()];
    let mut chars = raw.chars().peekable();
    while let Some(c) = chars.next() {
        let c = match c {
            '*' => {
                all.push(String::new());
                continue;
            }
            '\\' => chars.next_if(|next| scan::escapable(*next)).unwrap_or('\\'),
            c => c,
        };
        if let Some(last) = all.last_mut() {
            last.push(c);
        }
    }
    all
}

pub(super) fn glob(raw: &str) -> Glob {
    Glob::pieces(pieces(raw))
}

/// Unescapes unquoted text in which `*` is literal.
fn plain(raw: &str) -> String {
    pieces(raw).join("*")
}

impl<'a> Parser<'a> {
    fn new(text: &'a str, checked: Option<(&'a Schema, &'a TimeContext)>) -> Self {
        Parser {
            text,
            at: 0,
            checked,
            warnings: Vec::new(),
            depth: 0,
            groups: 0,
            terms: 0,
            is_literal: false,
            query: Query::default(),
        }
    }

    /// Returns the schema, if lists and comparisons with spaces are read.
    pub(super) fn extended_schema(&self) -> Option<&'a Schema> {
        let (schema, _) = self.checked?;
        (!self.is_literal && !schema.has_strict_syntax()).then_some(schema)
    }

    /// Parses a part of the text again, as separate terms.
    pub(super) fn separate_terms(&self, span: Span) -> Option<Expr> {
        let mut parser = Parser::new(&self.text[..span.end], self.checked);
        parser.at = span.start;
        parser.is_literal = true;
        parser.all_of().ok()?.filter(|_| parser.at == span.end)
    }

    pub(super) fn peek(&self) -> Option<char> {
        scan::peek(self.text, self.at)
    }

    fn space(&mut self) {
        self.at = scan::space(self.text, self.at);
    }

    fn slice(&self, start: usize, end: usize) -> &str {
        self.text.get(start..end).unwrap_or("")
    }

    /// Consumes `word` if it comes next as a whole word.
    fn keyword(&mut self, word: &str) -> bool {
        let found = self.text[self.at..].starts_with(word) && scan::boundary(self.text, self.at + word.len());
        if found {
            self.at += word.len();
        }
        found
    }

    fn at_keyword(&mut self, word: &str) -> bool {
        let start = self.at;
        let found = self.keyword(word);
        self.at = start;
        found
    }

    fn deeper(&mut self, start: usize) -> ParseResult<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            let message = format!("filter is nested too deeply; the limit is {MAX_DEPTH} levels");
            return Err(Diagnostic::error(Span::new(start, self.at.max(start)), message));
        }
        Ok(())
    }

    /// `a OR b OR c`
    fn any_of(&mut self) -> ParseResult<Option<Expr>> {
        let mut branches = Vec::new();
        let mut sign: Option<Span> = None;
        loop {
            let branch = self.all_of()?;
            let start = self.at;
            let more = self.keyword("OR");
            let here = Span::new(start, self.at);
            match (branch, sign) {
                (Some(branch), _) => branches.push(branch),
                (None, Some(sign)) => return Err(Diagnostic::error(sign, "OR needs a term on its right")),
                (None, None) if more => return Err(Diagnostic::error(here, "OR needs a term on its left")),
                (None, None) => {}
            }
            if !more {
                break;
            }
            sign = Some(here);
        }
        Ok(if branches.len() > 1 {
            Some(Expr::Or(branches))
        } else {
            branches.pop()
        })
    }

    /// `a b AND c`
    fn all_of(&mut self) -> ParseResult<Option<Expr>> {
        let mut all = Vec::new();
        let mut sign: Option<Span> = None;
        loop {
            self.space();
            let start = self.at;
            if matches!(self.peek(), None | Some(')')) || self.at_keyword("OR") {
                break;
            }
            if self.keyword("AND") {
                let here = Span::new(start, self.at);
                if sign.is_some() || all.is_empty() {
                    return Err(Diagnostic::error(here, "AND needs a term on its left"));
                }
                sign = Some(here);
                continue;
            }
            if let Some(expr) = self.unary()? {
                all.push(expr);
                sign = None;
            }
        }
        match sign {
            Some(sign) => Err(Diagnostic::error(sign, "AND needs a term on its right")),
            None => Ok(if all.len() > 1 { Some(Expr::And(all)) } else { all.pop() }),
        }
    }

    /// A term, perhaps negated; `None` for a directive.
    fn unary(&mut self) -> ParseResult<Option<Expr>> {
        let start = self.at;
        if self.keyword("NOT") {
            self.space();
            if matches!(self.peek(), None | Some(')')) || self.at_keyword("OR") || self.at_keyword("AND") {
                return Err(Diagnostic::error(
                    Span::new(start, start + 3),
                    "NOT needs a term on its right",
                ));
            }
            return self.negation(start).map(Some);
        }
        // A dash alone and an option (`--force`) are words.
        let next = scan::peek(self.text, self.at + 1);
        if self.peek() == Some('-') && next.is_some_and(|c| !c.is_whitespace() && c != '-' && c != ')') {
            self.at += 1;
            return self.negation(start).map(Some);
        }
        self.primary()
    }

    fn negation(&mut self, start: usize) -> ParseResult<Expr> {
        self.deeper(start)?;
        let inner = self.unary()?;
        self.depth -= 1;
        match inner {
            Some(inner) => Ok(Expr::Not(Box::new(inner))),
            None => {
                let message = "since, until, sort and limit cannot be negated; `until:` is the opposite of `since:`";
                Err(Diagnostic::error(Span::new(start, self.at), message))
            }
        }
    }

    fn primary(&mut self) -> ParseResult<Option<Expr>> {
        let start = self.at;
        if self.peek() == Some('(') {
            return self.group().map(Some);
        }
        let expr = match self.comparison()?.or_else(|| self.field_list()) {
            Some(expr) => expr,
            None => {
                let kind = match self.field_end(start) {
                    Some(end) if super::DIRECTIVES.contains(&self.slice(start, end)) => {
                        self.directive(start, end)?;
                        return Ok(None);
                    }
                    Some(end) => self.field(start, end)?,
                    None => self.text()?,
                };
                let span = Span::new(start, self.at);
                Expr::Term(Term { kind, span })
            }
        };
        self.terms += 1;
        let span = Span::new(start, self.at);
        if self.terms > MAX_TERMS {
            return Err(Diagnostic::error(
                span,
                format!("too many terms; the limit is {MAX_TERMS}"),
            ));
        }
        Ok(Some(expr))
    }

    fn group(&mut self) -> ParseResult<Expr> {
        let start = self.at;
        self.at += 1;
        self.deeper(start)?;
        self.groups += 1;
        let inner = self.any_of()?;
        self.groups -= 1;
        self.depth -= 1;
        if self.peek() != Some(')') {
            return Err(Diagnostic::error(Span::new(start, start + 1), "unclosed `(`"));
        }
        self.at += 1;
        inner.ok_or_else(|| Diagnostic::error(Span::new(start, self.at), "empty parentheses"))
    }

    /// A term without a field.
    fn text(&mut self) -> ParseResult<TermKind> {
        let start = self.at;
        match self.peek() {
            Some('"') => Ok(TermKind::Text(Glob::literal(self.quoted()?))),
            Some('/') if scan::regex(self.text, start).is_some() => Ok(TermKind::Regex(self.regex())),
            Some('~') if !scan::boundary(self.text, start + 1) => {
                self.at += 1;
                self.operand().map(TermKind::Fuzzy)
            }
            _ => {
                self.at = scan::chunk(self.text, start);
                Ok(TermKind::Text(glob(self.slice(start, self.at))))
            }
        }
    }

    pub(super) fn quoted(&mut self) -> ParseResult<String> {
        let start = self.at;
        let Some(end) = scan::quoted(self.text, start) else {
            return Err(Diagnostic::error(Span::new(start, self.text.len()), "unclosed quote"));
        };
        self.at = end;
        Ok(unquote(self.slice(start + 1, end - 1)))
    }

    /// Consumes a regular expression that the scanner has already recognized.
    fn regex(&mut self) -> Rx {
        let start = self.at;
        let (close, end) = scan::regex(self.text, start).unwrap_or((self.text.len(), self.text.len()));
        self.at = end;
        let case = if end - close > 1 {
            RxCase::Insensitive
        } else {
            RxCase::Sensitive
        };
        Rx {
            pattern: self.slice(start + 1, close).to_owned(),
            case,
        }
    }

    /// Quoted or unquoted text without wildcards.
    pub(super) fn operand(&mut self) -> ParseResult<String> {
        if self.peek() == Some('"') {
            return self.quoted();
        }
        let start = self.at;
        self.at = scan::chunk(self.text, start);
        Ok(plain(self.slice(start, self.at)))
    }

    fn needs_value(&self, start: usize, end: usize) -> Diagnostic {
        let name = self.slice(start, end);
        let message =
            format!("`{name}:` needs a value right after the colon; quote it to search for the text: \"{name}:\"");
        Diagnostic::error(Span::new(start, self.at), message)
    }

    fn field(&mut self, start: usize, end: usize) -> ParseResult<TermKind> {
        self.at = end + 1;
        if scan::boundary(self.text, self.at) {
            return Err(self.needs_value(start, end));
        }
        let value = self.at;
        let test = self.test(start, end)?;
        Ok(TermKind::Field {
            name: self.field_name(start, end),
            test,
            value: Span::new(value, self.at),
        })
    }

    pub(super) fn test(&mut self, start: usize, end: usize) -> ParseResult<Test> {
        let op = Op::ALL
            .into_iter()
            .find(|op| self.text[self.at..].starts_with(op.sign()));
        if let Some(op) = op {
            self.at += op.sign().len();
            if scan::boundary(self.text, self.at) {
                return Err(self.needs_value(start, end));
            }
            return Ok(Test::Compare(op, self.operand()?));
        }
        match self.peek() {
            Some('~') if !scan::boundary(self.text, self.at + 1) => {
                self.at += 1;
                Ok(Test::Fuzzy(self.operand()?))
            }
            Some('/') if scan::regex(self.text, self.at).is_some() => Ok(Test::Regex(self.regex())),
            Some('"') => {
                let low = self.quoted()?;
                let rest = &self.text[self.at..];
                if rest.starts_with("..") && !rest.starts_with("...") {
                    self.at += 2;
                    let high = self.high()?;
                    return Ok(Test::Range(Some(low), high));
                }
                Ok(Test::Is(Glob::literal(low)))
            }
            _ => {
                let from = self.at;
                let to = scan::chunk(self.text, from);
                let Some(dots) = scan::dots(self.text, from, to) else {
                    self.at = to;
                    return Ok(Test::Is(glob(self.slice(from, to))));
                };
                let low = (dots > from).then(|| plain(self.slice(from, dots)));
                self.at = dots + 2;
                let high = self.high()?;
                Ok(Test::Range(low, high))
            }
        }
    }

    /// Parses the upper bound of a range. A parenthesis there is literal, as it is inside a word.
    fn high(&mut self) -> ParseResult<Option<String>> {
        match self.peek() {
            None | Some(')') => Ok(None),
            Some(c) if c.is_whitespace() => Ok(None),
            Some(_) => self.operand().map(Some),
        }
    }

    fn directive(&mut self, start: usize, end: usize) -> ParseResult<()> {
        self.at = end + 1;
        let from = self.at;
        if scan::boundary(self.text, from) {
            return Err(self.needs_value(start, end));
        }
        let value = self.operand()?;
        let span = Span::new(from, self.at);
        let whole = Span::new(start, self.at);
        let name = self.slice(start, end).to_owned();
        if self.groups > 0 {
            let message = format!("`{name}:` applies to the whole filter and is not allowed in parentheses");
            return Err(Diagnostic::error(whole, message));
        }
        let taken = match name.as_str() {
            "since" => self.query.since.replace(TimeBound { text: value, span }).is_some(),
            "until" => self.query.until.replace(TimeBound { text: value, span }).is_some(),
            "limit" => {
                let Ok(Number::Int(count)) = value.parse() else {
                    return Err(Diagnostic::error(span, "limit needs a whole number such as 50"));
                };
                let Ok(count) = u64::try_from(count) else {
                    return Err(Diagnostic::error(span, "limit must be between 0 and 2^64 - 1"));
                };
                self.query.limit.replace(count).is_some()
            }
            _ => {
                self.sort(&value, span)?;
                false
            }
        };
        if taken {
            return Err(Diagnostic::error(whole, format!("`{name}:` is given twice")));
        }
        Ok(())
    }

    fn sort(&mut self, value: &str, span: Span) -> ParseResult<()> {
        // Offsets within the value are those of the text only when nothing was escaped or quoted.
        let literal = self.slice(span.start, span.end) == value;
        let mut offset = 0;
        for key in value.split(',') {
            let (order, field) = match key.strip_prefix('-') {
                Some(field) => (SortOrder::Descending, field),
                None => (SortOrder::Ascending, key.strip_prefix('+').unwrap_or(key)),
            };
            let end = offset + key.len();
            let here = if literal {
                Span::new(span.start + end - field.len(), span.start + end)
            } else {
                span
            };
            if field.is_empty() || scan::name(field, 0) != field.len() {
                let message = "sort needs a field name; prefix it with `-` for descending order: sort:-duration";
                return Err(Diagnostic::error(here, message));
            }
            if self.query.sort.len() >= MAX_TERMS {
                return Err(Diagnostic::error(here, "too many sort keys"));
            }
            self.query.sort.push(SortKey {
                field: field.to_owned(),
                order,
                span: here,
            });
            offset = end + 1;
        }
        Ok(())
    }
}
