//! Pairs requests with responses in protocols that respond in order.
//!
//! After a late join or a gap, responses to unseen requests may be due, which would shift every pair. Results are
//! therefore held until the connection has been quiet, or has taken strict turns for a while, without a surplus response.

use std::{collections::VecDeque, fmt::Debug, mem};

use qd_core::Timestamp;

use crate::{Operation, Outcome, Protocol, UndecodedReason, connection::IDLE_TIME, framing::Input};

pub(crate) const MAX_PENDING: usize = 1024;
const MAX_HELD: usize = 1024;
/// The number of consecutive, fully answered turns that confirm the pairing, by the number of shifts since the last
/// pause. A client that stays ahead seems to take turns between the responses that reveal it.
const CONFIRMING_TURNS: [u32; 4] = [16, 128, 1024, 8192];

/// The reason why a decoder cannot continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interruption {
    Undecoded(UndecodedReason),
    /// A response fits no request.
    Mismatch,
    /// The oldest request lasts for the rest of the connection, as replication does.
    Stream,
}

impl From<UndecodedReason> for Interruption {
    fn from(reason: UndecodedReason) -> Self {
        Self::Undecoded(reason)
    }
}

/// A decoder of a protocol that responds in order.
pub(crate) trait OrderedDecoder: Debug + Send + Sync {
    /// Decodes the client's bytes. After `MissingBytes`, the responses to the queued requests can still be decoded.
    fn requests(&mut self, input: &mut Input<'_>, queue: &mut RequestQueue) -> Result<(), Interruption>;
    /// Decodes the server's bytes.
    fn responses(&mut self, input: &mut Input<'_>, queue: &mut RequestQueue) -> Result<(), Interruption>;
    /// Prepares to continue at the start of a request, with nothing outstanding.
    fn restart(&mut self);
    /// Drops the state that unseen requests may have changed.
    fn skip_requests(&mut self) {}
    fn memory_bytes(&self) -> usize;
}

#[derive(Debug, Default)]
pub(crate) struct RequestQueue {
    pub pending: VecDeque<Operation>,
    /// Results that can be reported.
    pub ready: Vec<Operation>,
    /// The reason why the pairing is unconfirmed.
    pub doubt: Option<UndecodedReason>,
    /// Whether a response has ever fitted its request, which proves the protocol.
    pub has_paired: bool,
    held: VecDeque<Operation>,
    /// Whether the server has responded since the last request.
    has_response: bool,
    /// Whether a request was sent amid responses, or a response fitted none, since the last run of strict turns.
    has_overlap: bool,
    strict_turns: u32,
    /// An index into [`CONFIRMING_TURNS`].
    shifts: usize,
    /// The doubt that was last dismissed, which explains a later shift.
    dismissed_doubt: Option<UndecodedReason>,
}

impl RequestQueue {
    pub(crate) fn push(&mut self, mut operation: Operation) -> Result<(), Interruption> {
        operation.shape.iter_mut().for_each(String::shrink_to_fit);
        if self.pending.len() >= MAX_PENDING {
            return Err(UndecodedReason::LimitExceeded.into());
        }
        if mem::take(&mut self.has_response) {
            if self.pending.is_empty() {
                self.note_strict_turn(operation.start);
            } else {
                self.note_overlap();
            }
        }
        self.pending.push_back(operation);
        Ok(())
    }

    pub(crate) fn front(&mut self) -> Result<&mut Operation, Interruption> {
        self.pending.front_mut().ok_or(Interruption::Mismatch)
    }

    /// Counts bytes that continue the newest request.
    pub(crate) fn extend_request(&mut self, bytes: u64) {
        if let Some(operation) = self.pending.back_mut() {
            operation.request_bytes += bytes;
        }
    }

    /// Ends the oldest request, which has succeeded unless it has a status.
    pub(crate) fn complete(&mut self, time: Timestamp) {
        let Some(mut operation) = self.pending.pop_front() else {
            return;
        };
        operation.duration = Some(time.since(operation.start));
        if operation.status.is_none() {
            operation.outcome = Outcome::Succeeded;
        }
        (self.has_response, self.has_paired) = (true, true);
        let Some(reason) = self.doubt else {
            return self.ready.push(operation);
        };
        if self.held.len() >= MAX_HELD
            && let Some(mut oldest) = self.held.pop_front()
        {
            if self.has_overlap || self.strict_turns == 0 {
                oldest.unpair(reason);
            }
            self.ready.push(oldest);
        }
        self.held.push_back(operation);
    }

    /// Reports an error that the server sent without a request.
    pub(crate) fn report_unsolicited(&mut self, protocol: Protocol, shape: &str, status: &str, time: Timestamp) {
        let mut operation = Operation::new(protocol, time);
        operation.shape = Some(shape.to_owned());
        operation.fail(status);
        self.ready.push(operation);
    }

    /// Confirms the pairing at a point where no response can be due.
    pub(crate) fn confirm(&mut self) {
        self.shifts = 0;
        self.dismiss_doubt();
    }

    fn dismiss_doubt(&mut self) {
        self.dismissed_doubt = self.doubt.take().or(self.dismissed_doubt);
        self.ready.extend(mem::take(&mut self.held));
    }

    fn note_strict_turn(&mut self, time: Timestamp) {
        self.strict_turns = self.strict_turns.saturating_add(1);
        if self.strict_turns < CONFIRMING_TURNS[self.shifts] {
            return;
        }
        self.has_overlap = false;
        // A busy connection gives far more evidence in the time for which a quiet one is held.
        let is_due = self
            .held
            .front()
            .is_none_or(|oldest| time.since(oldest.start) >= IDLE_TIME);
        if is_due || self.held.len() >= MAX_HELD {
            self.dismiss_doubt();
        }
    }

    /// Records proof that the server is responding to requests that the decoder does not track.
    pub(crate) fn note_shift(&mut self) {
        self.note_overlap();
        self.shifts = (self.shifts + 1).min(CONFIRMING_TURNS.len() - 1);
        self.doubt = self.doubt.or(self.dismissed_doubt);
    }

    /// Records the close. It confirms the pairing, unless the client may have left with responses due.
    pub(crate) fn note_close(&mut self) {
        if self.pending.is_empty() && self.shifts == 0 {
            self.confirm();
        }
    }

    pub(crate) fn note_overlap(&mut self) {
        self.has_overlap = true;
        self.strict_turns = 0;
    }

    /// Records a silence after the server's turn, which ends any overlap.
    pub(crate) fn note_pause(&mut self) {
        (self.has_overlap, self.shifts) = (false, 0);
    }

    /// Returns whether nothing suggests that the client sends while responses are due.
    pub(crate) fn takes_turns(&self) -> bool {
        !self.has_overlap
    }

    /// Releases the held results when no more evidence will come. They stay paired if the client takes turns.
    pub(crate) fn release(&mut self) {
        if let Some(reason) = self.doubt.filter(|_| self.has_overlap) {
            self.held
                .iter_mut()
                .chain(&mut self.pending)
                .for_each(|operation| operation.unpair(reason));
        }
        self.ready.extend(mem::take(&mut self.held));
    }

    /// Reports the pending requests without durations.
    pub(crate) fn abandon(&mut self, reason: UndecodedReason) {
        for mut operation in mem::take(&mut self.pending) {
            operation.undecoded = Some(reason);
            operation.rows = None;
            self.ready.push(operation);
        }
        self.has_response = false;
        self.doubt = Some(reason);
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let shapes = self
            .pending
            .iter()
            .chain(&self.held)
            .filter_map(|operation| operation.shape.as_ref());
        (self.pending.capacity() + self.held.capacity() + self.ready.capacity()) * size_of::<Operation>()
            + shapes.map(String::capacity).sum::<usize>()
    }
}
