//! Message types.

use qd_tty::{InputEvent, Size};
use serde::{Deserialize, Serialize};

/// Capabilities of the outer terminal, as detected by the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Capabilities {
    /// Supported output features.
    pub paint: qd_frame::Caps,
    /// The kitty keyboard protocol.
    pub kitty_keyboard: bool,
    /// The UI must draw only ASCII (`--ascii`, or a locale that is not UTF-8).
    pub ascii: bool,
    /// Whether the terminal's background is light, if known.
    pub light: Option<bool>,
}

/// The purpose of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    /// Show the session and send input to it.
    Attach(Attach),
    /// Run one action and disconnect.
    Action(ActionRequest),
    /// Query the session's status.
    Info,
    /// End the session.
    Kill,
    /// Update environment variables, as [`Attach::env`] does.
    Environment(Vec<(String, Option<String>)>),
    /// Stream session events.
    Subscribe(Subscribe),
    /// Publish messages to subscribers: [`ClientMsg::Pipe`] follows, and [`ClientMsg::Detach`] at the end.
    Pipe {
        /// The pipe's name.
        name: String,
        /// The pane that the caller runs in, if any.
        from_pane: Option<u32>,
    },
    /// Set the line of the demo's guide, in which backticks enclose keys. The demo sends it only to the server that it
    /// has started, so servers of 0.3.0 need not know it.
    Guide(String),
}

/// A subscription to session events.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Subscribe {
    /// Event names. Empty means all events.
    pub events: Vec<String>,
    /// Panes whose screens are sent whenever they change.
    pub panes: Vec<u32>,
}

/// Permissions of an attached client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttachMode {
    /// Full access.
    Interactive,
    /// View only.
    ReadOnly,
}

/// The first message of a client that attaches.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attach {
    /// The size of its terminal.
    pub size: Size,
    /// Its terminal's capabilities.
    pub caps: Capabilities,
    /// Its permissions.
    pub mode: AttachMode,
    /// Environment variables that the session refreshes on attach (`SSH_AUTH_SOCK`, `DISPLAY`, …). `None` means unset.
    pub env: Vec<(String, Option<String>)>,
    /// The path of its terminal, for listings.
    pub tty: Option<String>,
    /// Detach every other client.
    pub exclusive: bool,
    /// The client is on another machine, so its round-trip time is displayed.
    pub remote: bool,
}

/// One action from the command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActionRequest {
    /// The action's name and its arguments, as typed.
    pub words: Vec<String>,
    /// The working directory of the caller.
    pub cwd: Option<String>,
    /// The pane that the caller runs in (`QD_PANE_ID`), if any.
    pub from_pane: Option<u32>,
}

/// The result of an action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActionReply {
    /// Exit status: 0 success, 1 failure, 2 unknown action or invalid arguments.
    pub status: u8,
    /// Text for standard output.
    pub output: String,
    /// Text for standard error.
    pub error: String,
}

impl ActionReply {
    /// The end of the error for an action that lacks `--yes`. It is text, so that a client of any release can print it.
    const NEEDS_CONFIRMATION: &str = "; add --yes to confirm";

    /// Creates the refusal of an action that runs only with `--yes`. `loss` says what it would end.
    #[must_use]
    pub fn unconfirmed(loss: &str) -> Self {
        Self {
            status: 2,
            output: String::new(),
            error: format!("{loss}{}", Self::NEEDS_CONFIRMATION),
        }
    }

    /// Returns what the action would end, if this reply is [`ActionReply::unconfirmed`].
    #[must_use]
    pub fn unconfirmed_loss(&self) -> Option<&str> {
        let loss = self.error.strip_suffix(Self::NEEDS_CONFIRMATION);
        loss.filter(|_| self.status == 2)
    }
}

/// A session, for listings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionInfo {
    /// The session's name.
    pub name: String,
    /// The server's process id.
    pub pid: u32,
    /// Creation time, in seconds since the Unix epoch.
    pub created: u64,
    /// Number of attached clients.
    pub clients: u32,
    /// Number of tabs.
    pub tabs: u32,
    /// Number of panes.
    pub panes: u32,
    /// The server's build.
    pub build: String,
}

/// A terminal's path, with the IDs that let another process verify that it opened the same device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tty {
    /// Path of the device file.
    pub path: String,
    /// ID of the file system (each container has its own `/dev/pts`).
    pub dev: u64,
    /// Inode number.
    pub ino: u64,
    /// Device number.
    pub rdev: u64,
}

/// From a client to the server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientMsg {
    /// The first message.
    Open(Purpose),
    /// User input, in order.
    Input(Vec<InputEvent>),
    /// The terminal has a new size.
    Resize(Size),
    /// Updated terminal capabilities.
    Caps(Capabilities),
    /// The frame with this number has been written to the terminal.
    Ack(u64),
    /// Request a full repaint, for example after the client was stopped and continued.
    Repaint,
    /// The client is detaching.
    Detach,
    /// One message of a pipe.
    Pipe(String),
    /// Lets the server write to this terminal directly. The client does not write to it again until the server releases
    /// it, by sending a final message or closing the connection. The message may carry a [loan](crate::loan) of the
    /// terminal's input.
    Direct(Tty),
    /// Bytes that the client needs written to its terminal. The server sends them before the next frame, by the same
    /// path.
    Own(#[serde(with = "bytes")] Vec<u8>),
}

/// Whether and how to create a session that is not running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum CreateMode {
    /// Do not create it.
    #[default]
    No,
    /// Create a new session.
    New,
    /// Restore it from its saved state.
    Past,
}

/// From the server to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServerMsg {
    /// Bytes for the terminal. The client sends `Ack(number)` once they are written.
    Frame {
        /// Increasing sequence number.
        number: u64,
        /// Terminal output.
        #[serde(with = "bytes")]
        bytes: Vec<u8>,
    },
    /// The client was detached. The session keeps running.
    Detached {
        /// Message for the user.
        reason: String,
    },
    /// The session has ended.
    Ended {
        /// Message for the user.
        reason: String,
    },
    /// The client should attach to another session.
    Switch {
        /// The session's name.
        session: String,
        /// Whether to create it if it is not running.
        make: CreateMode,
    },
    /// The session was upgraded. The client should re-execute as the new build.
    Upgraded {
        /// Path of the new executable.
        exe: String,
    },
    /// A session event, as a line of JSON.
    Event(String),
    /// The response to an action.
    Action(ActionReply),
    /// The response to `Info`.
    Info(SessionInfo),
    /// The request was rejected.
    Refused {
        /// Message for the user.
        reason: String,
    },
}

/// Serializes bytes as one byte string rather than a sequence of numbers.
mod bytes {
    use serde::{Deserializer, Serializer, de::Visitor};

    pub(super) fn serialize<S: Serializer>(v: &[u8], s: S) -> Result<S::Ok, S::Error> {
        s.serialize_bytes(v)
    }

    struct Bytes;

    impl Visitor<'_> for Bytes {
        type Value = Vec<u8>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("bytes")
        }

        fn visit_bytes<E>(self, v: &[u8]) -> Result<Vec<u8>, E> {
            Ok(v.to_vec())
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        d.deserialize_bytes(Bytes)
    }
}
