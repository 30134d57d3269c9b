//! `qd action` requests that wait for the program of a pane that they opened.

use qd_mux::{PaneId, WaitCondition};
use qd_proto::ActionReply;

use super::Clients;

/// A `qd action` request that waits for a pane.
#[derive(Debug)]
pub(super) struct PendingReply {
    client: u32,
    pane: PaneId,
    until: WaitCondition,
    /// The program's last exit status.
    status: Option<u8>,
}

impl Clients {
    /// Delays a request's reply until the pane that it opened meets the condition.
    pub(crate) fn wait_for(&mut self, client: u32, pane: PaneId, until: WaitCondition) {
        self.waiting.push(PendingReply {
            client,
            pane,
            until,
            status: None,
        });
    }

    /// Replies to the requests that waited for this exit.
    pub(crate) fn program_ended(&mut self, pane: PaneId, exit_code: Option<i32>) {
        let status = exit_code.unwrap_or(128).to_le_bytes()[0];
        self.answer_waiting(pane, |request| {
            request.status = Some(status);
            let is_met = match request.until {
                WaitCondition::Closed => false,
                WaitCondition::Exit => true,
                WaitCondition::Success => status == 0,
                WaitCondition::Failure => status != 0,
            };
            is_met.then_some((status, ""))
        });
    }

    /// Replies to the requests that waited for a closed pane.
    pub(crate) fn pane_closed(&mut self, pane: PaneId) {
        self.answer_waiting(pane, |request| match (request.status, request.until) {
            (Some(status), _) => Some((status, "")),
            (None, WaitCondition::Closed) => Some((0, "")),
            (None, _) => Some((1, "the pane was closed before its program exited")),
        });
    }

    /// Replies to the requests that waited for a program that could not be started.
    pub(crate) fn fail_waiting(&mut self, pane: PaneId, status: u8, error: &str) {
        self.answer_waiting(pane, |_| Some((status, error)));
    }

    /// Replies to each request for a pane for which `outcome` returns a status and an error.
    fn answer_waiting<'a>(&mut self, pane: PaneId, outcome: impl Fn(&mut PendingReply) -> Option<(u8, &'a str)>) {
        for mut request in Vec::from_iter(self.waiting.extract_if(.., |request| request.pane == pane)) {
            match outcome(&mut request) {
                Some((status, error)) => {
                    let (output, error) = (format!("{pane}\n"), error.to_owned());
                    self.reply(request.client, ActionReply { status, output, error });
                }
                None => self.waiting.push(request),
            }
        }
    }
}
