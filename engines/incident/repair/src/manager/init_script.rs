//! The scripts in /etc/init.d, on a machine without systemd.

use std::{fs, path::Path};

use qd_catalog::{StickyDirectories, find_untrusted_part};
use qd_host_model::{Process, Sample};
use qd_services::{Service, settings::ConfigReader};

use super::{Manager, systemd::has_systemd};
use crate::{
    command::{CommandLine, is_installed},
    plan::Verb,
};

pub(super) fn exists(name: &str) -> bool {
    let path = Path::new("/etc/init.d").join(name);
    let is_roots = || {
        matches!(
            find_untrusted_part(&path, StickyDirectories::Reject, &mut |uid| uid == 0),
            Ok(None)
        )
    };
    !has_systemd() && !name.contains('/') && path.is_file() && is_roots()
}

/// Returns the script that has started a process. A second copy that was started by hand has no pid file in /run.
pub(super) fn find(service: &Service, master: &Process, sample: &Sample) -> Option<Manager> {
    let program = service.program().filter(|program| program.is_service());
    let products = program.into_iter().map(|program| program.name.as_str());
    let names = Vec::from_iter([master.info.display_name(), service.name()].into_iter().chain(products));
    let script = names.iter().find(|name| exists(name))?;
    let reader = ConfigReader::new(sample, std::process::id(), "/run");
    let patterns = names
        .iter()
        .flat_map(|name| [format!("{name}.pid"), format!("{name}/*.pid")]);
    let has_pid = |path: String| fs::read_to_string(path).is_ok_and(|text| text.trim().parse() == Ok(master.id.pid));
    let mut pid_files = patterns.flat_map(|pattern| reader.expand(&pattern));
    pid_files
        .any(has_pid)
        .then(|| Manager::InitScript((*script).to_owned()))
}

pub(super) fn command(name: &str, verb: Verb) -> CommandLine {
    // `service` keeps the user's environment away from the daemon.
    if is_installed("service") {
        CommandLine::with_rights(true, "service", &[name, verb.as_str()])
    } else {
        CommandLine::with_rights(true, &format!("/etc/init.d/{name}"), &[verb.as_str()])
    }
}
