//! Finds the directories in which a service stores its data.

use qd_catalog::Role;
use qd_host_model::Sample;
use qd_inspect::{ProcessDir, config::words, files::join};

use super::{ConfigFile, Launch, setting_lines};

/// In lower case, and without separators.
const DATA_SETTINGS: [&str; 6] = [
    "datadir",
    "datadirectory",
    "pgdata",
    "dbpath",
    "pathdata",
    "etcddatadir",
];
const MAX_DIRECTORIES: usize = 8;

/// Returns the directories in its arguments, or else in its environment, its files or its unit's `StateDirectory=`.
pub(super) fn configured(launch: &Launch, files: &[ConfigFile]) -> Vec<String> {
    let known = launch.known_server();
    let is_data_setting = |setting: &str| match setting {
        // These mean something else to other programs.
        "-D" => known.is_some_and(|program| program.name == "postgresql"),
        "dir" | "--dir" => known.is_some_and(|program| program.has_role(Role::Store)),
        _ => DATA_SETTINGS.contains(&setting.replace(['-', '_', '.', ':'], "").to_lowercase().as_str()),
    };
    let last_path = |text: &str| {
        let pairs = setting_lines(text).flat_map(|line| words(line).zip(words(line).skip(1)));
        let paths = pairs.filter(|(setting, path)| path.starts_with('/') && is_data_setting(setting));
        paths.last().map(|(_, path)| path.to_owned())
    };
    // Debian passes PostgreSQL the directory of its configuration, which then names that of the data.
    let has_override = |file: &&ConfigFile| file.path.ends_with("/postgresql.conf");
    let overrides = files.iter().filter(has_override).map(|file| &file.text);
    let mut texts = overrides
        .chain([&launch.command, &launch.environment])
        .chain(files.iter().map(|file| &file.text));
    if let Some(path) = texts.find_map(|text| last_path(text)) {
        return vec![path];
    }
    let states = launch
        .values("StateDirectory")
        .into_iter()
        .flat_map(str::split_whitespace);
    let names = states.filter_map(|state| state.split(':').next());
    names.take(MAX_DIRECTORIES).map(|name| join("/var/lib", name)).collect()
}

/// Returns the catalogue's directory for its program, if exactly one exists. Of several, any could be another instance's.
pub(super) fn usual(sample: &Sample, launch: &Launch) -> Option<String> {
    let reader = launch.reader(sample);
    let process = ProcessDir::new(launch.reading_pid());
    let paths = launch
        .known_server()?
        .data_directories
        .iter()
        .flat_map(|pattern| reader.expand(pattern));
    let mut existing = paths.filter(|path| process.resolve(path).is_ok());
    existing.next().filter(|_| existing.next().is_none())
}
