//! Runs an investigation to its deadline, and assembles the answer.

use std::{
    sync::mpsc,
    time::{Duration, Instant},
};

use qd_core::{TimeContext, Timestamp};
use qd_diagnosis::{Coverage, Diagnosis, Visibility, Window, diagnose, text};
use qd_redact::Redactor;

use crate::{
    Answer, Check, CheckStatus, Outcome, Question, TargetError,
    conclude::render,
    entry::Entry,
    investigation::{Investigation, now},
    past::{self, Past},
    suspect::Strength,
    walk::Walk,
    watch::Watch,
};

const TIMEOUT: Duration = Duration::from_secs(55);
const PAST_BUDGET: Duration = Duration::from_secs(20);
/// The time before `until` that is examined without `since`.
const DEFAULT_PAST: Duration = Duration::from_secs(3600);
/// The time in which a live problem without a cause is looked up in the past.
const ONSET_BUDGET: Duration = Duration::from_secs(3);
/// Without a target, passive diagnosis has this long to find a problem.
const SEARCH_TIME: Duration = Duration::from_secs(8);

/// Investigates a target on this machine, and returns within a minute.
///
/// `progress` receives each step on the calling thread. When it returns false, nothing more is sent.
pub fn investigate(question: &Question, progress: &mut dyn FnMut(&Check) -> bool) -> Result<Answer, TargetError> {
    let ((sender, checks), start, own) = (mpsc::channel(), now(), question.clone());
    let is_over = question.until.is_some_and(|until| until < start);
    let investigation = Investigation::new(question.is_passive, Some(sender.clone()))
        .with_allowed_hosts(question.allowed_hosts.as_deref());
    let task = investigation.spawn("the path", move |investigation| {
        let answer = run(investigation, &own, start, is_over);
        let _abandoned = sender.send(None);
        answer
    });
    task.run_if_deferred();
    let deadline = Instant::now() + TIMEOUT;
    while let Ok(Some(check)) = checks.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        if !progress(&check) {
            investigation.finish();
        }
    }
    let (answer, results) = (task.wait(deadline), investigation.finish());
    let mut answer = answer
        .transpose()?
        .or_else(|| crate::deadline::unfinished_answer(&results, start))
        .unwrap_or_default();
    if answer.outcome == Outcome::NoProblem && results.gaps.iter().any(|it| it.visibility == Visibility::Hidden) {
        answer.outcome = Outcome::CannotTell;
    }
    let gaps = results
        .gaps
        .iter()
        .filter_map(|it| it.gap("", &TimeContext::local(start)));
    answer.gaps = gaps.map(|it| crate::investigation::redacted(&it.to_string())).collect();
    answer.start = past_start(question).unwrap_or(start);
    answer.end = question.until.filter(|_| is_over).unwrap_or_else(now);
    (answer.checks, answer.sent) = (results.checks, results.sent);
    answer.is_local_port = results.is_local_port;
    answer.harmless_requests = results.harmless_requests;
    let rules = Redactor::configured().for_quotations();
    for window in &mut answer.facts {
        *window = qd_facts::redact(window, &rules);
    }
    if let Err(error) = qd_facts::record(&answer.facts) {
        answer.checks.push(Check {
            status: CheckStatus::Neutral,
            text: error.to_string(),
        });
    }
    Ok(answer)
}

fn past_start(question: &Question) -> Option<Timestamp> {
    question.since.or(question.until.map(|it| it.before(DEFAULT_PAST)))
}

/// Waits until passive diagnosis has found a problem of a service, or has had enough time.
fn worst_problem(investigation: &Investigation, watch: &Watch) -> Entry {
    investigation.noted(text!("looking for the worst problem on this machine"));
    let began = Instant::now();
    loop {
        let scene = watch.next();
        let is_settled = scene.sample.uptime.saturating_sub(scene.first.uptime) >= qd_watch_rules::DETECTION_TIME;
        if let Some(entity) = Entry::from_worst_problem(&scene).filter(|_| is_settled) {
            investigation.noted(text!("the worst problem on this machine affects {}", &entity));
            return Entry::Services(vec![entity]);
        } else if began.elapsed() >= SEARCH_TIME {
            return Entry::Services(Vec::from_iter(Entry::from_last_failure(&scene)));
        }
    }
}

fn run(
    investigation: &Investigation,
    question: &Question,
    start: Timestamp,
    is_over: bool,
) -> Result<Answer, TargetError> {
    for problem in qd_catalog::Catalog::load().problems() {
        investigation.gap(Coverage::partial("logs", problem.to_string()));
    }
    let (watch, since) = (Watch::start(), past_start(question));
    if let Some(target) = question.target.as_ref().filter(|_| !is_over)
        && let Some(answer) = crate::guests::investigate(investigation, &watch, target, since.is_some())?
    {
        return Ok(answer);
    }
    let entry = match &question.target {
        Some(target) => {
            let scene = watch.latest();
            let hidden = scene
                .window
                .coverage()
                .find(|it| it.area == "processes" && it.visibility == Visibility::Hidden);
            match (Entry::new(&scene, target), hidden) {
                (Err(TargetError::NotFound(name, _)), Some(gap)) => {
                    investigation.noted(text!("{} is not among the visible services", name));
                    investigation.gap(gap.clone());
                    return Ok(Answer::default());
                }
                (entry, _) => entry?,
            }
        }
        None if since.is_some() => Entry::Services(Vec::new()),
        None => worst_problem(investigation, &watch),
    };

    let mut walk = Walk::new(investigation, &watch, entry, start);
    let mut answer = Answer {
        outcome: Outcome::NoProblem,
        ..Answer::default()
    };
    if is_over {
        // The present is only needed for its path.
        walk.discover(&watch.latest());
    } else {
        answer = walk.run(question.target.is_none(), question.requests);
    }
    let entry = walk
        .path
        .hops
        .first()
        .filter(|it| it.service.is_none())
        .and_then(|it| it.endpoint.as_ref());
    if let Some(address) = entry.filter(|it| since.is_some() && watch.latest().localize(it).is_none()) {
        let gap = Coverage::hidden(
            "past",
            text!("The logs of {} are not known to be on this machine", address),
        );
        investigation.gap(gap.with_remedy(text!("name its service or port, on the machine that runs it")));
        return Ok(answer);
    }
    let budget = match since {
        Some(_) => PAST_BUDGET.min((TIMEOUT - 2 * ONSET_BUDGET).saturating_sub(now().since(start))),
        None if answer.outcome == Outcome::Unexplained && walk.path.services().next().is_some() => ONSET_BUDGET,
        None => return Ok(answer),
    };
    let span = since.unwrap_or(start.before(DEFAULT_PAST))..=question.until.filter(|_| is_over).unwrap_or_else(now);
    // The user has not asked about the past, so its steps and gaps would only distract.
    let reader = if since.is_some() {
        investigation.clone()
    } else {
        Investigation::new(true, None)
    };
    let mut past = past::examine(
        &reader,
        &watch.latest(),
        question.target.as_ref(),
        &walk.path,
        &span,
        budget,
    );
    if since.is_none() {
        past.windows.retain(explains_present);
    }
    add_past(&mut answer, past, start);
    Ok(answer)
}

/// Returns whether the logs show the cause of an incident that continues.
fn explains_present(window: &Window) -> bool {
    let report = diagnose(std::slice::from_ref(window));
    let mut causes = report.diagnoses.iter().map(|diagnosis| &diagnosis.cause);
    causes.any(|cause| cause.until.is_none() && cause.strength >= Some(Strength::Likely))
}

/// Adds the past incidents to the findings of the present, at the place that the diagnosis of all facts gives them.
fn add_past(answer: &mut Answer, past: Past, now: Timestamp) {
    if past.windows.is_empty() {
        return;
    }
    answer.facts.extend(past.windows);
    answer.timeline = past.timeline;
    let diagnoses = diagnose(&answer.facts).diagnoses;
    let position = diagnoses.iter().position(Diagnosis::is_past).unwrap_or_default();
    if let Some(first) = diagnoses.first().filter(|first| first.is_past()) {
        answer.outcome = Outcome::from_cause(&first.cause);
    }
    let incidents = diagnoses.iter().filter(|diagnosis| diagnosis.is_past());
    let later = answer.findings.split_off(position.min(answer.findings.len()));
    answer
        .findings
        .extend(incidents.map(|diagnosis| render(diagnosis, now)).chain(later));
}
