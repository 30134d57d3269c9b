//! The disk stage of a buffer, which survives restarts.
//!
//! A batch is acknowledged to its source once it is written to the segment file (the page cache). It then survives a
//! process crash, and survives a power loss after the next sync: every [`SYNC_INTERVAL`], on segment rollover and on
//! close. The sink's position is written on each acknowledgement and synced at the same times. After a kill, only
//! batches in flight are resent. After a power loss, so are those of the last [`SYNC_INTERVAL`].
//!
//! A full or failing disk blocks the sender, which logs the error and retries without losing events. A torn tail of the
//! last segment is truncated on open. Corruption elsewhere is skipped up to the next valid record and counted
//! (`buffer_errors_total`, `buffer_discarded_events_total`).

mod ack_file;
mod record;
mod store;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_core::{Severity, retry::RetryPolicy};
use qd_pipeline_model::{Batch, Delivery, Finalizers, InternalLog, Token, telemetry::Intent};
use tokio::{
    sync::Notify,
    task::{JoinHandle, spawn_blocking},
};

use self::{
    ack_file::{AckFile, Position},
    store::{AppendOutcome, ReadOutcome, Store},
};
use super::{
    BufferError, Offer, StageStats,
    encode::{self, CodecError},
};

/// The interval at which data and the acknowledged position are synced.
pub(crate) const SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// The segment size limit in bytes, unless one batch is larger.
const MAX_SEGMENT_BYTES: u64 = 128 * 1024 * 1024;
/// The delay before a failed write is retried.
const RETRIES: RetryPolicy = RetryPolicy::new(Duration::from_millis(50), Duration::from_secs(1));
/// The minimum interval between log messages about failing writes.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the directory of a sink's buffer. The ID is percent-encoded, except for letters, digits, `_` and `-`.
pub(super) fn folder(data_dir: &Path, id: &str) -> PathBuf {
    let mut name = String::new();
    for b in id.bytes() {
        if b.is_ascii_alphanumeric() || b == b'_' || b == b'-' {
            name.push(char::from(b));
        } else {
            name.push_str(&format!("%{b:02X}"));
        }
    }
    data_dir.join("buffer").join("qd").join(name)
}

/// Records that were read but not yet acknowledged, in file order.
#[derive(Debug, Default)]
struct Acks {
    /// The sequence number of the first waiting record.
    first: u64,
    waiting: VecDeque<(Position, u64, bool)>,
    /// Everything before this position is acknowledged.
    done: Option<Position>,
}

#[derive(Debug)]
struct Shared {
    store: Mutex<Store>,
    /// Held during a sync, so that a writer whose record another thread is syncing waits for that.
    syncing: Mutex<()>,
    acks: Mutex<Acks>,
    place: Arc<AckFile>,
    /// The number of unacknowledged events.
    events: AtomicU64,
    bytes: AtomicU64,
    senders: AtomicUsize,
    closed: AtomicBool,
    readable: Notify,
    writable: Notify,
    stats: StageStats,
    log: InternalLog,
    failing: Mutex<WriteFailures>,
}

/// The state of write failures, for rate-limited logging.
#[derive(Debug, Default)]
struct WriteFailures {
    /// Whether the last write failed.
    now: bool,
    /// Whether the current failure was logged.
    logged: bool,
    /// The time of the last log message. A nearly full disk fails repeatedly.
    logged_at: Option<Instant>,
}

enum WriteOutcome {
    Yes,
    Full(Batch, Vec<u8>),
    Failed(Batch, Vec<u8>, io::Error),
    Refused(Batch, CodecError),
}

impl Shared {
    /// Applies the acknowledged position to the store. Blocks.
    fn apply_acks(&self, store: &mut Store) {
        if let Some(place) = self.acks.lock().done {
            store.acked(place);
        }
    }

    fn write(&self, batch: Batch, encoded: Option<Vec<u8>>) -> WriteOutcome {
        let body = match encoded {
            Some(body) => body,
            None => {
                let mut body = Vec::with_capacity(batch.size() + 64);
                match encode::encode(&batch, &mut body) {
                    Ok(()) if body.len() as u64 <= u64::from(record::MAX_BODY) => body,
                    Ok(()) => return WriteOutcome::Refused(batch, CodecError::Size),
                    Err(e) => return WriteOutcome::Refused(batch, e),
                }
            }
        };
        let events = batch.len();
        let mut store = self.store.lock();
        if body.len() as u64 + record::RECORD_HEADER + record::FILE_HEADER > store.max_size() {
            return WriteOutcome::Refused(batch, CodecError::Size);
        }
        self.apply_acks(&mut store);
        match store.append(&body, u32::try_from(events).unwrap_or(u32::MAX)) {
            Ok(AppendOutcome::Done) => {
                let size = store.size();
                drop(store);
                self.bytes.store(size, Ordering::Relaxed);
                let all = self.events.fetch_add(events as u64, Ordering::Relaxed) + events as u64;
                self.stats.received(events, body.len(), all, size);
                self.readable.notify_one();
                // A waiting sender forgets its events once they are confirmed, so they must survive a power loss.
                if batch.finalizers().is_awaited()
                    && let Err(error) = self.sync()
                {
                    self.report_sync_failure(&error);
                    batch.finalizers().report(Delivery::Errored);
                }
                WriteOutcome::Yes
            }
            Ok(AppendOutcome::Full) => WriteOutcome::Full(batch, body),
            Err(e) => WriteOutcome::Failed(batch, body, e),
        }
    }

    /// Syncs the records written so far. Blocks.
    fn sync(&self) -> io::Result<()> {
        let _syncing = self.syncing.lock();
        let file = self.store.lock().take_dirty();
        // Sync without the store's lock, so that a slow disk does not block writes to the page cache.
        file.map_or(Ok(()), |file| file.sync_data())
    }

    fn report_sync_failure(&self, error: &io::Error) {
        self.stats.telemetry.error("io_failed", "processing");
        self.log.emit(
            Severity::Error,
            format!("cannot sync the disk buffer: {error}"),
            Vec::new(),
        );
    }

    /// Syncs, saves the acknowledged position and deletes acknowledged segments. Blocks.
    fn maintain(&self) {
        let synced = self.sync();
        let mut store = self.store.lock();
        self.apply_acks(&mut store);
        let freed = store.tidy();
        let saved = store.save_position();
        self.bytes.store(store.size(), Ordering::Relaxed);
        drop(store);
        if freed > 0 {
            self.writable.notify_waiters();
        }
        if let Err(error) = synced.and(saved) {
            self.report_sync_failure(&error);
        }
    }

    /// Subtracts from the count of waiting events and returns the new count.
    fn less(&self, events: u64) -> u64 {
        let less = |n: u64| Some(n.saturating_sub(events));
        let before = self.events.try_update(Ordering::Relaxed, Ordering::Relaxed, less);
        before.unwrap_or_else(|n| n).saturating_sub(events)
    }

    /// Marks a record as acknowledged by the sink.
    fn finished(&self, number: u64) {
        let mut acks = self.acks.lock();
        let Some(i) = number.checked_sub(acks.first).and_then(|i| usize::try_from(i).ok()) else {
            return;
        };
        if let Some(entry) = acks.waiting.get_mut(i) {
            entry.2 = true;
        }
        let before = acks.done.map(|p| p.segment);
        let mut finished = 0;
        while let Some((place, events, true)) = acks.waiting.front().copied() {
            acks.waiting.pop_front();
            acks.first += 1;
            acks.done = Some(place);
            finished += events;
        }
        let done = acks.done;
        let room = acks.waiting.is_empty() || done.map(|p| p.segment) != before;
        drop(acks);
        if finished > 0 {
            if let Some(place) = done {
                let _is_tried_again_with_the_next_sync = qd_pipeline_model::blocking(|| self.place.save(place));
            }
            let left = self.less(finished);
            self.stats.filled(left, self.bytes.load(Ordering::Relaxed));
            if room {
                self.writable.notify_waiters();
            }
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // The store saves the position when it is dropped.
        if let Some(place) = self.acks.get_mut().done {
            self.store.get_mut().acked(place);
        }
    }
}

#[derive(Debug)]
pub(super) struct DiskIn(Arc<Shared>);

#[derive(Debug)]
pub(super) struct DiskOut {
    shared: Arc<Shared>,
    reading: Option<JoinHandle<io::Result<ReadOutcome>>>,
    /// Whether all senders were gone when the current read began.
    ended: bool,
    aborted: Arc<AtomicBool>,
}

/// Opens a stage in a directory. Must be called on a tokio runtime.
pub(super) fn open(
    dir: &Path,
    max_size: u64,
    segment: Option<u64>,
    stats: StageStats,
    log: InternalLog,
) -> Result<(DiskIn, DiskOut), BufferError> {
    let segment = segment.unwrap_or_else(|| MAX_SEGMENT_BYTES.min(max_size / 2));
    let (store, found) = Store::open(dir, max_size, segment)?;
    stats.max_bytes.set(max_size as f64);
    stats.filled(found.events, store.size());
    if found.cut > 0 {
        log.emit(
            Severity::Warn,
            format!(
                "truncated {} bytes of an incomplete record from the disk buffer in {}",
                found.cut,
                dir.display()
            ),
            Vec::new(),
        );
    }
    if found.events > 0 {
        log.emit(
            Severity::Info,
            format!("recovered {} events from the disk buffer", found.events),
            Vec::new(),
        );
    }
    let shared = Arc::new(Shared {
        bytes: AtomicU64::new(store.size()),
        place: store.place(),
        store: Mutex::new(store),
        syncing: Mutex::default(),
        acks: Mutex::default(),
        events: AtomicU64::new(found.events),
        senders: AtomicUsize::new(1),
        closed: AtomicBool::new(false),
        readable: Notify::new(),
        writable: Notify::new(),
        stats,
        log,
        failing: Mutex::default(),
    });
    let weak = Arc::downgrade(&shared);
    tokio::spawn(async move {
        let mut every = tokio::time::interval(SYNC_INTERVAL);
        every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            every.tick().await;
            let Some(shared) = weak.upgrade() else { return };
            if spawn_blocking(move || shared.maintain()).await.is_err() {
                return;
            }
        }
    });
    let out = DiskOut {
        shared: shared.clone(),
        reading: None,
        ended: false,
        aborted: Arc::default(),
    };
    Ok((DiskIn(shared), out))
}

impl DiskIn {
    async fn write(&self, batch: Batch, encoded: Option<Vec<u8>>) -> Option<WriteOutcome> {
        let shared = self.0.clone();
        let waiting = batch.finalizers().clone();
        match spawn_blocking(move || shared.write(batch, encoded)).await {
            Ok(written) => Some(written),
            Err(_) => {
                waiting.report(Delivery::Errored);
                None
            }
        }
    }

    fn refuse(&self, batch: &Batch, error: CodecError) {
        let events = batch.len() as u64;
        self.0.stats.telemetry.error("encoder_failed", "processing");
        self.0
            .stats
            .discarded(events, super::estimate(batch) as u64, Intent::Unintended);
        self.0.log.emit(
            Severity::Error,
            format!("dropped {events} events that cannot be stored in the disk buffer: {error}"),
            Vec::new(),
        );
        batch.finalizers().report(Delivery::Rejected);
    }

    fn report_failure(&self, error: &io::Error) {
        self.0.stats.telemetry.error("io_failed", "sending");
        let what = format!("cannot write to the disk buffer: {error}; the pipeline is blocked and will retry");
        let mut failing = self.0.failing.lock();
        if !std::mem::replace(&mut failing.now, true) {
            self.0.stats.telemetry.set_active_error(Some(what.clone()));
        }
        if failing.logged_at.is_none_or(|at| at.elapsed() >= ERROR_LOG_INTERVAL) {
            failing.logged_at = Some(Instant::now());
            failing.logged = true;
            self.0.log.emit(Severity::Error, what, Vec::new());
        }
    }

    fn clear_failure(&self) {
        let mut failing = self.0.failing.lock();
        if std::mem::take(&mut failing.now) {
            self.0.stats.telemetry.set_active_error(None);
            if std::mem::take(&mut failing.logged) {
                let message = "disk buffer writes resumed";
                self.0.log.emit(Severity::Info, message, Vec::new());
            }
        }
    }

    /// Writes a batch if it fits now. A failing disk counts as full.
    pub(super) async fn offer(&self, batch: Batch) -> Offer {
        if self.0.closed.load(Ordering::Acquire) {
            return Offer::Gone(batch);
        }
        match self.write(batch, None).await {
            None => Offer::Taken,
            Some(WriteOutcome::Yes) => {
                self.clear_failure();
                Offer::Taken
            }
            Some(WriteOutcome::Full(batch, _)) => Offer::Left(batch),
            Some(WriteOutcome::Failed(batch, _, e)) => {
                self.report_failure(&e);
                Offer::Left(batch)
            }
            Some(WriteOutcome::Refused(batch, e)) => {
                self.refuse(&batch, e);
                Offer::Taken
            }
        }
    }

    /// Writes a batch, waiting for free space.
    pub(super) async fn send(&self, mut batch: Batch) {
        let mut encoded = None;
        let mut backoff = RETRIES.backoff();
        loop {
            let notified = self.0.writable.notified();
            if self.0.closed.load(Ordering::Acquire) {
                batch.finalizers().report(Delivery::Errored);
                return;
            }
            match self.write(batch, encoded).await {
                None => return,
                Some(WriteOutcome::Yes) => return self.clear_failure(),
                Some(WriteOutcome::Full(b, body)) => {
                    (batch, encoded) = (b, Some(body));
                    notified.await;
                }
                Some(WriteOutcome::Failed(b, body, e)) => {
                    self.report_failure(&e);
                    (batch, encoded) = (b, Some(body));
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                Some(WriteOutcome::Refused(b, e)) => return self.refuse(&b, e),
            }
        }
    }

    pub(super) fn set_max_size(&self, max: u64) {
        let shared = self.0.clone();
        // The store's lock may be held while the disk is written.
        spawn_blocking(move || {
            shared.store.lock().set_max_size(max, MAX_SEGMENT_BYTES.min(max / 2));
            shared.stats.max_bytes.set(max as f64);
            shared.writable.notify_waiters();
        });
    }
}

impl Drop for DiskIn {
    fn drop(&mut self) {
        self.0.senders.fetch_sub(1, Ordering::AcqRel);
        self.0.readable.notify_one();
    }
}

impl DiskOut {
    pub(super) fn set_abort_flag(&mut self, aborted: Arc<AtomicBool>) {
        self.aborted = aborted;
    }

    /// Receives the next batch, or `None` once the stage is empty and all senders are gone. Cancel-safe.
    pub(super) async fn recv(&mut self) -> Option<Batch> {
        loop {
            let reading = match &mut self.reading {
                Some(reading) => reading,
                None => {
                    self.ended = self.shared.senders.load(Ordering::Acquire) == 0;
                    let shared = self.shared.clone();
                    self.reading.insert(spawn_blocking(move || shared.store.lock().next()))
                }
            };
            let result = reading.await;
            self.reading = None;
            match result {
                Ok(Ok(ReadOutcome::Record {
                    events,
                    body,
                    end,
                    lost,
                    lost_bytes,
                })) => {
                    self.damage(lost, lost_bytes);
                    let size = body.len();
                    let batch = encode::decode(&body.into());
                    let number = {
                        let mut acks = self.shared.acks.lock();
                        acks.waiting
                            .push_back((end, if batch.is_ok() { events } else { 0 }, false));
                        acks.first + acks.waiting.len() as u64 - 1
                    };
                    match batch {
                        Ok(batch) => return Some(self.hand_out(batch, number, size)),
                        Err(_) => {
                            self.damage(events, size as u64);
                            self.shared.finished(number);
                        }
                    }
                }
                Ok(Ok(ReadOutcome::Nothing { lost_bytes })) => {
                    self.damage(0, lost_bytes);
                    if self.ended {
                        return None;
                    }
                    self.shared.readable.notified().await;
                }
                Ok(Err(e)) => {
                    self.shared.stats.telemetry.error("reader_failed", "processing");
                    self.shared.log.emit(
                        Severity::Error,
                        format!("cannot read the disk buffer: {e}; retrying"),
                        Vec::new(),
                    );
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                // The runtime is shutting down.
                Err(_) => return None,
            }
        }
    }

    fn hand_out(&self, mut batch: Batch, number: u64, size: usize) -> Batch {
        let shared = self.shared.clone();
        let aborted = self.aborted.clone();
        let left = shared.events.load(Ordering::Relaxed);
        shared
            .stats
            .sent(batch.len(), size, left, shared.bytes.load(Ordering::Relaxed));
        let token = Token::new(move |delivery| {
            // Keep the record if the sink was aborted or panicked, but not if it gave up on the batch.
            let unfinished =
                delivery == Delivery::Errored && (aborted.load(Ordering::Acquire) || std::thread::panicking());
            if !unfinished {
                shared.finished(number);
            }
        });
        *batch.finalizers_mut() = Finalizers::one(token.only_copy(true));
        batch
    }

    fn damage(&self, events: u64, bytes: u64) {
        if bytes == 0 && events == 0 {
            return;
        }
        let t = &self.shared.stats.telemetry;
        t.with([
            ("error_code", "corrupted".to_owned()),
            ("error_type", "reader_failed".to_owned()),
        ])
        .counter("buffer_errors_total")
        .add(1);
        self.shared.stats.discarded(events, bytes, Intent::Unintended);
        self.shared.less(events);
        self.shared.log.emit(
            Severity::Error,
            format!("skipped {bytes} corrupt bytes in the disk buffer; {events} events lost"),
            Vec::new(),
        );
    }
}

impl Drop for DiskOut {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::Release);
        self.shared.writable.notify_waiters();
    }
}
