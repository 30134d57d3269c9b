//! The host's settings for one Worker.

use std::{collections::BTreeMap, fmt, path::PathBuf, time::Duration};

/// Selects a Worker and overrides parts of its project's configuration.
#[derive(Clone, PartialEq, Eq)]
pub struct Settings {
    /// A script, a `.wasm` component, a project directory or a wrangler file.
    pub path: PathBuf,
    /// The wrangler environment (default: the top level).
    pub env: Option<String>,
    /// Text variables, which override the project's. `Debug` omits their values.
    pub vars: BTreeMap<String, String>,
    /// CPU time per request (default: the project's `limits.cpu_ms`, else 1 s).
    pub cpu_limit: Option<Duration>,
    /// Memory in bytes (default: 128 MiB).
    pub memory_limit: Option<usize>,
    /// The directory for KV and D1 data (default: `.qd/state` beside the wrangler file).
    pub state_dir: Option<PathBuf>,
    /// Whether the user has turned the cron triggers on (default: false). The host fires them.
    pub fires_triggers: bool,
    /// Whether a request for `/cdn-cgi/handler/scheduled` runs the `scheduled` handler (default: false).
    pub serves_scheduled: bool,
}

impl Settings {
    /// Returns the default settings for a path.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Settings {
            path: path.into(),
            env: None,
            vars: BTreeMap::new(),
            cpu_limit: None,
            memory_limit: None,
            state_dir: None,
            fires_triggers: false,
            serves_scheduled: false,
        }
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("path", &self.path)
            .field("env", &self.env)
            .field("vars", &self.vars.keys())
            .finish_non_exhaustive()
    }
}
