//! Commits delivered offsets: periodically, before partitions move to another member, and at the end.

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use krafka::consumer::{Consumer, ConsumerRebalanceListener, OffsetAndMetadata, TopicPartition};
use qd_core::Severity;
use qd_pipeline_model::{Context, Delivery, Token};
use tokio::sync::{Mutex, watch};

use super::offsets::Offsets;
use crate::net::request::Report;

pub(super) struct Committer {
    offsets: watch::Sender<Offsets>,
    /// Weak, because the consumer owns this as its listener.
    pub consumer: OnceLock<Weak<Consumer>>,
    /// Keeps an older commit from overtaking a newer one.
    committing: Mutex<()>,
    drain_timeout: Duration,
    report: Report,
}

impl Committer {
    pub(super) fn new(drain_timeout: Duration, report: Report) -> Arc<Committer> {
        Arc::new(Committer {
            offsets: watch::Sender::new(Offsets::default()),
            consumer: OnceLock::new(),
            committing: Mutex::new(()),
            drain_timeout,
            report,
        })
    }

    /// Tracks a partition from `offset` on, unless it is tracked already.
    pub(super) fn start_at(&self, partition: &TopicPartition, offset: i64) {
        self.offsets.send_modify(|offsets| offsets.start_at(partition, offset));
    }

    /// Returns the token for the events of the offsets `first..end`.
    pub(super) fn track(self: &Arc<Self>, partition: TopicPartition, first: i64, end: i64, cx: &Context) -> Token {
        let mut batch = 0;
        self.offsets
            .send_modify(|offsets| batch = offsets.read(&partition, first, end));
        let committer = self.clone();
        Token::abort_flag(cx.aborted.clone(), move |delivery| {
            // Rejected events are in the sink's dead letters.
            let is_delivered = delivery != Delivery::Errored;
            committer
                .offsets
                .send_modify(|offsets| offsets.finish(&partition, batch, is_delivered));
            if !is_delivered {
                committer.report.log_limited("held", Severity::Warn, || {
                    let TopicPartition { topic, partition, .. } = &partition;
                    format!("events were not delivered: partition {partition} of {topic} is read again from offset {first} at the next start")
                });
            }
        })
    }

    pub(super) async fn commit(&self) {
        let _guard = self.committing.lock().await;
        let offsets = self.offsets.borrow().uncommitted();
        let Some(consumer) = self
            .consumer
            .get()
            .and_then(Weak::upgrade)
            .filter(|_| !offsets.is_empty())
        else {
            return;
        };
        let request: Vec<_> = offsets
            .iter()
            .map(|(partition, offset)| (partition.clone(), OffsetAndMetadata::new(*offset)))
            .collect();
        match consumer.commit_offsets(request).await {
            Ok(()) => self.offsets.send_modify(|state| {
                for (partition, offset) in &offsets {
                    state.committed(partition, *offset);
                }
            }),
            Err(error) => {
                self.report.telemetry.error("kafka_offset_update", "receiving");
                self.report
                    .log_limited("commit", Severity::Warn, || format!("cannot commit offsets: {error}"));
            }
        }
    }

    /// Waits for the events of the selected partitions, within the drain timeout, and commits.
    pub(super) async fn drain(&self, is_wanted: impl Fn(&TopicPartition) -> bool) {
        let mut offsets = self.offsets.subscribe();
        let drained = offsets.wait_for(|offsets| !offsets.has_pending(&is_wanted));
        if tokio::time::timeout(self.drain_timeout, drained).await.is_err() {
            self.report.log_limited("drain", Severity::Warn, || {
                "events are still in flight after `drain_timeout_ms`: their messages will be read again".to_owned()
            });
        }
        self.commit().await;
    }

    /// Forgets all partitions, so that leaving the group does not wait for them again.
    pub(super) fn close(&self) {
        self.offsets.send_replace(Offsets::default());
    }
}

pub(super) struct RebalanceListener(pub Arc<Committer>);

impl ConsumerRebalanceListener for RebalanceListener {
    async fn on_partitions_assigned(&self, _partitions: &[TopicPartition]) {}

    async fn on_partitions_revoked(&self, partitions: &[TopicPartition]) {
        self.0.drain(|partition| partitions.contains(partition)).await;
        self.on_partitions_lost(partitions).await;
    }

    async fn on_partitions_lost(&self, partitions: &[TopicPartition]) {
        self.0.offsets.send_modify(|offsets| offsets.remove(partitions));
    }
}
