//! Errors from parsing an action ([`ActionError`], [`WordsError`]) and from applying one ([`ApplyError`]).

use crate::ids::{Direction, PaneId, TabId};

fn hint(closest: Option<&str>) -> String {
    closest
        .map(|c| format!("; did you mean \u{201c}{c}\u{201d}?"))
        .unwrap_or_default()
}

/// An error in an action's name or arguments.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ActionError {
    /// The line is empty.
    #[error("missing action name; \u{201c}list-commands\u{201d} lists all actions")]
    Empty,
    /// No action has this name.
    #[error("unknown action \u{201c}{name}\u{201d}{}", hint(*closest))]
    Unknown {
        /// The name as given.
        name: String,
        /// The most similar known name.
        closest: Option<&'static str>,
    },
    /// An argument is missing.
    #[error("{action}: missing {argument}; usage: {usage}")]
    Missing {
        /// The action.
        action: &'static str,
        /// The missing argument.
        argument: String,
        /// The action's usage line.
        usage: String,
    },
    /// An argument has an invalid value.
    #[error("{action}: invalid {argument} \u{201c}{value}\u{201d}: {expected}")]
    Value {
        /// The action.
        action: &'static str,
        /// The argument.
        argument: String,
        /// The value as given.
        value: String,
        /// A description of the valid values.
        expected: String,
    },
    /// The action has no such flag.
    #[error("{action}: unknown flag \u{201c}{flag}\u{201d}{}", hint(closest.as_deref()))]
    Flag {
        /// The action.
        action: &'static str,
        /// The flag as given.
        flag: String,
        /// The most similar known flag.
        closest: Option<String>,
    },
    /// An unexpected argument.
    #[error("{action}: unexpected argument \u{201c}{word}\u{201d}; usage: {usage}")]
    Extra {
        /// The action.
        action: &'static str,
        /// The argument as given.
        word: String,
        /// The action's usage line.
        usage: String,
    },
    /// Two flags conflict.
    #[error("{action}: {one} and {other} cannot be used together")]
    Conflict {
        /// The action.
        action: &'static str,
        /// The first flag.
        one: &'static str,
        /// The second flag.
        other: &'static str,
    },
    /// A target is not an id.
    #[error("invalid {flag} \u{201c}{value}\u{201d}: expected an ID from {list}")]
    Target {
        /// `--pane-id` or `--tab-id`.
        flag: &'static str,
        /// The action that lists them.
        list: &'static str,
        /// The value as given.
        value: String,
    },
}

/// An error in splitting a command line into arguments.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WordsError {
    /// A quote is not closed.
    #[error("the {quote} opened at column {} is never closed", at + 1)]
    Unclosed {
        /// The quote's character.
        quote: char,
        /// The byte offset of the quote.
        at: usize,
    },
    /// The line ends in a backslash.
    #[error("the line ends in a backslash; write \\\\ for one")]
    Backslash {
        /// The byte offset of the backslash.
        at: usize,
    },
}

/// The reason why an action cannot be applied in the current state. The model is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The session has no pane.
    #[error("there is no pane")]
    NoPane,
    /// The session has no tab.
    #[error("there is no tab")]
    NoTab,
    /// No pane has this id.
    #[error("pane {0} not found")]
    UnknownPane(PaneId),
    /// No tab has this id.
    #[error("tab with ID {0} not found")]
    UnknownTab(TabId),
    /// The tab index is out of range.
    #[error("tab {index} not found: tabs are numbered 1 to {count}")]
    NoTabAt {
        /// The index, from 1.
        index: u32,
        /// How many tabs there are.
        count: usize,
    },
    /// No tab has this name.
    #[error("tab \u{201c}{name}\u{201d} not found{}", hint(closest.as_deref()))]
    NoTabNamed {
        /// The name.
        name: String,
        /// The most similar tab name.
        closest: Option<String>,
    },
    /// The focus cannot move that way.
    #[error("{}", match .0 {
        Direction::Left => "no pane to the left",
        Direction::Right => "no pane to the right",
        Direction::Up => "no pane above",
        Direction::Down => "no pane below",
    })]
    NoNeighbour(Direction),
    /// The tab has one pane.
    #[error("there is only one pane in this tab")]
    OnlyPane,
    /// The session has one tab.
    #[error("there is only one tab")]
    OnlyTab,
    /// The pane is the tab's only tiled pane.
    #[error("this is the tab's only tiled pane")]
    OnlyTile,
    /// The pane does not float.
    #[error("the pane is not floating")]
    NotFloating,
    /// The pane floats.
    #[error("the pane is floating")]
    Floats,
    /// The tab has no floating pane.
    #[error("there are no floating panes")]
    NoFloating,
    /// The floating panes are shown.
    #[error("the floating panes are already visible")]
    FloatingShown,
    /// The floating panes are hidden.
    #[error("no floating pane is visible")]
    FloatingHidden,
    /// Fewer than two panes are marked.
    #[error("fewer than two panes are marked; mark panes with toggle-pane-in-group")]
    NoGroup,
    /// A floating pane cannot go further.
    #[error("the pane is already at the edge")]
    AtEdge,
    /// Both operands are the same pane.
    #[error("source and target are the same pane")]
    SamePane,
    /// The pane is hidden by one that was opened in its place.
    #[error("pane {pane} is hidden by pane {by}, which was opened in its place")]
    Covered {
        /// The pane.
        pane: PaneId,
        /// The one in its place.
        by: PaneId,
    },
    /// No arrangement has this name.
    #[error("no layout named \u{201c}{name}\u{201d}{}", hint(closest.as_deref()))]
    NoLayout {
        /// The name.
        name: String,
        /// The most similar known name.
        closest: Option<String>,
    },
    /// None of the layout file's arrangements fits the number of panes.
    #[error("none of the session's layouts fits {count} panes")]
    NoArrangement {
        /// The number of panes.
        count: usize,
    },
    /// The arrangement is for another number of panes.
    #[error("the layout \u{201c}{name}\u{201d} does not fit {count} panes")]
    NoForm {
        /// Its name.
        name: String,
        /// The number of panes.
        count: usize,
    },
    /// No other pane had the focus before.
    #[error("no other pane had the focus before")]
    NoLastPane,
    /// No other tab was active before.
    #[error("no other tab was active before")]
    NoLastTab,
    /// A split would make panes too small.
    #[error("no room to split: {cols}x{rows} cells left, a pane needs {need_cols}x{need_rows}")]
    NoRoom {
        /// Columns of the pane to split.
        cols: u16,
        /// Its rows.
        rows: u16,
        /// Columns a pane needs.
        need_cols: u16,
        /// Rows a pane needs.
        need_rows: u16,
    },
    /// The pane has no border that could move this way.
    #[error("the pane has no border that could move {}", match .0 {
        Some(d) => d.word(),
        None => "in any direction",
    })]
    NoBorder(Option<Direction>),
    /// The border cannot move further.
    #[error("no room to resize: a pane needs {need_cols}x{need_rows}")]
    NoRoomToResize {
        /// Columns a pane needs.
        need_cols: u16,
        /// Rows a pane needs.
        need_rows: u16,
    },
}
