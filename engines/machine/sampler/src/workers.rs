//! A bounded pool of threads for reads that may never return.

use std::{
    collections::{HashSet, VecDeque},
    hash::Hash,
    mem,
    sync::{Arc, LazyLock},
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// A job that has run this long no longer holds up the queue: another thread is started.
const SLOW_JOB: Duration = Duration::from_millis(20);
/// A job that has run this long is not waited for.
const HUNG_JOB: Duration = Duration::from_millis(500);
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
const STACK_SIZE: usize = 512 * 1024;

/// Whether idle threads exit at once, which leaves the last tasks to other pools and to the user's commands.
static ARE_TASKS_SCARCE: LazyLock<bool> = LazyLock::new(|| qd_os::tasks::shortage().is_some());

type Job<R> = Box<dyn FnOnce() -> R + Send>;

struct State<K, R> {
    queue: VecDeque<(K, Job<R>)>,
    running: Vec<(K, Instant)>,
    results: Vec<(K, R)>,
    threads: usize,
    /// Whether the system has refused the last thread.
    was_refused: bool,
    is_closed: bool,
}

struct Shared<K, R> {
    state: Mutex<State<K, R>>,
    job_queued: Condvar,
    queue_drained: Condvar,
}

/// Runs at most one job per key, normally on a single thread. Threads are never joined, so a hung one blocks nothing.
pub(crate) struct Workers<K, R> {
    name: &'static str,
    max_threads: usize,
    has_inline_fallback: bool,
    /// The keys of the jobs whose results have not been collected.
    pending: HashSet<K>,
    shared: Arc<Shared<K, R>>,
}

impl<K: Copy + Eq + Hash + Send + 'static, R: Send + 'static> Workers<K, R> {
    pub(crate) fn new(name: &'static str, max_threads: usize) -> Self {
        let state = State {
            queue: VecDeque::new(),
            running: Vec::new(),
            results: Vec::new(),
            threads: 0,
            was_refused: false,
            is_closed: false,
        };
        let shared = Shared {
            state: Mutex::new(state),
            job_queued: Condvar::new(),
            queue_drained: Condvar::new(),
        };
        Self {
            name,
            max_threads,
            has_inline_fallback: false,
            pending: HashSet::new(),
            shared: Arc::new(shared),
        }
    }

    /// Lets [`Self::wait`] run the jobs itself when the pool gets no thread at all. For jobs that rarely hang.
    pub(crate) fn with_inline_fallback(mut self) -> Self {
        self.has_inline_fallback = true;
        self
    }

    /// Queues a job, which starts at the next [`Self::wait`]. Returns false if its key has one, or the queue is full.
    pub(crate) fn submit(&mut self, key: K, job: impl FnOnce() -> R + Send + 'static) -> bool {
        const MAX_PENDING: usize = 32_768;
        let is_accepted = self.pending.len() < MAX_PENDING && self.pending.insert(key);
        if is_accepted {
            self.shared.state.lock().queue.push_back((key, Box::new(job)));
        }
        is_accepted
    }

    /// Starts the queued jobs, and waits until all that do not hang have finished or the deadline has passed.
    pub(crate) fn wait(&self, deadline: Instant) {
        let mut state = self.shared.state.lock();
        loop {
            let now = Instant::now();
            let newest_job = state.running.iter().map(|(_, start)| now.duration_since(*start)).min();
            let has_free_thread = state.threads > state.running.len();
            let mut can_progress = newest_job.is_some_and(|age| age < HUNG_JOB);
            if !state.queue.is_empty() {
                if has_free_thread {
                    self.shared.job_queued.notify_one();
                    can_progress = true;
                } else if newest_job.is_none_or(|age| age >= SLOW_JOB) && state.threads < self.max_threads {
                    let shared = Arc::clone(&self.shared);
                    let builder = thread::Builder::new().name(self.name.to_owned()).stack_size(STACK_SIZE);
                    state.was_refused = builder.spawn(move || work(&shared)).is_err();
                    if !state.was_refused {
                        state.threads += 1;
                        can_progress = true;
                    } else if self.has_inline_fallback && state.threads == 0 {
                        return run_inline(&mut state);
                    }
                }
            }
            if !can_progress || now >= deadline {
                return;
            }
            self.shared
                .queue_drained
                .wait_until(&mut state, deadline.min(now + SLOW_JOB));
        }
    }

    /// Returns the results that have arrived.
    pub(crate) fn collect(&mut self) -> Vec<(K, R)> {
        let results = mem::take(&mut self.shared.state.lock().results);
        for (key, _) in &results {
            self.pending.remove(key);
        }
        results
    }

    /// Returns how long the job of this key has been running.
    pub(crate) fn running_for(&self, key: K) -> Option<Duration> {
        let state = self.shared.state.lock();
        state.running.iter().find(|job| job.0 == key).map(|job| job.1.elapsed())
    }

    /// Returns whether jobs cannot start because every thread hangs.
    pub(crate) fn is_exhausted(&self) -> bool {
        let state = self.shared.state.lock();
        let hung = state.running.iter().filter(|job| job.1.elapsed() >= HUNG_JOB);
        !state.queue.is_empty() && hung.count() >= self.max_threads
    }

    /// Returns whether jobs cannot start because the system refuses threads.
    pub(crate) fn lacks_threads(&self) -> bool {
        let state = self.shared.state.lock();
        state.was_refused && !state.queue.is_empty()
    }
}

fn run_inline<K, R>(state: &mut State<K, R>) {
    let results = state.queue.drain(..).map(|(key, job)| (key, job()));
    state.results.extend(results);
}

impl<K, R> Drop for Workers<K, R> {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.is_closed = true;
        state.queue.clear();
        self.shared.job_queued.notify_all();
    }
}

fn work<K: Copy + Eq, R>(shared: &Shared<K, R>) {
    let mut state = shared.state.lock();
    while !state.is_closed {
        if let Some((key, job)) = state.queue.pop_front() {
            state.running.push((key, Instant::now()));
            let result = MutexGuard::unlocked(&mut state, job);
            state.running.retain(|job| job.0 != key);
            state.results.push((key, result));
            continue;
        }
        shared.queue_drained.notify_all();
        let has_other_free_thread = state.threads > state.running.len() + 1;
        if has_other_free_thread
            || *ARE_TASKS_SCARCE
            || (shared.job_queued.wait_for(&mut state, IDLE_TIMEOUT).timed_out() && state.queue.is_empty())
        {
            break;
        }
    }
    state.threads -= 1;
}
