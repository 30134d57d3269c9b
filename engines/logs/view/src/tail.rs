//! The lines that are added to a view's logs, each once and whatever its filters show.

use std::collections::HashMap;

use qd_core::Timestamp;

use crate::error::Result;
use crate::index::BLOCK;
use crate::row::{LineNumber, Pos, Row};
use crate::source::{Kind, Source};
use crate::view::View;

/// Bytes of a log that may wait; of more, the older ones are passed over.
const BACKLOG: u64 = 16 << 20;

/// Follows the ends of a view's files and programs. Sources that are records already are left out.
pub struct Tail {
    view: View,
    since: Timestamp,
    /// By source: its generation, and the byte before which all lines are done with.
    done: HashMap<u32, (u32, u64)>,
}

impl Tail {
    /// Begins at the present end of each log; `now` is that moment. A log that comes later is read from its beginning. Programs
    /// and packed files begin with their past, so of these only lines whose time is not before `now` count.
    pub fn new(view: View, now: Timestamp) -> Tail {
        let end = |source: &std::sync::Arc<Source>| (source.id, (source.index().generation, source.index().len));
        let done = view.shared().sources().iter().map(end).collect();
        Tail {
            view,
            since: now.before(std::time::Duration::from_secs(1)),
            done,
        }
    }

    /// Gives `each` at most `most` new whole lines of every log, with the log's name. Answers about how many were passed over
    /// because more than 16 MiB waited, and whether there may be more.
    pub fn read(&mut self, most: usize, mut each: impl FnMut(&str, Row)) -> (u64, bool) {
        let (mut passed, mut more) = (0, false);
        let sources = self.view.shared().sources();
        self.done.retain(|id, _| sources.iter().any(|s| s.id == *id));
        for source in sources.iter() {
            // A log that cannot be read now is told of by the view itself.
            more |= self.read_one(source, most, &mut passed, &mut each).unwrap_or(false);
        }
        (passed, more)
    }

    fn read_one(
        &mut self,
        source: &Source,
        mut most: usize,
        passed: &mut u64,
        each: &mut impl FnMut(&str, Row),
    ) -> Result<bool> {
        let Kind::File(store) = &source.kind else {
            return Ok(false);
        };
        let (index, has_past) = (source.index(), store.load().spill.is_some());
        let (generation, done) = self.done.entry(source.id).or_default();
        if *generation != index.generation {
            (*generation, *done) = (index.generation, 0);
        }
        if *done >= index.len {
            return Ok(false);
        }
        if index.len - *done > BACKLOG {
            let to = index.len - BACKLOG / 2;
            *passed += u64::from(!has_past) * (to - *done) / (index.len / index.lines.max(1)).max(1);
            *done = to;
        }
        for block in *done / BLOCK..index.blocks {
            let lines = self.view.shared().lines(source, &index, block)?;
            for (n, line) in lines.list.iter().enumerate() {
                let offset = lines.offset + u64::from(line.start);
                let (end, time) = (offset + u64::from(line.len), source.moment(line.time));
                if offset < *done {
                    continue;
                }
                // A line that reaches the end of what was read has no newline yet.
                if end >= lines.upto || most == 0 {
                    return Ok(most == 0);
                }
                *done = end + 1;
                if has_past && time.is_some_and(|t| t < self.since) {
                    continue;
                }
                most -= 1;
                let pos = Pos {
                    source: source.id,
                    generation: index.generation,
                    block,
                    line: n as u32,
                };
                let number = index
                    .lines_before(block)
                    .map_or(LineNumber::Unknown, |before| LineNumber::At(before + n as u64 + 1));
                if let Some(row) = Row::new(source, &lines, pos, number) {
                    each(&source.name, row);
                }
            }
        }
        Ok(false)
    }
}
