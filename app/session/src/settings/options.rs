//! The options that a session is started with.

use std::path::PathBuf;

use qd_sockets::SocketDir;
use qd_tty::Size;

use crate::replay::Replay;

/// The options of a new session.
#[derive(Debug)]
pub struct Options {
    /// The session's name.
    pub name: String,
    /// The directory of the sockets.
    pub sockets: SocketDir,
    /// The configuration file; reread when it changes.
    pub config_path: PathBuf,
    /// The directory for persistent state.
    pub state_dir: PathBuf,
    /// The directory of the user's layouts.
    pub layout_dir: PathBuf,
    /// The layout to open, by name or path; `None` is the configured one.
    pub layout: Option<String>,
    /// The working directory of shells.
    pub cwd: Option<PathBuf>,
    /// Opens the layout at this size without waiting for a client.
    pub detached: Option<Size>,
    /// Whether the test-only pane kinds are offered.
    pub test_panes: TestPanes,
    /// When to restore a saved session of this name.
    pub revive: RestorePolicy,
    /// Whether to show only the session list, and exit after a choice.
    pub welcome: Welcome,
    /// A recording to show instead of a layout. The session ends when its client leaves.
    pub replay: Option<Replay>,
}

/// Whether panes that exist for tests are offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TestPanes {
    /// Offered.
    Offered,
    /// Not offered.
    Hidden,
}

/// Whether a session exists only to choose another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Welcome {
    /// It shows the session list.
    Yes,
    /// It is a normal session.
    #[default]
    No,
}

/// When a saved session is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RestorePolicy {
    /// Only if it was lost.
    #[default]
    Lost,
    /// Also if the user ended it.
    Always,
}
