//! Taking what happens, and writing it down on a thread of its own.
//!
//! Whoever tells something puts it into an inbox that is bounded, and goes on. The writer sleeps until there is something,
//! gathers for a moment, packs and commits; when nothing happens it does nothing. It opens the file too, so that a session
//! waits for no disk when it starts, and tries again with every batch while it cannot.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use qd_core::{Record, Timestamp};

use crate::batch::{Batch, TapeBatch, Writer};
use crate::{Limits, RecorderError, Redaction, Track};

/// How long is gathered before it is written: what a killed process loses.
const GATHER: Duration = Duration::from_millis(400);
/// Records that wait to be written, at the most, and bytes of their texts.
const RECORDS_WAIT: usize = 50_000;
const TEXT_WAIT: usize = 32 << 20;
/// Bytes of one terminal that are gathered at the most; beyond, the next picture says what came of it.
const TAPE_WAIT: usize = 128 << 10;
/// Bytes after which a terminal's pack ends, and another begins with a picture.
const TAPE_PACK: usize = 128 << 10;
/// The same as a time, so that the picture which a moment rests on is not dropped long before the moment.
const TAPE_AGE: Duration = Duration::from_secs(300);
/// Bytes at the end of a flood that are kept in memory, as context for redacting the next picture.
const SKIPPED_CONTEXT: usize = 16 << 10;
/// Maximum number of such contexts that wait for the writer, per terminal.
const MAX_SKIPPED: usize = 64;
/// The pause between attempts to store while storing fails and nothing new arrives.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How a recorder works.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// What it keeps.
    pub limits: Limits,
    /// What it covers.
    pub redaction: Redaction,
}

/// What a recorder would like to have next of a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Wants {
    /// Nothing but what comes.
    Output,
    /// A [`Recorder::picture`], when it suits: the last one is far back. Nothing is lost meanwhile.
    Keyframe,
    /// A [`Recorder::picture`]: until then the terminal's output is left out.
    Picture,
}

/// What a recorder says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Bytes that the recording has.
    pub size: u64,
    /// Records written since it was opened.
    pub records: u64,
    /// Records left out, because they came faster than they could be written, or could not be.
    pub records_lost: u64,
    /// Bytes of terminals left out; pictures stand for them.
    pub output_skipped: u64,
    /// Why nothing is written at the moment, if that is so.
    pub trouble: Option<String>,
}

#[derive(Default)]
struct Slot {
    batch: TapeBatch,
    /// The end of the output that was left out since the last picture.
    skipped: Vec<u8>,
    /// When the last picture was taken, and the bytes since; none while output is left out.
    since: Option<(Timestamp, usize)>,
    /// Bytes of output that wait.
    waiting: usize,
}

#[derive(Default)]
struct Inbox {
    records: Vec<Record>,
    text: usize,
    tapes: BTreeMap<Track, Slot>,
    settings: Option<Settings>,
    fresh: bool,
    /// Somebody waits for the next batch.
    urgent: bool,
    closing: bool,
    /// Batches that the writer has taken, and that it is done with.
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

/// A recording that is being made.
pub struct Recorder {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("stats", &self.stats()).finish()
    }
}

impl Recorder {
    /// Goes on with the recording at `path`, or begins one that only its owner can read. What is wrong with the file is told
    /// by [`Recorder::stats`] and [`Recorder::flush`].
    ///
    /// # Errors
    /// When no thread can be had.
    pub fn open(path: &Path, settings: Settings) -> Result<Self, RecorderError> {
        let shared = Arc::<Shared>::default();
        let writer = Writer::new(path, settings);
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
            shared,
            thread: Mutex::new(Some(thread)),
        })
    }

    fn tell<T>(&self, change: impl FnOnce(&mut Inbox) -> T) -> T {
        let mut inbox = self.shared.inbox.lock();
        let done = change(&mut inbox);
        if !std::mem::replace(&mut inbox.fresh, true) {
            self.shared.more.notify_one();
        }
        done
    }

    /// Works by other settings from the next batch on.
    pub fn configure(&self, settings: Settings) {
        self.tell(|inbox| inbox.settings = Some(settings));
    }

    /// Something that an engine said.
    pub fn record(&self, record: Record) {
        self.tell(|inbox| {
            if inbox.records.len() < RECORDS_WAIT && inbox.text < TEXT_WAIT {
                inbox.text += record.body().len();
                inbox.records.push(record);
            } else {
                inbox.stats.records_lost += 1;
            }
        });
    }

    /// What a terminal's program printed, told after its emulator has taken it.
    pub fn output(&self, track: Track, at: Timestamp, bytes: &[u8]) -> Wants {
        self.tell(|inbox| {
            let slot = inbox.tapes.entry(track).or_default();
            let Some((taken, since)) = slot.since.as_mut().filter(|_| slot.waiting + bytes.len() <= TAPE_WAIT) else {
                slot.since = None;
                let end = &bytes[bytes.len().saturating_sub(SKIPPED_CONTEXT)..];
                slot.skipped
                    .drain(..(slot.skipped.len() + end.len()).saturating_sub(SKIPPED_CONTEXT));
                slot.skipped.extend_from_slice(end);
                inbox.stats.output_skipped += bytes.len() as u64;
                return Wants::Picture;
            };
            *since += bytes.len();
            slot.waiting += bytes.len();
            slot.batch.tape.output(at, bytes);
            match *since / TAPE_PACK {
                0 if at < taken.after(TAPE_AGE) => Wants::Output,
                0..8 => Wants::Keyframe,
                _ => {
                    slot.since = None;
                    Wants::Picture
                }
            }
        })
    }

    /// The whole screen of a terminal, see [`crate::Piece::Picture`].
    pub fn picture(&self, track: Track, at: Timestamp, state: &[u8]) {
        self.tell(|inbox| {
            let slot = inbox.tapes.entry(track).or_default();
            // The disk stands still: the newest picture stands for all that waited.
            if slot.batch.tape.raw.len() > 32 * TAPE_WAIT || slot.batch.skipped.len() >= MAX_SKIPPED {
                slot.batch.skipped.clear();
                inbox.stats.output_skipped += std::mem::take(&mut slot.batch.tape).raw.len() as u64;
            }
            if !slot.skipped.is_empty() {
                slot.batch
                    .skipped
                    .push((slot.batch.tape.count as usize, std::mem::take(&mut slot.skipped)));
            }
            slot.since = Some((at, 0));
            slot.batch.tape.picture(at, state);
        });
    }

    /// A terminal has another size.
    pub fn resized(&self, track: Track, at: Timestamp, cols: u16, rows: u16) {
        self.tell(|inbox| {
            let slot = inbox.tapes.entry(track).or_default();
            if slot.since.is_some() {
                slot.batch.tape.size(at, cols, rows);
            }
        });
    }

    /// What a terminal is called.
    pub fn name(&self, track: Track, name: &str) {
        self.tell(|inbox| inbox.tapes.entry(track).or_default().batch.name = Some(name.to_owned()));
    }

    /// A terminal is gone; nothing of it is kept in memory once its tape is written.
    pub fn end(&self, track: Track) {
        self.tell(|inbox| inbox.tapes.entry(track).or_default().batch.ended = true);
    }

    /// Counts secrets that the caller has masked in the output or picture it is about to pass.
    pub fn count_redacted(&self, track: Track, count: u64) {
        self.shared.inbox.lock().tapes.entry(track).or_default().batch.redacted += count;
    }

    /// Sets a function that the writer's thread calls when [`Stats::trouble`] or [`Recorder::gaps`] changes.
    pub fn on_change(&self, notify: Arc<dyn Fn() + Send + Sync>) {
        self.shared.inbox.lock().on_change = Some(notify);
    }

    /// Returns how often storing resumed after a failure or the removal of the file. Each tape then needs a picture.
    #[must_use]
    pub fn gaps(&self) -> u64 {
        self.shared.inbox.lock().gaps
    }

    /// What it says of itself.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.shared.inbox.lock().stats.clone()
    }

    /// Waits until what was told is committed: readers see it, and it outlives this process.
    ///
    /// # Errors
    /// Why it could not be written, in a sentence.
    pub fn flush(&self) -> Result<(), String> {
        let mut inbox = self.shared.inbox.lock();
        let wanted = inbox.taken + u64::from(inbox.fresh);
        inbox.urgent = inbox.fresh;
        self.shared.more.notify_one();
        while inbox.done < wanted {
            self.shared.written.wait(&mut inbox);
        }
        inbox.stats.trouble.clone().map_or(Ok(()), Err)
    }

    /// Writes what was told, and ends.
    pub fn close(&self) {
        self.tell(|inbox| (inbox.closing, inbox.urgent) = (true, true));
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
    fn take(&mut self) -> Batch {
        (self.fresh, self.urgent, self.text) = (false, false, 0);
        self.taken += 1;
        let mut tapes = Vec::new();
        self.tapes.retain(|track, slot| {
            let ended = slot.batch.ended || self.closing;
            slot.waiting = 0;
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
        Batch {
            records: std::mem::take(&mut self.records),
            tapes,
            closing: self.closing,
        }
    }
}

fn run(shared: &Shared, mut writer: Writer) {
    loop {
        let mut inbox = shared.inbox.lock();
        while !inbox.fresh {
            if inbox.stats.trouble.is_none() {
                shared.more.wait(&mut inbox);
            } else if shared.more.wait_for(&mut inbox, RETRY_INTERVAL).timed_out() {
                break;
            }
        }
        let until = std::time::Instant::now() + GATHER;
        while !inbox.urgent && !shared.more.wait_until(&mut inbox, until).timed_out() {}
        let batch = inbox.take();
        if let Some(settings) = inbox.settings.take() {
            writer.settings = settings;
        }
        drop(inbox);

        let (told, closing) = (batch.records.len() as u64, batch.closing);
        // Callers of `flush` wait for this thread, so it must outlive a bug.
        let write = std::panic::AssertUnwindSafe(|| writer.write(batch).map_err(|e| e.to_string()));
        let written = std::panic::catch_unwind(write).unwrap_or_else(|_| {
            writer.restart();
            Err("internal error in the recorder".to_owned())
        });
        let size = writer.size();

        let mut inbox = shared.inbox.lock();
        let count = *written.as_ref().unwrap_or(&0);
        inbox.stats.size = size;
        inbox.stats.records += count;
        inbox.stats.records_lost += told - count;
        let trouble = written.err();
        let is_changed = trouble != inbox.stats.trouble || writer.gaps != inbox.gaps;
        (inbox.stats.trouble, inbox.gaps) = (trouble, writer.gaps);
        if inbox.stats.trouble.is_some() {
            // What was lost of a terminal is made up for by a picture.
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
