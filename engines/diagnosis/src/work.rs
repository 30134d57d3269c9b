//! Decides whether the failures among a service's latest attempts are harm, on a host and in a pod alike.

use std::ops::Range;

/// One or two failures in a row are a bad address or a mistyped password.
pub const MIN_FAILURES: usize = 3;
/// Failures are new at this many times their usual rate or share. Traffic alone varies by less.
pub const SURGE_FACTOR: f64 = 3.0;
/// Work has recovered after this many times the usual number of successes between two failures.
const RECOVERY_FACTOR: usize = 5;

/// The type of work, which decides how many failures a healthy service has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkKind {
    /// HTTP requests, of which only the server's errors count as failures.
    Requests,
    /// The requests of one route among others.
    Route,
    /// Mail, messages or tasks.
    Tasks,
}

impl WorkKind {
    /// Returns the share of failures, in percent, above which they are harm.
    fn tolerated_percent(self) -> i64 {
        match self {
            Self::Requests | Self::Route => 10,
            // Healthy servers lose up to one attempt in ten to bad addresses and brief faults, often in bursts.
            Self::Tasks => 25,
        }
    }

    /// Returns the number of failures that tells an episode from chance, among `attempts` known ones.
    fn min_failures(self, episode: &Episode, attempts: usize) -> usize {
        let is_unbroken = episode.failed == episode.attempts.len();
        match self {
            Self::Tasks => 8,
            // Among many routes, one always has a few failures.
            Self::Route if !episode.is_majority() => usize::MAX,
            // A quiet site may have had no other requests.
            Self::Requests if is_unbroken && 2 * episode.failed >= attempts => 2,
            Self::Requests if is_unbroken => MIN_FAILURES,
            _ if episode.is_majority() => 5,
            _ => 10,
        }
    }
}

/// The latest attempts at some work, from the failure with which its harm began.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Episode {
    /// Their positions, up to the last attempt.
    pub attempts: Range<usize>,
    /// The position of the last failure.
    pub last_failure: usize,
    /// The number that failed, which is at least 1.
    pub failed: usize,
}

impl Episode {
    /// Returns the episode in which work still fails. `failures` has each attempt's result, oldest first, and
    /// `usual_share` is the share from 0 to 1 that failed long before.
    #[must_use]
    pub fn find(failures: &[bool], kind: WorkKind, usual_share: f64) -> Option<Self> {
        let surge_percent = (100.0 * SURGE_FACTOR * usual_share) as i64;
        let start = episode_start(failures, kind.tolerated_percent().max(surge_percent))?;
        let episode = Self {
            attempts: start..failures.len(),
            last_failure: failures.iter().rposition(|has_failed| *has_failed)?,
            failed: failures[start..].iter().filter(|has_failed| **has_failed).count(),
        };
        let later_successes = failures.len() - 1 - episode.last_failure;
        // One success may be a request that was in flight, or one that a cache has served.
        let has_recovered = later_successes > 1 + successes_by_chance(episode.failed, episode.last_failure + 1 - start);
        (episode.failed >= kind.min_failures(&episode, failures.len()) && !has_recovered).then_some(episode)
    }

    /// Returns whether at least half of its attempts failed.
    #[must_use]
    pub fn is_majority(&self) -> bool {
        2 * self.failed >= self.attempts.len()
    }
}

/// Returns the position from which the harmed attempts exceed a share by most, if they exceed it anywhere.
#[must_use]
pub fn episode_start(harmed: &[bool], tolerated_percent: i64) -> Option<usize> {
    let excesses = harmed
        .iter()
        .enumerate()
        .rev()
        .scan(0, |excess, (position, is_harmed)| {
            *excess += 100 * i64::from(*is_harmed) - tolerated_percent;
            Some((*excess, position))
        });
    let (excess, position) = excesses.max()?;
    (excess > 0).then_some(position)
}

/// Returns the most successes in a row that chance leaves while `failed` of `total` attempts fail.
#[must_use]
pub fn successes_by_chance(failed: usize, total: usize) -> usize {
    RECOVERY_FACTOR * total.saturating_sub(failed) / failed.max(1)
}
