//! Finds the services that lose their sockets and pid files when systemd removes a unit's `RuntimeDirectory=`.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use super::systemd::UnitState;
use crate::command::own_uid;

fn directories(state: &UnitState) -> impl Iterator<Item = PathBuf> {
    let base = if state.unit.is_user {
        PathBuf::from(format!("/run/user/{}", own_uid()))
    } else {
        PathBuf::from("/run")
    };
    let names = state.value("RuntimeDirectory").split_whitespace();
    names.map(move |name| base.join(name))
}

fn may_have_files(directory: &Path) -> bool {
    match fs::read_dir(directory) {
        Ok(mut entries) => entries.next().is_some(),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Refuses a restart that deletes the files of a running service. Those in `restarted` create theirs again.
pub(super) fn check_restart(state: &UnitState, restarted: &BTreeSet<String>) -> Result<(), String> {
    let removed = Vec::from_iter(directories(state));
    if removed.is_empty() || !state.is_active() || state.value("RuntimeDirectoryPreserve") != "no" {
        return Ok(());
    }
    let unit = &state.unit.name;
    for other in UnitState::read_all(&["*.service"], state.unit.is_user) {
        let name = &other.unit.name;
        if !other.is_active() || name == unit || restarted.contains(name) {
            continue;
        }
        let is_removed = |directory: &PathBuf| removed.iter().any(|own| directory.starts_with(own));
        if let Some(directory) = directories(&other).find(|path| is_removed(path) && may_have_files(path)) {
            return Err(format!(
                "a restart of {unit} deletes {}, in which {name} has its files too; \
                 first set RuntimeDirectoryPreserve=yes with `systemctl edit {unit}`",
                directory.display()
            ));
        }
    }
    Ok(())
}
