//! Sends the entries that are added to logs, and those of new files that a query's paths match.

use std::{
    collections::{HashMap, HashSet},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use qd_core::Timestamp;
use qd_logs_view::{Options, Row, Tail, View};

use super::{
    Error, Filters, JOURNAL, Sink, correcting,
    entries::{Joiner, Newest, RawEntry},
    is_compressed, names, open,
    sources::Sources,
};
use crate::protocol::{LogQuery, LogSummary, Message};

const READS_PER_SECOND: usize = 4;
/// The most lines that are read from one log before the others get their turn.
const MAX_BATCH_LINES: usize = 10_000;
/// How often new files are looked for. Finding the usual logs reads the descriptors of all processes.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);
const DEFAULT_SCAN_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Follower {
    view: View,
    tail: Tail,
    /// The offset in each plain file up to which lines are of the past.
    offsets: HashMap<String, u64>,
    /// The paths that are followed, and the device and inode of every file that has been seen.
    paths: HashSet<PathBuf>,
    seen: HashSet<(u64, u64)>,
    started: SystemTime,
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
            correcting(View::new(Options::default())?, query),
            SystemTime::now() - Duration::from_secs(1),
        );
        let mut sources = all.clone();
        sources.files.retain(|path| !is_compressed(&path.to_string_lossy()));
        let journal_start = query
            .now
            .before(Duration::from_secs(5))
            .0
            .saturating_add(query.clock_offset);
        open(&view, &sources, Timestamp(journal_start), &mut Vec::new());
        filters.apply(&view, query)?;
        let mut tail = Tail::new(view.clone(), query.now).filtered();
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
                .push(format!("cannot follow {}: it is compressed or UTF-16", source.name));
        }
        let identities = all.files.iter().filter_map(|path| path.metadata().ok());
        Ok(Self {
            seen: identities.map(|info| (info.dev(), info.ino())).collect(),
            paths: sources.files.into_iter().collect(),
            view,
            tail,
            offsets,
            started,
        })
    }

    /// Returns whether a row was written before the start.
    pub(super) fn is_past(&self, source: &str, row: &Row) -> bool {
        match self.offsets.get(source) {
            Some(offset) => row.offset < *offset,
            None => !source.starts_with(JOURNAL) || row.time < Some(self.tail.since()),
        }
    }

    /// Returns whether a path is that of a followed log, or of a rotated copy. The view follows those itself.
    fn is_followed(&self, path: &Path) -> bool {
        let text = path.to_string_lossy();
        let is_suffix = |rest: &str| {
            rest.is_empty() || rest == ".old" || rest.starts_with(['.', '-']) && rest[1..].starts_with(char::is_numeric)
        };
        is_compressed(&text)
            || self
                .paths
                .iter()
                .any(|known| text.strip_prefix(&*known.to_string_lossy()).is_some_and(is_suffix))
    }

    fn add_new_files(&mut self, query: &LogQuery) {
        for path in Sources::find(query, None, &mut LogSummary::default()).files {
            let Ok(info) = path.metadata() else { continue };
            // An old log that a process has just opened is not news.
            let is_old = query.paths.is_empty() && info.created().is_ok_and(|time| time < self.started);
            if self.seen.insert((info.dev(), info.ino()))
                && !is_old
                && !self.is_followed(&path)
                && self.view.add_path(&path).is_ok()
            {
                self.paths.insert(path);
            }
        }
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
        loop {
            if scanned.elapsed() > interval {
                self.add_new_files(query);
                scanned = Instant::now();
            }
            let (mut joiner, mut rows, mut newest) = (Joiner::default(), Vec::new(), Newest::new(limit));
            let (skipped, has_more) = self.tail.read(MAX_BATCH_LINES, |_, row| rows.extend(joiner.push(&row)));
            rows.extend(joiner.finish());
            let names = if rows.is_empty() {
                HashMap::new()
            } else {
                names(&self.view)
            };
            let parse = |entry: RawEntry| {
                let source = names.get(&entry.source()).map_or("", String::as_str);
                entry.parse(source, query.has_fields)
            };
            rows.into_iter().for_each(|entry| newest.push(entry, &parse));
            if let lines @ 1.. = skipped + newest.dropped {
                sink.send(Message::Skipped { lines })?;
            }
            for entry in newest.into_entries(&parse) {
                sink.send(Message::Entry(Box::new(entry)))?;
            }
            sink.flush()?;
            if !has_more || query.max_rate.is_some() {
                std::thread::sleep(Duration::from_secs(1) / READS_PER_SECOND as u32);
            }
        }
    }
}
