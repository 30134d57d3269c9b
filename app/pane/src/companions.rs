//! The panes that a leading pane wants beside it, such as the logs and the store of the service selected on a map.
//!
//! The leader only describes them, in [`crate::capability::Monitor::companions`]. The session opens, replaces, arranges
//! and closes them as ordinary panes of the leader's tab. It waits until the selection rests, so the leader need not
//! debounce.

use std::collections::BTreeMap;

use qd_mux::PaneSpec;

/// The purpose of a companion. A tab has at most one pane for each role, laid out in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// The requests that the subject serves.
    Requests,
    /// The store that it uses.
    Store,
    /// Its logs.
    Logs,
    /// Its files.
    Files,
    /// Its guest's console.
    Console,
    /// A shell in its directory.
    Shell,
}

impl Role {
    /// Every role, in the order of the layout.
    pub const ALL: [Self; 6] = [
        Self::Requests,
        Self::Store,
        Self::Logs,
        Self::Files,
        Self::Console,
        Self::Shell,
    ];

    /// The pane option that holds a companion's role. The session sets it, and a pane of any kind accepts it.
    pub const OPTION: &str = "companion";

    /// Returns the value of [`Role::OPTION`].
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Store => "store",
            Self::Logs => "logs",
            Self::Files => "files",
            Self::Console => "console",
            Self::Shell => "shell",
        }
    }

    /// Returns the role of a pane, if it is a companion.
    #[must_use]
    pub fn from_spec(spec: &PaneSpec) -> Option<Self> {
        let name = spec.args.get(Self::OPTION)?;
        Self::ALL.into_iter().find(|role| role.as_str() == name)
    }
}

/// A leading pane's current request to the session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Companions {
    /// The exact identity of what the tab was opened for, however the user spelled it. It does not move with the
    /// selection. A new tab whose leader has the subject of an older tab is closed, and the older one is shown. An
    /// empty subject equals no other.
    pub subject: String,
    /// The name for the tab. It applies only to a tab that has no name yet.
    pub tab_name: String,
    /// The rows that the leader needs for its contents, without its frame. It gets at most half of the tab, and all of
    /// it while there are no companions.
    pub rows: u16,
    /// The pane for each role. A role that is left out gives its space to the others.
    ///
    /// A pane is replaced whenever its spec changes, so a spec must not hold times, counters or other values that
    /// change by themselves. `name` is the pane's title, such as `logs ▸ shop`. Options are saved with the session, so
    /// they must not hold secrets. For a shell, use `PaneSpec::default()` with `cwd` and `name`.
    pub panes: BTreeMap<Role, PaneSpec>,
    /// The role to expand where only one companion fits (default: the first).
    pub most_relevant: Option<Role>,
    /// The companion to which the user has asked to go, with the number of that request. Each moves the focus once.
    pub focus_request: Option<(Role, u32)>,
}

impl Companions {
    /// Creates a request without panes.
    pub fn new(subject: impl Into<String>, tab_name: impl Into<String>, rows: u16) -> Self {
        Self {
            subject: subject.into(),
            tab_name: tab_name.into(),
            rows,
            ..Self::default()
        }
    }
}
