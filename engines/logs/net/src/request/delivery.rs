//! Delivers the events of one request: retries it, splits it to isolate rejected events, and stores those as dead letters.

use std::{io, sync::Arc, time::Duration};

use qd_core::Severity;
use qd_logs_model::{DeadLetter, DeadLetters, Delivery, Finalizers, Telemetry};

use super::{
    backoff::Backoff,
    batcher::Partition,
    concurrency::{Outcome, Permit},
    driver::{RequestSettings, Service, Verdict},
    report::Report,
};

/// Bytes of events from which a request is built on a blocking thread.
const INLINE_BYTES: usize = 32 * 1024;
/// The number of rejections without any success after which parts are not split further, since all events seem invalid.
const MAX_FRUITLESS_SPLITS: usize = 64;
/// The retry interval while dead letter storage is full.
const FULL_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Events that are reported as not delivered if this is dropped before they are finished.
pub(super) struct DeliveryGuard {
    finalizers: Finalizers,
    delivery: Delivery,
}

impl DeliveryGuard {
    pub(super) fn new(finalizers: Finalizers) -> DeliveryGuard {
        DeliveryGuard {
            finalizers,
            delivery: Delivery::Errored,
        }
    }
}

impl Drop for DeliveryGuard {
    fn drop(&mut self) {
        self.finalizers.report(self.delivery);
    }
}

/// Clears the sink's error status when dropped.
struct ErrorStatusGuard<'a>(&'a Telemetry);

impl Drop for ErrorStatusGuard<'_> {
    fn drop(&mut self) {
        self.0.set_active_error(None);
    }
}

/// State shared by the requests of a sink.
pub(super) struct Sender<S> {
    pub service: S,
    pub settings: RequestSettings,
    pub report: Report,
    pub dead: DeadLetters,
}

/// Events that are sent together, and their size before compression.
struct Group<E> {
    entries: Vec<E>,
    bytes: usize,
}

/// How the attempts to send a group ended.
enum SendOutcome {
    /// Nothing of it is left to send.
    Done,
    RetriesExhausted,
    TooLarge(String),
    Invalid(String),
    Refused(String),
}

/// The state of one delivery.
struct Progress {
    permit: Option<Permit>,
    rejected: Vec<DeadLetter>,
    has_succeeded: bool,
}

impl<S: Service> Sender<S> {
    /// Stores rejected events, waiting while the storage is full, and then finishes `outstanding`.
    pub(super) async fn store(&self, mut letters: Vec<DeadLetter>, mut outstanding: DeliveryGuard) {
        let delivery = if letters.is_empty() {
            Delivery::Delivered
        } else {
            Delivery::Rejected
        };
        letters.retain(|letter| !(letter.is_unencoded && letter.event.is_empty()));
        let (count, directory) = (letters.len(), self.dead.directory().display());
        let (letters, mut blocked) = (Arc::new(letters), None);
        while !letters.is_empty() {
            let (dead, letters) = (self.dead.clone(), letters.clone());
            let stored = tokio::task::spawn_blocking(move || dead.store(&letters)).await;
            let stored = stored.unwrap_or_else(|error| Err(io::Error::other(error)));
            if let Err(error) = &stored
                && matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            {
                let message = format!(
                    "blocked: cannot store rejected events in {directory}: {error}; run `qd logs replay`, or delete the files"
                );
                self.report
                    .log_limited("dead_letters_full", Severity::Error, || message.clone());
                self.report.telemetry.set_active_error(Some(message));
                blocked.get_or_insert_with(|| ErrorStatusGuard(&self.report.telemetry));
                tokio::time::sleep(FULL_RETRY_INTERVAL).await;
                continue;
            }
            if let Err(error) = stored {
                let message = || {
                    format!("cannot store {count} rejected events in {directory}: {error}; they are not acknowledged")
                };
                return self.report.log_limited("dead_letters_failed", Severity::Error, message);
            }
            self.report.log_limited("dead_letters", Severity::Info, || {
                format!("{count} rejected events are stored in {directory}")
            });
            break;
        }
        outstanding.delivery = delivery;
    }

    fn reject<'a>(
        &self,
        key: &S::Key,
        entries: impl Iterator<Item = &'a S::Entry>,
        reason: &str,
        progress: &mut Progress,
    ) {
        let before = progress.rejected.len();
        progress.rejected.extend(entries.map(|entry| {
            let (event, destination) = self.service.save(key, entry);
            DeadLetter {
                reason: reason.to_owned(),
                event: event.into(),
                is_unencoded: false,
                destination,
            }
        }));
        let count = progress.rejected.len() - before;
        self.report.dropped(count, "request_failed", || {
            format!("{count} events were rejected: {reason}")
        });
    }

    pub(super) async fn deliver(
        self: Arc<Self>,
        part: Partition<S::Key, S::Entry>,
        outstanding: DeliveryGuard,
        permit: Permit,
    ) {
        let Partition {
            key, entries, bytes, ..
        } = part;
        let mut progress = Progress {
            permit: Some(permit),
            rejected: Vec::new(),
            has_succeeded: false,
        };
        let mut groups = vec![Group { entries, bytes }];
        // Invalid groups that are split only if some other group succeeds.
        let mut postponed: Vec<(Group<S::Entry>, String)> = Vec::new();
        let mut splits = 0;
        while let Some(mut group) = groups.pop() {
            match self.send(&key, &mut group, &mut progress).await {
                SendOutcome::Done => groups.extend(postponed.drain(..).rev().map(|(group, _)| group)),
                SendOutcome::RetriesExhausted => outstanding.finalizers.report(Delivery::Errored),
                SendOutcome::Invalid(reason) if splits >= MAX_FRUITLESS_SPLITS && !progress.has_succeeded => {
                    postponed.push((group, reason))
                }
                end @ (SendOutcome::TooLarge(_) | SendOutcome::Invalid(_)) if group.entries.len() > 1 => {
                    splits += usize::from(matches!(end, SendOutcome::Invalid(_)));
                    let entries = group.entries.split_off(group.entries.len() / 2);
                    group.bytes /= 2;
                    groups.extend([
                        Group {
                            entries,
                            bytes: group.bytes,
                        },
                        group,
                    ]);
                }
                SendOutcome::TooLarge(reason) | SendOutcome::Invalid(reason) | SendOutcome::Refused(reason) => {
                    self.reject(&key, group.entries.iter(), &reason, &mut progress);
                }
            }
        }
        for (group, reason) in postponed {
            self.reject(&key, group.entries.iter(), &reason, &mut progress);
        }
        // The permit is held meanwhile, so that full dead letters block the sink.
        let permit = progress.permit.take();
        let outcome = if progress.has_succeeded && splits == 0 {
            Outcome::Taken
        } else {
            Outcome::Other
        };
        self.store(progress.rejected, outstanding).await;
        if let Some(permit) = permit {
            permit.end(outcome);
        }
    }

    /// Builds the request of a group, where that does not hold up other tasks.
    async fn prepare(self: &Arc<Self>, key: &S::Key, group: &mut Group<S::Entry>) -> Result<S::Request, String> {
        if group.bytes < INLINE_BYTES {
            return self.service.prepare(key, &group.entries);
        }
        let (sender, key, entries) = (self.clone(), key.clone(), std::mem::take(&mut group.entries));
        match tokio::task::spawn_blocking(move || (sender.service.prepare(&key, &entries), entries)).await {
            Ok((request, entries)) => {
                group.entries = entries;
                request
            }
            // The events are gone, so the sink must fail without acknowledging them.
            Err(error) => std::panic::resume_unwind(error.try_into_panic().unwrap_or_else(|error| Box::new(error))),
        }
    }

    /// Sends a group until the receiver has accepted or rejected it. What it accepts is removed from the group.
    async fn send(self: &Arc<Self>, key: &S::Key, group: &mut Group<S::Entry>, progress: &mut Progress) -> SendOutcome {
        let (settings, report) = (&self.settings, &self.report);
        let mut backoff = Backoff::new(settings.initial_backoff, settings.max_backoff, settings.jitter);
        let mut attempts_left = settings.retry_attempts;
        let mut request = self.prepare(key, group).await;
        let mut retrying = None;
        loop {
            let ready = match &request {
                Ok(ready) => ready,
                Err(reason) => return SendOutcome::Invalid(format!("cannot build a request: {reason}")),
            };
            let verdict = tokio::time::timeout(settings.timeout, self.service.send(ready)).await;
            let verdict = verdict.unwrap_or_else(|_| Verdict::Retry {
                why: format!("timed out after {} s", settings.timeout.as_secs()),
                after: None,
                overloaded: true,
            });
            let sent = self.service.body_len(ready);
            let (reason, after, overloaded) = match verdict {
                Verdict::Delivered => {
                    report.sent(group.entries.len(), group.bytes, sent);
                    progress.has_succeeded = true;
                    return SendOutcome::Done;
                }
                Verdict::TooLarge(reason) => return SendOutcome::TooLarge(reason),
                Verdict::Invalid(reason) => return SendOutcome::Invalid(reason),
                Verdict::Refused(reason) => return SendOutcome::Refused(reason),
                Verdict::BadDestination(reason) if self.service.has_many_destinations() => {
                    return SendOutcome::Refused(reason);
                }
                Verdict::BadDestination(reason) => (reason, None, false),
                Verdict::Retry { why, after, overloaded } => (why, after, overloaded),
                Verdict::Partial { again, refused, why } => {
                    let (count, bytes) = (group.entries.len(), group.bytes);
                    let taken = count.saturating_sub(again.len() + refused.len());
                    let share = |n: usize| bytes * n / count.max(1);
                    report.sent(taken, share(taken), sent);
                    self.reject(
                        key,
                        refused.iter().filter_map(|i| group.entries.get(*i)),
                        &why,
                        progress,
                    );
                    if again.is_empty() {
                        progress.has_succeeded = true;
                        return SendOutcome::Done;
                    }
                    let mut i = 0..;
                    group
                        .entries
                        .retain(|_| i.next().is_some_and(|i| again.binary_search(&i).is_ok()));
                    group.bytes = share(again.len());
                    request = self.prepare(key, group).await;
                    (why, None, true)
                }
            };
            report.telemetry.error("request_failed", "sending");
            if attempts_left == 0 {
                if let Some(permit) = progress.permit.take_if(|_| overloaded) {
                    permit.end(Outcome::PushedBack);
                }
                let count = group.entries.len();
                report.dropped(count, "retries_exhausted", || {
                    format!("dropped {count} events after all retries failed: {reason}")
                });
                return SendOutcome::RetriesExhausted;
            }
            attempts_left -= 1;
            report.log_limited("retry", Severity::Warn, || {
                format!("request failed, retrying: {reason}")
            });
            retrying.get_or_insert_with(|| ErrorStatusGuard(&report.telemetry));
            report.telemetry.set_active_error(Some(format!("retrying: {reason}")));
            let delay = backoff.next(rand::random::<f64>);
            tokio::time::sleep(backoff.at_least(delay, after)).await;
        }
    }
}
