//! The cause of an outage.

use super::*;

#[test]
fn an_ended_outage_keeps_the_cause_that_was_known_only_briefly() {
    let page = render(0..400, 400, &[], |second| {
        let mut facts = errors_during(10..=130)(second);
        facts.extend((90..100).contains(&second).then(|| full_store(90)));
        facts
    });
    assert_has(
        &page,
        &[
            "# Incident: `shop` failed for 2m\n",
            "The number of failed requests is not known.",
            "2m, from 2027-01-15 08:00:10 UTC to 08:02:10.",
            "**Cause:** `redis is full`.",
            "over since 08:02:10",
            "# Host report",
        ],
    );
}

#[test]
fn the_restart_that_repairs_is_not_the_cause() {
    let page = render(0..200, 200, &[], |second| {
        let mut facts = errors_during(10..=130)(second);
        let mut stopped = condition("stopped", Role::Fault, "shop has exited");
        stopped.is_down = true;
        let stopped = fact("shop", 126, Detail::Condition(Arc::new(stopped)));
        facts.extend((126..=130).contains(&second).then_some(stopped));
        facts
    });
    assert_has(
        &page,
        &["**Cause:** `shop logs: write refused`. No deeper cause was found."],
    );
}

/// Returns the errors of `nginx`, which may be known to be an effect of those of `shop`.
fn proxy_errors(since: u64, is_linked: bool) -> Arc<Fact> {
    let mut errors = condition("statuses", Role::Symptom, "nginx answers 500");
    let link = Link::new(&Rule::from_name("errors"), "errors", Basis::Inferred);
    errors.causes.extend(is_linked.then_some(link));
    fact("nginx", since, Detail::Condition(Arc::new(errors)))
}

#[test]
fn failures_that_are_linked_late_are_one_outage_with_the_deepest_cause() {
    let edit = |second, file, service| {
        let fields = [("file", file), ("service", service)];
        record("host", second, "file-changed", file, &fields)
    };
    let caveat = [("verb", "configure"), ("caveat", "A restart undoes it.")];
    let records = [
        edit(5, "/etc/redis.conf", "redis"),
        edit(8, "/etc/nginx.conf", "nginx"),
        record("store", 99, "change", "raise maxmemory", &caveat),
    ];
    let page = render(0..200, 200, &records, |second| match second {
        10..80 => vec![errors(10), proxy_errors(10, false)],
        80..=100 => vec![errors(10), proxy_errors(10, true), full_store(80)],
        _ => Vec::new(),
    });
    assert_has(
        &page,
        &[
            "# Incident: `nginx` and `shop` failed for 1m30s\n",
            "**Cause:** `redis is full`.\n",
            "**Changed before:** `/etc/redis.conf`, 5s earlier.",
            "**Still to do:** make the repair last: `A restart undoes it.`",
            "Action: `raise maxmemory`. `A restart undoes it.`\n",
        ],
    );
    assert!(
        !page.contains("Other incidents") && !page.contains("separate"),
        "{page}"
    );
}

#[test]
fn an_unexplained_outage_names_the_fault_that_began_with_it() {
    let page = render(0..100, 100, &[], |second| match second {
        10..50 => vec![proxy_errors(10, false), full_store(10)],
        50..60 => vec![proxy_errors(10, false)],
        _ => Vec::new(),
    });
    assert_has(
        &page,
        &[
            "**At the same time:** `redis is full`. No link to this outage was seen.",
            "- 08:00:10 A separate outage of `redis` begins.\n",
        ],
    );
}

/// Returns the fact that `qd why` has found a lock behind the passive condition with this rule.
fn investigation(second: u64, explained: &str) -> Arc<Fact> {
    let mut lock = condition("lock", Role::Fault, "report holds a lock in db");
    let statement = "Its statement has password=hunter2hunter2".to_owned();
    lock.evidence.push(Detail::Note(statement.into()));
    let found = qd_diagnosis::Investigation {
        time: at(second),
        entity: Entity::new(EntityKind::Unit, "db"),
        cause: Arc::new(lock),
        explains: vec![Link::new(&Rule::from_name(explained), explained, Basis::Observed)],
        ..qd_diagnosis::Investigation::default()
    };
    fact("db", second, Detail::Investigation(Box::new(found)))
}

#[test]
fn an_ended_outage_has_the_cause_that_an_investigation_found() {
    let windows = (0..400).map(|second| {
        let mut facts = errors_during(10..=130)(second);
        facts.extend((120..125).contains(&second).then(|| investigation(119, "errors")));
        qd_facts::redact(&window(second, facts), &Redactor::default())
    });
    let page = render_windows(windows, 400, &[], &[]);
    assert_has(
        &page,
        &[
            "# Incident: `shop` failed for 2m\n",
            "**Cause:** `report holds a lock in db`.\n",
            "- 08:01:59 Found by `qd why`: `report holds a lock in db`\n",
            "Its statement has password=[redacted]",
        ],
    );
    assert!(!page.contains("Other incidents"), "{page}");
}

#[test]
fn an_investigation_of_the_repairing_restart_is_not_the_cause() {
    let page = render(0..200, 200, &[], |second| {
        let mut facts = errors_during(10..=130)(second);
        let mut stopped = condition("stopped", Role::Fault, "shop has exited");
        stopped.is_down = true;
        if (126..=130).contains(&second) {
            facts.push(fact("shop", 126, Detail::Condition(Arc::new(stopped))));
            facts.push(investigation(126, "stopped"));
        }
        facts
    });
    assert_has(&page, &["**Cause:** `shop logs: write refused`.", "Found by `qd why`"]);
}
