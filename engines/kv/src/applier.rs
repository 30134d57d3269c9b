//! Applies committed entries, and starts flushes.
//!
//! The apply thread runs everything that may be slow. While it is idle, the Raft thread applies small writes itself.
//! Their responses then do not wait behind the next log sync.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use qd_kv_model::{Command, Snapshot};

use crate::disk::apply_batch;
use crate::feed::Feed;
use crate::input::InputSender;
use crate::member::{Input, Reclaim, Task};
use crate::multi_raft::{ApplyResult, ApplyTask, Outcome};
use crate::{DataDisk, DiskError, Views};

/// Maximum regions' tasks that the apply thread merges into one batch.
const MAX_BATCH: usize = 256;
/// Maximum bytes that the Raft thread applies before the apply thread checks the memtable's size again.
const MAX_INLINE_BYTES: usize = 1 << 20;
/// The cost of an entry beyond its size, so that a batch of tiny entries is limited too.
const ENTRY_OVERHEAD_BYTES: usize = 256;
/// Bounds on the size at which the memtable is flushed. A flush of random keys rewrites most pages of the database, so
/// the size grows with the database.
const MIN_FLUSH_BYTES: usize = 32 << 20;
const MAX_FLUSH_BYTES: usize = 96 << 20;
/// The memtable is also flushed this long after its first write.
const FLUSH_INTERVAL: Duration = Duration::from_secs(10);
/// At this memtable size, applying stalls until the running flush finishes.
const STALL_BYTES: usize = 128 << 20;
/// Delay before retrying while the previous flush is still running.
const FLUSH_RETRY_DELAY: Duration = Duration::from_millis(10);

/// Applies entries, and notifies watchers before the writes are acknowledged.
fn apply_and_publish(views: &Views, feed: &Feed, tasks: &[ApplyTask]) -> Result<Vec<ApplyResult>, DiskError> {
    let done = apply_batch(views, tasks)?;
    feed.applied(tasks, &done, || Some(Box::new(views.view().ok()?) as Box<dyn Snapshot>));
    Ok(done)
}

/// The Raft thread's handle to the apply thread.
pub(crate) struct ApplyQueue {
    tasks: SyncSender<Task>,
    views: Views,
    feed: Feed,
    /// Tasks whose [`Input::Finished`] has not been handled. At zero, no result is on its way that could be overtaken.
    unfinished: usize,
    /// Bytes that the Raft thread has applied since the last task.
    inline_bytes: usize,
}

impl ApplyQueue {
    pub(crate) const fn new(tasks: SyncSender<Task>, views: Views, feed: Feed) -> Self {
        Self {
            tasks,
            views,
            feed,
            unfinished: 0,
            inline_bytes: 0,
        }
    }

    /// Queues a task. Blocks while the queue is full.
    pub(crate) fn send(&mut self, task: Task) -> Result<(), String> {
        self.unfinished += 1;
        self.inline_bytes = 0;
        self.tasks
            .send(task)
            .map_err(|_| "the apply thread has stopped".to_owned())
    }

    pub(crate) const fn mark_finished(&mut self, tasks: usize) {
        self.unfinished -= tasks;
    }

    /// Applies entries now and returns the results, or queues them and returns none.
    pub(crate) fn apply(&mut self, tasks: Vec<ApplyTask>) -> Result<Vec<ApplyResult>, String> {
        let entries = || tasks.iter().flat_map(|task| &task.entries);
        let bytes = self.inline_bytes + entries().map(|e| e.data.len() + ENTRY_OVERHEAD_BYTES).sum::<usize>();
        if self.unfinished > 0
            || bytes > MAX_INLINE_BYTES
            || !entries().all(|e| e.kind == 0 && Command::is_point_write(&e.data))
        {
            return self.send(Task::Apply(tasks)).map(|()| Vec::new());
        }
        self.inline_bytes = bytes;
        apply_and_publish(&self.views, &self.feed, &tasks).map_err(|e| e.to_string())
    }

    /// Makes the apply thread schedule a flush for the entries that bypassed it.
    pub(crate) fn tick(&mut self) -> Result<(), String> {
        if self.inline_bytes == 0 {
            return Ok(());
        }
        self.send(Task::CheckFlush)
    }
}

/// The apply thread.
pub(crate) struct Applier {
    data: DataDisk,
    todo: Receiver<Task>,
    out: InputSender,
    feed: Feed,
    flush_thread: Option<JoinHandle<()>>,
    /// The deadline for the next flush.
    due: Option<Instant>,
    /// The memtable size that starts a flush.
    flush_bytes: usize,
}

impl Drop for Applier {
    fn drop(&mut self) {
        // Wait for the flush, so that dropping the member releases the directory.
        if let Some(t) = self.flush_thread.take() {
            let _ = t.join();
        }
    }
}

impl Applier {
    pub(crate) fn new(data: DataDisk, todo: Receiver<Task>, out: InputSender, feed: Feed) -> Self {
        Self {
            data,
            todo,
            out,
            feed,
            flush_thread: None,
            due: None,
            flush_bytes: MIN_FLUSH_BYTES,
        }
    }

    pub(crate) fn run(mut self) {
        if let Err(e) = self.work() {
            let _ = self.out.send(Input::Failed(e.to_string()));
        }
    }

    fn work(&mut self) -> Result<(), DiskError> {
        loop {
            let wait = self.due.map_or(Duration::from_secs(3600), |d| {
                d.saturating_duration_since(Instant::now())
            });
            let received = self.todo.recv_timeout(wait);
            let mut finished = usize::from(received.is_ok());
            match received {
                Ok(Task::Apply(mut all)) => {
                    // Batch any queued apply tasks with this one.
                    let mut next = None;
                    while all.len() < MAX_BATCH {
                        match self.todo.try_recv() {
                            Ok(Task::Apply(more)) => all.extend(more),
                            Ok(other) => {
                                next = Some(other);
                                break;
                            }
                            Err(_) => break,
                        }
                        finished += 1;
                    }
                    self.apply(&all)?;
                    if let Some(t) = next {
                        self.other(t)?;
                        finished += 1;
                    }
                }
                Ok(t) => self.other(t)?,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            let waiting = self.data.waiting();
            if waiting > 0 {
                self.due.get_or_insert_with(|| Instant::now() + FLUSH_INTERVAL);
            }
            if waiting >= self.flush_bytes || self.due.is_some_and(|d| d <= Instant::now()) {
                self.due = (!self.flush(waiting >= STALL_BYTES, None)).then(|| Instant::now() + FLUSH_RETRY_DELAY);
            }
            // Reported only now, so that a stalled flush holds up the Raft thread's writes too.
            if finished > 0 {
                let _ = self.out.send(Input::Finished(finished));
            }
        }
    }

    /// Starts a flush on its own thread. Returns false if the previous one is still running.
    fn flush(&mut self, wait: bool, reclaim: Option<Reclaim>) -> bool {
        if self.flush_thread.as_ref().is_some_and(|t| !wait && !t.is_finished()) {
            return false;
        }
        if let Some(t) = self.flush_thread.take() {
            let _ = t.join();
        }
        let (flusher, out) = (self.data.flusher(), self.out.clone());
        self.flush_bytes = flusher
            .database_bytes()
            .saturating_mul(2)
            .clamp(MIN_FLUSH_BYTES, MAX_FLUSH_BYTES);
        let work = move || {
            let done = flusher.checkpoint().and_then(|durable| match reclaim {
                Some(request) => flusher.reclaim().map(|()| Input::Reclaimed(durable, request)),
                None => Ok(Input::Durable(durable)),
            });
            let _ = out.send(done.unwrap_or_else(|e| Input::Failed(e.to_string())));
        };
        match std::thread::Builder::new().name("kv-flush".to_owned()).spawn(work) {
            Ok(t) => self.flush_thread = Some(t),
            // Probably too many threads. The caller retries.
            Err(_) => return false,
        }
        true
    }

    fn apply(&mut self, all: &[ApplyTask]) -> Result<(), DiskError> {
        let done = apply_and_publish(&self.data.readers(), &self.feed, all)?;
        // A merge waits until the epochs of its regions are durable.
        let mut outcomes = done.iter().flat_map(|d| &d.outcomes);
        if outcomes.any(|(.., o)| matches!(o, Outcome::Merge(_) | Outcome::Split(_) | Outcome::Peers(_))) {
            self.due = Some(Instant::now());
        }
        let _ = self.out.send(Input::Applied(done));
        Ok(())
    }

    fn other(&mut self, t: Task) -> Result<(), DiskError> {
        match t {
            Task::Apply(all) => self.apply(&all)?,
            Task::CheckFlush => {}
            Task::Reclaim(request) => {
                self.flush(true, Some(request));
            }
            Task::Destroy(all) => self.data.destroy(&all)?,
            Task::Install(all, done) => {
                self.data.install(&all)?;
                self.feed.gap();
                let _ = done.send(());
            }
            Task::Build(regions) => {
                for r in regions {
                    if let Some((state, data)) = self.data.snapshot(r)? {
                        let _ = self.out.send(Input::Built(Box::new(state), data));
                    }
                }
            }
        }
        Ok(())
    }
}
