//! Retry decisions.
//!
//! A retry needs a retryable result, attempts left, a safe method, a buffered body, no response sent yet, time and
//! budget. [`RetryPolicy::decide`] checks the budget last, so only retries that happen are charged.

use std::ops::RangeInclusive;
use std::time::Duration;

use qd_core::Mono;

use crate::budget::Budget;
use crate::class::GrpcCode;
use crate::deadline::Deadline;
use crate::rng::Rng;
use crate::time::nanos;

/// Bytes of a request's body that are kept for a retry.
pub const MAX_REPLAY: usize = 64 * 1024;

/// The status of an attempt that timed out before its response. See [`RetryPolicy::has_retry_timeout`].
pub const TIMED_OUT: u16 = 0;

/// The retry policy of a route.
#[derive(Debug, Clone, PartialEq)]
pub struct RetryPolicy {
    /// Retries after the first try; 0 for none.
    pub attempts: u32,
    /// Retryable HTTP statuses, which may include [`TIMED_OUT`].
    pub statuses: Vec<RangeInclusive<u16>>,
    /// Retryable gRPC codes.
    pub grpc: Vec<GrpcCode>,
    /// Whether to retry attempts without a response (connect failure, reset, timeout).
    pub on_error: OnError,
    /// The wait before the first retry. It doubles each time, plus up to 50% jitter. Zero for none.
    pub backoff: Duration,
    /// The methods to retry.
    pub methods: Methods,
}

/// The handling of attempts without a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnError {
    /// Retry them.
    Retry,
    /// Retry only those that never reached the endpoint.
    IfUnsent,
    /// Do not retry.
    Fail,
}

/// The methods that may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Methods {
    /// GET, HEAD, OPTIONS, TRACE, PUT and DELETE.
    Idempotent,
    /// All methods. Needed for gRPC, whose calls are all POST.
    All,
}

impl Default for RetryPolicy {
    /// No retries. The conditions default to 502-504 and UNAVAILABLE, for idempotent methods.
    fn default() -> Self {
        RetryPolicy {
            attempts: 0,
            statuses: std::iter::once(502..=504).collect(),
            grpc: vec![GrpcCode::UNAVAILABLE],
            on_error: OnError::Retry,
            backoff: Duration::ZERO,
            methods: Methods::Idempotent,
        }
    }
}

/// The outcome of one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AttemptOutcome {
    /// A response with this status.
    Status(u16),
    /// A trailers-only gRPC response with this code.
    Grpc(GrpcCode),
    /// Nothing reached the endpoint: connect failure or REFUSED_STREAM.
    Unsent,
    /// The request was sent but got no response.
    NoAnswer,
}

/// The request state that a retry depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replay<'a> {
    /// Its method.
    pub method: &'a str,
    /// Tries so far, the one that just ended included.
    pub tries: u32,
    /// Whether its body can be sent again: none, or whole and at most [`MAX_REPLAY`].
    pub body: Body,
    /// Whether the client has got any of a response.
    pub response: Progress,
}

/// Whether a body can be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Body {
    /// The body is buffered.
    Kept,
    /// The body is no longer available.
    Gone,
}

/// The part of the response that the client has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Nothing.
    Nothing,
    /// The head of a response, or more.
    Begun,
}

/// The reason that a request is not retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryRefusal {
    /// The response is not retryable.
    Final,
    /// No attempts are left.
    Attempts,
    /// The method is not idempotent.
    Method,
    /// The body was not buffered.
    Body,
    /// The response has started.
    Begun,
    /// The deadline would pass before the backoff ends.
    Time,
    /// The budget is used up.
    Budget,
}

impl RetryRefusal {
    /// Returns the `error` label of `retry_skipped_total`.
    pub fn as_str(self) -> &'static str {
        match self {
            RetryRefusal::Final => "final",
            RetryRefusal::Attempts => "limit",
            RetryRefusal::Method => "method",
            RetryRefusal::Body => "body_too_long",
            RetryRefusal::Begun => "begun",
            RetryRefusal::Time => "timeout",
            RetryRefusal::Budget => "no_budget",
        }
    }
}

/// Whether a method is idempotent (RFC 9110, 9.2.2). Case-sensitive.
pub fn is_idempotent(method: &str) -> bool {
    matches!(method, "GET" | "HEAD" | "OPTIONS" | "TRACE" | "PUT" | "DELETE")
}

impl RetryPolicy {
    /// Returns whether the timeout of an attempt only serves to start a retry, as Linkerd's does. It is then retried
    /// whatever `on_error` is, and the last attempt is exempt from it.
    pub fn has_retry_timeout(&self) -> bool {
        self.wants(AttemptOutcome::Status(TIMED_OUT))
    }

    fn wants(&self, ended: AttemptOutcome) -> bool {
        match ended {
            AttemptOutcome::Status(status) => self.statuses.iter().any(|range| range.contains(&status)),
            AttemptOutcome::Grpc(code) => self.grpc.contains(&code),
            AttemptOutcome::Unsent => self.on_error != OnError::Fail,
            AttemptOutcome::NoAnswer => self.on_error == OnError::Retry,
        }
    }

    /// The wait before retry number `retry`, counted from 0.
    fn wait(&self, retry: u32, rng: &mut Rng) -> Duration {
        let base = nanos(self.backoff).saturating_mul(1u64.checked_shl(retry).unwrap_or(u64::MAX));
        let base = base.min(60_000_000_000);
        Duration::from_nanos(base + (rng.unit() * base as f64 / 2.0) as u64)
    }

    /// Returns the backoff before a retry, and charges the budget. Fails with the reason not to retry.
    pub fn decide(
        &self,
        ended: AttemptOutcome,
        request: &Replay<'_>,
        deadline: &Deadline,
        budget: &mut Budget,
        now: Mono,
        rng: &mut Rng,
    ) -> Result<Duration, RetryRefusal> {
        if !self.wants(ended) {
            return Err(RetryRefusal::Final);
        }
        if request.tries > self.attempts {
            return Err(RetryRefusal::Attempts);
        }
        // An unsent request is safe with any method.
        let safe = self.methods == Methods::All || ended == AttemptOutcome::Unsent || is_idempotent(request.method);
        if !safe {
            return Err(RetryRefusal::Method);
        }
        if request.body == Body::Gone {
            return Err(RetryRefusal::Body);
        }
        if request.response == Progress::Begun {
            return Err(RetryRefusal::Begun);
        }
        let wait = self.wait(request.tries.saturating_sub(1), rng);
        if deadline.left(now).is_some_and(|left| left <= wait) {
            return Err(RetryRefusal::Time);
        }
        if !budget.withdraw(now) {
            return Err(RetryRefusal::Budget);
        }
        Ok(wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::BudgetConfig;
    use crate::deadline::Timeouts;
    use crate::time::test::{millis, ms};

    fn get(tries: u32) -> Replay<'static> {
        Replay {
            method: "GET",
            tries,
            body: Body::Kept,
            response: Progress::Nothing,
        }
    }

    fn policy() -> RetryPolicy {
        RetryPolicy {
            attempts: 2,
            ..RetryPolicy::default()
        }
    }

    fn decide(policy: &RetryPolicy, ended: AttemptOutcome, request: &Replay<'_>) -> Result<Duration, RetryRefusal> {
        let mut budget = Budget::new(BudgetConfig::default(), ms(0));
        policy.decide(
            ended,
            request,
            &Deadline::default(),
            &mut budget,
            ms(0),
            &mut Rng::new(0),
        )
    }

    #[test]
    fn each_condition_can_refuse() {
        let p = policy();
        assert_eq!(decide(&p, AttemptOutcome::Status(503), &get(1)), Ok(Duration::ZERO));
        assert_eq!(
            decide(&p, AttemptOutcome::Status(503), &get(3)),
            Err(RetryRefusal::Attempts)
        );
        assert_eq!(
            decide(&p, AttemptOutcome::Status(500), &get(1)),
            Err(RetryRefusal::Final)
        );
        assert_eq!(
            decide(&p, AttemptOutcome::Grpc(GrpcCode::UNAVAILABLE), &get(1)),
            Ok(Duration::ZERO)
        );
        let post = Replay {
            method: "POST",
            ..get(1)
        };
        assert_eq!(decide(&p, AttemptOutcome::NoAnswer, &post), Err(RetryRefusal::Method));
        assert_eq!(decide(&p, AttemptOutcome::Unsent, &post), Ok(Duration::ZERO));
        let gone = Replay {
            body: Body::Gone,
            ..get(1)
        };
        assert_eq!(decide(&p, AttemptOutcome::NoAnswer, &gone), Err(RetryRefusal::Body));
        let begun = Replay {
            response: Progress::Begun,
            ..get(1)
        };
        assert_eq!(decide(&p, AttemptOutcome::NoAnswer, &begun), Err(RetryRefusal::Begun));
        let careful = RetryPolicy {
            on_error: OnError::IfUnsent,
            ..policy()
        };
        assert_eq!(
            decide(&careful, AttemptOutcome::NoAnswer, &get(1)),
            Err(RetryRefusal::Final)
        );
        assert_eq!(
            decide(&RetryPolicy::default(), AttemptOutcome::Status(503), &get(1)),
            Err(RetryRefusal::Attempts)
        );
    }

    #[test]
    fn waits_double_and_fit_the_time_that_is_left() {
        let p = RetryPolicy {
            backoff: millis(100),
            ..policy()
        };
        let first = decide(&p, AttemptOutcome::Unsent, &get(1)).unwrap();
        let second = decide(&p, AttemptOutcome::Unsent, &get(2)).unwrap();
        assert!((millis(100)..millis(150)).contains(&first) && (millis(200)..millis(300)).contains(&second));
        let timeouts = Timeouts {
            request: Some(millis(90)),
            ..Timeouts::default()
        };
        let mut budget = Budget::new(BudgetConfig::default(), ms(0));
        let before = budget.left(ms(0));
        let late = p.decide(
            AttemptOutcome::Unsent,
            &get(1),
            &Deadline::new(&timeouts, None, ms(0)),
            &mut budget,
            ms(0),
            &mut Rng::new(0),
        );
        assert_eq!(late, Err(RetryRefusal::Time));
        assert_eq!(budget.left(ms(0)), before, "what is not retried costs nothing");
    }

    #[test]
    fn the_budget_ends_a_storm() {
        let p = policy();
        let mut budget = Budget::new(BudgetConfig::default(), ms(0));
        let mut rng = Rng::new(0);
        let mut retried = 0;
        for _ in 0..1_000 {
            budget.deposit(ms(0));
            let again = p.decide(
                AttemptOutcome::Unsent,
                &get(1),
                &Deadline::default(),
                &mut budget,
                ms(0),
                &mut rng,
            );
            retried += u32::from(again.is_ok());
        }
        // The reserve of 100 and a fifth of the requests.
        assert_eq!(retried, 300);
    }
}
