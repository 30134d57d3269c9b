//! Include and exclude filters, and the minimum level.
//!
//! Each filter caches its own masks, so toggling one only recombines them. As in a chain of greps, a line passes if its
//! level is high enough, every enabled *in* filter matches and no enabled *out* filter does. A line without a level
//! counts as info. Disabled filters are evaluated too, for their counts. One more filter can be
//! [previewed](crate::View::preview) while it is typed.

use std::borrow::Cow;
use std::sync::Arc;

use memchr::memmem;
use qd_core::filter::{Expr, Query, TermKind};
use qd_core::{Filter, Schema, Severity, TimeContext};
use qd_logs_entry::internal::{INFO, LEVELS, Level, NONE, UNKNOWN, is_time_or_level, level_number};
use qd_logs_entry::{Entry, Error, Result};

use crate::block::Lines;
use crate::entry_rows::EntryRows;
use crate::index::Block;
use crate::mask::{Mask, Masks, Neighbours, evaluate};
use crate::observed::{FilterProblem, ObservedFilter};
use crate::row::{Predicate, SharedPredicate};
use crate::source::Source;

/// The maximum number of filters per view.
pub const MAX_FILTERS: usize = 64;

/// Whether a filter keeps what it matches or hides it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FilterKind {
    /// Shows only matching entries.
    In,
    /// Hides matching entries.
    Out,
}

/// A filter and its match counts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FilterState {
    /// The ID used to toggle or remove the filter.
    pub id: u32,
    /// Include or exclude.
    pub kind: FilterKind,
    /// The expression as typed.
    pub text: String,
    /// Whether the filter is applied.
    pub enabled: bool,
    /// Lines matched so far.
    pub matched: u64,
    /// Lines evaluated so far.
    pub evaluated: u64,
}

/// The match counts of a filter that is still being typed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviewState {
    /// The ID returned by [`crate::View::preview`].
    pub id: u32,
    /// Include or exclude.
    pub kind: FilterKind,
    /// The expression as typed.
    pub text: String,
    /// Lines matched so far.
    pub matched: u64,
    /// Lines evaluated so far.
    pub evaluated: u64,
    /// Lines so far that would pass this and the other filters.
    pub rows: u64,
    /// Whether the counts are final.
    pub done: bool,
}

/// Returns the schema of log entries, for validating and completing filters.
pub fn schema() -> Schema {
    use qd_core::filter::FieldType;
    Schema::records()
        .with("line", FieldType::Text, "the full text of the entry")
        .with("format", FieldType::Keyword, "the format of the line")
        .open()
}

/// The shared filter language as a predicate.
struct Language {
    filter: ObservedFilter,
    needle: Option<Needle>,
    reads_time_or_level: bool,
    reads_only_level: bool,
}

impl Predicate for Language {
    fn matches(&self, entry: &Entry<'_>) -> bool {
        self.filter.matches(entry)
    }

    fn problem(&self) -> Option<FilterProblem> {
        self.filter.problem()
    }

    fn query(&self) -> Option<&Query> {
        Some(self.filter.query())
    }

    fn reads_time_or_level(&self) -> bool {
        self.reads_time_or_level
    }

    fn reads_only_level(&self) -> bool {
        self.reads_only_level
    }

    fn rules_out(&self, text: &[u8]) -> bool {
        self.needle.as_ref().is_some_and(|needle| needle.rules_out(text))
    }
}

/// An ASCII word that every match must contain, with the filter language's smart case.
struct Needle {
    finder: memmem::Finder<'static>,
    ignores_case: bool,
    is_alphanumeric: bool,
}

impl Needle {
    fn new(word: &str) -> Needle {
        let ignores_case = !word.contains(char::is_uppercase);
        Needle {
            finder: memmem::Finder::new(&fold_case(word.as_bytes(), ignores_case)).into_owned(),
            ignores_case,
            is_alphanumeric: word.bytes().all(|c| c.is_ascii_alphanumeric()),
        }
    }

    fn rules_out(&self, text: &[u8]) -> bool {
        // An escape or colour sequence may encode the needle's characters or split them.
        let is_plain = || self.is_alphanumeric || memchr::memchr2(b'\\', 0x1b, text).is_none();
        self.finder.find(&fold_case(text, self.ignores_case)).is_none() && is_plain()
    }
}

/// Makes the two cases of each letter equal, and with them some pairs of other bytes. A copy and an exact search
/// together are several times as fast as a pattern that ignores case.
fn fold_case(text: &[u8], ignores_case: bool) -> Cow<'_, [u8]> {
    if ignores_case {
        text.iter().map(|c| c | 0x20).collect()
    } else {
        Cow::Borrowed(text)
    }
}

/// Returns the longest word that every match must contain. Only ASCII words qualify.
fn needle(expr: &Expr) -> Option<Needle> {
    let word = |expr: &Expr| match expr {
        Expr::Term(term) => match &term.kind {
            TermKind::Text(glob) => glob
                .as_literal()
                .filter(|t| t.len() > 2 && t.is_ascii())
                .map(str::to_owned),
            _ => None,
        },
        _ => None,
    };
    let found = match expr {
        Expr::And(list) => list.iter().filter_map(word).max_by_key(String::len),
        other => word(other),
    }?;
    Some(Needle::new(&found))
}

fn names_only_level(expr: &Expr) -> bool {
    match expr {
        Expr::All => true,
        Expr::And(list) | Expr::Or(list) => list.iter().all(names_only_level),
        Expr::Not(inner) => names_only_level(inner),
        Expr::Term(term) => matches!(&term.kind, TermKind::Field { name, .. } if name == "level"),
    }
}

fn names_time_or_level(expr: &Expr) -> bool {
    match expr {
        Expr::All => false,
        Expr::And(list) | Expr::Or(list) => list.iter().any(names_time_or_level),
        Expr::Not(inner) => names_time_or_level(inner),
        Expr::Term(term) => matches!(&term.kind, TermKind::Field { name, .. } if is_time_or_level(name)),
    }
}

/// Compiles an expression in the shared filter language into a predicate.
pub fn language(text: &str, now: &TimeContext) -> Result<SharedPredicate> {
    let filter = compile(text, now)?;
    Ok(from_filter(filter))
}

pub(crate) fn compile(text: &str, now: &TimeContext) -> Result<Filter> {
    Filter::checked(text, &schema(), now)
        .map_err(|found| Error::Filter(found.first().map_or_else(String::new, |first| first.message.clone())))
}

/// Wraps a compiled filter as a predicate.
pub fn from_filter(filter: Filter) -> SharedPredicate {
    let needle = needle(&filter.query().expr);
    let reads_time_or_level = filter.window() != (None, None) || names_time_or_level(&filter.query().expr);
    let reads_only_level = filter.window() == (None, None) && names_only_level(&filter.query().expr);
    let filter = ObservedFilter::new(filter);
    Arc::new(Language {
        filter,
        needle,
        reads_time_or_level,
        reads_only_level,
    })
}

/// The condition that a [`Matcher`] tests.
#[derive(Clone)]
pub(crate) enum Condition {
    /// At least this level.
    Level(Level),
    /// A predicate, and the time range (nanoseconds, in the source's clock) outside which nothing matches.
    Predicate(SharedPredicate, (i64, i64)),
}

/// A condition with its cached match masks.
pub(crate) struct Matcher {
    pub id: u32,
    pub text: String,
    condition: Condition,
    pub masks: Masks,
}

impl Matcher {
    pub(crate) fn new(id: u32, text: String, condition: Condition) -> Matcher {
        Matcher {
            id,
            text,
            condition,
            masks: Masks::default(),
        }
    }

    /// Returns a copy with an empty cache.
    pub(crate) fn without_cache(&self) -> Matcher {
        Matcher::new(self.id, self.text.clone(), self.condition.clone())
    }

    /// Whether evaluation is too slow for the UI thread.
    pub(crate) fn slow(&self) -> bool {
        matches!(&self.condition, Condition::Predicate(predicate, _) if predicate.slow())
    }

    pub(crate) fn problem(&self) -> Option<FilterProblem> {
        match &self.condition {
            Condition::Level(_) => None,
            Condition::Predicate(predicate, _) => predicate.problem(),
        }
    }

    pub(crate) fn query(&self) -> Option<&Query> {
        match &self.condition {
            Condition::Level(_) => None,
            Condition::Predicate(predicate, _) => predicate.query(),
        }
    }

    pub(crate) fn predicate(id: u32, text: String, predicate: SharedPredicate, window: (i64, i64)) -> Matcher {
        Matcher::new(id, text, Condition::Predicate(predicate, window))
    }

    /// Returns the mask if the block's summary determines it.
    pub(crate) fn by_summary(&self, source: &Source, block: &Block) -> Option<Mask> {
        if block.lines == 0 {
            return Some(Mask::None);
        }
        match &self.condition {
            Condition::Level(least) => {
                let bits = block.levels();
                let passing = (0..LEVELS as Level)
                    .filter(|l| effective(*l) >= *least)
                    .fold(0u8, |b, l| b | 1 << l);
                match (bits & passing, bits & !passing) {
                    (0, _) => Some(Mask::None),
                    (_, 0) => Some(Mask::All),
                    _ => None,
                }
            }
            Condition::Predicate(_, (from, to)) => {
                let clock = source.offset();
                let none = block.max != NONE
                    && !block.continues
                    && block.entries() > 0
                    && (block.max.saturating_add(clock) < *from || block.min.saturating_add(clock) > *to);
                none.then_some(Mask::None)
            }
        }
    }

    /// Computes the mask by evaluating each line.
    pub(crate) fn by_lines(&self, source: &Source, lines: &Lines, around: Neighbours<'_>) -> Mask {
        match &self.condition {
            Condition::Level(least) => {
                let mut bits = vec![0u64; lines.list.len().div_ceil(64)];
                for (n, line) in lines.list.iter().enumerate() {
                    bits[n / 64] |= u64::from(effective(line.level) >= *least) << (n % 64);
                }
                Mask::from_bits(bits, lines.list.len())
            }
            Condition::Predicate(predicate, _) => evaluate(source, predicate, lines, around),
        }
    }

    pub(crate) fn matches(&self, entry: &Entry<'_>) -> bool {
        match &self.condition {
            Condition::Level(least) => effective(level_number(entry)) >= *least,
            Condition::Predicate(predicate, _) => predicate.matches(entry),
        }
    }

    /// Whether evaluation needs whole entries, including their lines in adjacent blocks.
    pub(crate) fn needs_around(&self) -> bool {
        match &self.condition {
            Condition::Level(_) => false,
            Condition::Predicate(predicate, _) => !predicate.by_line(),
        }
    }
}

fn effective(level: Level) -> Level {
    if level == UNKNOWN { INFO } else { level }
}

#[derive(Clone)]
pub(crate) struct FilterEntry {
    pub matcher: Arc<Matcher>,
    pub kind: FilterKind,
    pub enabled: bool,
}

/// An immutable set of filters. Each change creates a new set that shares the matchers.
#[derive(Default)]
pub(crate) struct FilterSet {
    pub epoch: u64,
    pub filters: Vec<FilterEntry>,
    pub level: Option<(Severity, Arc<Matcher>)>,
    /// The lines that pass the whole set.
    pub masks: Arc<Masks>,
}

impl FilterSet {
    /// Whether everything passes.
    pub(crate) fn open(&self) -> bool {
        self.level.is_none() && self.filters.iter().all(|f| !f.enabled)
    }

    pub(crate) fn reads_time_or_level(&self) -> bool {
        self.enabled_matchers().any(|matcher| match &matcher.condition {
            Condition::Level(_) => true,
            Condition::Predicate(predicate, _) => predicate.reads_time_or_level(),
        })
    }

    /// Returns all matchers, enabled ones first.
    pub(crate) fn matchers(&self) -> impl Iterator<Item = &Arc<Matcher>> {
        let off = self.filters.iter().filter(|f| !f.enabled).map(|f| &f.matcher);
        self.enabled_matchers().chain(off)
    }

    pub(crate) fn enabled_matchers(&self) -> impl Iterator<Item = &Arc<Matcher>> {
        let on = self.filters.iter().filter(|f| f.enabled).map(|f| &f.matcher);
        self.level.iter().map(|(_, matcher)| matcher).chain(on)
    }

    /// Combines the masks of the enabled matchers for one block.
    pub(crate) fn combine(&self, lines: usize, mask: &mut dyn FnMut(&Matcher) -> Mask) -> Mask {
        let mut passing = Mask::All;
        if let Some((_, matcher)) = &self.level {
            passing = mask(matcher);
        }
        for filter in self.filters.iter().filter(|f| f.enabled) {
            if passing == Mask::None {
                break;
            }
            let found = mask(&filter.matcher);
            passing = match filter.kind {
                FilterKind::In => passing.and(&found, lines),
                FilterKind::Out => passing.without(&found, lines),
            };
        }
        passing
    }

    /// Returns whether one entry of the named source passes.
    pub(crate) fn passes(&self, rows: &EntryRows, source: &str) -> bool {
        let mask = |entry: &Entry<'_>| {
            self.combine(1, &mut |matcher| {
                if matcher.matches(entry) { Mask::All } else { Mask::None }
            })
        };
        self.open() || rows.read(source, mask) == Mask::All
    }

    pub(crate) fn states(&self) -> Vec<FilterState> {
        let state = |f: &FilterEntry| FilterState {
            id: f.matcher.id,
            kind: f.kind,
            text: f.matcher.text.clone(),
            enabled: f.enabled,
            matched: f.matcher.masks.matched(),
            evaluated: f.matcher.masks.evaluated(),
        };
        self.filters.iter().map(state).collect()
    }
}

/// A filter that is being typed, and the view's filter set with it added.
pub(crate) struct Preview {
    pub matcher: Arc<Matcher>,
    pub kind: FilterKind,
    pub set: Arc<FilterSet>,
}

/// A saved set of filters and minimum level, with their cached results. See [`crate::View::restore_filters`].
#[derive(Clone, Default)]
pub struct SavedFilters {
    pub(crate) filters: Vec<FilterEntry>,
    pub(crate) level: Option<(Severity, Arc<Matcher>)>,
    /// The view's invalidation count when this was saved.
    pub(crate) invalidations: u64,
}

impl std::fmt::Debug for SavedFilters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SavedFilters")
            .field(
                "filters",
                &self.filters.iter().map(|f| &f.matcher.text).collect::<Vec<_>>(),
            )
            .field("level", &self.level.as_ref().map(|(level, _)| level))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::Needle;

    #[test]
    fn needle_has_smart_case() {
        assert!(!Needle::new("time_out@db").rules_out(b"a TIME_Out@DB b"));
        assert!(Needle::new("timeout").rules_out(b"timestamp out"));
        assert!(!Needle::new("Timeout").rules_out(b"a Timeout"));
        assert!(Needle::new("Timeout").rules_out(b"a timeout"));
    }
}
