//! Tests a service's configuration as the service would start, and changes nothing on the machine.
//!
//! The catalogue gives the test's program and flags. The account, variables, directories and arguments are the
//! service's own ([`crate::startup`]), so the test gains no rights that the service lacks.

mod arguments;
mod container;
mod control;
mod files;
mod host;
mod job;
mod reads;
mod sandbox;
mod trial;
mod verdict;

use serde::{Deserialize, Serialize};

use self::{arguments::TestCommand, container::ContainerTest, trial::TrialConfig};
pub(crate) use self::{host::HostTest, job::Job, trial::Trial};
pub use self::{
    trial::{StartFault, TrialObstacle, TrialReport, TrialVerdict},
    verdict::{Obstacle, Untested, Verdict},
};
use crate::{
    CommandLine, ManagedService,
    command::find_program,
    helper::{self, Request},
    startup::ProgramName,
};

/// The result of a test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestReport {
    /// The command with its variables unexpanded, if it is known.
    pub command: Option<String>,
    /// The user as whom it runs, unless that is in a container.
    pub user: Option<String>,
    /// The end of its output, without the values of variables and other secrets.
    pub output: String,
    /// The trial start that has followed it.
    pub trial: Option<TrialReport>,
    /// Whether there is a trial start that needs [`Consent::Start`].
    pub has_deferred_trial: bool,
    /// The conclusion from both.
    pub verdict: Verdict,
}

impl From<Verdict> for TestReport {
    fn from(verdict: Verdict) -> Self {
        Self {
            command: None,
            user: None,
            output: String::new(),
            trial: None,
            has_deferred_trial: false,
            verdict,
        }
    }
}

/// The user's consent, which decides what a test may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consent {
    /// Only the test is wanted. It changes nothing, and has no more rights than the users who control its files.
    Test,
    /// A restart or reload is confirmed, so the test may do what that would. It has the service's own rights, and it runs on
    /// the real files if it cannot run on private ones.
    Start,
}

enum Place {
    Host(Box<HostTest>),
    Container(Box<ContainerTest>),
}

/// A test that has not run yet.
pub struct ConfigTest {
    place: Place,
    /// The command that gives the test root's rights, if it needs them.
    root_command: Option<CommandLine>,
}

impl ManagedService {
    /// Returns its program with the test of the tool that generates its configuration, if this machine uses that.
    fn with_generator_test(&self) -> Option<qd_catalog::Program> {
        let mut program = self.program().filter(|_| self.service.container.is_none())?.clone();
        let generator = program.generator_test.take()?;
        find_program(generator.command.first()?)?;
        if generator
            .unless
            .is_some_and(|path| std::path::Path::new(&path).exists())
        {
            return None;
        }
        program.test_command = generator.command;
        program.test_options.clear();
        Some(program)
    }

    /// Returns the test of its configuration, or the reason why there is none. `file` has just changed.
    pub fn config_test(&self, file: Option<&str>) -> Result<ConfigTest, Obstacle> {
        let generated = self.with_generator_test();
        let program = generated.as_ref().or(self.program());
        let name = program.map(|program| ProgramName {
            product: program.name.clone(),
            test: program.test_command.first().unwrap_or(&program.name).clone(),
            file_option: program.test_options.first().cloned(),
        });
        let command = program.filter(|program| !program.test_command.is_empty());
        let command = command.map(TestCommand::from_program);
        if let Some(container) = &self.service.container {
            let test = ContainerTest::new(self, container, name.zip(command), file)?;
            return Ok(ConfigTest {
                place: Place::Container(Box::new(test)),
                root_command: None,
            });
        }
        let name = name.ok_or(Obstacle::NoCommand)?;
        let callers_executable = find_program(&name.test);
        let source = self.startup_source(name);
        // Only root can isolate a server. One that is down has nothing to lose by a failed start.
        let has_root = crate::own_uid() == 0 || source.needs_root();
        let trial = program.zip(source.pid()).filter(|_| has_root);
        let trial = trial.and_then(|(program, pid)| TrialConfig::from_program(program, pid));
        if command.is_none() && trial.is_none() {
            return Err(Obstacle::NoCommand);
        }
        let executable = &self.machine.executable;
        let usual = program.iter().flat_map(|program| &program.configuration);
        Ok(ConfigTest {
            root_command: source.needs_root().then(|| helper::command(executable, true)),
            place: Place::Host(Box::new(HostTest {
                source,
                command,
                trial,
                callers_executable,
                caller: caller_uid(),
                usual_files: usual.cloned().collect(),
                changed_file: file.map(str::to_owned),
                qd: executable.clone(),
                consent: Consent::Test,
            })),
        })
    }
}

/// Returns the user who asks for the test, also under `sudo qd`.
fn caller_uid() -> u32 {
    let own = crate::own_uid();
    let under_sudo = std::env::var("SUDO_UID").ok().filter(|_| own == 0);
    under_sudo.and_then(|uid| uid.parse().ok()).unwrap_or(own)
}

impl ConfigTest {
    /// Returns the command for which sudo may ask for a password.
    #[must_use]
    pub fn root_command(&self) -> Option<&CommandLine> {
        self.root_command.as_ref()
    }

    /// Runs it. A container's test always runs in the container.
    #[must_use]
    pub fn run(&self, consent: Consent) -> TestReport {
        let test = match &self.place {
            Place::Container(test) => return test.run(),
            Place::Host(test) => HostTest {
                consent,
                ..HostTest::clone(test)
            },
        };
        match &self.root_command {
            None => test.run(),
            Some(command) => helper::call(command, &Request::Test(test), None)
                .unwrap_or_else(|error| Verdict::NotRun(Obstacle::Failed(error.to_string())).into()),
        }
    }
}
