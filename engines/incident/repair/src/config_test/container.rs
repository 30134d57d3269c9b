//! Tests a container's configuration inside the container, where the test has only the container's rights.

use qd_host_model::Container;
use qd_inspect::ProcessDir;

use super::{
    Obstacle, TestReport, Verdict,
    arguments::TestCommand,
    job::{Outcome, TEST_TIMEOUT},
    reads::ReadWatch,
    verdict::Untested,
};
use crate::{
    CommandLine, FileRole, ManagedService,
    compose::{ContainerClient, definition_files},
    startup::{Argument, Environment, ProgramName, server_arguments},
};

/// The statuses with which a runtime reports that it could not run the command.
const RUNTIME_STATUSES: std::ops::RangeInclusive<i32> = 125..=127;

pub(super) struct ContainerTest {
    command: CommandLine,
    test: TestCommand,
    /// The files on this machine that the test should read.
    files: Vec<String>,
    gaps: Vec<Untested>,
    /// The variables of its server, as far as this user can read them.
    environment: Environment,
}

/// Returns the server's user and group as the container numbers them, if that is not root.
///
/// An entry point may start as root and then drop its rights. A test as root would create files that the server cannot open.
fn server_user(pid: u32) -> Option<String> {
    let process = ProcessDir::new(pid);
    let credentials = process.credentials().filter(|own| own.uid != 0)?;
    let is_mapped = process.text("uid_map") != ProcessDir::own().text("uid_map");
    let gid = credentials.groups.last().filter(|_| !is_mapped)?;
    Some(format!("{}:{gid}", credentials.uid))
}

impl ContainerTest {
    /// Returns the program's test if the container runs, and otherwise Compose's check of its definition.
    pub(super) fn new(
        service: &ManagedService,
        container: &Container,
        test: Option<(ProgramName, TestCommand)>,
        file: Option<&str>,
    ) -> Result<Self, Obstacle> {
        let client = ContainerClient::connect(container, &service.machine).map_err(Obstacle::Failed)?;
        let is_definition = file.map(|file| definition_files(container).iter().any(|own| own == file));
        let known = service.known_files().into_iter();
        let mounted = known.filter(|known| known.role == FileRole::Configuration && is_definition != Some(true));
        let files = Vec::from_iter(mounted.map(|known| known.path));
        let Some((program, test)) = test.filter(|_| container.is_running() && is_definition != Some(true)) else {
            let compose = client.compose().filter(|_| is_definition != Some(false));
            return Ok(Self {
                command: compose.ok_or(Obstacle::NoCommand)?.with(&["config", "--quiet"]),
                test: TestCommand::default(),
                files,
                gaps: Vec::new(),
                environment: Environment::default(),
            });
        };
        let pid = service.startup_source(program.clone()).pid();
        let server = pid.and_then(|pid| server_arguments(&ProcessDir::new(pid).command(), &program));
        if server.is_none() && test.needs_arguments {
            return Err(Obstacle::Lacks(Untested::Arguments));
        }
        let gaps = Vec::from_iter((server.is_none() && test.takes_arguments()).then_some(Untested::Arguments));
        let server = Vec::from_iter(server.into_iter().flatten().map(Argument::literal));
        let arguments = test.arguments(&server, true);
        let mut environment = Environment::default();
        if let Some(pid) = pid {
            environment.read_process(&ProcessDir::new(pid));
        }
        let mut command = client.command(&["exec"]);
        if let Some(user) = pid.and_then(server_user) {
            command = command.with(&["--user", &user]);
        }
        let arguments = Vec::from_iter(arguments.into_iter().map(|word| word.value));
        Ok(Self {
            command: command.with(&[&container.name, &program.test]).with(&arguments),
            test,
            files,
            gaps,
            environment,
        })
    }

    pub(super) fn run(&self) -> TestReport {
        let watch = ReadWatch::start(&self.files);
        let (status, output) = match self.command.capture_within(TEST_TIMEOUT) {
            Ok(result) => result,
            Err(error) => return Verdict::NotRun(Obstacle::Failed(error.to_string())).into(),
        };
        let unread = watch.unread();
        let outcome = Outcome {
            status,
            output,
            has_read_any: unread.len() < self.files.len(),
            unread,
            is_isolated: false,
            is_protected: false,
        };
        let redactor = qd_redact::Redactor::configured().with_known_values();
        TestReport {
            command: Some(redactor.text(&self.command.to_string()).into_owned()),
            user: None,
            trial: None,
            has_deferred_trial: false,
            output: redactor
                .text(&self.environment.hide_values(&outcome.output))
                .into_owned(),
            verdict: if RUNTIME_STATUSES.contains(&status) {
                Verdict::NotRun(Obstacle::Failed("the container cannot run the test".to_owned()))
            } else {
                self.test.judge(&outcome, &self.gaps)
            },
        }
    }
}
