//! The rate limit for a component's log messages.

use std::time::{Duration, Instant};

/// The minimum interval between log messages of one kind.
const INTERVAL: Duration = Duration::from_secs(10);

/// A limit of one message of each kind every ten seconds.
#[derive(Debug, Default)]
pub struct LogThrottle {
    /// Each kind, when it was last logged, and how many were suppressed since.
    kinds: Vec<(&'static str, Instant, u64)>,
}

impl LogThrottle {
    /// Returns the text to log, with a count of the messages suppressed before it, or `None` if it is suppressed too.
    pub fn admit(&mut self, kind: &'static str, now: Instant, message: impl FnOnce() -> String) -> Option<String> {
        let Some((_, last, suppressed)) = self.kinds.iter_mut().find(|known| known.0 == kind) else {
            self.kinds.push((kind, now, 0));
            return Some(message());
        };
        if now.duration_since(*last) < INTERVAL {
            *suppressed += 1;
            return None;
        }
        *last = now;
        Some(match std::mem::take(suppressed) {
            0 => message(),
            count => format!("{} ({count} similar messages suppressed)", message()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_limited_and_counted_separately() {
        let (mut throttle, start) = (LogThrottle::default(), Instant::now());
        for (kind, seconds, expected) in [
            ("a", 0, Some("a")),
            ("a", 1, None),
            ("b", 1, Some("b")),
            ("a", 9, None),
            ("a", 10, Some("a (2 similar messages suppressed)")),
            ("a", 20, Some("a")),
        ] {
            let text = throttle.admit(kind, start + Duration::from_secs(seconds), || kind.to_owned());
            assert_eq!(text.as_deref(), expected);
        }
    }
}
