//! Stores what the pane shows and publishes no record for: the facts, and the entries from before a query began.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};

use qd_core::Timestamp;
use qd_facts::{FLEET_STREAM, FactWriter};
use qd_recorder::Recorder;
use qd_redact::Redactor;
use tokio::sync::{mpsc, watch};

use super::{Event, TimelineEntry};
use crate::Overview;

/// The time between two writes of the facts while the problems stay the same.
const WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// An entry that is shown again after this many others is recorded again.
const MAX_KNOWN_ENTRIES: usize = 50_000;
/// Each query measures the host's clock anew, so it may date the same entry differently.
const TIME_TOLERANCE: Duration = Duration::from_secs(1);

/// Returns the recorder while the pane is recorded.
#[derive(Clone)]
pub(super) struct RecorderSource(pub(super) Arc<dyn Fn() -> Option<Arc<Recorder>> + Send + Sync>);

impl fmt::Debug for RecorderSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecorderSource").finish_non_exhaustive()
    }
}

pub(super) async fn write_facts(
    source: RecorderSource,
    mut latest: watch::Receiver<Arc<Overview>>,
    events: mpsc::Sender<Event>,
) {
    let (mut writer, mut has_failed) = (FactWriter::new(FLEET_STREAM), false);
    while !matches!(tokio::time::timeout(WRITE_INTERVAL, latest.changed()).await, Ok(Err(_))) {
        let Some(recorder) = source.0() else { continue };
        let overview = Arc::clone(&latest.borrow());
        let write = move || {
            (
                writer.write(crate::now(), &overview.windows, &Redactor::configured(), &recorder),
                writer,
            )
        };
        let Ok((result, returned)) = tokio::task::spawn_blocking(write).await else {
            return;
        };
        writer = returned;
        if std::mem::replace(&mut has_failed, result.is_err()) != has_failed {
            let _stopped = events.send(Event::Stored(result.err())).await;
        }
    }
}

/// The hash of an entry's host, log and text, its time, and its ID.
type EntryKey = (u64, Timestamp, u64);

/// The entries that have been recorded. A new filter or connection reads many of them again.
#[derive(Default)]
pub(super) struct RecordedEntries {
    hasher: RandomState,
    /// Each with the last task that returned it. Equal lines within one task are different entries.
    tasks: BTreeMap<EntryKey, u64>,
    order: VecDeque<EntryKey>,
}

impl RecordedEntries {
    /// Adds an entry, and returns whether it was unknown.
    pub(super) fn insert(&mut self, line: &TimelineEntry) -> bool {
        let hash = self.hasher.hash_one((line.index, &line.entry.source, &line.entry.text));
        let time = line.entry.time.unwrap_or_default();
        let mut equal = self
            .tasks
            .range_mut((hash, time.before(TIME_TOLERANCE), 0)..=(hash, time.after(TIME_TOLERANCE), u64::MAX));
        if line.is_past
            && let Some((_, task)) = equal.find(|(_, task)| **task != line.task)
        {
            *task = line.task;
            return false;
        }
        self.tasks.insert((hash, time, line.id), line.task);
        self.order.push_back((hash, time, line.id));
        for oldest in self.order.drain(..self.order.len().saturating_sub(MAX_KNOWN_ENTRIES)) {
            self.tasks.remove(&oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use qd_fleet_collector::protocol::LogEntry;

    use super::*;

    #[test]
    fn equal_lines_are_kept_and_a_second_read_adds_only_new_ones() {
        let (mut known, mut id) = (RecordedEntries::default(), 0);
        let added = [(1, 0), (1, 0), (2, 3), (2, 3), (2, 3), (3, 60_000)].map(|(task, millis)| {
            id += 1;
            let position = Timestamp(millis * 1_000_000);
            let entry = LogEntry {
                time: Some(position),
                ..LogEntry::default()
            };
            known.insert(&TimelineEntry {
                id,
                index: 0,
                host: String::new(),
                position,
                entry,
                task,
                is_past: true,
            })
        });
        assert_eq!(added, [true, true, false, false, true, true]);
    }
}
