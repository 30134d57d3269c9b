//! Reads the built-in files and those of users.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
    sync::{LazyLock, OnceLock},
};

use rustix::fs::{Mode, OFlags};

use crate::{
    BUILT_IN_FILES, Catalog, FileProblem, Program,
    error::{LoadError, ParseError},
    parse::{Definition, Origin, Shared, parse},
    trust::{StickyDirectories, find_untrusted_part},
};

pub(crate) const SYSTEM_DIRECTORY: &str = "/etc/quarterdeck/programs";
const USER_DIRECTORY: &str = "quarterdeck/programs";
/// The limits for each directory. They bound the time of loading, and are far above the largest built-in file.
pub(crate) const MAX_FILES: usize = 100;
pub(crate) const MAX_FILE_BYTES: u64 = 64 << 10;

static BUILT_IN: LazyLock<Catalog> = LazyLock::new(|| Loader::new().finish());
static LOADED: OnceLock<Catalog> = OnceLock::new();

impl Catalog {
    /// Returns the catalogue without using a file. It has the users' programs once [`Self::load`] has returned.
    #[must_use]
    pub fn current() -> &'static Self {
        LOADED.get().unwrap_or_else(|| &*BUILT_IN)
    }

    /// Returns the catalogue with the users' files, which the first call in a process reads.
    ///
    /// That call waits up to a few seconds for a hung file system, so the session's thread must not make it.
    pub fn load() -> &'static Self {
        LOADED.get_or_init(|| {
            let own = qd_os::xdg::CONFIG.find().map(|base| base.join(USER_DIRECTORY));
            let system = Path::new(SYSTEM_DIRECTORY);
            if rustix::process::geteuid().is_root() {
                let invoker = sudo_user_directory().filter(|directory| Some(directory) != own.as_ref());
                load_as_root(system, own.into_iter().chain(invoker))
            } else {
                load_as_user(system, own)
            }
        })
    }
}

pub(crate) fn load_as_user(system: &Path, own: Option<PathBuf>) -> Catalog {
    let mut loader = Loader::new();
    loader.add_directory(system, false);
    let own = own.filter(|directory| directory != system);
    let used = own.filter(|directory| loader.add_directory(directory, false) > 0);
    let mut catalog = loader.finish();
    catalog.user_directory = used;
    catalog
}

/// A file names logs that qd then reads and shows, so root must not take one from another user.
pub(crate) fn load_as_root(system: &Path, others: impl IntoIterator<Item = PathBuf>) -> Catalog {
    let mut loader = Loader::new();
    loader.add_directory(system, true);
    for directory in others.into_iter().filter(|directory| directory != system) {
        loader.leave_out(&directory);
    }
    loader.finish()
}

/// Returns the usual directory of the user who ran sudo.
fn sudo_user_directory() -> Option<PathBuf> {
    let user = std::env::var("SUDO_USER").ok()?;
    let accounts = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let account = accounts.lines().find(|line| line.split(':').next() == Some(&user));
    let home = account.and_then(|line| line.split(':').nth(5));
    let home = home.map_or_else(|| Path::new("/home").join(&user), PathBuf::from);
    Some(qd_os::xdg::CONFIG.below(home).join(USER_DIRECTORY))
}

/// Collects the programs of several files. A later file extends or replaces those of earlier ones.
#[derive(Default)]
pub(crate) struct Loader {
    programs: Vec<Program>,
    shared: Shared,
    problems: Vec<FileProblem>,
}

impl Loader {
    /// Starts with the built-in files.
    pub(crate) fn new() -> Self {
        let mut loader = Self::default();
        for (name, text) in BUILT_IN_FILES {
            if let Err(error) = loader.add_text(text, Path::new(name), Origin::BuiltIn) {
                loader.add_problem(Path::new(name), error.into());
            }
        }
        loader
    }

    pub(crate) fn finish(self) -> Catalog {
        Catalog::new(self.programs, self.shared, self.problems)
    }

    /// Adds all of a file, or nothing.
    pub(crate) fn add_text(&mut self, text: &str, path: &Path, origin: Origin) -> Result<(), ParseError> {
        let (definitions, shared) = parse(text, path, origin)?;
        for Definition { program, line, .. } in &definitions {
            let is_contacted = |position: usize| self.programs[position].kind.is_contacted();
            let adds_processes = !program.processes.is_empty()
                || [&program.launchers, &program.scripts, &program.units]
                    .iter()
                    .any(|names| !names.is_empty());
            if adds_processes && self.position(&program.name).is_some_and(is_contacted) {
                return Err(ParseError {
                    line: *line,
                    message: format!("cannot add processes to `{}`, since qd connects to them", program.name),
                });
            }
        }
        for Definition { program, replaces, .. } in definitions {
            match self.position(&program.name) {
                Some(position) if replaces => self.programs[position] = program,
                Some(position) => self.programs[position].extend(program),
                None => self.programs.push(program),
            }
        }
        // Earlier messages win, so those of a user's library go first.
        let position = if origin == Origin::User {
            0
        } else {
            self.shared.messages.len()
        };
        self.shared.messages.splice(position..position, shared.messages);
        self.shared.markers.extend(shared.markers);
        Ok(())
    }

    /// Finds a program by its name, or else by an alias: a file about `postgres` extends `postgresql`.
    fn position(&self, name: &str) -> Option<usize> {
        let has_alias = |program: &Program| program.aliases.iter().any(|alias| alias == name);
        (self.programs.iter().position(|program| program.name == name))
            .or_else(|| self.programs.iter().position(has_alias))
    }

    /// Returns the number of its files.
    fn add_directory(&mut self, directory: &Path, is_root: bool) -> usize {
        let owned = directory.to_owned();
        let read = move || {
            let mut paths = list_files(&owned)?;
            let excess = paths.split_off(paths.len().min(MAX_FILES)).into_iter().next();
            let mut files = Vec::from_iter(paths.into_iter().map(|path| (read_file(&path, is_root), path)));
            files.extend(excess.map(|path| (Err(LoadError::TooMany), path)));
            Ok(files)
        };
        let files = with_timeout(directory, read).unwrap_or_else(|error| {
            self.add_problem(directory, error.into());
            Vec::new()
        });
        let count = files.len();
        for (text, path) in files {
            let added = text.and_then(|text| Ok(self.add_text(&text, &path, Origin::User)?));
            if let Err(error) = added {
                self.add_problem(&path, error);
            }
        }
        count
    }

    /// Reports a directory that root does not load, if it has files. Their names are a user's text, and are not shown.
    fn leave_out(&mut self, directory: &Path) {
        let owned = directory.to_owned();
        let files = with_timeout(directory, move || list_files(&owned));
        if files.is_ok_and(|paths| !paths.is_empty()) {
            self.add_problem(directory, LoadError::NotForRoot);
        }
    }

    fn add_problem(&mut self, path: &Path, error: LoadError) {
        let path = path.to_owned();
        self.problems.push(FileProblem { path, error });
    }
}

/// Uses a directory unless its mount hangs. A child process checks first, because a thread that waits for a FUSE daemon
/// would keep a command from exiting.
fn with_timeout<T: Send + 'static>(
    directory: &Path,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    qd_os::mounts::check(directory)?;
    qd_os::blocking::run(directory, work)
}

/// Returns the `.kdl` files of a directory in the order of their names. A missing directory has none.
fn list_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    // Without access to a parent, as after `su` without a new `HOME`, nothing suggests that the directory exists.
    if fs::symlink_metadata(directory).is_err() {
        return Ok(Vec::new());
    }
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // Editors keep their locks and backups in hidden files.
        if name.ends_with(".kdl") && !name.starts_with('.') {
            paths.push(entry.path());
        }
    }
    paths.sort();
    Ok(paths)
}

fn read_file(path: &Path, is_root: bool) -> Result<String, LoadError> {
    if is_root && let Some(part) = find_untrusted_part(path, StickyDirectories::Reject, &mut |uid| uid == 0)? {
        return Err(LoadError::Writable(part));
    }
    // Opening a FIFO must not wait for a writer.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::empty()).map_err(io::Error::from)?);
    if !file.metadata()?.is_file() {
        return Err(LoadError::NotRegular);
    }
    let mut bytes = Vec::new();
    if file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_FILE_BYTES {
        return Err(LoadError::TooLarge);
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
