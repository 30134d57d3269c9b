//! Tests a configuration, and shows, confirms, runs and records the commands that apply it.

use qd_command::{Failure, output};
use qd_os::process::{Field, Stat};

use super::{
    Next,
    command::CommandLine,
    compose::{self, ContainerClient},
    dialog::{Dialog, Tone, show},
    known_files::{FileRole, Mention},
    manager::{Manager, Plan, Verb},
    recovery,
    resolve::ManagedService,
};

/// The error is usually at the end of a test's output, and a floating pane is small.
const MAX_TEST_LINES: usize = 12;

/// A file that has just been edited or reverted.
pub(super) struct ChangedFile {
    pub(super) path: String,
    /// Whether it has a new inode. A container that mounts only this file still sees the old one.
    pub(super) is_replaced: bool,
}

/// Runs a test. After a failure it returns the next step, which is never a restart or reload.
fn run_test(
    dialog: &Dialog<'_>,
    service: &ManagedService,
    command: &CommandLine,
    file: Option<&str>,
) -> Option<Result<Next, Failure>> {
    let (status, text) = match command.capture() {
        Ok(result) => result,
        Err(failure) => return Some(Err(failure)),
    };
    if status == 0 {
        show(Tone::Success, "the configuration is valid");
        return None;
    }
    let lines = Vec::from_iter(text.lines());
    for line in &lines[lines.len().saturating_sub(MAX_TEST_LINES)..] {
        output::print_data(&format!("    {line}\n"));
    }
    let failure = format!(
        "the test failed with status {status}, so {} is left as it is",
        service.name()
    );
    if !dialog.is_interactive() {
        return Some(Err(Failure::failed(failure)));
    }
    show(Tone::Error, &failure);
    if dialog.choose(&[("e", "edit the configuration"), ("Esc", "close")]) != Some('e') {
        return Some(Err(Failure::failed("")));
    }
    // nginx ends with the name of its main file, wherever the error is.
    let mut mentions = Vec::from_iter(
        text.lines()
            .flat_map(Mention::find_in)
            .filter(|mention| mention.line.is_some()),
    );
    mentions.extend(file.map(|path| Mention {
        path: path.to_owned(),
        line: None,
    }));
    Some(Ok(Next::Edit(service.lasting_name(), mentions)))
}

/// Runs `qd manage test`.
pub(super) fn test(dialog: &Dialog<'_>, service: &ManagedService) -> Result<Next, Failure> {
    let refusal = |reason| Failure::failed(format!("cannot test the configuration of {}: {reason}", service.name()));
    let command = service.test_command(None).map_err(refusal)?;
    show(Tone::Command, &command.to_string());
    run_test(dialog, service, &command, None).unwrap_or(Ok(Next::Pause))
}

/// Runs `qd manage restart` or `reload`. A restart with an invalid file would turn a fault into an outage.
pub(super) fn change(
    dialog: &Dialog<'_>,
    service: &ManagedService,
    verb: Verb,
    tests_first: bool,
) -> Result<Next, Failure> {
    let plan = service.plan(verb)?;
    let test = tests_first.then(|| service.test_command(None).ok()).flatten();
    if !confirm(dialog, service, &plan, test.as_ref())? {
        return Ok(Next::Exit);
    }
    match test.and_then(|command| run_test(dialog, service, &command, None)) {
        Some(next) => next,
        None => run(dialog, service, &plan, None),
    }
}

/// Tests the configuration after a file has changed, and offers the reload or restart that applies it.
pub(super) fn after_file_change(
    dialog: &Dialog<'_>,
    service: &ManagedService,
    file: &ChangedFile,
) -> Result<Next, Failure> {
    let container = service.service.container.as_ref();
    let mut volumes = container.iter().flat_map(|container| &container.volumes);
    let test = if file.is_replaced && volumes.any(|volume| volume.source == file.path) {
        Err("the container sees the new file only after a restart".to_owned())
    } else {
        service.test_command(Some(&file.path))
    };
    match test {
        Ok(command) => {
            show(Tone::Command, &command.to_string());
            if let Some(next) = run_test(dialog, service, &command, Some(&file.path)) {
                return next;
            }
        }
        Err(reason) => show(Tone::Plain, &format!("It is not tested: {reason}.")),
    }
    let plan = plan_for_file(service, &file.path)?;
    if confirm(dialog, service, &plan, None)? {
        run(dialog, service, &plan, Some(&file.path))
    } else {
        Ok(Next::Exit)
    }
}

/// Prefers a reload, which drops no connection, where that applies the whole file.
fn plan_for_file(service: &ManagedService, path: &str) -> Result<Plan, Failure> {
    let files = service.known_files();
    let is_definition = files
        .iter()
        .any(|file| file.role == FileRole::Definition && file.is_named(path));
    let is_container = matches!(service.manager, Manager::Container(_));
    let can_reload = service.program().is_some_and(|program| program.can_reload) && service.master().is_some();
    let reload = || service.plan(Verb::Reload);
    if can_reload && !is_definition && !is_container {
        reload().or_else(|_| service.plan(Verb::Restart))
    } else {
        service
            .plan(Verb::Restart)
            .or_else(|failure| reload().map_err(|_| failure))
    }
}

/// Shows the exact commands with the warnings, and asks.
fn confirm(
    dialog: &Dialog<'_>,
    service: &ManagedService,
    plan: &Plan,
    test: Option<&CommandLine>,
) -> Result<bool, Failure> {
    let action = format!("{} {}", plan.verb.as_str(), service.name());
    show(Tone::Heading, &format!("To {action}, qd runs:"));
    for command in test.into_iter().chain(&plan.commands) {
        show(Tone::Command, &command.to_string());
    }
    for warning in &plan.warnings {
        show(Tone::Warning, warning);
    }
    dialog.confirm(&action)
}

/// Runs the commands up to the first that fails, and returns the last status.
fn run_commands(plan: &Plan) -> Result<i32, Failure> {
    // The question may have been open for long.
    if let Some(id) = plan.process
        && Stat::read(id.pid).and_then(|stat| stat.get(Field::StartTime)) != Some(id.start_ticks)
    {
        return Err(Failure::failed(format!("process {} has exited", id.pid)));
    }
    for command in &plan.commands {
        let status = command.run()?;
        if status != 0 {
            return Ok(status);
        }
    }
    Ok(0)
}

/// Returns the plain restart of a running container that Compose has left as it was.
fn remaining_restart(service: &ManagedService, plan: &Plan) -> Option<Plan> {
    let container = service.service.container.as_ref();
    let container = container.filter(|container| plan.is_recreation && container.pid.is_some())?;
    // This fails if the name now belongs to a new container.
    let client = ContainerClient::connect(container, &service.machine).ok()?;
    let mut restart = compose::restart_plan(&client, &service.machine, false);
    restart.warnings.extend(service.data_loss_warning());
    Some(restart)
}

fn run(dialog: &Dialog<'_>, service: &ManagedService, plan: &Plan, file: Option<&str>) -> Result<Next, Failure> {
    let status = run_commands(plan)?;
    if let Some(restart) = (status == 0).then(|| remaining_restart(service, plan)).flatten() {
        show(
            Tone::Plain,
            "Compose found no change for this service, and has kept its container.",
        );
        return if confirm(dialog, service, &restart, None)? {
            run(dialog, service, &restart, file)
        } else {
            Ok(Next::Exit)
        };
    }
    let (name, verb) = (service.name(), plan.verb.as_str());
    let sentence = match (status, plan.is_recreation) {
        (0, true) => format!("recreated {name}"),
        (0, false) => format!("{verb}ed {name}"),
        _ => format!("cannot {verb} {name}: the command exited with status {status}"),
    };
    let commands = Vec::from_iter(plan.commands.iter().map(ToString::to_string)).join(" && ");
    let status_text = status.to_string();
    let mut fields = vec![
        ("service", name),
        ("verb", verb),
        ("command", &commands),
        ("status", &status_text),
    ];
    fields.extend(file.map(|path| ("file", path)));
    let changed_at = qd_kit::now().at;
    qd_command::service::record("change", &sentence, &fields);
    if status != 0 {
        return recovery::offer_next_steps(dialog, service, Tone::Error, &sentence);
    }
    show(Tone::Success, &sentence);
    if dialog.awaits_recovery {
        recovery::wait(dialog, service, changed_at)
    } else {
        Ok(Next::Pause)
    }
}
