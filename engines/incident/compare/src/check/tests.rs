use std::sync::Arc;

use qd_diagnosis::Entity;
use qd_history::{Outcome, Source, Work};
use qd_host_model::{Process, Unit};

use super::*;

const NOW: Second = 1_800_000_000;

/// Judges a unit that has no process and no log, some seconds after its restart.
fn judge(state: &str, age: Option<i64>) -> Judgement {
    let service = Service::new(Entity::new(EntityKind::Unit, "qd-test-absent.service"));
    let unit = Unit {
        name: service.entity.name.clone(),
        active_state: Some(state.to_owned()),
        ..Unit::default()
    };
    let sample = Sample {
        time: start_of(NOW),
        units: vec![unit].into(),
        ..Sample::default()
    };
    let deploys = Vec::from_iter(age.map(|age| Deploy::at(start_of(NOW - age))));
    let mut check = DeployCheck::new(CheckConfig {
        at: None,
        oldest: start_of(NOW - 600),
        ignores_latency: false,
    });
    check.searched = Some((Vec::new(), deploys.clone()));
    check.judge(&Subject {
        name: "shop",
        instances: &[&service],
        deploys: &deploys,
        recorded: &ServiceHistory::default(),
        machine: Machine {
            sample: &sample,
            services: &[],
        },
        earlier: &sample,
    })
}

#[test]
fn a_service_is_down_once_it_has_failed_or_has_had_time_to_start() {
    let starting = judge("activating", Some(5));
    assert_eq!(starting.report.headline(), "Cannot tell: shop has not started yet.");
    assert!(!starting.is_final);
    for down in [judge("activating", Some(25)), judge("failed", Some(1))] {
        assert_eq!(down.report.headline(), "Worse: the service is down.");
        assert!(down.is_final);
    }
}

#[test]
fn a_missing_or_old_change_is_said_plainly() {
    for (age, expected) in [
        (None, "no deploy or restart of shop"),
        (Some(7200), "the latest is 2h old"),
    ] {
        let judgement = judge("active", age);
        assert!(judgement.report.headline().contains(expected), "{judgement:?}");
        assert!(!judgement.has_change);
    }
}

#[test]
fn no_worse_is_final_only_after_a_minute_and_a_lasting_doubt_ends_the_wait() {
    let settled_at = |verdict, doubts: &[Doubt]| {
        let comparison = Comparison {
            verdict,
            doubts: doubts.to_vec(),
            ..Comparison::default()
        };
        (0..300).find(|age| is_settled(&comparison, *age))
    };
    assert_eq!(settled_at(Verdict::Worse, &[]), Some(0));
    assert_eq!(settled_at(Verdict::NoWorse, &[]), Some(60));
    assert_eq!(settled_at(Verdict::CannotTell, &[Doubt::NoBefore]), Some(20));
    assert_eq!(settled_at(Verdict::CannotTell, &[Doubt::NoDurations]), Some(60));
    assert_eq!(
        settled_at(Verdict::CannotTell, &[Doubt::FewAfter { requests: 3 }]),
        None
    );
}

/// Returns 5 requests a second from 15 minutes before [`NOW`] until `end`. They fail from `broken` on.
fn traffic(end: Second, broken: Second) -> ServiceHistory {
    let mut history = ServiceHistory::default();
    let series = history.series_mut(&Source::default());
    series.cover(NOW - 900..NOW + 900);
    for second in NOW - 900..end {
        let work = Work {
            route: "GET /",
            outcome: if second < broken {
                Outcome::Succeeded
            } else {
                Outcome::Failed
            },
            duration: Some(Duration::from_millis(10)),
            ..Work::default()
        };
        (0..5).for_each(|_| series.add(second, &work));
    }
    history
}

/// A program of a supervisor that has no log, and whose work a session has recorded.
struct Supervised {
    check: DeployCheck,
    deploys: Vec<Deploy>,
    recorded: ServiceHistory,
}

impl Supervised {
    fn new(started: Option<Second>, recorded: ServiceHistory, has_gate: bool) -> Self {
        let check = DeployCheck::new(CheckConfig {
            at: None,
            oldest: start_of(NOW - 600),
            ignores_latency: false,
        });
        Self {
            check: if has_gate {
                check.with_gate(start_of(NOW - 1))
            } else {
                check
            },
            deploys: Vec::from_iter(started.map(|second| Deploy::at(start_of(second)))),
            recorded,
        }
    }

    /// Judges it some seconds after [`NOW`], while it runs as `pid`.
    fn judge(&mut self, seconds: i64, pid: Option<u32>) -> Judgement {
        let mut service = Service::new(Entity::new(EntityKind::Program, "qd-test-absent"));
        service.supervised_name = Some("shop".to_owned());
        let id = pid.map(|pid| ProcessId { pid, start_ticks: 1 });
        (service.processes).extend(id.map(|id| {
            Arc::new(Process {
                id,
                ..Process::default()
            })
        }));
        let sample = Sample {
            time: start_of(NOW + seconds),
            ..Sample::default()
        };
        self.check.searched = Some((Vec::from_iter(id), self.deploys.clone()));
        self.check.judge(&Subject {
            name: "shop",
            instances: &[&service],
            deploys: &self.deploys,
            recorded: &self.recorded,
            machine: Machine {
                sample: &sample,
                services: &[],
            },
            earlier: &sample,
        })
    }
}

fn outcome(judgement: &Judgement) -> (Verdict, bool) {
    (judgement.report.comparison.verdict, judgement.is_final)
}

#[test]
fn a_gate_does_not_pass_on_requests_from_before_it_started() {
    let gate = |recorded| Supervised::new(Some(NOW - 300), recorded, true);
    let mut plain = Supervised::new(Some(NOW - 300), traffic(NOW + 900, Second::MAX), false);
    assert_eq!(outcome(&plain.judge(2, Some(7))), (Verdict::NoWorse, true));

    let mut healthy = gate(traffic(NOW + 900, Second::MAX));
    assert_eq!(outcome(&healthy.judge(2, Some(7))), (Verdict::CannotTell, false));
    let passed = healthy.judge(60, Some(7));
    assert_eq!(outcome(&passed), (Verdict::NoWorse, true));
    assert_eq!(passed.report.comparison.total.after.requests, 300);

    let mut broken = gate(traffic(NOW + 900, NOW));
    assert_eq!(outcome(&broken.judge(30, Some(7))), (Verdict::Worse, true));
    let mut idle = gate(traffic(NOW, Second::MAX));
    assert_eq!(outcome(&idle.judge(60, Some(7))), (Verdict::CannotTell, false));
}

#[test]
fn a_gate_judges_a_change_that_appears_while_it_waits() {
    let mut gate = Supervised::new(Some(NOW - 300), traffic(NOW + 900, Second::MAX), true);
    assert!(!gate.judge(2, Some(7)).is_final);
    gate.deploys.push(Deploy::at(start_of(NOW + 10)));
    let judgement = gate.judge(60, Some(7));
    assert_eq!(
        (judgement.report.deploy.as_ref(), judgement.is_final),
        (gate.deploys.last(), false)
    );
}

#[test]
fn a_supervised_program_that_has_not_come_back_is_worse_without_a_known_deploy() {
    let stopped = Supervised::new(Some(NOW - 7200), traffic(NOW - 60, Second::MAX), false).judge(0, None);
    assert_eq!(stopped.report.headline(), "Worse: the service is down.");
    assert_eq!(stopped.report.deploy, Some(Deploy::at(start_of(NOW - 60))));
    assert!(stopped.report.is_assumed);

    let mut gate = Supervised::new(None, ServiceHistory::default(), true);
    assert_eq!(outcome(&gate.judge(5, None)), (Verdict::CannotTell, false));
    assert_eq!(outcome(&gate.judge(20, None)), (Verdict::Worse, true));

    let unused = Supervised::new(None, ServiceHistory::default(), false).judge(0, None);
    assert_eq!(outcome(&unused), (Verdict::CannotTell, true));
}

#[test]
fn a_program_that_its_supervisor_keeps_restarting_is_worse() {
    let mut gate = Supervised::new(Some(NOW), ServiceHistory::default(), true);
    for (second, pid) in (1..).zip([Some(7), Some(7), None, Some(8), Some(9)]) {
        assert!(!gate.judge(second, pid).is_final);
    }
    let looping = gate.judge(6, Some(10));
    assert_eq!(
        (looping.report.headline().as_str(), looping.is_final),
        ("Worse: shop keeps restarting.", true)
    );
}
