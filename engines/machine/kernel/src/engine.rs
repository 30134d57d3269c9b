//! The engine that follows a kernel log for a pane.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use qd_core::supervise::StopToken;
use qd_core::{Context, Engine, Schema, WatchCell};

use crate::{Entry, KernelStatus, LogReader, ReadState, Source, SourceError};

/// The memory for the newest entries, about 20,000 lines.
const MAX_LOG_BYTES: usize = 6 << 20;
/// The memory for the newest reports, which outlast the lines around them.
const MAX_REPORT_BYTES: usize = 24 << 20;
const PUBLISH_INTERVAL: Duration = Duration::from_millis(200);
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

/// The newest entries that fit a memory limit.
#[derive(Debug, Clone, Default)]
pub struct EntryBuffer {
    entries: VecDeque<Arc<Entry>>,
    bytes: usize,
    dropped: u64,
}

impl EntryBuffer {
    /// Returns the entries, in ascending order of their IDs.
    pub fn entries(&self) -> &VecDeque<Arc<Entry>> {
        &self.entries
    }

    /// Returns the number of older entries that no longer fit.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    fn push(&mut self, entry: Arc<Entry>, max_bytes: usize) {
        self.bytes += entry.size();
        self.entries.push_back(entry);
        while self.bytes > max_bytes && self.entries.len() > 1 {
            self.bytes -= self.entries.pop_front().map_or(0, |entry| entry.size());
            self.dropped += 1;
        }
    }
}

/// The state of a followed log.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// Identifies the run. Entry IDs start again after a restart.
    pub run: Option<Instant>,
    /// Plain lines and reports.
    pub log: EntryBuffer,
    /// Reports only.
    pub reports: EntryBuffer,
    /// The host's status, or what another source's log reveals.
    pub status: Arc<KernelStatus>,
    /// The number of messages that the kernel overwrote or dropped.
    pub lost: u64,
    /// Whether the history has been read.
    pub is_loaded: bool,
    /// Whether the source has ended or failed.
    pub has_ended: bool,
    /// Why a fallback is read.
    pub notice: Option<String>,
    /// Why the source cannot be read. The host's status is still kept up to date.
    pub error: Option<String>,
}

/// Follows a [`Source`] on a thread of its own. Each report that arrives after the history becomes a record.
#[derive(Debug)]
pub struct KernelEngine;

impl Engine for KernelEngine {
    type Config = Source;
    type Command = ();
    type Reply = ();
    type Snapshot = Snapshot;
    type Error = std::io::Error;

    const KIND: &'static str = "kernel";

    fn schema() -> Schema {
        crate::entry::add_report_fields(Schema::records())
    }

    async fn run(source: Source, mut cx: Context<Self>) -> Result<(), Self::Error> {
        let (cell, records, clock, name) = (cx.snapshot(), cx.records(), cx.clock(), cx.source().clone());
        cx.publish(Snapshot::default());
        // The thread is not joined, since it can be stuck on a hung file system.
        cx.thread("qd-kernel", move |stop| {
            let emit = |entry: &Entry| records.offer(entry.to_record(&name, clock.now()));
            Follower::new(&source, cell, stop).run(&source, &emit);
        })?;
        while let Some(request) = cx.next().await {
            request.reply.send(());
        }
        Ok(())
    }
}

struct Follower {
    snapshot: Snapshot,
    cell: WatchCell<Snapshot>,
    stop: StopToken,
    is_host: bool,
    has_changed: bool,
    published_at: Instant,
    status_read_at: Option<Instant>,
}

impl Follower {
    fn new(source: &Source, cell: WatchCell<Snapshot>, stop: StopToken) -> Follower {
        Follower {
            snapshot: Snapshot {
                run: Some(Instant::now()),
                ..Snapshot::default()
            },
            cell,
            stop,
            is_host: *source == Source::Host,
            has_changed: true,
            published_at: Instant::now(),
            status_read_at: None,
        }
    }

    fn run(mut self, source: &Source, emit: &dyn Fn(&Entry)) {
        self.snapshot.error = self.follow(source, emit).err().map(|error| error.to_string());
        (self.snapshot.is_loaded, self.snapshot.has_ended, self.has_changed) = (true, true, true);
        self.publish();
        while self.is_host && !self.stop.is_set() {
            self.refresh_status();
            self.publish();
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn follow(&mut self, source: &Source, emit: &dyn Fn(&Entry)) -> Result<(), SourceError> {
        let mut reader = LogReader::open(source, true)?;
        self.snapshot.notice = reader.notice().map(str::to_owned);
        let mut entries = Vec::new();
        while !self.stop.is_set() {
            if let Source::File(path) = source {
                self.await_file_system(path);
            }
            let is_live = reader.is_live();
            let state = reader.read(&mut entries);
            for entry in entries.drain(..) {
                if is_live && entry.report.is_some() {
                    emit(&entry);
                }
                self.push(entry);
            }
            let state = state?;
            if state == ReadState::End {
                break;
            }
            let is_first_pause = state == ReadState::Idle && !self.snapshot.is_loaded;
            self.snapshot.is_loaded |= is_first_pause;
            self.has_changed |= is_first_pause;
            if is_first_pause || self.published_at.elapsed() >= PUBLISH_INTERVAL {
                self.publish();
            }
            if self.is_host && self.snapshot.is_loaded {
                self.refresh_status();
            }
        }
        Ok(())
    }

    /// Shows an error for as long as the file's mount does not respond.
    fn await_file_system(&mut self, path: &Path) {
        let Err(error) = qd_os::remote::check(path) else { return };
        self.snapshot.error = Some(format!("cannot read {}: {error}", path.display()));
        self.has_changed = true;
        self.publish();
        while !self.stop.is_set() && qd_os::remote::check(path).is_err() {
            std::thread::sleep(Duration::from_secs(1));
        }
        (self.snapshot.error, self.has_changed) = (None, true);
        self.publish();
    }

    fn push(&mut self, entry: Entry) {
        let (snapshot, entry) = (&mut self.snapshot, Arc::new(entry));
        if !self.is_host {
            Arc::make_mut(&mut snapshot.status).observe(&entry);
        }
        snapshot.lost = snapshot.lost.saturating_add(entry.lost.unwrap_or(0));
        if entry.report.is_some() {
            snapshot.reports.push(Arc::clone(&entry), MAX_REPORT_BYTES);
        }
        snapshot.log.push(entry, MAX_LOG_BYTES);
        self.has_changed = true;
    }

    fn refresh_status(&mut self) {
        let root = Path::new("/");
        let status = match self.status_read_at {
            Some(at) if at.elapsed() < STATUS_INTERVAL => return,
            Some(_) => {
                let mut status = KernelStatus::clone(&self.snapshot.status);
                status.refresh(root);
                status
            }
            None => KernelStatus::read(root),
        };
        self.status_read_at = Some(Instant::now());
        if status != *self.snapshot.status {
            (self.snapshot.status, self.has_changed) = (Arc::new(status), true);
        }
    }

    fn publish(&mut self) {
        // After a restart, the cell belongs to the next run.
        if std::mem::take(&mut self.has_changed) && !self.stop.is_set() {
            self.cell.publish(self.snapshot.clone());
            self.published_at = Instant::now();
        }
    }
}
