//! Steps through the merged entries in either direction, including those that the filters hide. It needs no index.

use std::sync::Arc;

use qd_logs_entry::{Error, Result};

use crate::block::BLOCK;
use crate::entry_rows::EntryRows;
use crate::index::Index;
use crate::row::{LineNumber, Pos, Row};
use crate::select::Selection;
use crate::shared::Shared;
use crate::source::{Kind, Source};
use crate::split::{MAX_LINE, Split};
use crate::walk::{Origin, Stream, Walk};

/// Returns the entry that consists of these rows.
pub(crate) fn join(mut rows: impl Iterator<Item = Row>) -> Option<EntryRows> {
    let mut entry = EntryRows::new(rows.next()?);
    for row in rows {
        entry.push(&row);
    }
    Some(entry)
}

/// Returns the number of lines before a block. Without an index it reads them, but does not parse them.
pub(crate) fn count_lines_before(source: &Source, index: &Index, block: u64) -> Result<u64> {
    let store = match (index.lines_before(block), &source.kind) {
        (None, Kind::File(store)) => store.load_full(),
        (known, _) => return Ok(known.unwrap_or(0)),
    };
    let count = |n| Split::read(&store, n * BLOCK..(n + 1) * BLOCK, index.len).map(|split| split.lines.len() as u64);
    (0..block)
        .map(count)
        .sum::<std::io::Result<u64>>()
        .map_err(|error| Error::Io {
            path: store.path.clone(),
            error,
        })
}

/// Records a cut line in a source that has no index to count them.
pub(crate) fn report_cut(source: &Source) {
    source.fail(format!(
        "a line is longer than {} and was cut",
        qd_core::Bytes(MAX_LINE as u64)
    ));
}

/// The point in one source at which a tail starts.
pub(crate) struct TailStart {
    pub source: u32,
    pub generation: u32,
    /// The block and line of the tail's first row, or those after the source's last row.
    pub position: (u64, usize),
    /// The same in bytes.
    pub offset: u64,
}

pub(crate) struct EntryWalk<'v> {
    view: &'v Shared,
    walk: Walk<'v>,
    /// The number of each stream's next line, if lines are counted here.
    next_numbers: Vec<u64>,
    block_number: Option<(u32, u64, LineNumber)>,
}

impl<'v> EntryWalk<'v> {
    pub(crate) fn new(view: &'v Shared) -> Self {
        let mut walk = Walk::new(view, u32::MAX);
        walk.streams.iter_mut().for_each(|stream| stream.ignores_filters = true);
        EntryWalk {
            view,
            walk,
            next_numbers: Vec::new(),
            block_number: None,
        }
    }

    /// Returns the cursors, whose indexes determine where the sources end.
    pub(crate) fn streams(&mut self) -> &mut [Stream] {
        &mut self.walk.streams
    }

    fn row(&mut self, n: usize) -> Result<Option<Row>> {
        crate::screen::row(self.view, &mut self.walk.streams[n], &mut self.block_number)
    }

    /// Moves a stream back over the entry that ends at its row, and returns that.
    fn read_backward(&mut self, n: usize) -> Result<Option<EntryRows>> {
        let mut rows: Vec<Row> = Vec::new();
        while rows.last().is_none_or(|row| row.continues)
            && let Some(row) = self.row(n)?
        {
            rows.push(row);
            self.walk.advance(n, false)?;
        }
        Ok(join(rows.into_iter().rev()))
    }

    /// Moves a stream over the entry that starts at its row, and returns that.
    fn read_forward(&mut self, n: usize) -> Result<Option<EntryRows>> {
        let mut rows = Vec::new();
        while let Some(mut row) = self.row(n)?.filter(|row| row.continues || rows.is_empty()) {
            if let Some(number) = self.next_numbers.get_mut(n) {
                row.number = LineNumber::At(*number);
                *number += 1;
            }
            let Stream { source, index, .. } = &self.walk.streams[n];
            if row.cut && !index.complete() {
                report_cut(source);
            }
            rows.push(row);
            self.walk.advance(n, true)?;
        }
        Ok(join(rows.into_iter()))
    }

    /// Returns where the last `count` matches start in each source, with up to `before` other entries before them.
    /// Entries for which `is_new` is true are included without being counted.
    pub(crate) fn find_tail(
        &mut self,
        mut count: usize,
        before: usize,
        is_new: &dyn Fn(&Source, &Row) -> bool,
    ) -> Result<Vec<TailStart>> {
        let ends = self.walk.places(Origin::End)?;
        self.walk.seek_backward(&ends)?;
        let mut starts = Vec::from_iter(self.walk.streams.iter().map(|stream| TailStart {
            source: stream.source.id,
            generation: stream.index.generation,
            position: stream.pos().map_or((0, 0), |last| (last.block, last.line as usize + 1)),
            offset: stream.index.len,
        }));
        let (filters, mut context_left) = (self.view.filters.set(), before);
        while let Some(n) = self.walk.best(false) {
            let (rows, source) = (self.read_backward(n)?, &self.walk.streams[n].source);
            let Some(rows) = rows else {
                return Err(truncated(source));
            };
            let (first, is_match) = (
                rows.first(),
                !rows.first().continues && filters.passes(&rows, &source.name),
            );
            if is_new(source, first) {
                context_left = before;
            } else if is_match && count > 0 {
                (count, context_left) = (count - 1, before);
            } else if !is_match && context_left > 0 {
                context_left -= 1;
            } else if count == 0 {
                break;
            }
            starts[n].position = (first.pos.block, first.pos.line as usize);
            starts[n].offset = first.store_offset;
        }
        Ok(starts)
    }

    /// Moves to the first entry that a selection needs.
    pub(crate) fn seek(&mut self, selection: Selection) -> Result<()> {
        let positions = match selection.tail {
            Some(count) => {
                let starts = self.find_tail(count, selection.before, &|_, _| false)?;
                starts.iter().map(|start| start.position).collect()
            }
            None => self.walk.places(Origin::Start)?,
        };
        self.walk.seek_forward(&positions)?;
        if selection.needs_numbers {
            let number = |stream: &Stream| match stream.pos() {
                Some(pos) => {
                    Ok(count_lines_before(&stream.source, &stream.index, pos.block)? + u64::from(pos.line) + 1)
                }
                None => Ok(0),
            };
            self.next_numbers = self.walk.streams.iter().map(number).collect::<Result<_>>()?;
        }
        Ok(())
    }

    pub(crate) fn next_entry(&mut self) -> Result<Option<(Arc<Source>, EntryRows)>> {
        let Some(n) = self.walk.best(true) else { return Ok(None) };
        let source = Arc::clone(&self.walk.streams[n].source);
        let rows = self.read_forward(n)?.ok_or_else(|| truncated(&source))?;
        Ok(Some((source, rows)))
    }

    /// Returns the entry that contains a line, if the line still exists.
    pub(crate) fn entry_at(&mut self, pos: Pos) -> Result<Option<EntryRows>> {
        let Some(n) = self
            .walk
            .streams
            .iter()
            .position(|stream| stream.source.id == pos.source)
        else {
            return Ok(None);
        };
        if self.move_to(n, pos)?
            && let Some(start) = self.read_backward(n)?
            && self.move_to(n, start.first().pos)?
        {
            return self.read_forward(n);
        }
        Ok(None)
    }

    /// Moves a stream to a line, and returns whether that exists.
    fn move_to(&mut self, n: usize, pos: Pos) -> Result<bool> {
        let stream = &mut self.walk.streams[n];
        stream.forward(self.view, pos.block, pos.line as usize, &self.walk.budget)?;
        Ok(stream.pos() == Some(pos))
    }
}

fn truncated(source: &Source) -> Error {
    Error::Io {
        path: source.name.clone().into(),
        error: std::io::Error::other("file was truncated while being read"),
    }
}
