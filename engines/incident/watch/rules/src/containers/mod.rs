//! Containers that should run and do not, and their effects on others.

mod links;
mod mistakes;
mod targets;
mod upstreams;

use std::{cmp::Reverse, time::Duration};

use qd_core::{Bytes, HumanDuration, Severity};
use qd_diagnosis::{Detail, Fact, Lifecycle, OutageKind, Purpose, Role, RunResult, RunState, Text, text};
use qd_host_model::{Container, evidence::Evidence};
use qd_os::text::shell_quote;

pub(crate) use self::{links::join, upstreams::dependencies};
use crate::{
    context::Context,
    lifecycle,
    observation::Observation,
    quotes::{LONG_QUOTE, SHORT_QUOTE, quote},
    table::CRASH_LOOP,
};

/// A container that has been down for longer is abandoned, unless a running one depends on it.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(24 * 3600);
/// The most containers that are tracked only as possible causes.
const MAX_LATENT: usize = 32;
const PORT_PROXY: &str = "docker-proxy";

/// Returns whether a program only starts, monitors or forwards to containers.
pub(crate) fn is_runtime_helper(name: &str) -> bool {
    name.starts_with("runc:[")
        || ["runc", "crun", "conmon", "containerd-shim", "rootlessport", PORT_PROXY].contains(&name)
        // pasta replaces itself with one of the last two where the processor has AVX2.
        || ["pasta", "pasta.avx2", "passt.avx2"].contains(&name)
}

/// Returns whether a fact is a helper's listener. The container's own fact stands for it.
pub(crate) fn is_forwarded_port(evidence: &Evidence, fact: &Fact) -> bool {
    let Detail::Listens(listener) = &fact.detail else {
        return false;
    };
    !evidence.containers.is_empty() && listener.process.as_ref().is_some_and(|it| is_runtime_helper(&it.name))
}

impl<'a> Context<'a> {
    pub(crate) fn containers(&self) -> impl Iterator<Item = &'a Container> + Clone + use<'a> {
        self.evidence.containers.iter().map(|it| &**it)
    }
}

fn awaits(client: &Container, job: &Container) -> bool {
    client.shares_project(job) && job.service.as_ref().is_some_and(|it| client.awaited_jobs.contains(it))
}

fn is_active(container: &Container) -> bool {
    container.is_running() || container.lifecycle.state == RunState::Restarting
}

fn has_failed(container: &Container) -> bool {
    let run = &container.lifecycle;
    run.state == RunState::CannotStart || run.state == RunState::Exited && run.has_failed()
}

fn is_recent(context: &Context<'_>, container: &Container) -> bool {
    context
        .sample
        .time
        .since(container.lifecycle.ended_at.unwrap_or(container.created_at))
        < MAX_FAILURE_AGE
}

/// Returns whether a container ended long ago, and nothing could be calling it.
fn is_forgotten(context: &Context<'_>, container: &Container) -> bool {
    let has_callers = || context.containers().any(|it| is_active(it) && it.is_peer(container));
    container.pid.is_none() && container.published_ports.is_empty() && !is_recent(context, container) && !has_callers()
}

/// Infers whether a container is needed, which no runtime records.
fn purpose(context: &Context<'_>, container: &Container) -> Purpose {
    if is_active(container) {
        return Purpose::Service;
    }
    let lifecycle = &container.lifecycle;
    let project = context
        .containers()
        .filter(|it| it.shares_project(container) && !it.is_one_off);
    let active = || project.clone().filter(|it| is_active(it));
    let is_server = container.has_restart_policy
        || !container.published_ports.is_empty()
        || project.clone().any(|client| client.needs(container));
    let was_killed = lifecycle.exit_code == Some(137) && lifecycle.result != RunResult::OutOfMemory;
    let has_its_port = |it: &Container| {
        it.published_ports
            .iter()
            .any(|(own, _)| targets::published(container, *own).is_some())
    };
    let is_replaced =
        || lifecycle.state == RunState::Exited && context.containers().any(|it| it.is_running() && has_its_port(it));
    if project.clone().any(|it| awaits(it, container)) {
        Purpose::Job
    } else if active().any(|client| client.needs(container)) {
        Purpose::Service
    } else if !is_recent(context, container) || was_killed && active().next().is_none() || is_replaced() {
        Purpose::Unknown
    } else if is_server {
        Purpose::Service
    } else if active().next().is_some() && has_failed(container) {
        Purpose::Job
    } else {
        Purpose::Unknown
    }
}

/// Runs after the rule for crash loops, and replaces its observations of the same containers.
pub(crate) fn observe(context: &Context<'_>, found: &mut Vec<Observation>) {
    let now = context.sample.time;
    let mut suspects = Vec::from_iter(
        context
            .containers()
            .filter(|it| !it.is_one_off && it.lifecycle.outage(now).is_some()),
    );
    suspects.sort_by_key(|it| Reverse((it.pid.is_some(), it.lifecycle.ended_at.unwrap_or(it.created_at))));
    let mut latent = 0;
    for container in suspects {
        let mut lifecycle = container.lifecycle.clone();
        let may_alarm = is_active(container) || has_failed(container);
        if latent >= MAX_LATENT && !may_alarm || is_forgotten(context, container) {
            continue;
        }
        lifecycle.purpose = purpose(context, container);
        let exits = found
            .extract_if(.., |it| it.is(&CRASH_LOOP) && it.condition.key == container.id)
            .max_by_key(|it| it.condition.severity);
        if lifecycle.result == RunResult::Unknown
            && exits
                .as_ref()
                .is_some_and(|it| it.condition.severity == Severity::Error)
        {
            lifecycle.result = RunResult::Failure;
        }
        let Some(mut observation) = describe(context, container, &lifecycle) else {
            found.extend(exits);
            continue;
        };
        if let Some(exits) = exits {
            (observation.culprit, observation.involved, observation.cgroup) =
                (exits.culprit, exits.involved, exits.cgroup);
            observation.condition.reason = observation.condition.reason.or(exits.condition.reason);
        }
        latent += usize::from(observation.condition.role == Role::Latent);
        if observation.condition.role != Role::Latent || latent <= MAX_LATENT {
            found.push(observation);
        }
    }
}

/// Removes the layers that passed an error on, from the daemon down to the OCI runtime.
fn start_reason(error: &str) -> &str {
    let wrappers = ["container process: ", "container init: ", "process caused: ", "): "];
    let inner = wrappers
        .iter()
        .fold(error, |rest, it| rest.split_once(it).map_or(rest, |(_, inner)| inner));
    inner.trim_end_matches(": unknown")
}

fn describe(context: &Context<'_>, container: &Container, lifecycle: &Lifecycle) -> Option<Observation> {
    let (kind, mut observation) = lifecycle::observe(context, container.entity(), lifecycle)?;
    observation.condition.key.clone_from(&container.id);
    observation.container = Some(container.id.clone());
    observation.condition.advice = Some(advice(container, kind));
    match kind {
        OutageKind::Paused => {}
        OutageKind::Unhealthy => {
            observation.condition.impact = Some(text!("{subject} is unhealthy"));
            if let Some(output) = &container.health_output {
                observation.condition.reason = output.lines().last().map(|line| quote(line, SHORT_QUOTE).into());
                observation.note(text!("Its health check printed: {}", quote(output, LONG_QUOTE)));
            }
        }
        _ => {
            let end = lifecycle.ended_at.unwrap_or(container.created_at);
            observation.started = Some(context.now - context.sample.time.since(end).as_secs_f64());
            observation.is_start_exact = !observation.is(&CRASH_LOOP);
            add_exit(&mut observation, container, kind);
        }
    }
    if let Some((project, service)) = container.project.as_ref().zip(container.service.as_ref()) {
        let [project, service] = [project, service].map(|it| quote(it, SHORT_QUOTE));
        observation.note(text!(
            "{} is the service {} of the Compose project {}.",
            &container.name,
            service,
            project
        ));
    }
    Some(observation)
}

fn add_exit(observation: &mut Observation, container: &Container, kind: OutageKind) {
    let lifecycle = &container.lifecycle;
    if let Some(error) = container
        .start_error
        .as_ref()
        .filter(|_| kind == OutageKind::CannotStart)
    {
        observation.condition.reason = Some(quote(start_reason(error), SHORT_QUOTE).into());
        return observation.note(text!("The runtime's error: {}", quote(error, 2 * LONG_QUOTE)));
    }
    if let Some((code, end)) = lifecycle.exit_code.zip(lifecycle.ended_at) {
        let length = lifecycle
            .last_run
            .map(|run| text!(" after {}", HumanDuration(run)))
            .unwrap_or_default();
        observation.note(text!(
            "{} exited at {} with {}{}.",
            &container.name,
            end,
            lifecycle::status(code),
            length
        ));
        observation.condition.reason = match container.memory_limit {
            _ if code == 0 || matches!(kind, OutageKind::Stopped | OutageKind::Restarted) => None,
            Some(limit) if lifecycle.result == RunResult::OutOfMemory => {
                Some(text!("its memory limit is {}", Bytes(limit)))
            }
            _ => Some(lifecycle::status(code)),
        };
    }
    if lifecycle.restarts > 0 {
        observation.note(text!("Automatic restarts: {}.", lifecycle.restarts));
    }
}

fn advice(container: &Container, kind: OutageKind) -> Text {
    let command = |verb: &str| format!("{} {verb} {}", container.client, shell_quote(&container.name));
    let logs = command("logs --tail 40");
    match kind {
        OutageKind::Paused => text!("Next: `{}`, unless it must stay paused.", command("unpause")),
        OutageKind::Stopped => text!("Next: `{}`, unless it must stay stopped.", command("start")),
        OutageKind::CannotStart => text!("Next: `{}`. Correct its command, mounts or ports.", command("inspect")),
        OutageKind::Unhealthy => text!(
            "Next: repair what its health check reports, or correct `healthcheck.test`. `{}` shows the command.",
            command("inspect -f '{{json .Config.Healthcheck}}'")
        ),
        OutageKind::ExitLoop => text!("Next: `{}`. Its program must stay in the foreground.", logs),
        OutageKind::Failed => text!("Next: `{}`. After a fix, run `{}`.", logs, command("start")),
        _ => text!("Next: `{}`.", logs),
    }
}
