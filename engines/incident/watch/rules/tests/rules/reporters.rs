//! The severity, culprit and headline of logged errors.

use std::sync::Arc;

use qd_core::Severity::{Error, Info, Warn};
use qd_diagnosis::{Detail, Endpoint, Requests};
use qd_host_model::evidence::{ErrorClass, ErrorMessage, ErrorPattern, Log, LogOrigin, UpstreamReport};

use crate::{
    machine::{Simulation, at},
    outages::{SHOP, WEB, listen, log, machine},
};

fn serve(machine: &mut Simulation, pid: u32, failed: u64, last_success: f64) {
    let requests = Requests {
        succeeded: 200,
        failed,
        last_success: at(last_success),
        ..Requests::default()
    };
    let label = format!("site{}.log", machine.evidence.logs.len());
    let log = Log {
        label,
        pids: vec![pid],
        requests: Some(requests),
        ..Log::default()
    };
    machine.evidence.logs.push(Arc::new(log));
}

fn error(machine: &mut Simulation, class: ErrorClass) -> &mut ErrorMessage {
    &mut log(machine, WEB, class, "").patterns[0].example
}

#[test]
fn only_current_successes_of_the_same_service_excuse_errors() {
    for (sites, expected) in [
        (&[(WEB, 0, 0.0)][..], Info),
        (&[(WEB, 3, 0.0)], Info),
        (&[(WEB, 0, -30.0)], Error),
        (&[(SHOP, 0, 0.0)], Error),
        (&[(WEB, 0, 0.0), (WEB, 50, 0.0)], Error),
    ] {
        let mut machine = machine();
        error(&mut machine, ErrorClass::Other);
        for &(pid, failed, last_success) in sites {
            serve(&mut machine, pid, failed, last_success);
        }
        machine.wait(1);
        assert_eq!(machine.active()[0].severity, expected, "{sites:?}");
    }
}

#[test]
fn lost_work_and_lasting_faults_are_warnings_while_requests_succeed() {
    let severity = |class, edit: fn(&mut ErrorPattern)| {
        let mut machine = machine();
        edit(&mut log(&mut machine, WEB, class, "").patterns[0]);
        serve(&mut machine, WEB, 0, 0.0);
        machine.wait(1);
        machine.active()[0].severity
    };
    assert_eq!(severity(ErrorClass::Refused, |_| {}), Info);
    assert_eq!(severity(ErrorClass::Refused, |it| it.since = at(-90.0)), Warn);
    assert_eq!(
        severity(ErrorClass::Refused, |it| (it.since, it.usual_since) =
            (at(-90.0), Some(at(-9000.0)))),
        Info
    );
    assert_eq!(
        severity(ErrorClass::Refused, |it| it.example.upstream =
            Some(UpstreamReport::Failed)),
        Warn
    );
    assert_eq!(severity(ErrorClass::NoSpace, |_| {}), Warn);
    assert_eq!(
        severity(ErrorClass::Syntax, |it| it.level = Some(qd_core::Severity::Fatal)),
        Warn
    );
    assert_eq!(severity(ErrorClass::Other, |it| it.is_new = true), Warn);
}

#[test]
fn request_counts_are_restated_every_ten_seconds_or_when_health_changes() {
    let (mut machine, mut times) = (machine(), Vec::new());
    for second in 1..=15 {
        machine.step(1.0, |machine| {
            machine.evidence.logs.clear();
            serve(machine, WEB, if second < 14 { 0 } else { 50 }, second.into());
        });
        let facts = machine.detector.window().facts.iter();
        times.extend(
            facts
                .filter(|it| matches!(it.detail, Detail::Serves(_)))
                .map(|it| it.since),
        );
    }
    times.dedup();
    assert_eq!(times, [1.0, 11.0, 14.0].map(at));
}

#[test]
fn a_relayed_error_belongs_to_the_upstream_or_to_nobody() {
    for (port, failed, culprit, severity) in [
        (9000, 99, Some(SHOP), Error),
        (9000, 0, Some(SHOP), Info),
        (9001, 99, None, Error),
    ] {
        let mut machine = machine();
        listen(&mut machine, SHOP, "127.0.0.1:9000");
        let endpoint = Endpoint::Tcp(([127, 0, 0, 1], port).into(), None);
        error(&mut machine, ErrorClass::Other).upstream = Some(UpstreamReport::Relayed(endpoint));
        serve(&mut machine, WEB, failed, 0.0);
        if failed > 0 {
            error(&mut machine, ErrorClass::Status(500));
        }
        machine.wait(1);
        assert_eq!(machine.expect("log-errors", culprit).severity, severity);
    }
}

#[test]
fn a_balancer_with_servers_left_needs_no_access_log_to_excuse_a_restart() {
    for (has_spare, expected) in [(true, Info), (false, Warn)] {
        let mut machine = machine();
        let server = "apps/a".to_owned();
        error(&mut machine, ErrorClass::Refused).upstream = Some(UpstreamReport::Down { server, has_spare });
        log(&mut machine, WEB, ErrorClass::Refused, "127.0.0.1:8080").origin = LogOrigin::Calls;
        machine.wait(1);
        assert_eq!(machine.active()[0].severity, expected);
    }
}

#[test]
fn a_database_is_not_blamed_for_its_clients() {
    for (class, culprit) in [
        (ErrorClass::Authentication, None),
        (ErrorClass::Syntax, None),
        (ErrorClass::Storage, Some(SHOP)),
    ] {
        let mut machine = machine();
        log(&mut machine, SHOP, class, "").program = "postgres".to_owned();
        machine.wait(1);
        machine.expect("log-errors", culprit);
    }
}

#[test]
fn a_client_is_not_blamed_for_its_full_database() {
    let mut machine = machine();
    error(&mut machine, ErrorClass::Limit).text = "FATAL: sorry, too many clients already".to_owned();
    machine.wait(1);
    machine.expect("log-errors", None);
}

#[test]
fn a_units_finding_outlasts_the_worker_that_logged() {
    let mut machine = machine();
    machine.info(SHOP).unit = Some("shop.service".to_owned());
    for pid in [SHOP, 777, SHOP] {
        machine.evidence.logs.clear();
        let journal = log(&mut machine, pid, ErrorClass::Other, "");
        (journal.program, journal.unit) = ("shop.service".to_owned(), Some("shop.service".to_owned()));
        machine.wait(1);
        assert_eq!(machine.active().len(), 1);
    }
}

#[test]
fn qds_own_reads_are_no_finding_but_its_engines_failures_are() {
    for (command, class, text, count) in [
        ("qd server", ErrorClass::Denied, "open io: Permission denied", 0),
        ("qd server", ErrorClass::NoSpace, "write /a: No space left on device", 1),
        ("qd kv serve", ErrorClass::Denied, "open /a: Permission denied", 1),
    ] {
        let mut machine = machine();
        machine.spawn(300, command, 500.0);
        let calls = log(&mut machine, 300, class, "");
        (calls.origin, calls.patterns[0].example.text) = (LogOrigin::Calls, text.to_owned());
        machine.wait(1);
        assert_eq!(machine.active().len(), count, "{command}: {text}");
    }
}

fn headline_and_evidence(text: &str, phrase: Option<&'static str>) -> [String; 2] {
    let mut machine = machine();
    let error = error(&mut machine, ErrorClass::Other);
    (error.text, error.phrase) = (text.to_owned(), phrase);
    machine.start();
    let finding = machine.expect("log-errors", Some(WEB));
    [finding.summary.clone(), finding.evidence.concat()]
}

#[test]
fn a_headline_drops_times_levels_wrappers_and_requests() {
    for (text, expected) in [
        (
            "[2027-01-01 08:00:00 +0000] [12] [ERROR] Error reading a",
            "Error reading a",
        ),
        (
            "PHP Fatal error:  Uncaught App\\CartException: empty",
            "CartException: empty",
        ),
        (
            "192.0.2.1:80 sent no header, client: 192.0.2.2, server: a",
            "192.0.2.1:80 sent no header",
        ),
    ] {
        assert_eq!(headline_and_evidence(text, None)[0], format!("web logs: {expected}"));
    }
}

#[test]
fn an_unclassified_chain_keeps_its_end() {
    let path = "/etc/keys".repeat(7);
    let text =
        format!("load({path}) failed badly here: code:05800074 in the certificate routines of the library::bad key");
    assert!(headline_and_evidence(&text, None)[0].ends_with("bad key"));
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(48))]

    #[test]
    fn shortening_keeps_the_cause_and_no_secret(before in "([x-zé]{1,90}[:,]? ){0,30}", after in "( [x-zé]{1,90}[:,]?){0,30}") {
        for (cause, phrase) in [("Disk quota exceeded", Some("disk quota exceeded")), ("KeyError: 'price'", None)] {
            let [headline, evidence] = headline_and_evidence(&format!("{before}password=hunter2 {cause}{after}"), phrase);
            assert!(headline.chars().count() <= 120, "{headline}");
            for text in [headline, evidence] {
                assert!(text.contains(cause) && !text.contains("hunter"), "{text}");
            }
        }
    }
}

#[test]
fn rejected_logins_are_information_while_every_site_works() {
    for (failed, expected) in [(0, Info), (50, Error)] {
        let mut machine = machine();
        let database = log(&mut machine, SHOP, ErrorClass::NotFound, "");
        (database.program, database.patterns[0].level) = ("postgres".to_owned(), Some(qd_core::Severity::Fatal));
        serve(&mut machine, WEB, failed, 0.0);
        machine.wait(1);
        assert_eq!(machine.expect("log-errors", None).severity, expected);
    }
}

#[test]
fn a_rejected_statement_joins_the_client_that_fails_with_it() {
    let mut machine = machine();
    log(&mut machine, SHOP, ErrorClass::Syntax, "").program = "postgres".to_owned();
    error(&mut machine, ErrorClass::Syntax);
    machine.wait(1);
    machine.expect("log-errors", Some(WEB));
}

#[test]
fn a_rate_limit_explains_only_as_many_responses_as_it_reports() {
    for (reports, share, expected) in [(100, 0.4, Info), (100, 0.9, Warn), (10, 0.4, Error)] {
        let mut machine = machine();
        log(&mut machine, WEB, ErrorClass::Status(503), "").patterns[0].share = share;
        let limit = &mut log(&mut machine, WEB, ErrorClass::Other, "").patterns[0];
        limit.example.text = "limiting requests, excess: 1".to_owned();
        (limit.count, limit.example.is_client_fault) = (reports, true);
        machine.wait(1);
        let finding = &machine.active()[0];
        assert_eq!(
            (finding.severity, finding.summary.contains("limiting")),
            (expected, expected != Error)
        );
    }
}

#[test]
fn a_databases_own_fault_explains_the_client_that_repeats_it() {
    let (mut machine, text) = (machine(), "index 7 of the table is damaged beyond repair");
    let database = log(&mut machine, SHOP, ErrorClass::Other, "");
    (database.program, database.patterns[0].example.text) = ("mysqld".to_owned(), text.to_owned());
    error(&mut machine, ErrorClass::Other).text = format!("QueryError: {text}");
    machine.wait(1);
    machine.expect("log-errors", Some(SHOP));
}

#[test]
fn advice_names_the_file_in_the_error_as_one_word() {
    let mut machine = machine();
    error(&mut machine, ErrorClass::Syntax).path = Some("/etc/a b;$(c)".to_owned());
    machine.wait(1);
    let advice = machine.active()[0].advice.clone().unwrap();
    assert!(advice.starts_with("Next: `less -N '/etc/a b;$(c)'`."), "{advice}");
}

#[test]
fn logs_without_a_visible_writer_are_named_by_their_directories() {
    let mut machine = machine();
    for directory in ["api", "web"] {
        let log = log(&mut machine, WEB, ErrorClass::Status(500), "");
        (log.pids, log.program) = (Vec::new(), "access.log".to_owned());
        log.label = format!("/var/log/{directory}/access.log");
    }
    machine.wait(1);
    assert_eq!(
        Vec::from_iter(machine.active().iter().map(|it| &it.subject)),
        ["api", "web"]
    );
}

#[test]
fn two_refusals_on_a_quiet_site_count_while_nothing_listens_or_succeeds() {
    for (port, last_success, age, count) in [
        (9001, -30.0, 20.0, 1),
        (9000, -30.0, 20.0, 0),
        (9001, 0.0, 20.0, 0),
        (9001, -30.0, 1.0, 0),
    ] {
        let mut machine = machine();
        listen(&mut machine, SHOP, "127.0.0.1:9000");
        let pattern = &mut log(&mut machine, WEB, ErrorClass::Refused, "").patterns[0];
        (pattern.count, pattern.seconds, pattern.since, pattern.last) = (2, 1, at(-age), at(-age));
        pattern.example.address = Some(([127, 0, 0, 1], port).into());
        pattern.example.upstream = Some(UpstreamReport::Failed);
        serve(&mut machine, WEB, 2, last_success);
        machine.wait(1);
        assert_eq!(machine.active().len(), count, "{port} {last_success} {age}");
    }
}
