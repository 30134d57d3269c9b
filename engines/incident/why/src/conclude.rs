//! States an investigation as a window of facts, and projects the diagnosis of that window. It ranks nothing.

use qd_core::{Severity, TimeContext, Timestamp};
use qd_diagnosis::{Detail, Diagnosis, EntityKind, Step, Strength, Window, diagnose};
use qd_host_model::Finding;

use crate::{Outcome, investigation::redacted};

/// The diagnosis of an investigation's facts.
#[derive(Debug, Default)]
pub(crate) struct Conclusion {
    /// The problems on the path, the cause first.
    pub(crate) findings: Vec<Finding>,
    /// The problems that have nothing to do with the path.
    pub(crate) others: Vec<Finding>,
    /// The condition behind the first finding, if that is a problem.
    pub(crate) cause: Option<Step>,
    /// The most telling log line of each hop that has one.
    pub(crate) lines: Vec<Step>,
}

impl Conclusion {
    pub(crate) fn new(window: &Window) -> Self {
        let mut report = diagnose(std::slice::from_ref(window));
        if !window.facts.iter().any(|fact| matches!(fact.detail, Detail::Hop(_))) {
            report.elsewhere = std::mem::take(&mut report.diagnoses);
            report
                .elsewhere
                .retain(|diagnosis| diagnosis.severity >= Severity::Warn);
        }
        let render = |all: &[Diagnosis]| Vec::from_iter(all.iter().map(|diagnosis| render(diagnosis, window.end)));
        let first = report.diagnoses.first();
        let problem = first.filter(|diagnosis| diagnosis.severity >= Severity::Warn);
        Self {
            findings: render(&report.diagnoses),
            others: render(&report.elsewhere),
            cause: problem.map(|diagnosis| diagnosis.cause.clone()),
            lines: report.lines,
        }
    }

    /// Returns the verdict on the path.
    pub(crate) fn outcome(&self) -> Outcome {
        self.cause.as_ref().map_or(Outcome::NoProblem, Outcome::from_cause)
    }
}

impl Outcome {
    /// Returns the verdict on a problem whose diagnosis has this headline.
    #[must_use]
    pub fn from_cause(cause: &Step) -> Self {
        if cause.strength == Some(Strength::Symptom) {
            Self::Unexplained
        } else {
            Self::Cause
        }
    }
}

/// Renders a diagnosis of [`Answer::facts`](crate::Answer::facts) as a redacted finding.
#[must_use]
pub fn render(diagnosis: &Diagnosis, now: Timestamp) -> Finding {
    let mut finding = qd_watch_rules::finding_from(diagnosis, &TimeContext::local(now));
    let entity = &diagnosis.cause.entity;
    if finding.unit.is_none() && entity.kind == EntityKind::Unit {
        finding.unit = Some(entity.name.clone());
    }
    let is_over = diagnosis.is_past() || diagnosis.severity < Severity::Warn;
    finding.ended = diagnosis.cause.until.filter(|_| is_over);
    let texts = [&mut finding.summary, &mut finding.subject].into_iter();
    for text in texts.chain(&mut finding.evidence).chain(&mut finding.advice) {
        *text = redacted(text);
    }
    finding
}
