//! Finds the files that a service reads and writes at its start.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use qd_host_model::Sample;
use qd_inspect::{ProcessDir, config::words, files::join};
use qd_services::settings::{Launch, has_extension, is_config, setting_lines};
use rustix::fs::{Access, access};

use super::sandbox::Sandbox;
use crate::{command::is_executable, startup::Startup};

/// An overlay copies a smaller log quickly.
const MAX_COPIED_LOG_BYTES: u64 = 256 << 10;
const MAX_DESCRIPTORS: usize = 4096;
const CERTIFICATE_EXTENSIONS: [&str; 3] = ["pem", "crt", "cer"];
const SCRIPT_EXTENSIONS: [&str; 7] = ["js", "lua", "php", "pl", "py", "rb", "sh"];

/// The files of a service's configuration.
#[derive(Default)]
pub(super) struct Files {
    /// The files that its arguments name.
    pub(super) named: Vec<String>,
    /// The files that it starts from. The program's own parser follows their includes, in the test as in the server.
    pub(super) roots: Vec<String>,
    /// The roots with their includes.
    pub(super) all: Vec<String>,
    /// The paths that they mention.
    mentioned: Vec<PathBuf>,
    /// The absolute paths in their words, also behind a prefix as in `|/usr/bin/rotatelogs`.
    embedded: BTreeSet<String>,
    /// The logs that it may open.
    pub(super) logs: Vec<PathBuf>,
}

/// Returns whether a path has the name of a log, which a certificate for `logs.example.com` has not.
fn has_log_name(path: &Path) -> bool {
    let is_in_log_directory = path.iter().any(|part| part == "log" || part == "logs");
    is_in_log_directory || path.to_string_lossy().rsplit(['.', '_', '-']).next() == Some("log")
}

fn is_writable_file(path: &Path) -> bool {
    qd_os::mounts::responds(path) && path.is_file() && access(path, Access::WRITE_OK).is_ok()
}

fn is_large(path: &Path) -> bool {
    path.metadata().is_ok_and(|file| file.len() > MAX_COPIED_LOG_BYTES)
}

/// Returns the files that a process has open only for writing.
fn written_files(pid: u32) -> Vec<PathBuf> {
    let process = ProcessDir::new(pid);
    // The permissions of a descriptor's link are its access mode.
    let is_write_only = |descriptor: u32| {
        let link = fs::symlink_metadata(process.descriptor_path(descriptor));
        link.is_ok_and(|link| link.mode() & 0o600 == 0o200)
    };
    let descriptors = process.descriptors(MAX_DESCRIPTORS).unwrap_or_default().into_iter();
    let written = descriptors.filter(|(descriptor, target)| target.starts_with('/') && is_write_only(*descriptor));
    written.map(|(_, target)| target.into()).collect()
}

impl Files {
    /// Reads a service's files. `usual` has the patterns of those that it reads if its arguments name none.
    pub(super) fn read(startup: &Startup, launch: &Launch, usual: &[String], sample: &Sample) -> Self {
        let mut reader = launch.reader(sample);
        let existing = |patterns: &[String]| {
            let paths = patterns.iter().flat_map(|pattern| reader.expand(pattern));
            Vec::from_iter(paths.filter(|path| Path::new(path).is_file()))
        };
        let named = existing(&launch.config_arguments(&reader));
        let roots = if named.is_empty() {
            existing(usual)
        } else {
            named.clone()
        };
        let mut files = Self {
            named,
            roots,
            ..Self::default()
        };
        // A directory among the arguments, such as that of HAProxy's `-f`, may hold further files.
        let arguments = startup.command.iter().skip(1).map(|word| Path::new(&word.value));
        let directories = arguments.filter(|path| path.is_absolute() && path.is_dir());
        let inside = directories.flat_map(|path| ["*.conf", "*.cfg"].map(|name| format!("{}/{name}", path.display())));
        let starts = Vec::from_iter(files.roots.iter().cloned().chain(inside));
        reader.read_with_includes(&starts, &mut |path, text| {
            files.all.push(path.to_owned());
            let embedded = setting_lines(text)
                .flat_map(words)
                .filter_map(|word| word.get(word.find('/')?..));
            files.embedded.extend(embedded.map(str::to_owned));
            let paths = setting_lines(text).flat_map(words).filter(|word| word.contains('/'));
            files
                .mentioned
                .extend(paths.map(|path| PathBuf::from(join(&startup.directory, path))));
        });
        // Another parser reads a certificate or PostgreSQL's `hba_file`, perhaps only in the server.
        let is_parsed = |path: &str| is_config(path) || has_extension(path, &CERTIFICATE_EXTENSIONS);
        let mentioned = files.mentioned.iter().filter_map(|path| path.to_str());
        let separate = mentioned.filter(|path| is_parsed(path) && !files.all.iter().any(|own| own == path));
        let separate = separate.filter(|path| qd_os::mounts::responds(Path::new(path)) && Path::new(path).is_file());
        files.roots.extend(BTreeSet::from_iter(separate.map(str::to_owned)));
        files
    }

    /// Finds its logs. `pid` is that of the running server.
    pub(super) fn find_logs(&mut self, launch: &Launch, pid: Option<u32>, sample: &Sample) {
        let written = pid.map(written_files).unwrap_or_default();
        let usual = launch.known_server().into_iter().flat_map(|program| &program.logs);
        let usual = usual.flat_map(|pattern| launch.reader(sample).expand(pattern));
        // Another large file that a configuration names may be one that the test must read.
        let is_log = |path: &&PathBuf| has_log_name(path) && !self.all.iter().any(|own| *path == own);
        let named = self.mentioned.iter().filter(is_log).cloned();
        let logs = written.into_iter().chain(usual.map(PathBuf::from)).chain(named);
        self.logs = Vec::from_iter(BTreeSet::from_iter(logs));
    }

    /// Returns the files whose owners choose what the program runs.
    pub(super) fn controlling(&self, launch: &Launch, sample: &Sample) -> Vec<String> {
        // qd's own reading of includes is rough, so any file that looks like configuration or a module counts.
        let mentioned = self.mentioned.iter().filter_map(|path| path.to_str());
        let loadable = mentioned.filter(|path| is_config(path) || path.ends_with(".so") || path.ends_with('*'));
        let loadable = loadable.flat_map(|pattern| launch.reader(sample).expand(pattern));
        self.all.iter().chain(&self.roots).cloned().chain(loadable).collect()
    }

    /// Returns the programs and scripts that the configuration names. A start may run them, although a test does not.
    pub(super) fn commands(&self) -> impl Iterator<Item = &String> {
        self.embedded.iter().filter(|path| {
            let file = Path::new(path);
            let is_file = qd_os::mounts::responds(file) && file.is_file();
            is_file && (is_executable(file) || has_extension(path, &SCRIPT_EXTENSIONS))
        })
    }

    /// Plans the view of a test.
    pub(super) fn test_sandbox(&self, startup: &Startup) -> Sandbox {
        self.sandbox(startup, is_large)
    }

    /// Plans the view of a trial start. All logs start empty, so that they get no line of the running server.
    pub(super) fn trial_sandbox(&self, startup: &Startup) -> Sandbox {
        self.sandbox(startup, |path| has_log_name(path) || is_large(path))
    }

    fn sandbox(&self, startup: &Startup, is_emptied: impl Fn(&Path) -> bool) -> Sandbox {
        let emptied = self
            .logs
            .iter()
            .filter(|path| is_writable_file(path) && is_emptied(path));
        let emptied = Vec::from_iter(BTreeSet::from_iter(emptied.flat_map(fs::canonicalize)));
        let arguments = startup.command.iter().map(|word| &word.value);
        let arguments = arguments.filter(|word| word.starts_with('/'));
        let places = [&startup.directory, &startup.account.home].into_iter().chain(arguments);
        let paths = places.chain(&self.all).map(PathBuf::from).chain(["/tmp".into()]);
        let paths = Vec::from_iter(paths.chain(self.mentioned.iter().chain(&self.logs).cloned()));
        Sandbox::plan(&paths, emptied, startup.view.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_known_by_a_whole_word() {
        for path in ["/var/log/a", "/srv/logs/a", "/srv/a.log", "/srv/error_log"] {
            assert!(has_log_name(Path::new(path)), "{path}");
        }
        for path in [
            "/etc/bind/db.blog.test",
            "/srv/catalog/a",
            "/etc/ssl/logs.example.com/key.pem",
            "/srv/log.lua",
        ] {
            assert!(!has_log_name(Path::new(path)), "{path}");
        }
    }
}
