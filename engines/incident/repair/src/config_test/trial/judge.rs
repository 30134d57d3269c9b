//! Decides whether the exit of a copy shows a fault of the configuration, or only of its isolation.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::Observation;
use crate::config_test::{Obstacle, Untested, Verdict, verdict};

/// The text of ENOMEM. The running server may hold the huge pages that the copy needs.
const MEMORY_ERROR: &str = "cannot allocate memory";
/// The text of ECONNREFUSED. No counter shows that the copy has tried another program's Unix socket.
const REFUSED_ERROR: &str = "connection refused";
/// The status of a process that SIGKILL has ended, as the kernel does when memory runs out.
const KILLED_STATUS: i32 = 128 + libc::SIGKILL;

/// The reason why a server would not start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StartFault {
    /// All processes of its copy have exited.
    #[error("it exits in a trial start")]
    Exits,
    /// Its copy runs, but refuses its configuration once a client connects.
    #[error("it fails at the first connection in a trial start")]
    CannotServe,
    /// Its copy listens on an address that another program has on the machine.
    #[error("it would listen on {0}, which is already in use by another program")]
    AddressInUse(SocketAddr),
}

/// The reason why a trial start proves nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TrialObstacle {
    /// The copy has exited after it tried to reach another program.
    #[error("the copy has exited, but it had no network")]
    Network,
    /// The copy has exited with an error that names this interface or socket of the machine.
    #[error("the copy has exited, but it could not reach {0}")]
    Unreachable(String),
    /// The copy has exited with an error that its files or rights explain.
    #[error(transparent)]
    Differs(Obstacle),
    /// The copy needs more memory than it may take.
    #[error("there is too little memory for a copy")]
    Memory,
    /// The copy neither listens nor exits.
    #[error("the copy has not begun to listen")]
    Unfinished,
    /// Isolating or starting the copy has failed, with this message.
    #[error("cannot start an isolated copy: {0}")]
    Failed(String),
}

/// The conclusion from a trial start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrialVerdict {
    /// The copy has accepted its configuration, and kept running.
    Started,
    /// The real start would fail too.
    Failed(StartFault),
    /// The trial proves nothing.
    Inconclusive(TrialObstacle),
}

/// Returns whether a text has a name that is not part of a longer word, as `eth1` is of `eth10`.
fn mentions(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(start, _)| {
        let (before, after) = (&text[..start], &text[start + name.len()..]);
        !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
    })
}

/// Returns the part of its isolation that may explain a copy's failure. `names` are the machine's interfaces and sockets.
pub(super) fn find_obstacle(observation: &Observation, names: &[String], gaps: &[Untested]) -> Option<TrialObstacle> {
    let mut outcome = observation.outcome.clone();
    // The first process of a daemon succeeds, whatever happens to the rest.
    outcome.status = outcome.status.max(1);
    let output = outcome.output.to_lowercase();
    if outcome.status == KILLED_STATUS || output.contains(MEMORY_ERROR) {
        Some(TrialObstacle::Memory)
    } else if let Some(name) = names.iter().find(|name| mentions(&outcome.output, name)) {
        Some(TrialObstacle::Unreachable(name.clone()))
    } else if observation.has_missed_network || output.contains(REFUSED_ERROR) {
        Some(TrialObstacle::Network)
    } else if let Verdict::NotRun(obstacle) = verdict::judge(&outcome, gaps) {
        Some(TrialObstacle::Differs(obstacle))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_test::{job::Outcome, trial::CopyState};

    fn judge(status: i32, output: &str, has_missed_network: bool) -> Option<TrialObstacle> {
        let observation = Observation {
            state: CopyState::Exited,
            outcome: Outcome {
                status,
                output: output.to_owned(),
                unread: Vec::new(),
                has_read_any: true,
                is_isolated: true,
                is_protected: false,
            },
            after_connection: String::new(),
            has_missed_network,
        };
        find_obstacle(&observation, &["eth1".to_owned(), "/run/db.sock".to_owned()], &[])
    }

    #[test]
    fn an_exit_is_a_fault_with_any_status() {
        for (status, output) in [(1, "key values mismatch"), (0, ""), (1, "unknown interface eth10")] {
            assert_eq!(judge(status, output, false), None);
        }
    }

    #[test]
    fn an_exit_that_the_isolation_explains_proves_nothing() {
        let unreachable = |name: &str| TrialObstacle::Unreachable(name.to_owned());
        for (found, obstacle) in [
            (judge(1, "host not found in upstream", true), TrialObstacle::Network),
            (judge(1, "unknown interface eth1.", false), unreachable("eth1")),
            (
                judge(1, "cannot connect to '/run/db.sock'", false),
                unreachable("/run/db.sock"),
            ),
            (judge(137, "", false), TrialObstacle::Memory),
            (judge(1, "mmap: Cannot allocate memory", false), TrialObstacle::Memory),
            (
                judge(1, "No space left on device", false),
                TrialObstacle::Differs(Obstacle::Unwritable),
            ),
        ] {
            assert_eq!(found, Some(obstacle));
        }
    }
}
