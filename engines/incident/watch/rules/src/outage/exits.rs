//! Adds the reason and the last lines to crash loops, and to units and containers that are down.

use qd_catalog::{exit_error, exit_warning, is_exit_notice};
use qd_core::Severity;
use qd_diagnosis::{Basis, Detail, ErrorSource, Quote, Role, RunResult, RunState, text};
use qd_host_model::{
    Process,
    evidence::{ErrorMessage, ErrorPattern, Log, LogLine, LogOrigin},
};

use super::{LONG_QUOTE, causes::Search, gist, link, listeners::Listeners, quote, quote_error, symptoms::Client};
use crate::{
    lifecycle::{CONTAINER_DOWN, UNIT_STOPPED},
    observation::{Context, Observation},
    table::{CRASH_LOOP, OOM_KILL, UNIT_FAILED},
};

pub(super) const MAX_LINES: usize = 3;
/// Lines that are this many seconds older than the first known failure belong to an earlier run.
const MAX_LEAD: f64 = 10.0;

/// Returns whether the program ended by itself, so that its log can have the reason.
fn is_own_exit(exit: &Observation) -> bool {
    exit.lifecycle().is_none_or(|it| {
        matches!(it.state, RunState::Running | RunState::Restarting | RunState::Exited)
            && (it.state != RunState::Exited || it.has_failed())
            && it.result != RunResult::OutOfMemory
            && !matches!(it.exit_code, Some(137 | 200..=245))
    })
}

/// Returns how sure it is that the failed program writes a log: 0 is the surest, and `None` means that it does not.
fn distance(context: &Context<'_>, exit: &Observation, log: &Log) -> Option<u8> {
    if ![&CRASH_LOOP, &UNIT_FAILED, &UNIT_STOPPED, &CONTAINER_DOWN]
        .iter()
        .any(|rule| exit.is(rule))
    {
        return None;
    }
    let culprit = exit.culprit.as_ref();
    let own = context.sample.process_by_pid(context.sample.machine.sampler_pid);
    let container = exit
        .container
        .as_deref()
        .or_else(|| culprit?.process.as_ref()?.info.container_id());
    let container = container.filter(|id| own.and_then(|own| own.info.container_id()) != Some(id));
    let is_related = log.pids.iter().any(|pid| *pid != 1 && exit.involves(*pid));
    let has_name = culprit.is_some_and(|it| it.name == log.program || it.display_name() == log.program);
    let is_own = log.pids.first().is_some_and(|pid| exit.involves(*pid)) || has_name && is_related;
    match log.origin {
        LogOrigin::Attached if log.unit.is_some() => (log.unit == exit.unit).then_some(0),
        LogOrigin::Attached if container.is_some() && log.container.as_deref() == container => Some(0),
        LogOrigin::Attached => is_related.then_some(if has_name { 0 } else { 1 }),
        LogOrigin::ChildOutput | LogOrigin::Calls => is_own.then_some(2),
        _ => is_related.then_some(3),
    }
}

/// Returns whether a crash loop or failed unit already accounts for an error in this log.
pub(super) fn covers(context: &Context<'_>, exit: &Observation, log: &Log, pattern: &ErrorPattern) -> bool {
    // A supervisor may have several logs, and errors of its own.
    let is_quoted = || {
        let (place, message) = (quote(&log.label, LONG_QUOTE), quote_error(&pattern.example));
        let mut evidence = exit.condition.evidence.iter();
        evidence
            .any(|detail| matches!(detail, Detail::Quoted(it) if it.place == place || it.message.contains(&message)))
    };
    exit.condition.severity > Severity::Info && distance(context, exit, log).is_some() && is_quoted()
}

pub(super) fn quoted(log: &Log, message: &ErrorMessage) -> Detail {
    Detail::Quoted(Quote {
        source: match log.origin {
            LogOrigin::Nearby => ErrorSource::ProbableLog,
            LogOrigin::Calls => ErrorSource::Calls,
            _ => ErrorSource::Log,
        },
        place: quote(&log.label, LONG_QUOTE),
        message: quote_error(message),
    })
}

/// Quotes the end of the log of a process that has ended.
pub(super) fn last_lines_of(context: &Context<'_>, process: &Process) -> Vec<Detail> {
    let own = context
        .evidence
        .logs
        .iter()
        .filter(|log| log.pids.contains(&process.id.pid));
    let rank = |log: &Log| {
        log.last_lines
            .last()
            .map(|line| (line.is_error, log.origin == LogOrigin::Attached, line.time))
    };
    let Some(log) = own.max_by_key(|log| rank(log)) else {
        return Vec::new();
    };
    log.last_lines
        .iter()
        .rev()
        .take(2)
        .rev()
        .map(|line| quoted(log, &line.message))
        .collect()
}

pub(super) fn explain(context: &Context<'_>, listeners: &Listeners, found: &mut Vec<Observation>) {
    let is_quiet = found.iter().all(|it| it.condition.role == Role::Latent);
    for index in 0..found.len() {
        link_oom_kill(found, index);
        let exit = &mut found[index];
        if is_quiet
            && exit
                .lifecycle()
                .is_some_and(|it| it.state == RunState::Stopped || !it.has_failed())
        {
            continue;
        }
        let max_age = context.now - exit.started.unwrap_or(0.0) + MAX_LEAD;
        let is_recent = |line: &&LogLine| context.sample.time.since(line.time).as_secs_f64() <= max_age;
        let related = context
            .evidence
            .logs
            .iter()
            .chain(&context.evidence.inventory.unit_logs)
            .filter_map(|log| Some((distance(context, exit, log)?, &**log)));
        let related: Vec<_> = related.collect();
        let has_error_status = exit.condition.severity > Severity::Info
            && exit
                .lifecycle()
                .and_then(|it| it.exit_code)
                .is_none_or(|code| (1..128).contains(&code));
        let candidates = related.iter().filter_map(|&(distance, log)| {
            let lines: Vec<_> = log.last_lines.iter().filter(is_recent).collect();
            let reason = exit_error(&lines).or_else(|| exit_warning(&lines).filter(|_| has_error_status));
            (reason.is_some() || !lines.is_empty() && log.origin != LogOrigin::Nearby)
                .then_some((distance, log, lines, reason))
        });
        // The runtime's copy of a container's output is longer than that of its file, and has a readable name.
        let is_runtime_file = |log: &Log| log.container.is_some() && log.label.starts_with('/');
        let best = candidates.min_by_key(|(distance, log, _, reason)| {
            let vagueness = reason.map(|it| (is_exit_notice(&it.message.text), !it.is_error));
            (reason.is_none(), *distance, vagueness, is_runtime_file(log))
        });
        let reason = best.as_ref().and_then(|(_, log, _, reason)| Some((*log, (*reason)?)));
        let reason = reason.filter(|_| is_own_exit(exit));
        if let Some((_, log, lines, reason)) = best {
            exit.log_file = Some(log.label.clone()).filter(|label| label.starts_with('/'));
            let first_shown = lines.len().saturating_sub(MAX_LINES);
            let shown = lines
                .iter()
                .enumerate()
                .filter(|(index, line)| *index >= first_shown || Some(**line) == reason);
            exit.condition
                .evidence
                .extend(shown.map(|(_, line)| quoted(log, &line.message)));
        }
        if let Some((log, line)) = reason {
            // One error in a shared log does not make a periodic check a failure.
            let is_repeated = log
                .patterns
                .iter()
                .any(|it| it.example.class == line.message.class && it.usual_since.is_none());
            let is_undecided =
                exit.is(&CRASH_LOOP) && exit.lifecycle().is_none_or(|it| it.result == RunResult::Unknown);
            if exit.condition.severity == Severity::Info
                && is_undecided
                && (is_repeated || log.origin == LogOrigin::ChildOutput)
            {
                (exit.condition.severity, exit.condition.summary) =
                    (Severity::Error, text!("{subject} is in a crash loop"));
            }
            if (exit.condition.severity > Severity::Info || exit.condition.is_down)
                && !(exit.condition.reason.is_some() && is_exit_notice(&line.message.text))
            {
                let cause = gist(&line.message);
                exit.error = Some(line.message.clone());
                if exit.is(&CRASH_LOOP) && exit.condition.severity >= Severity::Error {
                    // A narrow row cuts the end, so the cause comes first.
                    (exit.condition.summary, exit.condition.reason) =
                        (text!("{subject}"), Some(text!("{} (crash loop)", cause)));
                } else {
                    exit.condition.reason = Some(cause.into());
                }
            }
        }
        if related.is_empty() || exit.condition.severity == Severity::Info {
            continue;
        }
        exit.condition.impact = is_own_exit(exit).then(|| text!("{subject} fails"));
        // A service that stays down may have met a condition that has long changed.
        if !exit.is(&CRASH_LOOP) {
            continue;
        }
        let calls = related.iter().filter(|(_, log)| log.origin == LogOrigin::Calls);
        let calls = calls.flat_map(|(_, log)| log.patterns.iter().map(|it| (*log, &it.example, it.last)));
        let logged = reason.map(|(log, line)| (log, &line.message, line.time));
        let calls = calls
            .filter(|(_, call, _)| logged.is_none_or(|(_, it, _)| it.class == call.class) && !call.is_client_fault);
        let cause = logged.into_iter().chain(calls).find_map(|(log, error, time)| {
            if log.origin == LogOrigin::Calls {
                found[index].condition.evidence.push(quoted(log, error));
            }
            let client = Client::from_log(context, log);
            Search {
                context,
                listeners,
                client,
                log,
                error,
                time,
                effect: index,
            }
            .cause(found)
        });
        cause.inspect(|cause| link(found, index, *cause, Basis::Observed));
    }
}

/// Links a unit that ran out of memory to the kernel's report of the kill.
fn link_oom_kill(found: &mut [Observation], exit: usize) {
    let was_killed = found[exit]
        .lifecycle()
        .is_some_and(|it| it.result == RunResult::OutOfMemory || it.exit_code == Some(137));
    let Some(unit) = found[exit].unit.as_deref().filter(|_| was_killed) else {
        return;
    };
    let is_own = |it: &Observation| it.unit.as_deref() == Some(unit) || it.entity == found[exit].entity;
    if let Some(kill) = found.iter().position(|it| it.is(&OOM_KILL) && is_own(it)) {
        link(found, exit, kill, Basis::SameService);
    }
}
