//! The time for which a node's view of the roles and slots has not changed.
//!
//! Nodes are read one after another, so their views differ during every resharding and failover. Views that are equal
//! in two polls all held at once between these polls, and only those can be compared.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash, Hasher},
    time::{Duration, Instant},
};

use crate::redis::{Status, sample::Sample};

/// Nodes announce a new owner or primary at once. This is less than the 2 s for which `health` watches.
pub(crate) const SETTLE_TIME: Duration = Duration::from_millis(1500);

/// The age of a node's view, from the first poll that showed it to the latest.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct ViewAge {
    hash: u64,
    since: Option<Instant>,
    pub(crate) age: Duration,
}

impl Sample {
    /// Sets `view`. Call it before aliases replace the sample's addresses.
    pub(crate) fn update_view_age(&mut self, previous: Option<&Self>, now: Instant) {
        let owners = self
            .members
            .iter()
            .filter(|member| !member.slots.is_empty() || !member.open_slots.is_empty());
        let slots = BTreeSet::from_iter(owners.map(|member| (&member.id, &member.slots, &member.open_slots)));
        let masters = BTreeSet::from_iter(self.groups.iter().map(|group| &group.primary.address));
        let mut hasher = DefaultHasher::new();
        (slots, self.info.text("role")).hash(&mut hasher);
        for address in masters.into_iter().chain(&self.primary) {
            address.to_string().hash(&mut hasher);
        }
        let hash = hasher.finish();
        let unchanged = previous.filter(|previous| previous.view.hash == hash);
        let since = unchanged.and_then(|previous| previous.view.since).unwrap_or(now);
        self.view = ViewAge {
            hash,
            since: Some(since),
            age: now.duration_since(since),
        };
    }
}

impl Status {
    /// Returns whether no readable node has changed its view lately, so that a difference between two is real.
    pub(crate) fn is_settled(&self) -> bool {
        self.time_to_settle().is_zero()
    }

    /// Returns the time after which another poll finds the views settled, unless one changes.
    pub(crate) fn time_to_settle(&self) -> Duration {
        let readable = self.nodes.iter().filter(|node| node.sample.is_readable());
        let youngest = readable.map(|node| node.sample.view.age).min();
        youngest.map_or(Duration::ZERO, |age| SETTLE_TIME.saturating_sub(age))
    }

    /// Returns whether a Sentinel leads a failover, during which two primaries are normal.
    pub(crate) fn is_failing_over(&self) -> bool {
        let mut groups = self.nodes.iter().flat_map(|node| &node.sample.groups);
        groups.any(|group| group.primary.fields.has_flag("failover_in_progress"))
    }

    /// Returns whether a node has received keys by `MIGRATE` while qd watched. One large slot can take minutes.
    pub(crate) fn is_moving_keys(&self) -> bool {
        let mut observations = self.nodes.iter().map(|node| node.sample.to_observation());
        observations.any(|seen| seen.calls("restore-asking") > 0)
    }
}
