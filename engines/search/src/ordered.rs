//! A parallel work queue that emits results in input order.
//!
//! Memory has two bounds. The producer blocks when too many batches are in flight, and workers stop taking batches when
//! too much finished output is waiting. The next batch in order is already being processed by then, so this cannot
//! deadlock.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// A queue from one producer of `T`s, through workers, to an in-order consumer of `D`s.
pub(crate) struct OrderedQueue<T, D> {
    room: usize,
    most_held: usize,
    state: Mutex<State<T, D>>,
    /// Signalled when work is available or the queue is closed.
    work: Condvar,
    /// Signalled when there is capacity or the queue is stopped.
    space: Condvar,
    /// Signalled when a waiting worker may be next in order.
    turn: Condvar,
}

struct State<T, D> {
    waiting: VecDeque<(u64, T)>,
    done: BTreeMap<u64, (usize, D)>,
    /// The size of all that is done and waits for its turn.
    held: usize,
    /// The number of the next batch that is handed in.
    next_in: u64,
    /// The number of the next one that comes out.
    next_out: u64,
    /// Whether a thread is emitting results.
    emitting: bool,
    /// The number of threads in `wait_for_turn`.
    waiters: usize,
    closed: bool,
    stopped: bool,
}

impl<T, D> OrderedQueue<T, D> {
    /// Creates a queue for `room` batches in flight and `most_held` bytes of waiting results.
    pub(crate) fn new(room: usize, most_held: usize) -> Self {
        let state = State {
            waiting: VecDeque::new(),
            done: BTreeMap::new(),
            held: 0,
            next_in: 0,
            next_out: 0,
            emitting: false,
            waiters: 0,
            closed: false,
            stopped: false,
        };
        OrderedQueue {
            room: room.max(1),
            most_held,
            state: Mutex::new(state),
            work: Condvar::new(),
            space: Condvar::new(),
            turn: Condvar::new(),
        }
    }

    /// Creates a closed queue that already holds all batches.
    pub(crate) fn full(batches: impl Iterator<Item = T>, most_held: usize) -> Self {
        let queue = OrderedQueue::new(usize::MAX, most_held);
        let mut state = queue.lock();
        state.waiting = (0..).zip(batches).collect();
        state.next_in = state.waiting.len() as u64;
        state.closed = true;
        drop(state);
        queue
    }

    /// Adds a batch, blocking while the queue is full. Returns false if it was stopped.
    pub(crate) fn put(&self, batch: T) -> bool {
        let room = self.room as u64;
        let state = self.lock();
        let mut state = self
            .space
            .wait_while(state, |s| !s.stopped && s.next_in - s.next_out >= room)
            .unwrap_or_else(PoisonError::into_inner);
        if state.stopped {
            return false;
        }
        let number = state.next_in;
        state.next_in += 1;
        state.waiting.push_back((number, batch));
        drop(state);
        self.work.notify_one();
        true
    }

    /// Marks the end of the input.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.work.notify_all();
    }

    /// Stops the queue and drops pending batches.
    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        state.stopped = true;
        state.waiting.clear();
        drop(state);
        self.work.notify_all();
        self.space.notify_all();
        self.turn.notify_all();
    }

    /// Waits until everything before the unfinished batch `number` has been emitted. The caller then has exclusive use
    /// of the output until it finishes the batch. Returns false if the queue was stopped.
    pub(crate) fn wait_for_turn(&self, number: u64) -> bool {
        let mut state = self.lock();
        state.waiters += 1;
        let mut state = self
            .turn
            .wait_while(state, |s| !s.stopped && (s.next_out != number || s.emitting))
            .unwrap_or_else(PoisonError::into_inner);
        state.waiters -= 1;
        !state.stopped
    }

    /// The next batch to work on, with its number; none at the end.
    pub(crate) fn take(&self) -> Option<(u64, T)> {
        let most = self.most_held;
        let state = self.lock();
        let mut state = self
            .work
            .wait_while(state, |s| {
                !s.stopped && (s.held > most || (s.waiting.is_empty() && !s.closed))
            })
            .unwrap_or_else(PoisonError::into_inner);
        state.waiting.pop_front()
    }

    /// Submits the result of batch `number`. Results that are next in order go to `emit`, on one thread at a time and
    /// without holding the lock.
    pub(crate) fn finish(&self, number: u64, size: usize, result: D, mut emit: impl FnMut(D)) {
        let mut state = self.lock();
        state.done.insert(number, (size, result));
        state.held += size;
        if state.emitting {
            return;
        }
        state.emitting = true;
        while let Some(result) = self.ready(&mut state) {
            drop(state);
            emit(result);
            state = self.lock();
        }
        state.emitting = false;
        if state.waiters > 0 {
            self.turn.notify_all();
        }
    }

    /// Takes the next result in order, if it is ready. Wakeups are expensive, so only threads that it unblocks are
    /// woken.
    fn ready(&self, state: &mut State<T, D>) -> Option<D> {
        if state.stopped {
            return None;
        }
        let (size, result) = state.done.remove(&state.next_out)?;
        if state.held > self.most_held && state.held - size <= self.most_held {
            self.work.notify_all();
        }
        if state.next_in - state.next_out >= self.room as u64 {
            self.space.notify_one();
        }
        state.held -= size;
        state.next_out += 1;
        Some(result)
    }

    fn lock(&self) -> MutexGuard<'_, State<T, D>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends numbers through `workers` threads that are slow in different ways, and returns them as they come out.
    fn through(workers: usize, room: usize, count: u64) -> Vec<u64> {
        let queue = OrderedQueue::new(room, 5);
        let out = Mutex::new(Vec::new());
        std::thread::scope(|scope| {
            for _ in 0..workers {
                scope.spawn(|| {
                    while let Some((number, value)) = queue.take() {
                        for _ in 0..(value * 7919 % 13) {
                            std::thread::yield_now();
                        }
                        queue.finish(number, 1, value, |v| out.lock().unwrap().push(v));
                    }
                });
            }
            for value in 0..count {
                assert!(queue.put(value));
            }
            queue.close();
        });
        out.into_inner().unwrap()
    }

    #[test]
    fn what_goes_in_comes_out_in_order() {
        for (workers, room) in [(1, 1), (2, 1), (4, 3), (8, 64)] {
            assert_eq!(through(workers, room, 1000), (0..1000).collect::<Vec<_>>());
        }
    }

    #[test]
    fn there_is_no_more_under_way_than_there_is_room_for() {
        let queue = OrderedQueue::new(2, 9);
        assert!(queue.put('a') && queue.put('b'));
        std::thread::scope(|scope| {
            let third = scope.spawn(|| queue.put('c'));
            let (number, _) = queue.take().unwrap();
            let (second, _) = queue.take().unwrap();
            queue.finish(second, 1, (), |()| panic!("the first is not done"));
            assert!(!third.is_finished());
            let mut emitted = 0;
            queue.finish(number, 1, (), |()| emitted += 1);
            assert_eq!(emitted, 2);
            assert!(third.join().unwrap());
        });
    }

    #[test]
    fn whoever_waits_for_its_turn_has_it_alone() {
        let queue = OrderedQueue::full(0..3, 9);
        let out = Mutex::new(Vec::new());
        let (first, second, third) = (queue.take().unwrap(), queue.take().unwrap(), queue.take().unwrap());
        std::thread::scope(|scope| {
            let turn = scope.spawn(|| {
                assert!(queue.wait_for_turn(second.0));
                out.lock().unwrap().push('b');
                queue.finish(third.0, 1, 'd', |v| out.lock().unwrap().push(v));
                out.lock().unwrap().push('c');
                queue.finish(second.0, 1, 'C', |v| out.lock().unwrap().push(v));
            });
            queue.finish(first.0, 1, 'a', |v| out.lock().unwrap().push(v));
            turn.join().unwrap();
        });
        assert_eq!(out.into_inner().unwrap(), ['a', 'b', 'c', 'C', 'd']);
        queue.stop();
        assert!(!queue.wait_for_turn(7));
    }

    #[test]
    fn a_stop_frees_everybody() {
        let queue: OrderedQueue<char, ()> = OrderedQueue::new(1, 9);
        assert!(queue.put('a'));
        std::thread::scope(|scope| {
            let blocked = scope.spawn(|| queue.put('b'));
            queue.stop();
            assert!(!blocked.join().unwrap());
        });
        assert!(queue.take().is_none());
    }
}
