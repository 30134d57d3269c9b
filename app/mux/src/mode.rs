//! Key modes and their names. The keymap holds their bindings, and the model switches between them.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::ids::ParseWordError;

/// The key mode, which is always shown on the screen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Keys go to the pane's program, except the leader.
    #[default]
    Raw,
    /// Keys go to a built-in view.
    Nav,
    /// Keys go to a prompt.
    Input,
    /// The leader was pressed, and the next key selects from its menu.
    Leader,
    /// The window menu: split, zoom, break out, swap.
    Window,
    /// The tab menu.
    Tab,
    /// The menu of new panes.
    New,
    /// The scrollback: move, search, select, copy.
    Copy,
    /// Keys resize the pane.
    Resize,
    /// Keys move the pane.
    Move,
    /// The session menu.
    Session,
    /// All keys go to the program, even the leader. Pressing the leader twice unlocks.
    Lock,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 12] = [
        Self::Raw,
        Self::Nav,
        Self::Input,
        Self::Leader,
        Self::Window,
        Self::Tab,
        Self::New,
        Self::Copy,
        Self::Resize,
        Self::Move,
        Self::Session,
        Self::Lock,
    ];

    /// Returns the name in capitals: `RAW`, `LEADER`, ….
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Raw => "RAW",
            Self::Nav => "NAV",
            Self::Input => "INPUT",
            Self::Leader => "LEADER",
            Self::Window => "WINDOW",
            Self::Tab => "TAB",
            Self::New => "NEW",
            Self::Copy => "COPY",
            Self::Resize => "RESIZE",
            Self::Move => "MOVE",
            Self::Session => "SESSION",
            Self::Lock => "LOCK",
        }
    }

    /// The name in keymaps and on the command line: `raw`, `leader`, ….
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Nav => "nav",
            Self::Input => "input",
            Self::Leader => "leader",
            Self::Window => "window",
            Self::Tab => "tab",
            Self::New => "new",
            Self::Copy => "copy",
            Self::Resize => "resize",
            Self::Move => "move",
            Self::Session => "session",
            Self::Lock => "lock",
        }
    }

    /// Whether the mode stays active after a bound key, unlike a menu.
    #[must_use]
    pub const fn sticky(self) -> bool {
        !self.is_menu()
    }

    /// Whether the mode is a menu, which closes after one key.
    #[must_use]
    pub const fn is_menu(self) -> bool {
        matches!(
            self,
            Self::Leader | Self::Window | Self::Tab | Self::New | Self::Session
        )
    }

    /// Whether unbound keys go to the pane or prompt.
    #[must_use]
    pub const fn is_base(self) -> bool {
        matches!(self, Self::Raw | Self::Nav | Self::Input)
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Mode {
    type Err = ParseWordError;

    /// Parses a mode's name, its word on the screen, or zellij's name for it.
    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let s = match s.to_ascii_lowercase().as_str() {
            "normal" | "terminal" => "raw",
            "view" => "nav",
            "locked" => "lock",
            "pane" => "window",
            "scroll" | "search" => "copy",
            "tmux" => "leader",
            _ => s,
        };
        Self::ALL
            .into_iter()
            .find(|m| m.name().eq_ignore_ascii_case(s))
            .ok_or_else(|| ParseWordError {
                value: s.to_owned(),
                what: "a mode",
                expected: Self::ALL.map(Self::name).join(", "),
            })
    }
}
