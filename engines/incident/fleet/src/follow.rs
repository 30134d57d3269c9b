//! Follows a host's logs across lost connections.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use qd_core::retry::RetryPolicy;
use qd_fleet_collector::protocol::{Checkpoint, LogEntry, LogQuery, Message, NoticeKind};
use tokio::sync::mpsc::Sender;

use crate::{Host, HostError, link::Result, shell_logs::Reader};

const RECONNECT: RetryPolicy = RetryPolicy::new(Duration::from_secs(1), Duration::from_secs(15));
/// The most distinct entries after a checkpoint that are recognised when they come again.
const MAX_UNCONFIRMED: usize = 100_000;

/// The state of a query that outlasts its connection.
#[derive(Default)]
pub(crate) struct QueryState {
    pub(crate) reconnects: bool,
    /// Whether the first summary has been delivered.
    pub(crate) has_started: bool,
    /// The position of a collector, or else of shell tools. An older collector has neither.
    pub(crate) checkpoint: Option<Checkpoint>,
    pub(crate) reader: Option<Reader>,
    is_disconnected: bool,
    /// The hashes of the entries that were delivered after the checkpoint, with their counts.
    unconfirmed: HashMap<u64, u64>,
    /// Those that this connection has not repeated yet.
    repeats: HashMap<u64, u64>,
    hasher: RandomState,
}

impl QueryState {
    fn is_repeat(&mut self, entry: &LogEntry) -> bool {
        let hash = self.hasher.hash_one(&entry.text);
        if let Some(count @ 1..) = self.repeats.get_mut(&hash) {
            *count -= 1;
            return true;
        }
        if self.unconfirmed.len() < MAX_UNCONFIRMED {
            *self.unconfirmed.entry(hash).or_default() += 1;
        }
        false
    }

    fn disconnect(&mut self) {
        self.is_disconnected = true;
        self.repeats.clone_from(&self.unconfirmed);
    }

    /// Passes a message on unless it is a checkpoint or a repeat. Returns whether the receiver is still open.
    pub(crate) async fn deliver(&mut self, mut message: Message, results: &Sender<Message>) -> bool {
        if std::mem::take(&mut self.is_disconnected) {
            let text = match self.unconfirmed.len() {
                MAX_UNCONFIRMED.. => "reconnected; some entries may be repeated",
                _ => "reconnected",
            };
            let _seen_by_the_next_send = results.send(Message::notice(NoticeKind::Reconnected, text)).await;
        }
        match &mut message {
            Message::Checkpoint(checkpoint) => {
                self.checkpoint = Some(std::mem::take(&mut **checkpoint));
                (self.unconfirmed, self.repeats) = Default::default();
                return true;
            }
            Message::Entry(entry) if self.checkpoint.is_some() && self.is_repeat(entry) => return true,
            Message::Summary(summary) if self.has_started => summary.warnings.clear(),
            Message::Summary(_) => self.has_started = true,
            _ => {}
        }
        results.send(message).await.is_ok()
    }
}

impl Host {
    /// As [`Host::query_logs`], but after its summary a query that follows reconnects and continues where it was.
    /// [`Message::Notice`] reports that, and a further summary has what may be missing.
    pub async fn follow_logs(&self, mut query: LogQuery, results: &Sender<Message>) -> Result<()> {
        let (mut state, mut backoff) = (
            QueryState {
                reconnects: query.follows,
                ..QueryState::default()
            },
            RECONNECT.backoff(),
        );
        loop {
            let error = match self.run_query(&mut query, &mut state, results).await {
                Err(error @ (HostError::Link(_) | HostError::Timeout(..))) if state.has_started => error,
                result => return result,
            };
            if !state.is_disconnected {
                backoff.reset();
                let _checked_below = results.send(Message::notice(NoticeKind::Disconnected, error)).await;
            }
            state.disconnect();
            if tokio::time::timeout(backoff.next_delay(), results.closed())
                .await
                .is_ok()
            {
                return Ok(());
            }
            self.forget_platform().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn entries_after_the_checkpoint_are_delivered_once() {
        let (mut state, (results, mut messages)) = (QueryState::default(), tokio::sync::mpsc::channel(32));
        // A dot is a checkpoint, and a bar a lost connection.
        for step in ".aab|a|aabac.a".chars() {
            let entry = LogEntry {
                text: step.to_string(),
                ..LogEntry::default()
            };
            match step {
                '|' => state.disconnect(),
                '.' => assert!(state.deliver(Message::Checkpoint(Box::default()), &results).await),
                _ => assert!(state.deliver(Message::Entry(Box::new(entry)), &results).await),
            }
        }
        let texts = std::iter::from_fn(|| messages.try_recv().ok()).map(|message| match message {
            Message::Entry(entry) => entry.text,
            _ => "|".to_owned(),
        });
        assert_eq!(String::from_iter(texts), "aab||aca");
    }
}
