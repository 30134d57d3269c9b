//! Values that the model exposes: pane information, screen placements and effects.

use qd_tty::{Rect, Size};

use crate::{
    action::Action,
    ids::{PaneId, TabId},
    mode::Mode,
    spec::PaneSpec,
};

/// Whether panes are drawn with a box around them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, serde::Serialize, serde::Deserialize)]
pub enum Frames {
    /// Each pane has a box of its own.
    #[default]
    On,
    /// Panes have no box. One blank column or row separates neighbours.
    Off,
}

/// The state of a pane's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, serde::Serialize, serde::Deserialize)]
pub enum PaneState {
    /// The program is running.
    #[default]
    Running,
    /// The program has exited, and the pane is held open.
    Exited,
}

/// The model's record of a pane.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct PaneInfo {
    /// The pane's ID.
    pub id: PaneId,
    /// The program or engine that it runs.
    pub spec: PaneSpec,
    /// The title the program set, or else the command; at most 256 characters and free of control characters.
    pub title: String,
    /// The user-given name, bounded like the title.
    pub name: Option<String>,
    /// Whether its program is running.
    pub state: PaneState,
    /// The base mode while it has the focus: [`Mode::Raw`] for programs, [`Mode::Nav`] for built-in views.
    pub home: Mode,
    /// The pane that it replaced, which returns when it closes.
    #[serde(default)]
    pub covers: Option<PaneId>,
}

impl PaneInfo {
    /// Returns the title to display: the user-given name, or else the program's title.
    #[must_use]
    pub fn label(&self) -> &str {
        self.name.as_deref().unwrap_or(&self.title)
    }
}

/// A pane's position on the screen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Placement {
    /// The pane.
    pub pane: PaneId,
    /// The area including the frame.
    pub outer: Rect,
    /// The content area, which may be empty.
    pub inner: Rect,
    /// Whether it has its tab's focus.
    pub focused: bool,
    /// Whether it has a frame. If so, `inner` is `outer` shrunk by one cell on each side.
    pub framed: bool,
    /// Whether it is floating.
    pub floating: bool,
    /// Whether it is collapsed to its title in a stack.
    pub folded: bool,
    /// The size reported to its program: that of `inner`, or the expanded size for a collapsed pane.
    pub content: Size,
}

/// A side of a pane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Edge {
    /// The left one.
    Left,
    /// The right one.
    Right,
    /// The top, with both corners; the title is here.
    Top,
    /// The bottom, with both corners.
    Bottom,
}

/// A part of a pane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Part {
    /// Its content.
    Inner,
    /// Its frame, or the gap to its neighbour.
    Frame(Edge),
}

/// A side effect for the session to carry out. Effects are applied in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Start the pane's program or engine.
    Spawn {
        /// The pane.
        pane: PaneId,
        /// The program or engine to start.
        spec: PaneSpec,
    },
    /// The pane was closed: stop its program and free its resources.
    Close {
        /// The pane.
        pane: PaneId,
    },
    /// Sizes may have changed.
    Relayout,
    /// Something visible changed.
    Redraw,
    /// The focus moved.
    FocusChanged {
        /// The pane that had it; it may be gone.
        from: Option<PaneId>,
        /// The pane that has it.
        to: Option<PaneId>,
    },
    /// A tab was opened, closed, moved, renamed or activated.
    TabChanged,
    /// The key mode changed.
    ModeChanged(Mode),
    /// A pane's default colours changed.
    Recolored(PaneId),
    /// The session ends.
    Quit,
    /// The model does not handle this action. The session runs it on the invocation's target.
    Delegate(Action),
    /// The IDs of a newly created pane or tab.
    Created {
        /// The new pane.
        pane: Option<PaneId>,
        /// The new tab.
        tab: Option<TabId>,
    },
}

/// The result of resolving a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyOutcome {
    /// Send the key to the pane.
    Forward,
    /// Apply these actions in order.
    Run(Vec<Action>),
    /// Apply these actions in order, then give the key to the pane.
    RunThenForward(Vec<Action>),
    /// The key was consumed. Only the mode needs redrawing.
    Swallow,
    /// The key is not bound, and closed the menu.
    Unbound,
}
