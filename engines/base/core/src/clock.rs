//! Clocks and the shared time cursor.
//!
//! Code that needs the time takes a [`Clock`], so that tests and replays can control it. The [`TimeCursor`] holds the
//! timestamp or range that linked panes display. It is published without locks, and engines never move it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::publish::{Wake, WakeGuard, WatchCell};
use crate::time::{Mono, TimeContext, TimeSpec, Timestamp};
use crate::units::{HumanDuration, UnitError};

/// A reading of both the wall clock and the monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Instant {
    /// Wall-clock time, which may jump.
    pub wall: Timestamp,
    /// Monotonic time.
    pub mono: Mono,
}

/// A source of time.
pub trait Clock: fmt::Debug + Send + Sync {
    /// Returns the current time.
    fn now(&self) -> Instant;

    /// Returns only the monotonic time, which may be cheaper.
    fn mono(&self) -> Mono {
        self.now().mono
    }
}

/// The system clock.
#[derive(Debug, Clone)]
pub struct RealClock {
    origin: std::time::Instant,
}

impl RealClock {
    /// Creates a clock whose monotonic time starts at zero.
    pub fn new() -> RealClock {
        RealClock {
            origin: std::time::Instant::now(),
        }
    }
}

impl Default for RealClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for RealClock {
    fn now(&self) -> Instant {
        let wall = match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(after) => Timestamp(0).after(after),
            Err(before) => Timestamp(0).before(before.duration()),
        };
        Instant {
            wall,
            mono: self.mono(),
        }
    }

    fn mono(&self) -> Mono {
        Mono(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }
}

/// A clock that is advanced manually. Clones share the time.
#[derive(Debug, Clone, Default)]
pub struct VirtualClock {
    wall: Arc<AtomicI64>,
    mono: Arc<AtomicU64>,
}

impl VirtualClock {
    /// Creates a clock set to `wall`, with monotonic time zero.
    pub fn at(wall: Timestamp) -> VirtualClock {
        let clock = VirtualClock::default();
        clock.set_wall(wall);
        clock
    }

    /// Advances both the wall-clock and the monotonic time.
    pub fn advance(&self, by: Duration) {
        let nanos = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
        self.mono.fetch_add(nanos, Ordering::SeqCst);
        self.set_wall(Timestamp(self.wall.load(Ordering::SeqCst)).after(by));
    }

    /// Sets the wall clock alone, as an administrator or NTP would.
    pub fn set_wall(&self, wall: Timestamp) {
        self.wall.store(wall.0, Ordering::SeqCst);
    }
}

impl Clock for VirtualClock {
    fn now(&self) -> Instant {
        Instant {
            wall: Timestamp(self.wall.load(Ordering::SeqCst)),
            mono: Mono(self.mono.load(Ordering::SeqCst)),
        }
    }
}

/// The time that panes display.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Cursor {
    /// Follows the current time.
    #[default]
    Live,
    /// A fixed timestamp.
    At(Timestamp),
    /// An inclusive range.
    Range(Timestamp, Timestamp),
}

impl Cursor {
    /// Creates a range from two timestamps in either order.
    pub fn range(a: Timestamp, b: Timestamp) -> Cursor {
        Cursor::Range(a.min(b), a.max(b))
    }

    /// Parses `live`, a time in the syntax of [`TimeSpec::parse`], or two times joined by `..`.
    pub fn parse(text: &str, now: &TimeContext) -> Result<Cursor, UnitError> {
        let text = text.trim();
        if text.eq_ignore_ascii_case("live") {
            return Ok(Cursor::Live);
        }
        match text.split_once("..") {
            Some((from, to)) => {
                let start = TimeSpec::parse(from, now)?.start(now.at);
                let end = TimeSpec::parse(to, now).map_err(|error| {
                    let shift = from.len() + 2;
                    UnitError {
                        span: error.span.start + shift..error.span.end + shift,
                        message: error.message,
                    }
                })?;
                Ok(Cursor::range(start, end.start(now.at)))
            }
            None => Ok(Cursor::At(TimeSpec::parse(text, now)?.start(now.at))),
        }
    }

    /// Formats the cursor for the status line: `LIVE`, `12:03:41 (−4m)`, `12:00:00 – 12:05:00`.
    pub fn describe(self, now: Timestamp, zone: &TimeZone) -> String {
        match self {
            Cursor::Live => "LIVE".to_owned(),
            Cursor::At(at) => {
                let (sign, distance) = if at <= now {
                    ('−', now.since(at))
                } else {
                    ('+', at.since(now))
                };
                let whole = Duration::from_secs(distance.as_secs());
                format!("{} ({sign}{})", at.time_of_day(zone), HumanDuration(whole))
            }
            Cursor::Range(from, to) => format!("{} – {}", from.time_of_day(zone), to.time_of_day(zone)),
        }
    }
}

/// The cursor that the panes of a session share. Clones share it.
#[derive(Debug, Clone)]
pub struct TimeCursor(WatchCell<Cursor>);

impl Default for TimeCursor {
    fn default() -> Self {
        TimeCursor(WatchCell::new(Cursor::Live))
    }
}

impl TimeCursor {
    /// Creates a live cursor.
    pub fn new() -> TimeCursor {
        TimeCursor::default()
    }

    /// Returns the current position.
    pub fn get(&self) -> Cursor {
        *self.0.load()
    }

    /// Moves the cursor and notifies subscribers if the position changed.
    pub fn set(&self, cursor: Cursor) {
        if self.get() != cursor {
            self.0.publish(cursor);
        }
    }

    /// A tokio watch that changes when the cursor moves.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.0.watch()
    }

    /// Calls `wake` after each move for as long as the guard lives.
    #[must_use = "the callback goes away with the guard"]
    pub fn on_change(&self, wake: Wake) -> WakeGuard {
        self.0.on_change(wake)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_virtual_clock_moves_only_when_advanced() {
        let clock = VirtualClock::at(Timestamp(100));
        let start = clock.now();
        assert_eq!(clock.now(), start);
        clock.clone().advance(Duration::from_nanos(50));
        assert_eq!(
            clock.now(),
            Instant {
                wall: Timestamp(150),
                mono: Mono(50)
            }
        );
        clock.set_wall(Timestamp(3));
        assert_eq!(
            clock.now(),
            Instant {
                wall: Timestamp(3),
                mono: Mono(50)
            }
        );
    }

    #[test]
    fn the_real_monotonic_scale_does_not_run_backwards() {
        let clock = RealClock::new();
        let mut last = clock.now().mono;
        for _ in 0..1000 {
            let next = clock.now().mono;
            assert!(next >= last);
            last = next;
        }
        assert!(clock.now().wall > Timestamp(0));
    }

    #[test]
    fn the_cursor_is_parsed_described_and_shared() {
        let now = TimeContext::utc(Timestamp(86_400_000_000_000));
        let at = Cursor::parse("4m", &now).unwrap();
        assert_eq!(at.describe(now.at, &now.zone), "23:56:00 (−4m)");
        let range = Cursor::parse("5m..10m", &now).unwrap();
        assert_eq!(range.describe(now.at, &now.zone), "23:50:00 – 23:55:00");
        assert_eq!(Cursor::parse("5m..zz", &now).unwrap_err().span, 4..6);
        let cursor = TimeCursor::new();
        let watch = cursor.watch();
        cursor.set(Cursor::Live);
        assert!(!watch.has_changed().unwrap());
        cursor.clone().set(at);
        assert!(watch.has_changed().unwrap());
        assert_eq!(cursor.get(), at);
    }
}
