//! Request deadlines, from route timeouts and `grpc-timeout`.

use std::time::Duration;

use qd_core::Mono;

use crate::time::{after, nanos};

/// The timeouts of a route; `None` for no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Timeouts {
    /// From the request's head to the end of the response, all tries included.
    pub request: Option<Duration>,
    /// From the dispatch of one attempt to its response headers.
    pub per_try: Option<Duration>,
    /// For inactivity in both directions.
    pub idle: Option<Duration>,
}

/// The deadline of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Deadline {
    total: Option<Mono>,
}

impl Deadline {
    /// Computes the deadline of a request received at `now`. The client's timeout can only shorten the route's.
    pub fn new(timeouts: &Timeouts, asked: Option<Duration>, now: Mono) -> Deadline {
        let total = match (timeouts.request, asked) {
            (Some(route), Some(asked)) => Some(route.min(asked)),
            (route, asked) => route.or(asked),
        };
        Deadline {
            total: total.map(|length| after(now, length)),
        }
    }

    /// Returns the deadline of the whole request.
    pub fn total(&self) -> Option<Mono> {
        self.total
    }

    /// Returns the remaining time: `None` without a limit, zero once expired.
    pub fn left(&self, now: Mono) -> Option<Duration> {
        self.total.map(|total| total.since(now))
    }
}

/// Reads `grpc-timeout`: at most eight digits and a unit of `H`, `M`, `S`, `m`, `u` or `n`; `None` for anything else.
pub fn grpc_timeout(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    if digits.is_empty() || digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let count = digits.iter().fold(0u64, |n, digit| n * 10 + u64::from(digit - b'0'));
    match unit {
        b'H' => Some(Duration::from_secs(count * 3_600)),
        b'M' => Some(Duration::from_secs(count * 60)),
        b'S' => Some(Duration::from_secs(count)),
        b'm' => Some(Duration::from_millis(count)),
        b'u' => Some(Duration::from_micros(count)),
        b'n' => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

/// Formats a `grpc-timeout` in the finest unit that fits eight digits. Rounds down, so upstreams never get extra time.
pub fn to_grpc_timeout(left: Duration) -> String {
    let nanos = nanos(left);
    for (unit, size) in [("n", 1u64), ("u", 1_000), ("m", 1_000_000), ("S", 1_000_000_000)] {
        if nanos / size < 100_000_000 {
            return format!("{}{unit}", nanos / size);
        }
    }
    format!("{}H", (nanos / 3_600_000_000_000).min(99_999_999))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::test::{millis, ms};
    use proptest::prelude::*;

    #[test]
    fn the_earliest_limit_counts() {
        let timeouts = Timeouts {
            request: Some(millis(1_000)),
            per_try: Some(millis(300)),
            idle: None,
        };
        let d = Deadline::new(&timeouts, None, ms(50));
        assert_eq!(d.left(ms(550)), Some(millis(500)));
        assert_eq!(d.left(ms(9_000)), Some(Duration::ZERO));
        // A client shortens it and cannot lengthen it.
        assert_eq!(
            Deadline::new(&timeouts, Some(millis(200)), ms(0)).total(),
            Some(ms(200))
        );
        assert_eq!(
            Deadline::new(&timeouts, Some(millis(5_000)), ms(0)).total(),
            Some(ms(1_000))
        );
        let none = Deadline::new(&Timeouts::default(), None, ms(0));
        assert_eq!(none.left(ms(0)), None);
    }

    #[test]
    fn grpc_timeouts_are_read() {
        assert_eq!(grpc_timeout(b"100m"), Some(millis(100)));
        assert_eq!(
            grpc_timeout(b"99999999H"),
            Some(Duration::from_secs(99_999_999 * 3_600))
        );
        assert_eq!(grpc_timeout(b"7u"), Some(Duration::from_micros(7)));
        for bad in ["", "m", "10", "100000000n", "1.5S", "-1S", "1x"] {
            assert_eq!(grpc_timeout(bad.as_bytes()), None, "{bad}");
        }
    }

    proptest! {
        #[test]
        fn what_is_passed_on_is_never_longer(nanos in any::<u64>()) {
            let left = Duration::from_nanos(nanos);
            let text = to_grpc_timeout(left);
            let back = grpc_timeout(text.as_bytes()).unwrap();
            prop_assert!(back <= left, "{text}");
            // Units are 1,000 apart, so at least six of the eight digits are used, until minutes are needed.
            if nanos < 100_000_000 * 1_000_000_000 {
                prop_assert!(left - back <= left / 100_000 + Duration::from_nanos(1), "{text}");
            }
        }

        #[test]
        fn reading_never_panics(value in prop::collection::vec(any::<u8>(), 0..12)) {
            let _ = grpc_timeout(&value);
        }
    }
}
