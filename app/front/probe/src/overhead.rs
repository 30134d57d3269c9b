//! A probe's cost and sampling, as the command prints them and the pane shows them.

use qd_probe_loader::{Overhead, Usage};
use serde::{Deserialize, Serialize};

/// The start of the line with which a supervised probe sends an [`OverheadReport`] to its pane.
const LINE_START: &str = "{\"overhead\":";

/// The rounded figures of an [`Overhead`], so that a report changes only if its text does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OverheadReport {
    /// The recent cost, as a percentage of one CPU.
    cost: String,
    budget: String,
    /// The recent percentage of the time that was traced, if the probe is sampling.
    coverage: Option<String>,
    /// Whether the probe has sampled at any time, so that totals are incomplete.
    pub(crate) has_sampled: bool,
}

impl OverheadReport {
    pub(crate) fn new(overhead: &Overhead) -> Self {
        Self {
            cost: percent(overhead.recent.cost),
            budget: overhead.budget.to_string(),
            coverage: coverage(overhead.recent),
            has_sampled: overhead.total.is_sampled() || overhead.recent.is_sampled(),
        }
    }

    pub(crate) fn to_line(&self) -> String {
        format!("{LINE_START}{}}}\n", serde_json::json!(self))
    }

    pub(crate) fn from_line(line: &str) -> Option<Self> {
        serde_json::from_str(line.strip_prefix(LINE_START)?.strip_suffix('}')?).ok()
    }

    pub(crate) fn is_sampling(&self) -> bool {
        self.coverage.is_some()
    }

    /// Returns the text for the pane's frame.
    pub(crate) fn status(&self) -> String {
        match &self.coverage {
            Some(coverage) => format!("sampled {coverage} cost {}", self.cost),
            None => format!("cost {}", self.cost),
        }
    }

    /// Explains the sampling, if the probe is sampling now.
    pub(crate) fn warning(&self) -> Option<String> {
        Some(format!(
            "sampling: tracing {} of the time, so counts are incomplete (budget: {})",
            self.coverage.as_ref()?,
            self.budget
        ))
    }
}

/// Formats a share with one decimal.
fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

/// Returns the percentage of the time that was traced, unless it is all. A sample is never rounded to 0 or 100.
pub(crate) fn coverage(usage: Usage) -> Option<String> {
    usage.is_sampled().then(|| coverage_text(usage.coverage))
}

fn coverage_text(share: f64) -> String {
    match share * 100.0 {
        ..0.1 => "<0.1%".to_owned(),
        ..10.0 => percent(share),
        value => format!("{}%", value.floor()),
    }
}

/// Describes a cost on standard error.
pub(crate) fn cost_text(usage: Usage, overhead: &Overhead) -> String {
    format!("cost: {} of one CPU (budget: {})", percent(usage.cost), overhead.budget)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_never_rounded_to_all_or_nothing() {
        assert_eq!(
            [0.0004, 0.062, 0.25, 0.9999].map(coverage_text),
            ["<0.1%", "6.2%", "25%", "99%"]
        );
    }

    #[test]
    fn a_report_reaches_the_pane_and_an_event_is_not_taken_for_one() {
        let report = OverheadReport {
            cost: "5.0%".to_owned(),
            budget: "5%".to_owned(),
            coverage: Some("25%".to_owned()),
            has_sampled: true,
        };
        let received = OverheadReport::from_line(report.to_line().trim_end()).unwrap();
        assert_eq!(received.status(), "sampled 25% cost 5.0%");
        assert_eq!(
            received.warning().unwrap(),
            "sampling: tracing 25% of the time, so counts are incomplete (budget: 5%)"
        );
        assert_eq!(received, report);
        assert_eq!(OverheadReport::from_line(r#"{"path":"{\"overhead\":{}}"}"#), None);
    }
}
