//! The records of a database's pane.

use super::*;

const BLOCKED: &str =
    "postgres: 5 sessions wait for a lock. The blocker is session 4211 of report (idle in transaction)";
const TERMINATED: &str = "terminate session 4211 of report in postgres: the 5 sessions behind it no longer wait";
const HEALTHY: &str = "postgres: no session waits";

fn verdict(second: u64, health: &str, is_recovery: bool, body: &str) -> Record {
    let recovered = is_recovery.to_string();
    let fields = [("service", "postgres"), ("health", health), ("recovered", &recovered)];
    record("db", second, "verdict", body, &fields)
}

fn change(second: u64, service: &str, status: &str, body: &str) -> Record {
    let fields = [("service", service), ("verb", "terminate"), ("status", status)];
    record("db", second, "change", body, &fields)
}

fn lock_records() -> Vec<Record> {
    vec![
        change(50, "postgres", "1", "cannot terminate session 4211: permission denied"),
        change(69, "postgres", "0", TERMINATED),
        verdict(14, "failing", false, BLOCKED),
        verdict(71, "healthy", true, HEALTHY),
    ]
}

#[test]
fn an_outage_from_a_lock_has_the_blocker_the_action_and_the_recovery() {
    let page = render(0..200, 200, &lock_records(), errors_during(10..=70));
    assert_has(
        &page,
        &[
            &format!("The last change was `{TERMINATED}` at 08:01:09"),
            "## Timeline",
            &format!("08:00:14 Error: `{BLOCKED}`"),
            "08:00:50 Failed action: `cannot terminate session 4211",
            &format!("08:01:09 Action: `{TERMINATED}`"),
            &format!("08:01:11 Recovered: `{HEALTHY}`"),
        ],
    );
}

#[test]
fn a_lock_is_listed_although_the_host_saw_no_outage() {
    let mut records = lock_records();
    records.push(change(30, "nginx", "0", "restart nginx"));
    let page = render(0..200, 200, &records, |_| Vec::new());
    assert_has(&page, &["# Host report", "## Databases", BLOCKED, TERMINATED, HEALTHY]);
    assert!(!page.contains("nginx"), "{page}");
}

#[test]
fn only_a_fault_or_its_end_is_listed() {
    let records = [
        verdict(10, "unknown", false, "postgres: it requires a password"),
        verdict(20, "healthy", false, HEALTHY),
        record("app.log", 30, "verdict", "guilty", &[("health", "failing")]),
    ];
    assert_eq!(render(0..60, 60, &records, |_| Vec::new()), "# Host report\n");
}

#[test]
fn a_healthy_database_does_not_end_the_outage_of_its_client() {
    let page = render(0..200, 200, &lock_records(), errors_during(10..=200));
    assert_has(&page, &["**Status:** still going on at"]);
}
