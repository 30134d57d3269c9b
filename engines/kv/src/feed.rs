//! A member's ordered feed of applied changes, for watches.
//!
//! A subscriber that waits for [`crate::MemberHandle::confirm`] has then been sent every change acknowledged before the
//! call.

use std::collections::HashSet;
use std::sync::Arc;

use qd_kv_model::{Cf, Command, LogEntry, Modify, Payload, RawValue, Snapshot, Space, Ts, join_ts, split_ts};
use tokio::sync::broadcast;

use crate::multi_raft::{ApplyResult, ApplyTask, Outcome};
use crate::txn::{Write, WriteKind};

/// Maximum queued updates. A slower subscriber sees a gap.
const QUEUE_LEN: usize = 2048;

/// A write or deletion of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key space.
    pub space: Space,
    /// The key, in the client's form.
    pub key: Vec<u8>,
    /// The new value, or `None` for a deletion.
    pub value: Option<Vec<u8>>,
    /// The commit timestamp, or zero for raw keys.
    pub at: Ts,
}

#[derive(Debug, Clone)]
pub(crate) enum Update {
    Changes(Arc<Vec<Change>>),
    /// Unspecified keys changed, through a snapshot or a raw range deletion.
    Gap,
}

/// The sending side of the feed. Clones share the subscribers.
#[derive(Debug, Clone)]
pub(crate) struct Feed(broadcast::Sender<Update>);

impl Feed {
    pub(crate) fn new() -> Self {
        Self(broadcast::channel(QUEUE_LEN).0)
    }

    pub(crate) fn listen(&self) -> broadcast::Receiver<Update> {
        self.0.subscribe()
    }

    pub(crate) fn gap(&self) {
        let _ = self.0.send(Update::Gap);
    }

    /// Publishes the changes made by applied entries. `data` must include them.
    pub(crate) fn applied(
        &self,
        tasks: &[ApplyTask],
        done: &[ApplyResult],
        data: impl FnOnce() -> Option<Box<dyn Snapshot>>,
    ) {
        if self.0.receiver_count() == 0 {
            return;
        }
        let Some(data) = data() else { return };
        // Skip entries that had no effect because of a stale epoch.
        let written: HashSet<_> = done
            .iter()
            .flat_map(|d| {
                let written = d.outcomes.iter().filter(|(.., o)| *o == Outcome::Written);
                written.map(|(index, ..)| (d.state.region.id, *index))
            })
            .collect();
        let entries = tasks
            .iter()
            .flat_map(|t| t.entries.iter().filter(|e| written.contains(&(t.region, e.index))));
        let writes: Vec<Modify> = entries.flat_map(writes).collect();
        let all: Vec<Change> = writes.iter().filter_map(|m| change(m, &*data)).collect();
        if !all.is_empty() {
            let _ = self.0.send(Update::Changes(Arc::new(all)));
        }
        if writes.iter().any(|m| matches!(m, Modify::DeleteRange(Cf::Raw, ..))) {
            self.gap();
        }
    }
}

fn writes(e: &LogEntry) -> Vec<Modify> {
    match Command::decode(&e.data).map(|c| c.payload) {
        Ok(Payload::Write(all)) => all,
        _ => Vec::new(),
    }
}

fn change(m: &Modify, data: &dyn Snapshot) -> Option<Change> {
    match m {
        Modify::Put(Cf::Raw, k, v) => Some(Change {
            space: Space::Raw,
            key: Space::Raw.user_key(k)?,
            value: Some(RawValue::decode(v).ok()?.value),
            at: Ts::ZERO,
        }),
        Modify::Delete(Cf::Raw, k) => Some(Change {
            space: Space::Raw,
            key: Space::Raw.user_key(k)?,
            value: None,
            at: Ts::ZERO,
        }),
        Modify::Put(Cf::Write, k, v) => committed(k, v, data),
        _ => None,
    }
}

/// Converts a record of the `write` column family to a change, if it is a put or a deletion.
pub(crate) fn committed(stored: &[u8], record: &[u8], data: &dyn Snapshot) -> Option<Change> {
    let (key, at) = split_ts(stored).ok()?;
    let w = Write::decode(record).ok()?;
    let value = match (w.kind, w.value) {
        (WriteKind::Put, Some(v)) => Some(v),
        (WriteKind::Put, None) => Some(data.get(Cf::Default, &join_ts(key, w.start_ts)).ok()??),
        (WriteKind::Delete, _) => None,
        _ => return None,
    };
    Some(Change {
        space: Space::Txn,
        key: Space::Txn.user_key(key)?,
        value,
        at,
    })
}
