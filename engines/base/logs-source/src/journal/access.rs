//! Detects the parts of the journal that journalctl leaves out without failing.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

/// Returns whether the system's journal exists and cannot be opened. `root` is the machine's root directory.
#[must_use]
pub fn is_denied(root: &Path) -> bool {
    let directories = ["run/log/journal", "var/log/journal"].map(|path| root.join(path));
    let mut machines = directories.iter().flat_map(fs::read_dir).flatten().flatten();
    machines.any(|machine| {
        File::open(machine.path().join("system.journal"))
            .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    })
}

/// Returns the part of the journal that journalctl's standard error reports as unread. `--quiet` and JSON output
/// suppress its hint about permissions.
#[must_use]
pub fn journal_omission(stderr: &str) -> Option<String> {
    if stderr.contains("not seeing messages from") {
        return Some(
            "only this user's entries were read: permission denied; use sudo, or join the group systemd-journal"
                .to_owned(),
        );
    }
    stderr
        .lines()
        .find(|line| line.contains(", ignoring file"))
        .map(|line| format!("{line:.300}"))
}
