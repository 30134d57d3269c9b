//! The handle of a plugin, and the engine that owns its thread.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use parking_lot::Mutex;
use qd_core::{
    Handle, Schema, Severity, SourceId, Wake,
    filter::FieldType,
    supervise::{Context, Engine, EngineHandle, Policy, Restart, Supervisor, SupervisorError},
};
use qd_plugin_protocol::{EventType, Message};
use qd_tty::{Cell, InputEvent, Size};

use crate::{
    Notification, PermissionRequest, PipeMessage, PipeSource, Request, SessionState,
    error::RunError,
    events, grants, keys,
    log::Log,
    mailbox::{Delivery, Mailbox, State},
    plugin_name, run,
};

const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The settings of one plugin.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct PluginConfig {
    /// `file:PATH`, or `zellij:NAME`, a name or a URL, whose file must be in a plugin directory.
    pub location: String,
    /// The settings that the plugin receives.
    pub configuration: BTreeMap<String, String>,
    /// The directory that becomes `/host`.
    pub cwd: PathBuf,
    /// The directory for grants and for `/cache`. It must never come from a layout, which could then grant itself
    /// permissions.
    pub state_dir: PathBuf,
    /// The directory for compiled code (default: the user's WebAssembly cache).
    pub code_cache: Option<PathBuf>,
    /// The initial size.
    pub size: Size,
}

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
    location: String,
    mailbox: Arc<Mailbox>,
    handle: EngineHandle<PluginEngine>,
}

impl Plugin {
    /// Starts loading a plugin. `wake` is called when it has a new picture, request, prompt or failure.
    pub fn start(supervisor: &Supervisor, config: PluginConfig, wake: Wake) -> Result<Self, SupervisorError> {
        let (state, changed) = (Mutex::<State>::default(), tokio::sync::Notify::new());
        state.lock().size = config.size;
        let (mailbox, location) = (Arc::new(Mailbox { state, changed, wake }), config.location.clone());
        let policy = Policy {
            restart: Restart::Never,
            ..Policy::default()
        };
        let source = SourceId::new(plugin_name(&location));
        Ok(Self {
            handle: supervisor.start(source, (config, Arc::clone(&mailbox)), policy)?,
            location,
            mailbox,
        })
    }

    /// Returns the engine, whose records are the plugin's standard error and the host's warnings.
    pub fn engine(&self) -> &dyn Handle {
        &self.handle
    }

    /// Returns the location as it was given.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// Sets the plugin's pane ID, whether it is on screen, and the state. Call it soon after starting the plugin, and
    /// after every change. It is cheap if the `Arc` is the same as last time.
    pub fn sync(&self, pane: u32, is_visible: bool, session: &Arc<SessionState>) {
        let mut state = self.mailbox.state.lock();
        if state.pane != Some(pane) || state.is_hidden == is_visible || !Arc::ptr_eq(&state.session, session) {
            (state.pane, state.is_hidden, state.session) = (Some(pane), !is_visible, Arc::clone(session));
            self.mailbox.changed.notify_one();
        }
    }

    /// Sets the size at which the plugin renders.
    pub fn resize(&self, size: Size) {
        if std::mem::replace(&mut self.mailbox.state.lock().size, size) != size {
            self.mailbox.changed.notify_one();
        }
    }

    /// Queues a key, a mouse event or pasted text. Returns false if plugins cannot receive it or it was dropped.
    pub fn input(&self, event: &InputEvent) -> bool {
        keys::input_event(event).is_some_and(|delivery| self.mailbox.offer(delivery))
    }

    /// Queues a notification if the plugin has subscribed to it.
    pub fn notify(&self, notification: Notification) {
        let (kind, clipboard) = match notification {
            Notification::InputReceived => (EventType::InputReceived, None),
            Notification::Copied => (EventType::CopyToClipboard, Some(events::SYSTEM_CLIPBOARD)),
        };
        if self.mailbox.state.lock().is_subscribed(kind) {
            (self.mailbox).offer(Delivery::event(kind, |event| event.clipboard = clipboard));
        }
    }

    /// Queues a message, even while the plugin loads. Returns false if the queue is full or the plugin has failed.
    pub fn pipe(&self, message: PipeMessage) -> bool {
        let id = match &message.source {
            PipeSource::Cli(id) => Some(id.clone()),
            PipeSource::Keybind | PipeSource::Plugin(_) => None,
        };
        (self.mailbox).offer(Delivery::Pipe(id, events::pipe(message).encode_to_vec()))
    }

    /// Takes the commands for the session, in order. The plugin waits until each is answered or dropped.
    pub fn take_requests(&self) -> Vec<Request> {
        std::mem::take(&mut self.mailbox.state.lock().requests)
    }

    /// Returns the question for the user. The plugin is paused until [`Plugin::answer_permissions`].
    pub fn permission_request(&self) -> Option<PermissionRequest> {
        Some(self.mailbox.state.lock().prompt.as_ref()?.request.clone())
    }

    /// Answers the question, also for other panes that ask the same about the same file. A grant is stored; a denial
    /// lasts until the plugin is restarted.
    pub fn answer_permissions(&self, is_granted: bool) {
        grants::answer(&self.mailbox, is_granted);
    }

    /// Returns whether the plugin reads [`SessionState::sessions`].
    pub fn wants_sessions(&self) -> bool {
        let state = self.mailbox.state.lock();
        state.lists_sessions || state.is_subscribed(EventType::SessionUpdate)
    }

    /// Returns whether the plugin can take the focus. Bars cannot, but still receive the mouse.
    pub fn is_selectable(&self) -> bool {
        !self.mailbox.state.lock().is_unselectable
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

impl Drop for Plugin {
    fn drop(&mut self) {
        // Dropping the future does not cancel the shutdown.
        drop(self.handle.shutdown(STOP_TIMEOUT));
    }
}

struct PluginEngine;

impl Engine for PluginEngine {
    type Config = (PluginConfig, Arc<Mailbox>);
    type Command = ();
    type Reply = ();
    type Snapshot = ();
    type Error = RunError;
    const KIND: &'static str = "plugin";

    fn schema() -> Schema {
        Schema::default().with("plugin", FieldType::Keyword, "The plugin's name")
    }

    async fn run((config, mailbox): Self::Config, cx: Context<Self>) -> Result<(), RunError> {
        let log = Arc::new(Log {
            hub: cx.records(),
            source: cx.source().clone(),
            clock: cx.clock(),
            plugin: plugin_name(&config.location).to_owned(),
            limits: Mutex::default(),
        });
        mailbox.state.lock().failure = None;
        cx.running();
        let (sender, finished) = tokio::sync::oneshot::channel();
        let (shared, thread_log, runtime) = (Arc::clone(&mailbox), Arc::clone(&log), cx.runtime().clone());
        let work = move |stop| drop(sender.send(run::run(config, shared, thread_log, runtime, stop)));
        // Unlike `Context::thread`, this reports a panic as the plugin's failure.
        let stop = cx.stop_token();
        let thread = std::thread::Builder::new().name("qd-plugin".to_owned());
        let result = match thread.spawn(move || work(stop)) {
            Ok(_) => (finished.await).unwrap_or_else(|_| Err(std::io::Error::other("its thread crashed").into())),
            Err(error) => Err(error.into()),
        };
        let failure = result.as_ref().err().map(ToString::to_string);
        failure.iter().for_each(|text| log.write(Severity::Error, text));
        mailbox.finish(failure);
        result
    }
}
