//! Decides whether the consumers of a stream have stopped.

use crate::{Fields, Observation};

/// A busy queue holds a few tasks at any time.
pub const MIN_BACKLOG: u64 = 20;
/// A reader that has sent nothing for longer is stuck, and not just busy with a task.
pub const MAX_TASK_SECONDS: u64 = 60;
/// The consumers of a stream that grows return sooner than this.
const MAX_GROWING_IDLE_SECONDS: u64 = 10;
/// A group whose consumers left this long ago was abandoned, and not interrupted.
const ABANDONED_SECONDS: u64 = 7 * 86_400;
/// Consumers take batches of up to some hundred entries before they acknowledge any.
const MAX_PENDING_PER_CONSUMER: u64 = 500;

/// Two samples of a consumer group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamGroup {
    /// The stream's key.
    pub stream: String,
    /// Its part of `XINFO GROUPS` at the start.
    pub first: Fields,
    /// The same at the end.
    pub last: Fields,
    /// The idle time of its most active consumer, in milliseconds.
    pub least_idle: Option<u64>,
}

/// The way in which a group has stopped working.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stall {
    /// No consumer reads.
    Unread {
        /// The entries that wait.
        lag: u64,
        /// Whether their number rose.
        grows: bool,
    },
    /// Its consumers have taken this many entries, and do not acknowledge them.
    Unacknowledged(u64),
}

impl StreamGroup {
    /// Returns whether a part of `XINFO GROUPS` shows enough waiting entries to be sampled again.
    pub fn is_behind(group: &Fields) -> bool {
        group.number("lag").max(group.number("pending")) >= Some(MIN_BACKLOG)
    }

    /// Returns the way in which it has stopped working, if it has.
    pub fn stall(&self) -> Option<Stall> {
        // If XINFO CONSUMERS was refused, busy consumers look like missing ones.
        if self.least_idle.is_none() && self.last.number("consumers") > Some(0) {
            return None;
        }
        self.unread().or_else(|| self.unacknowledged())
    }

    fn is_idle_for(&self, seconds: u64) -> Option<bool> {
        Some((seconds..ABANDONED_SECONDS).contains(&(self.least_idle? / 1000)))
    }

    fn has_advanced(&self) -> bool {
        self.first.text("last-delivered-id") != self.last.text("last-delivered-id")
    }

    fn unread(&self) -> Option<Stall> {
        let lag = self.last.number("lag").filter(|lag| *lag >= MIN_BACKLOG)?;
        let grows = self.first.number("lag") < Some(lag);
        let max_idle = if grows {
            MAX_GROWING_IDLE_SECONDS
        } else {
            MAX_TASK_SECONDS
        };
        (!self.has_advanced() && self.is_idle_for(max_idle) != Some(false)).then_some(Stall::Unread { lag, grows })
    }

    fn unacknowledged(&self) -> Option<Stall> {
        let (before, pending) = (self.first.number("pending")?, self.last.number("pending")?);
        let batches = self.last.number("consumers")?.saturating_mul(MAX_PENDING_PER_CONSUMER);
        let read = self.last.number("entries-read").zip(self.first.number("entries-read"));
        let has_acknowledged = match read {
            Some((last, first)) => last.saturating_sub(first) > pending.saturating_sub(before),
            // Before Redis 7.0, only the ID shows that entries were read.
            None => self.has_advanced() && pending <= before,
        };
        let piles_up = pending > batches && pending >= before && !has_acknowledged;
        let is_left = pending >= MIN_BACKLOG && self.is_idle_for(MAX_TASK_SECONDS) == Some(true);
        let is_abandoned = self.is_idle_for(0) == Some(false);
        ((piles_up || is_left) && !is_abandoned).then_some(Stall::Unacknowledged(pending))
    }
}

impl Observation {
    /// Returns whether it is a primary that uses streams and is older than Redis 7.0, which added a group's `lag`.
    pub fn lacks_stream_lag(&self) -> bool {
        let major = self.info.text("redis_version").split('.').next();
        let is_old = matches!(major, Some("5" | "6"));
        let uses_streams = self.info.get("cmdstat_xadd").is_some() || self.info.get("cmdstat_xreadgroup").is_some();
        is_old && uses_streams && self.info.text("role") == "master"
    }
}
