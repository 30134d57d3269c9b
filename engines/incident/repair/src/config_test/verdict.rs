//! Decides what a test's result proves.

use serde::{Deserialize, Serialize};

use super::{job::Outcome, trial::StartFault};
use crate::startup::{Difference, StartupError};

/// The texts of the errors that the test's private file system can cause: ENOSPC, EOVERFLOW and EROFS.
const SANDBOX_ERRORS: [&str; 2] = ["no space left on device", "value too large"];
const READ_ONLY_ERROR: &str = "read-only file system";
const DENIED_ERRORS: [&str; 2] = ["permission denied", "operation not permitted"];
const MISSING_ERROR: &str = "no such file or directory";

/// The reason why a test did not run, or why its failure proves nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Obstacle {
    /// The catalogue has no test for the program.
    #[error("no command is known that tests it")]
    NoCommand,
    /// The test's executable is not installed.
    #[error("{0} not found")]
    NotInstalled(String),
    /// The way in which the service starts is unknown.
    #[error(transparent)]
    Startup(StartupError),
    /// The kernel refuses the namespaces.
    #[error("a test may write files, and qd cannot give it a private mount namespace here: {0}")]
    NoNamespace(String),
    /// The test has failed at a file that its private file system does not let it write.
    #[error("the test needs to write a file that it may not change")]
    Unwritable,
    /// The test has failed for want of something that the real start has.
    #[error("the test ran without {0}")]
    Lacks(Untested),
    /// Starting the test has failed, with this message.
    #[error("{0}")]
    Failed(String),
}

/// A part of the real start that a test has not covered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Untested {
    /// The service reads this file, and the test did not open it.
    #[error("{0}")]
    File(String),
    /// The server's arguments are unknown, so the test has used the usual ones.
    #[error("the arguments of its next start, which qd cannot see")]
    Arguments,
    /// Another user controls this path, so the test has run with only that user's rights.
    #[error("the service's own rights, since another user can change {0}")]
    RightsOver(String),
    /// The process has given up the rights that it starts with.
    #[error("the rights that it starts with")]
    Rights,
    /// This setting of the unit gives the service further files.
    #[error("the files of its {0}=")]
    Setting(String),
    /// Other commands run before the start.
    #[error("the commands that prepare its start")]
    Preparation,
    /// A command before the start may write this file anew.
    #[error("the command that prepares {0} at each start")]
    Generator(String),
}

/// What a test proves about a configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The test has passed, and has read every file that the service starts from.
    Valid,
    /// The test has passed without covering these.
    Partial(Vec<Untested>),
    /// The test has failed with this status.
    Invalid(i32),
    /// The manager would fail before it starts the program.
    CannotStart(StartupError),
    /// The trial start has failed.
    FailsToStart(StartFault),
    /// The test proves nothing.
    NotRun(Obstacle),
}

impl Verdict {
    /// Returns whether a restart or reload would fail.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        matches!(self, Self::Invalid(_) | Self::CannotStart(_) | Self::FailsToStart(_))
    }

    /// Returns the verdict after a trial start that has succeeded, and has read all files but these.
    pub(super) fn after_start(self, unread: &[String]) -> Self {
        let mut untested = match self {
            Self::Valid => Vec::new(),
            Self::Partial(untested) => untested,
            _ => Vec::from_iter(unread.iter().cloned().map(Untested::File)),
        };
        untested.retain(|gap| !matches!(gap, Untested::File(path) if !unread.contains(path)));
        Self::from_pass(untested)
    }

    fn from_pass(untested: Vec<Untested>) -> Self {
        if untested.is_empty() {
            Self::Valid
        } else {
            Self::Partial(untested)
        }
    }

    /// Returns whether the test would prove more with [`super::Consent::Start`].
    #[must_use]
    pub fn needs_consent(&self) -> bool {
        match self {
            Self::Partial(untested) => untested.iter().any(|gap| matches!(gap, Untested::RightsOver(_))),
            Self::NotRun(obstacle) => matches!(
                obstacle,
                Obstacle::NoNamespace(_) | Obstacle::Unwritable | Obstacle::Lacks(Untested::RightsOver(_))
            ),
            _ => false,
        }
    }
}

impl From<&Difference> for Untested {
    fn from(difference: &Difference) -> Self {
        match difference {
            Difference::Files(setting) => Self::Setting(setting.clone()),
            Difference::Preparation => Self::Preparation,
            Difference::DroppedRights => Self::Rights,
            Difference::Arguments => Self::Arguments,
        }
    }
}

/// Returns whether a test has failed with an error that its private file system may have caused.
pub(super) fn is_hindered_by_sandbox(outcome: &Outcome) -> bool {
    let output = outcome.output.to_lowercase();
    let mut errors = SANDBOX_ERRORS
        .into_iter()
        .chain((!outcome.is_protected).then_some(READ_ONLY_ERROR));
    outcome.is_isolated && outcome.status != 0 && errors.any(|error| output.contains(error))
}

/// Judges a test. `gaps` are the ways in which it differed from the real start. A file among them is one that the
/// server's arguments name and the test's do not.
pub(super) fn judge(outcome: &Outcome, gaps: &[Untested]) -> Verdict {
    if outcome.status == 0 {
        // The other gaps make a test fail where the start would not, and never the reverse.
        let matters = |gap: &&Untested| {
            matches!(
                gap,
                Untested::Arguments | Untested::RightsOver(_) | Untested::Generator(_)
            )
        };
        let files = outcome.unread.iter().cloned().map(Untested::File);
        return Verdict::from_pass(files.chain(gaps.iter().filter(matters).cloned()).collect());
    }
    let output = outcome.output.to_lowercase();
    let mentions = |errors: &[&str]| errors.iter().any(|error| output.contains(error));
    let explains = |gap: &&Untested| match gap {
        Untested::File(_) => !outcome.has_read_any,
        Untested::Arguments => false,
        // A service that runs has started from the last output, so an error in that is new.
        Untested::Generator(_) => gaps.contains(&Untested::Preparation),
        Untested::Rights | Untested::RightsOver(_) => mentions(&DENIED_ERRORS),
        Untested::Setting(_) | Untested::Preparation => mentions(&DENIED_ERRORS) || mentions(&[MISSING_ERROR]),
    };
    match gaps.iter().find(explains) {
        _ if is_hindered_by_sandbox(outcome) => Verdict::NotRun(Obstacle::Unwritable),
        Some(gap) => Verdict::NotRun(Obstacle::Lacks(gap.clone())),
        None => Verdict::Invalid(outcome.status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(status: i32, output: &str, unread: &[&str]) -> Outcome {
        Outcome {
            status,
            output: output.to_owned(),
            unread: unread.iter().map(|path| (*path).to_owned()).collect(),
            has_read_any: unread.is_empty(),
            is_isolated: true,
            is_protected: false,
        }
    }

    #[test]
    fn a_pass_is_valid_only_if_it_covers_the_whole_start() {
        assert_eq!(judge(&outcome(0, "", &[]), &[Untested::Rights]), Verdict::Valid);
        assert_eq!(
            judge(&outcome(0, "", &["/etc/web.yml"]), &[Untested::Arguments]),
            Verdict::Partial(vec![Untested::File("/etc/web.yml".to_owned()), Untested::Arguments])
        );
    }

    #[test]
    fn a_trial_start_covers_the_files_that_it_has_read() {
        let file = |path: &str| Untested::File(path.to_owned());
        let partial = || Verdict::Partial(vec![file("/a"), file("/b")]);
        assert_eq!(partial().after_start(&["/c".to_owned()]), Verdict::Valid);
        assert_eq!(
            partial().after_start(&["/b".to_owned()]),
            Verdict::Partial(vec![file("/b")])
        );
        assert_eq!(
            Verdict::NotRun(Obstacle::NoCommand).after_start(&["/b".to_owned()]),
            Verdict::Partial(vec![file("/b")])
        );
    }

    #[test]
    fn a_failure_counts_unless_the_tests_own_conditions_explain_it() {
        let denied = outcome(1, "cannot open key.pem: Permission denied", &[]);
        assert_eq!(judge(&denied, &[]), Verdict::Invalid(1));
        assert_eq!(
            judge(&denied, &[Untested::Rights]),
            Verdict::NotRun(Obstacle::Lacks(Untested::Rights))
        );
        let typo = outcome(1, "unknown directive", &[]);
        assert_eq!(
            judge(&typo, &[Untested::Rights, Untested::Preparation]),
            Verdict::Invalid(1)
        );
        assert_eq!(
            judge(&outcome(1, "open() failed (30: Read-only file system)", &[]), &[]),
            Verdict::NotRun(Obstacle::Unwritable)
        );
        let other = Untested::File("/srv/own.conf".to_owned());
        assert_eq!(
            judge(
                &outcome(1, "unknown directive", &["/srv/own.conf"]),
                std::slice::from_ref(&other)
            ),
            Verdict::NotRun(Obstacle::Lacks(other))
        );
    }
}
