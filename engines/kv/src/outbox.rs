//! Outgoing Raft messages.
//!
//! After each commit, a leader sends its followers an append without entries, and each of them responds. The region's
//! next append carries the commit index too. So these notices are held briefly, and most of them are never sent. To
//! Raft this is a delayed or lost message.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use qd_kv_model::{PeerId, RegionId};

use crate::multi_raft::Envelope;

/// Held notices are checked at this interval, and sent if they are at least this old. A follower's data can therefore
/// lag by twice as much.
const NOTICE_DELAY: Duration = Duration::from_millis(10);

/// The commit notices that are being held, at most one for each peer.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Each peer's latest notice, and the time since which it has been waiting for one.
    notices: BTreeMap<(RegionId, PeerId), (Envelope, Instant)>,
    deadline: Option<Instant>,
    is_urgent: bool,
}

impl Outbox {
    /// Returns the time at which [`Outbox::filter`] must be called again.
    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Makes the next call of [`Outbox::filter`] hold nothing back.
    pub(crate) const fn expedite(&mut self) {
        self.is_urgent = true;
    }

    /// Takes new messages, and returns those to send now.
    pub(crate) fn filter(&mut self, messages: Vec<Envelope>, now: Instant) -> Vec<Envelope> {
        let mut ready = Vec::with_capacity(messages.len());
        for message in messages {
            let peer = (message.region, message.to_peer);
            match message.appended_entries() {
                Some(0) => {
                    let since = self.notices.get(&peer).map_or(now, |(_, since)| *since);
                    self.notices.insert(peer, (message, since));
                }
                Some(_) => {
                    self.notices.remove(&peer);
                    ready.push(message);
                }
                None => ready.push(message),
            }
        }
        let is_urgent = std::mem::take(&mut self.is_urgent);
        if self.deadline.take_if(|deadline| *deadline <= now).is_some() || is_urgent {
            let due = self
                .notices
                .extract_if(.., |_, (_, since)| is_urgent || *since + NOTICE_DELAY <= now);
            ready.extend(due.map(|(_, (notice, _))| notice));
        }
        self.deadline = (!self.notices.is_empty()).then(|| self.deadline.unwrap_or(now + NOTICE_DELAY));
        ready
    }
}
