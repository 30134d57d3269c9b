//! The values that pass between a pane, its widgets and the session.

use std::{path::PathBuf, time::Duration};

use qd_core::Timestamp;
use qd_mux::{Action, PaneId};
use qd_tty::CursorShape;

/// A request or notification from a pane to the session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PaneEvent {
    /// The title changed. The session also reads the pane's hints again.
    Title(String),
    /// The bell rang.
    Bell,
    /// A program wrote to the clipboard (OSC 52).
    Clipboard(Vec<u8>),
    /// A program requested the clipboard's contents (OSC 52).
    ClipboardQuery,
    /// A program sent a notification.
    Notify {
        /// The heading; may be empty.
        title: String,
        /// The text.
        body: String,
    },
    /// The working directory changed.
    Cwd(PathBuf),
    /// A shell started a command (OSC 133).
    CommandStarted,
    /// The command finished.
    CommandEnded {
        /// Its exit status, if the shell reported one.
        exit: Option<i32>,
        /// Its duration, if its start was seen.
        lasted: Option<Duration>,
    },
    /// The pane's process or engine exited, with a description.
    Exited(String),
    /// The user copied this text, which also ends copy mode.
    Copied(String),
    /// Like `Copied`, but appends to the previous copy.
    CopiedMore(String),
    /// Opens a URL.
    OpenUrl(String),
    /// Runs an action as if the user had requested it.
    Do(Box<Action>),
    /// Shows a line of another pane.
    Go {
        /// The pane.
        pane: PaneId,
        /// The part of the pane, as numbered by its search source.
        part: u32,
        /// The line number in that part.
        line: u64,
    },
    /// Shows a session's recording at a timestamp.
    Recorded {
        /// The session.
        session: String,
        /// The timestamp.
        at: Timestamp,
    },
    /// Pastes text at a shell's prompt without running it.
    ToShell(String),
    /// Copy mode needs a search pattern.
    SearchPrompt {
        /// Whether the search runs towards older lines.
        back: bool,
    },
}

impl From<qd_mux::ConsoleOp> for PaneEvent {
    fn from(op: qd_mux::ConsoleOp) -> Self {
        Self::Do(Box::new(op.into()))
    }
}

/// The reason why a pane rejects an action, in one sentence.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refused(pub String);

impl From<&str> for Refused {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}

impl From<String> for Refused {
    fn from(reason: String) -> Self {
        Self(reason)
    }
}

/// [`View`](crate::View) reports errors as text.
impl From<Refused> for String {
    fn from(refused: Refused) -> Self {
        refused.0
    }
}

/// Whether a pane or a part of it receives the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Focus {
    /// Receives the keys.
    Focused,
    /// Does not receive the keys.
    Unfocused,
}

impl From<bool> for Focus {
    fn from(is_focused: bool) -> Self {
        if is_focused { Self::Focused } else { Self::Unfocused }
    }
}

/// The column, row and shape of the text cursor; `None` hides it.
pub type Cursor = Option<(u16, u16, CursorShape)>;

/// The effect of a key on an input widget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The text is unchanged and the widget stays open.
    Pending,
    /// The text changed.
    Changed,
    /// The widget needs completions for the text before the caret.
    Complete,
    /// The user accepted.
    Submitted,
    /// The user cancelled.
    Cancelled,
}

/// A vertical movement. Positive amounts move down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scroll {
    /// Moves the cursor by rows.
    Rows(i64),
    /// Moves by rows with the mouse wheel or a scroll action. Text scrolls under the cursor.
    Wheel(i64),
    /// Moves by half pages.
    HalfPages(i64),
    /// Moves to the first row.
    Top,
    /// Moves to the last row.
    Bottom,
}

impl Scroll {
    /// Returns the movement that a session action stands for.
    #[must_use]
    pub fn from_action(action: &Action) -> Option<Self> {
        Some(match action {
            Action::ScrollUp => Self::Wheel(-1),
            Action::ScrollDown => Self::Wheel(1),
            Action::HalfPageScrollUp => Self::HalfPages(-1),
            Action::HalfPageScrollDown => Self::HalfPages(1),
            Action::PageScrollUp => Self::HalfPages(-2),
            Action::PageScrollDown => Self::HalfPages(2),
            Action::ScrollToTop => Self::Top,
            Action::ScrollToBottom => Self::Bottom,
            _ => return None,
        })
    }

    /// Returns the distance in rows for a page of `height` rows. Full pages overlap by one row.
    #[must_use]
    pub fn rows(self, height: u16) -> i64 {
        match self {
            Self::Rows(rows) | Self::Wheel(rows) => rows,
            Self::HalfPages(halves) => halves.signum() * (halves.abs() * (i64::from(height) - 1) / 2).max(1),
            Self::Top => i64::MIN,
            Self::Bottom => i64::MAX,
        }
    }

    /// Returns `index` after the movement, at most `last`.
    #[must_use]
    pub fn apply(self, index: usize, last: usize, height: u16) -> usize {
        let rows = self.rows(height);
        let distance = usize::try_from(rows.unsigned_abs()).unwrap_or(usize::MAX);
        let moved = if rows < 0 {
            index.saturating_sub(distance)
        } else {
            index.saturating_add(distance)
        };
        moved.min(last)
    }
}
