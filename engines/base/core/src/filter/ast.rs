//! The syntax tree of a filter, with source spans.
//!
//! Operands remain text until the filter is compiled against a schema. A tree can therefore be stored, compared and
//! printed without an engine. Its `Display` output parses back to the same tree.

use std::ops::Range;

/// A byte range in the filter text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Span {
    /// The first byte.
    pub start: usize,
    /// One past the last byte.
    pub end: usize,
}

impl Span {
    pub(super) fn new(start: usize, end: usize) -> Span {
        Span { start, end }
    }

    /// Returns the span as a range.
    pub fn range(self) -> Range<usize> {
        self.start..self.end
    }
}

/// A whole filter.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Query {
    /// The condition to match.
    pub expr: Expr,
    /// `since:`, as typed.
    pub since: Option<TimeBound>,
    /// `until:`, as typed.
    pub until: Option<TimeBound>,
    /// `sort:`, the most important key first.
    pub sort: Vec<SortKey>,
    /// `limit:`.
    pub limit: Option<u64>,
}

/// The value of `since:` or `until:`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeBound {
    /// As typed.
    pub text: String,
    /// Location of the value.
    pub span: Span,
}

/// One key of a `sort:`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SortKey {
    /// The field.
    pub field: String,
    /// The direction.
    pub order: SortOrder,
    /// Location of the field name.
    pub span: Span,
}

/// A direction of sorting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SortOrder {
    /// The smallest first.
    Ascending,
    /// The largest first.
    Descending,
}

/// A condition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Expr {
    /// Everything matches: an empty filter.
    #[default]
    All,
    /// All of these; always two or more.
    And(Vec<Expr>),
    /// Any of these; always two or more.
    Or(Vec<Expr>),
    /// Not this.
    Not(Box<Expr>),
    /// One term.
    Term(Term),
}

/// A term and its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Term {
    /// The parsed term.
    pub kind: TermKind,
    /// The whole term, without a leading `-`.
    pub span: Span,
}

/// The kinds of term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TermKind {
    /// `word` or `"a phrase"`: found anywhere.
    Text(Glob),
    /// `/regex/`.
    Regex(Rx),
    /// `~fuzzy`.
    Fuzzy(String),
    /// `field:…`.
    Field {
        /// The dotted name.
        name: String,
        /// The condition on its value.
        test: Test,
        /// Location of the value.
        value: Span,
    },
}

/// A condition on a field's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Test {
    /// `field:value`, `field:"a value"`, `field:/api/*`.
    Is(Glob),
    /// `field:/re/`.
    Regex(Rx),
    /// `field:~fuzzy`.
    Fuzzy(String),
    /// `field:>=500`.
    Compare(Op, String),
    /// `field:1ms..2s`, `field:1ms..`, `field:..2s`: both ends are included.
    Range(Option<String>, Option<String>),
}

/// A comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Op {
    /// `=`: the whole value, also of a text field.
    Eq,
    /// `!=`: the field is present and has a different value.
    Ne,
    /// `<`
    Lt,
    /// `<=`
    Le,
    /// `>`
    Gt,
    /// `>=`
    Ge,
}

impl Op {
    /// All operators, with the longer symbols first.
    pub const ALL: [Op; 6] = [Op::Ge, Op::Le, Op::Ne, Op::Gt, Op::Lt, Op::Eq];

    /// Returns the operator's symbol.
    pub fn sign(self) -> &'static str {
        match self {
            Op::Eq => "=",
            Op::Ne => "!=",
            Op::Lt => "<",
            Op::Le => "<=",
            Op::Gt => ">",
            Op::Ge => ">=",
        }
    }
}

/// A regular expression as typed between slashes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rx {
    /// The pattern, in the syntax of the `regex` crate; a slash in it is written `\/`.
    pub pattern: String,
    /// Case sensitivity, set by the `i` flag.
    pub case: RxCase,
}

/// Case sensitivity of a regular expression.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RxCase {
    /// `/re/`
    Sensitive,
    /// `/re/i`
    Insensitive,
}

/// A wildcard pattern, stored as the literal parts between its `*`s. It has at least one part, and only the first and
/// last parts may be empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Glob(Vec<String>);

impl Glob {
    /// Creates a pattern without wildcards.
    pub fn literal(text: impl Into<String>) -> Glob {
        Glob(vec![text.into()])
    }

    /// Creates a pattern with a `*` between each pair of parts.
    pub fn pieces(pieces: impl IntoIterator<Item = String>) -> Glob {
        let mut all: Vec<String> = pieces.into_iter().collect();
        let last = all.len().saturating_sub(1);
        let mut at = 0;
        // Two stars in a row mean the same as one.
        all.retain(|piece| {
            at += 1;
            at == 1 || at == last + 1 || !piece.is_empty()
        });
        if all.is_empty() {
            all.push(String::new());
        }
        Glob(all)
    }

    /// Returns the literal parts.
    pub fn parts(&self) -> &[String] {
        &self.0
    }

    /// Returns the text if the pattern has no wildcard.
    pub fn as_literal(&self) -> Option<&str> {
        match self.0.as_slice() {
            [text] => Some(text),
            _ => None,
        }
    }

    /// Returns whether the pattern is a lone `*`, which matches any value.
    pub fn is_any(&self) -> bool {
        self.0.len() == 2 && self.0.iter().all(String::is_empty)
    }
}

impl Query {
    /// Zeroes every span, so that queries can be compared by structure.
    #[must_use]
    pub fn without_spans(mut self) -> Query {
        fn bare(expr: &mut Expr) {
            match expr {
                Expr::All => {}
                Expr::And(list) | Expr::Or(list) => list.iter_mut().for_each(bare),
                Expr::Not(inner) => bare(inner),
                Expr::Term(term) => {
                    term.span = Span::default();
                    if let TermKind::Field { value, .. } = &mut term.kind {
                        *value = Span::default();
                    }
                }
            }
        }
        bare(&mut self.expr);
        for moment in [&mut self.since, &mut self.until].into_iter().flatten() {
            moment.span = Span::default();
        }
        for key in &mut self.sort {
            key.span = Span::default();
        }
        self
    }

    /// Returns the conditions that must all hold.
    pub fn conjuncts(&self) -> &[Expr] {
        match &self.expr {
            Expr::All => &[],
            Expr::And(list) => list,
            other => std::slice::from_ref(other),
        }
    }
}
