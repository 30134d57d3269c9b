//! Finds the enabled services that systemd has unloaded, and the times at which they stopped.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use qd_host_model::details::UnitDetails;

use super::systemctl::{output, property, timestamp};

const LINK_DIRECTORIES: [&str; 3] = ["etc/systemd/system", "run/systemd/system", "run/systemd/generator"];
/// `SD_MESSAGE_UNIT_STOPPED`, `SD_MESSAGE_UNIT_SUCCESS` and `SD_MESSAGE_UNIT_FAILURE_RESULT`.
const END_MESSAGES: [&str; 3] = [
    "MESSAGE_ID=9d1aaa27d60140bd96365438aad20286",
    "MESSAGE_ID=7ad2d189f7e94e70a38c781354912448",
    "MESSAGE_ID=d9b373ed55a64feb8242e02dbe79a49c",
];

/// Returns the services that have a link in a `.wants` or `.requires` directory.
pub(super) fn enabled_services(root: &Path) -> BTreeSet<String> {
    let entries = |path| fs::read_dir(path).into_iter().flatten().flatten();
    // One invalid name, or a template, fails the query for all.
    let is_valid = |name: &String| {
        name.strip_suffix(".service")
            .is_some_and(|stem| !stem.is_empty() && !stem.ends_with('@'))
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || br":-_.\@".contains(&byte))
    };
    LINK_DIRECTORIES
        .iter()
        .flat_map(|directory| entries(root.join(directory)))
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|it| it == "wants" || it == "requires"))
        .flat_map(entries)
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(is_valid)
        .collect()
}

/// Fills in missing stop times with one indexed query of the journal. They stay unknown if that fails.
pub(super) fn add_stop_times(journalctl: &Path, units: &mut [(String, UnitDetails)]) {
    let unknown = Vec::from_iter(units.iter_mut().filter(|(_, it)| it.ended_at.is_none()));
    if unknown.is_empty() {
        return;
    }
    let mut command = Command::new(journalctl);
    command
        .args([
            "--boot",
            "--lines=200",
            "--output=export",
            "--output-fields=UNIT",
            "_PID=1",
        ])
        .args(END_MESSAGES)
        .args(unknown.iter().map(|(name, _)| format!("UNIT={name}")));
    let entries = output(&mut command).unwrap_or_default();
    for (name, details) in unknown {
        let own = entries
            .split("\n\n")
            .filter(|entry| property(entry, "UNIT") == Some(name));
        details.ended_at = own.filter_map(|entry| timestamp(entry, "__MONOTONIC_TIMESTAMP")).max();
    }
}
