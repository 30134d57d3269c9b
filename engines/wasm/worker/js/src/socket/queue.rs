//! The bounds of a Worker's WebSocket buffers, and the queue of frames that wait for the host.
//!
//! These buffers do not count towards the isolate's memory limit: a slow peer loses its connection, and cannot cause a
//! restart for the others.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use qd_worker_model::Body;

/// A connection that has this much queued cannot send another message.
const MAX_QUEUED_BYTES: usize = 32 << 20;
/// The limit for all buffers of a Worker. Beyond it, each may still hold [`GUARANTEED_BYTES`].
const MAX_TOTAL_BYTES: usize = 128 << 20;
const GUARANTEED_BYTES: usize = 16 << 10;
/// The approximate cost of a queued frame besides its bytes.
const FRAME_OVERHEAD: usize = 64;
/// Small frames are joined into chunks of about this size.
const CHUNK_BYTES: usize = 16 << 10;

thread_local! {
    static TOTAL_BYTES: Arc<AtomicUsize> = Arc::default();
}

/// One buffer's share of [`MAX_TOTAL_BYTES`].
pub(super) struct Usage {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Usage {
    pub(super) fn new() -> Self {
        Usage {
            total: TOTAL_BYTES.with(Arc::clone),
            bytes: 0,
        }
    }

    /// Returns whether the buffer may have this size.
    pub(super) fn allows(&self, bytes: usize) -> bool {
        bytes <= GUARANTEED_BYTES.max(self.bytes) || self.total.load(Relaxed) - self.bytes + bytes <= MAX_TOTAL_BYTES
    }

    pub(super) fn set(&mut self, bytes: usize) {
        self.total.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Usage {
    fn drop(&mut self) {
        self.set(0);
    }
}

struct State {
    frames: VecDeque<Bytes>,
    /// Includes the chunk that the host took last, until it comes for the next one.
    usage: Usage,
    taken_bytes: usize,
    is_ended: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl State {
    fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<Bytes>> {
        self.usage.set(self.usage.bytes - self.taken_bytes);
        self.taken_bytes = 0;
        let Some(mut chunk) = self.frames.pop_front() else {
            self.frames.shrink_to(4);
            self.reader = Some(cx.waker().clone());
            self.writer.take().into_iter().for_each(Waker::wake);
            return if self.is_ended {
                Poll::Ready(None)
            } else {
                Poll::Pending
            };
        };
        let mut count = 1;
        if chunk.len() < CHUNK_BYTES {
            let mut joined = Vec::from(chunk);
            while let Some(next) = self
                .frames
                .pop_front_if(|next| joined.len() + next.len() <= CHUNK_BYTES)
            {
                joined.extend_from_slice(&next);
                count += 1;
            }
            chunk = joined.into();
        }
        self.taken_bytes = chunk.len() + count * FRAME_OVERHEAD;
        Poll::Ready(Some(chunk))
    }

    /// Drops the frames that the host has not begun to send.
    fn discard(&mut self) {
        self.frames = VecDeque::new();
        self.usage.set(self.taken_bytes);
    }

    fn append(&mut self, frame: Bytes) {
        if !self.is_ended {
            self.usage.set(self.usage.bytes + frame.len() + FRAME_OVERHEAD);
            self.frames.push_back(frame);
            self.reader.take().into_iter().for_each(Waker::wake);
        }
    }
}

/// The host's end of a queue.
struct Reader(Arc<Mutex<State>>);

impl Drop for Reader {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        (state.is_ended, state.taken_bytes) = (true, 0);
        state.discard();
        state.writer.take().into_iter().for_each(Waker::wake);
    }
}

/// The Worker's end of a queue. After it is dropped, the host still receives the queued frames.
pub(super) struct SendQueue(Arc<Mutex<State>>);

impl SendQueue {
    /// Returns a queue and the body that yields its frames.
    pub(super) fn new() -> (SendQueue, Body) {
        let state = Arc::new(Mutex::new(State {
            frames: VecDeque::new(),
            usage: Usage::new(),
            taken_bytes: 0,
            is_ended: false,
            reader: None,
            writer: None,
        }));
        let reader = Reader(state.clone());
        let chunks = stream::poll_fn(move |cx| reader.0.lock().poll_next(cx));
        let chunks = chunks.take_until(crate::runtime::abandoned()).map(Ok).boxed();
        (SendQueue(state), Body::Stream { length: None, chunks })
    }

    /// Queues a frame. If a limit forbids that, discards the queue and returns false.
    pub(super) fn push(&self, frame: Bytes) -> bool {
        let mut state = self.0.lock();
        let waiting = state.usage.bytes - state.taken_bytes;
        let fits = waiting < MAX_QUEUED_BYTES && state.usage.allows(state.usage.bytes + frame.len());
        if fits {
            state.append(frame);
        } else {
            state.discard();
        }
        fits
    }

    /// Queues a Close frame, for which there is always room.
    pub(super) fn push_close(&self, frame: Bytes) {
        self.0.lock().append(frame);
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.0.lock().usage.bytes
    }

    /// Completes when the host has taken every frame, or has gone.
    pub(super) fn poll_flush(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.0.lock();
        if state.usage.bytes == 0 {
            return Poll::Ready(());
        }
        state.writer = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for SendQueue {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.is_ended = true;
        state.reader.take().into_iter().for_each(Waker::wake);
    }
}
