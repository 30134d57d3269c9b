//! A node's earlier counters, against which its latest sample is compared.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_redis_rules::{Fields, StreamGroup};

/// A counter that rose stays a problem for this long, so that a sporadic error does not flicker in the pane.
const WINDOW: Duration = Duration::from_secs(30);
/// The snapshots that are stored for one window.
const SNAPSHOTS_PER_WINDOW: u32 = 6;

/// The counters of one poll.
#[derive(Debug, PartialEq)]
pub(crate) struct Snapshot {
    pub(crate) at: Instant,
    pub(crate) info: Fields,
    /// qd's own error replies and calls until then.
    pub(crate) own_counts: Fields,
    pub(crate) stream_groups: Vec<StreamGroup>,
}

/// The snapshots of one run of a server, the oldest first. The last is that of the latest poll.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct History(Vec<Arc<Snapshot>>);

impl History {
    /// Adds a snapshot, and drops those that the window does not need.
    pub(crate) fn push(&mut self, latest: Snapshot) {
        self.0.retain(|old| {
            let is_same_run = old.info.text("run_id") == latest.info.text("run_id");
            // CONFIG RESETSTAT sets the counters to zero.
            let [before, now] = [&old.info, &latest.info].map(|info| info.number("total_commands_processed"));
            // Writes that a lower limit refused would pass for writes that do not fit under the new one.
            let [old_limit, limit] = [&old.info, &latest.info].map(|info| info.number("maxmemory").unwrap_or(0));
            let has_more_room = old_limit > 0 && (limit == 0 || limit > old_limit);
            is_same_run && !has_more_room && before <= now
        });
        if let [.., stored, previous] = self.0.as_slice()
            && previous.at.duration_since(stored.at) < WINDOW / SNAPSHOTS_PER_WINDOW
        {
            self.0.pop();
        }
        while self.0.len() > 1 && latest.at.duration_since(self.0[0].at) > WINDOW {
            self.0.remove(0);
        }
        self.0.push(Arc::new(latest));
    }

    /// Returns the first and the latest snapshot, if there are two.
    pub(crate) fn span(&self) -> Option<(&Snapshot, &Snapshot)> {
        match self.0.as_slice() {
            [first, .., latest] => Some((first, latest)),
            _ => None,
        }
    }

    /// Returns the time between them.
    pub(crate) fn interval(&self) -> Option<Duration> {
        self.span().map(|(first, latest)| latest.at.duration_since(first.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_memory_limit_starts_a_new_window() {
        let mut history = History::default();
        let spans = ["100", "100", "50", "200"].map(|limit| {
            history.push(Snapshot {
                at: Instant::now(),
                info: Fields::from_iter([("maxmemory", limit)]),
                own_counts: Fields::default(),
                stream_groups: Vec::new(),
            });
            history.span().is_some()
        });
        assert_eq!(spans, [false, true, true, false]);
    }

    #[test]
    fn window_slides_and_a_restart_empties_it() {
        let (start, mut history) = (Instant::now(), History::default());
        let mut push = |second: u64, run_id: &str| {
            let snapshot = Snapshot {
                at: start + Duration::from_secs(second),
                info: Fields::from_iter([("run_id", run_id)]),
                own_counts: Fields::default(),
                stream_groups: Vec::new(),
            };
            history.push(snapshot);
            assert!(history.0.len() <= 8);
            history.interval().map(|interval| interval.as_secs())
        };
        assert_eq!([0, 2, 4].map(|second| push(second, "a")), [None, Some(2), Some(4)]);
        for second in (6..200).step_by(2) {
            assert!((second.min(24)..=30).contains(&push(second, "a").unwrap()));
        }
        assert_eq!(push(200, "b"), None);
    }
}
