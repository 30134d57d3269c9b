//! Actions on sessions, their clients and paste buffers.

use serde::{Deserialize, Serialize};

use crate::action::{Action, ArgWriter};

/// An action on sessions, their clients or paste buffers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionOp {
    /// Rename this session.
    Rename(String),
    /// Prompt for a new session name.
    RenamePrompt,
    /// Switch to the named session, creating it if needed.
    Switch(String),
    /// Paste a paste buffer; 0 is the newest.
    PasteBuffer(usize),
    /// Choose a paste buffer to paste.
    BufferPicker,
    /// List the paste buffers.
    ListBuffers,
    /// Write the Markdown report and the incident bundle.
    Report(BundleScreens),
    /// Start the root view, or offer to end it if it is on.
    RootView,
    /// End the root view.
    EndRootView,
    /// Go to the service that the newest incident harms, or to its finding.
    GoToIncident,
    /// List the attached clients, and detach the chosen one.
    ClientPicker,
    /// Detach every client but the one in use.
    DetachOtherClients,
}

/// The recorded screens that an incident bundle includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BundleScreens {
    /// Only those of engines' panes. A terminal shows whatever its user opened, which redaction cannot judge.
    Engines,
    /// Also those of terminals.
    All,
}

impl SessionOp {
    /// The name of [`SessionOp::Report`].
    pub const REPORT: &str = "report";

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
            Self::Report(_) => Self::REPORT,
            Self::RootView => "root-view",
            Self::EndRootView => "end-root-view",
            Self::GoToIncident => "go-to-incident",
            Self::ClientPicker => "client-picker",
            Self::DetachOtherClients => "detach-other-clients",
        }
    }

    pub(crate) fn write_args(&self, out: &mut ArgWriter) {
        match self {
            Self::Rename(name) | Self::Switch(name) => out.text(name),
            Self::RenamePrompt
            | Self::PasteBuffer(0)
            | Self::BufferPicker
            | Self::ListBuffers
            | Self::RootView
            | Self::EndRootView
            | Self::GoToIncident
            | Self::ClientPicker
            | Self::DetachOtherClients => {}
            Self::PasteBuffer(index) => out.word(index),
            Self::Report(BundleScreens::Engines) => {}
            Self::Report(BundleScreens::All) => out.word("--screens"),
        }
    }
}

impl From<SessionOp> for Action {
    fn from(op: SessionOp) -> Self {
        Self::Session(op)
    }
}
