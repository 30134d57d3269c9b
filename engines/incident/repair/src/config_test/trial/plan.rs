//! Chooses the command of a trial start, runs it, and adds its result to the test's report.

use qd_catalog::{Catalog, Tag};

use super::{
    CopyState, Observation, StartFault, Trial, TrialConfig, TrialReport, TrialVerdict, judge, network::MachineNetwork,
};
use crate::{
    config_test::{
        TestReport, Untested, Verdict, arguments,
        files::Files,
        host::{redact, startup_gaps},
        job::Job,
    },
    startup::{Environment, Startup, StartupSource},
};

/// A trial start that has not run yet.
pub(in crate::config_test) struct TrialPlan {
    pub(in crate::config_test) startup: Startup,
    /// Whether the command is the server's executable. Otherwise it is a script.
    pub(in crate::config_test) runs_server: bool,
    /// The variables of the running server, which a script may read from its files again.
    server_variables: Environment,
    config: TrialConfig,
    product: String,
    /// The ways in which it differs from the real start.
    gaps: Vec<Untested>,
    network: MachineNetwork,
}

fn is_assignment(line: &str) -> bool {
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    line.split_once('=').is_some_and(|(name, _)| is_name(name))
}

/// Removes the variables that a server prints at its start, and the lines that it writes to several logs.
fn tidy(output: &str) -> String {
    let mut seen = std::collections::HashSet::new();
    let lines = output.lines().filter(|line| !is_assignment(line) && seen.insert(*line));
    Vec::from_iter(lines).join("\n")
}

impl TrialPlan {
    /// Returns the trial start, unless qd cannot reproduce the real one. `tested` is the start of the program's own test.
    pub(in crate::config_test) fn new(
        config: &TrialConfig,
        source: &StartupSource,
        tested: &Startup,
        files: &Files,
    ) -> Option<Self> {
        let runs_server = |startup: &Startup| {
            let executable = startup.command.first().filter(|_| startup.has_own_arguments);
            // A name that is looked up in `PATH` may be that of a script.
            executable.is_some_and(|word| word.value.starts_with('/') && source.program().is_server(&word.value))
        };
        let is_altered = tested.is_from_process && (config.needs_definition || !tested.differences.is_empty());
        let startup = if runs_server(tested) && !is_altered {
            tested.clone()
        } else {
            // Any of a script's work may depend on the commands that precede it.
            source
                .unit_startup()
                .filter(|own| !own.command.is_empty() && own.preparation.is_empty())?
        };
        let mut gaps = startup_gaps(&startup, files);
        // The running server's start has not left the results of a new `ExecStartPre=`.
        gaps.extend((!startup.preparation.is_empty() && source.has_changed(&startup)).then_some(Untested::Preparation));
        let network = MachineNetwork::read(config.server_pid);
        let is_generated = gaps.iter().any(|gap| matches!(gap, Untested::Generator(_)));
        let has_other_network = network.is_socket_activated || network.is_separate;
        (!is_generated && !has_other_network).then(|| Self {
            runs_server: runs_server(&startup),
            startup,
            server_variables: tested.environment.clone(),
            config: config.clone(),
            product: source.program().product.clone(),
            gaps,
            network,
        })
    }

    fn has_refusal(&self, text: &str) -> bool {
        let catalog = Catalog::load();
        let program = catalog.by_name(&self.product);
        text.lines()
            .any(|line| catalog.classify(program, None, line).has(Tag::ReloadFailed))
    }

    /// Returns the verdict with the output that explains it.
    fn judge<'a>(&self, observation: &'a Observation) -> (TrialVerdict, &'a str) {
        let obstacle = || judge::find_obstacle(observation, &self.network.names, &self.gaps);
        match &observation.state {
            CopyState::Started(addresses) => {
                match self.network.find_taken(addresses, self.config.skips_taken_addresses) {
                    Some(address) => (TrialVerdict::Failed(StartFault::AddressInUse(address)), ""),
                    None if self.has_refusal(&observation.after_connection) && obstacle().is_none() => (
                        TrialVerdict::Failed(StartFault::CannotServe),
                        &observation.after_connection,
                    ),
                    None => (TrialVerdict::Started, ""),
                }
            }
            CopyState::Exited => (
                obstacle().map_or(TrialVerdict::Failed(StartFault::Exits), TrialVerdict::Inconclusive),
                &observation.outcome.output,
            ),
            CopyState::Stopped(obstacle) => (TrialVerdict::Inconclusive(obstacle.clone()), ""),
        }
    }

    /// Runs it, and adds what it proves to a report. `qd` is the path of this program.
    pub(in crate::config_test) fn run(&self, files: &Files, qd: &str, report: &mut TestReport) {
        let startup = &self.startup;
        let trial = Trial {
            job: Job::new(&startup.command, startup, files, files.trial_sandbox(startup)),
            config: self.config.clone(),
            logs: files.logs.clone(),
            network: self.network.mirror.clone(),
            qd: qd.to_owned(),
        };
        let observation = trial.observe();
        let (verdict, output) = match &observation {
            Ok(observation) => self.judge(observation),
            Err(obstacle) => (TrialVerdict::Inconclusive(obstacle.clone()), ""),
        };
        match (&verdict, &observation) {
            (TrialVerdict::Started, Ok(observation)) => {
                report.verdict = report.verdict.clone().after_start(&observation.outcome.unread);
            }
            (TrialVerdict::Failed(fault), _) => report.verdict = Verdict::FailsToStart(fault.clone()),
            _ => {}
        }
        report.trial = Some(TrialReport {
            command: arguments::display(&startup.command),
            output: redact(&self.server_variables.hide_values(&tidy(output)), &startup.environment),
            verdict,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_and_repeated_lines_are_not_shown() {
        assert_eq!(
            tidy("PIN=917\nbad value a=b\nbad value a=b\nexiting"),
            "bad value a=b\nexiting"
        );
    }
}
