//! The observed result of a cancel or terminate.

use serde::{Deserialize, Serialize};

use super::Ending;

/// The fate of the session or statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EndOutcome {
    /// The server accepted the request, and the session or statement was then seen to have ended.
    Ended,
    /// The session had already disconnected. Nothing was done.
    Gone,
    /// The ID belongs to another session, transaction or statement by now. Nothing was done.
    Changed,
    /// The server accepted the request, but the session or statement was still there some seconds later.
    StillRunning,
    /// The server accepted the request, but its sessions could not be read afterwards.
    Unobserved,
}

/// The observed result of an [`EndRequest`](super::EndRequest). It displays as one sentence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndReport {
    /// The action.
    pub ending: Ending,
    /// The session.
    pub id: u64,
    /// Its fate.
    pub outcome: EndOutcome,
    /// The sessions that waited for it, directly or behind others.
    pub waiters_before: usize,
    /// Those of them that still wait for a lock, if that was observed.
    pub waiters_left: Option<usize>,
}

impl EndReport {
    /// Returns whether the server received and accepted the request.
    pub fn was_sent(&self) -> bool {
        !matches!(self.outcome, EndOutcome::Gone | EndOutcome::Changed)
    }
}

impl std::fmt::Display for EndReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let id = self.id;
        let verb = self.ending.as_str();
        match (self.outcome, self.ending) {
            (EndOutcome::Ended, Ending::Cancel) => write!(f, "cancelled the statement of session {id}"),
            (EndOutcome::Ended, Ending::Terminate) => write!(f, "terminated session {id}"),
            (EndOutcome::Gone, _) => write!(f, "session {id} has already disconnected; nothing was done"),
            (EndOutcome::Changed, _) => write!(f, "session {id} has changed since it was shown; nothing was done"),
            (EndOutcome::StillRunning, Ending::Cancel) => {
                write!(f, "sent the cancel to session {id}, but its statement still runs")
            }
            (EndOutcome::StillRunning, Ending::Terminate) => {
                write!(f, "sent the terminate to session {id}, but it has not ended yet")
            }
            (EndOutcome::Unobserved, _) => {
                write!(
                    f,
                    "sent the {verb} to session {id}; qd cannot tell whether it took effect"
                )
            }
        }?;
        match (self.waiters_before, self.waiters_left) {
            (0, _) | (_, None) => Ok(()),
            (1, Some(0)) => write!(f, "; the session behind it went on"),
            (1, Some(_)) => write!(f, "; the session behind it still waits for a lock"),
            (before, Some(0)) => write!(f, "; the {before} sessions behind it went on"),
            (before, Some(1)) => write!(f, "; 1 of the {before} sessions behind it still waits for a lock"),
            (before, Some(left)) => write!(f, "; {left} of the {before} sessions behind it still wait for a lock"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{EndOutcome::*, Ending::*, *};

    #[test]
    fn the_sentence_claims_only_what_was_observed() {
        for (ending, outcome, waiters_before, waiters_left, expected) in [
            (Terminate, Ended, 0, Some(0), "terminated session 7"),
            (Terminate, Ended, 5, None, "terminated session 7"),
            (
                Terminate,
                Ended,
                5,
                Some(0),
                "terminated session 7; the 5 sessions behind it went on",
            ),
            (
                Cancel,
                Ended,
                5,
                Some(2),
                "cancelled the statement of session 7; 2 of the 5 sessions behind it still wait for a lock",
            ),
            (
                Terminate,
                StillRunning,
                1,
                Some(1),
                "sent the terminate to session 7, but it has not ended yet; \
                 the session behind it still waits for a lock",
            ),
            (
                Cancel,
                Unobserved,
                3,
                None,
                "sent the cancel to session 7; qd cannot tell whether it took effect",
            ),
            (
                Cancel,
                Changed,
                3,
                None,
                "session 7 has changed since it was shown; nothing was done",
            ),
        ] {
            let report = EndReport {
                ending,
                id: 7,
                outcome,
                waiters_before,
                waiters_left,
            };
            assert_eq!(report.to_string(), expected);
        }
    }
}
