//! The interface between a session and its plugins: the state that they may read, in zellij's terms, and their commands.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use qd_tty::{Chord, Rect, Size};

use crate::Permission;

/// The session's handle of a running plugin. None of its methods blocks.
pub trait PluginHandle {
    /// Sets the plugin's pane ID, whether it is on screen, and the state. Call it soon after starting the plugin, and
    /// after every change. It is cheap if the `Arc` is the same as last time.
    fn sync(&self, pane: u32, is_visible: bool, session: &Arc<SessionState>);

    /// Queues a notification if the plugin has subscribed to it.
    fn notify(&self, notification: Notification);

    /// Queues a message, even while the plugin loads. Returns false if the queue is full or the plugin has failed.
    fn pipe(&self, message: PipeMessage) -> bool;

    /// Takes the commands for the session, in order. The plugin waits until each is answered or dropped.
    fn take_requests(&self) -> Vec<Request>;

    /// Returns the question for the user. The plugin is paused until [`Self::answer_permissions`].
    fn permission_request(&self) -> Option<PermissionRequest>;

    /// Answers the question, also for other panes that ask the same about the same file. A grant is stored; a denial
    /// lasts until the plugin is restarted.
    fn answer_permissions(&self, is_granted: bool);

    /// Returns whether the plugin reads [`SessionState::sessions`].
    fn wants_sessions(&self) -> bool;

    /// Returns whether the plugin can take the focus. Bars cannot, but still receive the mouse.
    fn is_selectable(&self) -> bool;
}

/// A question for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PermissionRequest {
    /// The canonical path of the plugin's file.
    pub path: PathBuf,
    /// The permissions that it does not have yet.
    pub permissions: Vec<Permission>,
}

/// One of zellij's input modes. The values are those of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[expect(missing_docs, reason = "zellij documents the modes under these names")]
pub enum InputMode {
    #[default]
    Normal,
    Locked,
    Resize,
    Pane,
    Tab,
    Scroll,
    EnterSearch,
    Search,
    RenameTab,
    RenamePane,
    Session,
    Move,
    Prompt,
    Tmux,
}

impl InputMode {
    /// All modes, indexed by their values.
    #[rustfmt::skip]
    pub const ALL: [Self; 14] = [
        Self::Normal, Self::Locked, Self::Resize, Self::Pane, Self::Tab, Self::Scroll, Self::EnterSearch, Self::Search,
        Self::RenameTab, Self::RenamePane, Self::Session, Self::Move, Self::Prompt, Self::Tmux,
    ];
}

/// A key binding, from which bars derive their hints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyBinding {
    /// The mode in which the key is bound.
    pub mode: InputMode,
    /// The key.
    pub key: Chord,
    /// The actions, each with its name and arguments as in zellij's configuration and separated by spaces:
    /// `SwitchToMode Normal`, `NewPane Down`, `Resize Increase Left`, `GoToTab 3`, `TabNameInput 0`,
    /// `LaunchOrFocusPlugin session-manager`. A binding with an unknown action is left out.
    pub actions: Vec<String>,
}

/// The input mode and the settings that accompany it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ModeInfo {
    /// The current mode.
    pub mode: InputMode,
    /// The mode to which menus return: `Normal`, or `Locked` if keys must be unlocked first.
    pub base_mode: InputMode,
    /// The bindings of all modes.
    pub bindings: Vec<KeyBinding>,
    /// The session's name.
    pub session_name: String,
    /// Whether the user's font lacks the arrow glyphs, as with zellij's `simplified_ui`.
    pub simplified_ui: bool,
}

/// A tab. Its position is its index in the list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TabInfo {
    /// The ID that `--tab-id` takes.
    pub id: u32,
    /// The name.
    pub name: String,
    /// Whether it is the active tab.
    pub is_active: bool,
    /// Whether one pane fills it.
    pub is_fullscreen: bool,
    /// Whether input goes to all its panes.
    pub is_synced: bool,
    /// Whether its floating panes are shown.
    pub shows_floating: bool,
    /// Whether it has an unseen bell.
    pub has_bell: bool,
    /// The name of the active swap layout.
    pub swap_layout: Option<String>,
    /// The whole display.
    pub size: Size,
    /// Its panes.
    pub panes: Vec<PaneInfo>,
}

/// A pane. Plugins see every pane that is not a plugin as a terminal.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PaneInfo {
    /// The ID that `--pane-id` takes.
    pub id: u32,
    /// The title.
    pub title: String,
    /// The location, for a plugin.
    pub plugin: Option<String>,
    /// The command line, for a command pane.
    pub command: Option<String>,
    /// Whether it has the focus among the tiled or the floating panes of its tab.
    pub is_focused: bool,
    /// Whether it floats.
    pub is_floating: bool,
    /// Whether it runs without being shown.
    pub is_hidden: bool,
    /// Whether it can take the focus.
    pub is_selectable: bool,
    /// Whether its process has exited.
    pub has_exited: bool,
    /// The exit status, if known.
    pub exit_status: Option<i32>,
    /// The area with the frame.
    pub area: Rect,
    /// The area inside the frame.
    pub content: Rect,
}

/// A session of this user.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SessionInfo {
    /// The name.
    pub name: String,
    /// Whether it runs. Otherwise it is saved and can be restored.
    pub is_running: bool,
    /// The number of attached clients.
    pub clients: u32,
    /// The time since it was created or saved.
    pub age: Duration,
    /// Its tabs, if known. Those of the current session are taken from [`SessionState::tabs`].
    pub tabs: Vec<TabInfo>,
}

/// Everything that plugins may read. All plugins of a session can share one value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SessionState {
    /// The input mode.
    pub mode: ModeInfo,
    /// The tabs in order.
    pub tabs: Vec<TabInfo>,
    /// All sessions, including this one. Needed only while a plugin [wants them](PluginHandle::wants_sessions).
    pub sessions: Vec<SessionInfo>,
    /// The names of the layouts for a new session. Needed only with `sessions`.
    pub layouts: Vec<String>,
}

/// Something that happened in the session. A plugin receives it only if it has subscribed and has the permission.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notification {
    /// The user pressed a key in any pane.
    InputReceived,
    /// Text was copied to the clipboard.
    Copied,
}

/// The sender of a [`PipeMessage`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum PipeSource {
    /// A key binding.
    #[default]
    Keybind,
    /// The command line, with a unique ID for the pipe.
    Cli(String),
    /// The plugin in this pane.
    Plugin(u32),
}

/// A message for a plugin's `pipe` function.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PipeMessage {
    /// The sender.
    pub source: PipeSource,
    /// The message's name.
    pub name: String,
    /// The content. `None` ends a pipe from the command line.
    pub payload: Option<String>,
    /// Named arguments.
    pub args: BTreeMap<String, String>,
    /// Whether it was addressed to this plugin rather than to all.
    pub is_private: bool,
}

/// Where a new pane goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// Among the tiled panes.
    Tiled,
    /// Among the floating panes.
    Floating,
    /// In place of the focused pane.
    InPlace,
    /// In place of the plugin, which is closed if `close` is set and otherwise returns afterwards.
    ReplacePlugin {
        /// Whether the plugin is closed.
        close: bool,
    },
}

/// The content of a new pane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PaneContent {
    /// The user's shell.
    Shell,
    /// A program with its arguments.
    Command(Vec<String>),
    /// The user's editor on an absolute path, at a line.
    File(PathBuf, Option<u32>),
    /// A plugin's location and configuration.
    Plugin(String, BTreeMap<String, String>),
}

/// A command from a plugin to its session. Its permission has been checked. Names and text are the plugin's own and
/// may contain control characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Runs an action, given as the words of `qd action`: `["go-to-tab", "2"]`, `["close-pane", "--pane-id=3"]`.
    /// Without a target it applies to the focused pane. Respond with the pane or tab that it created.
    Action(Vec<String>),
    /// Opens a pane. Respond with its ID.
    OpenPane {
        /// What it runs.
        content: PaneContent,
        /// Its absolute working directory.
        cwd: PathBuf,
        /// Where it goes.
        placement: Placement,
    },
    /// Closes the plugin's pane.
    CloseSelf,
    /// Hides the plugin's pane, which keeps running.
    HideSelf,
    /// Shows and focuses the plugin's pane, as a floating pane if it was hidden and `float` is set.
    ShowSelf {
        /// Whether a hidden pane returns as a floating one.
        float: bool,
    },
    /// Switches the input mode.
    SwitchMode(InputMode),
    /// Moves the client to another session, which is restored or created if necessary.
    SwitchSession {
        /// The session. `None` creates one with a generated name.
        name: Option<String>,
        /// The position of the tab to show, from 0.
        tab: Option<u32>,
        /// The pane to focus.
        pane: Option<u32>,
        /// The layout of a new session, from [`SessionState::layouts`].
        layout: Option<String>,
        /// The working directory of a new session.
        cwd: Option<PathBuf>,
    },
    /// Ends running sessions.
    KillSessions(Vec<String>),
    /// Deletes a saved session, or all of them with `None`.
    DeleteSavedSession(Option<String>),
    /// Saves this session now.
    SaveSession,
    /// Detaches all clients but the one that last sent input.
    DisconnectOtherClients,
    /// Copies text to the clipboard.
    Copy(String),
    /// Sends a message to other plugins: to `pane`, or else to those at `location` with this `configuration` (one is
    /// started if none runs), or else to all.
    Message {
        /// The message.
        message: PipeMessage,
        /// The receiver's pane.
        pane: Option<u32>,
        /// The receiver's location.
        location: Option<String>,
        /// The receiver's configuration.
        configuration: BTreeMap<String, String>,
        /// The working directory of a receiver that must be started.
        cwd: Option<PathBuf>,
    },
    /// Writes to the standard output of the command-line pipe with this ID.
    PipeOutput {
        /// The ID from [`PipeSource::Cli`].
        pipe: String,
        /// The text.
        text: String,
    },
    /// Reports that the plugin has handled a message of this command-line pipe and does not block it. It is sent once
    /// for each such message, even if the plugin has failed.
    PipeDone(String),
}

/// What a [`Command`] created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Response {
    /// The ID of a new pane.
    pub pane: Option<u32>,
    /// The ID of a new tab.
    pub tab: Option<u32>,
}

/// A command that waits for the session's response.
#[derive(Debug)]
pub struct Request {
    /// The command.
    pub command: Command,
    /// The way to respond. Dropping it means success.
    pub responder: Responder,
}

/// The channel for the result of one [`Request`].
#[derive(Debug)]
pub struct Responder(pub tokio::sync::oneshot::Sender<Result<Response, String>>);

impl Responder {
    /// Sends the result. An error is logged, and passed to the plugin if the protocol has a place for it.
    pub fn respond(self, result: Result<Response, String>) {
        let _plugin_stopped = self.0.send(result);
    }
}
