//! The positions up to which each container's log was delivered, in memory and on disk.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use chrono::{DateTime, Utc};
use parking_lot::Mutex;
use qd_os::atomic::{self, Fsync};
use qd_pipeline_model::{Delivery, Token, blocking};
use serde::{Deserialize, Serialize};

pub(super) const FILE_NAME: &str = "containers.json";

/// A position in one stream of a container's log. Docker has no offsets, and several frames may share a timestamp.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    /// The timestamp of the last frame before the position, in nanoseconds since the epoch.
    pub(super) time: i64,
    /// The number of frames with that timestamp before the position.
    pub(super) frames: u64,
}

/// The positions in standard output and standard error.
pub(super) type Positions = [Position; 2];

pub(super) fn nanoseconds(time: DateTime<Utc>) -> i64 {
    time.timestamp_nanos_opt().unwrap_or_default()
}

impl Position {
    /// Returns the position before all frames with this timestamp.
    pub(super) fn before(time: i64) -> Position {
        Position { time, frames: 0 }
    }

    /// Moves past a frame with this timestamp.
    pub(super) fn advance(&mut self, time: i64) {
        let earlier = if time == self.time { self.frames } else { 0 };
        *self = Position {
            time,
            frames: earlier + 1,
        };
    }
}

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Checkpoint {
    /// The time of the source's first start, in nanoseconds since the epoch. Containers without a position begin there.
    started: i64,
    containers: BTreeMap<String, Positions>,
}

/// A batch in flight.
struct PendingBatch {
    id: u64,
    end: Positions,
    is_delivered: bool,
}

#[derive(Default)]
struct InFlight {
    batches: VecDeque<PendingBatch>,
    /// Whether a batch was not delivered. The position then stays before it until the next start.
    is_held: bool,
}

struct State {
    current: Checkpoint,
    in_flight: HashMap<String, InFlight>,
    next_batch: u64,
}

/// Tracks and saves the positions of delivered lines.
pub(super) struct Checkpoints {
    pub(super) path: PathBuf,
    state: Mutex<State>,
    /// The content of the file. Locked while the file is written.
    saved: Mutex<Option<Checkpoint>>,
    has_ended: AtomicBool,
}

impl Checkpoints {
    /// Reads the file in a source's directory. Without one, reading begins now. Blocks.
    pub(super) fn open(directory: &Path) -> io::Result<Checkpoints> {
        qd_os::private::create_dir_all(directory)?;
        let path = directory.join(FILE_NAME);
        let saved: Option<Checkpoint> = match fs::read(&path) {
            Ok(bytes) => Some(serde_json::from_slice(&bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let current = saved.clone().unwrap_or_else(|| Checkpoint {
            started: nanoseconds(Utc::now()),
            containers: BTreeMap::new(),
        });
        Ok(Checkpoints {
            path,
            state: Mutex::new(State {
                current,
                in_flight: HashMap::new(),
                next_batch: 0,
            }),
            saved: Mutex::new(saved),
            has_ended: AtomicBool::new(false),
        })
    }

    /// Returns the positions at which reading a container begins.
    pub(super) fn positions(&self, container: &str) -> Positions {
        let current = &self.state.lock().current;
        let stored = current.containers.get(container).copied();
        stored.unwrap_or([Position::before(current.started); 2])
    }

    /// Forgets the containers for which `exists` is false.
    pub(super) fn retain(&self, exists: impl Fn(&str) -> bool) {
        let mut state = self.state.lock();
        state.current.containers.retain(|id, _| exists(id));
        state.in_flight.retain(|id, _| exists(id));
    }

    /// Returns the token for a container's next batch, which ends at `end`.
    pub(super) fn token(self: &Arc<Self>, container: &str, end: Positions, aborted: &Arc<AtomicBool>) -> Token {
        let mut state = self.state.lock();
        state.next_batch += 1;
        let id = state.next_batch;
        let in_flight = state.in_flight.entry(container.to_owned()).or_default();
        if !in_flight.is_held {
            in_flight.batches.push_back(PendingBatch {
                id,
                end,
                is_delivered: false,
            });
        }
        let checkpoints = self.clone();
        let container = container.to_owned();
        Token::abort_flag(aborted.clone(), move |delivery| {
            // Rejected events are in the sink's dead letters.
            let is_idle = checkpoints.finish(&container, id, delivery != Delivery::Errored);
            if is_idle && checkpoints.has_ended.load(Ordering::Acquire) {
                // The source has stopped, so the last token must save. On failure, the next start repeats lines.
                let _repeated = blocking(|| checkpoints.save());
            }
        })
    }

    /// Records the outcome of a batch. Returns whether the container has no other batch in flight.
    fn finish(&self, container: &str, id: u64, is_delivered: bool) -> bool {
        let state = &mut *self.state.lock();
        let Some(in_flight) = state.in_flight.get_mut(container) else {
            return true;
        };
        if let Ok(index) = in_flight.batches.binary_search_by_key(&id, |batch| batch.id) {
            if !is_delivered {
                in_flight.batches.truncate(index);
                in_flight.is_held = true;
            } else if let Some(batch) = in_flight.batches.get_mut(index) {
                batch.is_delivered = true;
            }
        }
        while let Some(batch) = in_flight.batches.pop_front_if(|batch| batch.is_delivered) {
            state.current.containers.insert(container.to_owned(), batch.end);
        }
        in_flight.batches.is_empty()
    }

    /// Marks the source as stopped, so that the remaining tokens save.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }

    /// Writes the file if a position has changed. Blocks.
    pub(super) fn save(&self) -> io::Result<()> {
        let mut saved = self.saved.lock();
        let current = self.state.lock().current.clone();
        if saved.as_ref() != Some(&current) {
            let text = serde_json::to_vec(&current)?;
            atomic::write(&self.path, self.path.with_extension("new"), &text, Fsync::File)?;
            *saved = Some(current);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use qd_pipeline_model::Finalizers;

    use super::*;

    #[test]
    fn the_position_stays_before_the_first_undelivered_batch() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoints = Arc::new(Checkpoints::open(directory.path()).unwrap());
        let start = checkpoints.positions("app");
        let end = |time| [Position::before(time); 2];
        let [first, second, third] =
            [1, 2, 3].map(|time| Finalizers::one(checkpoints.token("app", end(time), &Arc::default())));
        checkpoints.end();
        drop(third);
        assert_eq!(checkpoints.positions("app"), start);
        second.report(Delivery::Errored);
        drop((second, first));
        let reopened = Checkpoints::open(directory.path()).unwrap();
        assert_eq!(reopened.positions("app"), end(1));
        assert_eq!(reopened.positions("other"), start);
    }
}
