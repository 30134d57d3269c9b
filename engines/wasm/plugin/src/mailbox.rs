//! The state that the session's thread and a plugin's thread share.

use std::{
    collections::VecDeque,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use qd_core::Wake;
use qd_plugin_protocol::{
    Event, EventType, Message,
    session::{Command, PermissionRequest, Request, Responder, Response, SessionState},
};
use qd_tty::Size;
use tokio::sync::{Notify, oneshot};

use crate::Picture;

/// The limit for input and pipe messages. The plugin's own timers and results may fill the queue twice as far.
pub(crate) const MAX_QUEUED: usize = 2048;
const MAX_QUEUED_BYTES: usize = 16 << 20;

/// The plugins of this process that may be waiting for an answer.
pub(crate) static WAITING: Mutex<Vec<Weak<Mailbox>>> = Mutex::new(Vec::new());

/// An encoded message that waits for the plugin.
pub(crate) enum Delivery {
    Event(EventType, Vec<u8>),
    /// With the pipe's ID if it comes from the command line.
    Pipe(Option<String>, Vec<u8>),
}

impl Delivery {
    pub(crate) fn event(kind: EventType, fill: impl FnOnce(&mut Event)) -> Self {
        let mut event = Event::new(kind);
        fill(&mut event);
        Self::Event(kind, event.encode_to_vec())
    }

    fn len(&self) -> usize {
        let (Self::Event(_, bytes) | Self::Pipe(_, bytes)) = self;
        bytes.len()
    }
}

pub(crate) struct Mailbox {
    pub(crate) state: Mutex<State>,
    /// Wakes the plugin.
    pub(crate) changed: Notify,
    /// Wakes the session.
    pub(crate) wake: Wake,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) pane: Option<u32>,
    pub(crate) is_hidden: bool,
    pub(crate) size: Size,
    pub(crate) session: Arc<SessionState>,
    queue: VecDeque<Delivery>,
    queued_bytes: usize,
    /// The number of messages that did not fit in the queue.
    pub(crate) dropped: u64,
    pub(crate) requests: Vec<Request>,
    /// One entry for each message from the command line that the plugin has received but not released.
    pub(crate) open_pipes: Vec<String>,
    pub(crate) prompt: Option<Prompt>,
    /// One bit for each [`EventType`].
    pub(crate) subscriptions: u64,
    pub(crate) lists_sessions: bool,
    pub(crate) is_unselectable: bool,
    pub(crate) cursor: Option<(u16, u16)>,
    pub(crate) picture: Option<Arc<Picture>>,
    pub(crate) failure: Option<String>,
}

pub(crate) struct Prompt {
    pub(crate) request: PermissionRequest,
    pub(crate) content_hash: String,
    pub(crate) answer: oneshot::Sender<bool>,
}

impl State {
    pub(crate) fn is_subscribed(&self, kind: EventType) -> bool {
        self.subscriptions >> kind as u32 & 1 == 1
    }

    fn push(&mut self, delivery: Delivery) {
        self.queued_bytes += delivery.len();
        self.queue.push_back(delivery);
    }

    pub(crate) fn pop(&mut self) -> Option<Delivery> {
        let delivery = self.queue.pop_front()?;
        self.queued_bytes -= delivery.len();
        Some(delivery)
    }

    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn request(&mut self, command: Command) -> oneshot::Receiver<Result<Response, String>> {
        let (sender, receiver) = oneshot::channel();
        if self.requests.len() < 2 * MAX_QUEUED {
            let responder = Responder(sender);
            self.requests.push(Request { command, responder });
        } else {
            Responder(sender).respond(Err("the session's queue is full".to_owned()));
        }
        receiver
    }
}

impl Mailbox {
    /// Queues a message from the session. Returns false if it was dropped.
    pub(crate) fn offer(&self, delivery: Delivery) -> bool {
        self.push(delivery, 1)
    }

    /// Queues an event that the plugin itself caused.
    pub(crate) fn post(&self, kind: EventType, fill: impl FnOnce(&mut Event)) {
        self.push(Delivery::event(kind, fill), 2);
    }

    fn push(&self, delivery: Delivery, scale: usize) -> bool {
        let mut state = self.state.lock();
        let bytes = state.queued_bytes + delivery.len();
        let fits = state.failure.is_none() && state.queued() < scale * MAX_QUEUED && bytes <= scale * MAX_QUEUED_BYTES;
        if fits {
            state.push(delivery);
        } else if state.failure.is_none() {
            state.dropped += 1;
        }
        self.changed.notify_one();
        fits
    }

    /// Answers the prompt and all equal ones.
    pub(crate) fn answer_prompt(&self, is_granted: bool) {
        let Some(own) = self.state.lock().prompt.take() else {
            return;
        };
        let is_equal = |prompt: &mut Prompt| prompt.request == own.request && prompt.content_hash == own.content_hash;
        let waiting = WAITING.lock().clone();
        let others = waiting
            .iter()
            .filter_map(|other| other.upgrade()?.state.lock().prompt.take_if(is_equal));
        for prompt in Vec::from_iter(others).into_iter().chain([own]) {
            let _plugin_stopped = prompt.answer.send(is_granted);
        }
    }

    /// Reports the open pipes that are not `blocked` as done.
    pub(crate) fn release_pipes(&self, blocked: &[String]) {
        let mut state = self.state.lock();
        let done = Vec::from_iter(state.open_pipes.extract_if(.., |pipe| !blocked.contains(pipe)));
        let has_news = !done.is_empty();
        for pipe in done {
            drop(state.request(Command::PipeDone(pipe)));
        }
        drop(state);
        if has_news {
            (self.wake)();
        }
    }

    /// Discards what belongs to the run that has ended.
    pub(crate) fn finish(&self, failure: Option<String>) {
        let mut state = self.state.lock();
        for delivery in Vec::from_iter(std::iter::from_fn(|| state.pop())) {
            match delivery {
                // A message that accompanies a restart is meant for the next run.
                Delivery::Pipe(..) if failure.is_none() => state.push(delivery),
                Delivery::Pipe(pipe, _) => state.open_pipes.extend(pipe),
                Delivery::Event(..) => {}
            }
        }
        (state.prompt, state.cursor, state.failure) = (None, None, failure);
        (state.subscriptions, state.lists_sessions, state.is_unselectable) = (0, false, false);
        for pipe in std::mem::take(&mut state.open_pipes) {
            drop(state.request(Command::PipeDone(pipe)));
        }
        drop(state);
        (self.wake)();
    }
}
