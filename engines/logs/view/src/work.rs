//! The threads behind a view: two that index and evaluate filters, one that watches for growth and for new files.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use qd_logs_entry::Result;

use crate::block::Lines;
use crate::filter::{FilterSet, Matcher};
use crate::index::{CHUNK_BLOCKS, Chunk, Index};
use crate::mask::{ChunkMask, Mask, Neighbours};
use crate::shared::Shared;
use crate::source::{Claim, Source};

/// The number of indexing and filtering threads.
const THREADS: usize = 2;
/// The interval between checks for growth while sources grow.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The least pause between those checks for each source, so that they use a few percent of a core with any number.
const POLL_PAUSE_PER_SOURCE: Duration = Duration::from_micros(200);
/// During a long check, such as the first one of a large directory, indexing starts at this interval.
const WAKE_INTERVAL: Duration = Duration::from_millis(100);

enum Job {
    Index(Arc<Source>, Claim),
    Filter(Arc<Source>, usize, Arc<Chunk>, Arc<Index>),
}

/// Where to look for a chunk that needs filtering.
#[derive(Clone, Copy)]
enum Scope {
    NearScreen,
    /// The tail, and the chunks below the last one that was started. This is fast, but may miss some.
    Remaining,
    All,
}

/// Starts the threads; they end when the view does.
pub(crate) fn start(view: &Arc<Shared>) -> std::io::Result<()> {
    let spawn = |name: &str, run: fn(&Arc<Shared>)| {
        let view = Arc::clone(view);
        let thread = std::thread::Builder::new().name(name.to_owned());
        thread.spawn(move || run(&view)).map(drop)
    };
    spawn("logs-index", |view| worker(view))?;
    spawn("logs-follow", follow)?;
    // Further workers only make it faster, and a query or a search needs a thread too.
    let workers = if qd_os::tasks::shortage().is_some() { 1 } else { THREADS };
    for _ in 1..workers {
        let _refused = spawn("logs-index", |view| worker(view));
    }
    Ok(())
}

fn worker(view: &Shared) {
    while !view.scheduler.is_stopped() {
        let seen = view.scheduler.work_version();
        match next(view) {
            Some(job) => run(view, job),
            None => {
                view.publish();
                view.scheduler.wait_for_work(seen);
            }
        }
    }
}

fn run(view: &Shared, job: Job) {
    match job {
        Job::Index(source, claim) => {
            if source.run(&claim, &|| view.scheduler.is_stopped()) {
                view.progressed();
            }
            if source.open_chunks() == 0 {
                view.progressed();
                view.scheduler.wake_workers();
            }
        }
        Job::Filter(source, chunk, of, index) => {
            let done = filter_chunk(view, &source, chunk, &of, &index);
            view.scheduler.release(source.id, chunk);
            // The other worker may have passed over this chunk meanwhile.
            if source.index().revision != index.revision {
                view.refilter(source.id);
            }
            if done {
                view.changed_soon();
            }
        }
    }
}

fn next(view: &Shared) -> Option<Job> {
    if view.scheduler.is_deferred() {
        return None;
    }
    let sources = view.sources.all();
    let claim = if view.is_tail_only() {
        Source::claim_in_tail
    } else {
        Source::claim
    };
    // The tails of all sources before the middles of any.
    for source in sources.iter().filter(|s| s.index().known == 0) {
        if let Some(claim) = claim(source) {
            return Some(Job::Index(Arc::clone(source), claim));
        }
    }
    if let Some(job) = next_filter(view, Scope::NearScreen) {
        return Some(job);
    }
    for source in sources.iter() {
        if let Some(claim) = claim(source) {
            return Some(Job::Index(Arc::clone(source), claim));
        }
    }
    // Growth, eviction and extractors replace chunks at any time, so a worker checks all of them before it rests.
    next_filter(view, Scope::Remaining).or_else(|| next_filter(view, Scope::All))
}

/// Picks a chunk that needs filtering.
fn next_filter(view: &Shared, scope: Scope) -> Option<Job> {
    let set = view.filters.set();
    let search = view.filters.search();
    let preview = view.filters.preview();
    if set.filters.is_empty() && set.level.is_none() && search.is_none() && preview.is_none() {
        return None;
    }
    let versions = view.filters.versions();
    let focus = view.scheduler.focus();
    for source in view.sources.all().iter() {
        let index = Arc::clone(&source.index());
        let count = index.chunks.len();
        let wanted = |chunk: usize| {
            let of = index.chunks.get(chunk)?.as_ref()?;
            let known = |matcher: &Matcher| matcher.masks.get(source.id, chunk, of).is_some();
            let all = set.matchers().all(|matcher| known(matcher))
                && search.as_ref().is_none_or(|matcher| known(matcher))
                && (set.open() || set.masks.get(source.id, chunk, of).is_some())
                && preview
                    .as_ref()
                    .is_none_or(|p| known(&p.matcher) && p.set.masks.get(source.id, chunk, of).is_some());
            (!all && view.scheduler.claim(source.id, chunk)).then(|| Arc::clone(of))
        };
        let pick = |chunk| wanted(chunk).map(|of| (chunk, of));
        let found = match scope {
            Scope::NearScreen => focus.filter(|(id, _)| *id == source.id).and_then(|(_, block)| {
                let at = (block / CHUNK_BLOCKS) as usize;
                [at, at + 1, at.saturating_sub(1)].into_iter().find_map(pick)
            }),
            Scope::Remaining => {
                let from = view.scheduler.hint(source.id, versions, count);
                let found = count.checked_sub(1).into_iter().chain((0..from).rev()).find_map(pick);
                found.inspect(|(chunk, _)| {
                    view.scheduler
                        .set_hint(&view.sources, source.id, versions, count, (chunk + 1).min(from))
                })
            }
            Scope::All => (0..count).rev().find_map(pick),
        };
        if let Some((chunk, of)) = found {
            return Some(Job::Filter(Arc::clone(source), chunk, of, index));
        }
    }
    None
}

/// Evaluates all matchers over one chunk. Returns false if it was abandoned.
fn filter_chunk(view: &Shared, source: &Source, chunk: usize, of: &Arc<Chunk>, index: &Index) -> bool {
    let set = view.filters.set();
    let search = view.filters.search();
    let preview = view.filters.preview();
    let unknown = |matcher: &&Arc<Matcher>| matcher.masks.get(source.id, chunk, of).is_none();
    let mut open: Vec<&Arc<Matcher>> = set.matchers().chain(search.iter()).filter(unknown).collect();
    let for_preview = open.is_empty();
    open.extend(preview.as_ref().map(|p| &p.matcher).filter(unknown));
    // Abandon stale work. A keystroke ends a preview, but not the work on the other filters.
    let (epoch, shown) = (set.epoch, preview.as_ref().map_or(0, |p| p.matcher.id));
    let is_stale = || {
        let (now, _, previewed) = view.filters.versions();
        view.scheduler.is_stopped() || now != epoch || (for_preview && previewed != shown)
    };
    match evaluate_chunk(&is_stale, source, chunk, of, index, &open) {
        Ok(Some(found)) => {
            for (matcher, blocks) in open.iter().zip(found.masks) {
                matcher.masks.put(
                    source.id,
                    chunk,
                    Arc::new(ChunkMask::new(of, blocks, Arc::clone(&found.heads))),
                );
            }
        }
        Ok(None) => return false,
        Err(error) => {
            source.fail(error.to_string());
            let none = || vec![Mask::None; of.blocks.len()];
            for matcher in &open {
                matcher
                    .masks
                    .put(source.id, chunk, Arc::new(ChunkMask::new(of, none(), Arc::default())));
            }
        }
    }
    if !set.open() {
        combine_chunk(&set, source, chunk, of);
    }
    if let Some(preview) = &preview {
        combine_chunk(&preview.set, source, chunk, of);
    }
    true
}

/// Combines the masks of a set over one chunk, all of which must be known.
pub(crate) fn combine_chunk(set: &FilterSet, source: &Source, chunk: usize, of: &Arc<Chunk>) {
    let blocks = of.blocks.iter().enumerate().map(|(n, block)| {
        set.combine(block.lines as usize, &mut |matcher| {
            let known = matcher.masks.get(source.id, chunk, of);
            known
                .and_then(|known| known.blocks.get(n).cloned())
                .unwrap_or(Mask::None)
        })
    });
    let known = Vec::from_iter(
        set.enabled_matchers()
            .filter_map(|matcher| matcher.masks.get(source.id, chunk, of)),
    );
    let heads = (0..of.blocks.len()).map(|n| known.iter().find_map(|mask| mask.heads.get(n)?.clone()));
    let mask = ChunkMask::new(of, blocks.collect(), heads.collect());
    set.masks.put(source.id, chunk, Arc::new(mask));
}

/// The result of several matchers for one chunk.
struct ChunkMatches {
    /// The mask of each block, for each matcher.
    masks: Vec<Vec<Mask>>,
    /// The lines that start an entry, for each block that was read.
    heads: Arc<[Option<Mask>]>,
}

fn evaluate_chunk(
    is_stale: &dyn Fn() -> bool,
    source: &Source,
    chunk: usize,
    of: &Arc<Chunk>,
    index: &Index,
    matchers: &[&Arc<Matcher>],
) -> Result<Option<ChunkMatches>> {
    let mut heads = Vec::with_capacity(of.blocks.len());
    let mut found: Vec<Vec<Mask>> = vec![Vec::with_capacity(of.blocks.len()); matchers.len()];
    // This block and its neighbours, as far as they were read.
    let mut near: Vec<(u64, Lines)> = Vec::new();
    for (n, block) in of.blocks.iter().enumerate() {
        let number = chunk as u64 * CHUNK_BLOCKS + n as u64;
        let answers: Vec<Option<Mask>> = matchers
            .iter()
            .map(|matcher| matcher.by_summary(source, block))
            .collect();
        near.retain(|(at, _)| *at + 1 >= number);
        if answers.iter().any(Option::is_none) {
            let whole = matchers.iter().any(|matcher| matcher.needs_around());
            let before = whole && block.continues && number > 0;
            let after = whole && reaches(index, number);
            for (at, wanted) in [(number.wrapping_sub(1), before), (number, true), (number + 1, after)] {
                if wanted && !near.iter().any(|(known, _)| *known == at) {
                    near.push((at, source.load(index, at)?));
                }
            }
        }
        let read = |at: u64| near.iter().find(|(known, _)| *known == at).map(|(_, lines)| lines);
        let around = Neighbours {
            before: number.checked_sub(1).and_then(read),
            after: read(number + 1),
        };
        heads.push(read(number).map(|lines| resize_mask(crate::mask::heads(lines), lines, block.lines)));
        for ((matcher, answer), list) in matchers.iter().zip(answers).zip(&mut found) {
            list.push(match (answer, read(number)) {
                (Some(mask), _) => mask,
                (None, Some(lines)) => resize_mask(matcher.by_lines(source, lines, around), lines, block.lines),
                (None, None) => Mask::None,
            });
        }
        if is_stale() {
            return Ok(None);
        }
    }
    Ok(Some(ChunkMatches {
        masks: found,
        heads: heads.into(),
    }))
}

/// Whether the last entry of a block may extend into the next block.
pub(crate) fn reaches(index: &Index, block: u64) -> bool {
    block + 1 < index.blocks
        && index
            .block(block + 1)
            .is_none_or(|next| next.continues && next.lines > 0)
}

/// Resizes a mask to the indexed line count, since the file may have grown after indexing.
fn resize_mask(mask: Mask, lines: &Lines, known: u32) -> Mask {
    if lines.list.len() == known as usize {
        return mask;
    }
    let bits = (0..known as usize).fold(vec![0u64; (known as usize).div_ceil(64)], |mut bits, n| {
        bits[n / 64] |= u64::from(n < lines.list.len() && mask.get(n)) << (n % 64);
        bits
    });
    Mask::from_bits(bits, known as usize)
}

/// Watches for growth and publishes new records of live sources.
fn follow(view: &Arc<Shared>) {
    while !view.scheduler.is_stopped() {
        let changed = {
            let _polling = view.polling.lock();
            poll_sources(view)
        };
        let least_pause = POLL_PAUSE_PER_SOURCE * view.sources.all().len() as u32;
        view.scheduler
            .wait_for_growth(if changed { BUSY_POLL_INTERVAL } else { view.options.poll }.max(least_pause));
    }
}

/// Checks once for growth, rotation and new files, and returns whether there was any.
/// The caller holds the poll lock.
pub(crate) fn poll_sources(view: &Arc<Shared>) -> bool {
    let (sources, mut changed, mut woken) = (view.sources.all(), false, Instant::now());
    for source in sources.iter().take_while(|_| !view.scheduler.is_stopped()) {
        if !view.is_responding(source) {
            continue;
        }
        let before = source.index().revision;
        changed |= source.grow();
        if source.index().revision != before {
            view.forget(source.id);
        }
        let truncated = source.truncated.lock().take();
        if let Some(before) = truncated {
            view.follow_truncation(source, &before);
        }
        if source.rotated.load(Ordering::Relaxed) && !source.is_replaced.swap(true, Ordering::Relaxed) {
            view.follow_rotation(source);
            changed = true;
        }
        // A command orders its sources itself, before it reads them.
        changed |= !view.is_for_queries && !view.is_for_following && view.put_in_order(source);
        changed |= view.apply_retention(source);
        if changed && woken.elapsed() >= WAKE_INTERVAL {
            view.scheduler.wake_workers();
            woken = Instant::now();
        }
    }
    drop(sources);
    changed |= view.polling.poll_hung_mounts();
    changed |= view.poll_directories();
    changed |= view.poll_rotations();
    if changed {
        view.scheduler.wake_workers();
        view.changed();
    } else {
        view.publish_if_due();
    }
    changed
}
