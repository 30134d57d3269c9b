//! Outgoing Raft messages.
//!
//! After each commit, a leader sends its followers an append without entries, and each of them responds. The region's
//! next append carries the commit index too. So these notices are held briefly, and most of them are never sent. To
//! Raft this is a delayed or lost message.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use qd_kv_model::{PeerId, RegionId};
use qd_kv_node::Envelope;

/// The longest delay of a commit notice, and so the extra lag of a follower's data.
const MAX_NOTICE_DELAY: Duration = Duration::from_millis(10);

/// The commit notices that are being held, at most one for each peer.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    notices: BTreeMap<(RegionId, PeerId), Envelope>,
    deadline: Option<Instant>,
}

impl Outbox {
    /// Returns the time at which [`Outbox::filter`] must be called again.
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Makes the next call of [`Outbox::filter`] hold nothing back.
    pub(crate) fn expedite(&mut self) {
        self.deadline = Some(Instant::now());
    }

    /// Takes new messages, and returns those to send now.
    pub(crate) fn filter(&mut self, messages: Vec<Envelope>, now: Instant) -> Vec<Envelope> {
        let mut ready = Vec::with_capacity(messages.len());
        for message in messages {
            let peer = (message.region, message.to_peer);
            match message.appended_entries() {
                Some(0) => drop(self.notices.insert(peer, message)),
                Some(_) => {
                    self.notices.remove(&peer);
                    ready.push(message);
                }
                None => ready.push(message),
            }
        }
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            ready.extend(std::mem::take(&mut self.notices).into_values());
        }
        self.deadline = (!self.notices.is_empty()).then(|| self.deadline.unwrap_or(now + MAX_NOTICE_DELAY));
        ready
    }
}
