//! Lifecycle states, health, failures and the restart policy.

use std::fmt;
use std::time::Duration;

use crate::clock::Instant;
use crate::retry::{Growth, RetryPolicy};
use crate::time::Mono;

/// The lifecycle state of an engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EngineState {
    /// Started, but not yet reported as running.
    Starting,
    /// Up and accepting commands.
    Running {
        /// The time it became ready.
        since: Instant,
    },
    /// Finishing pending work after a stop request.
    Stopping,
    /// Stopped until it is restarted.
    Stopped(StopReason),
    /// Failed, and waiting for an automatic restart.
    BackingOff {
        /// The failure.
        failure: Failure,
        /// Consecutive failures, including this one.
        attempt: u32,
        /// Time of the restart, on the supervisor's clock.
        retry_at: Mono,
    },
    /// Failed, and needs a manual restart.
    Crashed(Failure),
}

impl EngineState {
    /// Returns the lower-case name of the state.
    pub fn as_str(&self) -> &'static str {
        match self {
            EngineState::Starting => "starting",
            EngineState::Running { .. } => "running",
            EngineState::Stopping => "stopping",
            EngineState::Stopped(_) => "stopped",
            EngineState::BackingOff { .. } => "backing off",
            EngineState::Crashed(_) => "crashed",
        }
    }

    /// Returns the failure that led here, if one did.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            EngineState::BackingOff { failure, .. }
            | EngineState::Crashed(failure)
            | EngineState::Stopped(StopReason::Failed(failure)) => Some(failure),
            _ => None,
        }
    }

    /// Whether it takes commands.
    pub fn is_running(&self) -> bool {
        matches!(self, EngineState::Running { .. })
    }
}

impl fmt::Display for EngineState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())?;
        match self.failure() {
            Some(failure) => write!(f, ": {failure}"),
            None => Ok(()),
        }
    }
}

/// The reason an engine stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopReason {
    /// Stopped on request, within the deadline.
    Asked,
    /// Completed its work.
    Finished,
    /// Aborted after missing the stop deadline. Unwritten data is lost.
    CutOff,
    /// Failed while stopping on request.
    Failed(Failure),
}

/// An engine failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// A panic or an error.
    pub kind: FailureKind,
    /// The panic's message, or the error with its causes.
    pub message: String,
    /// `file:line:column` of a panic.
    pub place: Option<String>,
    /// The time it was detected.
    pub at: Instant,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.kind, &self.place) {
            (FailureKind::Panic, Some(place)) => write!(f, "panicked at {place}: {}", self.message),
            (FailureKind::Panic, None) => write!(f, "panicked: {}", self.message),
            (FailureKind::Error, _) => f.write_str(&self.message),
        }
    }
}

/// The kind of an engine failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FailureKind {
    /// The engine panicked.
    Panic,
    /// The engine returned an error.
    Error,
}

/// The self-reported health of a running engine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Health {
    /// The level.
    pub level: HealthLevel,
    /// A one-sentence explanation, possibly empty.
    pub detail: String,
}

impl Health {
    /// Returns a healthy status.
    pub fn healthy() -> Health {
        Health {
            level: HealthLevel::Healthy,
            detail: String::new(),
        }
    }

    /// Returns the status of an engine that works but has a problem.
    pub fn degraded(detail: impl Into<String>) -> Health {
        Health {
            level: HealthLevel::Degraded,
            detail: detail.into(),
        }
    }

    /// Returns the status of an engine that is running but cannot do its work.
    pub fn failing(detail: impl Into<String>) -> Health {
        Health {
            level: HealthLevel::Failing,
            detail: detail.into(),
        }
    }
}

/// The level of a [`Health`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum HealthLevel {
    /// Not running, or not yet reported.
    #[default]
    Unknown,
    /// Working normally.
    Healthy,
    /// Working, but with a problem.
    Degraded,
    /// Running, but unable to do its work.
    Failing,
}

/// Whether a failed engine is started again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Restart {
    /// Yes, after a delay.
    #[default]
    OnFailure,
    /// Only manually.
    Never,
}

/// The delay before each restart: `first`, then `factor` times the one before, never above `cap`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub first: Duration,
    /// By how much each further failure multiplies it.
    pub factor: u32,
    /// The longest delay.
    pub cap: Duration,
}

impl Default for Backoff {
    /// 250 ms, doubling, up to 30 s.
    fn default() -> Self {
        Backoff {
            first: Duration::from_millis(250),
            factor: 2,
            cap: Duration::from_secs(30),
        }
    }
}

impl Backoff {
    /// Returns the delay after the `attempt`th failure in a row, counted from 1.
    pub fn delay(&self, attempt: u32) -> Duration {
        RetryPolicy::new(self.first, self.cap)
            .with_growth(Growth::Factor(self.factor))
            .delay(attempt)
    }
}

/// The supervision policy of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Whether it is started again after a failure.
    pub restart: Restart,
    /// The delays between restarts.
    pub backoff: Backoff,
    /// A run at least this long resets the failure count.
    pub healthy_after: Duration,
    /// Consecutive failures allowed before automatic restarts stop. `None` means unlimited.
    pub max_failures: Option<u32>,
    /// Time allowed for stopping during a manual restart.
    pub stop_deadline: Duration,
    /// Capacity of the command queue (at least one).
    pub command_queue: usize,
}

impl Default for Policy {
    /// Restart on failure, reset after 60 s, give up after 10 failures in a row, 5 s to finish, 256 commands.
    fn default() -> Self {
        Policy {
            restart: Restart::OnFailure,
            backoff: Backoff::default(),
            healthy_after: Duration::from_secs(60),
            max_failures: Some(10),
            stop_deadline: Duration::from_secs(5),
            command_queue: 256,
        }
    }
}
