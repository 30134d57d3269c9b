//! `qd db check`: the observation and rules of `qd why` for one server, with its output and statuses.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use qd_command::{Cli, Failure};
use qd_core::{Severity, TimeContext};
use qd_database::{
    connection::{ConnectOptions, Gate, Sent, Target},
    local::Origins,
    reader::{Observation, Reader, Titles},
    verdict::{Fault, Health, Verdict},
};
use qd_diagnosis::{Detail, Text};
use qd_host_model::{Culprit, Finding};
use qd_redact::Redactor;
use qd_why::{Answer, Check, CheckStatus, Outcome, SentKind};
use qd_why_view::Printer;

use super::{args::CheckArgs, login_advice};

const OBSERVATION_TIME: Duration = Duration::from_secs(3);

/// A gate that permits everything, and counts it.
#[derive(Default)]
struct SentCounter {
    connections: AtomicU32,
    statements: AtomicU32,
}

impl Gate for SentCounter {
    fn permit(&self, sent: Sent) -> qd_database::Result<()> {
        let counter = match sent {
            Sent::Connection => &self.connections,
            Sent::Statement => &self.statements,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

impl SentCounter {
    fn totals(&self, peer: &str) -> Vec<qd_why::Sent> {
        let counters = [
            (SentKind::Connection, &self.connections),
            (SentKind::Statement, &self.statements),
        ];
        let totals = counters.into_iter().map(|(kind, counter)| qd_why::Sent {
            kind,
            peer: peer.to_owned(),
            count: counter.load(Ordering::Relaxed),
        });
        totals.filter(|sent| sent.count > 0).collect()
    }
}

pub(super) fn run(cli: &Cli, args: &CheckArgs) -> Result<(), Failure> {
    let target = args.server.target()?;
    let name = target.name();
    let counter = Arc::new(SentCounter::default());
    let start = qd_kit::now();
    let verdict = observe(&target, counter.clone());

    let mut answer = answer(&verdict, &name, &start);
    answer.end = qd_kit::now().at;
    answer.sent = counter.totals(&name);
    let advice = verdict.error.as_ref().and_then(|error| login_advice(&target, error));
    if let Some((gap, advice)) = answer.gaps.last_mut().zip(advice) {
        *gap += &format!(" {advice}.");
    }
    let printer = if args.json {
        Printer::json(cli).with_details(true)
    } else {
        Printer::text(cli)
    };
    for check in &answer.checks {
        printer.step(check);
    }
    printer.finish(&answer, &[])
}

fn observe(target: &Target, gate: Arc<dyn Gate>) -> Verdict {
    let mut origins = Origins::new(target);
    let options = ConnectOptions {
        gate: Some(gate),
        ..ConnectOptions::default()
    };
    let mut observation = Observation::default();
    let result = Reader::open(target, options).and_then(|mut reader| {
        observation.observe(&mut reader, OBSERVATION_TIME, &mut |sessions| origins.fill(sessions))
    });
    match result {
        Err(error) if !observation.has_samples() => {
            let titles = Titles::observe(target, OBSERVATION_TIME, &mut |sessions| origins.fill(sessions));
            Verdict::from_error(&error, target, origins.holders(), &titles)
        }
        _ => Verdict::from_observation(&observation, &target.name()),
    }
}

/// Converts a verdict. The answer lacks its end, and what was sent.
fn answer(verdict: &Verdict, name: &str, start: &TimeContext) -> Answer {
    let has_cause = verdict.faults.first().is_some_and(Fault::is_harmful);
    let (status, outcome) = match verdict.health {
        Health::Healthy => (CheckStatus::Passed, Outcome::NoProblem),
        Health::Unknown => (CheckStatus::Neutral, Outcome::CannotTell),
        Health::Degraded | Health::Failing if has_cause => (CheckStatus::Failed, Outcome::Cause),
        Health::Degraded | Health::Failing => (CheckStatus::Failed, Outcome::Unexplained),
    };
    Answer {
        outcome,
        start: start.at,
        checks: vec![Check {
            status,
            text: redacted(&format!("{name}: {}", verdict.headline)),
        }],
        findings: verdict.faults.iter().map(|fault| finding(fault, name, start)).collect(),
        gaps: verdict.gaps.iter().map(|gap| redacted(gap)).collect(),
        ..Answer::default()
    }
}

fn redacted(text: &str) -> String {
    Redactor::configured().text(text).into_owned()
}

fn finding(fault: &Fault, name: &str, start: &TimeContext) -> Finding {
    let condition = &fault.condition;
    let render = |text: &Text| redacted(&text.render(name, start));
    let headline = [&condition.summary].into_iter().chain(&condition.reason);
    let notes = condition.evidence.iter().filter_map(|detail| match detail {
        Detail::Note(text) => Some(render(text)),
        _ => None,
    });
    Finding {
        rule: condition.rule.to_string(),
        subject: redacted(name),
        // A standby is read-only, for example, which matters only to a caller that writes.
        severity: if fault.is_harmful() {
            condition.severity
        } else {
            Severity::Info
        },
        summary: Vec::from_iter(headline.map(render)).join(": "),
        evidence: notes.collect(),
        advice: condition.advice.as_ref().map(render),
        culprit: condition.culprit.as_ref().map(|culprit| Culprit {
            pid: culprit.pid,
            name: culprit.name.clone(),
            process: None,
        }),
        since: start.at,
        began_earlier: true,
        ..Finding::default()
    }
}

#[cfg(test)]
mod tests {
    use qd_diagnosis::{Condition, text};

    use super::*;

    fn convert(health: Health, fault_health: Health) -> Answer {
        let fault = Fault {
            condition: Condition {
                severity: Severity::Error,
                summary: text!("{subject} is read-only"),
                reason: Some(text!("read_only is ON")),
                ..Condition::default()
            },
            health: fault_health,
            ..Fault::default()
        };
        let verdict = Verdict {
            health,
            faults: vec![fault],
            ..Verdict::default()
        };
        answer(&verdict, "db", &qd_kit::now())
    }

    #[test]
    fn only_a_harmful_fault_is_a_cause_and_unknown_is_never_healthy() {
        for (health, fault_health, outcome, severity) in [
            (Health::Healthy, Health::Healthy, Outcome::NoProblem, Severity::Info),
            (Health::Unknown, Health::Healthy, Outcome::CannotTell, Severity::Info),
            (Health::Failing, Health::Healthy, Outcome::Unexplained, Severity::Info),
            (Health::Degraded, Health::Degraded, Outcome::Cause, Severity::Error),
        ] {
            let answer = convert(health, fault_health);
            assert_eq!((answer.outcome, answer.findings[0].severity), (outcome, severity));
            assert_eq!(
                answer.checks[0].status == CheckStatus::Passed,
                health == Health::Healthy
            );
            assert_eq!(answer.findings[0].summary, "db is read-only: read_only is ON");
        }
    }
}
