//! Tests of the verdict, and the recorded data for those of the rules.

use std::sync::Arc;

use super::*;
use crate::{
    connection::LocalServer,
    reader::tests::session,
    row::{Counters, Row},
};

const HOLDER: &str = "id=1|login=batch|seconds=80|transaction_seconds=90";
const WAITER: &str = "id=2|active=t|wait=Lock:relation|seconds=8|blockers=1";
const STATUS: &str = "max_connections=10|superuser_reserved_connections=3|transactions=0";

/// Returns a thorough observation of three equal samples.
pub(super) fn recorded(rows: &[&str]) -> Observation {
    let sessions = Arc::new(Vec::from_iter(rows.iter().map(|row| session(row))));
    Observation {
        samples: vec![sessions; 3],
        ..Observation::default()
    }
}

/// Returns the strength, harm, summary and reason of each fault.
pub(super) fn headlines(faults: impl IntoIterator<Item = Fault>) -> Vec<String> {
    let clock = TimeContext::utc(Timestamp::default());
    let headline = |fault: Fault| {
        let parts = [&fault.condition.summary].into_iter().chain(&fault.condition.reason);
        let words = Vec::from_iter(parts.map(|part| part.render("db", &clock))).join(": ");
        format!("{:?} {:?}: {words}", fault.strength, fault.harm)
    };
    faults.into_iter().map(headline).collect()
}

/// Returns a complete sliding window. `changes` are those of the status.
fn window(rows: &[&str], changes: &str) -> Observation {
    Observation {
        is_live: true,
        used: rows.len() as u64 + 1,
        status: Counters::recorded(STATUS, changes),
        ..recorded(rows)
    }
}

fn conclusion(observation: &Observation) -> String {
    let verdict = Verdict::from_observation(observation, "db");
    format!("{:?}: {}", verdict.health, verdict.headline)
}

#[test]
fn health_needs_enough_complete_samples() {
    assert_eq!(conclusion(&Observation::default()), "Unknown: checking");
    let mut seen = window(&[HOLDER], "");
    assert_eq!(conclusion(&seen), "Healthy: healthy");
    seen.sample_gaps
        .push(Gap::from_error("tables", &DatabaseError::TimedOut));
    assert_eq!(conclusion(&seen), "Healthy: healthy");
    seen.sample_gaps[0].is_essential = true;
    assert_eq!(conclusion(&seen), "Unknown: cannot read the tables: timed out");
    seen.sample_gaps.clear();
    seen.samples.pop();
    assert_eq!(conclusion(&seen), "Unknown: checking");
}

#[test]
fn lock_queue_clears_at_the_next_sample_of_a_sliding_window() {
    let mut seen = window(&[HOLDER, WAITER], "");
    assert_eq!(conclusion(&seen), "Failing: 1 session waits for a lock");
    assert_eq!(judge(&seen)[0].session, Some(1));
    seen.samples.push(Arc::new(vec![session(HOLDER)]));
    assert_eq!(conclusion(&seen), "Healthy: healthy");
    seen.is_live = false;
    assert_eq!(conclusion(&seen), "Failing: 1 session waits for a lock");
}

#[test]
fn only_real_harm_changes_the_health() {
    for (rows, changes, expected) in [
        (&[][..], "standby=true", "Healthy: healthy, read-only"),
        (&[], "transactions=9000", "Healthy: healthy"),
        (&["active=t|seconds=900|query=vacuum t"], "", "Healthy: healthy"),
        (
            &[HOLDER, "id=2|wait=Lock:advisory|seconds=80|blockers=1"],
            "",
            "Healthy: healthy",
        ),
        (
            &["active=t|seconds=90|query=select f()"],
            "",
            "Degraded: a query takes 1m30s or more",
        ),
        (&[], "xid_age=2140000000", "Failing: transaction IDs are running out"),
    ] {
        assert_eq!(conclusion(&window(rows, changes)), expected);
    }
}

#[test]
fn slot_of_a_monitor_counts_towards_the_limit() {
    let mut seen = window(&["login=web|address=192.0.2.7:1"; 6], "");
    assert_eq!(
        conclusion(&seen),
        "Failing: too many connections: 192.0.2.7 (web) holds 6"
    );
    seen.is_live = false;
    assert_eq!(conclusion(&seen), "Healthy: healthy");
}

#[test]
fn client_named_qd_is_excused_only_for_brief_statements() {
    let faults = |rows: &[&str]| headlines(judge(&window(rows, ""))).concat();
    assert_eq!(faults(&["application=qd|active=t|seconds=1|query=select 1"]), "");
    assert!(faults(&["application=qd|active=t|seconds=9|query=select 1"]).contains("slow query"));
    assert!(faults(&[&format!("{HOLDER}|application=qd"), WAITER]).contains("(qd) holds it"));
}

#[test]
fn observation_that_ended_in_an_error_is_never_healthy() {
    let mut seen = window(&[], "");
    seen.error = Some(DatabaseError::InvalidReply);
    assert_eq!(conclusion(&seen), "Unknown: cannot tell: invalid or oversized reply");
}

#[test]
fn each_refusal_has_a_clear_headline() {
    let refused = |code: &str, message: &str| DatabaseError::Refused {
        code: code.to_owned(),
        message: message.to_owned(),
    };
    let unprivileged = DatabaseError::Unprivileged {
        missing: "PROCESS".to_owned(),
    };
    let shop = Origin {
        name: "shop".to_owned(),
        ..Origin::default()
    };
    let full = "Failing: too many connections: shop holds 97";
    for (error, expected) in [
        (unprivileged, "Unknown: cannot tell: this login lacks PROCESS"),
        (
            refused("1045", "Access denied"),
            "Unknown: cannot log in: Access denied",
        ),
        (DatabaseError::TimedOut, "Failing: no reply: timed out"),
        (refused("53300", "sorry, too many clients already"), full),
        (refused("1040", "Too many connections"), full),
        (refused("08P01", "no more connections allowed (max_client_conn)"), full),
        (
            refused("53300", "too many connections for role a"),
            "Unknown: cannot tell: too many connections for role a",
        ),
        (
            refused("57P03", "the database system is starting up"),
            "Failing: the database system is starting up",
        ),
    ] {
        let target = Target::Local(LocalServer::default());
        let verdict = Verdict::from_error(&error, &target, vec![(shop.clone(), 97)], &Titles::default());
        assert_eq!(format!("{:?}: {}", verdict.health, verdict.headline), expected);
    }
}

#[test]
fn stored_verdict_has_no_literal_and_loads_again() {
    let holder = format!("{HOLDER}|query=update t set a = 'marmalade'");
    let waiter = format!("{WAITER}|query=delete from t where a = 'marmalade'");
    let mut seen = window(&[&holder, &waiter], "");
    seen.objects.push(Row::parse("kind=replica slot|name=b", '|'));
    let verdict = Verdict::from_observation(&seen, "db");
    let stored = serde_json::to_string(&verdict).unwrap();
    assert!(stored.contains("delete from t") && !stored.contains("marmalade"));
    assert_eq!(serde_json::from_str::<Verdict>(&stored).unwrap(), verdict);
    assert_eq!(verdict.faults.len(), 2);
}
