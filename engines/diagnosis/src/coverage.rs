//! The limits of what the collectors saw, and the verdict that follows.

use std::{cmp::Reverse, fmt};

use qd_core::{Severity, TimeContext, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{Detail, Diagnosis, Text, Window, list, text};

/// How much of an area was examined.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Visibility {
    /// All of it.
    Complete,
    /// Enough to notice an outage, such as a sample of a fast log.
    Partial,
    /// So little that an outage could be missed.
    #[default]
    #[serde(other)]
    Hidden,
}

/// A collector's account of one area, from the start of its fact.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Coverage {
    /// The area, such as `logs` or `pods`.
    pub area: String,
    /// How much of it was examined.
    pub visibility: Visibility,
    /// The part that was not, and why: a sentence without its full stop.
    pub reason: Option<Text>,
    /// The key or command that would show it, as a clause: `run qd with sudo`.
    pub remedy: Option<Text>,
}

impl Coverage {
    /// States that an area was examined. Further facts about the same area may limit that.
    pub fn complete(area: impl Into<String>) -> Self {
        Self {
            area: area.into(),
            visibility: Visibility::Complete,
            reason: None,
            remedy: None,
        }
    }

    /// States a limit in spite of which an outage would be noticed.
    pub fn partial(area: impl Into<String>, reason: impl Into<Text>) -> Self {
        Self {
            visibility: Visibility::Partial,
            ..Self::hidden(area, reason)
        }
    }

    /// States a limit that could hide an outage.
    pub fn hidden(area: impl Into<String>, reason: impl Into<Text>) -> Self {
        Self {
            visibility: Visibility::Hidden,
            reason: Some(reason.into()),
            ..Self::complete(area)
        }
    }

    /// Adds the key or command that helps.
    #[must_use]
    pub fn with_remedy(mut self, remedy: impl Into<Text>) -> Self {
        self.remedy = Some(remedy.into());
        self
    }

    /// Renders the limit, if there is one.
    #[must_use]
    pub fn gap(&self, scope: &str, clock: &TimeContext) -> Option<Gap> {
        let render = |text: &Text| text.render(scope, clock).trim_end_matches('.').to_owned();
        (self.visibility != Visibility::Complete).then(|| Gap {
            scopes: Vec::new(),
            area: self.area.clone(),
            visibility: self.visibility,
            reason: (self.reason.as_ref()).map_or_else(|| format!("Not fully checked: {}", self.area), render),
            remedy: self.remedy.as_ref().map(render),
        })
    }
}

/// A rendered limit of a verdict. It is displayed as a sentence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The scopes that have it, if the verdict is about several.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
    /// The area.
    pub area: String,
    /// Whether it could hide an outage.
    pub visibility: Visibility,
    /// The part that was not examined, and why.
    pub reason: String,
    /// The key or command that would show it.
    pub remedy: Option<String>,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.scopes.is_empty() {
            write!(f, "{}: ", list(self.scopes.iter().cloned()))?;
        }
        match &self.remedy {
            Some(remedy) => write!(f, "{}; {remedy}.", self.reason),
            None => write!(f, "{}.", self.reason),
        }
    }
}

/// The overall result of a diagnosis.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Verdict {
    /// There is a warning or an error.
    Problems,
    /// There is none, and the collectors would have seen one.
    NoneFound,
    /// There is none, but one could be hidden.
    #[default]
    CannotTell,
}

impl Verdict {
    /// Returns the name in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Problems => "problems",
            Self::NoneFound => "none-found",
            Self::CannotTell => "cannot-tell",
        }
    }

    pub(crate) fn new(diagnoses: &[Diagnosis], windows: &[Window]) -> Self {
        Self::from_count(
            diagnoses.iter().filter(|it| it.severity >= Severity::Warn).count(),
            windows,
        )
    }

    fn from_count(problems: usize, windows: &[Window]) -> Self {
        if problems > 0 {
            Self::Problems
        } else if !windows.is_empty() && windows.iter().all(Window::is_covered) {
            Self::NoneFound
        } else {
            Self::CannotTell
        }
    }
}

impl Window {
    /// Returns the collectors' accounts.
    pub fn coverage(&self) -> impl Iterator<Item = &Coverage> {
        self.facts.iter().filter_map(|fact| match &fact.detail {
            Detail::Coverage(coverage) => Some(coverage),
            _ => None,
        })
    }

    /// Returns whether the absence of conditions means that there is no problem.
    #[must_use]
    pub fn is_covered(&self) -> bool {
        self.coverage().all(|it| it.visibility != Visibility::Hidden) && self.implied_gaps().is_empty()
    }

    /// Returns the areas of which nothing is hidden, each with the time from which it was examined.
    fn checked(&self) -> impl Iterator<Item = (&String, Timestamp)> {
        let hidden = Vec::from_iter(self.coverage().filter(|it| it.visibility == Visibility::Hidden));
        self.facts.iter().filter_map(move |fact| match &fact.detail {
            Detail::Coverage(own) if hidden.iter().all(|it| it.area != own.area) => Some((&own.area, fact.since)),
            _ => None,
        })
    }

    /// Returns the limits that no collector states.
    fn implied_gaps(&self) -> Vec<Coverage> {
        let mut gaps = Vec::new();
        let late = || self.checked().filter(|(_, since)| *since > self.start);
        if let Some(since) = late().map(|(_, since)| since).max() {
            let areas = distinct(late().map(|(area, _)| area)).join(", ");
            gaps.push(Coverage::hidden(
                "time",
                text!("Not checked from {} to {}: {}", self.start, since, areas),
            ));
        }
        let is_unreadable = |detail: &Detail| match detail {
            Detail::Unknown(value) => ["condition", "coverage"].iter().any(|kind| value.get(kind).is_some()),
            _ => false,
        };
        if self.facts.iter().any(|fact| is_unreadable(&fact.detail)) {
            let gap = Coverage::hidden("facts", text!("Some facts are invalid or of a later version"));
            gaps.push(gap.with_remedy(text!("upgrade qd")));
        } else if self.coverage().next().is_none() {
            gaps.push(Coverage::hidden("facts", text!("It is unknown what was checked")));
        }
        gaps
    }
}

fn distinct<'a>(areas: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut seen = std::collections::HashSet::new();
    areas.filter(|area| seen.insert(*area)).cloned().collect()
}

/// A verdict with its time and its limits, in the words that all engines use. Control characters are not escaped.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assessment {
    /// The verdict.
    pub verdict: Verdict,
    /// The number of warnings and errors.
    pub problems: usize,
    /// The start of the time in which all checked areas were examined.
    pub start: Timestamp,
    /// Its end.
    pub end: Timestamp,
    /// That time in words: `from 14:02:10 to 14:03:10`.
    pub period: String,
    /// The areas in which an outage would have been noticed, in at least one scope.
    pub checked: Vec<String>,
    /// The limits, first those that could hide an outage.
    pub gaps: Vec<Gap>,
}

impl Assessment {
    /// Assesses windows that have this many warnings and errors. Count those before applying a filter.
    #[must_use]
    pub fn new(windows: &[Window], problems: usize, clock: &TimeContext) -> Self {
        let mut gaps = Vec::<Gap>::new();
        for window in windows {
            let implied = window.implied_gaps();
            for gap in window
                .coverage()
                .chain(&implied)
                .filter_map(|it| it.gap(&window.scope, clock))
            {
                let is_same =
                    |it: &Gap| (it.visibility, &it.reason, &it.remedy) == (gap.visibility, &gap.reason, &gap.remedy);
                let index = gaps.iter().position(is_same).unwrap_or(gaps.len());
                gaps.extend((index == gaps.len()).then_some(gap));
                if windows.len() > 1 && gaps[index].scopes.last() != Some(&window.scope) {
                    gaps[index].scopes.push(window.scope.clone());
                }
            }
        }
        gaps.sort_by_key(|gap| Reverse(gap.visibility));
        let end = windows.iter().map(|window| window.end).max().unwrap_or(clock.at);
        let starts = windows
            .iter()
            .flat_map(|window| window.checked().map(|(_, since)| since.max(window.start)));
        let start = starts.max().unwrap_or(end).min(end);
        let period = match end.since(start).as_secs() {
            0 => text!("at {}", end),
            _ => text!("from {} to {}", start, end),
        };
        Self {
            verdict: Verdict::from_count(problems, windows),
            problems,
            start,
            end,
            period: period.render("", clock),
            checked: distinct(windows.iter().flat_map(Window::checked).map(|(area, _)| area)),
            gaps,
        }
    }

    /// Returns `2 problems`, `No problems found` or `Cannot tell`.
    #[must_use]
    pub fn headline(&self) -> String {
        match (self.verdict, self.problems) {
            (Verdict::Problems, 1) => "1 problem".to_owned(),
            (Verdict::Problems, count) => format!("{count} problems"),
            (Verdict::NoneFound, _) => "No problems found".to_owned(),
            (Verdict::CannotTell, _) => "Cannot tell".to_owned(),
        }
    }

    /// Returns the sentence with the checked areas and the period.
    #[must_use]
    pub fn checked_sentence(&self) -> String {
        if self.checked.is_empty() {
            return "Nothing was checked.".to_owned();
        }
        format!("Checked: {}, {}.", self.checked.join(", "), self.period)
    }

    /// Returns the limits that could hide an outage.
    pub fn hidden(&self) -> impl Iterator<Item = &Gap> {
        self.gaps.iter().filter(|gap| gap.visibility == Visibility::Hidden)
    }

    /// Returns a line with the headline and what was checked, and then one for each of [`Assessment::hidden`].
    #[must_use]
    pub fn sentences(&self) -> Vec<String> {
        let first = format!("{}. {}", self.headline(), self.checked_sentence());
        [first].into_iter().chain(self.hidden().map(Gap::to_string)).collect()
    }

    /// Returns the object that commands print as the field `verdict`.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        json!({
            "result": self.verdict.as_str(),
            "problems": self.problems,
            "start": self.start.to_string(),
            "end": self.end.to_string(),
            "checked": self.checked,
            "gaps": self.gaps,
        })
    }
}
