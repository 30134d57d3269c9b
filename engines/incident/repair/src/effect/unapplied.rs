//! Finds the changes that a reload leaves out without a message: those of a unit, of its variables, and of the settings
//! that a program reads only at its start.
//!
//! A file counts if it was written after the server started. It is compared with a stored version from that time, or
//! else with the server's environment and listeners.

use std::{
    collections::BTreeSet,
    fs,
    net::IpAddr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use qd_catalog::{Catalog, Marker, ReloadBehavior, RestartSetting};
use qd_core::Timestamp;
use qd_host_model::{ProcessId, Socket};
use qd_inspect::{ProcessDir, config::words, files::modified};

use crate::config_files::{FileContent, Version};
use crate::{FileRole, ManagedService, Manager};

/// The start of a process is known to a hundredth of a second, and a file's time to one tick of the kernel.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(20);
/// All settings of a file are named only if it has this few, as an override does.
const MAX_GUESSED_SETTINGS: usize = 3;
/// A longer word is a line of a value, such as a key.
const MAX_NAME_CHARS: usize = 40;
/// systemd writes these files again at each `daemon-reload`.
const GENERATED_UNITS: &str = "/run/systemd/generator";

/// A file that has changed since the server started, in a way that needs a restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnappliedChange {
    /// The file, or the directory in which one was added or removed.
    pub path: String,
    /// The names of the settings or variables, if they are known.
    pub settings: Vec<String>,
    /// Whether it is known to need a restart. Otherwise that cannot be ruled out.
    pub is_certain: bool,
}

/// The part of a file that a reload does not apply.
#[derive(Clone, Copy)]
enum FileKind<'a> {
    /// All settings but those that only systemd uses.
    Unit,
    /// All of it. The server's environment is given as `NAME=value`, and is empty if it is unknown.
    Variables(&'a [String]),
    /// The part about this service, in a file that defines others too.
    SharedDefinition,
    /// All of it.
    Configuration,
    /// These settings. The server's listeners are empty if they are unknown.
    Settings(&'a [RestartSetting], &'a [Socket]),
}

/// The names of the settings that differ, and whether they are known to.
#[derive(Debug, PartialEq, Eq)]
struct Difference {
    settings: Vec<String>,
    is_certain: bool,
}

impl Difference {
    fn new(names: impl IntoIterator<Item = impl Into<String>>, is_certain: bool) -> Self {
        let names = BTreeSet::from_iter(names.into_iter().map(Into::<String>::into));
        Self {
            settings: Vec::from_iter(names),
            is_certain,
        }
    }

    fn unnamed(is_certain: bool) -> Self {
        Self {
            settings: Vec::new(),
            is_certain,
        }
    }
}

/// Returns the lines that are neither comments nor the names of sections. A value may contain `#`.
fn active_lines(text: &str) -> Vec<&str> {
    let lines = text.lines().map(str::trim);
    lines
        .filter(|line| !line.is_empty() && !line.starts_with(['#', ';', '[']))
        .collect()
}

/// Splits `name=value`. A line that continues a value has no name, since it may be part of a secret.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
    let (name, value) = (name.trim(), value.trim());
    let is_name = name.len() <= MAX_NAME_CHARS
        && name
            .chars()
            .all(|letter| letter.is_alphanumeric() || "_-.".contains(letter));
    let is_padding = value.chars().all(|letter| "=\"'".contains(letter));
    (is_name && !is_padding).then_some((name, value))
}

/// Returns the value that a line gives a setting, in any of the usual syntaxes.
fn value_of<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let (start, rest) = line.split_at_checked(name.len())?;
    let separators = [' ', '\t', '=', ':'];
    let is_setting = start.eq_ignore_ascii_case(name) && rest.starts_with(separators);
    is_setting.then(|| rest.trim_start().trim_start_matches(['=', ':']).trim())
}

/// Returns whether a server has the port, address or socket that a word names, or `None` for any other word.
fn is_listening_on(word: &str, listeners: &[Socket]) -> Option<bool> {
    let mut addresses = listeners.iter().filter_map(|socket| socket.local);
    if let Ok(port) = word.parse::<u16>() {
        Some(addresses.any(|address| address.port() == port))
    } else if let Ok(ip) = word.parse::<IpAddr>() {
        Some(addresses.any(|address| address.ip() == ip))
    } else if word == "*" {
        Some(addresses.any(|address| address.ip().is_unspecified()))
    } else if word == "localhost" {
        Some(addresses.any(|address| address.ip().is_loopback()))
    } else if word.starts_with('/') {
        let mut paths = listeners.iter().filter_map(|socket| socket.path.as_deref());
        Some(paths.any(|path| Path::new(path).starts_with(word)))
    } else {
        // As in `inet:8891`.
        is_listening_on(word.rsplit_once(':')?.1, listeners)
    }
}

/// Returns whether a server listens on all that a value names, or `None` if that is unknown.
fn is_value_active(value: &str, listeners: &[Socket]) -> Option<bool> {
    let parts = words(value.split('#').next()?).flat_map(|word| word.split('@'));
    let results = Vec::from_iter(parts.map(|word| is_listening_on(word, listeners)));
    if listeners.is_empty() || results.is_empty() {
        None
    } else if results.contains(&Some(false)) {
        Some(false)
    } else {
        (!results.contains(&None)).then_some(true)
    }
}

/// Compares the settings that need a restart with the server's listeners.
fn compare_settings(lines: &[&str], settings: &[RestartSetting], listeners: &[Socket]) -> Option<Difference> {
    let (mut inactive, mut unknown) = (Vec::new(), Vec::new());
    for setting in settings {
        let values = lines.iter().filter_map(|line| value_of(line, &setting.name));
        let states =
            Vec::from_iter(values.map(|value| is_value_active(value, listeners).filter(|_| setting.is_listener)));
        // A later line may override an earlier one.
        if states.last() == Some(&Some(false)) {
            inactive.push(&setting.name);
        } else if states.iter().any(|state| *state != Some(true)) {
            unknown.push(&setting.name);
        }
    }
    if inactive.is_empty() {
        (!unknown.is_empty()).then(|| Difference::new(unknown, false))
    } else {
        Some(Difference::new(inactive, true))
    }
}

/// Returns the variables in a file that the server lacks. Those with an escape or an expansion are not compared.
fn inactive_variables<'a>(lines: &[&'a str], environment: &[String]) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    let assignments = lines.iter().rev().filter_map(|line| assignment(line));
    let last_assignments = assignments.filter(|(name, _)| seen.insert(*name));
    let plain = last_assignments.map(|(name, value)| (name, value.trim_matches(['"', '\''])));
    plain
        .filter(|(name, value)| {
            !value.contains(['\\', '$', '"', '\'']) && !environment.contains(&format!("{name}={value}"))
        })
        .map(|(name, _)| name)
        .collect()
}

fn is_manager_setting(line: &str) -> bool {
    let name = line.split('=').next().unwrap_or_default().trim();
    Catalog::current()
        .markers(Marker::ManagerSetting)
        .any(|known| known == name)
}

/// Returns what a reload leaves out of a file. `old` is its text at the server's start, if that was stored.
fn difference(kind: FileKind<'_>, old: Option<&str>, new: &str) -> Option<Difference> {
    let mut lines = active_lines(new);
    if let Some(old) = old.map(active_lines) {
        let (old, new) = (BTreeSet::from_iter(old), BTreeSet::from_iter(lines));
        lines = old.symmetric_difference(&new).copied().collect();
    }
    if matches!(kind, FileKind::Unit) {
        lines.retain(|line| !is_manager_setting(line));
    }
    if lines.is_empty() {
        // Without the old text, a line may have been removed.
        let may_differ = old.is_none() && !matches!(kind, FileKind::Settings(..)) && active_lines(new).is_empty();
        return may_differ.then(|| Difference::unnamed(false));
    }
    let names = BTreeSet::from_iter(lines.iter().filter_map(|line| Some(assignment(line)?.0)));
    match kind {
        FileKind::SharedDefinition => Some(Difference::unnamed(false)),
        FileKind::Settings(settings, _) if old.is_some() => {
            let names = settings.iter().map(|setting| &setting.name);
            let changed = Vec::from_iter(names.filter(|name| lines.iter().any(|line| value_of(line, name).is_some())));
            (!changed.is_empty()).then(|| Difference::new(changed, true))
        }
        FileKind::Settings(settings, listeners) => compare_settings(&lines, settings, listeners),
        FileKind::Variables(environment) if old.is_none() && !environment.is_empty() => {
            let inactive = inactive_variables(&lines, environment);
            Some(Difference::new(inactive.iter().copied(), !inactive.is_empty()))
        }
        _ if old.is_none() && names.len() > MAX_GUESSED_SETTINGS => Some(Difference::unnamed(true)),
        _ => Some(Difference::new(names, true)),
    }
}

fn is_newer(path: impl AsRef<Path>, started_at: Timestamp) -> bool {
    fs::metadata(path).is_ok_and(|metadata| modified(&metadata) > started_at.after(CLOCK_TOLERANCE))
}

/// Returns the environment of a server that systemd has started. It is empty if a process title has overwritten it.
fn unit_environment(server: ProcessId) -> Vec<String> {
    let environment = ProcessDir::new(server.pid).environment();
    let has_variable = |name: &str| environment.iter().any(|variable| variable.starts_with(name));
    let is_intact = has_variable("PATH=") && has_variable("INVOCATION_ID=");
    if is_intact { environment } else { Vec::new() }
}

impl ManagedService {
    /// Returns the changes since `started_at` that a reload of `server` does not apply, or may not.
    pub(super) fn unapplied_changes(
        &self,
        server: ProcessId,
        started_at: Timestamp,
        versions: &dyn Fn(&str) -> Vec<Version>,
    ) -> Vec<UnappliedChange> {
        let default = ReloadBehavior::default();
        let reload = self.observed_program().map_or(&default, |program| &program.reload);
        let environment = unit_environment(server);
        let is_unit = matches!(self.manager, Manager::Unit { .. }) && self.service.container.is_none();
        let mut changes = self.replaced_mounts(server);
        for file in self.known_files() {
            let kind = match file.role {
                FileRole::Definition if !is_unit => FileKind::SharedDefinition,
                FileRole::Definition if file.path.ends_with(".service") || file.path.contains("service.d/") => {
                    FileKind::Unit
                }
                FileRole::Definition => FileKind::Variables(&environment),
                FileRole::Configuration if reload.skips_configuration => FileKind::Configuration,
                FileRole::Configuration if reload.restart_settings.is_empty() => continue,
                FileRole::Configuration => FileKind::Settings(&reload.restart_settings, &self.service.listeners),
            };
            if file.is_presumed || file.path.starts_with(GENERATED_UNITS) || !is_newer(&file.path, started_at) {
                continue;
            }
            let old = versions(&file.path)
                .into_iter()
                .rfind(|version| version.time <= started_at);
            let old = old.map(|version| String::from_utf8_lossy(&version.bytes).into_owned());
            let found = match FileContent::read(&file.path) {
                Ok(content) => difference(kind, old.as_deref(), &String::from_utf8_lossy(&content.bytes)),
                Err(_) => Some(Difference::unnamed(false)),
            };
            changes.extend(found.map(|found| UnappliedChange {
                path: file.path,
                settings: found.settings,
                is_certain: found.is_certain,
            }));
        }
        if changes.is_empty() {
            changes = self.changed_directories(reload, started_at);
        }
        changes
    }

    /// Returns the directories of overrides that have lost a file, or whose changed file is not a known one.
    fn changed_directories(&self, reload: &ReloadBehavior, started_at: Timestamp) -> Vec<UnappliedChange> {
        let patterns = self
            .observed_program()
            .into_iter()
            .flat_map(|program| &program.configuration);
        let patterns = patterns.filter(|pattern| reload.skips_configuration && pattern.contains('*'));
        let mut directories =
            Vec::from_iter(patterns.filter_map(|pattern| Some(Path::new(pattern).parent()?.to_owned())));
        if let Manager::Unit { name, is_user: false } = &self.manager {
            directories.push(PathBuf::from(format!("/etc/systemd/system/{name}.d")));
        }
        let known = self.known_files();
        let has_unexplained_change = |directory: &PathBuf| {
            let entries = fs::read_dir(directory).into_iter().flatten().flatten();
            let changed = Vec::from_iter(
                entries
                    .map(|entry| entry.path())
                    .filter(|path| is_newer(path, started_at)),
            );
            let is_known = |path: &PathBuf| known.iter().any(|file| Path::new(&file.path) == path);
            !changed.iter().all(is_known) || changed.is_empty() && is_newer(directory, started_at)
        };
        directories.retain(has_unexplained_change);
        Vec::from_iter(directories.iter().map(|directory| UnappliedChange {
            path: directory.to_string_lossy().into_owned(),
            settings: Vec::new(),
            is_certain: false,
        }))
    }

    /// Returns the files that an editor has replaced while a container mounts them. The container still has the old inode.
    fn replaced_mounts(&self, server: ProcessId) -> Vec<UnappliedChange> {
        let inode = |path: &str| Some(fs::metadata(path).ok().filter(fs::Metadata::is_file)?.ino());
        let process = ProcessDir::new(server.pid);
        let volumes = self.service.container.iter().flat_map(|container| &container.volumes);
        let replaced = volumes.filter(|volume| {
            let inodes = inode(&volume.source).zip(inode(&process.root_path(&volume.destination)));
            volume.is_bind && inodes.is_some_and(|(outer, inner)| outer != inner)
        });
        Vec::from_iter(replaced.map(|volume| UnappliedChange {
            path: volume.source.clone(),
            settings: Vec::new(),
            is_certain: true,
        }))
    }

    /// Returns the option or setting with which it keeps the application's code at a reload.
    pub(super) fn preload_setting(&self) -> Option<String> {
        let names = Some(&self.observed_program()?.reload.preload_settings).filter(|names| !names.is_empty())?;
        let settings = self.service.read_settings(&self.machine.sample);
        let is_set = |name: &&String| {
            let mut arguments = settings.launches.iter().flat_map(|launch| words(&launch.command));
            let lines = settings.files.iter().flat_map(|file| active_lines(&file.text));
            let mut values = lines.filter_map(|line| value_of(line, name));
            arguments.any(|word| word == *name) || values.any(|value| !value.eq_ignore_ascii_case("false"))
        };
        names.iter().find(is_set).cloned()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn certain(names: &[&str]) -> Option<Difference> {
        Some(Difference::new(names.iter().copied(), true))
    }

    fn possible(names: &[&str]) -> Option<Difference> {
        Some(Difference::new(names.iter().copied(), false))
    }

    #[test]
    fn a_stored_version_names_the_settings_that_differ() {
        let compare = |new| difference(FileKind::Configuration, Some("port=53\nserver=::1#53"), new);
        assert_eq!(compare("# DNS\nserver=::1#53\nport=53\n"), None);
        assert_eq!(
            compare("port=53\nserver=::1#54\naddress=/a/::1"),
            certain(&["address", "server"])
        );
    }

    #[test]
    fn a_unit_needs_no_restart_for_a_setting_that_only_systemd_uses() {
        assert_eq!(
            difference(FileKind::Unit, None, "[Service]\nMemoryMax=1G\nExecReload="),
            None
        );
        assert_eq!(
            difference(FileKind::Unit, None, "[Service]\nLimitNOFILE=9000"),
            certain(&["LimitNOFILE"])
        );
    }

    #[test]
    fn variables_are_compared_with_the_running_server() {
        let environment = ["MODE=fast".to_owned(), "PORT=80".to_owned()];
        let compare = |new| difference(FileKind::Variables(&environment), None, new);
        assert_eq!(compare("MODE=\"fast\"\nPORT=81"), certain(&["PORT"]));
        assert_eq!(compare("PORT=81\nPORT=80"), possible(&[]));
    }

    #[test]
    fn a_line_of_a_key_is_not_shown_as_a_name() {
        let new = "KEY=\"-----BEGIN\nc2VjcmV0cw==\nc2VjcmV0c2U=\"";
        assert_eq!(difference(FileKind::Variables(&[]), None, new), certain(&["KEY"]));
    }

    #[test]
    fn listening_settings_are_compared_with_the_servers_listeners() {
        let settings = &Catalog::current().by_name("pgbouncer").unwrap().reload.restart_settings;
        let listeners = [Socket {
            local: "127.0.0.1:6432".parse().ok(),
            ..Socket::default()
        }];
        let compare = |listeners, new| difference(FileKind::Settings(settings, listeners), None, new);
        assert_eq!(
            compare(
                &listeners[..],
                "listen_addr = localhost\nlisten_port = 6432\npool_mode = x"
            ),
            None
        );
        assert_eq!(
            compare(&listeners[..], "listen_addr = *\nlisten_port = 6432"),
            certain(&["listen_addr"])
        );
        assert_eq!(compare(&listeners[..], "listen_port = 6433"), certain(&["listen_port"]));
        assert_eq!(compare(&listeners[..], "pkt_buf = 8192"), possible(&["pkt_buf"]));
        assert_eq!(compare(&[], "listen_port = 6433"), possible(&["listen_port"]));
    }
}
