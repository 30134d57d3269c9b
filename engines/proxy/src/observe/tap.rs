//! Taps: subscriptions to flows.
//!
//! A tap is a bounded queue of finished flows. Overflow is dropped and counted, so traffic never waits. Flows in flight
//! are polled ([`Tap::running`]), so each request costs one message. Captured bodies are limited per flow and in total.

use std::{
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;
use qd_core::stream::{self, Overflow};
use qd_proxy_content::Rules;
use qd_proxy_wire::{Fields, RequestHead, ResponseHead};
use tokio::time::Instant;

use crate::{
    observe::flow::{Attempt, Flow, FlowOutcome, Stage, Start, Timings},
    protocol::side::Watch,
};

/// The settings of a tap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TapRequest {
    /// Queue capacity in flows.
    pub queue: usize,
    /// Maximum bytes captured per body.
    pub body: usize,
}

impl Default for TapRequest {
    fn default() -> Self {
        TapRequest {
            queue: 1024,
            body: 16 * 1024,
        }
    }
}

/// The flows that did not fit a tap's queue.
#[derive(Debug, Default)]
struct Losses {
    flows: AtomicU64,
    errors: AtomicU64,
}

/// A reader of flows.
#[derive(Debug)]
pub struct Tap {
    flows: stream::Receiver<Arc<Flow>>,
    lost: Arc<Losses>,
    taps: Arc<Taps>,
}

impl Tap {
    /// Returns the next finished flow, if one is queued.
    pub fn try_next(&mut self) -> Option<Arc<Flow>> {
        self.flows.try_recv().inspect(|f| f.taken())
    }

    /// Appends up to `max` finished flows to `into` and returns their number. Cheaper than single reads.
    pub fn drain(&mut self, into: &mut Vec<Arc<Flow>>, max: usize) -> usize {
        let before = into.len();
        let n = self.flows.drain(into, max);
        into.iter().skip(before).for_each(|f| f.taken());
        n
    }

    /// Waits for the next one that ends.
    pub async fn next(&mut self) -> Option<Arc<Flow>> {
        self.flows.recv().await.inspect(|f| f.taken())
    }

    /// Returns up to `most` flows in flight that are at least `older` old, oldest first. The same values are queued
    /// when they end.
    pub fn running(&self, older: Duration, most: usize) -> Vec<Arc<Flow>> {
        self.taps.running(older, most)
    }

    /// Returns a handle for listing flows in flight without reading the queue.
    pub fn going(&self) -> RunningFlows {
        RunningFlows(Arc::clone(&self.taps))
    }

    /// Flows that were dropped because the queue was full.
    pub fn dropped(&self) -> u64 {
        self.lost.flows.load(Ordering::Relaxed)
    }

    /// Dropped flows that were [errors](FlowOutcome::is_error) and had no [parent](Flow::parent).
    pub fn dropped_errors(&self) -> u64 {
        self.lost.errors.load(Ordering::Relaxed)
    }
}

/// A cloneable handle that lists flows in flight while any [`Tap`] exists.
#[derive(Debug, Clone)]
pub struct RunningFlows(Arc<Taps>);

impl RunningFlows {
    /// Those that are at least `older` old; see [`Tap::running`].
    pub fn list(&self, older: Duration, most: usize) -> Vec<Arc<Flow>> {
        self.0.running(older, most)
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        self.taps
            .change(|list| list.retain(|r| !Arc::ptr_eq(&r.lost, &self.lost)));
    }
}

#[derive(Debug)]
struct Reader {
    flows: stream::Sender<Arc<Flow>>,
    lost: Arc<Losses>,
    body: usize,
}

static BUILT_IN: LazyLock<Arc<Rules>> = LazyLock::new(Arc::default);

/// One worker's flows in flight.
#[derive(Debug, Default)]
struct Running {
    places: Vec<Option<Arc<Flow>>>,
    free: Vec<usize>,
}

#[derive(Debug)]
pub(crate) struct Taps {
    /// The body capture limit plus one, or 0 without readers. This is all that an untapped request checks.
    wanted: AtomicUsize,
    readers: ArcSwap<Vec<Arc<Reader>>>,
    changing: Mutex<()>,
    pub(crate) weight: AtomicUsize,
    /// The bytes in the logs of open streams.
    pub(crate) stream_bytes: AtomicUsize,
    /// `None` for the built-in rules, which are compiled on first use.
    rules: ArcSwapOption<Rules>,
    running: Box<[Mutex<Running>]>,
    numbers: AtomicU64,
}

impl Taps {
    pub(crate) fn new(workers: usize) -> Taps {
        Taps {
            wanted: AtomicUsize::new(0),
            readers: ArcSwap::default(),
            changing: Mutex::default(),
            weight: AtomicUsize::new(0),
            stream_bytes: AtomicUsize::new(0),
            rules: ArcSwapOption::empty(),
            running: (0..workers.max(1)).map(|_| Mutex::default()).collect(),
            numbers: AtomicU64::new(0),
        }
    }

    pub(crate) fn add(self: &Arc<Taps>, request: TapRequest) -> Tap {
        let (sender, receiver) = stream::channel(request.queue, Overflow::DropNewest);
        let lost = Arc::new(Losses::default());
        let reader = Arc::new(Reader {
            flows: sender,
            lost: Arc::clone(&lost),
            body: request.body,
        });
        self.change(|list| list.push(reader));
        Tap {
            flows: receiver,
            lost,
            taps: Arc::clone(self),
        }
    }

    fn change(&self, how: impl FnOnce(&mut Vec<Arc<Reader>>)) {
        let _one_at_a_time = self.changing.lock();
        let mut list = Vec::clone(&self.readers.load());
        how(&mut list);
        let most = list.iter().map(|r| r.body.saturating_add(1)).max().unwrap_or(0);
        self.readers.store(Arc::new(list));
        self.wanted.store(most, Ordering::Release);
    }

    pub(crate) fn redact(&self, rules: Rules) {
        self.rules.store(Some(Arc::new(rules)));
    }

    pub(crate) fn rules(&self) -> Arc<Rules> {
        self.rules.load_full().unwrap_or_else(|| Arc::clone(&BUILT_IN))
    }

    /// Allocates a flow ID.
    pub(crate) fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Returns the body capture limit, or `None` without readers.
    pub(crate) fn wanted(&self) -> Option<usize> {
        self.wanted.load(Ordering::Acquire).checked_sub(1)
    }

    /// Starts capturing a flow, with up to `most` bytes per body.
    pub(crate) fn begin(
        self: &Arc<Taps>,
        worker: usize,
        start: Start,
        head: &RequestHead,
        most: usize,
    ) -> Box<Capture> {
        let flow = Arc::new(Flow::new(start, head, Arc::clone(self)));
        let place = self.running.get(worker).map_or(0, |running| {
            let mut running = running.lock();
            match running.free.pop() {
                Some(place) => {
                    if let Some(free) = running.places.get_mut(place) {
                        *free = Some(Arc::clone(&flow));
                    }
                    place
                }
                None => {
                    running.places.push(Some(Arc::clone(&flow)));
                    running.places.len() - 1
                }
            }
        });
        Box::new(Capture {
            request: Recording::new(most),
            response: Recording::new(most),
            flow,
            worker,
            place,
            taps: Arc::clone(self),
            times: Timings::default(),
            earlier: Vec::new(),
            reused: false,
            done: false,
        })
    }

    fn running(&self, older: Duration, most: usize) -> Vec<Arc<Flow>> {
        let Some(since) = std::time::Instant::now().checked_sub(older) else {
            return Vec::new();
        };
        let mut all = Vec::new();
        for running in &self.running {
            let running = running.lock();
            all.extend(running.places.iter().flatten().filter(|f| f.began <= since).cloned());
        }
        all.sort_unstable_by_key(|f| f.id);
        all.truncate(most);
        all
    }

    fn ended(&self, worker: usize, place: usize) {
        if let Some(running) = self.running.get(worker) {
            let mut running = running.lock();
            if let Some(taken) = running.places.get_mut(place) {
                *taken = None;
                running.free.push(place);
            }
        }
    }

    /// Queues a flow for every reader that has capacity.
    fn offer(&self, flow: &Arc<Flow>) {
        for reader in self.readers.load().iter() {
            if let Err(stream::SendError::Full(_)) = reader.flows.offer(Arc::clone(flow)) {
                reader.lost.flows.fetch_add(1, Ordering::Relaxed);
                if flow.parent().is_none() && flow.end().is_some_and(FlowOutcome::is_error) {
                    reader.lost.errors.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }
}

/// The limit and timings of a body being captured.
#[derive(Debug)]
pub(crate) struct Recording {
    most: usize,
    first: Option<Instant>,
    ended: Option<Instant>,
    /// The first data arrived with the head.
    pub(crate) is_there: bool,
}

impl Recording {
    fn new(most: usize) -> Recording {
        Recording {
            most,
            first: None,
            ended: None,
            is_there: false,
        }
    }
}

pub(crate) struct CaptureWatch<'c> {
    to: &'c mut Recording,
    flow: &'c Flow,
    /// Whether to record the end time, which costs a clock read.
    timed: bool,
    /// The index of this direction in the flow's live bodies.
    direction: usize,
}

impl Watch for CaptureWatch<'_> {
    fn data(&mut self, data: &[u8]) {
        let live = &mut self.flow.live.lock().bodies[self.direction];
        if live.body.length == 0 && !self.to.is_there {
            self.to.first = Some(Instant::now());
        }
        live.push(data, self.to.most, self.flow);
    }

    fn trailers(&mut self, trailers: Option<&Fields>) {
        let body = &mut self.flow.live.lock().bodies[self.direction].body;
        if self.timed && body.length > 0 {
            self.to.ended = Some(Instant::now());
        }
        (body.trailers, body.is_unfinished) = (trailers.cloned().map(Box::new), false);
    }
}

/// A flow being captured. Dropped before it finishes, it is recorded as cut off.
#[derive(Debug)]
pub(crate) struct Capture {
    pub(crate) flow: Arc<Flow>,
    worker: usize,
    place: usize,
    taps: Arc<Taps>,
    pub(crate) request: Recording,
    pub(crate) response: Recording,
    pub(crate) times: Timings,
    pub(crate) earlier: Vec<Attempt>,
    pub(crate) reused: bool,
    done: bool,
}

impl Capture {
    /// Returns the observers of the request and response bodies.
    pub(crate) fn observers(&mut self) -> (CaptureWatch<'_>, CaptureWatch<'_>) {
        let flow = &*self.flow;
        let (request, response) = (&mut self.request, &mut self.response);
        (
            CaptureWatch {
                to: request,
                flow,
                timed: true,
                direction: 0,
            },
            CaptureWatch {
                to: response,
                flow,
                timed: false,
                direction: 1,
            },
        )
    }

    pub(crate) fn since(&self) -> Duration {
        self.flow.began.elapsed()
    }

    pub(crate) fn answered(&mut self, head: &ResponseHead) {
        self.flow.answered(head);
        self.flow.set_stage(Stage::Answering);
    }

    /// Records an attempt that will be retried.
    pub(crate) fn again(&mut self, endpoint: &Arc<str>, status: u16, fault: Option<&'static str>) {
        self.earlier.push(Attempt {
            endpoint: Arc::clone(endpoint),
            began: self.times.chosen.unwrap_or_default(),
            ended: self.since(),
            status,
            fault,
        });
        self.times.connected = None;
        self.times.dial = None;
        self.times.upstream_handshake = None;
    }

    /// Completes the flow with its bodies, timings and attempts, and publishes it.
    pub(crate) fn finish(&mut self, took: Duration, ended: FlowOutcome) {
        self.done = true;
        let since = |at: Option<Instant>| at.map(|at| at.into_std().saturating_duration_since(self.flow.began));
        let times = Timings {
            sent: since(self.request.ended).or(self.times.connected),
            first_data: match self.response.is_there {
                true => self.times.first_byte,
                false => since(self.response.first),
            },
            end: took,
            ..self.times
        };
        let mut live = self.flow.live.lock();
        live.bodies[1].body.is_unfinished &= ended.fault.is_some();
        let [request_body, response_body] = live.bodies.each_mut().map(|body| body.finish(took, &self.flow));
        let _ = self.flow.end.set(FlowOutcome {
            timings: times,
            earlier: std::mem::take(&mut self.earlier),
            reused: self.reused,
            request_body,
            response_body,
            ..ended
        });
        drop(live);
        self.taps.ended(self.worker, self.place);
        self.taps.offer(&self.flow);
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        if !self.done {
            let status = self.flow.status().unwrap_or(0);
            let why = "the connection closed before the request finished".to_owned();
            self.finish(
                self.flow.began.elapsed(),
                FlowOutcome {
                    status,
                    failed: status == 0 || status >= 500,
                    fault: Some(("cut", why)),
                    ..FlowOutcome::default()
                },
            );
        }
    }
}
