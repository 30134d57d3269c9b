//! Reads entries on all cores.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use qd_logs_entry::{Entry, Error, Result};

use super::Scope;
use crate::segment::{FilteredBlock, Segment};
use crate::view::View;

/// The maximum number of threads of a query.
const MAX_THREADS: usize = 64;
/// The number of segments for each thread, so that the threads finish at about the same time.
const SEGMENTS_PER_THREAD: u64 = 8;
/// The stack of a query's thread, for VRL conditions.
const STACK_BYTES: usize = 16 << 20;

/// The work of one thread. It receives the index of a segment with each of its blocks, and then with none.
type Worker<'a> = Box<dyn FnMut(usize, Option<&FilteredBlock<'_>>) -> Result<()> + Send + 'a>;

/// The parts of the entries that a query uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    Everything,
    /// Neither the time nor the level, which take most of the time to read.
    FieldsOnly,
}

/// A receiver of one segment's entries.
pub(crate) trait SegmentSink: Send {
    fn add(&mut self, entry: &Entry<'_>) -> Result<()>;

    /// Runs after the last entry.
    fn finish(&mut self) -> Result<()>;
}

/// Keeps the states of different threads out of the same cache line.
#[repr(align(128))]
struct Padded<S>(S);

/// Returns the number of threads that [`View::fold_entries`] may use.
pub fn query_threads() -> usize {
    std::thread::available_parallelism().map_or(1, |count| count.get().min(MAX_THREADS))
}

fn count_blocks(segments: &[Segment]) -> u64 {
    segments
        .iter()
        .map(|segment| segment.blocks.end - segment.blocks.start)
        .sum()
}

impl View {
    /// Reads the entries on all cores, in no particular order. Each thread passes its entries to `add`, with a state
    /// from `new` and whether the entry passes the filters. Returns the states, of which there is at least one.
    pub fn fold_entries<S: Send>(
        &self,
        scope: Scope,
        cancelled: &dyn Fn() -> bool,
        new: impl Fn() -> S,
        add: impl Fn(&mut S, &Entry<'_>, bool) + Sync,
    ) -> Result<Vec<S>> {
        self.fold(scope, Detail::Everything, cancelled, new, add)
    }

    pub(crate) fn fold<S: Send>(
        &self,
        scope: Scope,
        detail: Detail,
        cancelled: &dyn Fn() -> bool,
        new: impl Fn() -> S,
        add: impl Fn(&mut S, &Entry<'_>, bool) + Sync,
    ) -> Result<Vec<S>> {
        let (segments, add) = (self.parallel_segments(cancelled)?, &add);
        let mut states = Vec::from_iter((0..segments.len().clamp(1, query_threads())).map(|_| Padded(new())));
        let workers = states.iter_mut().map(|state| -> Worker<'_> {
            Box::new(move |_, block| {
                if let Some(block) = block {
                    block.each_entry(scope, &mut |entry, is_match| {
                        add(&mut state.0, entry, is_match);
                        true
                    });
                }
                Ok(())
            })
        });
        self.run_parallel(segments, detail, cancelled, workers.collect())?;
        Ok(states.into_iter().map(|state| state.0).collect())
    }

    /// Passes the filtered entries of each segment to a sink of its own. Returns the sinks source by source, in file
    /// order.
    pub(crate) fn fold_segments<S: SegmentSink>(
        &self,
        detail: Detail,
        cancelled: &dyn Fn() -> bool,
        new: impl Fn() -> S,
    ) -> Result<Vec<S>> {
        let segments = self.parallel_segments(cancelled)?;
        let sinks = Vec::from_iter(segments.iter().map(|_| Padded(Mutex::new(new()))));
        let workers = (0..segments.len().min(query_threads())).map(|_| -> Worker<'_> {
            Box::new(|segment, block| {
                let (mut sink, mut result) = (sinks[segment].0.lock(), Ok(()));
                let Some(block) = block else { return sink.finish() };
                block.each_entry(Scope::Matching, &mut |entry, _| {
                    sink.add(entry).map_err(|error| result = Err(error)).is_ok()
                });
                result
            })
        });
        self.run_parallel(segments, detail, cancelled, workers.collect())?;
        Ok(sinks.into_iter().map(|sink| sink.0.into_inner()).collect())
    }

    fn parallel_segments(&self, cancelled: &dyn Fn() -> bool) -> Result<Vec<Segment>> {
        if self.segments(cancelled)?.iter().any(Segment::needs_index) {
            self.build_index(cancelled)?;
        }
        let segments = self.segments(cancelled)?;
        let length = count_blocks(&segments).div_ceil(query_threads() as u64 * SEGMENTS_PER_THREAD);
        Ok(segments.into_iter().flat_map(|segment| segment.split(length)).collect())
    }

    /// Runs each worker on a thread, and the last on this one.
    fn run_parallel(
        &self,
        mut segments: Vec<Segment>,
        detail: Detail,
        cancelled: &dyn Fn() -> bool,
        mut workers: Vec<Worker<'_>>,
    ) -> Result<()> {
        let (filters, progress) = (
            self.shared().filters.set(),
            self.start_progress(count_blocks(&segments)),
        );
        if detail == Detail::FieldsOnly && !filters.reads_time_or_level() {
            segments.iter_mut().for_each(Segment::skim);
        }
        let queue = Mutex::new(segments.iter_mut().enumerate());
        let (is_stopped, failure) = (AtomicBool::new(false), Mutex::new(None));
        let work = |mut worker: Worker<'_>, cancelled: &dyn Fn() -> bool| {
            let read = |(index, segment): (usize, &mut Segment)| {
                segment.run(&filters, &mut |block| {
                    if cancelled() || is_stopped.load(Ordering::Relaxed) {
                        return Err(Error::Cancelled);
                    }
                    progress.done.fetch_add(1, Ordering::Relaxed);
                    worker(index, Some(block)).map(|()| true)
                })?;
                worker(index, None)
            };
            if let Err(error) = std::iter::from_fn(|| queue.lock().next()).try_for_each(read) {
                failure.lock().get_or_insert(error);
                is_stopped.store(true, Ordering::Relaxed);
            }
        };
        std::thread::scope(|threads| {
            let own = workers.pop();
            for worker in workers {
                let builder = std::thread::Builder::new().name("logs-query".to_owned());
                // If a thread cannot be started, the others read its share.
                let _ = builder
                    .stack_size(STACK_BYTES)
                    .spawn_scoped(threads, || work(worker, &|| false));
            }
            own.into_iter().for_each(|worker| work(worker, cancelled));
        });
        self.finish_segments(&segments);
        failure.into_inner().map_or(Ok(()), Err)
    }
}
