//! The working directory of a terminal. A command runs in the requested one or not at all. Only a shell falls back.

use std::{io, path::Path};

use qd_mux::{LayoutSpec, Model, PaneSpec};

use super::{Panes, caller::runs_program};
use crate::{error::Result, files};

/// Fails unless a process can change to this directory. It may block.
pub(super) fn check_enterable(dir: &Path) -> io::Result<()> {
    dir.join(".").metadata().map(drop)
}

/// Returns whether a directory is known to be missing or inaccessible, which one that does not respond is not.
pub(crate) fn is_gone(dir: &Path) -> bool {
    files::with_path(dir, check_enterable).is_err_and(|error| error.kind() != io::ErrorKind::TimedOut)
}

/// Checks the directory in which a terminal is about to start. Returns the notice for a shell that cannot use it.
pub(super) fn check_start_dir(dir: Option<&Path>, spec: &PaneSpec) -> Result<Option<String>> {
    let Some((dir, error)) = dir.and_then(|dir| Some((dir.display(), check_enterable(dir).err()?))) else {
        return Ok(None);
    };
    if runs_program(spec) {
        return Err(format!("cannot run the command in {dir}: {error}").into());
    }
    Ok(Some(format!(
        "cannot enter {dir}: {error}; the shell starts in the home directory"
    )))
}

impl Panes {
    /// Returns the session's layout with each shell in its current directory. A command keeps the one that it started
    /// in, because its relative paths begin there.
    pub(crate) fn current_layout(&self, live: &Model) -> LayoutSpec {
        let mut model = live.clone();
        for (id, _) in self.iter() {
            if let Some(spec) = live.pane(id).map(|info| &info.spec)
                && spec.kind == PaneSpec::TERMINAL
                && !runs_program(spec)
                && let Some(dir) = self.cwd(id).as_deref().and_then(Path::to_str)
            {
                let cwd = Some(dir.trim_end_matches(" (deleted)").to_owned());
                model.describe(id, PaneSpec { cwd, ..spec.clone() });
            }
        }
        model.dump_layout()
    }
}
