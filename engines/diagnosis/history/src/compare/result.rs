//! The input and the result of a comparison. Their texts come from logs, and are neither escaped nor redacted.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{Second, ServiceHistory, Source};

/// One side of a comparison: a period of a service, an instance or a file.
#[derive(Debug, Clone)]
pub struct Side<'a> {
    /// The history.
    pub history: &'a ServiceHistory,
    /// The seconds that count. The later side's period ends at the present, unless that is past its limit.
    pub period: Range<Second>,
}

/// A load beside the service that it did not have before.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Neighbours {
    /// A clause such as `other programs use 96 % of the CPU, mostly backup`.
    pub description: String,
    /// The factor by which that can lengthen the service's requests, from 1.
    pub slowdown: f64,
}

/// The knowledge that the histories lack.
#[derive(Debug, Clone, Default)]
pub struct Circumstances {
    /// Whether the later side starts with a restart, whose failures and cold caches are no regression.
    pub has_restarted: bool,
    /// Whether the service was observed not to run or listen at the end of the later side.
    pub is_down: bool,
    /// Whether the user asks only about errors.
    pub ignores_latency: bool,
    /// Another load that can explain a slowdown.
    pub neighbours: Option<Neighbours>,
}

/// The answer to "did it get worse?".
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// A regression would have shown, and none has.
    NoWorse,
    /// A difference is both unlikely by chance and large enough to matter.
    Worse,
    /// Neither is proven. [`Comparison::doubts`] has the reasons.
    #[default]
    #[serde(other)]
    CannotTell,
}

impl Verdict {
    /// Returns the exit status of a command.
    #[must_use]
    pub fn exit_status(self) -> u8 {
        match self {
            Self::NoWorse => 0,
            Self::Worse => 1,
            Self::CannotTell => 3,
        }
    }
}

/// The figures of a route on one side.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// The requests that were seen.
    pub requests: u64,
    /// Those that failed.
    pub failed: u64,
    /// Requests per second, with those that sampling left out.
    pub rate: f64,
    /// The median duration in seconds.
    pub p50: Option<f64>,
    /// The 95th percentile in seconds.
    pub p95: Option<f64>,
}

impl Figures {
    /// Returns the share that failed, from 0 to 1, unless there was no request.
    #[must_use]
    pub fn failed_share(&self) -> Option<f64> {
        (self.requests > 0).then(|| self.failed as f64 / self.requests as f64)
    }
}

/// The reason why a difference is not a regression, or not yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Uncertainty {
    /// The service has only just started.
    Starting,
    /// The figures are still falling, as they do while a cache fills.
    Falling,
    /// Another load can explain it.
    Neighbours,
    /// The route is a mix of rare paths, which may be others on each side.
    OtherPaths,
    /// It could be chance.
    #[default]
    #[serde(other)]
    Chance,
}

/// A way in which a route differs. It is displayed as the words that follow the route's name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Difference {
    /// More of its requests fail.
    Fails {
        /// The share after the change, from 0 to 1.
        share: f64,
        /// The status that has risen most.
        status: Option<String>,
        /// A new exception that goes with the failures.
        exception: Option<String>,
        /// Present unless it is a regression.
        uncertainty: Option<Uncertainty>,
    },
    /// It rejects requests that it used to serve.
    Rejects {
        /// The share after the change, from 0 to 1.
        share: f64,
        /// The status that has risen most.
        status: Option<String>,
        /// Present unless it is a regression.
        uncertainty: Option<Uncertainty>,
    },
    /// It takes longer.
    Slower {
        /// The quantile that shows it: 0.5 for the typical request, or more if only some are slow.
        quantile: f64,
        /// That quantile before, in seconds.
        before: f64,
        /// That quantile after, in seconds.
        after: f64,
        /// Present unless it is a regression.
        uncertainty: Option<Uncertainty>,
    },
    /// It takes longer, by durations whose unit is unknown.
    SlowerByRatio {
        /// The quantile that shows it.
        quantile: f64,
        /// The ratio of that quantile after to before.
        factor: f64,
        /// Present unless it is a regression.
        uncertainty: Option<Uncertainty>,
    },
    /// It redirects requests that it used to serve, which may be intended.
    Redirects {
        /// The share after the change, from 0 to 1.
        share: f64,
    },
    /// It had steady traffic, and has none.
    Silent,
    /// It makes more calls for each request.
    MoreCalls {
        /// The service that it calls.
        upstream: String,
        /// The mean number before.
        before: f64,
        /// The mean number after.
        after: f64,
    },
    /// Fewer of its requests fail.
    FailsLess,
    /// It takes less time.
    Faster {
        /// The ratio of the medians.
        factor: f64,
    },
    /// A difference from a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Difference {
    /// Returns whether it makes the verdict "worse".
    #[must_use]
    pub fn is_regression(&self) -> bool {
        match self {
            Self::Fails { uncertainty, .. }
            | Self::Rejects { uncertainty, .. }
            | Self::Slower { uncertainty, .. }
            | Self::SlowerByRatio { uncertainty, .. } => uncertainty.is_none(),
            _ => false,
        }
    }

    /// Returns whether it rules out "no worse" without proving "worse".
    #[must_use]
    pub fn is_doubtful(&self) -> bool {
        let is_harmless = matches!(self, Self::MoreCalls { .. } | Self::FailsLess | Self::Faster { .. });
        !is_harmless && !self.is_regression()
    }
}

/// One route on both sides, from one source.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteComparison {
    /// The route. Rare ones with a common parent are one, such as `GET /blog/*`.
    pub route: String,
    /// The source of the figures.
    pub source: Source,
    /// The earlier side.
    pub before: Figures,
    /// The later side, without the failures of the restart.
    pub after: Figures,
    /// The differences, regressions first.
    pub differences: Vec<Difference>,
}

impl RouteComparison {
    /// Returns whether it has a regression.
    #[must_use]
    pub fn is_worse(&self) -> bool {
        self.differences.iter().any(Difference::is_regression)
    }

    /// Returns whether it has a difference that is neither proven nor harmless.
    #[must_use]
    pub fn is_doubtful(&self) -> bool {
        self.differences.iter().any(Difference::is_doubtful)
    }
}

/// A group of exceptions that only the later side has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NewException {
    /// See [`crate::ExceptionTally::summary`].
    pub summary: String,
    /// Their number.
    pub count: u64,
    /// The route whose failures go with it. Without one, it is not known to fail any work.
    pub route: Option<String>,
}

/// A reason for "cannot tell". It is displayed as a clause.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Doubt {
    /// No source has requests on the earlier side and has observed the later one. Waiting does not help.
    NoBefore,
    /// The earlier side has too few requests. Waiting does not help.
    FewBefore {
        /// Their number.
        requests: u64,
    },
    /// No source has durations on both sides. Waiting does not help, except to find errors.
    NoDurations,
    /// The later side has too few requests.
    FewAfter {
        /// Their number.
        requests: u64,
    },
    /// A route that was busy has too few requests on the later side.
    FewOnRoute {
        /// The route.
        route: String,
        /// Their number.
        requests: u64,
    },
    /// A route has a difference that [is doubtful](Difference::is_doubtful).
    Route {
        /// The route.
        route: String,
        /// The difference.
        difference: Difference,
    },
    /// No route has enough durations on both sides.
    NoCommonRoute,
    /// A new exception recurs, but is not proven to fail any work.
    NewException {
        /// See [`crate::ExceptionTally::summary`].
        summary: String,
    },
    /// A reason from a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The largest regression that a verdict of "no worse" could have missed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sensitivity {
    /// The rise in the share of all requests that fail, from 0 to 1.
    pub failed_share: f64,
    /// The factor by which the typical request of a busy route is slower, unless latency is ignored.
    pub slowdown: Option<f64>,
}

/// The result of [`crate::compare`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Comparison {
    /// The verdict.
    pub verdict: Verdict,
    /// The observed seconds of the earlier side.
    pub seconds_before: i64,
    /// The observed seconds of the later side.
    pub seconds_after: i64,
    /// The whole service in the source that shows it best. It has differences only if no single route shows them.
    pub total: RouteComparison,
    /// The routes: the worst first, then the doubtful ones, then the busiest.
    pub routes: Vec<RouteComparison>,
    /// The new exceptions, the most frequent first.
    pub exceptions: Vec<NewException>,
    /// Whether the service does not run, which is a regression.
    pub is_down: bool,
    /// The requests that failed while it restarted or warmed up. They do not count for the verdict.
    pub restart_failures: u64,
    /// The reasons for "cannot tell", the most important first.
    pub doubts: Vec<Doubt>,
    /// Present with "no worse".
    pub sensitivity: Option<Sensitivity>,
    /// Another load that appeared at the same time.
    pub neighbours: Option<Neighbours>,
}
