//! The reader thread: discovers files, reads them round-robin and sends the lines.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    os::{fd::OwnedFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, Instant, SystemTime},
};

use chrono::Utc;
use qd_core::Severity;
use qd_pipeline_model::{Batch, Finalizers, Lines, LogBatch, Origin, PipelineClosed, Shutdown, SourceOut, Value};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use vrl::path::OwnedValuePath;

use super::{
    checkpoint::{Progress, Store},
    discover::Candidate,
    extension::Extension,
    finder::Finder,
    identify::RetiredFile,
    metrics::{Metrics, empty_event_size},
    notify::{FsEvent, Notify},
    rotated::PreviousRun,
    share::DescriptorBudget,
    tail::{LineChunk, ReadContext, ReadHistory, Status, Tail},
};

/// Bytes per turn when only one file has data.
const WHOLE_TURN: usize = 256 * 1024;
/// Bytes per turn when several files have data.
const SHARED_TURN: usize = 64 * 1024;
/// The smallest read. A lower `max_read_bytes` still limits the lines taken from it.
const SMALL_TURN: usize = 4 * 1024;
/// How long a file without a matching path must be idle before it is closed. Its writer may still have it open.
const IDLE_CLOSE_DELAY: Duration = Duration::from_secs(2);
/// The minimum interval between reads at low volume, so that lines are batched.
const COALESCE: Duration = Duration::from_millis(10);
/// The interval between timeout checks.
const TICK: Duration = Duration::from_millis(20);
/// The number of retired generations that are tracked.
const MAX_RETIRED: usize = 256;
/// The search interval while files are waiting for descriptors.
const CROWDED_SEARCH_INTERVAL: Duration = Duration::from_millis(50);

/// Device and inode.
pub(crate) type Id = (u64, u64);

/// The resolved configuration.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) finder: Finder,
    pub(crate) reading: ReadContext,
    /// The origin of lines, with the file's path still missing.
    pub(crate) origin: Origin,
    pub(crate) file_key: Option<OwnedValuePath>,
    /// `max_read_bytes`, if configured.
    pub(crate) turn: Option<usize>,
    pub(crate) oldest_first: bool,
    pub(crate) from_end: bool,
    pub(crate) use_saved: bool,
    /// For checksum fingerprints: the minimum number of lines, and the header bytes to skip.
    pub(crate) checksum: Option<(usize, usize)>,
    pub(crate) ignore_before: Option<SystemTime>,
    pub(crate) ignore_not_found: bool,
    pub(crate) cooldown: Duration,
    pub(crate) remove_after: Option<Duration>,
    pub(crate) rotate_wait: Option<Duration>,
}

impl Plan {
    /// Returns whether the extension, if there is one, wants a file that matches the globs.
    pub(super) fn selects(&self, path: &Path) -> bool {
        self.reading
            .extension
            .as_ref()
            .is_none_or(|extension| extension.selects(path))
    }

    /// Returns whether a search finds this path.
    pub(super) fn includes(&self, path: &Path) -> bool {
        self.finder.matches(path) && self.selects(path)
    }
}

/// The reader of one source.
pub(crate) struct Server {
    pub(super) plan: Plan,
    pub(super) metrics: Metrics,
    pub(super) store: Arc<Store>,
    aborted: Arc<AtomicBool>,
    out: SourceOut,
    shutdown: Shutdown,
    wake: OwnedFd,
    pub(super) notify: Option<Notify>,
    pub(super) tails: HashMap<Id, Tail>,
    turns: VecDeque<Id>,
    /// The earlier generations that each file waits for before its first turn after a start.
    pub(super) older_files: HashMap<Id, Vec<Id>>,
    pub(super) paths: HashMap<PathBuf, Id>,
    pub(super) candidates: HashMap<Id, Candidate>,
    pub(super) retired: Vec<RetiredFile>,
    pub(super) saved: Vec<Arc<Progress>>,
    pub(super) previous_run: PreviousRun,
    /// Skipped files and files closed to free descriptors, with their size and ctime.
    pub(super) deferred: HashMap<Id, (u64, i64, i64)>,
    pub(super) seen: HashSet<Id>,
    /// Paths whose open error was already logged.
    pub(super) failing: HashSet<PathBuf>,
    /// Whether files are waiting for a free descriptor.
    pub(super) crowded: bool,
    pub(super) share: DescriptorBudget,
    sizes: HashMap<Id, u64>,
    chunks: Vec<LineChunk>,
}

impl Server {
    #[allow(
        clippy::too_many_arguments,
        reason = "called once, by the source that owns all of these"
    )]
    pub(crate) fn new(
        plan: Plan,
        metrics: Metrics,
        store: Arc<Store>,
        aborted: Arc<AtomicBool>,
        out: SourceOut,
        shutdown: Shutdown,
        wake: OwnedFd,
    ) -> Server {
        Server {
            plan,
            metrics,
            store,
            aborted,
            out,
            shutdown,
            wake,
            notify: None,
            tails: HashMap::new(),
            turns: VecDeque::new(),
            older_files: HashMap::new(),
            paths: HashMap::new(),
            candidates: HashMap::new(),
            retired: Vec::new(),
            saved: Vec::new(),
            previous_run: PreviousRun::default(),
            deferred: HashMap::new(),
            seen: HashSet::new(),
            failing: HashSet::new(),
            crowded: false,
            share: DescriptorBudget::default(),
            sizes: HashMap::new(),
            chunks: Vec::new(),
        }
    }

    /// Reads until shutdown, or until the output closes.
    pub(crate) fn run(mut self) {
        self.load_checkpoints();
        match Notify::new() {
            Ok(n) => self.notify = Some(n),
            Err(e) => self.metrics.say(
                Severity::Warn,
                format!("cannot use inotify: {e}; falling back to polling"),
                Path::new(""),
            ),
        }
        if self.serve().is_ok() {
            let ids: Vec<Id> = self.tails.keys().copied().collect();
            for id in ids {
                let chunks = self.tails.get_mut(&id).map(Tail::flush_group).unwrap_or_default();
                if self.send(id, chunks).is_err() {
                    break;
                }
            }
            let _closed = self.send_held(|extension| extension.finish());
        }
        self.metrics.open(0);
        self.store.end();
        self.report_store();
    }

    fn load_checkpoints(&mut self) {
        let loaded = self.store.load();
        for error in loaded.errors {
            self.metrics
                .error("reading_checkpoints", "reader_failed", Path::new(""), error);
        }
        if self.plan.use_saved {
            self.previous_run = PreviousRun::new(&loaded.entries, loaded.saved_at);
            self.saved = loaded.entries.into_iter().map(Progress::new).collect();
            for p in &self.saved {
                self.store.add(p.clone());
            }
        }
    }

    fn serve(&mut self) -> Result<(), PipelineClosed> {
        self.search(true)?;
        let (mut last_search, mut last_tick, mut last_turn) = (Instant::now(), Instant::now(), Instant::now());
        while !self.shutdown.is_set() {
            let notes = self.notify.as_mut().map(Notify::take).unwrap_or_default();
            let lost = self.handle_events(notes)?;
            let cooldown = match self.crowded {
                // Others can be opened as soon as these are read.
                true => self.plan.cooldown.min(CROWDED_SEARCH_INTERVAL),
                false => self.plan.cooldown,
            };
            if lost || last_search.elapsed() >= cooldown {
                self.search(false)?;
                self.report_store();
                last_search = Instant::now();
            }
            if last_tick.elapsed() >= TICK {
                self.tick()?;
                last_tick = Instant::now();
            }
            if self.turn()? {
                last_turn = Instant::now();
                continue;
            }
            self.close_deselected()?;
            self.send_held(|extension| extension.expire())?;
            let pause = COALESCE.saturating_sub(last_turn.elapsed());
            if !pause.is_zero() && self.notify.is_some() {
                self.wait(pause, false);
            }
            let next = cooldown.saturating_sub(last_search.elapsed());
            self.wait(next.min(self.next_deadline()), true);
        }
        Ok(())
    }

    /// Waits for inotify events, shutdown or the timeout.
    fn wait(&self, time: Duration, for_notes: bool) {
        let time = Timespec::try_from(time + Duration::from_micros(500)).ok();
        let mut fds = vec![PollFd::new(&self.wake, PollFlags::IN)];
        let notify = self.notify.as_ref().filter(|_| for_notes).map(Notify::fd);
        if let Some(fd) = &notify {
            fds.push(PollFd::new(fd, PollFlags::IN));
        }
        // An interrupted wait just returns early.
        let _ready = poll(&mut fds, time.as_ref());
    }

    /// Returns the time until [`Server::tick`] has work.
    fn next_deadline(&self) -> Duration {
        let busy = !self.candidates.is_empty()
            || self
                .tails
                .values()
                .any(|t| t.lost_since.is_some() || (t.is_gzip() && t.has_partial()));
        let groups = self.tails.values().filter_map(|t| t.group.as_ref()).map(|g| g.deadline);
        let now = Instant::now();
        let group = groups.min().map_or(Duration::MAX, |d| d.saturating_duration_since(now));
        let most = if busy {
            Duration::from_millis(100)
        } else {
            Duration::from_secs(1)
        };
        group.min(most)
    }

    /// Handles inotify events. Returns whether a full search is needed.
    fn handle_events(&mut self, notes: Vec<FsEvent>) -> Result<bool, PipelineClosed> {
        let mut lost = false;
        // New paths of matching files that were moved out of the globs.
        let mut carried: Vec<PathBuf> = Vec::new();
        for note in notes {
            match note {
                FsEvent::Changed(path) => match self.paths.get(&path).copied() {
                    Some(id) if self.tails.contains_key(&id) => self.enqueue(id),
                    Some(id) if self.candidates.contains_key(&id) => {
                        self.classify(id, false)?;
                    }
                    _ if self.plan.finder.matches(&path) => self.consider(&path, false)?,
                    _ => {}
                },
                FsEvent::Appeared(path) if self.plan.finder.matches(&path) => self.consider(&path, false)?,
                FsEvent::Appeared(_) => {}
                FsEvent::Moved { from, to } => {
                    let was_carried = carried.iter().position(|c| *c == from);
                    let ours = was_carried.is_some() || self.plan.finder.matches(&from);
                    if let Some(i) = was_carried {
                        carried.swap_remove(i);
                    }
                    if self.plan.finder.matches(&to) {
                        self.consider(&to, false)?;
                    } else if ours {
                        carried.push(to);
                    }
                    if let Some(id) = self.paths.get(&from).copied() {
                        self.enqueue(id);
                    }
                }
                FsEvent::Overflow => lost = true,
            }
        }
        for path in carried {
            self.consider_moved(&path)?;
        }
        Ok(lost)
    }

    /// Queues a file that may have more data.
    pub(super) fn enqueue(&mut self, id: Id) {
        if let Some(tail) = self.tails.get_mut(&id) {
            tail.ready = true;
            if !self.turns.contains(&id) {
                self.turns.push_back(id);
            }
        }
    }

    /// Starts reading a file.
    pub(super) fn follow(&mut self, tail: Tail) {
        let id = (tail.dev, tail.ino);
        let size = empty_event_size(&tail.origin);
        self.sizes.insert(id, size);
        self.paths.insert(tail.path.clone(), id);
        self.tails.insert(id, tail);
        self.turns.retain(|t| *t != id);
        self.turns.push_back(id);
        self.metrics.open(self.tails.len());
    }

    /// Returns the fields common to all lines of a file.
    pub(super) fn origin(&self, path: &Path) -> Arc<Origin> {
        let mut origin = self.plan.origin.clone();
        if let Some(key) = &self.plan.file_key {
            origin
                .fields
                .push((key.clone(), Value::from(path.to_string_lossy().into_owned())));
        }
        Arc::new(origin)
    }

    /// Dequeues the first file that does not wait for an earlier generation of its log.
    fn next_turn(&mut self) -> Option<Id> {
        let is_waiting = |id: &Id| {
            let mut older = self.older_files.get(id).into_iter().flatten();
            older.any(|older| self.turns.contains(older))
        };
        let index = self.turns.iter().position(|id| !is_waiting(id)).unwrap_or(0);
        let id = self.turns.remove(index)?;
        self.older_files.remove(&id);
        Some(id)
    }

    /// Reads from the next queued file. Returns false if there is none.
    fn turn(&mut self) -> Result<bool, PipelineClosed> {
        if self.plan.oldest_first && self.turns.len() > 1 {
            let tails = &self.tails;
            self.turns
                .make_contiguous()
                .sort_by_key(|id| tails.get(id).map(|t| (t.created, t.path.clone())));
        }
        let alone = self.turns.len() <= 1 || self.plan.oldest_first;
        let Some(id) = self.next_turn() else {
            return Ok(false);
        };
        let Some(tail) = self.tails.get_mut(&id) else {
            return Ok(true);
        };
        let (limit, at_most) = match self.plan.turn {
            _ if alone => (WHOLE_TURN, None),
            Some(bytes) => (bytes.clamp(SMALL_TURN, WHOLE_TURN), Some(bytes)),
            None => (SHARED_TURN, None),
        };
        let mut chunks = std::mem::take(&mut self.chunks);
        // A change after this check triggers another turn.
        let _same = tail.check_changed();
        let status = tail.read(&self.plan.reading, limit, at_most, &mut chunks);
        let too_long = std::mem::take(&mut tail.too_long);
        if too_long > 0 {
            self.metrics.too_long(&tail.path, too_long, self.plan.reading.max_line);
        }
        if let Some(e) = tail.take_damage() {
            let text = format!("the compressed content of {} is damaged: {e}", tail.path.display());
            self.metrics.error("reading", "reader_failed", &tail.path, text);
        }
        match status {
            Ok(Status::More) => {}
            Ok(Status::End) => {
                tail.ready = false;
                tail.end_since.get_or_insert_with(Instant::now);
            }
            Ok(Status::Replaced) => chunks.extend(tail.flush(&self.plan.reading)),
            Err(ref e) => {
                tail.ready = false;
                tail.end_since.get_or_insert_with(Instant::now);
                let text = format!("cannot read {}: {e}", tail.path.display());
                let path = tail.path.clone();
                self.metrics.error("reading", "reader_failed", &path, text);
            }
        }
        let sent = self.send(id, chunks.drain(..));
        self.chunks = chunks;
        sent?;
        match status {
            Ok(Status::More) => self.turns.push_back(id),
            Ok(Status::Replaced) => self.restart_file(id)?,
            _ => {}
        }
        Ok(true)
    }

    /// Starts a new generation of a file that was truncated or rewritten.
    fn restart_file(&mut self, id: Id) -> Result<(), PipelineClosed> {
        let Some(tail) = self.tails.remove(&id) else {
            return Ok(());
        };
        let (path, origin, lost_since) = (tail.path.clone(), tail.origin.clone(), tail.lost_since);
        self.metrics.say(
            Severity::Info,
            format!("{} was truncated or rewritten; reading from the start", path.display()),
            &path,
        );
        let (known, opened) = tail.replaced();
        let truncated = known.sent_entry();
        self.retire(RetiredFile {
            known,
            died: Utc::now().timestamp_nanos_opt().unwrap_or(i64::MAX),
            deleted: false,
        });
        let tail = opened.and_then(|opened| {
            let progress = Progress::new(opened.entry(&path));
            self.store.add(progress.clone());
            Tail::new(opened, &path, 0, progress, origin)
        });
        match tail {
            Ok(mut tail) => {
                tail.lost_since = lost_since;
                self.follow(tail);
            }
            Err(e) => {
                let text = format!("cannot read {}: {e}", path.display());
                self.metrics.error("watching", "command_failed", &path, text);
            }
        }
        self.find_copy(&truncated)?;
        self.classify_all()
    }

    pub(super) fn retire(&mut self, retired: RetiredFile) {
        if self.retired.len() == MAX_RETIRED {
            let oldest = self.retired.remove(0);
            if oldest.died == i64::MIN {
                // The file was only closed, so its checkpoint stays valid, as after a restart.
                self.saved.push(oldest.known.progress);
            }
        }
        self.retired.push(retired);
    }

    /// Sends what was read of a file.
    fn send(&mut self, id: Id, chunks: impl IntoIterator<Item = LineChunk>) -> Result<(), PipelineClosed> {
        let Some(tail) = self.tails.get(&id) else {
            return Ok(());
        };
        let fixed = self.sizes.get(&id).copied().unwrap_or(0);
        for chunk in chunks {
            let events = chunk.lines.len() as u64;
            self.metrics
                .received(&tail.path, chunk.bytes, events, events * fixed + chunk.bytes);
            let token = self
                .store
                .token(&self.aborted, &tail.known.progress, chunk.range, chunk.tail);
            let lines = Lines {
                block: chunk.block,
                lines: chunk.lines,
                read_at: Utc::now(),
                origin: tail.origin.clone(),
            };
            let finalizers = Finalizers::one(token);
            let batch = match &mut self.plan.reading.extension {
                Some(extension) => extension.decode(&tail.path, id, &lines, finalizers),
                None => LogBatch {
                    finalizers,
                    ..LogBatch::lines(lines)
                },
            };
            self.out.send_blocking(Batch::Logs(batch))?;
        }
        Ok(())
    }

    /// Closes the files that the extension no longer selects. It runs when all files have just been read to their end,
    /// because a busy file has new data again by every [`Server::tick`].
    fn close_deselected(&mut self) -> Result<(), PipelineClosed> {
        let is_done = |tail: &Tail| !tail.ready && tail.lost_since.is_some() && !self.plan.selects(&tail.path);
        let done: Vec<Id> = self
            .tails
            .iter()
            .filter(|(_, tail)| is_done(tail))
            .map(|(id, _)| *id)
            .collect();
        done.into_iter().try_for_each(|id| self.close_rotated(id))
    }

    /// Sends events that the extension held back.
    fn send_held(&mut self, take: fn(&mut dyn Extension) -> Vec<LogBatch>) -> Result<(), PipelineClosed> {
        let Some(extension) = self.plan.reading.extension.as_deref_mut() else {
            return Ok(());
        };
        let mut batches = take(extension).into_iter();
        batches.try_for_each(|batch| self.out.send_blocking(Batch::Logs(batch)))
    }

    /// Handles the timeouts of multiline groups, rotated files and `remove_after_secs`.
    fn tick(&mut self) -> Result<(), PipelineClosed> {
        let now = Instant::now();
        let mut flush: Vec<(Id, bool)> = Vec::new();
        let mut done: Vec<Id> = Vec::new();
        let mut delete: Vec<Id> = Vec::new();
        let grace = self
            .plan
            .rotate_wait
            .map_or(IDLE_CLOSE_DELAY, |w| w.min(IDLE_CLOSE_DELAY));
        for (id, tail) in &mut self.tails {
            let at_end = !tail.ready;
            if at_end && tail.group.as_ref().is_some_and(|g| g.deadline <= now) {
                flush.push((*id, false));
            }
            if let Some(since) = tail.lost_since {
                let lost = now.duration_since(since);
                if at_end && lost >= grace && now.duration_since(tail.last_data) >= grace {
                    // Check once more, since its writer may have written in the meantime.
                    if !tail.check_changed().unwrap_or(false) {
                        done.push(*id);
                    }
                } else if self.plan.rotate_wait.is_some_and(|w| lost > w) {
                    done.push(*id);
                }
            } else if at_end && tail.is_gzip() && tail.has_partial() {
                if tail
                    .end_since
                    .is_some_and(|s| now.duration_since(s) >= IDLE_CLOSE_DELAY)
                {
                    flush.push((*id, true));
                }
            } else if at_end
                && let Some(after) = self.plan.remove_after
                && now.duration_since(tail.last_data) >= after
                && tail.known.progress.offset() >= tail.position()
            {
                delete.push(*id);
            }
        }
        for (id, all) in flush {
            let reading = &self.plan.reading;
            let chunks = self
                .tails
                .get_mut(&id)
                .map(|t| if all { t.flush(reading) } else { t.flush_group() })
                .unwrap_or_default();
            self.send(id, chunks)?;
        }
        for id in delete {
            self.delete(id);
        }
        let woken: Vec<Id> = self.tails.iter().filter(|(_, t)| t.ready).map(|(id, _)| *id).collect();
        for id in woken {
            self.enqueue(id);
        }
        for id in &done {
            self.close_rotated(*id)?;
        }
        if !done.is_empty() || !self.candidates.is_empty() {
            self.classify_all()?;
        }
        Ok(())
    }

    /// Deletes a file that was read and delivered to its end.
    fn delete(&mut self, id: Id) {
        let Some(tail) = self.tails.get_mut(&id) else {
            return;
        };
        let still = std::fs::symlink_metadata(&tail.path).is_ok_and(|m| (m.dev(), m.ino()) == id);
        if !still || tail.check_changed().unwrap_or(true) {
            return;
        }
        let path = tail.path.clone();
        match std::fs::remove_file(&path) {
            Ok(()) => {
                tail.lost_since = Some(Instant::now());
                self.metrics.deleted(&path);
            }
            Err(e) => {
                // Retry after another full interval.
                tail.last_data = Instant::now();
                let text = format!("cannot delete {}: {e}", path.display());
                self.metrics.error("deletion_failed", "command_failed", &path, text);
            }
        }
    }

    /// Sends the rest of a file that no path leads to, and closes it.
    fn close_rotated(&mut self, id: Id) -> Result<(), PipelineClosed> {
        let reading = &self.plan.reading;
        let chunks = self.tails.get_mut(&id).map(|t| t.flush(reading)).unwrap_or_default();
        self.send(id, chunks)?;
        if let Some(tail) = self.tails.remove(&id) {
            self.metrics.unwatched(&tail.path, !tail.ready);
            self.closed(id, &tail);
            let unlinked = tail.unlinked_at();
            let died = unlinked.unwrap_or_else(|| Utc::now().timestamp_nanos_opt().unwrap_or(i64::MAX));
            let known: ReadHistory = tail.known;
            self.retire(RetiredFile {
                known,
                died,
                deleted: unlinked.is_some(),
            });
        }
        Ok(())
    }

    /// Removes the bookkeeping of a closed file.
    pub(super) fn closed(&mut self, id: Id, tail: &Tail) {
        self.turns.retain(|t| *t != id);
        self.sizes.remove(&id);
        if self.paths.get(&tail.path) == Some(&id) {
            self.paths.remove(&tail.path);
        }
        self.metrics.open(self.tails.len());
    }

    fn report_store(&self) {
        if let Some(e) = self.store.take_failure() {
            let text =
                format!("cannot save checkpoints: {e}; lines since the last save will be reread after a restart");
            self.metrics.unsaved(text);
        }
        let written = self.store.take_written();
        if written > 0 {
            self.metrics.saved();
        }
        self.metrics.checkpoints(written);
    }
}
