//! Changes in findings, bundles and reports.

use std::sync::Arc;

use qd_core::Severity;
use qd_host_model::{
    Change,
    ChangeKind::{File, Login, Package, Restart, Start},
    Finding, HostState, Sample, related_changes,
};
use qd_recorder::Redaction;
use qd_redact::Redactor;

use crate::tests::fixture::{export, recorder, sample, series, stored, time};
use crate::{
    history::{History, Storage, load_with_changes},
    report,
};

#[test]
fn a_change_is_related_by_program_unit_or_path() {
    for (process, unit, text, kind, subject, is_related) in [
        ("nginx", None, "", Package, "nginx-common", true),
        ("nginx", None, "", Package, "python3-certbot-nginx", false),
        ("nginx", None, "", File, "/etc/nginx/sites-enabled/shop", true),
        ("nginx", None, "", File, "/etc/default/nginx", true),
        ("nginx", None, "", File, "/etc/fail2ban/filter.d/nginx.conf", false),
        ("nginx", None, "", Restart, "nginx", true),
        ("nginx", None, "", Login, "nginx", false),
        ("postgres", None, "", Package, "postgresql-15", true),
        ("postgres", None, "", Package, "postgresql-client-15", false),
        ("redis-server", None, "", File, "/etc/redis.conf", true),
        ("sshd", None, "", File, "/etc/ssh/sshd_config", true),
        ("php-fpm8.2", None, "", Package, "php8.2-fpm", true),
        ("python3", None, "", Package, "python3.11-minimal", true),
        ("python3", None, "", Package, "python3-yaml", false),
        ("python3", None, "", Start, "python3", false),
        (
            "sh",
            Some("api.service"),
            "",
            File,
            "/etc/systemd/system/api.service.d/env.conf",
            true,
        ),
        (
            "sh",
            Some("api.service"),
            "",
            File,
            "/etc/systemd/system/api-docs.service",
            false,
        ),
        ("sh", Some("api.service"), "", Restart, "api.service", true),
        ("a", None, "error in /etc/shop.ini:3", File, "/etc/shop.ini", true),
        ("a", None, "cannot open /etc/hosts.", File, "/etc/hosts", true),
        ("a", None, "/etc/hosts.allow /srv/etc/hosts", File, "/etc/hosts", false),
        ("a", None, "open '/etc/keys/k.pem'", File, "/etc/keys/", true),
    ] {
        let changes = [Change::new(time(0.0), kind, subject, "")];
        let found = related_changes(&changes, Some(process), unit, &[text], time(60.0));
        assert_eq!(found.len(), usize::from(is_related), "{process} {subject}");
    }
}

#[test]
fn only_the_latest_changes_shortly_before_are_cited() {
    let changes = [
        (30.0, File, "/etc/nginx/later"),
        (-20.0, File, "/etc/nginx/a"),
        (-40.0, File, "/etc/nginx/b"),
        (-7200.0, Package, "nginx"),
        (-7200.0, File, "/etc/k.pem"),
    ]
    .map(|(at, kind, subject)| Change::new(time(at), kind, subject, "modified"));
    let found = related_changes(&changes, Some("nginx"), None, &["/etc/k.pem"], time(0.0));
    assert_eq!(found, [&changes[4], &changes[1]]);
    assert_eq!(
        found[1].evidence(time(0.0)),
        "Related change, 20s before: /etc/nginx/a modified."
    );
}

#[test]
fn a_short_bundle_has_earlier_changes_redacted_and_apart_from_findings() {
    let dir = tempfile::tempdir().unwrap();
    let (recorder, history) = (recorder(dir.path()), History::default());
    let old = Change::new(time(-9000.0), Package, "nginx", "removed");
    let new = |user| Change::new(time(190.0), Login, user, "logged in");
    history.set_changes(&[old.clone()].into());
    for state in series((0..200).map(sample)) {
        if state.sample.time == time(190.0) {
            history.set_changes(&[new("acme"), old.clone()].into());
        }
        history.add(&state, &Redactor::default(), Some(&recorder)).unwrap();
    }
    let bundle = export(&recorder, 185.0, 199.0, &Redaction::with(["acme"]).unwrap());
    let at = |second| load_with_changes(time(second), None, Storage::File(&bundle)).1;
    assert_eq!(*at(195.0), [new("[redacted]"), old.clone()]);
    assert_eq!(*at(189.0), [old]);
    assert_eq!(stored(&bundle, time(195.0)).state.unwrap().findings, []);
}

#[test]
fn an_older_recording_does_not_claim_that_logs_were_checked() {
    for is_older in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (recorder, history) = (recorder(dir.path()), History::default());
        if !is_older {
            history.set_changes(&Arc::default());
        }
        for state in series((0..5).map(sample)) {
            history.add(&state, &Redactor::default(), Some(&recorder)).unwrap();
        }
        let bundle = export(&recorder, 0.0, 4.0, &Redaction::with(["acme"]).unwrap());
        let state = load_with_changes(time(3.0), None, Storage::File(&bundle))
            .0
            .state
            .unwrap();
        assert_eq!(crate::checked_areas(&state.sample) == "resources", is_older);
    }
}

fn state(severity: Severity, evidence: &[&str]) -> HostState {
    let finding = Finding {
        severity,
        summary: "`<img src=x>\n# title".to_owned(),
        unit: Some("api.service".to_owned()),
        evidence: evidence.iter().map(|text| (*text).to_owned()).collect(),
        ..Finding::default()
    };
    let sample = Sample {
        notices: vec!["Logs of acme are hidden.".to_owned()],
        ..sample(0)
    };
    HostState {
        sample: Arc::new(sample),
        previous: None,
        findings: vec![Arc::new(finding)],
    }
}

#[test]
fn a_report_is_redacted_and_keeps_log_text_inside_code() {
    let state = state(
        Severity::Error,
        &["```", "[a](b) \x1b[2J", "postgres://app:plum4711@db/x"],
    );
    let changes = [Change::new(time(0.0), File, "/etc/acme.conf", "modified")];
    let page = report(&state, None, &changes, Redaction::with(["acme"]).unwrap().redactor());
    for part in [
        "1 problem.",
        "### Error: `` `<img src=x>\\n# title ``\n",
        "unit `api.service`",
        "````text\n```\n[a](b) \\x1b[2J\npostgres://app:[redacted]@db/x\n````\n",
        "/etc/[redacted].conf modified",
        "## Not seen\n\n```text\nLogs of [redacted] are hidden.\n```\n",
    ] {
        assert!(page.contains(part), "{part}\n{page}");
    }
}

#[test]
fn a_report_counts_no_information_as_a_problem_and_stays_short() {
    let mut changes = vec![Change::new(time(0.0), Package, "lib", "removed"); 100];
    changes.push(Change::new(time(-1.0), Login, "ann", "logged in"));
    let page = report(&state(Severity::Info, &[]), None, &changes, &Redactor::default());
    for part in [
        "No problems found. Checked: resources",
        "### Information",
        "ann logged in",
        "95 more not shown",
    ] {
        assert!(page.contains(part), "{part}\n{page}");
    }
}
