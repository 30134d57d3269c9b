//! One unit of work, and the sum of many.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Counts, Histogram};

const MAX_STATUSES: usize = 12;
const MAX_UPSTREAMS: usize = 8;

/// The result of a unit of work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Outcome {
    /// It succeeded.
    #[default]
    Succeeded,
    /// The client was sent elsewhere.
    Redirected,
    /// It was refused in a way that a client can provoke on a healthy service.
    Rejected,
    /// It failed, or its client left before the response.
    Failed,
}

impl Outcome {
    /// Classifies an HTTP status.
    #[must_use]
    pub fn from_http_status(status: u16) -> Self {
        match status {
            ..300 | 304 => Self::Succeeded,
            300..400 => Self::Redirected,
            // The last two reject a client's method and protocol version.
            400..499 | 501 | 505 => Self::Rejected,
            _ => Self::Failed,
        }
    }

    /// Returns whether an HTTP status is a failure on the server's side. A client that left is none.
    #[must_use]
    pub fn is_server_error(status: u16) -> bool {
        status >= 500 && Self::from_http_status(status) == Self::Failed
    }

    /// Returns whether it succeeded or was redirected.
    #[must_use]
    pub fn is_served(self) -> bool {
        matches!(self, Self::Succeeded | Self::Redirected)
    }
}

/// A request or a job whose outcome is known. Health checks that succeed are not work.
#[derive(Debug, Clone, Copy, Default)]
pub struct Work<'a> {
    /// The method and the path with its IDs folded, as in `GET /product/{id}`, or the name of a job.
    pub route: &'a str,
    /// The result.
    pub outcome: Outcome,
    /// The status or error code, such as `502`. A failure without a response has [`Work::NO_RESPONSE`].
    pub status: Option<&'a str>,
    /// Its duration, unless that is unknown or it waits by design.
    pub duration: Option<Duration>,
    /// The number of further units that it stands for, if its source is sampled.
    pub unseen: f64,
}

impl Work<'_> {
    /// The status of a request whose connection ended before the response.
    pub const NO_RESPONSE: &'static str = "no response";
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The work of one route. Counts are of what was seen, so that a sample is no more certain than it is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteTally {
    /// The units of work with any outcome.
    pub requests: u32,
    /// Those that were redirected.
    #[serde(skip_serializing_if = "is_zero")]
    pub redirected: u32,
    /// Those that were rejected.
    #[serde(skip_serializing_if = "is_zero")]
    pub rejected: u32,
    /// Those that failed.
    #[serde(skip_serializing_if = "is_zero")]
    pub failed: u32,
    /// An estimate of those that sampling left out.
    #[serde(skip_serializing_if = "is_zero")]
    pub unseen: f32,
    /// The statuses of those that did not succeed.
    #[serde(skip_serializing_if = "Counts::is_empty")]
    pub statuses: Counts<String>,
    /// The durations of those that succeeded or were redirected. A quick failure would hide a slow success.
    #[serde(skip_serializing_if = "Histogram::is_empty")]
    pub durations: Histogram,
    /// The same for durations whose unit is unknown, read as seconds. Only their ratios have a meaning.
    #[serde(skip_serializing_if = "Histogram::is_empty")]
    pub unitless_durations: Histogram,
    /// The requests whose calls to upstreams are known.
    #[serde(skip_serializing_if = "is_zero")]
    pub traced: u32,
    /// Their calls, by the upstream's name.
    #[serde(skip_serializing_if = "Counts::is_empty")]
    pub calls: Counts<String>,
}

impl RouteTally {
    /// Counts a unit of work.
    pub fn add(&mut self, work: &Work<'_>) {
        self.requests = self.requests.saturating_add(1);
        self.unseen += work.unseen as f32;
        let counter = match work.outcome {
            Outcome::Succeeded => None,
            Outcome::Redirected => Some(&mut self.redirected),
            Outcome::Rejected => Some(&mut self.rejected),
            Outcome::Failed => Some(&mut self.failed),
        };
        if let Some(counter) = counter {
            *counter = counter.saturating_add(1);
            if let Some(status) = work.status {
                self.statuses.add(status, 1, MAX_STATUSES);
            }
        }
        if let Some(duration) = work.duration.filter(|_| work.outcome.is_served()) {
            self.durations.add(duration);
        }
    }

    /// Counts all calls that one request has made, which may be none.
    pub fn add_calls<'a>(&mut self, calls: impl IntoIterator<Item = (&'a str, u32)>) {
        self.traced = self.traced.saturating_add(1);
        for (upstream, count) in calls {
            self.calls.add(upstream, count, MAX_UPSTREAMS);
        }
    }

    /// Adds the counts of another.
    pub fn merge(&mut self, other: &Self) {
        for (own, added) in [
            (&mut self.requests, other.requests),
            (&mut self.redirected, other.redirected),
            (&mut self.rejected, other.rejected),
            (&mut self.failed, other.failed),
            (&mut self.traced, other.traced),
        ] {
            *own = own.saturating_add(added);
        }
        self.unseen += other.unseen;
        self.durations.merge(&other.durations);
        self.unitless_durations.merge(&other.unitless_durations);
        for (status, count) in other.statuses.iter() {
            self.statuses.add(status, count, MAX_STATUSES);
        }
        for (upstream, count) in other.calls.iter() {
            self.calls.add(upstream, count, MAX_UPSTREAMS);
        }
    }

    /// Frees unused memory, and returns an estimate of the bytes that it owns.
    pub(crate) fn shrink(&mut self) -> usize {
        // A short key owns about as much as its entry takes.
        let histograms = self.durations.0.shrink() + self.unitless_durations.0.shrink();
        histograms + 2 * (self.statuses.shrink() + self.calls.shrink())
    }

    pub(crate) fn map_texts(&mut self, replace: &dyn Fn(&str) -> String) {
        for counts in [&mut self.statuses, &mut self.calls] {
            for (key, count) in std::mem::take(counts).iter() {
                counts.add(&replace(key), count, usize::MAX);
            }
        }
    }

    /// Returns the number that succeeded.
    #[must_use]
    pub fn succeeded(&self) -> u32 {
        let others = [self.redirected, self.rejected, self.failed];
        others.into_iter().fold(self.requests, u32::saturating_sub)
    }

    /// Returns the number that succeeded or were redirected.
    #[must_use]
    pub fn served(&self) -> u32 {
        self.succeeded().saturating_add(self.redirected)
    }

    /// Returns the number of units, with those that sampling left out.
    #[must_use]
    pub fn estimated_requests(&self) -> f64 {
        f64::from(self.requests) + f64::from(self.unseen)
    }
}
