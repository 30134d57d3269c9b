//! The retry policy for outside services.
//!
//! A [`RetryPolicy`] sets the delays and the limits, and a [`Backoff`] tracks one series of failures under it.
//! A request uses [`RetryPolicy::run`] or [`Backoff::wait`], which give up. A reconnect loop uses
//! [`Backoff::next_delay`], which does not. The caller decides whether a request is safe to repeat.

use std::{
    error::Error,
    hash::{BuildHasher, RandomState},
    io,
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

/// The most responses with `Retry-After` that one request obeys, as in Kubernetes' client-go.
const MAX_DEFERRALS: u32 = 10;
/// The longest that `Retry-After` can hold up one request in total, or a reconnect loop at a time.
const MAX_DEFERRED: Duration = Duration::from_secs(60);

/// The growth of the delay from one failure to the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    /// Each delay is this multiple of the previous one.
    Factor(u32),
    /// 1, 1, 2, 3, 5, … times the first delay, as in Vector.
    Fibonacci,
}

/// The random part of a delay, which keeps clients that failed together from retrying together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Jitter {
    /// Exactly the delay.
    None,
    /// Between half of the delay and all of it.
    Half,
    /// Between zero and the delay.
    Full,
}

impl Jitter {
    /// Shortens `delay`. `random` must be uniform in 0..1, and is called only with jitter.
    pub fn apply(self, delay: Duration, random: impl FnOnce() -> f64) -> Duration {
        let fixed = match self {
            Jitter::None => return delay,
            Jitter::Half => delay / 2,
            Jitter::Full => Duration::ZERO,
        };
        let variable = (delay - fixed).as_secs_f64() * random().clamp(0.0, 1.0);
        let variable = Duration::try_from_secs_f64(variable).unwrap_or(delay);
        fixed.saturating_add(variable).min(delay)
    }
}

/// The decision about a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// The failure is permanent, or the request is not safe to repeat.
    Never,
    /// The request is repeated after the policy's next delay.
    Backoff,
    /// The request is repeated no sooner than the server's `Retry-After`.
    After(Duration),
}

impl Retry {
    /// Returns [`Retry::Backoff`] for a transient failure, and otherwise [`Retry::Never`].
    pub fn when(is_transient: bool) -> Retry {
        if is_transient { Retry::Backoff } else { Retry::Never }
    }

    /// Classifies the HTTP response to a request that is safe to repeat, given its `Retry-After` header.
    ///
    /// 408, 429 and 5xx are transient, except for 501 and 505, which report a missing feature.
    pub fn from_response(status: u16, retry_after: Option<&[u8]>) -> Retry {
        if !matches!(status, 408 | 429 | 500 | 502..=504 | 506..=599) {
            return Retry::Never;
        }
        retry_after
            .and_then(|value| parse_retry_after(value, SystemTime::now()))
            .map_or(Retry::Backoff, Retry::After)
    }
}

/// The delays between attempts, and the limits on them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    first: Duration,
    longest: Duration,
    growth: Growth,
    jitter: Jitter,
    attempts: Option<u32>,
    timeout: Option<Duration>,
}

impl RetryPolicy {
    /// The policy for a request that a user waits for: 5 attempts, with up to 0.25, 0.5, 1 and 2 s between them.
    pub const REQUEST: RetryPolicy =
        RetryPolicy::new(Duration::from_millis(250), Duration::from_secs(2)).with_attempts(5);

    /// The policy for a watch or stream: no limit on attempts, with delays from 0.5 to 8 s.
    pub const RECONNECT: RetryPolicy = RetryPolicy::new(Duration::from_millis(500), Duration::from_secs(8));

    /// Creates a policy without limits, whose delay doubles from `first` to `longest`, with [`Jitter::Half`].
    pub const fn new(first: Duration, longest: Duration) -> RetryPolicy {
        RetryPolicy {
            first,
            longest,
            growth: Growth::Factor(2),
            jitter: Jitter::Half,
            attempts: None,
            timeout: None,
        }
    }

    /// Sets the growth of the delay.
    pub const fn with_growth(mut self, growth: Growth) -> RetryPolicy {
        self.growth = growth;
        self
    }

    /// Sets the jitter.
    pub const fn with_jitter(mut self, jitter: Jitter) -> RetryPolicy {
        self.jitter = jitter;
        self
    }

    /// Limits the attempts, including the first. Those that got a `Retry-After` have their own limit of 10.
    pub const fn with_attempts(mut self, attempts: u32) -> RetryPolicy {
        self.attempts = Some(attempts);
        self
    }

    /// Gives up at the first failure after `timeout`. An attempt in progress is not interrupted.
    pub const fn with_timeout(mut self, timeout: Duration) -> RetryPolicy {
        self.timeout = Some(timeout);
        self
    }

    /// Returns the delay, before jitter, after `failures` failures in a row.
    pub fn delay(&self, failures: u32) -> Duration {
        let steps = failures.saturating_sub(1);
        let multiple = match self.growth {
            Growth::Factor(factor) => factor.max(1).saturating_pow(steps),
            // The sequence passes `u32::MAX` before its 50th term.
            Growth::Fibonacci => {
                let terms = (0..steps.min(50)).fold((0u32, 1u32), |(a, b), _| (b, a.saturating_add(b)));
                terms.1
            }
        };
        self.first.saturating_mul(multiple).min(self.longest)
    }

    /// Starts a series of attempts.
    pub fn backoff(&self) -> Backoff {
        Backoff {
            policy: *self,
            started: Instant::now(),
            failures: 0,
            deferrals: 0,
            deferred: Duration::ZERO,
        }
    }

    /// Calls `attempt` until it succeeds, `classify` rules out a retry, or a limit is reached. Returns the last result.
    pub async fn run<T, E, F>(self, mut attempt: impl FnMut() -> F, classify: impl Fn(&E) -> Retry) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut backoff = self.backoff();
        loop {
            let delay = match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => backoff.retry_delay(classify(&error)).ok_or(error)?,
            };
            tokio::time::sleep(delay).await;
        }
    }
}

/// One series of failures under a [`RetryPolicy`].
#[derive(Debug, Clone)]
pub struct Backoff {
    policy: RetryPolicy,
    started: Instant,
    failures: u32,
    /// The number of `Retry-After` delays, and their sum.
    deferrals: u32,
    deferred: Duration,
}

impl Backoff {
    /// Counts a failure and returns the delay before the next attempt, regardless of the policy's limits.
    pub fn next_delay(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.policy.jitter.apply(self.policy.delay(self.failures), random)
    }

    /// Returns [`Backoff::next_delay`], raised to a `Retry-After` of at most 60 s.
    pub fn reconnect_delay(&mut self, retry: Retry) -> Duration {
        match retry {
            Retry::After(requested) => self.next_delay().max(requested.min(MAX_DEFERRED)),
            Retry::Never | Retry::Backoff => self.next_delay(),
        }
    }

    /// Counts a failure and returns the delay before the next attempt, or `None` to give up.
    ///
    /// A `Retry-After` is never shortened. One that would bring the total above 60 s ends the series.
    pub fn retry_delay(&mut self, retry: Retry) -> Option<Duration> {
        let policy = self.policy;
        if policy.timeout.is_some_and(|timeout| self.started.elapsed() > timeout) {
            return None;
        }
        match retry {
            Retry::Never => None,
            Retry::Backoff => {
                let delay = self.next_delay();
                policy
                    .attempts
                    .is_none_or(|limit| self.failures < limit)
                    .then_some(delay)
            }
            Retry::After(requested) => {
                self.deferrals = self.deferrals.saturating_add(1);
                self.deferred = self.deferred.saturating_add(requested);
                (self.deferrals <= MAX_DEFERRALS && self.deferred <= MAX_DEFERRED)
                    .then(|| requested.saturating_add(policy.jitter.apply(policy.first, random)))
            }
        }
    }

    /// Sleeps for [`Backoff::retry_delay`]. Returns `false` at once if the caller must give up.
    pub async fn wait(&mut self, retry: Retry) -> bool {
        let Some(delay) = self.retry_delay(retry) else {
            return false;
        };
        tokio::time::sleep(delay).await;
        true
    }

    /// Returns the number of failures since the start or the last reset, without those that had a `Retry-After`.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Starts a new series, after a success.
    pub fn reset(&mut self) {
        *self = self.policy.backoff();
    }
}

/// Parses a `Retry-After` value: seconds or an HTTP date (RFC 9110, 10.2.3). Returns `None` for a date in the past.
pub fn parse_retry_after(value: &[u8], now: SystemTime) -> Option<Duration> {
    let text = str::from_utf8(value).ok()?.trim();
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(text.parse().unwrap_or(u64::MAX)));
    }
    httpdate::parse_http_date(text).ok()?.duration_since(now).ok()
}

/// Returns whether `error` or one of its causes reports that an established connection was reset or closed early.
///
/// The server may have executed the request, so only an idempotent one can be repeated.
pub fn is_connection_lost(error: &(dyn Error + 'static)) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    // hyper and h2 have several versions of these errors, and some clients pass on only their text.
    const MESSAGES: [&str; 7] = [
        "connection closed",
        "connection reset",
        "broken pipe",
        "end of file before message length reached",
        "operation was canceled",
        "stream error received",
        "connection error received",
    ];
    std::iter::successors(Some(error), |&error| error.source()).any(|error| {
        let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
        let message = error.to_string().to_ascii_lowercase();
        matches!(
            kind,
            Some(BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
        ) || MESSAGES.iter().any(|known| message.contains(known))
    })
}

/// Returns a number that is uniform in 0..1. Each `RandomState` has its own key.
fn random() -> f64 {
    (RandomState::new().hash_one(0u8) >> 11) as f64 / (1u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn delays_grow_to_the_longest() {
        let delays = |policy: RetryPolicy| [1, 2, 3, 4, 5, 6, u32::MAX].map(|n| policy.delay(n).as_secs());
        let policy = RetryPolicy::new(seconds(1), seconds(20));
        assert_eq!(delays(policy), [1, 2, 4, 8, 16, 20, 20]);
        assert_eq!(delays(policy.with_growth(Growth::Fibonacci)), [1, 1, 2, 3, 5, 8, 20]);
    }

    #[test]
    fn jitter_spreads_delays_within_its_range() {
        let policy = RetryPolicy::new(seconds(8), seconds(8));
        let delays = Vec::from_iter((0..200).map(|_| policy.backoff().next_delay()));
        assert!(delays.iter().all(|delay| (seconds(4)..=seconds(8)).contains(delay)));
        assert!(delays.iter().any(|delay| *delay < seconds(6)) && delays.iter().any(|delay| *delay > seconds(6)));
        assert_eq!(Jitter::Full.apply(seconds(8), || 0.25), seconds(2));
        assert_eq!(Jitter::Full.apply(Duration::MAX, || 1.0), Duration::MAX);
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:30 GMT").unwrap();
        let parse = |text: &str| parse_retry_after(text.as_bytes(), now);
        assert_eq!(parse(" 120 "), Some(seconds(120)));
        assert_eq!(parse("99999999999999999999999"), Some(seconds(u64::MAX)));
        for date in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
        ] {
            assert_eq!(parse(date), Some(seconds(7)), "{date}");
        }
        for ignored in ["", "soon", "-1", "Sun, 06 Nov 1994 08:49:20 GMT"] {
            assert_eq!(parse(ignored), None, "{ignored}");
        }
    }

    #[test]
    fn only_transient_statuses_are_retried() {
        for status in [408, 429, 500, 502, 503, 504, 522] {
            assert_eq!(Retry::from_response(status, None), Retry::Backoff);
            assert_eq!(Retry::from_response(status, Some(b"3")), Retry::After(seconds(3)));
        }
        for status in [200, 400, 401, 403, 404, 409, 501, 505] {
            assert_eq!(Retry::from_response(status, Some(b"3")), Retry::Never);
        }
    }

    /// Returns the attempts of a request that always fails, and the time that they take on the paused clock.
    async fn exhaust(policy: RetryPolicy, retry: Retry) -> (u32, Duration) {
        let (attempts, started) = (Cell::new(0), Instant::now());
        let attempt = || std::future::ready(Err::<(), u32>(attempts.replace(attempts.get() + 1) + 1));
        (policy.run(attempt, |_| retry).await.unwrap_err(), started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn requests_give_up_at_each_limit() {
        let policy = RetryPolicy::REQUEST;
        assert_eq!(exhaust(policy, Retry::Never).await, (1, Duration::ZERO));
        assert_eq!(exhaust(policy, Retry::Backoff).await.0, 5);
        let (attempts, elapsed) = exhaust(policy, Retry::After(seconds(1))).await;
        assert!(attempts == 11 && elapsed >= seconds(10), "{attempts} in {elapsed:?}");
        assert_eq!(exhaust(policy, Retry::After(seconds(25))).await.0, 3);
        assert_eq!(exhaust(policy, Retry::After(Duration::MAX)).await, (1, Duration::ZERO));
        let timed = RetryPolicy::new(seconds(2), seconds(2)).with_jitter(Jitter::None);
        assert_eq!(exhaust(timed.with_timeout(seconds(5)), Retry::Backoff).await.0, 4);
    }

    #[test]
    fn reconnects_obey_a_capped_retry_after_and_reset() {
        let mut backoff = RetryPolicy::RECONNECT.with_jitter(Jitter::None).backoff();
        assert_eq!(backoff.reconnect_delay(Retry::After(seconds(20))), seconds(20));
        assert_eq!(backoff.reconnect_delay(Retry::After(seconds(9000))), seconds(60));
        assert_eq!(backoff.reconnect_delay(Retry::Never), seconds(2));
        backoff.reset();
        assert_eq!(backoff.next_delay(), Duration::from_millis(500));
    }

    #[test]
    fn lost_connections_differ_from_refused_ones() {
        let is_lost = |kind| is_connection_lost(&io::Error::new(kind, "cause"));
        assert!(is_lost(io::ErrorKind::ConnectionReset) && is_lost(io::ErrorKind::UnexpectedEof));
        assert!(!is_lost(io::ErrorKind::ConnectionRefused) && !is_lost(io::ErrorKind::InvalidData));
        assert!(is_connection_lost(&io::Error::other(
            "connection closed before message completed"
        )));
    }
}
