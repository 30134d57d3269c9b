//! Limits the cost of a log that the pane opened by itself.
//!
//! A culprit's log may be huge or flooding, and the machine is already in trouble. Until a user turns to the pane, it then
//! shows a copy of the last lines instead of indexing and recording the files.

use std::{
    collections::BTreeMap,
    io::Cursor,
    time::{Duration, Instant},
};

use qd_core::Timestamp;
use qd_kit::now;
use qd_logs_view::{Anchor, Snapshot, is_location};

use super::{Context, Fallible, LogView, sources};

const MAX_BYTES: u64 = 256 << 20;
const MAX_BYTES_PER_SECOND: f64 = 128.0 * 1024.0;
const RATE_INTERVAL: Duration = Duration::from_secs(1);
const EXCERPT_LINES: usize = 200;

#[derive(Default)]
pub(super) struct ExcerptState {
    /// When the shown excerpt was taken. `None` while the files themselves are shown.
    pub(super) taken: Option<Timestamp>,
    is_attended: bool,
    /// The lengths of the sources by ID, and when they were read.
    lengths: Option<(Instant, BTreeMap<u32, u64>)>,
}

impl ExcerptState {
    fn is_costly(&mut self, snapshot: &Snapshot) -> bool {
        // A source has no length until it has been opened.
        let opened = snapshot.sources.iter().filter(|source| source.len > 0);
        let lengths: BTreeMap<_, _> = opened.map(|source| (source.id, source.len)).collect();
        if !snapshot.indexed && lengths.values().sum::<u64>() > MAX_BYTES {
            return true;
        }
        if matches!(&self.lengths, Some((time, old)) if !old.is_empty() && time.elapsed() < RATE_INTERVAL) {
            return false;
        }
        let Some((time, old)) = self.lengths.replace((Instant::now(), lengths.clone())) else {
            return false;
        };
        let growth = (old.iter()).filter_map(|(id, old)| lengths.get(id)?.checked_sub(*old));
        growth.sum::<u64>() as f64 > MAX_BYTES_PER_SECOND * time.elapsed().as_secs_f64()
    }
}

impl LogView {
    /// Switches between a culprit's files and their excerpt.
    pub(super) fn limit_unattended_log(&mut self, cx: &mut Context) -> Fallible {
        let is_unattended = self.shows_unattended_culprit(cx);
        if self.excerpt.taken.is_some() {
            // If the files cannot be opened again, the excerpt stays with its label until the next visit.
            let was_attended = std::mem::replace(&mut self.excerpt.is_attended, !is_unattended);
            return if is_unattended || was_attended {
                Ok(())
            } else {
                self.reopen(cx)
            };
        }
        // A program's output starts with its history, which cannot be told from a flood.
        if !is_unattended || self.locations.iter().any(|location| is_location(location)) {
            self.excerpt.lengths = None;
            return Ok(());
        }
        let snapshot = self.snapshot();
        if !self.excerpt.is_costly(&snapshot) {
            return Ok(());
        }
        let rows = self.logs.rows(Anchor::End, EXCERPT_LINES, 0)?.rows;
        if rows.is_empty() {
            return Ok(());
        }
        let text = Vec::from_iter(rows.iter().map(|row| row.text())).join("\n") + "\n";
        let name = Vec::from_iter(snapshot.sources.iter().map(|source| source.name.as_str())).join(", ");
        let (logs, feeds) = sources::open_all(&[], &self.options, &self.runtime)?;
        logs.add_reader(&name, Box::new(Cursor::new(text)))?;
        let replaced = self.replace_logs(logs, feeds, cx);
        self.publisher.stop();
        self.excerpt.taken = Some(now().at);
        replaced
    }
}
