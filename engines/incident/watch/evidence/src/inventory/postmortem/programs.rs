//! Explains the state of a supervisor's program.

use qd_core::Timestamp;
use qd_diagnosis::{Entity, EntityKind, text};
use qd_host_model::{
    Sample,
    postmortem::{Postmortem, ServiceState},
};
use qd_os::text::shell_quote;
use qd_service_logs::LogSetting;
use qd_services::settings::{SupervisedProgram, Supervisor};

use super::{
    paths::{exec_fault, is_missing},
    records::{self, MAX_LEAD},
};

/// Returns whether a line of a supervisor's log is about a program or one of its numbered instances.
fn is_about(line: &str, name: &str) -> bool {
    let mut rests = line
        .split([' ', '\'', '[', ']', ':'])
        .filter_map(|it| it.strip_prefix(name));
    rests.any(|rest| {
        rest.is_empty()
            || rest
                .strip_prefix(['_', '-'])
                .is_some_and(|it| it.parse::<u32>().is_ok())
    })
}

/// Sets the state of a program without a process from its supervisor's messages, of which the latest is first.
fn judge(events: &[&str], found: &mut Postmortem) {
    let last = events.first().copied().unwrap_or_default();
    let is_failure = |line: &str| line.contains("not expected") || line.contains("exited with code [1");
    let exit = events.iter().find(|it| it.contains("exited"));
    found.outcome = exit.and_then(|it| Some(it.split_once('(')?.1.split(';').next()?.to_owned()));
    (found.state, found.summary) = if last.contains("gave up") {
        (
            ServiceState::Failed,
            text!("{subject} has failed (FATAL in supervisord)"),
        )
    } else if last.contains("stopped:") {
        found.reason = Some("its supervisor stopped it on request".to_owned());
        (ServiceState::Stopped, text!("{subject} is stopped"))
    } else if !last.contains("success:") && events.iter().filter(|it| is_failure(it)).count() > 1 {
        (ServiceState::Failed, text!("{subject} keeps failing"))
    } else if is_failure(last) {
        (ServiceState::Failed, text!("{subject} has failed"))
    } else if last.contains("spawned:") || last.contains("success:") {
        (ServiceState::Unknown, text!("{subject} was started"))
    } else {
        (ServiceState::Stopped, text!("{subject} is not running"))
    };
    if found.reason.is_none() {
        found.reason = found.outcome.clone().filter(|it| it.contains("SIGKILL"));
    }
}

pub(super) fn examine(sample: &Sample, program: &SupervisedProgram) -> Postmortem {
    let launch = &program.launch;
    let supervisor = program.supervisor.as_str();
    let command = program.status_command();
    let mut found = Postmortem {
        entity: Entity::new(EntityKind::Program, &launch.name),
        command,
        ..Postmortem::default()
    };
    if !program.processes(sample).is_empty() {
        (found.state, found.summary) = (ServiceState::Healthy, text!("{subject} runs under {}", supervisor));
        return found;
    }
    let log = program
        .event_log
        .as_ref()
        .and_then(|it| records::tail(sample, &LogSetting::named_by(it, launch)));
    let (text, written) = log.unwrap_or_default();
    let events = Vec::from_iter(text.lines().rev().filter(|it| is_about(it, &launch.name)).take(6));
    judge(&events, &mut found);
    found.notes.extend(
        events
            .iter()
            .take(2)
            .rev()
            .map(|it| format!("{supervisor} logged: {it}")),
    );
    found.ended_at = events
        .first()
        .and_then(|it| Some(records::parse(it, written).pop()?.time));
    let file = launch.unit_files.last().map_or("", String::as_str);
    let user = file.strip_prefix("/home/").and_then(|it| it.split('/').next());
    let mut candidates = sample.processes.iter().filter(|it| program.supervisor.is_process(it));
    if !candidates.any(|it| program.supervisor != Supervisor::UserManager || it.info.user.as_deref() == user) {
        (found.state, found.summary) = (ServiceState::Stopped, text!("{subject} is down"));
        found.reason = Some(match user.filter(|_| program.supervisor == Supervisor::UserManager) {
            Some(user) if is_missing(sample, &format!("/var/lib/systemd/linger/{user}")) => {
                found.command = format!("loginctl enable-linger {}", shell_quote(user));
                format!("it is a user unit, which ends at logout: {user} is logged out, and linger is off")
            }
            _ => format!("its supervisor, {supervisor}, is not running"),
        });
    } else if found.state == ServiceState::Failed && program.supervisor == Supervisor::Supervisord {
        let path = launch
            .command
            .split(' ')
            .next()
            .filter(|it| !it.contains('%'))
            .unwrap_or_default();
        let logged = text
            .lines()
            .rfind(|it| it.contains("spawnerr") && it.contains(&format!("'{path}'")));
        let logged = logged
            .filter(|_| found.outcome.is_none())
            .and_then(|it| Some(it.split_once("spawnerr: ")?.1.to_owned()));
        let is_clean = found.outcome.as_deref() == Some("exit status 0");
        let forked = is_clean.then(|| "it exits at once with status 0, but must stay in the foreground".to_owned());
        found.reason = exec_fault(sample, path, false)
            .or(logged)
            .or(forked)
            .or(found.reason.take());
    } else if events.is_empty() && launch.value("autostart") == Some("false") {
        found.outcome = Some("it has autostart=false".to_owned());
    } else if found.outcome.as_deref() == Some("exit status 0") && found.reason.is_none() {
        let policy = launch.value("autorestart").unwrap_or("unexpected");
        found.reason = (policy != "true")
            .then(|| format!("it exited with status 0, and autorestart={policy} does not restart it"));
    }
    found
        .listeners
        .extend(launch.addresses(sample).listeners.into_iter().map(|it| it.0));
    let start = found.ended_at.map_or(Timestamp(i64::MAX), |it| it.before(MAX_LEAD));
    found.logs = records::file_logs(sample, launch, start, sample.time);
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_event_of_the_program_decides_its_state() {
        let crash = "exited: api_01 (exit status 1; not expected)";
        for (last, expected) in [
            ("gave up: api entered FATAL state", ServiceState::Failed),
            ("stopped: api (terminated by SIGTERM)", ServiceState::Stopped),
            ("stopped: api-old (terminated by SIGTERM)", ServiceState::Failed),
            ("spawned: 'api' with pid 7", ServiceState::Unknown),
        ] {
            let mut found = Postmortem::default();
            judge(
                &Vec::from_iter([last, crash].into_iter().filter(|it| is_about(it, "api"))),
                &mut found,
            );
            assert_eq!(found.state, expected, "{last}");
        }
    }
}
