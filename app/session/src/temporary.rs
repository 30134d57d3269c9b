//! The kinds of session that live only as long as the command that shows them.

use qd_config::{Config, Toggle};
use qd_mux::PaneSpec;

/// The variable by which a client reports that it attaches for the view that it has just opened.
pub const VIEW_VARIABLE: &str = "QD_VIEW";

/// The recording of a temporary session is usually in memory.
const MAX_RECORDING_BYTES: usize = 32 << 20;

/// A session without a holder, which is never saved and ends when its client leaves.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub enum TemporarySession {
    /// One view without a tab bar. Its programs do not get the session's name.
    Tool {
        /// The view.
        spec: Box<PaneSpec>,
        /// The message with the reason why nothing is recorded, if that is so.
        unrecorded_notice: Option<String>,
    },
    /// A console with the layout of the options, a row for [`qd_proto::Purpose::Guide`], and further entries in its
    /// palette. It also ends with its first pane.
    GuidedConsole(Vec<PaletteEntry>),
}

/// An entry that the command of a temporary console adds to the palette.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct PaletteEntry {
    /// The text of its row.
    pub title: String,
    /// The action that it runs, as the arguments of `qd action`.
    pub action: Vec<String>,
}

impl PaletteEntry {
    /// Creates an entry.
    pub fn new(title: impl Into<String>, action: Vec<String>) -> Self {
        Self {
            title: title.into(),
            action,
        }
    }
}

impl TemporarySession {
    /// Returns why nothing is recorded, if that is so.
    pub(crate) fn notice(&self) -> Option<&str> {
        match self {
            Self::Tool { unrecorded_notice, .. } => unrecorded_notice.as_deref(),
            Self::GuidedConsole(_) => None,
        }
    }
}

/// Turns off the parts of a configuration that are meant for lasting sessions.
pub(crate) fn restrict(config: &mut Config, kind: &TemporarySession) {
    if kind.notice().is_some() {
        config.recorder = Toggle::Off;
    }
    config.serialize = Toggle::Off;
    config.recorder_bytes = config.recorder_bytes.min(MAX_RECORDING_BYTES);
    config.default_cwd = None;
    config.hooks.clear();
}
