//! Rebuilds past incidents from logs and changes.
//!
//! [`collect`] reduces the logs to a [`History`], and [`facts`] states each window of harm in it for the diagnosis.

mod collect;
mod describe;
mod events;
mod facts;
mod harm;
mod history;
mod incident;
mod journal;
mod record;
#[cfg(test)]
mod tests;
mod trigger;

use std::{
    collections::BTreeSet,
    ops::RangeInclusive,
    time::{Duration, Instant},
};

use qd_core::Timestamp;
use qd_diagnosis::{Coverage, Window, list, text};

use self::{
    history::{History, Log, Period, seconds, timestamp},
    incident::{EDGE_TIME, Incident, LEAD_TIME},
};
use crate::{Target, TimelineEvent, investigation::Investigation, path::Path, scene::Scene};

const AREA: &str = "past";
/// The seconds that are read before and after the span, to learn what is usual.
const MARGIN: i64 = 1800;
const MAX_INCIDENTS: usize = 5;

/// The incidents that the logs show.
#[derive(Debug, Default)]
pub(crate) struct Past {
    /// The facts of each incident, the worst harm first.
    pub(crate) windows: Vec<Window>,
    pub(crate) timeline: Vec<TimelineEvent>,
}

/// Returns the deadline of the first of several tasks that share the remaining time.
fn share(deadline: Instant, tasks: usize) -> Instant {
    let now = Instant::now();
    now + deadline.saturating_duration_since(now) / tasks as u32
}

/// Finds the windows of harm to the path's services, or to any if it is empty, within about `budget`.
pub(crate) fn examine(
    investigation: &Investigation,
    scene: &Scene,
    target: Option<&Target>,
    path: &Path,
    span: &RangeInclusive<Timestamp>,
    budget: Duration,
) -> Past {
    let (deadline, now) = (
        Instant::now() + budget.mul_f64(0.9),
        seconds(crate::investigation::now()),
    );
    let span = Period::new(seconds(*span.start()), seconds(*span.end()).min(now));
    if span.length() < 0 {
        let reason = text!("No log covers the time from {}", timestamp(span.start));
        investigation.gap(Coverage::hidden(AREA, reason).with_remedy(text!("give an earlier --since")));
        return Past::default();
    }
    let period = span.widened(MARGIN, MARGIN.min(now - span.end));
    let history = collect::collect(investigation, scene, path, period, deadline);
    let url = match target {
        Some(Target::Url(url)) => url::Url::parse(url).ok(),
        _ => None,
    };
    let mut past = state(investigation, &history, url.as_ref().and_then(url::Url::domain), span);
    for window in &mut past.windows {
        window.scope.clone_from(&scene.window.scope);
    }
    past
}

fn state(investigation: &Investigation, history: &History, site: Option<&str>, span: Period) -> Past {
    let access = harm::access_logs(history, site);
    let windows = harm::find(history, &access);
    let mut past = Past::default();
    let asked = Vec::from_iter(windows.iter().filter(|it| it.period.overlaps(span)));
    for window in asked.iter().take(MAX_INCIDENTS) {
        let incident = Incident::new(history, **window, &windows);
        investigation.failed(describe::dated_harm(&incident));
        past.windows.push(facts::window(&incident, &mut past.timeline));
    }
    if asked.len() > MAX_INCIDENTS {
        investigation.noted(text!(
            "Only the worst {} of {} incidents are listed",
            MAX_INCIDENTS,
            asked.len()
        ));
    }
    if let Some(covered) = check_coverage(investigation, history, &access, span).filter(|_| asked.is_empty()) {
        let (start, end) = (timestamp(covered.start), timestamp(covered.end));
        investigation.passed(match access.iter().map(|it| it.requests(span)).sum::<u32>() {
            0 => text!("No downtime or burst of errors was logged from {} to {}", start, end),
            count => text!(
                "No rise of failures in {} logged requests from {} to {}",
                count,
                start,
                end
            ),
        });
    }
    past.timeline.sort_by_key(|event| event.time);
    past.timeline.dedup();
    past
}

/// Reports where harm could have been missed, and returns the part of the span that the logs cover.
fn check_coverage(investigation: &Investigation, history: &History, access: &[&Log], span: Period) -> Option<Period> {
    let own = history
        .logs
        .iter()
        .filter(|it| access.is_empty() && history.is_entry(it.owner));
    let witnesses = Vec::from_iter(own.chain(access.iter().copied()));
    let sampled = BTreeSet::from_iter(
        history
            .logs
            .iter()
            .filter(|it| it.extent.is_sampled)
            .map(|it| it.label.clone()),
    );
    if !sampled.is_empty() {
        let reason = text!(
            "Only parts of {} were read, so short events may be missing",
            list(sampled)
        );
        let is_essential = witnesses.iter().any(|it| it.extent.is_sampled);
        let gap = if is_essential {
            Coverage::hidden(AREA, reason)
        } else {
            Coverage::partial(AREA, reason)
        };
        investigation.gap(gap.with_remedy(text!("narrow the time with --since and --until")));
    }
    let entry = history.parties.iter().find(|it| it.depth == Some(0));
    let name = entry.map_or("this machine", |it| it.entity.short_name());
    let hide = |start, end| {
        let reason = text!(
            "No log of {} covers the time from {} to {}",
            name,
            timestamp(start),
            timestamp(end)
        );
        investigation.gap(Coverage::hidden(AREA, reason));
    };
    let has_entries =
        |log: &&&Log| log.requests(span) > 0 || log.patterns.iter().flatten().any(|it| it.period.overlaps(span));
    let Some(start) = witnesses
        .iter()
        .filter(has_entries)
        .filter_map(|it| it.extent.start)
        .min()
    else {
        hide(span.start, span.end);
        return None;
    };
    let mut covered = Period::new(start.max(span.start), span.end);
    if start > span.start + EDGE_TIME {
        hide(span.start, start);
    }
    // A busy log that ends early may have been moved, or its disk may be full.
    let last = access.iter().filter_map(|it| Some(it.traffic.last()?.period.end)).max();
    if let Some(rest) = last
        .map(|last| Period::new(last, span.end))
        .filter(|it| it.length() > LEAD_TIME)
        && access.iter().any(|it| it.expected_requests(rest) >= 20.0)
    {
        hide(rest.start, rest.end);
        covered.end = rest.start;
    }
    Some(covered)
}
