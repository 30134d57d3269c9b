//! Runs a sink that sends requests: batches its events, and starts deliveries within the rate and concurrency limits.
//! Requests may complete out of order.

use std::{hash::Hash, sync::Arc, time::Duration};

use bytes::Bytes;
use qd_pipeline_config::common::{
    AdaptiveConcurrency, BatchSettings, Concurrency, JitterMode, RequestConfig, RequestDefaults,
};
use qd_pipeline_model::{
    Batch, BoxFuture, ComponentError, Context, DeadLetter, DeadLetters, Finalizers, LogBatch, SinkInput,
};
use serde_json::Value as Json;
use tokio::task::JoinSet;
use vrl::path::OwnedValuePath;

use super::{
    batcher::Batcher,
    concurrency::Limiter,
    delivery::{DeliveryGuard, Sender},
    rate::RateLimit,
    rejection::EventStatus,
    report::Report,
};

/// How many batches from the buffer may join a request for which a sender is waiting. Concurrent senders then share
/// requests, while a source that never pauses cannot delay them.
const MAX_COALESCED_BATCHES: usize = 256;

/// The classified result of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// All events were accepted.
    Delivered,
    /// Some events were accepted.
    Partial {
        /// The indices of events to retry.
        again: Vec<usize>,
        /// The indices of permanently rejected events.
        refused: Vec<usize>,
        /// The number of events that the receiver had already.
        duplicates: usize,
        /// The receiver's error message.
        why: String,
    },
    /// The receiver accepted all but `count` records, which it does not identify. A retry would repeat the others.
    Dropped { count: usize, why: String },
    /// A temporary failure.
    Retry {
        why: String,
        /// The delay that the receiver requested.
        after: Option<Duration>,
        /// Whether the failure indicates overload.
        overloaded: bool,
    },
    /// The request is too large, but its parts may be accepted.
    TooLarge(String),
    /// The content was rejected, perhaps because of a single event.
    Invalid(String),
    /// Like [`Verdict::Invalid`], with a response for [`Service::itemize`].
    Itemized { why: String, body: Bytes },
    /// The destination does not exist or does not take such requests, whatever events they have.
    BadDestination(String),
    /// A permanent rejection.
    Refused(String),
}

impl Verdict {
    /// Returns the verdict for a connection failure, which does not indicate overload.
    pub(crate) fn unreachable(why: impl Into<String>) -> Verdict {
        Verdict::Retry {
            why: why.into(),
            after: None,
            overloaded: false,
        }
    }
}

/// Builds and sends the requests for one kind of receiver.
pub(crate) trait Service: Send + Sync + 'static {
    /// The partition key shared by the events of a request.
    type Key: Clone + Eq + Hash + Send + Sync + 'static;
    /// An event that is ready to be sent.
    type Entry: Send + Sync + 'static;
    /// A request that can be sent many times.
    type Request: Send + Sync + 'static;

    /// Builds a request, and may block for compression. An error means that these events can never be sent.
    fn prepare(&self, key: &Self::Key, entries: &[Self::Entry]) -> Result<Self::Request, String>;

    /// Returns the event as it is sent, and what else [`Service::restore`] needs, for a dead letter.
    fn save(&self, key: &Self::Key, entry: &Self::Entry) -> (Bytes, Option<Json>);

    /// Reverses [`Service::save`]. Returns `None` if the letter does not fit this configuration.
    fn restore(&self, event: Bytes, destination: Option<Json>) -> Option<(Self::Key, Self::Entry)>;

    /// Whether events choose their destination. If so, a bad one must not hold up the others.
    fn has_many_destinations(&self) -> bool {
        false
    }

    /// Returns the status of each event of a rejected request, or `None` if the response identifies no rejected one.
    fn itemize(&self, _entries: &[Self::Entry], _body: &[u8]) -> Option<Vec<EventStatus>> {
        None
    }

    /// Returns an event's time in nanoseconds since the epoch, if the receiver may reject it for its age.
    fn timestamp(&self, _entry: &Self::Entry) -> Option<i64> {
        None
    }

    /// The bytes of the request's body as it goes over the wire.
    fn body_len(&self, request: &Self::Request) -> usize;

    /// Sends a request and waits for the response. The future is dropped on timeout.
    fn send<'a>(&'a self, request: &'a Self::Request) -> BoxFuture<'a, Verdict>;
}

/// Turns batches into entries.
pub(crate) trait Intake<S: Service>: Send {
    /// Encodes the events of a batch and adds them to `batcher`, after [`Batcher::begin`].
    fn take(&mut self, batch: Batch, batcher: &mut Batcher<S::Key, S::Entry>, report: &Report);
}

/// The `request` table without its type.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestSettings {
    pub(crate) concurrency: Concurrency,
    pub(crate) adaptive: AdaptiveConcurrency,
    pub(crate) timeout: Duration,
    pub(crate) rate_limit: Option<(u64, Duration)>,
    pub(crate) retry_attempts: usize,
    pub(crate) initial_backoff: Duration,
    pub(crate) max_backoff: Duration,
    pub(crate) jitter: JitterMode,
}

impl<D: RequestDefaults> From<&RequestConfig<D>> for RequestSettings {
    fn from(c: &RequestConfig<D>) -> Self {
        RequestSettings {
            concurrency: c.concurrency,
            adaptive: c.adaptive_concurrency,
            timeout: c.timeout(),
            rate_limit: c.rate_limit(),
            retry_attempts: c.retry_attempts,
            initial_backoff: c.initial_backoff(),
            max_backoff: c.max_backoff(),
            jitter: c.retry_jitter_mode,
        }
    }
}

/// Runs a sink that sends requests.
pub(crate) struct Driver<S: Service> {
    sender: Sender<S>,
    limiter: Limiter,
    batcher: Batcher<S::Key, S::Entry>,
    timestamp_key: Option<OwnedValuePath>,
}

impl<S: Service> Driver<S> {
    pub(crate) fn new(service: S, settings: RequestSettings, batch: BatchSettings, cx: &Context) -> Driver<S> {
        Driver {
            limiter: Limiter::new(settings.concurrency, settings.adaptive, &cx.telemetry),
            sender: Sender {
                service,
                settings,
                report: Report::new(cx),
                dead: DeadLetters::new(cx),
                spare_capacity: Default::default(),
            },
            batcher: Batcher::new(batch),
            timestamp_key: cx.globals.log_schema.timestamp_key.clone(),
        }
    }

    /// Sends dead letters again. Those that do not fit the configuration are stored as they were.
    pub(crate) async fn replay(
        mut self,
        letters: Vec<DeadLetter>,
        finalizers: Finalizers,
        mut intake: impl Intake<S>,
    ) -> Result<(), ComponentError> {
        self.sender.dead = self.sender.dead.unbounded();
        let (mut events, mut unfit) = (Vec::new(), Vec::new());
        self.batcher.begin(finalizers.clone());
        for letter in letters {
            let restore = || {
                self.sender
                    .service
                    .restore(letter.event.clone().into(), letter.destination.clone())
            };
            if !letter.is_unencoded
                && let Some((key, entry)) = restore()
            {
                self.batcher.add(&key, entry, letter.event.len());
            } else if let Some(event) = letter.to_event(self.timestamp_key.as_ref()) {
                events.push(event);
            } else {
                unfit.push(letter);
            }
        }
        intake.take(
            Batch::Logs(LogBatch::events(events)),
            &mut self.batcher,
            &self.sender.report,
        );
        self.batcher.end();
        unfit.extend(self.sender.report.take_rejected());
        self.sender.store(unfit, DeliveryGuard::new(finalizers)).await;
        self.run(None, intake).await
    }

    /// Sends the input until it ends and all requests have finished. If the future is dropped, events in flight are
    /// reported as undelivered.
    pub(crate) async fn run(
        self,
        mut input: Option<SinkInput>,
        mut intake: impl Intake<S>,
    ) -> Result<(), ComponentError> {
        let Driver {
            sender,
            limiter,
            mut batcher,
            ..
        } = self;
        let sender = Arc::new(sender);
        let mut rate = RateLimit::new(sender.settings.rate_limit);
        let mut tasks = JoinSet::new();
        let mut has_ended = input.is_none();
        let mut coalesced = 0;
        loop {
            if has_ended {
                batcher.flush();
            }
            if coalesced >= MAX_COALESCED_BATCHES {
                batcher.flush_awaited();
            }
            coalesced = if batcher.is_awaited() { coalesced + 1 } else { 0 };
            batcher.expire(tokio::time::Instant::now());
            while let Some(mut part) = batcher.pop() {
                let outstanding = DeliveryGuard::new(part.finalizers.take());
                rate.wait().await;
                let permit = limiter.acquire().await;
                tasks.spawn(sender.clone().deliver(part, outstanding, permit));
                while let Some(done) = tasks.try_join_next() {
                    intact(done)?;
                }
            }
            let Some(open) = input.as_mut().filter(|_| !has_ended) else {
                break;
            };
            let deadline = batcher.deadline();
            let expired = async {
                match deadline {
                    Some(at) => tokio::time::sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let received = tokio::select! {
                biased;
                Some(done) = tasks.join_next() => {
                    intact(done)?;
                    continue;
                }
                batch = open.recv() => batch,
                () = expired => continue,
                // The buffer is empty, so a waiting sender gains nothing from the batch timeout.
                () = std::future::ready(()), if batcher.is_awaited() => {
                    batcher.flush_awaited();
                    continue;
                }
            };
            let Some(batch) = received else {
                has_ended = true;
                continue;
            };
            let outstanding = DeliveryGuard::new(batch.finalizers().clone());
            batcher.begin(batch.finalizers().clone());
            intake.take(batch, &mut batcher, &sender.report);
            batcher.end();
            sender.store(sender.report.take_rejected(), outstanding).await;
        }
        while let Some(done) = tasks.join_next().await {
            intact(done)?;
        }
        Ok(())
    }
}

fn intact(done: Result<(), tokio::task::JoinError>) -> Result<(), ComponentError> {
    done.map_err(|e| ComponentError::new(format!("request task failed: {e}")))
}
