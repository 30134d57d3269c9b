//! The filter language shared by all panes and commands.
//!
//! | Syntax | Matches |
//! | --- | --- |
//! | `word`, `"a phrase"` | the text anywhere; `*` in a word is a wildcard |
//! | `/regex/`, `/regex/i` | the expression; a path such as `/var/log` is a word |
//! | `~fuzzy` | the letters in order and close together |
//! | `field:value` | a whole keyword field, a substring of a text field, or an equal typed value |
//! | `field:/api/*`, `field:*` | with wildcards; any value |
//! | `field:>=500`, `< <= > = !=` | compared by the value's type |
//! | `field:1ms..2s`, `1ms..`, `..2s` | an inclusive range |
//! | `status:5xx`, `client:10.0.0.0/8` | a class of statuses; the addresses of a network |
//! | `field:/re/`, `field:~fuzzy` | the value's text |
//! | `-term`, `NOT term` | negation |
//! | `a b`, `a AND b`, `a OR b`, `( )` | AND binds tighter than OR |
//! | `since:15m` `until:12:30` `sort:-duration,time` `limit:50` | directives for the whole filter |
//!
//! Matching is case-insensitive unless the term has an upper-case letter. A backslash escapes the next character. A
//! missing field matches nothing, so `-field:x` includes items without the field and `field:!=x` does not.
//!
//! [`Filter::checked`] also reads `field=value`, `field != value`, `field > value`, `field in (a, b)` and
//! `status:500,502`, and refuses a filter that could only match nothing. Use it for everything that a user types.
//!
//! A [`Filter`] is immutable and stateless, and never reads a clock.

mod ast;
mod check;
#[cfg(test)]
mod checked_tests;
mod compare;
mod comparison;
mod compile;
mod complete;
mod diagnostic;
mod display;
mod fields;
mod list;
mod mistakes;
mod needle;
mod parse;
#[cfg(test)]
mod properties;
mod scan;
mod schema;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod typed_tests;
mod value_set;

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

pub use ast::{Expr, Glob, Op, Query, Rx, RxCase, SortKey, SortOrder, Span, Term, TermKind, Test, TimeBound};
pub use check::Comparison;
pub use complete::{Completion, CompletionKind, MAX_COMPLETIONS, complete};
pub use diagnostic::{Diagnostic, Level};
pub use fields::Fields;
pub use parse::{MAX_DEPTH, MAX_LENGTH, MAX_TERMS, parse};
pub use scan::has_alternatives;
pub use schema::{Field, FieldType, Openness, Schema, TextSearch};

use compile::Strictness;

use crate::time::{TimeContext, TimeSpec, Timestamp};

/// Reserved names that apply to the whole filter instead of naming a field.
pub const DIRECTIVES: [&str; 4] = ["since", "until", "sort", "limit"];

#[derive(Debug)]
struct CompiledQuery {
    query: Query,
    node: compile::Node,
    since: Option<TimeSpec>,
    until: Option<TimeSpec>,
    /// The time of compilation, if a term depends on it.
    timed: Option<Timestamp>,
    warnings: Vec<Diagnostic>,
}

/// A field whose value a filter compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ComparedField<'a> {
    /// The dotted name.
    pub name: &'a str,
    /// Whether the term was written as `name=value` and also matches that text.
    pub is_also_text: bool,
}

/// A compiled filter. Cloning only increments a reference count.
#[derive(Debug, Clone)]
pub struct Filter {
    compiled: Arc<CompiledQuery>,
    from: Option<Timestamp>,
    to: Option<Timestamp>,
}

impl Default for Filter {
    /// The empty filter, which everything matches.
    fn default() -> Self {
        let query = Query::default();
        let compiled = CompiledQuery {
            query,
            node: compile::Node::All,
            since: None,
            until: None,
            timed: None,
            warnings: Vec::new(),
        };
        Filter {
            compiled: Arc::new(compiled),
            from: None,
            to: None,
        }
    }
}

impl Filter {
    /// Parses and compiles a filter. The error lists at least one [`Level::Error`], plus any warnings, in source order.
    pub fn new(text: &str, schema: &Schema, now: &TimeContext) -> Result<Filter, Vec<Diagnostic>> {
        Filter::compile(parse(text).map_err(|error| vec![error])?, schema, now)
    }

    /// Parses and compiles a filter that a user typed. Unlike [`Filter::new`], it reads `name=value`, `name!=value` and
    /// `name>value` as comparisons (see [`TextSearch`]), also with spaces or a list of values. It fails with the choices
    /// for an unknown field of a closed schema or a value outside [`Schema::with_values`].
    ///
    /// Its [`Filter::warnings`] are probable mistakes that only the data can confirm. Report them if nothing matches.
    pub fn checked(text: &str, schema: &Schema, now: &TimeContext) -> Result<Filter, Vec<Diagnostic>> {
        let (query, mut found) = parse::parse_with(text, Some((schema, now))).map_err(|error| vec![error])?;
        let mut compiled = compile::compile(&query, schema, now, Strictness::Checked);
        found.append(&mut compiled.diagnostics);
        found.extend(mistakes::find(&query.expr, text, schema));
        // Callers with room for one message show the first.
        found.sort_by_key(|found| (found.level != Level::Error, found.span.start));
        found.dedup();
        compiled.diagnostics = found;
        Filter::from_compiled(query, compiled, now)
    }

    /// Compiles a parsed query.
    pub fn compile(query: Query, schema: &Schema, now: &TimeContext) -> Result<Filter, Vec<Diagnostic>> {
        let compiled = compile::compile(&query, schema, now, Strictness::Lenient);
        Filter::from_compiled(query, compiled, now)
    }

    fn from_compiled(
        query: Query,
        compiled: compile::CompileOutput,
        now: &TimeContext,
    ) -> Result<Filter, Vec<Diagnostic>> {
        if !compiled.is_valid() {
            return Err(compiled.diagnostics);
        }
        let compile::CompileOutput {
            node,
            since,
            until,
            timed,
            diagnostics,
        } = compiled;
        let timed = timed.then_some(now.at);
        let compiled = Arc::new(CompiledQuery {
            query,
            node,
            since,
            until,
            timed,
            warnings: diagnostics,
        });
        Ok(Filter {
            compiled,
            from: None,
            to: None,
        }
        .at(now.at))
    }

    /// Returns the filter with relative bounds such as `since:15m` resolved against `now`.
    #[must_use]
    pub fn at(&self, now: Timestamp) -> Filter {
        let from = self.compiled.since.map(|when| when.start(now));
        let to = self.compiled.until.map(|when| when.start(now));
        Filter {
            compiled: Arc::clone(&self.compiled),
            from,
            to,
        }
    }

    /// Whether an item passes: its time is within `since:` and `until:`, and every term matches.
    pub fn matches<F: Fields + ?Sized>(&self, item: &F) -> bool {
        self.matches_observed(item, &mut |_| {})
    }

    /// As [`Filter::matches`], and passes each `<`, `>` and range that it evaluates to `observe`. An impossible
    /// comparison, such as of `1.5s` with `1`, does not match and should be reported. Missing values are not passed.
    pub fn matches_observed<F: Fields + ?Sized>(&self, item: &F, observe: &mut dyn FnMut(&Comparison<'_>)) -> bool {
        if self.from.is_some() || self.to.is_some() {
            let time = item.time();
            let early = matches!((self.from, time), (Some(from), Some(at)) if at < from);
            let late = matches!((self.to, time), (Some(to), Some(at)) if at > to);
            if early || late {
                return false;
            }
        }
        self.compiled.node.matches(item, observe)
    }

    /// Compares two items by the `sort:` keys, if any. Items without a value come last in either direction.
    pub fn compare<F: Fields + ?Sized>(&self, a: &F, b: &F) -> Ordering {
        let by_key = |key: &SortKey| match (a.field(&key.field), b.field(&key.field)) {
            (Some(a), Some(b)) => match key.order {
                SortOrder::Ascending => compare::order(a, b),
                SortOrder::Descending => compare::order(b, a),
            },
            (a, b) => a.is_none().cmp(&b.is_none()),
        };
        self.compiled
            .query
            .sort
            .iter()
            .map(by_key)
            .find(|order| order.is_ne())
            .unwrap_or(Ordering::Equal)
    }

    /// Returns the value of `limit:`.
    pub fn limit(&self) -> Option<u64> {
        self.compiled.query.limit
    }

    /// Returns the `sort:` keys, most significant first.
    pub fn sort(&self) -> &[SortKey] {
        &self.compiled.query.sort
    }

    /// Returns the inclusive bounds of `since:` and `until:`, for engines that can seek.
    pub fn window(&self) -> (Option<Timestamp>, Option<Timestamp>) {
        (self.from, self.to)
    }

    /// Returns whether a bound is relative, so that [`Filter::at`] must be called as time passes.
    pub fn slides(&self) -> bool {
        [self.compiled.since, self.compiled.until]
            .into_iter()
            .flatten()
            .any(|when| matches!(when, TimeSpec::Ago(_)))
    }

    /// Returns whether the filter has no terms and no directives.
    pub fn is_empty(&self) -> bool {
        self.compiled.query == Query::default()
    }

    /// Returns the warnings about undeclared fields, with suggestions.
    pub fn warnings(&self) -> &[Diagnostic] {
        &self.compiled.warnings
    }

    /// Returns the fields whose values the terms compare. Tests for presence, such as `error:*`, are left out.
    pub fn compared_fields(&self) -> Vec<ComparedField<'_>> {
        fn collect<'a>(expr: &'a Expr, text_spans: &[Span], all: &mut Vec<ComparedField<'a>>) {
            match expr {
                Expr::All => {}
                Expr::And(list) => list.iter().for_each(|expr| collect(expr, text_spans, all)),
                Expr::Or(list) => {
                    let span = |expr: &Expr| match expr {
                        Expr::Term(term) if matches!(term.kind, TermKind::Text(_)) => Some(term.span),
                        _ => None,
                    };
                    let spans = Vec::from_iter(list.iter().filter_map(span));
                    list.iter().for_each(|expr| collect(expr, &spans, all));
                }
                Expr::Not(inner) => collect(inner, text_spans, all),
                Expr::Term(term) => {
                    if let TermKind::Field { name, test, .. } = &term.kind
                        && !matches!(test, Test::Is(glob) if glob.is_any())
                    {
                        let is_also_text = text_spans.contains(&term.span);
                        all.push(ComparedField { name, is_also_text });
                    }
                }
            }
        }
        let mut all = Vec::new();
        collect(&self.compiled.query.expr, &[], &mut all);
        all
    }

    /// Returns the parse tree.
    pub fn query(&self) -> &Query {
        &self.compiled.query
    }

    /// Returns whether every match of this filter also matches `earlier`, so that only the earlier matches need
    /// rechecking. False negatives are possible. Both filters must be compiled against the same schema.
    pub fn narrows(&self, earlier: &Filter) -> bool {
        let bounds = |this: Option<Timestamp>, that: Option<Timestamp>, inner: Ordering| match (this, that) {
            (_, None) => true,
            (None, Some(_)) => false,
            (Some(this), Some(that)) => this == that || this.cmp(&that) == inner,
        };
        let (mine, theirs) = (
            self.query().clone().without_spans(),
            earlier.query().clone().without_spans(),
        );
        // The meaning of a time inside a term can depend on when the filter was compiled.
        self.compiled.timed == earlier.compiled.timed
            && bounds(self.from, earlier.from, Ordering::Greater)
            && bounds(self.to, earlier.to, Ordering::Less)
            && theirs
                .conjuncts()
                .iter()
                .all(|old| mine.conjuncts().iter().any(|new| implies(new, old)))
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.compiled.query.fmt(f)
    }
}

/// Returns whether `new` implies `old`: it is the same term, or a word that contains the old word.
fn implies(new: &Expr, old: &Expr) -> bool {
    fn word(expr: &Expr) -> Option<&str> {
        match expr {
            Expr::Term(Term {
                kind: TermKind::Text(glob),
                ..
            }) => glob.as_literal().filter(|text| text.is_ascii()),
            _ => None,
        }
    }
    new == old
        || match (word(new), word(old)) {
            (Some(new), Some(old)) if needle::ignores_case([old]) => new.to_ascii_lowercase().contains(old),
            (Some(new), Some(old)) => new.contains(old),
            _ => false,
        }
}
