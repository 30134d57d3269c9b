//! Finds what sets the entries that pass a view's filters apart from the others.
//!
//! `selection` reads the filters, `sample` draws entries from both sides, and `kind` leaves out those of another kind.
//! `column` arranges them by field, `candidate` and `range` propose conditions, and `rank` keeps those that no stronger
//! one explains.

mod candidate;
mod column;
mod condition;
mod evidence;
mod kind;
mod range;
mod rank;
mod sample;
mod selection;

use qd_core::TimeContext;
use qd_logs_view::{Result, View};

use crate::Estimate;
use kind::EntryKind;
use sample::Sample;
use selection::Selection;

/// The least number of entries on each side.
const MIN_ENTRIES: u64 = 5;

/// The overall result of a [`Comparison`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Something other than a symptom distinguishes the selected entries.
    Different,
    /// All findings are symptoms.
    OnlySymptoms,
    /// No difference is both significant and large.
    NoDifference,
    /// Fewer than five entries are selected.
    TooFewSelected,
    /// There are fewer than five others.
    TooFewOthers,
}

impl Verdict {
    /// Returns its name in snake case.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Different => "different",
            Self::OnlySymptoms => "only_symptoms",
            Self::NoDifference => "no_difference",
            Self::TooFewSelected => "too_few_selected",
            Self::TooFewOthers => "too_few_others",
        }
    }
}

/// A condition that the selected entries meet more often than the others.
#[derive(Debug, Clone, PartialEq)]
pub struct Finding {
    /// The condition as the object of "have", such as `upstream=app3`. It contains text from the log.
    pub description: String,
    /// The fields that it tests.
    pub fields: Vec<String>,
    /// The names and values that it and its equivalents quote, in which to look for secrets.
    pub values: Vec<(String, String)>,
    /// The filter for it, if filters can name its fields.
    pub filter: Option<String>,
    /// The share of the selected entries that meet it, from 0 to 1.
    pub selected: Estimate,
    /// The share of the others.
    pub others: Estimate,
    /// Whether it probably results from the failure or delay, as the size of an error page does.
    pub is_symptom: bool,
    /// The descriptions of conditions that the same entries meet.
    pub equivalent: Vec<String>,
    /// Weaker findings that this one accounts for.
    pub related: Vec<Finding>,
}

/// The differences between the entries that pass a view's filters and the others.
#[derive(Debug, Clone, PartialEq)]
pub struct Comparison {
    /// The overall result.
    pub verdict: Verdict,
    /// The number of entries that pass the filters.
    pub selected: u64,
    /// The number of entries that they were compared with.
    pub others: u64,
    /// The part of the filters that applies to both sides, such as a time window.
    pub scope: Option<String>,
    /// The number of entries that were left out because they are of another kind.
    pub unlike: u64,
    /// The fields by which the compared entries were told from those.
    pub kind_fields: Vec<String>,
    /// Whether shares are estimated from a random sample.
    pub is_sampled: bool,
    /// Whether there were too many fields to compare them all.
    pub is_partial: bool,
    /// The findings, strongest first and symptoms last.
    pub findings: Vec<Finding>,
}

impl Comparison {
    /// Reads the view on all cores, usually once. `added_at` returns the time at which the filter with an ID was added,
    /// from which bounds such as `since:15m` count.
    pub fn collect(view: &View, added_at: &dyn Fn(u32) -> TimeContext, cancelled: &dyn Fn() -> bool) -> Result<Self> {
        let mut selection = Selection::new(&view.snapshot(), added_at)?;
        let mut sample = Sample::collect(view, &selection, None, cancelled)?;
        if sample.others.total < MIN_ENTRIES && selection.widen_scope() {
            sample = Sample::collect(view, &selection, None, cancelled)?;
        }
        let kind = EntryKind::infer(&sample, &selection);
        if kind.is_some() {
            drop(sample);
            sample = Sample::collect(view, &selection, kind.as_ref(), cancelled)?;
        }
        let (selected, others) = (sample.selected.total, sample.others.total);
        let mut findings = Vec::new();
        if selected.min(others) >= MIN_ENTRIES {
            findings = rank::findings(&sample, &selection, cancelled)?;
        }
        Ok(Self {
            verdict: match findings.first() {
                _ if selected < MIN_ENTRIES => Verdict::TooFewSelected,
                _ if others < MIN_ENTRIES => Verdict::TooFewOthers,
                None => Verdict::NoDifference,
                Some(first) if first.is_symptom => Verdict::OnlySymptoms,
                Some(_) => Verdict::Different,
            },
            selected,
            others,
            scope: selection.scope_text(),
            unlike: sample.unlike,
            kind_fields: kind.map(EntryKind::into_fields).unwrap_or_default(),
            is_sampled: !sample.selected.is_whole() || !sample.others.is_whole(),
            is_partial: sample.is_partial,
            findings,
        })
    }
}
