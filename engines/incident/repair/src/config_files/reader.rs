//! Judges whether one of the services that share a changed file needs a restart or reload.

use std::time::Duration;

use qd_core::Timestamp;

/// A process's start time is derived from the uptime, and can appear this much too early.
const START_TOLERANCE: Duration = Duration::from_millis(200);

/// A service that reads a changed file.
#[derive(Debug, Clone, Copy, Default)]
pub struct Reader {
    /// When its master process started, if it runs.
    pub started_at: Option<Timestamp>,
    /// Whether it has a current problem.
    pub is_failing: bool,
    /// Whether it can read its files again while it runs, which its start time does not show.
    pub can_reload: bool,
}

/// The reason to apply a change to a service, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// It fails, or does not run.
    Failing,
    /// It started with the content that was replaced.
    RunsReplaced,
    /// It may have reloaded that content.
    MayHaveReloaded,
    /// It has run since before that content was written.
    None,
}

impl Reader {
    /// Judges it. `undone_since` is when the content that a revert replaced was written; an edit has none.
    #[must_use]
    pub fn need(&self, undone_since: Option<Timestamp>) -> Need {
        let Some(started_at) = self.started_at.filter(|_| !self.is_failing) else {
            return Need::Failing;
        };
        if undone_since.is_none_or(|since| started_at.after(START_TOLERANCE) >= since) {
            Need::RunsReplaced
        } else if self.can_reload {
            Need::MayHaveReloaded
        } else {
            Need::None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_healthy_service_from_before_the_undone_change_needs_nothing() {
        let at = |seconds| Some(Timestamp(0).after(Duration::from_secs(seconds)));
        for (started_at, is_failing, can_reload, undone_since, need) in [
            (at(5), false, false, at(10), Need::None),
            (at(5), false, true, at(10), Need::MayHaveReloaded),
            (at(11), false, false, at(10), Need::RunsReplaced),
            (at(5), false, false, None, Need::RunsReplaced),
            (at(5), true, false, at(10), Need::Failing),
            (None, false, false, at(10), Need::Failing),
        ] {
            let reader = Reader {
                started_at,
                is_failing,
                can_reload,
            };
            assert_eq!(reader.need(undone_since), need, "{reader:?}");
        }
    }
}
