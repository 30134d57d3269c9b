//! A service that only passes on failures is an effect of the failing services that it calls.

use std::{collections::BTreeSet, time::Duration};

use qd_core::Severity;

use crate::{
    Basis, Detail, Entity, Role, Step,
    graph::{Graph, StepId},
    text,
};

/// A caller repeats a server's error if it has these last words of it. Each puts its own prefix before them.
const REPEATED_WORDS: usize = 4;
/// A service that was stopped longer than this before the errors began was not needed.
const MAX_STOP_LEAD: Duration = Duration::from_secs(600);

fn is_symptom(step: &Step) -> bool {
    step.condition.role == Role::Symptom && step.severity >= Severity::Warn
}

pub(super) fn apply(graph: &mut Graph<'_>) {
    for effect in 0..graph.steps.len() {
        if !is_symptom(&graph.steps[effect]) {
            continue;
        }
        let step = graph.steps[effect].clone();
        link_rejections(graph, effect);
        link_own_errors(graph, effect);
        let causes = |callees: Vec<(usize, Entity)>| {
            let of_callee = |(window, callee)| graph.conditions(window, &callee, |it| explains(it, &step));
            Vec::from_iter(callees.into_iter().flat_map(of_callee))
        };
        let mut found = causes(graph.topology.callees(step.window, &step.entity));
        let is_by_host = found.is_empty() && step.condition.causes.is_empty();
        if is_by_host {
            found = causes(graph.topology.unattributed_callees(step.window));
            // Any program there may be the caller, so the error itself must point to that server.
            let servers = BTreeSet::from_iter(found.iter().map(|id| &graph.steps[*id].entity.name));
            let is_proxied = step.condition.impact.is_some() && servers.len() == 1;
            found.retain(|id| is_proxied || repeats(&step, &graph.steps[*id]));
        }
        // A proxy may list a retired site, or a server in maintenance.
        let has_fault = found.iter().any(|id| graph.steps[*id].condition.role != Role::Latent);
        found.retain(|id| {
            let cause = &graph.steps[*id];
            cause.condition.role != Role::Latent || !has_fault && step.since.since(cause.since) <= MAX_STOP_LEAD
        });
        for cause in found {
            let callee = &graph.steps[cause].entity;
            let note = if is_by_host {
                text!(
                    "Inference: {subject} fails because of {}, to which its host connects.",
                    callee
                )
            } else {
                text!("Inference: {subject} fails because it calls {}.", callee)
            };
            graph.link(effect, cause, Basis::Inferred, Some(note));
        }
    }
}

/// Makes a service's measured failures an effect of the errors that it logs, once those have a cause.
fn link_own_errors(graph: &mut Graph<'_>, effect: StepId) {
    let step = &graph.steps[effect];
    if !step.is_bare_symptom() {
        return;
    }
    let is_explained = |own: &Step| is_symptom(own) && !own.condition.causes.is_empty();
    for cause in graph.conditions(step.window, &step.entity, is_explained) {
        graph.link(effect, cause, Basis::SameService, None);
    }
}

/// Makes a server's report of a request that it rejects an effect of the local client that fails with the same error.
fn link_rejections(graph: &mut Graph<'_>, client: StepId) {
    let is_unexplained = |it: &Step| it.condition.role == Role::Symptom && it.condition.causes.is_empty();
    if graph.steps[client].condition.culprit.is_none() {
        return;
    }
    for server in 0..graph.steps.len() {
        let (own, other) = (&graph.steps[client], &graph.steps[server]);
        if own.window == other.window
            && other.condition.culprit.is_none()
            && is_unexplained(other)
            && repeats(own, other)
        {
            graph.link(server, client, Basis::Inferred, None);
        }
    }
}

fn explains(cause: &Step, effect: &Step) -> bool {
    let is_passed_on = effect.condition.culprit.is_none() && (cause.condition.is_down || is_symptom(cause));
    let is_at_fault = cause.window != effect.window || cause.condition.culprit.is_some();
    is_passed_on || is_at_fault && effect.condition.causes.is_empty() && repeats(effect, cause)
}

fn messages(step: &Step) -> impl Iterator<Item = &str> {
    step.condition.evidence.iter().filter_map(|detail| match detail {
        Detail::Logged(errors) => Some(errors.message.trim_end()),
        _ => None,
    })
}

/// Returns whether a caller quotes an error of a server. Instances of one service have the same errors anyway.
fn repeats(caller: &Step, server: &Step) -> bool {
    let mut endings = messages(server).filter_map(|message| {
        let starts = message.rmatch_indices(' ').map(|(index, _)| index + 1);
        Some(&message[starts.chain([0]).nth(REPEATED_WORDS - 1)?..])
    });
    caller.entity.name != server.entity.name && endings.any(|end| messages(caller).any(|it| it.contains(end)))
}
