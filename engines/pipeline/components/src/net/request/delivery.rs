//! Delivers the events of one request: retries it, splits it to isolate rejected events, and stores those as dead letters.

use std::{io, sync::Arc, time::Duration};

use qd_core::Severity;
use qd_pipeline_model::{DeadLetter, DeadLetters, Delivery, Finalizers, Telemetry};

use super::{
    backoff::Backoff,
    batcher::Partition,
    concurrency::{Outcome, Permit},
    driver::{RequestSettings, Service, Verdict},
    rejection::{EventStatus, is_too_old},
    report::Report,
};

/// Bytes of events from which a request is built on a blocking thread.
const INLINE_BYTES: usize = 32 * 1024;
/// The number of rejections without any success after which parts are not split further, since all events seem invalid.
const MAX_FRUITLESS_SPLITS: usize = 64;
/// The retry interval while dead letter storage is full.
const FULL_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The age up to which Prometheus accepts samples, provided that they arrive in order.
const RECENT_AGE: chrono::TimeDelta = chrono::TimeDelta::hours(1);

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
    /// Held from checking the spare capacity of `dead` until it is used.
    pub spare_capacity: parking_lot::Mutex<()>,
}

/// Events that are sent together, and their size before compression.
struct Group<E> {
    entries: Vec<E>,
    bytes: usize,
}

impl<E> Group<E> {
    /// Removes and returns the selected events, with their share of the size.
    fn extract(&mut self, mut is_selected: impl FnMut(usize, &E) -> bool) -> Self {
        let (count, mut indices) = (self.entries.len(), 0..);
        let is_next_selected = |entry: &mut E| indices.next().is_some_and(|i| is_selected(i, entry));
        let entries = Vec::from_iter(self.entries.extract_if(.., is_next_selected));
        let bytes = self.bytes * entries.len() / count.max(1);
        self.bytes -= bytes;
        Group { entries, bytes }
    }

    /// Removes and returns the second half.
    fn halve(&mut self) -> Self {
        let middle = self.entries.len() / 2;
        self.extract(|i, _| i >= middle)
    }
}

/// How the attempts to send a group ended.
enum SendOutcome {
    /// Nothing of it is left to send.
    Done,
    RetriesExhausted(String),
    TooLarge(String),
    Invalid(String),
    Refused(String),
}

/// The state of one delivery.
struct Progress {
    permit: Option<Permit>,
    rejected: Vec<DeadLetter>,
    /// The letters of events with [`EventStatus::OutOfLimits`].
    discardable: Vec<DeadLetter>,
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

    /// Stores letters if there is spare capacity, and otherwise reports their loss. Blocks while the file is written.
    fn store_or_discard(&self, letters: &[DeadLetter]) {
        let bytes: usize = letters
            .iter()
            .map(|letter| letter.event.len() + letter.reason.len())
            .sum();
        let (count, directory) = (letters.len(), self.dead.directory().display());
        let _guard = self.spare_capacity.lock();
        let stored = if self.dead.has_spare_capacity(bytes as u64) {
            self.dead.store(letters)
        } else {
            Err(io::Error::other("the space for such events is full"))
        };
        match stored {
            Ok(()) => self.report.log_limited("dead_letters", Severity::Info, || {
                format!("{count} rejected events are stored in {directory}")
            }),
            Err(error) => self.report.log_limited("discarded", Severity::Error, || {
                format!("discarded {count} events that were rejected for their time or length: cannot store them in {directory}: {error}")
            }),
        }
    }

    fn reject<'a>(
        &self,
        key: &S::Key,
        entries: impl Iterator<Item = &'a S::Entry>,
        reason: &str,
        status: EventStatus,
        progress: &mut Progress,
    ) {
        // A replay must put back all that it took.
        let letters = if status == EventStatus::OutOfLimits && self.dead.is_bounded() {
            &mut progress.discardable
        } else {
            &mut progress.rejected
        };
        let before = letters.len();
        letters.extend(entries.map(|entry| {
            let (event, destination) = self.service.save(key, entry);
            DeadLetter {
                reason: reason.to_owned(),
                event: event.into(),
                is_unencoded: false,
                destination,
            }
        }));
        let count = letters.len() - before;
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
            discardable: Vec::new(),
            has_succeeded: false,
        };
        let mut groups = vec![Group { entries, bytes }];
        // Invalid groups that are split only if some other group succeeds.
        let mut postponed: Vec<(Group<S::Entry>, String)> = Vec::new();
        let (mut splits, mut has_tried_last) = (0, false);
        while let Some(mut group) = groups.pop() {
            match self.send(&key, &mut group, &mut progress).await {
                SendOutcome::Done => groups.extend(postponed.drain(..).rev().map(|(group, _)| group)),
                SendOutcome::RetriesExhausted(reason) if outstanding.finalizers.is_only_copy() => {
                    let reason = format!("all retries failed: {reason}");
                    self.reject(&key, group.entries.iter(), &reason, EventStatus::Invalid, &mut progress);
                }
                SendOutcome::RetriesExhausted(reason) => {
                    let count = group.entries.len();
                    self.report.dropped(count, "retries_exhausted", || {
                        format!("dropped {count} events after all retries failed: {reason}")
                    });
                    outstanding.finalizers.report(Delivery::Errored);
                }
                SendOutcome::Invalid(reason)
                    if is_too_old(&reason) && group.entries.iter().any(|entry| self.is_old(entry)) =>
                {
                    splits += 1;
                    let expired = self.split_by_age(group, &mut groups);
                    self.reject(&key, expired.iter(), &reason, EventStatus::OutOfLimits, &mut progress);
                }
                SendOutcome::Invalid(reason) if splits >= MAX_FRUITLESS_SPLITS && !progress.has_succeeded => {
                    // After a backlog of late events, the last one is the most likely to be accepted.
                    let (count, is_late) = (
                        group.entries.len(),
                        EventStatus::from_reason(&reason) == EventStatus::OutOfLimits,
                    );
                    if is_late && groups.is_empty() && count > 1 && !std::mem::replace(&mut has_tried_last, true) {
                        groups.push(group.extract(|i, _| i + 1 == count));
                    }
                    postponed.push((group, reason));
                }
                end @ (SendOutcome::TooLarge(_) | SendOutcome::Invalid(_)) if group.entries.len() > 1 => {
                    splits += usize::from(matches!(end, SendOutcome::Invalid(_)));
                    groups.extend([group.halve(), group]);
                }
                SendOutcome::TooLarge(reason) | SendOutcome::Invalid(reason) | SendOutcome::Refused(reason) => {
                    self.reject(
                        &key,
                        group.entries.iter(),
                        &reason,
                        EventStatus::from_reason(&reason),
                        &mut progress,
                    );
                }
            }
        }
        for (group, reason) in postponed {
            self.reject(
                &key,
                group.entries.iter(),
                &reason,
                EventStatus::from_reason(&reason),
                &mut progress,
            );
        }
        // The permit is held meanwhile, so that full dead letters block the sink.
        let permit = progress.permit.take();
        let outcome = if progress.has_succeeded && splits == 0 {
            Outcome::Taken
        } else {
            Outcome::Other
        };
        if !progress.discardable.is_empty() {
            let (sender, letters) = (self.clone(), progress.discardable);
            let stored = tokio::task::spawn_blocking(move || sender.store_or_discard(&letters)).await;
            outstanding
                .finalizers
                .report(stored.map_or(Delivery::Errored, |()| Delivery::Rejected));
        }
        self.store(progress.rejected, outstanding).await;
        if let Some(permit) = permit {
            permit.end(outcome);
        }
    }

    fn is_old(&self, entry: &S::Entry) -> bool {
        let time = self
            .service
            .timestamp(entry)
            .map(chrono::DateTime::from_timestamp_nanos);
        time.is_some_and(|time| time < chrono::Utc::now() - RECENT_AGE)
    }

    /// Takes one step of a binary search for the receiver's age limit, after it has rejected `group` as too old.
    ///
    /// Pushes the parts to send onto the stack `pending`, and returns the events that are now known to be too old.
    fn split_by_age(&self, mut group: Group<S::Entry>, pending: &mut Vec<Group<S::Entry>>) -> Vec<S::Entry> {
        let mut old = group.extract(|_, entry| self.is_old(entry));
        if !group.entries.is_empty() {
            pending.extend([group, old]);
            return Vec::new();
        }
        let time = |entry: &S::Entry| self.service.timestamp(entry);
        old.entries.sort_by_cached_key(time);
        let (oldest, newer) = (old.entries.first().and_then(time), old.halve());
        pending.extend([old, newer]);
        let is_expired = |_, entry: &S::Entry| time(entry).is_some_and(|time| Some(time) <= oldest);
        let expired = Vec::from_iter(pending.iter_mut().flat_map(|group| group.extract(is_expired).entries));
        pending.retain(|group| !group.entries.is_empty());
        expired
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
                Verdict::Dropped { count, why } => {
                    let accepted = group.entries.len().saturating_sub(count);
                    report.sent(accepted, group.bytes * accepted / group.entries.len().max(1), sent);
                    report.dropped(count, "request_failed", || {
                        format!("the receiver dropped {count} records: {why}")
                    });
                    progress.has_succeeded = true;
                    return SendOutcome::Done;
                }
                Verdict::TooLarge(reason) => return SendOutcome::TooLarge(reason),
                Verdict::Invalid(reason) => return SendOutcome::Invalid(reason),
                Verdict::Itemized { why, body } => {
                    let Some(statuses) = self.service.itemize(&group.entries, &body) else {
                        return SendOutcome::Invalid(why);
                    };
                    for status in [EventStatus::Invalid, EventStatus::OutOfLimits] {
                        let rejected = group.entries.iter().zip(&statuses).filter(|(_, own)| **own == status);
                        self.reject(key, rejected.map(|(entry, _)| entry), &why, status, progress);
                    }
                    let accepted = statuses
                        .iter()
                        .filter(|status| **status == EventStatus::Accepted)
                        .count();
                    report.sent(accepted, group.bytes * accepted / statuses.len().max(1), sent);
                    progress.has_succeeded |= accepted > 0;
                    *group = group.extract(|i, _| statuses.get(i) == Some(&EventStatus::Unknown));
                    if group.entries.is_empty() {
                        return SendOutcome::Done;
                    }
                    request = self.prepare(key, group).await;
                    continue;
                }
                Verdict::Refused(reason) => return SendOutcome::Refused(reason),
                Verdict::BadDestination(reason) if self.service.has_many_destinations() => {
                    return SendOutcome::Refused(reason);
                }
                Verdict::BadDestination(reason) => (reason, None, false),
                Verdict::Retry { why, after, overloaded } => (why, after, overloaded),
                Verdict::Partial {
                    again,
                    refused,
                    duplicates,
                    why,
                } => {
                    let (count, bytes) = (group.entries.len(), group.bytes);
                    let taken = count.saturating_sub(again.len() + refused.len() + duplicates);
                    let share = |n: usize| bytes * n / count.max(1);
                    report.sent(taken, share(taken), sent);
                    report.duplicates(duplicates);
                    self.reject(
                        key,
                        refused.iter().filter_map(|i| group.entries.get(*i)),
                        &why,
                        EventStatus::Invalid,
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
                return SendOutcome::RetriesExhausted(reason);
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
