//! Actions on the time cursor, the recording, pipes and alerts. The model stores pipe and alert declarations so that
//! they are saved with the layout. The session interprets them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    action::{Action, ArgWriter},
    registry::Arg,
};

/// The kind of a [`Rule`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleKind {
    /// A pipe.
    Pipe,
    /// An alert.
    Alert,
}

impl RuleKind {
    /// Returns its node name in a layout.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Pipe => "pipe",
            Self::Alert => "alert",
        }
    }

    /// Returns its settings, which layouts and actions share. The first is required.
    #[must_use]
    pub const fn settings(self) -> &'static [Arg] {
        match self {
            Self::Pipe => crate::registry::console::PIPE,
            Self::Alert => crate::registry::console::ALERT,
        }
    }
}

/// A pipe or an alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// Pipe or alert.
    pub kind: RuleKind,
    /// Values, keyed by the names in [`RuleKind::settings`].
    pub settings: BTreeMap<String, String>,
}

/// An action that spans panes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConsoleOp {
    /// Show what every pane did around the time cursor.
    Around,
    /// Open the time menu.
    TimeMenu,
    /// Prompt for a time to move all panes to.
    TimePrompt,
    /// Go back to the pane and the time before the last jump.
    Back,
    /// Show the record behind the newest alert, and what happened around it.
    GoToAlert,
    /// Prompt for a note.
    NotePrompt,
    /// Show pipes, alerts and the recorder, with their counts.
    Pipes,
    /// Choose where to pipe the pane's records.
    PipePicker,
    /// Toggle recording of the pane.
    ToggleRecording,
    /// Choose a saved filter for the pane.
    ViewPicker,
    /// Start the tour, or show its next hint.
    TourNext,
    /// End the tour.
    TourSkip,
    /// Print pipes, alerts, the recorder and the time cursor as JSON.
    Status,
    /// Open the timeline of all records.
    Timeline(String),
    /// Move the time cursor of all panes.
    Time(String),
    /// Add a note to the recording at the current time.
    Note(String),
    /// Set the pane's filter.
    Filter(String),
    /// Save the pane's filter under a name, for every pane and --view.
    SaveView(String),
    /// Remove a pipe.
    RemovePipe(String),
    /// Remove an alert.
    RemoveAlert(String),

    /// Declare a pipe or an alert.
    Add(Rule),
    /// Export a time range of the recording. The file's extension selects the format.
    Export {
        /// The file.
        path: String,
        /// Start of the range.
        from: Option<String>,
        /// End of the range.
        to: Option<String>,
    },
}

impl ConsoleOp {
    /// The action's name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Around => "time-around",
            Self::TimeMenu => "time-menu",
            Self::TimePrompt => "time-prompt",
            Self::Back => "go-back",
            Self::GoToAlert => "go-to-alert",
            Self::NotePrompt => "note-prompt",
            Self::Pipes => "pipes",
            Self::PipePicker => "pipe-picker",
            Self::ToggleRecording => "toggle-recording",
            Self::ViewPicker => "view-picker",
            Self::TourNext => "tour-next",
            Self::TourSkip => "tour-skip",
            Self::Status => "console-status",
            Self::Timeline(_) => "timeline",
            Self::Time(_) => "time",
            Self::Note(_) => "note",
            Self::Filter(_) => "filter",
            Self::SaveView(_) => "save-view",
            Self::RemovePipe(_) => "remove-pipe",
            Self::RemoveAlert(_) => "remove-alert",

            Self::Add(rule) => match rule.kind {
                RuleKind::Pipe => "add-pipe",
                RuleKind::Alert => "add-alert",
            },
            Self::Export { .. } => "export",
        }
    }

    pub(crate) fn write_args(&self, out: &mut ArgWriter) {
        match self {
            Self::Timeline(text) | Self::Filter(text) if text.is_empty() => {}
            Self::Timeline(text)
            | Self::Time(text)
            | Self::Note(text)
            | Self::Filter(text)
            | Self::SaveView(text)
            | Self::RemovePipe(text)
            | Self::RemoveAlert(text) => out.text(text),
            Self::Add(rule) => {
                let value = |arg: &Arg| rule.settings.get(arg.name).map(String::as_str);
                let all = rule.kind.settings();
                all[1..].iter().for_each(|arg| out.flag(arg.name, value(arg)));
                out.text(value(&all[0]).unwrap_or_default());
            }
            Self::Export { path, from, to } => {
                out.flag("from", from.as_deref());
                out.flag("to", to.as_deref());
                out.text(path);
            }
            _ => {}
        }
    }
}

impl From<ConsoleOp> for Action {
    fn from(op: ConsoleOp) -> Self {
        Self::Console(op)
    }
}
