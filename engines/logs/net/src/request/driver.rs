//! Runs a sink that sends requests: gathers its events into requests, and starts their delivery within the limits on rate
//! and concurrency. Requests overtake each other.

use std::{hash::Hash, sync::Arc, time::Duration};

use bytes::Bytes;
use qd_logs_config::common::{
    AdaptiveConcurrency, BatchSettings, Concurrency, JitterMode, RequestConfig, RequestDefaults,
};
use qd_logs_model::{
    Batch, BoxFuture, ComponentError, Context, DeadLetter, DeadLetters, Finalizers, LogBatch, SinkInput,
};
use serde_json::Value as Json;
use tokio::task::JoinSet;
use vrl::path::OwnedValuePath;

use super::{
    batcher::Batcher,
    concurrency::Limiter,
    delivery::{Outstanding, Sender},
    rate::RateLimit,
    report::Report,
};

/// What a receiver said to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It has all events.
    Delivered,
    /// It has some of the events: those of these indices must be sent again, those are refused.
    Partial {
        /// To be sent again.
        again: Vec<usize>,
        /// Refused for good.
        refused: Vec<usize>,
        /// What it said.
        why: String,
    },
    /// It may take them later.
    Retry {
        /// What happened.
        why: String,
        /// How long it asked to wait.
        after: Option<Duration>,
        /// Whether it is overloaded.
        overloaded: bool,
    },
    /// It took the request for too large: a part of it may pass.
    TooLarge(String),
    /// It rejected the content, perhaps because of a single event.
    Invalid(String),
    /// The destination does not exist or does not take such requests, whatever events they have.
    BadDestination(String),
    /// It will never take them.
    Refused(String),
}

impl Verdict {
    /// A failure of the connection, which says nothing of the load.
    pub(crate) fn unreachable(why: impl Into<String>) -> Verdict {
        Verdict::Retry {
            why: why.into(),
            after: None,
            overloaded: false,
        }
    }
}

/// How requests to one kind of receiver are made and sent.
pub(crate) trait Service: Send + Sync + 'static {
    /// What the events of a request have in common.
    type Key: Clone + Eq + Hash + Send + Sync + 'static;
    /// An event that is ready to be sent.
    type Entry: Send + Sync + 'static;
    /// A request that can be sent many times.
    type Request: Send + Sync + 'static;

    /// Makes a request of events. It may block, for compression.
    ///
    /// # Errors
    /// Why these events can never be sent.
    fn prepare(&self, key: &Self::Key, entries: &[Self::Entry]) -> Result<Self::Request, String>;

    /// Returns the event as it is sent, and what else [`Service::restore`] needs, for a dead letter.
    fn save(&self, key: &Self::Key, entry: &Self::Entry) -> (Bytes, Option<Json>);

    /// Reverses [`Service::save`]. Returns `None` if the letter does not fit this configuration.
    fn restore(&self, event: Bytes, destination: Option<Json>) -> Option<(Self::Key, Self::Entry)>;

    /// Whether events choose their destination. If so, a bad one must not hold up the others.
    fn has_many_destinations(&self) -> bool {
        false
    }

    /// The bytes of the request's body as it goes over the wire.
    fn body_len(&self, request: &Self::Request) -> usize;

    /// Sends it and waits for the answer. Dropped when the time is over.
    fn send<'a>(&'a self, request: &'a Self::Request) -> BoxFuture<'a, Verdict>;
}

/// Turns batches into entries.
pub(crate) trait Intake<S: Service>: Send {
    /// Encodes the events of a batch and adds them to where they belong. [`Batcher::begin`] was called.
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
                dead: DeadLetters::of(cx),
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
        self.sender.store(unfit, Outstanding::new(finalizers)).await;
        self.run(None, intake).await
    }

    /// Sends the input until it ends and all requests have finished. If the future is dropped, what is on its way is reported
    /// as not delivered.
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
        loop {
            if has_ended {
                batcher.flush();
            }
            batcher.expire(tokio::time::Instant::now());
            while let Some(mut part) = batcher.pop() {
                let outstanding = Outstanding::new(part.finalizers.take());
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
                batch = open.recv() => batch,
                () = expired => continue,
                Some(done) = tasks.join_next() => {
                    intact(done)?;
                    continue;
                }
            };
            let Some(batch) = received else {
                has_ended = true;
                continue;
            };
            let outstanding = Outstanding::new(batch.finalizers().clone());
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
    done.map_err(|e| ComponentError::new(format!("a request's task ended badly: {e}")))
}
