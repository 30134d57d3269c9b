//! The queue of requests waiting for a ready endpoint.
//!
//! Requests wait, up to a capacity, until no endpoint has been ready for the failfast time. Then all waiting and new
//! requests are rejected until one is ready again, so each request does not pay the full wait.

use std::time::Duration;

use qd_core::Mono;

use crate::time::after;

/// Queue settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueueConfig {
    /// Requests that wait at most; default 10,000.
    pub capacity: usize,
    /// Time without a ready endpoint before requests fail fast; default 3 s.
    pub failfast: Duration,
}

impl Default for QueueConfig {
    fn default() -> Self {
        QueueConfig {
            capacity: 10_000,
            failfast: Duration::from_secs(3),
        }
    }
}

/// The decision for a new request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entry {
    /// Send it now.
    Pass,
    /// Wait. The request is counted until [`Queue::leave`].
    Wait {
        /// The time at which it fails with [`QueueRefusal::FailFast`].
        until: Mono,
    },
    /// Reject it.
    Refuse(QueueRefusal),
}

/// The reason that a request cannot wait in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueRefusal {
    /// No endpoint has been ready for the failfast time.
    FailFast,
    /// The queue is at its capacity.
    Full,
}

/// The state of the endpoints as the queue sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueState {
    /// One is ready.
    Ready,
    /// None is ready and requests wait.
    Blocked {
        /// The start of the outage.
        since: Mono,
    },
    /// None is ready and requests are rejected.
    FailFast {
        /// The start of the outage.
        since: Mono,
    },
}

/// The queue of one cluster.
#[derive(Debug, Clone)]
pub struct Queue {
    config: QueueConfig,
    blocked: Option<Mono>,
    waiting: usize,
}

impl Queue {
    /// An empty queue in front of endpoints that are ready.
    pub fn new(config: QueueConfig) -> Queue {
        Queue {
            config,
            blocked: None,
            waiting: 0,
        }
    }

    /// Decides whether a new request passes, waits or is rejected.
    pub fn enter(&mut self, ready: Readiness, now: Mono) -> Entry {
        self.observe(ready, now);
        match self.blocked {
            None => Entry::Pass,
            Some(since) => {
                let until = after(since, self.config.failfast);
                if now >= until {
                    Entry::Refuse(QueueRefusal::FailFast)
                } else if self.waiting >= self.config.capacity {
                    Entry::Refuse(QueueRefusal::Full)
                } else {
                    self.waiting += 1;
                    Entry::Wait { until }
                }
            }
        }
    }

    /// Removes a waiting request.
    pub fn leave(&mut self) {
        self.waiting = self.waiting.saturating_sub(1);
    }

    /// Records readiness. An outage starts at the first unready observation.
    pub fn observe(&mut self, ready: Readiness, now: Mono) {
        match ready {
            Readiness::Ready => self.blocked = None,
            Readiness::Unready => {
                self.blocked.get_or_insert(now);
            }
        }
    }

    /// Requests that wait.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns the state.
    pub fn state(&self, now: Mono) -> QueueState {
        match self.blocked {
            None => QueueState::Ready,
            Some(since) if now >= after(since, self.config.failfast) => QueueState::FailFast { since },
            Some(since) => QueueState::Blocked { since },
        }
    }
}

/// Whether an endpoint is ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readiness {
    /// At least one.
    Ready,
    /// None.
    Unready,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::test::ms;
    use Readiness::{Ready, Unready};

    #[test]
    fn waiting_is_paid_once() {
        let mut q = Queue::new(QueueConfig::default());
        assert_eq!(q.enter(Ready, ms(0)), Entry::Pass);
        assert_eq!(q.enter(Unready, ms(1_000)), Entry::Wait { until: ms(4_000) });
        // A later request has the same deadline as the first.
        assert_eq!(q.enter(Unready, ms(3_900)), Entry::Wait { until: ms(4_000) });
        assert_eq!(q.state(ms(3_999)), QueueState::Blocked { since: ms(1_000) });
        assert_eq!(q.enter(Unready, ms(4_000)), Entry::Refuse(QueueRefusal::FailFast));
        assert_eq!(q.state(ms(60_000)), QueueState::FailFast { since: ms(1_000) });
        assert_eq!(q.waiting(), 2);
        q.leave();
        q.leave();
        // One that is ready ends it, and the time begins anew.
        assert_eq!(q.enter(Ready, ms(60_000)), Entry::Pass);
        assert_eq!(q.enter(Unready, ms(61_000)), Entry::Wait { until: ms(64_000) });
    }

    #[test]
    fn the_queue_has_an_end() {
        let mut q = Queue::new(QueueConfig {
            capacity: 2,
            ..QueueConfig::default()
        });
        assert!(matches!(q.enter(Unready, ms(0)), Entry::Wait { .. }));
        assert!(matches!(q.enter(Unready, ms(0)), Entry::Wait { .. }));
        assert_eq!(q.enter(Unready, ms(0)), Entry::Refuse(QueueRefusal::Full));
        q.leave();
        assert!(matches!(q.enter(Unready, ms(0)), Entry::Wait { .. }));
        assert_eq!(q.waiting(), 2);
    }
}
