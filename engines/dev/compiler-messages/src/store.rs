//! The findings of all producers, published as immutable snapshots.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use qd_core::{Record, RecordBuilder, Wake, WakeGuard, WatchCell};

use crate::{Diagnostic, Severity, TaskOutput};

/// The limit on the findings of a linter, and on those of all tasks together. The least severe are dropped first.
pub const MAX_FINDINGS: usize = 250_000;
/// The limit on the new findings that one replacement turns into records.
const MAX_RECORDS: usize = 20;

/// The owner of a set of findings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// The project's directory, as an absolute path.
    pub root: PathBuf,
    /// The build task, or `None` for the linter.
    pub task: Option<Arc<str>>,
}

/// Whether a set describes the files as they are now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SetState {
    /// The latest run produced it.
    #[default]
    Current,
    /// A run that will replace it has started.
    Running,
    /// The files have changed since, or the run was cancelled.
    Stale,
    /// The latest run failed. The findings are from an earlier one.
    Failed,
}

/// One producer's findings.
#[derive(Debug, Clone, Default)]
pub struct Set {
    /// The state of the findings.
    pub state: SetState,
    /// The findings, in no particular order.
    pub findings: Arc<[Arc<Diagnostic>]>,
    /// The error of the latest run that ended, if it failed.
    pub failure: Option<Arc<Diagnostic>>,
    /// The number of findings dropped at [`MAX_FINDINGS`] since the whole set was last replaced.
    pub dropped: usize,
}

/// The contents of a [`Store`] at one time.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// The sets. A task without findings has none, and neither has a linter before its first run.
    pub sets: BTreeMap<Producer, Set>,
}

/// A finding with its repeats merged.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The first occurrence.
    pub diagnostic: Arc<Diagnostic>,
    /// All tasks that reported it.
    pub tasks: Vec<Arc<str>>,
    /// Whether every producer that reported it has since failed or become stale.
    pub is_stale: bool,
}

impl Snapshot {
    /// Lists all findings and failures by severity, path and position. Those that several tasks report, as for a header,
    /// are merged.
    pub fn entries(&self) -> Vec<Entry> {
        let (mut entries, mut seen) = (Vec::<Entry>::new(), HashMap::new());
        for set in self.sets.values() {
            let is_stale = set.state == SetState::Stale || set.failure.is_some();
            let findings = set.findings.iter().map(|finding| (finding, is_stale));
            for (found, is_stale) in findings.chain(set.failure.iter().map(|failure| (failure, false))) {
                let mut index = entries.len();
                if found.task.is_some() && found.range.is_some() {
                    let key = (&found.path, found.range, found.cell, found.severity, &found.message);
                    index = *seen.entry(key).or_insert(index);
                }
                if let Some(entry) = entries.get_mut(index) {
                    let task = found.task.as_ref().filter(|task| entry.tasks.last() != Some(task));
                    entry.tasks.extend(task.cloned());
                    entry.is_stale &= is_stale;
                } else {
                    entries.push(Entry {
                        diagnostic: Arc::clone(found),
                        tasks: found.task.iter().cloned().collect(),
                        is_stale,
                    });
                }
            }
        }
        entries.sort_by(|a, b| rank(a).cmp(&rank(b)));
        entries
    }
}

fn rank(entry: &Entry) -> impl Ord + '_ {
    let found = &entry.diagnostic;
    let path = found.path.as_deref().map(Path::as_os_str);
    (found.severity, entry.is_stale, path, found.cell, found.range)
}

/// The difference that a replacement made. A finding that only moved within its file is neither new nor resolved.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// The size of the new set.
    pub total: usize,
    /// The number of new findings.
    pub added: usize,
    /// The number of findings that are gone.
    pub resolved: usize,
    task: Option<Arc<str>>,
    sample: Vec<Arc<Diagnostic>>,
}

impl Change {
    /// Returns a summary and the 20 most severe new findings, or nothing if no finding appeared or disappeared.
    /// `start` is usually `|severity| cx.record(severity)`.
    pub fn records(&self, start: &dyn Fn(qd_core::Severity) -> RecordBuilder) -> Vec<Record> {
        let (total, added, resolved) = (self.total, self.added, self.resolved);
        let summary = (added + resolved > 0).then(|| {
            let record = start(qd_core::Severity::Info).field("task", self.task.clone());
            let record = record.field("findings", total as u64).field("added", added as u64);
            let body = format!("findings: {total} ({added} new, {resolved} resolved)");
            record.field("resolved", resolved as u64).body(body).finish()
        });
        let findings = self.sample.iter().map(|found| {
            let record = start(match found.severity {
                Severity::Error => qd_core::Severity::Error,
                Severity::Warning => qd_core::Severity::Warn,
                Severity::Lint => qd_core::Severity::Info,
            });
            let record = record.field("tool", found.tool).field("task", found.task.clone());
            let record = record.field("location", found.location(Path::new("")));
            record
                .field("code", found.code.clone())
                .body(found.to_string())
                .finish()
        });
        summary.into_iter().chain(findings).collect()
    }
}

/// The findings of a session. Reading never waits. Writing takes time in proportion to the producer's set, and writers
/// wait for each other, so write from an engine's thread.
#[derive(Debug)]
pub struct Store {
    snapshot: WatchCell<Snapshot>,
    writer: Mutex<()>,
}

impl Default for Store {
    fn default() -> Self {
        Self {
            snapshot: WatchCell::new(Snapshot::default()),
            writer: Mutex::new(()),
        }
    }
}

impl Store {
    /// Returns the current contents. The pointer changes with every write.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshot.load()
    }

    /// Calls `wake` after every write, for as long as the guard lives.
    pub fn subscribe(&self, wake: Wake) -> WakeGuard {
        self.snapshot.on_change(wake)
    }

    /// Replaces a producer's set, which becomes current.
    pub fn replace(&self, producer: &Producer, findings: Vec<Diagnostic>) -> Change {
        self.write(producer, None, findings)
    }

    /// Replaces a producer's findings in these files and keeps the others. The set becomes current.
    pub fn replace_files(&self, producer: &Producer, files: &[PathBuf], findings: Vec<Diagnostic>) -> Change {
        self.write(producer, Some(files.iter().map(PathBuf::as_path).collect()), findings)
    }

    /// Replaces a task's set by the messages in its output, also one replayed from the cache. It reads the source files
    /// that the messages name.
    pub fn report_task(&self, output: &TaskOutput<'_>) -> Change {
        let producer = Producer {
            root: output.root.to_owned(),
            task: Some(output.task.into()),
        };
        self.replace(&producer, output.parse())
    }

    /// Marks a set as running or stale. It does nothing for a task without findings.
    pub fn set_state(&self, producer: &Producer, state: SetState) {
        if producer.task.is_none() || self.snapshot().sets.contains_key(producer) {
            self.update(|sets| sets.entry(producer.clone()).or_default().state = state);
        }
    }

    /// Reports a run that gave no findings, such as one with an invalid configuration. The error is listed until the
    /// next replacement, and the earlier findings stay as stale ones.
    pub fn fail(&self, producer: &Producer, error: Diagnostic) {
        self.update(|sets| {
            let set = sets.entry(producer.clone()).or_default();
            (set.state, set.failure) = (SetState::Failed, Some(Arc::new(error)));
        });
    }

    /// Removes the sets of the producers that `keep` rejects, such as tasks that no longer exist.
    pub fn retain(&self, keep: &dyn Fn(&Producer) -> bool) {
        self.update(|sets| sets.retain(|producer, _| keep(producer)));
    }

    fn update<T>(&self, change: impl FnOnce(&mut BTreeMap<Producer, Set>) -> T) -> T {
        let _writer = self.writer.lock();
        let mut next = Snapshot::clone(&self.snapshot());
        let result = change(&mut next.sets);
        self.snapshot.publish(next);
        result
    }

    fn write(&self, producer: &Producer, files: Option<HashSet<&Path>>, mut findings: Vec<Diagnostic>) -> Change {
        let is_task = producer.task.is_some();
        if is_task && findings.is_empty() && !self.snapshot().sets.contains_key(producer) {
            return Change::default();
        }
        findings.sort_by_key(|found| found.severity);
        self.update(|sets| {
            let old = sets.remove(producer).unwrap_or_default();
            let is_kept = |found: &&Arc<Diagnostic>| {
                (files.as_ref()).is_some_and(|files| found.path.as_deref().is_none_or(|path| !files.contains(path)))
            };
            let (kept, replaced): (Vec<_>, Vec<_>) = old.findings.iter().partition(is_kept);
            let peers = sets.iter().filter(|(other, _)| is_task && other.task.is_some());
            let capacity = MAX_FINDINGS.saturating_sub(peers.map(|(_, set)| set.findings.len()).sum());
            let mut all: Vec<_> = findings.into_iter().map(Arc::new).collect();
            let mut change = compare(&replaced, &all);
            all.extend(kept.into_iter().cloned());
            let dropped = all.len().saturating_sub(capacity);
            if dropped > 0 {
                all.sort_by_key(|found| found.severity);
                all.truncate(capacity);
            }
            (change.total, change.task) = (all.len(), producer.task.clone());
            if !is_task || all.len() + dropped > 0 {
                let set = Set {
                    findings: all.into(),
                    dropped: dropped + files.map_or(0, |_| old.dropped),
                    ..Set::default()
                };
                sets.insert(producer.clone(), set);
            }
            change
        })
    }
}

fn compare(old: &[&Arc<Diagnostic>], new: &[Arc<Diagnostic>]) -> Change {
    let mut unmatched = HashMap::new();
    for found in old {
        *unmatched.entry((&found.path, &found.code, &found.message)).or_insert(0) += 1;
    }
    let mut change = Change::default();
    for found in new {
        match unmatched.get_mut(&(&found.path, &found.code, &found.message)) {
            Some(count @ 1..) => *count -= 1,
            _ => {
                change.added += 1;
                (change.sample).extend((change.added <= MAX_RECORDS).then(|| Arc::clone(found)));
            }
        }
    }
    change.resolved = unmatched.values().sum();
    change
}
