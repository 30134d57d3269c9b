//! Derives the trigrams that a match must contain from a pattern's HIR.
//!
//! The HIR is already case-folded, so `-i` appears as character classes. For each node this computes the exact set of
//! strings, the prefixes and the suffixes (each only while small), and a trigram query. Whatever exceeds a limit
//! becomes "anything", so a plan can have false positives but never false negatives.

use std::collections::BTreeSet;

use regex_syntax::hir::{Class, Hir, HirKind};

use crate::grams::{counts, gram};

/// Larger exact sets are reduced to prefixes and suffixes.
const MAX_STRINGS: usize = 64;

/// Longer exact strings are reduced to prefixes and suffixes.
const MAX_STRING_LEN: usize = 256;

/// A longer prefix or suffix is shortened after its trigrams are recorded.
const MAX_AFFIX_LEN: usize = 24;

/// A larger class is treated as any character.
const MAX_CLASS_SIZE: usize = 24;

/// Maximum number of times that a repetition is unrolled.
const MAX_COPIES: u32 = 3;

/// A plan with more nodes matches everything.
const MAX_PLAN_SIZE: usize = 20_000;

/// A boolean query over trigrams that selects the blocks to search.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// Matches every block.
    All,
    /// This gram: three bytes, the first in the highest of the lower 24 bits.
    Gram(u32),
    /// All of these.
    And(Vec<Query>),
    /// One of these.
    Or(Vec<Query>),
}

impl Query {
    fn and(self, other: Query) -> Query {
        match (self, other) {
            (Query::All, q) | (q, Query::All) => q,
            (Query::And(mut a), Query::And(b)) => {
                a.extend(b);
                Query::And(a)
            }
            (Query::And(mut a), q) | (q, Query::And(mut a)) => {
                a.push(q);
                Query::And(a)
            }
            (a, b) => Query::And(vec![a, b]),
        }
    }

    /// Removes duplicates and unwraps single-element groups.
    fn tidy(self) -> Query {
        let (parts, is_and) = match self {
            Query::And(parts) => (parts, true),
            Query::Or(parts) => (parts, false),
            other => return other,
        };
        let set: BTreeSet<Query> = parts.into_iter().map(Query::tidy).collect();
        let mut parts: Vec<Query> = set.into_iter().collect();
        if is_and {
            parts.retain(|q| *q != Query::All);
        } else if parts.contains(&Query::All) {
            return Query::All;
        }
        match (parts.len(), is_and) {
            (0, true) => Query::All,
            (1, _) => parts.swap_remove(0),
            (_, true) => Query::And(parts),
            (_, false) => Query::Or(parts),
        }
    }

    fn size(&self) -> usize {
        match self {
            Query::All | Query::Gram(_) => 1,
            Query::And(parts) | Query::Or(parts) => 1 + parts.iter().map(Query::size).sum::<usize>(),
        }
    }

    /// Whether a text with these grams is accepted.
    #[must_use]
    pub fn accepts(&self, has: &impl Fn(u32) -> bool) -> bool {
        match self {
            Query::All => true,
            Query::Gram(gram) => has(*gram),
            Query::And(parts) => parts.iter().all(|q| q.accepts(has)),
            Query::Or(parts) => parts.iter().any(|q| q.accepts(has)),
        }
    }
}

/// Pattern syntax options. The fields correspond to ripgrep's flags.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::struct_excessive_bools)]
pub struct Syntax {
    /// Patterns are literal strings.
    pub fixed_strings: bool,
    /// Matching is, or may be (smart case), case-insensitive.
    pub any_case: bool,
    /// Classes are Unicode-aware.
    pub unicode: bool,
    /// `.` matches a line feed.
    pub dot_matches_new_line: bool,
    /// Lines may end with a carriage return too.
    pub crlf: bool,
}

/// Returns the query for blocks that can match any of the patterns. Invalid patterns give [`Query::All`], which leaves
/// the error to the regex engine.
#[must_use]
pub fn plan<P: AsRef<str>>(patterns: &[P], syntax: Syntax) -> Query {
    let mut alternatives = Vec::with_capacity(patterns.len());
    let mut size = 0;
    for pattern in patterns {
        let pattern = pattern.as_ref();
        let query = if syntax.fixed_strings && !syntax.any_case {
            strings([pattern.as_bytes()])
        } else {
            let escaped;
            let pattern = if syntax.fixed_strings {
                escaped = regex_syntax::escape(pattern);
                escaped.as_str()
            } else {
                pattern
            };
            let parsed = regex_syntax::ParserBuilder::new()
                .utf8(false)
                .multi_line(true)
                .case_insensitive(syntax.any_case)
                .unicode(syntax.unicode)
                .dot_matches_new_line(syntax.dot_matches_new_line)
                .crlf(syntax.crlf)
                .build()
                .parse(pattern);
            match parsed {
                Ok(hir) => plan_hir(&hir),
                Err(_) => return Query::All,
            }
        };
        size += query.size();
        if query == Query::All || size > MAX_PLAN_SIZE {
            return Query::All;
        }
        alternatives.push(query);
    }
    if alternatives.is_empty() {
        return Query::All;
    }
    Query::Or(alternatives).tidy()
}

/// Returns the query for blocks that can match `hir`.
#[must_use]
pub fn plan_hir(hir: &Hir) -> Query {
    MatchInfo::of(hir).all().tidy()
}

type Strings = BTreeSet<Vec<u8>>;

/// Properties of all strings that an HIR node matches.
#[derive(Clone, Debug)]
struct MatchInfo {
    /// All of them, if they are few.
    exact: Option<Strings>,
    /// Each begins with one of these.
    prefix: Strings,
    /// Each ends with one of these.
    suffix: Strings,
    /// Each satisfies this query.
    query: Query,
    /// How large `query` is.
    weight: usize,
}

impl MatchInfo {
    fn exact(strings: Strings) -> MatchInfo {
        MatchInfo {
            exact: Some(strings),
            ..MatchInfo::anything()
        }
        .bounded()
    }

    fn one(string: &[u8]) -> MatchInfo {
        MatchInfo::exact(Strings::from([string.to_vec()]))
    }

    fn anything() -> MatchInfo {
        MatchInfo {
            exact: None,
            prefix: Strings::from([Vec::new()]),
            suffix: Strings::from([Vec::new()]),
            query: Query::All,
            weight: 0,
        }
    }

    fn of(hir: &Hir) -> MatchInfo {
        match hir.kind() {
            HirKind::Empty | HirKind::Look(_) => MatchInfo::one(b""),
            HirKind::Literal(literal) => MatchInfo::one(&literal.0),
            HirKind::Class(class) => of_class(class),
            HirKind::Capture(capture) => MatchInfo::of(&capture.sub),
            HirKind::Concat(parts) => parts
                .iter()
                .map(MatchInfo::of)
                .fold(MatchInfo::one(b""), MatchInfo::then),
            HirKind::Alternation(parts) => {
                let mut parts = parts.iter().map(MatchInfo::of);
                let first = parts.next().unwrap_or_else(MatchInfo::anything);
                parts.fold(first, MatchInfo::or)
            }
            HirKind::Repetition(repetition) => {
                let sub = MatchInfo::of(&repetition.sub);
                let copies = |n: u32| (0..n).fold(MatchInfo::one(b""), |done, _| done.then(sub.clone()));
                match (repetition.min, repetition.max) {
                    (0, Some(1)) => sub.or(MatchInfo::one(b"")),
                    (min, Some(max)) if min == max && min <= MAX_COPIES => copies(min),
                    (0, _) => MatchInfo::anything(),
                    // Some copies at both ends, which may be the same ones, and anything between them.
                    (min, _) => {
                        let mut some = copies(min.min(MAX_COPIES)).inexact();
                        some.note(strings(&some.prefix));
                        some.note(strings(&some.suffix));
                        some
                    }
                }
            }
        }
    }

    /// Adds a constraint, unless the plan would become too large.
    fn note(&mut self, more: Query) {
        let weight = more.size();
        if more != Query::All && self.weight + weight <= MAX_PLAN_SIZE {
            self.weight += weight;
            self.query = std::mem::replace(&mut self.query, Query::All).and(more);
        }
    }

    fn begins(&self) -> &Strings {
        self.exact.as_ref().unwrap_or(&self.prefix)
    }

    fn ends(&self) -> &Strings {
        self.exact.as_ref().unwrap_or(&self.suffix)
    }

    fn all(mut self) -> Query {
        match self.exact.take() {
            Some(exact) => self.note(strings(&exact)),
            None => {
                self.note(strings(&self.prefix));
                self.note(strings(&self.suffix));
            }
        }
        self.query
    }

    fn then(self, next: MatchInfo) -> MatchInfo {
        let mut both = MatchInfo {
            query: self.query.clone(),
            weight: self.weight,
            ..MatchInfo::anything()
        };
        both.note(next.query.clone());
        if let (Some(a), Some(b)) = (&self.exact, &next.exact)
            && let Some(exact) = pairs(a, b)
        {
            both.exact = Some(exact);
            return both.bounded();
        }
        // Trigrams that span the boundary.
        if let Some(meeting) = pairs(&tails(self.ends()), &heads(next.begins())) {
            both.note(strings(&meeting));
        }
        let prefix = self.exact.as_ref().and_then(|exact| pairs(exact, next.begins()));
        let suffix = next.exact.as_ref().and_then(|exact| pairs(self.ends(), exact));
        // Record the strings that will no longer be part of a prefix or suffix.
        if prefix.is_none() {
            both.note(strings(next.begins()));
        }
        if suffix.is_none() {
            both.note(strings(self.ends()));
        }
        both.prefix = prefix.unwrap_or_else(|| self.begins().clone());
        both.suffix = suffix.unwrap_or_else(|| next.ends().clone());
        both.bounded()
    }

    fn or(self, other: MatchInfo) -> MatchInfo {
        if let (Some(a), Some(b)) = (&self.exact, &other.exact)
            && self.query == Query::All
            && other.query == Query::All
            && a.len() + b.len() <= MAX_STRINGS
        {
            return MatchInfo::exact(a | b);
        }
        let mut either = MatchInfo {
            prefix: self.begins() | other.begins(),
            suffix: self.ends() | other.ends(),
            ..MatchInfo::anything()
        };
        either.note(match (self.all(), other.all()) {
            (Query::All, _) | (_, Query::All) => Query::All,
            (Query::Or(mut a), Query::Or(b)) => {
                a.extend(b);
                Query::Or(a)
            }
            (Query::Or(mut a), q) | (q, Query::Or(mut a)) => {
                a.push(q);
                Query::Or(a)
            }
            (a, b) => Query::Or(vec![a, b]),
        });
        either.bounded()
    }

    fn inexact(mut self) -> MatchInfo {
        if let Some(exact) = self.exact.take() {
            self.prefix.clone_from(&exact);
            self.suffix = exact;
        }
        self.bounded()
    }

    /// Enforces the size limits, first recording the trigrams of whatever is dropped.
    fn bounded(mut self) -> MatchInfo {
        if let Some(exact) = &self.exact {
            if exact.len() <= MAX_STRINGS && exact.iter().all(|s| s.len() <= MAX_STRING_LEN) {
                return self;
            }
            return self.inexact();
        }
        let too_much = |edge: &Strings| edge.len() > MAX_STRINGS / 2 || edge.iter().any(|s| s.len() > MAX_AFFIX_LEN);
        if too_much(&self.prefix) {
            self.note(strings(&self.prefix));
            self.prefix = few(heads(&self.prefix));
        }
        if too_much(&self.suffix) {
            self.note(strings(&self.suffix));
            self.suffix = few(tails(&self.suffix));
        }
        self
    }
}

fn few(edge: Strings) -> Strings {
    if edge.len() > MAX_STRINGS / 2 {
        return Strings::from([Vec::new()]);
    }
    edge
}

/// All concatenations, unless there are too many.
fn pairs(a: &Strings, b: &Strings) -> Option<Strings> {
    if a.len().saturating_mul(b.len()) > MAX_STRINGS {
        return None;
    }
    Some(
        a.iter()
            .flat_map(|a| b.iter().map(move |b| [&a[..], b].concat()))
            .collect(),
    )
}

/// Returns the first two bytes of each string.
fn heads(strings: &Strings) -> Strings {
    strings.iter().map(|s| s[..s.len().min(2)].to_vec()).collect()
}

/// Returns the last two bytes of each string.
fn tails(strings: &Strings) -> Strings {
    strings
        .iter()
        .map(|s| s[s.len().saturating_sub(2)..].to_vec())
        .collect()
}

/// Returns the query for containing any of the strings.
fn strings<S: AsRef<[u8]>>(strings: impl IntoIterator<Item = S>) -> Query {
    let mut alternatives = Vec::new();
    for string in strings {
        let grams: BTreeSet<Query> = string
            .as_ref()
            .windows(3)
            .filter(|w| w.iter().all(|b| counts(*b)))
            .map(|w| Query::Gram(gram([w[0], w[1], w[2]])))
            .collect();
        if grams.is_empty() {
            return Query::All;
        }
        alternatives.push(Query::And(grams.into_iter().collect()));
    }
    Query::Or(alternatives).tidy()
}

fn of_class(class: &Class) -> MatchInfo {
    let mut set = Strings::new();
    match class {
        Class::Unicode(class) => {
            for range in class.ranges() {
                if set.len() + range.len() > MAX_CLASS_SIZE {
                    return MatchInfo::anything();
                }
                set.extend((range.start()..=range.end()).map(|c| c.to_string().into_bytes()));
            }
        }
        Class::Bytes(class) => {
            for range in class.ranges() {
                if set.len() + range.len() > MAX_CLASS_SIZE {
                    return MatchInfo::anything();
                }
                set.extend((range.start()..=range.end()).map(|b| vec![b]));
            }
        }
    }
    if set.is_empty() {
        // An empty class never matches. Treating it as "anything" is still safe.
        return MatchInfo::anything();
    }
    MatchInfo::exact(set)
}

#[cfg(test)]
mod tests;
