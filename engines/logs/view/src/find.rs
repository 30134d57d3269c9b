//! Smart-case search patterns, and background jobs that find the next matching line.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use qd_core::Severity;
use qd_logs_entry::internal::NONE;
use qd_logs_entry::{Entry, Error, Result};
use regex::bytes::{Regex, RegexBuilder};

use crate::filter::{Condition, Matcher};
use crate::index::CHUNK_BLOCKS;
use crate::mask::{Mask, Neighbours};
use crate::row::{Pos, Predicate, SharedPredicate, Span};
use crate::screen::Anchor;
use crate::shared::Shared;
use crate::view::View;
use crate::walk::{Budget, Stream, Walk};

/// The size limit of a compiled pattern in bytes.
const PATTERN_LIMIT: usize = 4 << 20;

/// A literal or regular expression to search for, case-insensitive unless it has capitals. Matches in linear time.
#[derive(Debug, Clone)]
pub struct Pattern {
    text: String,
    regex: Regex,
}

impl Pattern {
    /// Compiles a literal pattern.
    pub fn literal(text: &str) -> Result<Pattern> {
        Pattern::new(text, &regex::escape(text))
    }

    /// Compiles a regular expression.
    pub fn regex(text: &str) -> Result<Pattern> {
        Pattern::new(text, text)
    }

    fn new(text: &str, pattern: &str) -> Result<Pattern> {
        // Classes such as `\S` and `\W` do not count as capitals.
        let mut chars = text.chars();
        let mut capitals = false;
        while let Some(c) = chars.next() {
            if c == '\\' {
                chars.next();
            } else {
                capitals |= c.is_uppercase();
            }
        }
        let build = RegexBuilder::new(pattern)
            .case_insensitive(!capitals)
            .size_limit(PATTERN_LIMIT)
            .build();
        let regex = build.map_err(|error| Error::Pattern(error.to_string()))?;
        Ok(Pattern {
            text: text.to_owned(),
            regex,
        })
    }

    /// Returns the pattern as typed.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns a filter for the entries in which any line matches, as written or without its colours and escapes.
    pub fn into_entry_filter(self) -> crate::SharedPredicate {
        Arc::new(move |entry: &Entry<'_>| {
            qd_core::Fields::search(entry, &mut |text| {
                text.split('\n').any(|line| self.regex.is_match(line.as_bytes()))
            })
        })
    }

    /// Returns up to 256 match ranges in a line, for highlighting.
    pub fn spans(&self, text: &str) -> Vec<Span> {
        self.regex
            .find_iter(text.as_bytes())
            .take(256)
            .map(|m| m.range())
            .filter(|r| !r.is_empty())
            .collect()
    }
}

impl Predicate for Pattern {
    fn matches(&self, entry: &Entry<'_>) -> bool {
        self.regex.is_match(entry.line().as_bytes())
    }

    fn rules_out(&self, text: &[u8]) -> bool {
        // Anchors mean lines, not blocks.
        !self.text.contains(['^', '$', '\\']) && !self.regex.is_match(text)
    }

    fn by_line(&self) -> bool {
        true
    }
}

/// The kind of line to jump to.
#[derive(Clone)]
pub enum Target {
    /// An entry of at least this level.
    Level(Severity),
    /// A line that the search matches.
    Hit,
    /// An entry that matches the predicate.
    Fits(SharedPredicate),
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Target::Level(level) => f.debug_tuple("Level").field(level).finish(),
            Target::Hit => f.write_str("Hit"),
            Target::Fits(_) => f.write_str("Fits(…)"),
        }
    }
}

struct Slot<T> {
    result: Mutex<Option<Result<T>>>,
    done: Condvar,
    cancelled: AtomicBool,
}

/// A background job. Completion triggers the callbacks of [`View::published`]. Dropping the job cancels it.
pub struct Job<T> {
    slot: Arc<Slot<T>>,
}

impl<T> std::fmt::Debug for Job<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Job").field("done", &self.is_done()).finish()
    }
}

impl<T> Drop for Job<T> {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl<T> Job<T> {
    /// Whether the result is ready.
    pub fn is_done(&self) -> bool {
        self.slot.result.lock().is_some()
    }

    /// Takes the result if it is ready.
    pub fn poll(&self) -> Option<Result<T>> {
        self.slot.result.lock().take()
    }

    /// Cancels the job. Unless it had already finished, its result is [`Error::Cancelled`].
    pub fn cancel(&self) {
        self.slot.cancelled.store(true, Ordering::Relaxed);
    }

    /// Blocks until the result is ready. Do not call this on the UI thread.
    pub fn wait(self) -> Result<T> {
        let mut result = self.slot.result.lock();
        loop {
            match result.take() {
                Some(result) => return result,
                None => self.slot.done.wait(&mut result),
            }
        }
    }
}

impl View {
    /// Runs a job on a new thread.
    pub(crate) fn job<T: Send + 'static>(
        &self,
        run: impl FnOnce(&Arc<Shared>, &dyn Fn() -> bool) -> Result<T> + Send + 'static,
    ) -> Result<Job<T>> {
        let slot = Arc::new(Slot {
            result: Mutex::new(None),
            done: Condvar::new(),
            cancelled: AtomicBool::new(false),
        });
        let (theirs, view) = (Arc::clone(&slot), Arc::clone(self.shared()));
        let work = move || {
            let cancelled = || theirs.cancelled.load(Ordering::Relaxed) || view.scheduler.is_stopped();
            view.finish_opening();
            let result = run(&view, &cancelled);
            *theirs.result.lock() = Some(result);
            theirs.done.notify_all();
            view.changed();
        };
        std::thread::Builder::new()
            .name("logs-job".to_owned())
            .spawn(work)
            .map_err(|error| Error::Io {
                path: "the logs without another thread".into(),
                error,
            })?;
        Ok(Job { slot })
    }

    /// Starts a search, or clears it with `None`. Workers count the matches and publish them in the snapshot.
    pub fn search(&self, pattern: Option<Pattern>) {
        let shared = self.shared();
        let matcher = pattern.map(|pattern| {
            self.index_all();
            let mut edit = shared.edit.lock();
            let id = edit.allocate_filter_id();
            let text = pattern.text().to_owned();
            Arc::new(Matcher::predicate(id, text, Arc::new(pattern), (i64::MIN, i64::MAX)))
        });
        shared.set_search(matcher);
    }

    /// Finds the next or previous line that matches `target` and passes the filters, excluding the line at `from`.
    pub fn find(&self, target: Target, from: Anchor, forward: bool) -> Result<Job<Option<Pos>>> {
        let matcher = match target {
            Target::Level(least) => Arc::new(Matcher::new(0, String::new(), Condition::Level(least as u8))),
            Target::Fits(predicate) => Arc::new(Matcher::predicate(0, String::new(), predicate, (i64::MIN, i64::MAX))),
            Target::Hit => self.shared().filters.search().ok_or(Error::NoSuch("search"))?,
        };
        let view = self.downgrade();
        self.job(move |shared, cancelled| {
            view.upgrade().ok_or(Error::Cancelled)?.wait_for_archives(cancelled)?;
            find(shared, &matcher, from, forward, cancelled)
        })
    }

    /// Blocks until the snapshot satisfies `wanted` or the timeout expires. Do not call this on the UI thread.
    pub fn wait_until(&self, at_most: Duration, wanted: impl Fn(&crate::Snapshot) -> bool) -> bool {
        let gate = Arc::new((Mutex::new(()), Condvar::new()));
        let wake = Arc::clone(&gate);
        let _guard = self.published().on_change(Arc::new(move || {
            let _held = wake.0.lock();
            wake.1.notify_all();
        }));
        let until = std::time::Instant::now() + at_most;
        loop {
            let mut held = gate.0.lock();
            if wanted(&self.snapshot()) {
                return true;
            }
            if gate.1.wait_until(&mut held, until).timed_out() {
                return wanted(&self.snapshot());
            }
        }
    }
}

/// Returns the nearest line in merged order that matches and passes the filters.
fn find(
    view: &Arc<Shared>,
    matcher: &Matcher,
    from: Anchor,
    forward: bool,
    cancelled: &dyn Fn() -> bool,
) -> Result<Option<Pos>> {
    let mut walk = Walk::new(view, u32::MAX);
    let places = walk.places(from.place())?;
    let own = match from {
        Anchor::At(pos) => walk.streams.iter().position(|s| s.source.id == pos.source),
        _ => None,
    };
    let mut best: Option<(i64, usize, Pos)> = None;
    for (n, (stream, (block, line))) in walk.streams.iter_mut().zip(places).enumerate() {
        let place = if forward {
            (block, line + usize::from(own == Some(n)))
        } else {
            (block, line)
        };
        let limit = best.map(|(key, _, _)| key);
        let Some((block, line)) = seek(view, stream, matcher, place, forward, limit, cancelled)? else {
            continue;
        };
        stream.forward(view, block, line, &Budget::new(u32::MAX))?;
        if let (Some(key), Some(pos)) = (stream.key(), stream.pos()) {
            let better = best.is_none_or(|(other, m, _)| {
                if forward {
                    (key, n) < (other, m)
                } else {
                    (key, n) > (other, m)
                }
            });
            if better {
                best = Some((key, n, pos));
            }
        }
    }
    Ok(best.map(|(_, _, pos)| pos))
}

/// Returns the nearest matching line in one source, at or after a position (before it, if not `forward`).
fn seek(
    view: &Shared,
    stream: &Stream,
    matcher: &Matcher,
    (mut block, mut line): (u64, usize),
    forward: bool,
    limit: Option<i64>,
    cancelled: &dyn Fn() -> bool,
) -> Result<Option<(u64, usize)>> {
    let (source, index) = (&stream.source, &stream.index);
    let all = Budget::new(u32::MAX);
    if !forward {
        match line.checked_sub(1) {
            Some(before) => line = before,
            None if block > index.first_block => (block, line) = (block - 1, usize::MAX),
            None => return Ok(None),
        }
    }
    loop {
        if block >= index.blocks || block < index.first_block {
            return Ok(None);
        }
        if cancelled() {
            return Err(Error::Cancelled);
        }
        if let (Some(limit), Some(known)) = (limit, index.block(block)) {
            let (low, high) = (
                known.min.saturating_add(source.offset()),
                known.max.saturating_add(source.offset()),
            );
            let beyond = if forward { low > limit } else { high < limit };
            if known.max != NONE && known.sorted && beyond {
                return Ok(None);
            }
        }
        let mask = matcher_mask(view, stream, matcher, block)?;
        if mask != Mask::None
            && let Some(passing) = view.mask(source, index, block, &all)?
        {
            let lines = view.lines(source, index, block)?.list.len();
            let both = mask.and(&passing, lines);
            let found = match forward {
                true => both.next(line, lines),
                false if lines > 0 => both.back(line.min(lines - 1)),
                false => None,
            };
            if let Some(found) = found {
                return Ok(Some((block, found)));
            }
        }
        let next = view.skip(source, index, block, forward);
        if !forward && next >= block {
            return Ok(None);
        }
        block = next;
        line = if forward { 0 } else { usize::MAX };
    }
}

/// Returns a matcher's mask for a block: from the cache, from the block's summary, or by evaluation.
fn matcher_mask(view: &Shared, stream: &Stream, matcher: &Matcher, block: u64) -> Result<Mask> {
    let (source, index) = (&stream.source, &stream.index);
    let chunk = (block / CHUNK_BLOCKS) as usize;
    if let Some(of) = index.chunks.get(chunk).and_then(Option::as_ref) {
        if let Some(known) = matcher.masks.get(source.id, chunk, of) {
            return Ok(known
                .blocks
                .get((block % CHUNK_BLOCKS) as usize)
                .cloned()
                .unwrap_or(Mask::None));
        }
        if let Some(mask) = index
            .block(block)
            .and_then(|summary| matcher.by_summary(source, summary))
        {
            return Ok(mask);
        }
    }
    if !matcher.needs_around() {
        let lines = view.lines(source, index, block)?;
        return Ok(matcher.by_lines(source, &lines, Neighbours::default()));
    }
    Ok(match view.neighbourhood(source, index, block)? {
        [before, Some(lines), after] => {
            let around = Neighbours {
                before: before.as_deref(),
                after: after.as_deref(),
            };
            matcher.by_lines(source, &lines, around)
        }
        _ => Mask::None,
    })
}
