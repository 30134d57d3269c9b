//! The rule for workloads that should run and do not.

use std::time::Duration;

use qd_core::Severity::{self, Error, Info, Warn};
use qd_diagnosis::{Lifecycle, OutageKind, Purpose, Role, RunResult, RunState};

use crate::facts::at;

fn crashing() -> Lifecycle {
    Lifecycle {
        purpose: Purpose::Service,
        state: RunState::Restarting,
        result: RunResult::Failure,
        restarts: 5,
        last_run: Some(Duration::from_secs(1)),
        started_at: Some(at(0)),
        ended_at: Some(at(0)),
        ..Lifecycle::default()
    }
}

fn severity(lifecycle: &Lifecycle, now: i64) -> Option<Severity> {
    let condition = lifecycle.outage(at(now))?.condition;
    (condition.role == Role::Fault).then_some(condition.severity)
}

#[test]
fn purpose_and_age_set_the_severity_of_a_failure() {
    for (purpose, state, now, expected) in [
        (Purpose::Service, RunState::Exited, 999_999, Some(Error)),
        (Purpose::Service, RunState::Stopped, 1, None),
        (Purpose::Service, RunState::Running, 2, Some(Error)),
        (Purpose::Service, RunState::Running, 30, Some(Info)),
        (Purpose::Service, RunState::Running, 600, None),
        (Purpose::Job, RunState::Restarting, 1, Some(Info)),
        (Purpose::Job, RunState::Exited, 1, Some(Warn)),
        (Purpose::Job, RunState::Exited, 999_999, Some(Info)),
        (Purpose::Unknown, RunState::Exited, 1, None),
    ] {
        let mut lifecycle = crashing();
        (lifecycle.purpose, lifecycle.state) = (purpose, state);
        assert_eq!(severity(&lifecycle, now), expected, "{lifecycle:?} at {now}");
    }
}

#[test]
fn clean_exits_are_a_loop_only_without_work_or_a_schedule() {
    for (run, delay, expected) in [(0, 1, Some(Error)), (0, 5, Some(Info)), (0, 60, None), (2, 0, None)] {
        let mut lifecycle = crashing();
        lifecycle.result = RunResult::Success;
        [lifecycle.last_run, lifecycle.restart_delay] = [run, delay].map(|it| Some(Duration::from_secs(it)));
        assert_eq!(severity(&lifecycle, 1), expected, "{lifecycle:?}");
        assert!(lifecycle.outage(at(1)).is_none_or(|it| it.kind == OutageKind::ExitLoop));
    }
}
