//! The `kafka` source: a member of a consumer group that commits an offset only after its events have been delivered.

mod commit;
mod config;
mod events;
mod offsets;
mod warnings;

use std::{convert::Infallible, sync::Arc, time::Duration};

use krafka::{
    CloseOptions, Kafka, KrafkaError,
    consumer::{Consumer, TopicPartition},
};
use qd_core::{Severity, retry::RetryPolicy};
use qd_pipeline_model::{
    BoxFuture, BuildError, ComponentError, Context, Delivery, Finalizers, OutputPort, PipelineClosed, Shutdown, Source,
    SourceConfig, SourceOut,
};
use tokio::time::{Instant, sleep};
use tracing::{Dispatch, instrument::WithSubscriber};

pub(super) use self::config::KafkaConfig;
use self::{
    commit::{Committer, RebalanceListener},
    config::ConsumerSettings,
    events::EventBuilder,
    warnings::ClientWarnings,
};
use super::{EventSender, legacy_namespace};
use crate::net::request::Report;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often the list of topics is read, to match patterns and to notice an outage.
const TOPICS_INTERVAL: Duration = Duration::from_secs(10);
/// How long leaving the group may take, and the last commit beyond the drain timeout.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

impl SourceConfig for KafkaConfig {
    fn outputs(&self) -> Vec<OutputPort> {
        vec![OutputPort {
            name: None,
            kinds: self.decoding.kinds(),
        }]
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<Box<dyn Source>, BuildError>> {
        Box::pin(async move {
            legacy_namespace(self.log_namespace)?;
            let (settings, report) = (self.settings(&cx)?, Report::new(&cx));
            Ok(Box::new(KafkaSource {
                events: EventBuilder::new(self, &cx)?,
                committer: Committer::new(settings.drain_timeout, report.clone()),
                reports_lag: self.metrics.topic_lag_metric,
                settings,
                report,
                cx,
            }) as Box<dyn Source>)
        })
    }
}

struct KafkaSource {
    settings: ConsumerSettings,
    events: EventBuilder,
    committer: Arc<Committer>,
    reports_lag: bool,
    report: Report,
    cx: Context,
}

impl Source for KafkaSource {
    fn run(self: Box<Self>, out: SourceOut, mut shutdown: Shutdown) -> BoxFuture<'static, Result<(), ComponentError>> {
        Box::pin(async move {
            let kafka = tokio::select! {
                kafka = self.connect() => kafka,
                () = shutdown.wait() => return Ok(()),
            };
            let builder = self
                .settings
                .consumer(&kafka)
                .rebalance_listener(RebalanceListener(self.committer.clone()));
            let consumer = builder
                .build()
                .await
                .map_err(|error| ComponentError::new(format!("cannot create a consumer: {error}")))?;
            let consumer = Arc::new(consumer);
            self.committer.consumer.get_or_init(|| Arc::downgrade(&consumer));
            let sender = EventSender::new(out, &self.cx);
            let result = tokio::select! {
                result = self.consume(&consumer, &sender, shutdown) => result,
                never = self.follow_topics(&kafka, &consumer) => match never {},
                never = self.commit_periodically(&consumer) => match never {},
            };
            sender.out.finish();
            let timeout = self.settings.drain_timeout + CLOSE_TIMEOUT;
            if tokio::time::timeout(timeout, self.committer.drain(|_| true))
                .await
                .is_err()
            {
                self.cx.log.emit(
                    Severity::Warn,
                    "the last commit timed out: some messages will be read again",
                    Vec::new(),
                );
            }
            self.committer.close();
            // A member that fails to leave is removed after the session timeout.
            let _left = consumer.close_with(CloseOptions::new().timeout(CLOSE_TIMEOUT)).await;
            result
        })
    }
}

impl KafkaSource {
    /// Reports a failure that is retried.
    fn fail(&self, kind: &'static str, reason: String) {
        self.report.telemetry.error(kind, "receiving");
        self.report.log_limited(kind, Severity::Warn, || reason.clone());
        self.report.telemetry.set_active_error(Some(reason));
    }

    async fn connect(&self) -> Kafka {
        let mut backoff = RetryPolicy::RECONNECT.backoff();
        loop {
            match self.settings.connector.connect().await {
                Ok(kafka) => return kafka,
                Err(reason) => self.fail("connection_failed", reason),
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Keeps the subscription in step with the topics that exist, and reports partitions that cannot be started.
    async fn follow_topics(&self, kafka: &Kafka, consumer: &Consumer) -> Infallible {
        let (mut subscribed, mut unstarted) = (Vec::new(), Vec::new());
        loop {
            let mut result = self.subscribe(kafka, consumer, &mut subscribed).await;
            let earlier = std::mem::take(&mut unstarted);
            unstarted.extend(
                consumer
                    .lag()
                    .await
                    .into_iter()
                    .filter(|(_, lag)| lag.position.is_none())
                    .map(|(partition, _)| partition),
            );
            if let Some(TopicPartition { topic, partition, .. }) =
                unstarted.iter().find(|partition| earlier.contains(partition))
            {
                result = result.and(Err(format!(
                    "cannot get the offset at which to start in partition {partition} of {topic}"
                )));
            }
            let interval = if result.is_ok() {
                TOPICS_INTERVAL
            } else {
                RETRY_INTERVAL
            };
            match result {
                Ok(()) => self.report.telemetry.set_active_error(None),
                Err(reason) => self.fail("subscription_failed", reason),
            }
            sleep(interval).await;
        }
    }

    async fn subscribe(&self, kafka: &Kafka, consumer: &Consumer, subscribed: &mut Vec<String>) -> Result<(), String> {
        let ConsumerSettings {
            connector,
            topics,
            patterns,
            ..
        } = &self.settings;
        let existing = kafka.admin().list_topics(Default::default()).await;
        let existing = existing.map_err(|error| format!("cannot list the topics of {}: {error}", connector.servers))?;
        let is_wanted = |topic: &&String| patterns.iter().any(|pattern| pattern.is_match(topic));
        let named = topics
            .iter()
            .filter(|topic| connector.creates_topics || existing.contains(topic));
        let mut wanted: Vec<String> = existing.iter().filter(is_wanted).chain(named).cloned().collect();
        wanted.sort();
        wanted.dedup();
        if wanted != *subscribed && !wanted.is_empty() {
            consumer
                .subscribe(&wanted)
                .await
                .map_err(|error| format!("cannot subscribe: {error}"))?;
            subscribed.clone_from(&wanted);
        }
        match topics.iter().find(|topic| !wanted.contains(topic)) {
            Some(topic) => Err(format!("topic `{topic}` not found, or access to it is denied")),
            None if wanted.is_empty() => Err("no topic matches `topics`".to_owned()),
            None => Ok(()),
        }
    }

    async fn commit_periodically(&self, consumer: &Consumer) -> Infallible {
        loop {
            sleep(self.settings.commit_interval).await;
            self.committer.commit().await;
            if self.reports_lag {
                for (TopicPartition { topic, partition, .. }, state) in consumer.lag().await {
                    let labels = [("topic_id", topic), ("partition_id", partition.to_string())];
                    self.cx
                        .telemetry
                        .with(labels)
                        .gauge("kafka_consumer_lag")
                        .set(state.lag.unwrap_or(0) as f64);
                }
            }
        }
    }

    async fn consume(
        &self,
        consumer: &Consumer,
        sender: &EventSender,
        mut shutdown: Shutdown,
    ) -> Result<(), ComponentError> {
        let warnings = Dispatch::new(ClientWarnings(self.report.clone()));
        loop {
            // Every record that was handed out is tracked by now, so the other partitions are still at their start.
            for (partition, state) in consumer.lag().await {
                if let Some(position) = state.position {
                    self.committer.start_at(&partition, position);
                }
            }
            let started = Instant::now();
            let polled = tokio::select! {
                biased;
                () = shutdown.wait() => return Ok(()),
                polled = consumer.poll(RETRY_INTERVAL).with_subscriber(warnings.clone()) => polled,
            };
            match polled {
                // Without an assignment, a poll returns at once.
                Ok(records) if records.is_empty() => {
                    tokio::time::sleep_until(started + Duration::from_millis(50)).await
                }
                Ok(records) => {
                    if self.forward(&records, sender).await.is_err() {
                        return Ok(());
                    }
                }
                Err(
                    error @ (KrafkaError::NoOffset { .. } | KrafkaError::Fenced { .. } | KrafkaError::Closed { .. }),
                ) => {
                    return Err(ComponentError::new(format!("cannot read from Kafka: {error}")));
                }
                Err(error) => {
                    self.fail("kafka_read", format!("cannot read from Kafka: {error}"));
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    async fn forward(&self, records: &[krafka::ConsumerRecord], sender: &EventSender) -> Result<(), PipelineClosed> {
        for run in records.chunk_by(|a, b| a.partition == b.partition && a.topic == b.topic) {
            let (Some(first), Some(last)) = (run.first(), run.last()) else {
                continue;
            };
            sender.received(run.iter().filter_map(|record| record.serialized_value_size()).sum());
            let partition = TopicPartition::new(&*first.topic, first.partition);
            let mut unsent = UnsentGuard(Finalizers::one(self.committer.track(
                partition,
                first.offset,
                last.offset + 1,
                &self.cx,
            )));
            for batch in self.events.batches(run, &self.report) {
                sender.send(vec![(0, batch)], unsent.0.clone()).await?;
            }
            unsent.0.take();
        }
        Ok(())
    }
}

/// Reports events as not delivered if the source stops before the pipeline has taken them.
struct UnsentGuard(Finalizers);

impl Drop for UnsentGuard {
    fn drop(&mut self) {
        self.0.report(Delivery::Errored);
    }
}
