//! A running plugin, as its pane and its session use it.

use std::{sync::Arc, time::Duration};

use qd_core::Handle;
use qd_plugin_protocol::{
    EventType, Message,
    session::{Notification, PermissionRequest, PipeMessage, PipeSource, PluginHandle, Request, SessionState},
};
use qd_tty::{Cell, InputEvent, Size};

use crate::{
    input,
    mailbox::{Delivery, Mailbox},
};

const SYSTEM_CLIPBOARD: u32 = 2;
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The output of a plugin's `render`. Theme colours are ANSI colours, which the pane replaces by its theme's.
#[derive(Debug, PartialEq, Eq)]
pub struct Picture {
    /// The rows, from the top.
    pub rows: Vec<Vec<Cell>>,
    /// The column and row of the text cursor, if the plugin shows one.
    pub cursor: Option<(u16, u16)>,
}

/// A running plugin. Dropping it stops the plugin and the commands that it runs.
pub struct Plugin {
    pub(crate) location: String,
    pub(crate) mailbox: Arc<Mailbox>,
    pub(crate) handle: Box<dyn Handle>,
}

impl Plugin {
    /// Returns the engine, whose records are the plugin's standard error and the host's warnings.
    pub fn engine(&self) -> &dyn Handle {
        &*self.handle
    }

    /// Returns the location as it was given.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// Sets the size at which the plugin renders.
    pub fn resize(&self, size: Size) {
        if std::mem::replace(&mut self.mailbox.state.lock().size, size) != size {
            self.mailbox.changed.notify_one();
        }
    }

    /// Queues a key, a mouse event or pasted text. Returns false if plugins cannot receive it or it was dropped.
    pub fn input(&self, event: &InputEvent) -> bool {
        input::event(event).is_some_and(|delivery| self.mailbox.offer(delivery))
    }

    /// Returns the latest picture, which may have an earlier size.
    pub fn picture(&self) -> Option<Arc<Picture>> {
        self.mailbox.state.lock().picture.clone()
    }

    /// Returns why the plugin has stopped. The text may contain control characters.
    pub fn failure(&self) -> Option<String> {
        self.mailbox.state.lock().failure.clone()
    }

    /// Loads the file again and starts a new instance.
    pub fn restart(&self) {
        let mut state = self.mailbox.state.lock();
        (state.failure, state.picture) = (None, None);
        drop(state);
        self.handle.restart();
    }
}

impl PluginHandle for Plugin {
    fn sync(&self, pane: u32, is_visible: bool, session: &Arc<SessionState>) {
        let mut state = self.mailbox.state.lock();
        if state.pane != Some(pane) || state.is_hidden == is_visible || !Arc::ptr_eq(&state.session, session) {
            (state.pane, state.is_hidden, state.session) = (Some(pane), !is_visible, Arc::clone(session));
            self.mailbox.changed.notify_one();
        }
    }

    fn notify(&self, notification: Notification) {
        let (kind, clipboard) = match notification {
            Notification::InputReceived => (EventType::InputReceived, None),
            Notification::Copied => (EventType::CopyToClipboard, Some(SYSTEM_CLIPBOARD)),
        };
        if self.mailbox.state.lock().is_subscribed(kind) {
            (self.mailbox).offer(Delivery::event(kind, |event| event.clipboard = clipboard));
        }
    }

    fn pipe(&self, message: PipeMessage) -> bool {
        let id = match &message.source {
            PipeSource::Cli(id) => Some(id.clone()),
            PipeSource::Keybind | PipeSource::Plugin(_) => None,
        };
        (self.mailbox).offer(Delivery::Pipe(id, input::pipe(message).encode_to_vec()))
    }

    fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.mailbox.state.lock().requests)
    }

    fn permission_request(&self) -> Option<PermissionRequest> {
        Some(self.mailbox.state.lock().prompt.as_ref()?.request.clone())
    }

    fn answer_permissions(&self, is_granted: bool) {
        self.mailbox.answer_prompt(is_granted);
    }

    fn wants_sessions(&self) -> bool {
        let state = self.mailbox.state.lock();
        state.lists_sessions || state.is_subscribed(EventType::SessionUpdate)
    }

    fn is_selectable(&self) -> bool {
        !self.mailbox.state.lock().is_unselectable
    }
}

impl Drop for Plugin {
    fn drop(&mut self) {
        // Dropping the future does not cancel the shutdown.
        drop(self.handle.shutdown(STOP_TIMEOUT));
    }
}
