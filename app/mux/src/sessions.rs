//! Actions on whole sessions: to rename this one, to go to another one. A part of the actions, apart for its subject.

use serde::{Deserialize, Serialize};

use crate::action::{Action, Spelling};

/// What can be done with sessions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionOp {
    /// Give this session another name.
    Rename(String),
    /// Ask for one.
    RenamePrompt,
    /// Go to the session of this name; make it when it is not there.
    Switch(String),
    /// Paste a paste buffer; 0 is the newest.
    PasteBuffer(usize),
    /// Choose a paste buffer to paste.
    BufferPicker,
    /// List the paste buffers.
    ListBuffers,
}

impl SessionOp {
    /// The action's name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Rename(_) => "rename-session",
            Self::RenamePrompt => "rename-session-prompt",
            Self::Switch(_) => "switch-session",
            Self::PasteBuffer(_) => "paste-buffer",
            Self::BufferPicker => "buffer-picker",
            Self::ListBuffers => "list-buffers",
        }
    }

    pub(crate) fn spell(&self, out: &mut Spelling) {
        match self {
            Self::Rename(name) | Self::Switch(name) => out.text(name),
            Self::RenamePrompt | Self::PasteBuffer(0) | Self::BufferPicker | Self::ListBuffers => {}
            Self::PasteBuffer(index) => out.word(index),
        }
    }
}

impl From<SessionOp> for Action {
    fn from(op: SessionOp) -> Self {
        Self::Session(op)
    }
}
