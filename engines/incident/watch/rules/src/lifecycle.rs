//! Turns the lifecycle of a unit or container into an observation.

use std::time::Duration;

use qd_core::Severity;
use qd_diagnosis::{Detail, Entity, EntityKind, Lifecycle, OutageKind, Role, Text, text};

use crate::{
    crashes::signal_name,
    observation::{Context, Observation},
    table::{CRASH_LOOP, DEFAULTS, Rule, UNIT_FAILED},
};

pub(crate) static UNIT_STOPPED: Rule = Rule {
    name: "unit-stopped",
    description: "A systemd service is stopped, and its callers fail",
    unit: "units",
    onset: Duration::ZERO,
    advice: "Find out why it was stopped, and start it.",
    ..DEFAULTS
};

pub(crate) static SERVICE_DOWN: Rule = Rule {
    name: "service-down",
    description: "A supervised program has failed, or a server has ended and its callers fail",
    severity: Severity::Error,
    unit: "services",
    onset: Duration::ZERO,
    advice: "Its last lines have the reason.",
    ..DEFAULTS
};

pub(crate) static CONTAINER_DOWN: Rule = Rule {
    name: "container-down",
    description: "A container that should run has failed or cannot start, or is stopped while its callers fail",
    severity: Severity::Error,
    unit: "containers",
    onset: Duration::ZERO,
    advice: "Its last lines have the reason.",
    ..DEFAULTS
};

pub(crate) static CONTAINER_UNHEALTHY: Rule = Rule {
    name: "container-unhealthy",
    description: "A container fails its health check",
    unit: "containers",
    onset: Duration::ZERO,
    advice: "Compare the check with what the container serves.",
    ..DEFAULTS
};

pub(crate) static CONTAINER_NETWORK: Rule = Rule {
    name: "container-network",
    description: "A container is called on a network, address or port on which it does not listen",
    unit: "containers",
    onset: Duration::ZERO,
    advice: "Correct the caller's address, or the container's networks.",
    ..DEFAULTS
};

/// Applies the shared rule. The caller adds the reason and the advice.
pub(crate) fn observe(
    context: &Context<'_>,
    entity: Entity,
    lifecycle: &Lifecycle,
) -> Option<(OutageKind, Observation)> {
    let outage = lifecycle.outage(context.sample.time)?;
    let (kind, condition) = (outage.kind, outage.condition);
    let rule = match kind {
        OutageKind::CrashLoop | OutageKind::ExitLoop | OutageKind::Restarted => &CRASH_LOOP,
        OutageKind::Unhealthy => &CONTAINER_UNHEALTHY,
        _ if entity.kind == EntityKind::Container => &CONTAINER_DOWN,
        OutageKind::Stopped => &UNIT_STOPPED,
        _ => &UNIT_FAILED,
    };
    let mut observation = Observation::new(rule, &entity.name, condition.summary);
    (observation.condition.role, observation.condition.severity) = (condition.role, condition.severity);
    if rule.name == CRASH_LOOP.name
        && condition.severity == Severity::Info
        && (lifecycle.restarts as f64) < rule.threshold
    {
        observation.condition.role = condition.is_down.then_some(Role::Latent)?;
    }
    (observation.entity, observation.condition.is_down) = (Some(entity), condition.is_down);
    observation
        .condition
        .evidence
        .push(Detail::Lifecycle(lifecycle.clone()));
    Some((kind, observation))
}

impl Observation {
    /// Returns the supervisor's account, if the observation was made from one.
    pub(crate) fn lifecycle(&self) -> Option<&Lifecycle> {
        self.condition.evidence.iter().find_map(|detail| match detail {
            Detail::Lifecycle(lifecycle) => Some(lifecycle),
            _ => None,
        })
    }
}

/// Describes an exit status, in which a signal is 128 plus its number.
pub(crate) fn status(code: i32) -> Text {
    match code {
        129..160 => text!("status {} ({})", code.to_string(), signal_name(code - 128)),
        _ => text!("status {}", code.to_string()),
    }
}
