//! The recorder's front end and writer thread.
//!
//! Callers add data to a bounded inbox and return. The writer sleeps until there is data, collects a batch and commits
//! it. It also opens the file, so that a session never waits for the disk at startup, and retries with each batch if
//! that fails.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use qd_core::{Record, SourceId, Timestamp};
use qd_os::clock::ClockReading;

use crate::batch::{Batch, TapeBatch, Writer};
use crate::stream::PendingStreams;
use crate::{Limits, RecorderError, Redaction, Track};

/// Time from the arrival of a batch's first data to its commit. A killed process loses this much data.
const BATCH_INTERVAL: Duration = Duration::from_millis(200);
/// The same for the first batch, which also has to open the file, and may hold what a killed predecessor lost.
const FIRST_BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum pending records, and maximum bytes of their text.
const MAX_PENDING_RECORDS: usize = 50_000;
const MAX_PENDING_TEXT: usize = 32 << 20;
/// Records and bytes of text that each source may add to a full inbox, and the number of such sources. A flood would
/// otherwise displace the records of all others.
const RESERVED_RECORDS: usize = 2_000;
const RESERVED_TEXT: usize = 1 << 20;
const MAX_RESERVING_SOURCES: usize = 32;
/// Maximum bytes per terminal in a batch, and in [`OUTPUT_WINDOW`]. Further output is skipped until the next keyframe.
const MAX_PENDING_OUTPUT: usize = 128 << 10;
const OUTPUT_WINDOW: Duration = Duration::from_millis(400);
/// Bytes of output after which a new keyframe, and with it a new pack, is requested.
const KEYFRAME_BYTES: usize = 128 << 10;
/// Time after which a new keyframe is requested, so that output does not expire early with an old keyframe.
const KEYFRAME_INTERVAL: Duration = Duration::from_secs(300);
/// Bytes at the end of a flood that are kept in memory, as context for redacting the next keyframe.
const SKIPPED_CONTEXT: usize = 16 << 10;
/// Maximum number of such contexts that wait for the writer, per terminal.
const MAX_SKIPPED: usize = 64;
/// The pause between attempts to store while storing fails and nothing new arrives.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The configuration of a recorder.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The retention limits.
    pub limits: Limits,
    /// The redaction rules.
    pub redaction: Redaction,
}

/// The recorder's request for a terminal's next data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum CaptureHint {
    /// Continue with output.
    Output,
    /// A [`Recorder::keyframe`] is due when convenient. No output is lost meanwhile.
    Keyframe,
    /// A [`Recorder::keyframe`] is required. Output is skipped until then.
    Picture,
}

/// The statistics of a recorder.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// The size of the recording in bytes.
    pub size: u64,
    /// Records written since it was opened.
    pub records: u64,
    /// Records dropped because the inbox was full or writing them failed.
    pub records_lost: u64,
    /// Bytes of terminal output that were skipped and replaced by keyframes.
    pub output_skipped: u64,
    /// The current write error, if any.
    pub trouble: Option<String>,
}

#[derive(Default)]
struct Slot {
    batch: TapeBatch,
    /// The tail of the output skipped since the last keyframe.
    skipped: Vec<u8>,
    /// The time of the last keyframe and the bytes since. `None` while output is being skipped.
    since: Option<(Timestamp, usize)>,
    /// Bytes of output in the current window.
    waiting: usize,
}

#[derive(Default)]
struct Inbox {
    records: Vec<Record>,
    text: usize,
    /// The records and bytes that each source has added since the inbox became full.
    reserved: BTreeMap<SourceId, (usize, usize)>,
    tapes: BTreeMap<Track, Slot>,
    streams: PendingStreams,
    settings: Option<Settings>,
    /// When the first data of the next batch arrived.
    fresh_since: Option<Instant>,
    /// When the current [`OUTPUT_WINDOW`] started. A flush ends it.
    window_start: Option<Instant>,
    /// Whether a caller is waiting for the next batch.
    urgent: bool,
    closing: bool,
    /// Counts of the batches that the writer has taken and finished.
    taken: u64,
    done: u64,
    stats: Stats,
    gaps: u64,
    on_change: Option<Arc<dyn Fn() + Send + Sync>>,
}

#[derive(Default)]
struct Shared {
    inbox: Mutex<Inbox>,
    more: Condvar,
    written: Condvar,
}

/// A handle for writing a recording.
pub struct Recorder {
    path: PathBuf,
    max_age: Mutex<Duration>,
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("stats", &self.stats()).finish()
    }
}

impl Recorder {
    /// Continues the recording at `path`, or creates one that only its owner can read. File errors are reported later,
    /// by [`Recorder::stats`] and [`Recorder::flush`]. Fails if the writer thread cannot be started.
    pub fn open(path: &Path, settings: Settings) -> Result<Self, RecorderError> {
        let shared = Arc::<Shared>::default();
        let max_age = Mutex::new(settings.limits.age);
        let writer = Writer::new(path, settings, ClockReading::now());
        let own = Arc::clone(&shared);
        let thread = std::thread::Builder::new()
            .name("recorder".to_owned())
            .stack_size(512 << 10)
            .spawn(move || run(&own, writer))
            .map_err(|source| RecorderError::Io {
                path: path.to_owned(),
                source,
            })?;
        Ok(Self {
            path: path.to_owned(),
            max_age,
            shared,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Returns the path of the recording.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    fn update_inbox<T>(&self, change: impl FnOnce(&mut Inbox) -> T) -> T {
        let mut inbox = self.shared.inbox.lock();
        if inbox.fresh_since.is_none() {
            inbox.start_batch();
            self.shared.more.notify_one();
        }
        change(&mut inbox)
    }

    /// Returns for how long data is kept.
    #[must_use]
    pub fn max_age(&self) -> Duration {
        *self.max_age.lock()
    }

    /// Changes the settings, starting with the next batch.
    pub fn configure(&self, settings: Settings) {
        *self.max_age.lock() = settings.limits.age;
        self.update_inbox(|inbox| inbox.settings = Some(settings));
    }

    /// Queues a record, or drops and counts it if the inbox is full.
    pub fn record(&self, record: Record) {
        self.update_inbox(|inbox| {
            if inbox.admit(&record) {
                inbox.text += record.body().len();
                inbox.records.push(record);
            } else {
                inbox.stats.records_lost += 1;
            }
        });
    }

    /// Queues terminal output. Call it after the emulator has processed the bytes.
    pub fn output(&self, track: Track, at: Timestamp, bytes: &[u8]) -> CaptureHint {
        self.update_inbox(|inbox| {
            let slot = inbox.tapes.entry(track).or_default();
            let Some((taken, since)) = slot
                .since
                .as_mut()
                .filter(|_| slot.waiting + bytes.len() <= MAX_PENDING_OUTPUT)
            else {
                slot.since = None;
                let end = &bytes[bytes.len().saturating_sub(SKIPPED_CONTEXT)..];
                slot.skipped
                    .drain(..(slot.skipped.len() + end.len()).saturating_sub(SKIPPED_CONTEXT));
                slot.skipped.extend_from_slice(end);
                inbox.stats.output_skipped += bytes.len() as u64;
                return CaptureHint::Picture;
            };
            *since += bytes.len();
            slot.waiting += bytes.len();
            slot.batch.tape.output(at, bytes);
            match *since / KEYFRAME_BYTES {
                0 if at < taken.after(KEYFRAME_INTERVAL) => CaptureHint::Output,
                0..8 => CaptureHint::Keyframe,
                _ => {
                    slot.since = None;
                    CaptureHint::Picture
                }
            }
        })
    }

    /// Queues a keyframe (see [`crate::TapeEntry::Picture`]).
    pub fn keyframe(&self, track: Track, at: Timestamp, state: &[u8]) {
        self.update_inbox(|inbox| {
            let slot = inbox.tapes.entry(track).or_default();
            // The disk is stalled, so the new keyframe replaces everything pending.
            if slot.batch.tape.raw.len() > 32 * MAX_PENDING_OUTPUT || slot.batch.skipped.len() >= MAX_SKIPPED {
                slot.batch.skipped.clear();
                inbox.stats.output_skipped += std::mem::take(&mut slot.batch.tape).raw.len() as u64;
            }
            if !slot.skipped.is_empty() {
                slot.batch
                    .skipped
                    .push((slot.batch.tape.count as usize, std::mem::take(&mut slot.skipped)));
            }
            slot.since = Some((at, 0));
            slot.batch.tape.keyframe(at, state);
        });
    }

    /// Records a resize of a terminal.
    pub fn resized(&self, track: Track, at: Timestamp, cols: u16, rows: u16) {
        self.update_inbox(|inbox| {
            let slot = inbox.tapes.entry(track).or_default();
            if slot.since.is_some() {
                slot.batch.tape.size(at, cols, rows);
            }
        });
    }

    /// Sets the name of a terminal.
    pub fn name(&self, track: Track, name: &str) {
        self.update_inbox(|inbox| inbox.tapes.entry(track).or_default().batch.name = Some(name.to_owned()));
    }

    /// Ends a terminal's tape. Its memory is released once the tape is written.
    pub fn end(&self, track: Track) {
        self.update_inbox(|inbox| inbox.tapes.entry(track).or_default().batch.ended = true);
    }

    /// Returns whether a stream's next entry must be a keyframe: at its start, and after entries were lost.
    #[must_use]
    pub fn needs_keyframe(&self, stream: &str) -> bool {
        self.shared.inbox.lock().streams.needs_keyframe(stream)
    }

    /// Queues an entry of a stream, which the caller has redacted. It is committed within 20 seconds. An entry that is
    /// not a keyframe is dropped while [`Recorder::needs_keyframe`] holds.
    pub fn append(&self, stream: &'static str, at: Timestamp, entry: &[u8], is_keyframe: bool) {
        let mut inbox = self.shared.inbox.lock();
        let due = inbox.streams.due;
        inbox.streams.append(stream, at, entry, is_keyframe);
        if inbox.streams.due != due {
            self.shared.more.notify_one();
        }
    }

    /// Makes the next batch include the queued entries of all streams. Does not wait for it.
    pub fn commit_streams(&self) {
        self.update_inbox(|inbox| inbox.streams.make_due());
    }

    /// Counts secrets that the caller has masked in the output or keyframe it is about to pass.
    pub fn count_redacted(&self, track: Track, count: u64) {
        self.shared.inbox.lock().tapes.entry(track).or_default().batch.redacted += count;
    }

    /// Sets a function that the writer's thread calls when [`Stats::trouble`] or [`Recorder::gaps`] changes.
    pub fn on_change(&self, notify: Arc<dyn Fn() + Send + Sync>) {
        self.shared.inbox.lock().on_change = Some(notify);
    }

    /// Returns how often storing resumed after a failure or the removal of the file. Each tape then needs a keyframe.
    #[must_use]
    pub fn gaps(&self) -> u64 {
        self.shared.inbox.lock().gaps
    }

    /// Returns the current statistics.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.shared.inbox.lock().stats.clone()
    }

    /// Waits until all queued data is committed, so that readers see it and it survives this process.
    /// Fails with the message of the write error.
    pub fn flush(&self) -> Result<(), String> {
        let mut inbox = self.shared.inbox.lock();
        if inbox.streams.make_due() && inbox.fresh_since.is_none() {
            inbox.start_batch();
        }
        inbox.urgent = inbox.fresh_since.is_some();
        let wanted = inbox.taken + u64::from(inbox.urgent);
        self.shared.more.notify_one();
        while inbox.done < wanted {
            self.shared.written.wait(&mut inbox);
        }
        inbox.stats.trouble.clone().map_or(Ok(()), Err)
    }

    /// Writes the queued data and stops the writer thread.
    pub fn close(&self) {
        self.update_inbox(|inbox| (inbox.closing, inbox.urgent) = (true, true));
        self.shared.more.notify_one();
        if let Some(thread) = self.thread.lock().take() {
            let _ = thread.join();
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.close();
    }
}

impl Inbox {
    /// Returns whether there is capacity for a record, and charges it to its source's reserve if the inbox is full.
    fn admit(&mut self, record: &Record) -> bool {
        if self.records.len() < MAX_PENDING_RECORDS && self.text < MAX_PENDING_TEXT {
            return true;
        }
        if self.reserved.len() >= MAX_RESERVING_SOURCES && !self.reserved.contains_key(record.source()) {
            return false;
        }
        let (records, text) = self.reserved.entry(record.source().clone()).or_default();
        let has_capacity = *records < RESERVED_RECORDS && *text < RESERVED_TEXT;
        if has_capacity {
            (*records, *text) = (*records + 1, *text + record.body().len());
        }
        has_capacity
    }

    fn start_batch(&mut self) {
        let now = Instant::now();
        self.fresh_since = Some(now);
        if self.window_start.is_none_or(|start| now >= start + OUTPUT_WINDOW) {
            self.window_start = Some(now);
            self.tapes.values_mut().for_each(|slot| slot.waiting = 0);
        }
    }

    fn take(&mut self) -> Batch {
        self.window_start = self.window_start.filter(|_| !self.urgent);
        (self.fresh_since, self.urgent, self.text) = (None, false, 0);
        self.taken += 1;
        self.reserved.clear();
        let mut tapes = Vec::new();
        self.tapes.retain(|track, slot| {
            let ended = slot.batch.ended || self.closing;
            if ended || !slot.batch.tape.is_empty() || slot.batch.name.is_some() {
                tapes.push((
                    *track,
                    TapeBatch {
                        ended,
                        ..std::mem::take(&mut slot.batch)
                    },
                ));
            }
            !ended
        });
        if self.closing {
            self.streams.make_due();
        }
        Batch {
            streams: self.streams.take_due(),
            records: std::mem::take(&mut self.records),
            tapes,
            closing: self.closing,
        }
    }
}

fn run(shared: &Shared, mut writer: Writer) {
    loop {
        let mut inbox = shared.inbox.lock();
        while inbox.fresh_since.is_none() {
            let retry = inbox.stats.trouble.as_ref().map(|_| Instant::now() + RETRY_INTERVAL);
            match retry.into_iter().chain(inbox.streams.due).min() {
                None => shared.more.wait(&mut inbox),
                Some(due) if shared.more.wait_until(&mut inbox, due).timed_out() => break,
                Some(_) => {}
            }
        }
        // The time that data waited for the previous commit counts towards its interval.
        if let Some(since) = inbox.fresh_since {
            let until = since
                + if inbox.taken == 0 {
                    FIRST_BATCH_INTERVAL
                } else {
                    BATCH_INTERVAL
                };
            while !inbox.urgent && !shared.more.wait_until(&mut inbox, until).timed_out() {}
        }
        let batch = inbox.take();
        if let Some(settings) = inbox.settings.take() {
            writer.settings = settings;
        }
        drop(inbox);

        let (queued, closing) = (batch.records.len() as u64, batch.closing);
        // Callers of `flush` wait for this thread, so it must outlive a bug.
        let write =
            std::panic::AssertUnwindSafe(|| writer.write(batch, ClockReading::now()).map_err(|e| e.to_string()));
        let written = std::panic::catch_unwind(write).unwrap_or_else(|_| {
            writer.restart();
            Err("internal error in the recorder".to_owned())
        });
        let size = writer.size();

        let mut inbox = shared.inbox.lock();
        let count = *written.as_ref().unwrap_or(&0);
        inbox.stats.size = size;
        inbox.stats.records += count;
        inbox.stats.records_lost += queued - count;
        let trouble = written.err();
        let is_changed = trouble != inbox.stats.trouble || writer.gaps != inbox.gaps;
        if writer.gaps != inbox.gaps {
            inbox.streams.mark_gap();
        }
        (inbox.stats.trouble, inbox.gaps) = (trouble, writer.gaps);
        if inbox.stats.trouble.is_some() {
            // Output was lost, so every tape needs a new keyframe.
            inbox.tapes.values_mut().for_each(|s| s.since = None);
        }
        inbox.done = if closing { u64::MAX } else { inbox.taken };
        shared.written.notify_all();
        let notify = inbox.on_change.clone().filter(|_| is_changed);
        drop(inbox);
        if let Some(notify) = notify {
            notify();
        }
        if closing {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use qd_core::Severity;

    use super::*;

    #[test]
    fn a_full_inbox_still_admits_the_records_of_other_sources() {
        let record =
            |source: &str| Record::build(&SourceId::new(source), qd_core::Instant::default(), Severity::Info).finish();
        let mut inbox = Inbox {
            records: vec![record("flood"); MAX_PENDING_RECORDS],
            ..Inbox::default()
        };
        let admitted = (0..10_000).filter(|_| inbox.admit(&record("flood"))).count();
        assert_eq!(admitted, RESERVED_RECORDS);
        assert!(inbox.admit(&record("quiet")));
    }
}
