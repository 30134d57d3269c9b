//! Reads the entries of one growing source in order, without its index.
//!
//! Later lines may continue the last entry or change how it is read, so it is read again whenever the source grows.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use qd_core::Severity;
use qd_logs_entry::internal::{MAX_TRACE_BYTES, Missing, NONE, Profile, Reader};
use qd_logs_entry::{Error, Result};

use crate::block::{BLOCK, Lines};
use crate::entry_rows::EntryRows;
use crate::entry_walk::{TailStart, count_lines_before, join, report_cut};
use crate::index::Index;
use crate::row::{LineNumber, Pos, Row};
use crate::source::{Kind, Source};
use crate::store::Store;

/// The time without growth after which the last entry counts as complete.
const ENTRY_TIMEOUT: Duration = Duration::from_millis(200);
/// The same for an error or an entry of several lines, and for the unterminated last line of a rotated file.
const TRACE_TIMEOUT: Duration = Duration::from_millis(1500);
/// The longest wait for an entry that keeps growing.
const MAX_ENTRY_WAIT: Duration = Duration::from_secs(5);

/// The state of reading at the start of a block.
#[derive(Clone, Default)]
struct Checkpoint {
    block: u64,
    /// Absent until it is needed, and after the format has changed.
    reader: Option<Reader>,
    lines_before: Option<u64>,
}

/// Returns the offset after a row, counting one byte for its line end.
fn row_end(row: &Row) -> u64 {
    row.store_offset + u64::from(row.store_len) + 1
}

fn entry_end(rows: &EntryRows) -> u64 {
    rows.rows().last().map_or(0, row_end)
}

pub(super) struct Cursor {
    pub source: Arc<Source>,
    store: Arc<Store>,
    pub index: Arc<Index>,
    /// The first time in the source.
    pub start_time: i64,
    /// The offset before which entries belong to the current round.
    pub round_end: u64,
    /// Whether a newer file of the same log is open.
    pub has_successor: bool,
    pub grown_at: Instant,
    pub is_closed: bool,
    /// The next block to read. Absent at the end of the data.
    next: Option<Checkpoint>,
    /// The block and the offset from which to read after growth.
    restart: (Checkpoint, u64),
    complete: VecDeque<EntryRows>,
    last: Option<EntryRows>,
    /// The end of the last entry that was taken.
    taken: u64,
    /// When the wait for the last entry began.
    waiting_since: Option<Instant>,
    /// Whether no more data is expected, so that the last line needs no line end.
    is_final: bool,
}

impl Cursor {
    /// Returns a cursor at the start of a file or stream.
    pub(super) fn new(source: &Arc<Source>, now: Instant) -> Option<Cursor> {
        let Kind::File(store) = &source.kind else { return None };
        let store = store.load_full();
        let age = super::wall_time().saturating_sub(store.modified());
        let age = Duration::from_nanos(age.try_into().unwrap_or(0)).min(TRACE_TIMEOUT);
        let start = Checkpoint {
            lines_before: Some(0),
            ..Checkpoint::default()
        };
        Some(Cursor {
            source: Arc::clone(source),
            store,
            index: source.index().clone(),
            start_time: i64::MAX,
            round_end: 0,
            has_successor: false,
            is_closed: false,
            grown_at: now.checked_sub(age).unwrap_or(now),
            next: Some(start.clone()),
            restart: (start, 0),
            complete: VecDeque::new(),
            last: None,
            taken: 0,
            waiting_since: None,
            is_final: false,
        })
    }

    /// Skips the entries before a tail.
    pub(super) fn skip_to(&mut self, start: &TailStart, needs_numbers: bool) -> Result<()> {
        // The entry before the tail may start in the previous block, and may still grow.
        let block = start.position.0.saturating_sub(1);
        let count = needs_numbers.then(|| count_lines_before(&self.source, &self.index, block));
        self.restart.0 = Checkpoint {
            block,
            reader: None,
            lines_before: count.transpose()?,
        };
        // The unterminated last line of an archive ends after its length.
        let is_at_end = start.offset == self.index.len && (self.has_successor || self.has_ended());
        self.taken = start.offset + u64::from(is_at_end && self.index.partial);
        self.rewind();
        Ok(())
    }

    fn rewind(&mut self) {
        (self.next, self.last) = (Some(self.restart.0.clone()), None);
    }

    /// Returns whether it is a stream or an archive, all of which has arrived.
    pub(super) fn has_ended(&self) -> bool {
        self.store.spill.as_ref().is_some_and(|spill| !spill.is_followed) && !self.index.is_unpacking
    }

    pub(super) fn is_truncated(&self) -> bool {
        self.source.index().generation != self.index.generation
    }

    /// Takes over the source's current length and format.
    pub(super) fn refresh(&mut self, now: Instant) {
        let old = std::mem::replace(&mut self.index, self.source.index().clone());
        let (has_grown, has_new_format) = (old.len != self.index.len, old.revision != self.index.revision);
        if has_grown {
            self.grown_at = now;
        }
        if has_new_format {
            self.restart.0.reader = None;
        }
        let is_final = self.has_ended() || self.has_successor && now - self.grown_at >= TRACE_TIMEOUT;
        if std::mem::replace(&mut self.is_final, is_final) != is_final || has_grown || has_new_format {
            self.rewind();
        }
    }

    /// Continues after a truncation at the same offset of the file's copy, which may lack entries that were read.
    pub(super) fn continue_in(&mut self, copy: Cursor) {
        let in_copy = |mut row: Row| {
            (row.pos.source, row.pos.generation) = (copy.source.id, copy.index.generation);
            row
        };
        let read = self.complete.iter().chain(&self.last);
        self.complete = read
            .filter_map(|rows| join(rows.rows().cloned().map(in_copy)))
            .collect();
        (self.source, self.store, self.index) = (copy.source, copy.store, copy.index);
        self.restart.0.reader = None;
        self.rewind();
    }

    /// Stops reading after a truncation without a copy. The entries that were read stay available.
    pub(super) fn close(&mut self) {
        if self.next.take().is_some_and(|next| next.block < self.index.blocks) {
            self.source
                .fail("file was truncated before all of it was read, and no copy was found".to_owned());
        }
        (self.is_closed, self.is_final) = (true, true);
    }

    fn io_error(&self, error: std::io::Error) -> Error {
        Error::Io {
            path: self.store.path.clone(),
            error,
        }
    }

    /// Returns a reader in its state at the start of a block.
    fn reader_at(&self, block: u64) -> Result<Reader> {
        let (profile, mut near) = (self.index.profile.clone().unwrap_or_else(Profile::plain), NONE);
        if profile.missing > Some(Missing::Nothing) {
            near = first_time(&self.source.load(&self.index, block.saturating_sub(1))?);
        }
        let mut reader = self.source.reader(&self.store, &profile, near);
        Lines::look_back(&self.store, &mut reader, block, self.index.len).map_err(|error| self.io_error(error))?;
        Ok(reader)
    }

    /// Reads until an entry is complete or the data ends. Returns false if the file has been truncated.
    pub(super) fn fill(&mut self) -> Result<bool> {
        loop {
            while self.complete.front().is_some_and(|rows| entry_end(rows) <= self.taken) {
                self.complete.pop_front();
            }
            let Some(mut start) = self.next.take_if(|_| self.complete.is_empty()) else {
                return Ok(true);
            };
            if start.block >= self.index.blocks {
                return Ok(true);
            }
            let mut reader = start.reader.take().map_or_else(|| self.reader_at(start.block), Ok)?;
            start.reader = Some(reader.clone());
            let lines = Lines::read(&self.store, &mut reader, start.block, self.index.len);
            let lines = lines.map_err(|error| self.io_error(error))?;
            if self.source.is_in_place() && (self.source.is_rewritten() || self.is_truncated()) {
                self.next = Some(start);
                return Ok(false);
            }
            self.next = Some(Checkpoint {
                block: start.block + 1,
                reader: Some(reader),
                lines_before: start.lines_before.map(|before| before + lines.list.len() as u64),
            });
            self.add_rows(&lines, start);
            // A new reader looks back one block, and reads a few bytes before that.
            self.store.release(self.restart.0.block.saturating_sub(2) * BLOCK);
        }
    }

    fn add_rows(&mut self, lines: &Lines, start: Checkpoint) {
        let (block, block_start) = (start.block, start.block * BLOCK);
        if block == 0 {
            self.start_time = first_time(lines);
        }
        if block_start >= self.restart.1 + MAX_TRACE_BYTES {
            self.complete.extend(self.last.take());
            self.restart.1 = block_start;
        }
        let skipped = lines
            .list
            .partition_point(|line| lines.store_range(line).start < self.restart.1);
        for n in skipped..lines.list.len() {
            let pos = Pos {
                source: self.source.id,
                generation: self.index.generation,
                block,
                line: n as u32,
            };
            let number = start
                .lines_before
                .map_or(LineNumber::Unknown, |before| LineNumber::At(before + n as u64 + 1));
            let Some(row) = Row::new(&self.source, lines, pos, number) else {
                break;
            };
            if row.cut {
                report_cut(&self.source);
            } else if self.index.partial && !self.is_final && row_end(&row) >= self.index.len {
                self.next = None;
                break;
            }
            if !self.last.as_mut().is_some_and(|last| last.push(&row)) {
                self.restart.1 = row.store_offset;
                self.complete.extend(self.last.replace(EntryRows::new(row)));
            }
        }
        if self.restart.1 >= block_start {
            self.restart.0 = start;
        }
    }

    /// Includes in the round all entries that have started.
    pub(super) fn start_round(&mut self) {
        self.round_end = self.index.len.max(self.complete.back().map_or(0, entry_end));
    }

    /// Returns the next entry, after [`Cursor::fill`].
    pub(super) fn peek(&self) -> Option<&EntryRows> {
        self.complete
            .front()
            .or(self.last.as_ref())
            .filter(|rows| entry_end(rows) > self.taken)
    }

    pub(super) fn is_drained(&self) -> bool {
        self.next.is_none() && self.complete.is_empty() && self.peek().is_none()
    }

    /// Returns whether to wait for more lines of the next entry.
    pub(super) fn should_wait(&mut self, now: Instant) -> bool {
        let Some(last) = self
            .last
            .as_ref()
            .filter(|_| self.complete.is_empty() && !self.is_final)
        else {
            return false;
        };
        let may_be_trace = last.first().level >= Some(Severity::Error) || last.rows().count() > 1;
        let timeout = if may_be_trace || self.index.partial {
            TRACE_TIMEOUT
        } else {
            ENTRY_TIMEOUT
        };
        now - self.grown_at < timeout && now - *self.waiting_since.get_or_insert(now) < MAX_ENTRY_WAIT
    }

    /// Removes the next entry. Returns it with the number of its rows that were taken before.
    pub(super) fn take(&mut self) -> Option<(EntryRows, usize)> {
        let rows = self.complete.pop_front().or_else(|| self.last.take())?;
        let known = rows.rows().take_while(|row| row_end(row) <= self.taken).count();
        (self.taken, self.waiting_since) = (entry_end(&rows), None);
        Some((rows, known))
    }
}

fn first_time(lines: &Lines) -> i64 {
    lines
        .list
        .iter()
        .map(|line| line.time)
        .find(|time| *time != NONE)
        .unwrap_or(NONE)
}
