//! The finding of one rule.

use qd_core::Severity;
use qd_diagnosis::{Condition, Detail, Harm, Rule, Strength, Text};
use serde::{Deserialize, Serialize};

use super::Health;
use crate::model::Origin;

/// A wait of this length is harm by itself.
pub(super) const STUCK_SECONDS: f64 = 5.0;

/// An abnormal state of a server. Its sentences have no literals, and `{subject}` in them is the server.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Fault {
    /// The rule, with its sentences and evidence.
    pub condition: Condition,
    /// The evidence that it causes harm.
    pub strength: Strength,
    /// The kind of harm that it can explain.
    pub harm: Harm,
    /// The blocker of a lock queue. It is inferred unless the strength is `Confirmed`.
    pub session: Option<u64>,
    /// The state that it puts the server in. That is `Healthy` for one that healthy servers have too.
    pub health: Health,
    /// A few words for the verdict.
    pub headline: Text,
    /// Whether a client causes it, and not the server. The condition has a culprit only if that client runs here.
    pub is_caused_by_client: bool,
}

impl Fault {
    fn new(rule: Rule, harm: Harm, severity: Severity, strength: Strength, summary: Text) -> Self {
        Self {
            headline: summary.clone(),
            condition: Condition {
                rule,
                severity,
                summary,
                ..Condition::default()
            },
            strength,
            harm,
            session: None,
            health: Health::Healthy,
            is_caused_by_client: false,
        }
    }

    pub(super) fn failure(rule: Rule, strength: Strength, summary: Text) -> Self {
        Self::new(rule, Harm::Failure, Severity::Error, strength, summary)
    }

    pub(super) fn delay(rule: Rule, strength: Strength, summary: Text) -> Self {
        Self::new(rule, Harm::Delay, Severity::Warn, strength, summary)
    }

    /// Creates a failure of a server that still serves its clients.
    pub(super) fn warning(rule: Rule, strength: Strength, summary: Text) -> Self {
        Self::new(rule, Harm::Failure, Severity::Warn, strength, summary)
    }

    /// Creates the fault of clients that wait. It is a delay until they count as stuck.
    pub(super) fn stall(rule: Rule, strength: Strength, seconds: f64, summary: Text, headline: Text) -> Self {
        if seconds >= STUCK_SECONDS {
            Self::warning(rule, strength, summary).with_health(Health::Failing, headline)
        } else {
            Self::delay(rule, strength, summary).with_health(Health::Degraded, headline)
        }
    }

    /// Returns whether it does harm by itself, whatever the server's callers see.
    pub fn is_harmful(&self) -> bool {
        self.health > Health::Healthy
    }

    pub(super) fn with_health(mut self, health: Health, headline: Text) -> Self {
        self.health = health;
        self.headline = headline;
        self
    }

    /// Sets the words after the summary's colon.
    pub(super) fn with_reason(mut self, reason: impl Into<Text>) -> Self {
        self.condition.reason = Some(reason.into());
        self
    }

    /// Adds a sentence of evidence, with its full stop.
    pub(super) fn with_note(mut self, sentence: impl Into<Text>) -> Self {
        self.condition.evidence.push(Detail::Note(sentence.into()));
        self
    }

    pub(super) fn with_advice(mut self, advice: Text) -> Self {
        self.condition.advice = Some(advice);
        self
    }

    pub(super) fn caused_by(mut self, origin: &Origin) -> Self {
        self.condition.culprit.clone_from(&origin.process);
        self.is_caused_by_client = true;
        self
    }
}
