//! The set of programs, and the ways to find one.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use qd_host_model::ProcessInfo;

use crate::{
    FileProblem, Marker, Program, Role,
    error::LoadError,
    index::PhraseIndex,
    meaning::Tags,
    message::Message,
    parse::{MarkerList, Shared},
};

/// The kernel truncates the name of a process to this length.
const PROCESS_NAME_BYTES: usize = 15;
/// The options of runtimes whose value is not the script.
const OPTIONS_WITH_VALUE: [&str; 7] = ["-cp", "-classpath", "--class-path", "-r", "--require", "-W", "-X"];

/// Maps a name to a position among the programs.
type Positions = HashMap<String, usize>;

/// The programs that qd knows.
#[derive(Debug, Default)]
pub struct Catalog {
    /// Those of users come first, so that they win a name.
    pub(crate) programs: Vec<Program>,
    pub(crate) problems: Vec<FileProblem>,
    /// The directory of this user, if it has files.
    pub(crate) user_directory: Option<PathBuf>,
    /// Those of the programs in their order, and then those of no program.
    pub(crate) messages: Vec<Message>,
    pub(crate) index: OnceLock<PhraseIndex>,
    pub(crate) markers: Vec<MarkerList>,
    /// Everything by which a program is called, in lower case.
    names: Positions,
    executables: Positions,
    units: Positions,
    /// The programs with a process that has a `*` or a directory.
    with_patterns: Vec<usize>,
}

impl Catalog {
    pub(crate) fn new(mut programs: Vec<Program>, shared: Shared, problems: Vec<FileProblem>) -> Self {
        programs.sort_by_key(|program| !program.is_user_defined);
        let mut catalog = Self::default();
        let mut lesser_names = Vec::new();
        for (position, program) in programs.iter().enumerate() {
            for name in [&program.name].into_iter().chain(&program.aliases) {
                catalog.names.entry(name.clone()).or_insert(position);
            }
            let (patterns, plain): (Vec<_>, Vec<_>) =
                (program.processes.iter()).partition(|process| process.under.is_some() || process.name.ends_with('*'));
            catalog.with_patterns.extend((!patterns.is_empty()).then_some(position));
            for name in plain.iter().map(|process| &process.name).chain(&program.launchers) {
                for name in [name.as_str(), truncated(name)] {
                    catalog.executables.entry(name.to_owned()).or_insert(position);
                    lesser_names.push((name, position));
                }
            }
            for unit in program.units.iter().map(|unit| unit_stem(unit)) {
                catalog.units.entry(unit.to_owned()).or_insert(position);
                lesser_names.push((unit, position));
            }
            lesser_names.extend(program.scripts.iter().map(|script| (file_name(script), position)));
        }
        for (name, position) in lesser_names {
            catalog.names.entry(name.to_lowercase()).or_insert(position);
        }
        let mut tags_by_program = HashMap::<String, Tags>::new();
        for program in programs.iter_mut().filter(|program| !program.messages.is_empty()) {
            let tags = tags_by_program.entry(program.name.clone()).or_default();
            for mut message in std::mem::take(&mut program.messages) {
                *tags = tags.union(message.tags);
                message.program.clone_from(&program.name);
                catalog.messages.push(message);
            }
        }
        for program in &mut programs {
            let sources = [&program.name].into_iter().chain(&program.similar);
            let tags = sources
                .filter_map(|name| tags_by_program.get(name).copied())
                .reduce(Tags::union);
            program.has_messages = tags.is_some();
            program.message_tags = tags.unwrap_or_default();
        }
        catalog.messages.extend(shared.messages);
        catalog.markers = shared.markers;
        catalog.programs = programs;
        catalog.problems = problems;
        catalog
    }

    /// Returns all programs.
    pub fn programs(&self) -> impl Iterator<Item = &Program> {
        self.programs.iter()
    }

    /// Returns the markers of one kind, in the order in which they are tried.
    pub fn markers(&self, kind: Marker) -> impl Iterator<Item = &str> {
        let lists = self.markers.iter().filter(move |list| list.kind == kind);
        lists.flat_map(|list| &list.texts).map(String::as_str)
    }

    /// Returns the users' files that were left out.
    #[must_use]
    pub fn problems(&self) -> &[FileProblem] {
        &self.problems
    }

    /// Returns the directory that this process has loaded, and that the root helper leaves out.
    #[must_use]
    pub fn left_out_by_root(&self) -> Option<FileProblem> {
        let path = self.user_directory.clone()?;
        let error = LoadError::NotForRoot;
        Some(FileProblem { path, error })
    }

    /// Returns the program that a process runs. For a runtime it is that of the script or unit, if either is known.
    #[must_use]
    pub fn by_process(&self, process: &ProcessInfo) -> Option<&Program> {
        let command = process.command.as_deref().unwrap_or_default();
        let path = command.first().and_then(|word| word.split(' ').next());
        let own = self.find_executable(process.display_name(), path.unwrap_or_default());
        let interprets = |program: &Program| program.has_role(Role::Runtime) || program.has_role(Role::Shell);
        // A script with a `#!` line gives the process its own name.
        let is_interpreted = own.or_else(|| self.by_executable(path?)).is_some_and(interprets);
        let scripted = || self.by_script(script(command).filter(|_| is_interpreted)?);
        let managed = || self.at(self.units.get(unit_stem(process.unit.as_deref()?)));
        let service = own.filter(|program| program.is_service());
        // A user's own service is more specific than the server that runs it.
        let defined = managed().filter(|program| program.is_user_defined);
        defined.or(service).or_else(scripted).or_else(managed).or(own)
    }

    /// Returns the program of an executable, given its name or path. A process with `under=` needs the path.
    #[must_use]
    pub fn by_executable(&self, path: &str) -> Option<&Program> {
        self.find_executable(file_name(path), path)
    }

    /// Returns the program that a name means: a product, alias, process, script, unit or syslog tag.
    ///
    /// Versions and instances do not count, so `php8.2-fpm.service` and `postgresql@15-main` are found.
    #[must_use]
    pub fn by_name(&self, name: &str) -> Option<&Program> {
        // Postfix's tags are like `postfix/smtpd`.
        let name = unit_stem(name.split('/').next()?).to_lowercase();
        self.at(self.names.get(&name)).or_else(|| {
            let unversioned = name.replace(|c: char| c.is_ascii_digit() || c == '.', "");
            let product = unversioned.trim_end_matches(['-', '_']).trim_end_matches("-server");
            self.at(self.names.get(product))
        })
    }

    /// Returns the usual writer of a log, or else the program after which the file or its directory in /var/log is named.
    #[must_use]
    pub fn by_log(&self, path: &str) -> Option<&Program> {
        let is_listed = |pattern: &String| {
            let start = pattern.split('*').next().unwrap_or_default();
            // Rotation appends a number or a date. Two stars after a name would be an invalid pattern.
            let with_rotations = || glob::Pattern::new(&format!("{}*", pattern.trim_end_matches('*')));
            path.starts_with(start) && with_rotations().is_ok_and(|glob| glob.matches(path))
        };
        let listed = self.programs().find(|program| program.logs.iter().any(is_listed));
        listed.or_else(|| {
            let name = path.strip_prefix("/var/log/").unwrap_or(file_name(path));
            let stem = name.split('/').next()?.split(".log").next()?;
            let named = self.by_name(stem).or_else(|| self.by_name(stem.split('-').next()?));
            // The directory of a supervisor has the logs of its services.
            named.filter(|program| !program.has_role(Role::Supervisor))
        })
    }

    /// Returns whether the process with this name plays a part. A program's launcher is only a wrapper.
    #[must_use]
    pub fn has_role(&self, process_name: &str, role: Role) -> bool {
        self.by_executable(process_name).is_some_and(|program| {
            let is_launcher = (program.launchers.iter()).any(|name| truncated(name) == truncated(process_name));
            if is_launcher {
                role == Role::Wrapper
            } else {
                program.has_role(role)
            }
        })
    }

    fn at(&self, position: Option<&usize>) -> Option<&Program> {
        self.programs.get(*position?)
    }

    fn find_executable(&self, name: &str, path: &str) -> Option<&Program> {
        // A server may replace its name by a title, such as `gunicorn: master`.
        let name = name.split([':', ' ']).next()?;
        let is_matched = |program: &&Program| {
            program.processes.iter().any(|process| {
                let is_named = match process.name.strip_suffix('*') {
                    Some(start) => name.starts_with(start),
                    None => name == process.name || name == truncated(&process.name),
                };
                is_named && (process.under.as_ref()).is_none_or(|directory| Path::new(path).starts_with(directory))
            })
        };
        let mut with_patterns = self.with_patterns.iter().filter_map(|position| self.at(Some(position)));
        let unversioned = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        (with_patterns.find(is_matched))
            .or_else(|| self.at(self.executables.get(name)))
            .or_else(|| self.at(self.executables.get(unversioned)))
    }

    fn by_script(&self, path: &str) -> Option<&Program> {
        let runs = |program: &&Program| program.scripts.iter().any(|script| Path::new(path).ends_with(script));
        let installed = || self.by_executable(path).filter(|program| program.is_service());
        self.programs().find(runs).or_else(installed)
    }
}

/// Returns the script, module, archive or class that a runtime's command line runs.
fn script(command: &[String]) -> Option<&str> {
    let mut arguments = command.iter().skip(1).map(String::as_str);
    loop {
        match arguments.next()? {
            // The next argument is code.
            "-c" | "-e" => return None,
            option if OPTIONS_WITH_VALUE.contains(&option) => {
                arguments.next();
            }
            option if option.starts_with('-') => {}
            script => return Some(script),
        }
    }
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn truncated(name: &str) -> &str {
    &name[..name.floor_char_boundary(PROCESS_NAME_BYTES)]
}

/// Removes the instance and suffix from the name of a service's unit.
fn unit_stem(unit: &str) -> &str {
    unit.split('@').next().unwrap_or(unit).trim_end_matches(".service")
}
