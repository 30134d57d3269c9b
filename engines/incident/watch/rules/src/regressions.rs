//! Services that are worse than before a deploy or restart. The engine has judged them, and stated the verdicts as facts.

use qd_core::Severity;
use qd_diagnosis::{Entity, Text, text};
use qd_history::{DeployKind, Difference, RouteComparison};
use qd_os::text::shell_quote;
use qd_services::{JudgedDeploy, ServiceFinder};

use crate::{
    context::Context,
    observation::{Observation, seconds},
    quotes::{LONG_QUOTE, quote},
    table::REGRESSION,
};

const MAX_ROUTES: usize = 4;

pub(crate) fn observe(context: &Context<'_>, found: &mut Vec<Observation>) {
    for fact in &context.evidence.facts {
        if let Some(judged) = JudgedDeploy::from_fact(fact).filter(JudgedDeploy::is_regression) {
            found.push(describe(context, &fact.entity, &judged));
        }
    }
}

fn describe(context: &Context<'_>, entity: &Entity, judged: &JudgedDeploy) -> Observation {
    let finder = ServiceFinder::new(context.sample).with_container_names(context.container_name);
    let service = finder.service(entity);
    let comparison = &judged.comparison;
    let change = quote(&judged.change_text(), LONG_QUOTE);
    let summary = text!("{subject} is worse since {}", &change);
    let mut observation = Observation::new(&REGRESSION, &entity.name, summary.clone());
    let condition = &mut observation.condition;
    condition.key = format!("{} {change}", entity.name);
    condition.impact = Some(summary);
    condition.reason = Some(quote(&comparison.regressions_text(), LONG_QUOTE).into());
    condition.advice = Some(next_step(service.name(), judged));

    let routes = comparison.routes.iter().chain([&comparison.total]);
    let worse = Vec::from_iter(routes.filter(|route| route.is_worse()));
    let mut differences = worse.iter().flat_map(|route| &route.differences);
    let is_failure =
        |difference: &Difference| !matches!(difference, Difference::Slower { .. } | Difference::SlowerByRatio { .. });
    if differences.any(|difference| difference.is_regression() && is_failure(difference)) {
        observation.condition.severity = Severity::Error;
    }
    for route in worse.iter().take(MAX_ROUTES) {
        observation.note(quote(&route_sentence(route), LONG_QUOTE));
    }
    observation.notes(comparison.notes().iter().map(|note| quote(note, LONG_QUOTE)));
    observation.note(text!(
        "Compared were {} before the change at {}, and {} after it.",
        seconds(comparison.seconds_before as f64),
        judged.deploy.time,
        seconds(comparison.seconds_after as f64)
    ));
    if judged.deploy.kind == DeployKind::Restart {
        observation.note(text!(
            "No new code or settings are known to have come with the restart, so the cause may lie elsewhere."
        ));
    }
    if let Some(later) = &judged.later_change {
        let change = quote(&later.to_string(), LONG_QUOTE);
        observation.note(text!(
            "The change at {} is not known to have ended it: {}.",
            later.time,
            change
        ));
    }

    if let Some(main) = service.main() {
        observation.blame(main);
    }
    // The change is at fault, and not a process.
    (observation.entity, observation.is_reporter) = (Some(entity.clone()), true);
    observation.started = Some(context.now - context.sample.time.since(judged.deploy.time).as_secs_f64());
    (observation.is_start_exact, observation.is_certain) = (true, true);
    observation
}

fn route_sentence(route: &RouteComparison) -> String {
    let differences = Vec::from_iter(route.differences.iter().map(ToString::to_string)).join(", and ");
    let latency = route.after.p95.map(|_| format!(", p95 {}", route.p95_text()));
    format!(
        "{} {differences}: errors {}{}, in {} requests.",
        route.route,
        route.errors_text(),
        latency.unwrap_or_default(),
        route.after.requests
    )
}

fn next_step(service: &str, judged: &JudgedDeploy) -> Text {
    let (name, deploy) = (&*shell_quote(service), &judged.deploy);
    // After another change, a rollback would lead to the bad release.
    let can_roll_back = deploy.kind == DeployKind::Link && !deploy.is_rollback && judged.later_change.is_none();
    match deploy.from.as_ref().filter(|_| can_roll_back) {
        Some(earlier) => text!(
            "Next: `qd manage rollback {}` returns to {}. `qd compare {}` shows each route.",
            name,
            quote(earlier, LONG_QUOTE),
            name
        ),
        None if deploy.kind == DeployKind::Restart => text!(
            "Next: `qd why {}` looks for the cause. `qd compare {}` shows each route.",
            name,
            name
        ),
        None => text!("Next: `qd compare {}` shows each route.", name),
    }
}
