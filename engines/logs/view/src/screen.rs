//! Rows around a position, navigation by line, time, fraction or step, and filter editing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use qd_core::{Severity, Timestamp};
use qd_logs_entry::Result;
use qd_logs_entry::internal::NONE;

use crate::filter::{Condition, FilterEntry, FilterKind, FilterSet, MAX_FILTERS, Matcher, Preview, SavedFilters};
use crate::index::CHUNK_BLOCKS;
use crate::observed::FilterProblem;
use crate::row::{LineNumber, Pos, Row, Screen, SharedPredicate};
use crate::shared::Shared;
use crate::view::View;
use crate::walk::{Budget, Origin, Stream, Walk};

/// The number of blocks that one call may evaluate or scan before it returns a partial result.
const BLOCK_BUDGET: u32 = 24;
/// The time limit for those blocks. The first block is always evaluated.
const TIME_BUDGET: Duration = Duration::from_micros(500);
/// The maximum number of rows before, and after, an anchor.
pub const MAX_ROWS: usize = 4096;

/// The point around which rows are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Anchor {
    /// The start of the view.
    Start,
    /// The end of the view.
    End,
    /// A line.
    At(Pos),
    /// The first line at or after a timestamp.
    Time(Timestamp),
}

impl Anchor {
    pub(crate) fn place(self) -> Origin {
        match self {
            Anchor::Start => Origin::Start,
            Anchor::End => Origin::End,
            Anchor::At(pos) => Origin::At(pos),
            Anchor::Time(at) => Origin::Key(at.0),
        }
    }
}

/// Returns the row at a stream's cursor.
pub(crate) fn row(
    view: &Shared,
    stream: &mut Stream,
    numbers: &mut Option<(u32, u64, LineNumber)>,
) -> Result<Option<Row>> {
    let Some((pos, lines)) = stream.pos().zip(stream.lines(view)?) else {
        return Ok(None);
    };
    let (block, n) = (pos.block, pos.line);
    // The first line number is computed once per block.
    let first = match numbers {
        Some((source, b, first)) if *source == pos.source && *b == block => *first,
        _ => {
            let first = match stream.index.lines_before(block) {
                Some(before) => LineNumber::At(before + 1),
                None => match stream.index.lines_after(block) {
                    Some(after) => LineNumber::FromEnd(after + lines.list.len() as u64),
                    None => LineNumber::Unknown,
                },
            };
            *numbers = Some((pos.source, block, first));
            first
        }
    };
    let number = match first {
        LineNumber::At(first) => LineNumber::At(first + u64::from(n)),
        LineNumber::FromEnd(last) => LineNumber::FromEnd(last.saturating_sub(n.into())),
        LineNumber::Unknown => LineNumber::Unknown,
    };
    Ok(Row::new(&stream.source, &lines, pos, number))
}

fn too_many() -> crate::Error {
    crate::Error::Filter(format!("too many filters: the limit is {MAX_FILTERS} per view"))
}

impl View {
    /// Returns the comparisons that the enabled filters could not make so far. Show them beside any result.
    pub fn filter_problems(&self) -> Vec<FilterProblem> {
        self.shared()
            .filters
            .set()
            .enabled_matchers()
            .filter_map(|matcher| matcher.problem())
            .collect()
    }

    /// Returns up to `before` rows before the anchor and `after` rows from it onwards. A screenful takes well under a
    /// millisecond if its blocks are cached, and otherwise reads one 64 KiB block per source.
    pub fn rows(&self, at: Anchor, before: usize, after: usize) -> Result<Screen> {
        self.gather(at.place(), before.min(MAX_ROWS), after.min(MAX_ROWS), BLOCK_BUDGET)
    }

    pub(crate) fn gather(&self, place: Origin, before: usize, after: usize, budget: u32) -> Result<Screen> {
        let mut walk = Walk::with(self.shared(), Budget::with_deadline(budget, TIME_BUDGET));
        let places = walk.places(place)?;
        let mut screen = Screen::default();
        let mut numbers = None;
        walk.seek_backward(&places)?;
        while screen.rows.len() < before {
            let Some(n) = walk.best(false) else { break };
            screen
                .rows
                .extend(row(self.shared(), &mut walk.streams[n], &mut numbers)?);
            walk.advance(n, false)?;
        }
        screen.at_start = walk.best(false).is_none() && !walk.budget.spent();
        screen.rows.reverse();
        screen.at = screen.rows.len();
        walk.seek_forward(&places)?;
        while screen.rows.len() < screen.at + after {
            let Some(n) = walk.best(true) else { break };
            screen
                .rows
                .extend(row(self.shared(), &mut walk.streams[n], &mut numbers)?);
            walk.advance(n, true)?;
        }
        screen.at_end = walk.best(true).is_none() && !walk.budget.spent();
        screen.pending = walk.budget.spent();
        Ok(screen)
    }

    /// Returns the position `by` rows from another, clamped to the first or last row.
    pub fn step(&self, from: Pos, by: i64) -> Result<Option<Pos>> {
        let mut left = by.unsigned_abs();
        let mut at = Origin::At(from);
        let mut found = None;
        loop {
            let take = left.min(MAX_ROWS as u64 - 1) as usize;
            let screen = match by < 0 {
                true => self.gather(at, take, 1, BLOCK_BUDGET * 8)?,
                false => self.gather(at, 0, take + 1, BLOCK_BUDGET * 8)?,
            };
            let next = if by < 0 {
                screen.rows.first()
            } else {
                screen.rows.last()
            };
            let Some(next) = next.map(|row| row.pos) else {
                return Ok(found);
            };
            let ended = if by < 0 { screen.at_start } else { screen.at_end };
            found = Some(next);
            left -= take as u64;
            if left == 0 || ended || screen.pending {
                return Ok(found);
            }
            at = Origin::At(next);
        }
    }

    /// Returns the position of the first row.
    pub fn start(&self) -> Result<Option<Pos>> {
        Ok(self.rows(Anchor::Start, 0, 1)?.rows.first().map(|row| row.pos))
    }

    /// Returns the position of the last row.
    pub fn end(&self) -> Result<Option<Pos>> {
        Ok(self.rows(Anchor::End, 1, 0)?.rows.last().map(|row| row.pos))
    }

    /// Returns the first row at or after a timestamp.
    pub fn at_time(&self, at: Timestamp) -> Result<Option<Pos>> {
        let screen = self.rows(Anchor::Time(at), 1, 1)?;
        Ok(screen.rows.last().map(|row| row.pos))
    }

    /// Returns the row at a fraction (0 to 1) of the view: by bytes for a single source, which needs no index, and by
    /// indexed lines for several.
    pub fn at_share(&self, share: f64) -> Result<Option<Pos>> {
        let share = share.clamp(0.0, 1.0);
        let sources = self.shared().sources.all();
        if share >= 1.0 {
            return self.end();
        }
        self.index_all();
        if let [source] = sources.as_slice() {
            let index = source.index();
            let span = index.blocks.saturating_sub(index.first_block);
            let pos = Pos {
                source: source.id,
                generation: index.generation,
                block: index.first_block + (share * span as f64) as u64,
                line: 0,
            };
            let screen = self.rows(Anchor::At(pos), 1, 1)?;
            return Ok(screen.rows.get(screen.at).or(screen.rows.last()).map(|row| row.pos));
        }
        let total = self.snapshot().rows;
        self.at_row((share * total as f64) as u64)
    }

    /// Returns a source's line by number (from 1), ignoring filters. Clamps to the last indexed line.
    pub fn at_line(&self, source: u32, number: u64) -> Result<Option<Pos>> {
        self.index_all();
        let source = self.shared().sources.get(source)?;
        let index = source.index();
        let pos = |(block, line)| Pos {
            source: source.id,
            generation: index.generation,
            block,
            line,
        };
        let last = || index.lines.checked_sub(1).and_then(|n| index.find_line(n));
        Ok(index.find_line(number.saturating_sub(1)).or_else(last).map(pos))
    }

    /// Returns a filtered row by number (from 0). Returns `None` past the end, or until everything before the row is
    /// indexed and filtered.
    pub fn at_row(&self, number: u64) -> Result<Option<Pos>> {
        let mut walk = Walk::new(self.shared(), BLOCK_BUDGET);
        if walk.streams.len() == 1 {
            return self.single_row(&walk.streams[0], number);
        }
        // Binary search for the smallest key with enough rows up to it.
        let (mut low, mut high) = (i64::MIN, i64::MAX);
        while low < high {
            let middle = ((i128::from(low) + i128::from(high)) >> 1) as i64;
            match self.rows_up_to(&mut walk, middle)? {
                Some(count) if count <= number => low = middle + 1,
                Some(_) => high = middle,
                None => return Ok(None),
            }
        }
        let before = if low == i64::MIN {
            Some(0)
        } else {
            self.rows_up_to(&mut walk, low - 1)?
        };
        let Some(before) = before else { return Ok(None) };
        let screen = self.gather(
            Origin::Key(low),
            0,
            ((number - before) as usize + 1).min(MAX_ROWS),
            BLOCK_BUDGET,
        )?;
        Ok(screen.rows.get((number - before) as usize).map(|row| row.pos))
    }

    fn single_row(&self, stream: &Stream, number: u64) -> Result<Option<Pos>> {
        let set = self.shared().filters.set();
        let mut left = number;
        for (n, chunk) in stream.index.chunks.iter().enumerate() {
            let Some(of) = chunk else { return Ok(None) };
            let known = set.masks.get(stream.source.id, n, of);
            let count = if set.open() {
                of.lines
            } else {
                match &known {
                    Some(known) => known.count,
                    None => return Ok(None),
                }
            };
            if left >= count {
                left -= count;
                continue;
            }
            for (k, block) in of.blocks.iter().enumerate() {
                let mask = known.as_ref().and_then(|m| m.blocks.get(k)).filter(|_| !set.open());
                let here = mask.map_or(u64::from(block.lines), |m| m.count(u64::from(block.lines)));
                if left >= here {
                    left -= here;
                    continue;
                }
                let line = match mask {
                    Some(mask) => (0..block.lines as usize).filter(|l| mask.get(*l)).nth(left as usize),
                    None => Some(left as usize),
                };
                return Ok(line.map(|line| Pos {
                    source: stream.source.id,
                    generation: stream.index.generation,
                    block: n as u64 * CHUNK_BLOCKS + k as u64,
                    line: line as u32,
                }));
            }
        }
        Ok(None)
    }

    /// Counts the filtered rows with at most this key. Returns `None` if that is not known yet.
    fn rows_up_to(&self, walk: &mut Walk<'_>, key: i64) -> Result<Option<u64>> {
        let mut total = 0;
        for stream in &mut walk.streams {
            let place = stream.bound(self.shared(), key, true)?;
            let Some(count) = self.passing_before(stream, place)? else {
                return Ok(None);
            };
            total += count;
        }
        Ok(Some(total))
    }

    /// Counts a source's filtered lines before a position.
    fn passing_before(&self, stream: &Stream, (block, line): (u64, usize)) -> Result<Option<u64>> {
        let set = self.shared().filters.set();
        let index = &stream.index;
        let last = (block / CHUNK_BLOCKS) as usize;
        let mut total = 0;
        for (n, chunk) in index.chunks.iter().enumerate().take(last + 1) {
            let Some(of) = chunk else { return Ok(None) };
            let known = set.masks.get(stream.source.id, n, of);
            if !set.open() && known.is_none() {
                return Ok(None);
            }
            if n < last {
                total += known.filter(|_| !set.open()).map_or(of.lines, |m| m.count);
                continue;
            }
            let within = (block % CHUNK_BLOCKS) as usize;
            for (k, b) in of.blocks.iter().enumerate().take(within + 1) {
                let mask = known.as_ref().and_then(|m| m.blocks.get(k)).filter(|_| !set.open());
                total += match (k < within, mask) {
                    (true, Some(mask)) => mask.count(u64::from(b.lines)),
                    (true, None) => u64::from(b.lines),
                    (false, Some(mask)) => (0..line).filter(|l| mask.get(*l)).count() as u64,
                    (false, None) => line as u64,
                };
            }
        }
        Ok(Some(total))
    }

    /// Returns a position's row number (from 0) among the filtered rows, or `None` while earlier rows are unknown.
    pub fn row_of(&self, pos: Pos) -> Result<Option<u64>> {
        let mut walk = Walk::new(self.shared(), BLOCK_BUDGET);
        let places = walk.places(Origin::At(pos))?;
        let mut total = 0;
        for (stream, place) in walk.streams.iter().zip(places) {
            match self.passing_before(stream, place)? {
                Some(count) => total += count,
                None => return Ok(None),
            }
        }
        Ok(Some(total))
    }

    /// Adds a filter labelled `text` and returns its ID. A disabled filter is only counted. [`crate::language`]
    /// compiles a predicate from the shared filter language.
    pub fn add_filter(&self, kind: FilterKind, text: &str, predicate: SharedPredicate, enabled: bool) -> Result<u32> {
        let shared = self.shared();
        let mut edit = shared.edit.lock();
        let set = shared.filters.set();
        if set.filters.len() >= MAX_FILTERS {
            return Err(too_many());
        }
        let id = edit.allocate_filter_id();
        let matcher = Arc::new(Matcher::predicate(id, text.to_owned(), predicate, (i64::MIN, i64::MAX)));
        let mut filters = set.filters.clone();
        filters.push(FilterEntry { matcher, kind, enabled });
        shared.replace_set(FilterSet {
            filters,
            level: set.level.clone(),
            ..FilterSet::default()
        });
        Ok(id)
    }

    /// Adds a filter in the shared language.
    pub fn filter(&self, kind: FilterKind, text: &str, now: &qd_core::TimeContext) -> Result<u32> {
        self.add_filter(kind, text, crate::filter::language(text, now)?, true)
    }

    /// Starts counting matches for a filter that is being typed ([`crate::Snapshot::preview`]) and returns its ID. The
    /// next call, or any filter change, ends the preview.
    pub fn preview(&self, kind: FilterKind, text: &str, predicate: SharedPredicate) -> u32 {
        self.index_all();
        let shared = self.shared();
        let mut edit = shared.edit.lock();
        let id = edit.allocate_filter_id();
        let set = shared.filters.set();
        let matcher = Arc::new(Matcher::predicate(id, text.to_owned(), predicate, (i64::MIN, i64::MAX)));
        let mut filters = set.filters.clone();
        filters.push(FilterEntry {
            matcher: Arc::clone(&matcher),
            kind,
            enabled: true,
        });
        let set = FilterSet {
            filters,
            level: set.level.clone(),
            ..FilterSet::default()
        };
        shared.set_preview(Some(Preview {
            matcher,
            kind,
            set: Arc::new(set),
        }));
        id
    }

    /// Ends the preview, if there is one.
    pub fn end_preview(&self) {
        self.shared().set_preview(None);
    }

    /// Turns the preview into a filter, keeping its results. Returns false if that preview has ended.
    pub fn take_preview(&self, id: u32) -> Result<bool> {
        let shared = self.shared();
        let _guard = shared.edit.lock();
        let Some(preview) = shared.filters.preview().filter(|p| p.matcher.id == id) else {
            return Ok(false);
        };
        if preview.set.filters.len() > MAX_FILTERS {
            return Err(too_many());
        }
        shared.replace_set(FilterSet {
            filters: preview.set.filters.clone(),
            level: preview.set.level.clone(),
            masks: Arc::clone(&preview.set.masks),
            ..FilterSet::default()
        });
        Ok(true)
    }

    /// Saves the current filters and minimum level for [`View::restore_filters`].
    pub fn save_filters(&self) -> SavedFilters {
        let invalidations = self.shared().filters.invalidations();
        let set = self.shared().filters.set();
        SavedFilters {
            filters: set.filters.clone(),
            level: set.level.clone(),
            invalidations,
        }
    }

    /// Restores saved filters and minimum level. Their cached results are reused, unless a source was truncated or had
    /// its clock adjusted in the meantime.
    pub fn restore_filters(&self, saved: &SavedFilters) {
        let shared = self.shared();
        let _guard = shared.edit.lock();
        let mut saved = saved.clone();
        if saved.invalidations != shared.filters.invalidations() {
            for filter in &mut saved.filters {
                filter.matcher = Arc::new(filter.matcher.without_cache());
            }
            if let Some((_, matcher)) = &mut saved.level {
                *matcher = Arc::new(matcher.without_cache());
            }
        }
        shared.replace_set(FilterSet {
            filters: saved.filters,
            level: saved.level,
            ..FilterSet::default()
        });
    }

    /// Switches a filter on or off.
    pub fn enable_filter(&self, id: u32, enabled: bool) -> Result<()> {
        self.edit_filters(id, |filters, at| filters[at].enabled = enabled)
    }

    /// Removes a filter.
    pub fn remove_filter(&self, id: u32) -> Result<()> {
        self.edit_filters(id, |filters, at| {
            filters.remove(at);
        })
    }

    fn edit_filters(&self, id: u32, edit: impl FnOnce(&mut Vec<FilterEntry>, usize)) -> Result<()> {
        let shared = self.shared();
        let _guard = shared.edit.lock();
        let set = shared.filters.set();
        let mut filters = set.filters.clone();
        let at = filters
            .iter()
            .position(|f| f.matcher.id == id)
            .ok_or(crate::Error::NoSuch("filter"))?;
        edit(&mut filters, at);
        shared.replace_set(FilterSet {
            filters,
            level: set.level.clone(),
            ..FilterSet::default()
        });
        Ok(())
    }

    /// Shows only entries of at least this level; those without one count as informational.
    pub fn set_level(&self, least: Option<Severity>) {
        let shared = self.shared();
        let mut edit = shared.edit.lock();
        let set = shared.filters.set();
        let level = least.filter(|least| *least > Severity::Trace).map(|least| {
            let id = edit.allocate_filter_id();
            let matcher = Matcher::new(id, least.name().to_owned(), Condition::Level(least as u8));
            (least, Arc::new(matcher))
        });
        shared.replace_set(FilterSet {
            filters: set.filters.clone(),
            level,
            ..FilterSet::default()
        });
    }

    /// Returns the timestamp at a position, with the source's clock offset applied.
    pub fn time_of(&self, pos: Pos) -> Result<Option<Timestamp>> {
        let source = self.shared().sources.get(pos.source)?;
        let index = source.index();
        if index.generation != pos.generation {
            return Ok(None);
        }
        let lines = self.shared().lines(&source, &index, pos.block)?;
        let time = lines.list.get(pos.line as usize).map_or(NONE, |line| line.time);
        let clock = source.clock.load(Ordering::Relaxed);
        Ok((time != NONE).then(|| Timestamp(time.saturating_add(clock))))
    }
}
