//! Sends the entries that are added to logs, and those of new files that a query's paths match.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fs::Metadata,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use qd_core::Timestamp;
use qd_logs_source::is_rotation_of;
use qd_logs_view::{EntryJoiner, EntryRows, Row, Tail, View};

use super::{
    Error, Filters, JOURNAL, Sink, configured,
    entries::{Newest, parse_entry},
    is_compressed, names, open, options,
    resume::unread_files,
    sources::Sources,
};
use crate::protocol::{Checkpoint, FilePosition, LogQuery, LogSummary, Message, NoticeKind};

const READS_PER_SECOND: usize = 4;
/// The most lines that are read from one log before the others get their turn.
const MAX_BATCH_LINES: usize = 10_000;
/// How often new files are looked for. Finding the usual logs reads the descriptors of all processes.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
const DEFAULT_SCAN_INTERVAL: Duration = Duration::from_secs(30);
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// The number of closed or truncated files whose copies a checkpoint recognises.
const MAX_ROTATED_POSITIONS: usize = 256;
/// The time by which the modification times of files lag behind the clock.
const FILE_CLOCK_LAG: Duration = Duration::from_millis(20);
/// The time for which a file that the scans no longer find is recognised, since a scan can miss one that is renamed.
const SEEN_RETENTION: Duration = Duration::from_secs(60);
/// The time without growth after which a deleted file is closed. It is forgotten before its inode can be reused.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(120);
/// The number of bytes that are kept of each journal. It exceeds the backlog of a [`Tail`].
const MAX_JOURNAL_BYTES: u64 = 32 << 20;

/// The files that recent scans have found, by device, inode and time of creation, with the time of the last such scan.
#[derive(Default)]
struct SeenFiles(HashMap<(u64, u64, Option<SystemTime>), Instant>);

impl SeenFiles {
    /// Records a scan, and returns the files that are new. Archives are never followed.
    fn update(&mut self, paths: &[PathBuf], now: Instant) -> Vec<(PathBuf, Metadata)> {
        let plain = paths.iter().filter(|path| !is_compressed(&path.to_string_lossy()));
        let mut found = Vec::from_iter(plain.filter_map(|path| Some((path.clone(), path.metadata().ok()?))));
        found.retain(|(_, info)| {
            self.0
                .insert((info.dev(), info.ino(), info.created().ok()), now)
                .is_none()
        });
        self.0.retain(|_, seen| now - *seen < SEEN_RETENTION);
        found
    }
}

pub(super) struct Follower {
    view: View,
    tail: Tail,
    /// The offset in each plain file up to which lines are of the past.
    offsets: HashMap<String, u64>,
    /// The paths that are followed.
    paths: HashSet<PathBuf>,
    seen: SeenFiles,
    started: SystemTime,
    /// In a resumed query, the offset in each file before which lines were sent already.
    resumed: HashMap<String, u64>,
    /// The corrected time of each journal's first entry that has not been sent.
    journals: BTreeMap<String, Timestamp>,
    /// The same as of the start of a resumed query.
    resumed_journals: BTreeMap<String, Timestamp>,
    /// By source and generation.
    positions: BTreeMap<(u32, u32), FilePosition>,
    /// The last checkpoint that was sent.
    checkpoint: Checkpoint,
}

impl Follower {
    pub(super) fn start(
        query: &LogQuery,
        filters: &Filters,
        all: &Sources,
        summary: &mut LogSummary,
    ) -> Result<Self, Error> {
        // The times of files are coarser than the clock.
        let (view, started) = (
            configured(View::tail_only(options(query)?)?, query)?,
            SystemTime::now() - Duration::from_secs(1),
        );
        let (host_now, corrected) = (crate::serve::now(), |time: Timestamp| {
            Timestamp(time.0.saturating_sub(query.clock_offset))
        });
        // A resumed query keeps the time from which its filters count back.
        let now = if query.resume.is_some() {
            corrected(host_now)
        } else {
            query.now
        };
        let mut sources = all.clone();
        sources.files.retain(|path| !is_compressed(&path.to_string_lossy()));
        let journal_start = now.before(Duration::from_secs(5)).0.saturating_add(query.clock_offset);
        view.set_stream_retention(MAX_JOURNAL_BYTES);
        open(&view, &sources, Timestamp(journal_start), &mut Vec::new());
        filters.apply(&view, query)?;
        let mut tail = Tail::new(view.clone(), now).filtered();
        let offsets = tail.offsets();
        tail.include_partial_lines();
        for source in view
            .snapshot()
            .sources
            .iter()
            .filter(|it| !it.name.starts_with(JOURNAL) && !offsets.contains_key(&it.name))
        {
            summary
                .omissions
                .push(format!("cannot follow {}: it is compressed or not UTF-8", source.name));
        }
        let mut seen = SeenFiles::default();
        seen.update(&all.files, Instant::now());
        let resumed = query.resume.iter().flat_map(|checkpoint| &checkpoint.journals);
        let resumed_journals = BTreeMap::from_iter(resumed.map(|(name, time)| (name.clone(), corrected(*time))));
        let journals = all.units.iter().map(|unit| {
            let name = format!("{JOURNAL}{unit}");
            let start = resumed_journals
                .get(&name)
                .map_or(tail.since(), |time| tail.since().max(*time));
            (name, start)
        });
        Ok(Self {
            journals: journals.collect(),
            resumed_journals,
            resumed: HashMap::new(),
            positions: BTreeMap::new(),
            checkpoint: Checkpoint {
                new_since: host_now.before(FILE_CLOCK_LAG),
                ..Checkpoint::default()
            },
            seen,
            paths: sources.files.into_iter().collect(),
            view,
            tail,
            offsets,
            started,
        })
    }

    /// Limits the past to the complete lines after a checkpoint.
    pub(super) fn resume(&mut self, checkpoint: &Checkpoint, past: &mut Sources, summary: &mut LogSummary) {
        self.offsets = self.tail.offsets();
        self.resumed = unread_files(checkpoint, &past.files, &mut summary.omissions);
        self.resumed
            .retain(|name, _| self.offsets.contains_key(name) || !self.paths.contains(Path::new(name)));
        past.files = self.resumed.keys().map(PathBuf::from).collect();
        past.files
            .sort_by_cached_key(|path| path.metadata().and_then(|info| info.modified()).ok());
    }

    fn was_sent(&self, source: &str, row: &Row) -> bool {
        self.resumed_journals
            .get(source)
            .is_some_and(|start| row.time < Some(*start))
    }

    /// Records the tail's positions, and keeps the last ones of the files that it has left.
    fn update_positions(&mut self) {
        self.positions.values_mut().for_each(|known| known.is_rotated = true);
        let mut newest = HashMap::new();
        for position in self.view.tail_positions(&self.tail) {
            let key = (position.source, position.generation);
            newest.insert(position.name.clone(), key);
            self.positions.insert(
                key,
                FilePosition {
                    is_rotated: true,
                    ..position.into()
                },
            );
        }
        let mut excess = self
            .positions
            .len()
            .saturating_sub(newest.len() + MAX_ROTATED_POSITIONS);
        self.positions.retain(|key, known| {
            known.is_rotated = newest.get(&known.path) != Some(key) || !self.paths.contains(Path::new(&known.path));
            let is_dropped = known.is_rotated && excess > 0;
            excess -= usize::from(is_dropped);
            !is_dropped
        });
    }

    /// Sends the position after the entries so far, if the query wants it.
    pub(super) fn send_checkpoint(&mut self, query: &LogQuery, sink: &mut dyn Sink) -> Result<(), Error> {
        if !query.has_checkpoints {
            return Ok(());
        }
        self.update_positions();
        let on_host = |time: &Timestamp| Timestamp(time.0.saturating_add(query.clock_offset));
        self.checkpoint = Checkpoint {
            files: self.positions.values().cloned().collect(),
            // A newer file may not have been found yet.
            new_since: self
                .checkpoint
                .new_since
                .max(crate::serve::now().before(2 * DEFAULT_SCAN_INTERVAL)),
            journals: self
                .journals
                .iter()
                .map(|(name, time)| (name.clone(), on_host(time)))
                .collect(),
        };
        Ok(sink.send(Message::Checkpoint(Box::new(self.checkpoint.clone())))?)
    }

    /// Returns the current problems of the logs and filters.
    fn problems(&self) -> HashMap<String, NoticeKind> {
        let filters = self.view.filter_problems().into_iter();
        let mut all = HashMap::from_iter(filters.map(|problem| (problem.message, NoticeKind::Warning)));
        for source in &self.view.snapshot().sources {
            let texts = source.omissions.iter().chain(&source.ended);
            all.extend(texts.map(|text| (format!("{}: {text}", source.name), NoticeKind::Omission)));
            let warnings = source.warnings.iter();
            all.extend(warnings.map(|text| (format!("{}: {text}", source.name), NoticeKind::Warning)));
        }
        all
    }

    /// Returns whether a row was written before the start, and after the checkpoint of a resumed query.
    pub(super) fn is_past(&self, source: &str, row: &Row) -> bool {
        if self.was_sent(source, row) || self.resumed.get(source).is_some_and(|start| row.offset < *start) {
            return false;
        }
        match self.offsets.get(source) {
            Some(offset) => row.offset < *offset,
            None => !source.starts_with(JOURNAL) || row.time < Some(self.tail.since()),
        }
    }

    /// Returns whether a path is that of a followed log, or of a rotated copy. The view follows those itself.
    fn is_followed(&self, path: &Path) -> bool {
        let text = path.to_string_lossy();
        self.paths.iter().any(|known| {
            let known = known.to_string_lossy();
            // A number before the extension, as in `app-2.log`, may be that of another log.
            text == known || text.starts_with(&*known) && is_rotation_of(&text, &known)
        })
    }

    fn add_new_files(&mut self, query: &LogQuery) {
        let paths = Sources::find(query, None, &mut LogSummary::default()).files;
        for (path, info) in self.seen.update(&paths, Instant::now()) {
            // An old log that a process has just opened is not news.
            let is_old = query.paths.is_empty() && info.created().is_ok_and(|time| time < self.started);
            if !is_old && !self.is_followed(&path) && self.view.add_path(&path).is_ok() {
                self.paths.insert(path);
            }
        }
    }

    /// Frees the disk space of deleted files. A scan finds a path again if it returns.
    fn close_deleted(&mut self) {
        self.view.close_obsolete(CLOSE_TIMEOUT);
        let open: HashSet<String> = names(&self.view).into_values().collect();
        self.paths.retain(|path| open.contains(&*path.to_string_lossy()));
    }

    /// Returns only on an error.
    pub(super) fn run(mut self, query: &LogQuery, sink: &mut dyn Sink) -> Result<(), Error> {
        let limit = query
            .max_rate
            .map_or(usize::MAX, |rate| rate.div_ceil(READS_PER_SECOND));
        let (interval, mut scanned) = (
            if query.paths.is_empty() {
                DEFAULT_SCAN_INTERVAL
            } else {
                SCAN_INTERVAL
            },
            Instant::now(),
        );
        let (mut reported, mut confirmed, mut has_unconfirmed) = (self.problems(), Instant::now(), false);
        let mut drained: Option<Instant> = None;
        loop {
            if scanned.elapsed() > interval {
                // While sending was blocked, a file may have grown and been deleted.
                if drained.is_some_and(|at| at.elapsed() < CLOSE_TIMEOUT / 2) {
                    self.close_deleted();
                }
                self.add_new_files(query);
                scanned = Instant::now();
            }
            let (mut joiner, mut rows, mut newest) = (EntryJoiner::default(), Vec::new(), Newest::new(limit));
            let (skipped, has_more) = self.tail.read(MAX_BATCH_LINES, |_, row| rows.extend(joiner.push(&row)));
            drained = (!has_more).then(Instant::now).or(drained);
            rows.extend(joiner.finish());
            let names = if rows.is_empty() {
                HashMap::new()
            } else {
                // The lines may be from a service that has just started.
                qd_watch::read_all_service_secrets();
                names(&self.view)
            };
            let name = |rows: &EntryRows| names.get(&rows.first().pos.source).map_or("", String::as_str);
            let parse = |rows: EntryRows| parse_entry(&self.view, &rows, name(&rows), query.has_fields);
            rows.retain(|entry| !self.was_sent(name(entry), entry.first()));
            has_unconfirmed |= !rows.is_empty();
            for entry in rows {
                if let Some((next, time)) = self.journals.get_mut(name(&entry)).zip(entry.first().time) {
                    *next = time.after(Duration::from_nanos(1)).max(*next);
                }
                newest.push(entry, &parse);
            }
            if let lines @ 1.. = skipped + newest.dropped {
                sink.send(Message::Skipped { lines })?;
            }
            for entry in newest.into_entries(&parse) {
                sink.send(Message::Entry(Box::new(entry)))?;
            }
            if query.has_checkpoints {
                self.update_positions();
                has_unconfirmed |= self.positions.values().ne(&self.checkpoint.files);
            }
            if confirmed.elapsed() >= CHECKPOINT_INTERVAL {
                if std::mem::take(&mut has_unconfirmed) {
                    self.send_checkpoint(query, sink)?;
                }
                let problems = self.problems();
                for (text, kind) in problems.iter().filter(|(text, _)| !reported.contains_key(*text)) {
                    sink.send(Message::notice(*kind, text))?;
                }
                (reported, confirmed) = (problems, Instant::now());
            }
            sink.flush()?;
            if !has_more || query.max_rate.is_some() {
                std::thread::sleep(Duration::from_secs(1) / READS_PER_SECOND as u32);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_new_once_and_is_forgotten_when_scans_no_longer_find_it() {
        let (mut seen, start) = (SeenFiles::default(), Instant::now());
        let paths = [std::env::current_exe().unwrap()];
        assert_eq!(seen.update(&paths, start).len(), 1);
        seen.update(&[], start + SCAN_INTERVAL);
        assert!(seen.update(&paths, start + 2 * SEEN_RETENTION).is_empty());
        seen.update(&[], start + 3 * SEEN_RETENTION);
        assert!(seen.0.is_empty());
    }
}
