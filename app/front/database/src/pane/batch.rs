//! Ends several sessions after one question. Each has a request of its own, with its own stamp.

use std::{
    cmp::Reverse,
    collections::{HashMap, VecDeque},
};

use qd_core::supervise::PendingReply;
use qd_database::{
    connection::Target,
    control::{self, EndOutcome, EndRequest, Ending},
    model::Session,
    monitor::Reply,
};
use qd_kit::{Confirm, Context, Marks, format};
use qd_os::text::escape_line;

use super::{actions::Action, item::SessionRef, queue::QueueRole, sessions::state_counts, view::DatabaseView};
use crate::cli::rights_advice;

pub(super) const NEEDS_SUDO: &str = "this needs sudo, with which qd ends only one session at a time";

/// The results of a batch so far.
#[derive(Default)]
pub(super) struct Tally {
    ended: usize,
    gone: usize,
    changed: usize,
    /// Requests that were sent, but not seen to take effect.
    unconfirmed: usize,
    failed: usize,
    first_failure: Option<String>,
    /// Requests that were not sent, because the user stopped the batch.
    skipped: usize,
}

impl Tally {
    pub(super) fn add(&mut self, result: Result<EndOutcome, String>) {
        match result {
            Ok(EndOutcome::Ended) => self.ended += 1,
            Ok(EndOutcome::Gone) => self.gone += 1,
            Ok(EndOutcome::Changed) => self.changed += 1,
            Ok(EndOutcome::StillRunning | EndOutcome::Unobserved) => self.unconfirmed += 1,
            Err(cause) => {
                self.failed += 1;
                self.first_failure.get_or_insert(cause);
            }
        }
    }

    /// Returns the final sentence, which is an error unless all have ended.
    pub(super) fn report(&self, ending: Ending, total: usize) -> Result<String, String> {
        let (verb, noun) = match ending {
            Ending::Cancel => ("cancelled", "statement"),
            Ending::Terminate => ("terminated", "session"),
        };
        let all = format::plural(total as u64, noun);
        if self.ended == total {
            return Ok(format!("{verb} {all}"));
        }
        let others = [
            (self.gone, "had already disconnected"),
            (self.changed, "left alone after a change"),
            (self.unconfirmed, "sent, but not seen to end"),
            (self.skipped, "not sent"),
            (self.failed, "failed"),
        ];
        let mut text = format!("{verb} {} of {all}", self.ended);
        let others = others.into_iter().filter(|(count, _)| *count > 0);
        text.extend(others.map(|(count, result)| format!("; {count} {result}")));
        text.extend(self.first_failure.iter().map(|cause| format!(": {cause}")));
        Err(text)
    }
}

/// Requests that are sent one after another, since the monitor observes each before it takes the next.
pub(super) struct Batch {
    ending: Ending,
    total: usize,
    unsent: VecDeque<EndRequest>,
    reply: Option<PendingReply<Reply>>,
    tally: Tally,
}

impl Batch {
    /// Drops the requests that have not been sent. Returns false if there is none.
    pub(super) fn stop(&mut self) -> bool {
        let unsent = std::mem::take(&mut self.unsent).len();
        self.tally.skipped += unsent;
        unsent > 0
    }
}

fn effect(ending: Ending, sessions: &[&Session]) -> String {
    if ending == Ending::Cancel {
        return "Their statements fail and are rolled back, which may lose their transactions' earlier writes."
            .to_owned();
    }
    let has_transaction = |session: &&&Session| session.transaction_seconds.is_some() && !session.waits_for_standby();
    match sessions.iter().filter(has_transaction).count() {
        0 => "Their connections are closed. No open transaction is visible.".to_owned(),
        1 => "Their connections are closed, and 1 open transaction is rolled back.".to_owned(),
        count => format!("Their connections are closed, and {count} open transactions are rolled back."),
    }
}

impl DatabaseView {
    pub(super) fn ask_for_batch(&self, ending: Ending, chosen: &[SessionRef], cx: &mut Context<Self>) {
        let mut sessions = Vec::from_iter(chosen.iter().map(SessionRef::session));
        let name = |session: &&Session| format!("{} {}", session.id, session.client_name());
        let subject = Marks::subject("session", sessions.iter().map(name));
        let server = escape_line(&self.source.name());
        let lines = [
            match ending {
                Ending::Cancel => format!("Cancel the statements of {subject} of {server}?"),
                Ending::Terminate => format!("Terminate {subject} of {server}?"),
            },
            format!("States: {}", state_counts(sessions.iter().copied(), 0)),
            effect(ending, &sessions),
            "A session that has changed since it was shown is left alone.".to_owned(),
        ];
        // Waiters go before their blocker, whose end would let their statements run. Behind an inferred one, all have depth 0.
        let entries = self.queues.entries.iter();
        let depths = entries.map(|entry| {
            (
                self.queues.sessions[entry.index].id,
                (entry.role == QueueRole::Waiter, entry.depth),
            )
        });
        let depths = HashMap::<u64, _>::from_iter(depths);
        sessions.sort_by_key(|session| Reverse(depths.get(&session.id)));
        let requests = sessions.iter().map(|session| EndRequest::from_session(ending, session));
        let action = Action::EndBatch(ending, requests.collect());
        cx.confirm(Confirm::new(lines.join("\n")), action);
    }

    pub(super) fn end_batch(
        &mut self,
        ending: Ending,
        requests: Vec<EndRequest>,
        cx: &mut Context<Self>,
    ) -> Result<(), String> {
        self.prepare_ending(&requests, cx)?;
        self.batch = Some(Batch {
            ending,
            total: requests.len(),
            unsent: requests.into(),
            reply: None,
            tally: Tally::default(),
        });
        self.poll_batch(cx);
        Ok(())
    }

    fn batch_outcome(&self, reply: Reply) -> Result<EndOutcome, String> {
        let target = self.source.target();
        let could_use_sudo = matches!(target, Some(Target::Local(_))) && !qd_root::is_root();
        match reply {
            Reply::Ended(Ok(report)) => Ok(report.outcome),
            Reply::Ended(Err(error)) if could_use_sudo && control::is_permission_error(&error) => {
                Err(NEEDS_SUDO.to_owned())
            }
            Reply::Ended(Err(error)) => {
                let advice = target.map_or("", |target| rights_advice(target, &error));
                Err(format!("{error}{advice}"))
            }
            _ => Err(NEEDS_SUDO.to_owned()),
        }
    }

    /// Counts the reply that has arrived, and sends the next request or else shows the result.
    pub(super) fn poll_batch(&mut self, cx: &mut Context<Self>) {
        let Some(mut batch) = self.batch.take() else { return };
        if let Some(result) = batch.reply.as_mut().and_then(PendingReply::try_take) {
            batch.reply = None;
            // Without a reply, the request may have taken effect or not.
            let outcome = result.map_or(Ok(EndOutcome::Unobserved), |reply| self.batch_outcome(reply));
            batch.tally.add(outcome);
        }
        while batch.reply.is_none() {
            let Some(request) = batch.unsent.pop_front() else {
                return cx.announce(batch.tally.report(batch.ending, batch.total));
            };
            match self.source.end(request) {
                Ok(reply) => {
                    batch.reply = Some(reply);
                    let verb = batch.ending.as_str();
                    let sent = batch.total - batch.unsent.len();
                    cx.announce(Ok(format!("sending {verb} {sent} of {}; Esc stops", batch.total)));
                }
                Err(refusal) => batch.tally.add(Err(refusal.into())),
            }
        }
        self.batch = Some(batch);
    }
}
