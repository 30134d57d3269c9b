//! Works out how a service would start: its account, environment, directories and arguments.
//!
//! A [`Startup`] has the values of variables, which may be secrets. It never leaves the process that has read it, except
//! for the child that runs the test.

mod account;
mod process;
mod unit;
mod variables;
mod view;

use std::{
    fs::{File, Metadata},
    io::Read,
    path::Path,
    time::Duration,
};

use qd_catalog::Catalog;
use qd_core::Timestamp;
use qd_host_model::{ProcessId, Sample};
use qd_inspect::files::modified;
use qd_services::settings::{ConfigReader, Launch, supervised_programs};
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    account::Account,
    process::server_arguments,
    variables::{Argument, Environment, Origin},
    view::{Bind, UnitDirectory, UnitView},
};
use crate::{
    command::is_trusted_launch,
    manager::{Manager, user_unit_launch},
    resolve::ManagedService,
};

const START_TOLERANCE: Duration = Duration::from_millis(200);

/// The reason why the start of a service is unknown, or would fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StartupError {
    /// The manager would not find something that the definition names, such as a user or a file of variables.
    #[error("{setting}={value} was not found")]
    Missing {
        /// The setting of the definition.
        setting: String,
        /// Its value.
        value: String,
    },
    /// The definition has a setting that qd cannot reproduce.
    #[error("qd cannot reproduce its {0}=")]
    Unsupported(String),
    /// Its process has other rights than its user, who may have chosen its arguments and variables.
    #[error("its process is confined or setuid, and a test would get other rights than it has")]
    Confined,
    /// Neither a definition nor a process shows it.
    #[error("qd cannot see how it is started")]
    Unknown,
}

/// A way in which a [`Startup`] may differ from the real start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Difference {
    /// A setting of the unit, such as `LoadCredential`, gives the service files that a test lacks.
    Files(String),
    /// The service is down, and an `ExecStartPre=` would prepare its start.
    Preparation,
    /// The process has given up rights that it starts with.
    DroppedRights,
    /// This was read from the process, and the definition or its script may have changed since that started.
    /// The process may also have left the directory at which its relative paths start.
    Arguments,
}

/// The way in which a service would start.
#[derive(Debug, Clone)]
pub(crate) struct Startup {
    pub(crate) account: Account,
    pub(crate) environment: Environment,
    pub(crate) directory: String,
    /// The executable and its arguments. It is empty if they are unknown.
    pub(crate) command: Vec<Argument>,
    /// Whether the command is the server's own, and not that of a script that starts it.
    pub(crate) has_own_arguments: bool,
    /// Whether it was read from a process, whose user has then chosen all of it.
    pub(crate) is_from_process: bool,
    pub(crate) view: UnitView,
    /// The files that this was read from. Their owners choose what runs.
    pub(crate) definition_files: Vec<String>,
    /// The commands that run before the start, with the text of those that are local scripts.
    pub(crate) preparation: String,
    pub(crate) differences: Vec<Difference>,
}

/// The program that a service runs, by which its executable is recognised.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct ProgramName {
    pub(crate) product: String,
    /// The executable of its test, which is often the server's too.
    pub(crate) test: String,
    /// The option that names its configuration file.
    pub(crate) file_option: Option<String>,
}

/// Returns the file name of a path, without a version such as that of `php-fpm8.2`.
pub(crate) fn unversioned_name(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.')
}

fn is_script(path: &str) -> bool {
    let mut start = [0; 2];
    let is_file = Path::new(path).is_file();
    is_file && File::open(path).is_ok_and(|mut file| file.read_exact(&mut start).is_ok()) && start == *b"#!"
}

impl ProgramName {
    fn is_name(&self, path: &str) -> bool {
        let known = Catalog::load().by_executable(path);
        unversioned_name(path) == self.test || known.is_some_and(|program| program.name == self.product)
    }

    /// Returns whether a path is the server itself. A script such as /etc/init.d/dnsmasq only has its name.
    pub(crate) fn is_server(&self, path: &str) -> bool {
        self.is_name(path) && !is_script(path)
    }
}

/// The definition from which a manager starts a service.
#[derive(Debug, Clone, Serialize, Deserialize)]
enum Definition {
    /// A unit. Only that of a user's own systemd has a directory.
    Unit { name: String, directory: Option<String> },
    /// A supervisor's command. An init script has an empty one.
    Command {
        command: String,
        variables: String,
        directory: String,
        user: String,
        files: Vec<String>,
    },
}

/// The places from which a service's start can be read. They can be sent to a process with more rights.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StartupSource {
    program: ProgramName,
    definition: Option<Definition>,
    /// The pid of its master process, and the start of that in clock ticks.
    process: Option<(u32, u64)>,
    started_at: Option<Timestamp>,
}

fn supervised_definition(launch: &Launch) -> Definition {
    let supervisor = launch.uid.unwrap_or(0).to_string();
    Definition::Command {
        command: launch.command.clone(),
        variables: launch.environment.clone(),
        directory: launch.directory.clone(),
        user: launch.value("user").map_or(supervisor, str::to_owned),
        files: launch.unit_files.clone(),
    }
}

impl ManagedService {
    pub(crate) fn startup_source(&self, program: ProgramName) -> StartupSource {
        let definition = match &self.manager {
            // The unit of a container starts the runtime's client.
            _ if self.service.container.is_some() => None,
            Manager::Unit { name, is_user } => {
                let own = is_user.then(|| user_unit_launch(&self.machine.sample, name)).flatten();
                let path = own.and_then(|launch| launch.unit_files.into_iter().next());
                let directory = path.and_then(|path| Some(path.rsplit_once('/')?.0.to_owned()));
                (*is_user == directory.is_some()).then(|| Definition::Unit {
                    name: name.clone(),
                    directory,
                })
            }
            Manager::Supervised(program) => {
                let mut declared = supervised_programs(&self.machine.sample)
                    .into_iter()
                    .map(|own| own.launch);
                let launch = declared.find(|launch| program.has_program(&launch.name) && is_trusted_launch(launch));
                launch.as_ref().map(supervised_definition)
            }
            Manager::InitScript(_) => Some(Definition::Command {
                command: String::new(),
                variables: String::new(),
                directory: "/".to_owned(),
                user: "0".to_owned(),
                files: Vec::new(),
            }),
            _ => None,
        };
        // The master of a server may be the shell that has started it.
        let candidates = || self.master().into_iter().chain(self.service.main());
        let catalog = Catalog::current();
        let server = candidates().find(|process| {
            let known = catalog.by_process(&process.info);
            known.is_some_and(|known| known.name == program.product)
        });
        let process = server.or(self.master()).map(|process| process.id);
        StartupSource {
            program,
            definition,
            started_at: process.map(|id| self.machine.sample.start_time(id)),
            process: process.map(|id| (id.pid, id.start_ticks)),
        }
    }
}

impl StartupSource {
    pub(crate) fn program(&self) -> &ProgramName {
        &self.program
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.map(|(pid, _)| pid)
    }

    /// Returns the start as its unit has it, which may be that of a script. A supervisor adds variables of its own.
    pub(crate) fn unit_startup(&self) -> Option<Startup> {
        let is_unit = matches!(self.definition, Some(Definition::Unit { .. }));
        is_unit.then(|| self.declared())?
    }

    fn declared(&self) -> Option<Startup> {
        self.read_definition(self.definition.as_ref()?).ok()
    }

    /// Returns whether a file is part of the definition, and so is not for the program to read.
    pub(crate) fn is_definition(&self, path: &String) -> bool {
        self.declared().is_some_and(|own| {
            own.definition_files.contains(path) || own.command.iter().any(|word| word.value == *path && is_script(path))
        })
    }

    /// Returns whether a file was written after the running process started.
    pub(crate) fn is_newer(&self, metadata: &Metadata) -> bool {
        // The start is derived from the uptime, and can appear a little early.
        self.started_at
            .is_some_and(|start| modified(metadata) > start.after(START_TOLERANCE))
    }

    /// Returns whether the definition, or the script that it runs, has changed since the process started.
    pub(crate) fn has_changed(&self, declared: &Startup) -> bool {
        let words = declared.command.iter().map(|word| &word.value);
        let paths = declared
            .definition_files
            .iter()
            .chain(words.filter(|word| is_script(word)));
        paths.flat_map(std::fs::metadata).any(|file| self.is_newer(&file))
    }

    /// Returns whether the service would start with other rights than this user has.
    pub(crate) fn needs_root(&self) -> bool {
        let own = crate::own_uid();
        match (&self.definition, self.pid()) {
            _ if own == 0 => false,
            (Some(Definition::Unit { directory, .. }), _) => directory.is_none(),
            (_, Some(pid)) => !process::is_plain_process_of(pid, own),
            (Some(Definition::Command { user, .. }), None) => *user != own.to_string(),
            (None, None) => false,
        }
    }

    fn read_definition(&self, definition: &Definition) -> Result<Startup, StartupError> {
        match definition {
            Definition::Unit { name, directory } => {
                unit::read(name, directory.as_deref(), &self.program, self.process.is_some())
            }
            Definition::Command {
                command,
                variables,
                directory,
                user,
                files,
            } => {
                let account = Account::find(user)?;
                let mut environment = Environment::standard(&account);
                environment.read_file(variables, Origin::Private);
                // The supervisor or a shell would expand these.
                let is_literal = !command.contains(['%', '$']);
                let words = shell_words::split(command).ok().filter(|_| is_literal);
                let command = Vec::from_iter(words.into_iter().flatten().map(Argument::literal));
                Ok(Startup {
                    account,
                    environment,
                    directory: directory.clone(),
                    has_own_arguments: command.first().is_some_and(|word| self.program.is_server(&word.value)),
                    command,
                    is_from_process: false,
                    view: UnitView::default(),
                    definition_files: files.clone(),
                    preparation: String::new(),
                    differences: vec![Difference::Preparation],
                })
            }
        }
    }

    /// Reads the start from the unit, which the next start follows. If a script hides the arguments there, or the
    /// service has no unit, it reads the running process.
    pub(crate) fn read(&self) -> Result<Startup, StartupError> {
        let declared = self.definition.as_ref().map(|own| self.read_definition(own));
        let is_unit = matches!(self.definition, Some(Definition::Unit { .. }));
        let is_decided = match &declared {
            Some(Ok(startup)) => startup.has_own_arguments,
            Some(Err(error)) => matches!(error, StartupError::Missing { .. }),
            None => false,
        };
        let process = self.process.filter(|_| !(is_unit && is_decided));
        let running = process.map(|(pid, start_ticks)| process::read(ProcessId { pid, start_ticks }, &self.program));
        match (running, declared) {
            (Some(Ok(mut running)), Some(Ok(declared))) => {
                // A script that changes the user also looks up that user's groups anew.
                if declared.account.uid != running.account.uid {
                    let groups = Account::from_uid(Some(running.account.uid)).groups;
                    running.account.groups.extend(groups);
                }
                running
                    .differences
                    .extend(self.has_changed(&declared).then_some(Difference::Arguments));
                running.view = declared.view;
                running.preparation = declared.preparation;
                Ok(running)
            }
            (Some(Ok(mut running)), Some(Err(StartupError::Unsupported(_)))) => {
                running.differences.push(Difference::Arguments);
                Ok(running)
            }
            (Some(Ok(running)), _) => Ok(running),
            (Some(Err(_)), Some(Ok(mut declared))) => {
                declared.differences.retain(|own| *own != Difference::Preparation);
                Ok(declared)
            }
            (_, Some(declared)) => declared,
            (Some(Err(error)), None) => Err(error),
            (None, None) => Err(StartupError::Unknown),
        }
    }
}

impl Startup {
    /// Returns it in the form in which the model of services finds files and secrets.
    pub(crate) fn to_launch(&self, program: &ProgramName) -> Launch {
        let words = Vec::from_iter(self.command.iter().map(|word| word.value.as_str()));
        let mut launch = Launch::default();
        launch.name.clone_from(&program.product);
        launch.command = if self.has_own_arguments {
            words.join(" ")
        } else {
            program.test.clone()
        };
        launch.environment = self.environment.to_lines();
        launch.directory.clone_from(&self.directory);
        launch
    }
}

/// Returns a reader for the files of this machine.
fn host_reader(sample: &Sample) -> ConfigReader<'_> {
    ConfigReader::new(sample, std::process::id(), "/")
}
