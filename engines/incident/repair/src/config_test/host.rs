//! Tests a service of this machine. This runs with the rights that reading and reproducing the service's start needs.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use qd_host_model::Sample;
use qd_services::settings::Launch;
use serde::{Deserialize, Serialize};

use super::{
    Consent, Obstacle, TestReport, Untested, Verdict,
    arguments::{self, TestCommand},
    control::foreign_control,
    files::Files,
    job::{Job, Outcome, TEST_TIMEOUT},
    trial::{TrialConfig, TrialPlan},
    verdict,
};
use crate::{
    command::is_executable,
    helper::{self, Request},
    startup::{Account, Argument, Environment, Startup, StartupError, StartupSource, unversioned_name},
};

/// The time for building the sandbox, which can block on a mount.
pub(super) const SANDBOX_TIMEOUT: Duration = Duration::from_secs(10);

/// The request to test a service.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct HostTest {
    pub(super) source: StartupSource,
    /// The program's own test. Without one, there is a trial start.
    pub(super) command: Option<TestCommand>,
    pub(super) trial: Option<TrialConfig>,
    /// The test's executable in the caller's `PATH`.
    pub(super) callers_executable: Option<PathBuf>,
    /// The user who asks for the test, and so vouches for their own files.
    pub(super) caller: u32,
    /// The patterns of the files that the program reads if its arguments name none.
    pub(super) usual_files: Vec<String>,
    pub(super) changed_file: Option<String>,
    /// The path of qd.
    pub(super) qd: String,
    pub(super) consent: Consent,
}

/// Returns the ways in which any command differs from the real start.
pub(super) fn startup_gaps(startup: &Startup, files: &Files) -> Vec<Untested> {
    let is_prepared = |path: &&String| {
        path.rsplit('/')
            .next()
            .is_some_and(|name| startup.preparation.contains(name))
    };
    let generated = files.all.iter().find(is_prepared).cloned().map(Untested::Generator);
    startup
        .differences
        .iter()
        .map(Untested::from)
        .chain(generated)
        .collect()
}

/// Returns the ways in which a test's arguments differ from the server's.
fn argument_gaps(test: &TestCommand, command: &[Argument], startup: &Startup, files: &Files) -> Vec<Untested> {
    let mut gaps = Vec::new();
    if test.takes_arguments() && !startup.has_own_arguments {
        gaps.push(Untested::Arguments);
    }
    let is_passed = |path: &String| {
        let mut words = command.iter().map(|word| &word.value);
        words.any(|word| path.ends_with(word.rsplit('=').next().unwrap_or(word)))
    };
    if !files.named.iter().any(is_passed) {
        gaps.extend(files.named.first().cloned().map(Untested::File));
    }
    gaps
}

pub(super) fn redact(output: &str, variables: &Environment) -> String {
    let redactor = qd_redact::Redactor::configured().with_known_values();
    redactor.text(&variables.hide_values(output)).into_owned()
}

impl HostTest {
    fn files(&self, startup: &Startup, launch: &Launch, sample: &Sample) -> Files {
        let mut files = Files::read(startup, launch, &self.usual_files, sample);
        files.find_logs(launch, self.source.pid(), sample);
        // The test must also have read the file that the user has just changed, unless that is the definition.
        let is_configuration = |path: &&String| !files.roots.contains(path) && !self.source.is_definition(path);
        let changed = self.changed_file.as_ref().filter(is_configuration).cloned();
        files.roots.extend(changed);
        files
    }

    /// Looks for the test's program beside the server, in the service's `PATH`, and then in the caller's.
    fn find_executable(&self, startup: &Startup, name: &str) -> Option<String> {
        let server = startup.command.first().filter(|_| startup.has_own_arguments);
        let beside = server.and_then(|server| Path::new(&server.value).parent());
        let search_path = startup.environment.get("PATH").unwrap_or_default();
        let directories = beside.into_iter().chain(search_path.split(':').map(Path::new));
        let candidates = directories.map(|directory| directory.join(name));
        let mut candidates = candidates.chain(self.callers_executable.clone());
        let found = candidates.find(|path| path.is_absolute() && is_executable(path));
        found.map(|path| path.to_string_lossy().into_owned())
    }

    fn command(&self, test: &TestCommand, startup: &Startup) -> Result<Vec<Argument>, Obstacle> {
        let program = self.source.program();
        let (server, arguments) = startup.command.split_first().unzip();
        let arguments = arguments.filter(|_| startup.has_own_arguments).unwrap_or_default();
        let is_test = |server: &&Argument| {
            let is_same = test.takes_all_arguments || unversioned_name(&server.value) == program.test;
            is_same && program.is_server(&server.value)
        };
        let server = server.filter(is_test);
        let name = server.map_or(&program.test, |server| &server.value);
        let executable = self.find_executable(startup, name);
        let executable = executable.ok_or_else(|| Obstacle::NotInstalled(name.clone()))?;
        if test.needs_arguments && server.is_none() {
            return Err(Obstacle::Lacks(Untested::Arguments));
        }
        let arguments = test.arguments(arguments, server.is_some());
        Ok([vec![Argument::literal(executable)], arguments].concat())
    }

    fn run_isolated(&self, job: Job) -> Result<Outcome, Obstacle> {
        let timeout = Some(TEST_TIMEOUT + SANDBOX_TIMEOUT);
        let reply = helper::call(&helper::command(&self.qd, false), &Request::Isolate(job), timeout);
        reply.map_err(|error| Obstacle::Failed(format!("cannot run the test: {error}")))?
    }

    /// Runs a job. One with guessed arguments might write the files of another server, so it never leaves the sandbox.
    fn execute(&self, job: &Job, has_own_arguments: bool) -> Result<Outcome, Obstacle> {
        let result = self.run_isolated(job.clone());
        let is_hindered = match &result {
            Ok(outcome) => verdict::is_hindered_by_sandbox(outcome),
            Err(obstacle) => matches!(obstacle, Obstacle::NoNamespace(_)),
        };
        if is_hindered && self.consent == Consent::Start && has_own_arguments {
            job.run_shared()
        } else {
            result
        }
    }

    /// Returns a path among these that a third user controls, with that user, unless the start is confirmed.
    fn foreign_control(&self, startup: &Startup, paths: &[String]) -> Option<(PathBuf, Option<u32>)> {
        // Only root can give the test other rights. Without root, it runs what this user has started already.
        if crate::own_uid() != 0 || self.consent == Consent::Start {
            return None;
        }
        let paths = Vec::from_iter(paths.iter().chain(&startup.definition_files));
        foreign_control(startup, self.caller, &paths)
    }

    /// Runs the program's own test. The owners of the `controlling` files choose what it runs.
    fn run_command(
        &self,
        test: &TestCommand,
        mut startup: Startup,
        files: &Files,
        controlling: &[String],
    ) -> Result<TestReport, Obstacle> {
        let command = self.command(test, &startup)?;
        let mut gaps = [
            argument_gaps(test, &command, &startup, files),
            startup_gaps(&startup, files),
        ]
        .concat();
        let all_variables = startup.environment.clone();
        let controlling = [controlling, &[command[0].value.clone()]].concat();
        if let Some((path, writer)) = self.foreign_control(&startup, &controlling) {
            startup.account = Account::from_uid(writer);
            startup.environment.remove_private();
            gaps.push(Untested::RightsOver(path.to_string_lossy().into_owned()));
        }
        let job = Job::new(&command, &startup, files, files.test_sandbox(&startup));
        let result = self.execute(&job, startup.has_own_arguments || !test.takes_arguments());
        let output = result.as_ref().map_or("", |outcome| &outcome.output);
        Ok(TestReport {
            command: Some(arguments::display(&command)),
            user: Some(startup.account.name),
            output: redact(output, &all_variables),
            trial: None,
            has_deferred_trial: false,
            verdict: result.map_or_else(Verdict::NotRun, |outcome| test.judge(&outcome, &gaps)),
        })
    }

    /// Returns whether a trial start has to wait for the consent, because it might run a third user's code.
    fn must_defer(&self, trial: &TrialPlan, files: &Files, controlling: &[String]) -> bool {
        let executable = trial.startup.command.first().map(|word| &word.value);
        let paths = Vec::from_iter(controlling.iter().chain(files.commands()).chain(executable).cloned());
        let may_run_any_file = !trial.runs_server && self.consent == Consent::Test;
        may_run_any_file || self.foreign_control(&trial.startup, &paths).is_some()
    }

    fn run_as_started(&self, startup: Startup) -> Result<TestReport, Obstacle> {
        let sample = Sample::default();
        let launch = startup.to_launch(self.source.program());
        qd_services::read_launch_secrets(&sample, &launch);
        let files = self.files(&startup, &launch, &sample);
        let controlling = files.controlling(&launch, &sample);
        let trial = (self.trial.as_ref()).and_then(|config| TrialPlan::new(config, &self.source, &startup, &files));
        let mut report = match &self.command {
            Some(test) => self.run_command(test, startup, &files, &controlling)?,
            None => Verdict::NotRun(Obstacle::NoCommand).into(),
        };
        match trial.filter(|_| !report.verdict.is_failure()) {
            Some(trial) if self.must_defer(&trial, &files, &controlling) => report.has_deferred_trial = true,
            Some(trial) => trial.run(&files, &self.qd, &mut report),
            None => {}
        }
        Ok(report)
    }

    pub(crate) fn run(&self) -> TestReport {
        match self.source.read() {
            Ok(startup) => (self.run_as_started(startup)).unwrap_or_else(|obstacle| Verdict::NotRun(obstacle).into()),
            Err(error @ StartupError::Missing { .. }) => Verdict::CannotStart(error).into(),
            Err(error) => Verdict::NotRun(Obstacle::Startup(error)).into(),
        }
    }
}
