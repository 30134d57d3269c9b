//! The work of a service. Each figure names its source, or is unknown.

use std::time::Duration;

/// The origin of a [`Figure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum WorkSource {
    /// The eBPF probe.
    Probe,
    /// The requests in the service's access logs.
    Log,
    /// The messages in which the service logs its successes and failures.
    OwnLog,
    /// The service's own counters.
    Counters,
    /// The kernel's queues of its listening sockets.
    Sockets,
}

impl WorkSource {
    /// Returns the name in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Probe => "probe",
            Self::Log => "access log",
            Self::OwnLog => "its own log",
            Self::Counters => "counters",
            Self::Sockets => "sockets",
        }
    }
}

/// A measured value with its source.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Figure<T> {
    /// The value.
    pub value: T,
    /// Its origin.
    pub source: WorkSource,
}

impl<T> Figure<T> {
    /// Creates a figure.
    pub fn new(value: T, source: WorkSource) -> Self {
        Self { value, source }
    }
}

/// The counts of a source that recognises both successes and failures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outcomes {
    /// The requests or tasks that succeeded.
    pub succeeded: u64,
    /// Those that failed.
    pub failed: u64,
}

/// The requests, messages or tasks that a service handles. `None` is unknown, and is never shown as zero.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Work {
    /// Their number per second.
    pub rate: Option<Figure<f64>>,
    /// Whether the source misses some, so that the true rate is higher.
    pub is_rate_minimum: bool,
    /// The successes and failures over the time of the rate.
    pub outcomes: Option<Figure<Outcomes>>,
    /// The 95th percentile of their duration.
    pub latency: Option<Figure<Duration>>,
    /// The number that wait to be handled.
    pub backlog: Option<Figure<u64>>,
}

impl Work {
    /// Returns the work that a source counted during `span`. `failed` is `None` if it recognises only successes.
    #[must_use]
    pub fn from_counts(source: WorkSource, span: Duration, succeeded: u64, failed: Option<u64>) -> Self {
        let total = succeeded.saturating_add(failed.unwrap_or(0));
        Self {
            rate: (!span.is_zero()).then(|| Figure::new(total as f64 / span.as_secs_f64(), source)),
            is_rate_minimum: failed.is_none(),
            outcomes: failed.map(|failed| Figure::new(Outcomes { succeeded, failed }, source)),
            ..Self::default()
        }
    }

    /// Returns the share that fails, from 0 to 1. It is unknown without both counts, and without any work.
    #[must_use]
    pub fn failure_share(&self) -> Option<Figure<f64>> {
        let Figure { value, source } = self.outcomes?;
        let total = value.succeeded.saturating_add(value.failed);
        (total > 0).then(|| Figure::new(value.failed as f64 / total as f64, source))
    }

    /// Fills the unknown figures from a second choice of source.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            rate: self.rate.or(other.rate),
            is_rate_minimum: if self.rate.is_some() {
                self.is_rate_minimum
            } else {
                other.is_rate_minimum
            },
            outcomes: self.outcomes.or(other.outcomes),
            latency: self.latency.or(other.latency),
            backlog: self.backlog.or(other.backlog),
        }
    }
}
