//! Deprecated names of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

#[deprecated(note = "renamed to `ClusterStatus`")]
pub type Picture = crate::ClusterStatus;
#[deprecated(note = "renamed to `CommandError`")]
pub type AskError = crate::CommandError;
#[deprecated(note = "renamed to `ReplicaState`")]
pub type Own = crate::ReplicaState;
#[deprecated(note = "renamed to `ReplicationMode`")]
pub type Sending = crate::ReplicationMode;
#[deprecated(note = "renamed to `ActionImpact`")]
pub type Stake = crate::ActionImpact;
#[deprecated(note = "renamed to `Confirmation`")]
pub type Danger = crate::Confirmation;
#[deprecated(note = "renamed to `ChangeStream`")]
pub type Watching = crate::ChangeStream;
#[deprecated(note = "renamed to `NodeSummary`")]
pub type NodeSum = crate::NodeSummary;
#[deprecated(note = "renamed to `MAX_EVENTS`")]
pub const MOST_EVENTS: usize = crate::MAX_EVENTS;

impl crate::Verb {
    #[deprecated(note = "renamed to `description`")]
    pub const fn words(self) -> &'static str {
        self.description()
    }
}

impl crate::EventKind {
    #[deprecated(note = "renamed to `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}

impl crate::NodeState {
    #[deprecated(note = "renamed to `as_str`")]
    pub const fn word(&self) -> &'static str {
        self.as_str()
    }
}

impl crate::ReplicationMode {
    #[deprecated(note = "renamed to `as_str`")]
    pub const fn word(self) -> &'static str {
        self.as_str()
    }
}

impl crate::ClusterStatus {
    #[deprecated(note = "renamed to `impact`")]
    pub fn stake(&self, action: &crate::Action) -> crate::ActionImpact {
        self.impact(action)
    }
}
