//! The entries of the timeline.

use super::*;

#[test]
fn the_timeline_has_what_users_did_in_order() {
    let file = [
        ("file", "/etc/shop.ini"),
        ("service", "shop"),
        ("diff", "-port = 1\n+port = 2"),
    ];
    let records = [
        record(
            "session",
            60,
            "change",
            "restarted shop",
            &[("verb", "restart"), ("command", "kill 7")],
        ),
        record("host", 5, "file-changed", "/etc/shop.ini changed", &file),
        record("session", 30, "note", "called Ann", &[]),
        record("logs", 31, "note", "a line of a log", &[]),
        record(
            "session",
            80,
            "recovery",
            "recovered: 0 of 40 requests fail",
            &[("outcome", "recovered")],
        ),
    ];
    let page = render(0..100, 100, &records, errors_during(10..=61));
    assert_has(
        &page,
        &[
            "**Changed before:** `/etc/shop.ini changed`, 5s earlier.",
            "2027-01-15, UTC:\n\n- 08:00:05 File: `/etc/shop.ini changed`\n  ```diff\n  -port = 1\n  +port = 2\n  ```\n",
            "- 08:00:10 Error: `shop logs: write refused`\n- 08:00:30 Note: `called Ann`\n",
            "- 08:01:00 Action: `restarted shop`, with `kill 7`\n- 08:01:01 **The outage ends.**\n",
            "- 08:01:20 Check: `recovered: 0 of 40 requests fail`\n",
        ],
    );
    assert!(!page.contains("a line of a log"), "{page}");
}

#[test]
fn notes_are_redacted_and_stay_text_after_the_host_report() {
    let notes = [
        record(
            "session",
            1,
            "note",
            "` <b>[a](http://a.test) password=hunter2hunter2",
            &[],
        ),
        record("session", 2, "note", "one\n```\n# two\r# three", &[]),
    ];
    let page = render(0..5, 5, &notes, |_| Vec::new());
    let expected = "# Host report\n\n## Notes\n\n2027-01-15, UTC:\n\n\
        - 08:00:01 Note: `` ` <b>[a](http://a.test) password=[redacted] ``\n\
        - 08:00:02 Note:\n  ````text\n  one\n  ```\n  # two\\r# three\n  ````\n";
    assert_eq!(page, expected);
    assert_eq!(render(0..5, 5, &[], |_| Vec::new()), "# Host report\n");
}

#[test]
fn a_boot_is_one_line_and_a_later_edit_stays() {
    let change = |second, kind, subject| Change::new(at(second), kind, subject, "changed");
    let changes = [
        change(95, ChangeKind::File, "/etc/hosts"),
        change(12, ChangeKind::Start, "c.service"),
        change(1, ChangeKind::Start, "b.service"),
        change(1, ChangeKind::Start, "a.service"),
        change(1, ChangeKind::File, "/etc/passwd"),
    ];
    let windows = (0..200).map(|second| window(second, errors_during(100..=150)(second)));
    assert_has(
        &render_windows(windows, 200, &[], &changes),
        &["UTC:\n\n- 08:00:01 Host: 3 services started, and 1 file changed meanwhile\n- 08:01:35 File: `/etc/hosts"],
    );
}

#[test]
fn the_repair_of_the_previous_outage_is_left_out() {
    let fields = [("verb", "restart"), ("service", "shop")];
    let records = [record("session", 49, "change", "restarted shop", &fields)];
    let page = render(0..300, 300, &records, |second| match second {
        10..=50 => vec![errors(10)],
        130..=200 => vec![errors(130)],
        _ => Vec::new(),
    });
    assert_has(&page, &["from 2027-01-15 08:02:10 UTC to 08:03:20.", "Other incidents"]);
    assert!(!page.contains("restarted shop"), "{page}");
}

#[test]
fn the_timeline_leaves_out_other_services() {
    let change = |second, kind, subject| Change::new(at(second), kind, subject, "changed");
    let changes = [
        change(90, ChangeKind::File, "/etc/redis/redis.conf"),
        change(91, ChangeKind::Restart, "queue"),
        change(92, ChangeKind::Package, "vim"),
        change(93, ChangeKind::Restart, "wiki"),
        change(94, ChangeKind::Login, "ann"),
    ];
    let edit = [("file", "/srv/wiki/wiki.ini"), ("service", "wiki")];
    let records = [
        record("host", 95, "file-changed", "/srv/wiki/wiki.ini changed", &edit),
        record("session", 110, "note", "called Bob", &[]),
    ];
    let windows = (0..200).map(|second| {
        let mut facts = vec![fact(
            "shop",
            0,
            Detail::DependsOn(Entity::new(EntityKind::Unit, "queue")),
        )];
        if (100..=150).contains(&second) {
            facts.extend([errors(100), full_store(100)]);
        }
        if (120..=130).contains(&second) {
            let broken = condition("broken", Role::Fault, "wiki is broken");
            facts.push(fact("wiki", 120, Detail::Condition(Arc::new(broken))));
        }
        window(second, facts)
    });
    let page = render_windows(windows, 200, &records, &changes);
    let (timeline, others) = page.split_once("## Other incidents").unwrap();
    assert_has(
        timeline,
        &[
            "File: `/etc/redis/redis.conf changed`",
            "Service: `queue changed`",
            "Note: `called Bob`",
            "Not listed: 4 more changes with no known link to it.",
        ],
    );
    assert!(
        ["vim", "wiki", "ann"].iter().all(|name| !timeline.contains(name)),
        "{timeline}"
    );
    assert!(others.contains("wiki is broken"), "{others}");
}

#[test]
fn an_edit_just_before_a_closed_port_is_listed_whatever_its_name() {
    let changes = [Change::new(at(99), ChangeKind::File, "/etc/acme/main.ini", "modified")];
    let windows = (0..200).map(|second| {
        let closed = condition("stopped", Role::Latent, "Nothing listens");
        let facts = vec![errors(100), fact("port", 100, Detail::Condition(Arc::new(closed)))];
        window(
            second,
            if (100..=150).contains(&second) {
                facts
            } else {
                Vec::new()
            },
        )
    });
    assert_has(
        &render_windows(windows, 200, &[], &changes),
        &["**Cause:** `Nothing listens`", "File: `/etc/acme/main.ini modified`"],
    );
}

#[test]
fn a_regression_has_its_deploy_and_its_rollback() {
    let regression = Arc::new(Condition {
        severity: Severity::Warn,
        reason: Some("GET / is 18 times as slow".to_owned().into()),
        ..condition("regression", Role::Fault, "shop is worse since 41 → 42")
    });
    let windows = (0..300).map(|second| {
        let holds = (40..=130).contains(&second);
        let regression = holds.then(|| fact("shop", 10, Detail::Condition(Arc::clone(&regression))));
        window(second, Vec::from_iter(regression))
    });
    let changes = [(120, "rollback 42 → 41"), (10, "41 → 42")]
        .map(|(second, summary)| Change::new(at(second), ChangeKind::Deploy, "shop", summary));
    let file = [("file", "/srv/shop.ini"), ("service", "shop"), ("diff", "-a\n+b")];
    let edit = |second| [record("host", second, "file-changed", "/srv/shop.ini changed", &file)];
    for second in [2, 11] {
        assert_has(
            &render_windows(windows.clone(), 300, &edit(second), &changes),
            &[
                "**Changed before:** `shop 41 → 42`, as the slowdown began.",
                "File: `/srv/shop.ini changed`",
            ],
        );
    }
    assert_has(
        &render_windows(windows.clone(), 300, &edit(2), &changes),
        &["File: `/srv/shop.ini changed`", "Deploy: `shop 41 → 42`"],
    );
    let summary = "restarted or reloaded after an edit of /srv/shop.ini";
    let reload = Change::new(at(10), ChangeKind::Deploy, "shop", summary);
    assert_has(
        &render_windows(windows.clone(), 300, &edit(2), &[reload]),
        &["**Changed before:** `/srv/shop.ini changed`, 8s earlier."],
    );
    assert_has(
        &render_windows(windows, 300, &[], &changes),
        &[
            "# Incident: `shop` was slower for 2m\n",
            "**Impact:** In `shop`, `GET / is 18 times as slow`.\n",
            "**Cause:** `shop is worse since 41 → 42: GET / is 18 times as slow`.",
            "**Changed before:** `shop 41 → 42`, as the slowdown began.",
            "The last change was `shop rollback 42 → 41` at 08:02:00",
        ],
    );
}
