//! Judges access logs with one request each second, which end five seconds before the investigation.

use qd_logs_entry::Scanner;
use qd_watch_evidence::LogEntry;
use url::Url;

use super::*;
use crate::{network::Response, symptom::Traffic};

/// 2020-01-01T12:00:00Z.
const NOW: Timestamp = Timestamp(1_577_880_000_000_000_000);
const VISITOR: &str = "Mozilla";
const EARLIER_RUN: &str = "qd-why";

/// A number of requests in a row, with their status and user agent.
type Run = (usize, u16, &'static str);

#[derive(Debug, PartialEq)]
enum Verdict {
    Failing,
    /// With the number of failures.
    Ended(usize),
    Unconfirmed,
    Healthy,
}

fn access_log(runs: &[Run]) -> ServiceLog {
    let requests = Vec::from_iter(runs.iter().flat_map(|run| std::iter::repeat_n(run, run.0)));
    let line = |(second, (_, status, agent)): (usize, &&Run)| {
        let time = format!("11:{:02}:{:02}", second / 60, second % 60);
        format!("192.0.2.1 - - [01/Jan/2020:{time} +0000] \"GET /cart HTTP/1.1\" {status} 2 \"-\" \"{agent}\"\n")
    };
    let text = String::from_iter((3595 - requests.len()..).zip(&requests).map(line));
    let mut log = ServiceLog::default();
    Scanner::new(text.as_bytes(), NOW).scan(text.as_bytes(), &mut |entry| log.entries.push(LogEntry::new(entry)));
    log
}

/// Judges a log, given the statuses of our own requests. `repair` is whether a known one is final.
fn verdict(runs: &[Run], own: &[u16], repair: Option<bool>) -> Verdict {
    let log = access_log(runs);
    let repairs = Vec::from_iter(repair.map(|is_final| Repair {
        text: text!("repaired"),
        times: log.entries.iter().filter_map(|entry| entry.time).collect(),
        is_final,
    }));
    let response = |status: &u16| Response {
        started: NOW,
        status: Some(*status),
        ..Response::default()
    };
    let responses = Vec::from_iter(own.iter().map(response));
    let url = Url::parse("http://a.test/cart").unwrap();
    let traffic = Traffic::new(Some(&url), &responses, &[log], &repairs, NOW);
    match (traffic.symptom, traffic.ended) {
        (Some(_), _) => Verdict::Failing,
        (None, Some(ended)) if ended.is_confirmed => Verdict::Ended(ended.count),
        (None, Some(_)) => Verdict::Unconfirmed,
        (None, None) => Verdict::Healthy,
    }
}

fn ok(count: usize) -> Run {
    (count, 200, VISITOR)
}

fn failed(count: usize, status: u16) -> Run {
    (count, status, VISITOR)
}

#[test]
fn earlier_failures_do_not_prolong_an_outage() {
    for earlier in [1, 10] {
        let runs = [ok(50), failed(earlier, 500), ok(400), failed(20, 500), ok(10)];
        assert_eq!(verdict(&runs, &[200; 5], None), Verdict::Ended(20));
    }
}

#[test]
fn our_requests_end_an_outage_only_if_it_would_have_hit_them() {
    let outage = [ok(50), failed(20, 502)];
    assert_eq!(verdict(&outage, &[200; 5], None), Verdict::Failing);
    assert_eq!(verdict(&outage, &[200; 5], Some(false)), Verdict::Ended(20));
    assert_eq!(verdict(&outage, &[], Some(true)), Verdict::Unconfirmed);
    assert_eq!(verdict(&outage, &[200, 502], Some(true)), Verdict::Failing);
    let witnessed = [ok(50), failed(2, 500), (3, 500, EARLIER_RUN), failed(2, 500)];
    assert_eq!(verdict(&witnessed, &[200; 5], None), Verdict::Ended(7));
    assert_eq!(verdict(&witnessed, &[302; 5], None), Verdict::Failing);
    let spared = [ok(50), failed(8, 500), (5, 200, EARLIER_RUN)];
    assert_eq!(verdict(&spared, &[200; 5], None), Verdict::Failing);
}

#[test]
fn a_few_successes_do_not_end_a_share_of_failures() {
    let share = [ok(6), failed(1, 500)].repeat(20);
    for tail in [vec![ok(5)], vec![ok(2), failed(6, 500), ok(5)]] {
        assert_eq!(
            verdict(&[share.clone(), tail].concat(), &[200; 5], None),
            Verdict::Failing
        );
    }
}

#[test]
fn a_server_that_is_restarted_again_and_again_has_not_recovered() {
    let runs = [[ok(60), failed(10, 502)].repeat(3), vec![ok(5)]].concat();
    assert_eq!(verdict(&runs, &[200; 5], Some(false)), Verdict::Failing);
    assert_eq!(verdict(&runs, &[200; 5], Some(true)), Verdict::Ended(10));
}

#[test]
fn refusals_of_ourselves_or_of_a_scanner_are_no_outage() {
    for run in [(5, 401, EARLIER_RUN), failed(8, 400)] {
        assert_eq!(verdict(&[ok(50), run, ok(50)], &[401; 5], None), Verdict::Healthy);
    }
}

#[test]
fn rare_errors_are_a_failure_while_they_recur() {
    let cycles = [(59, 200, VISITOR), (1, 500, VISITOR)].repeat(5);
    let logs = [access_log(&[&cycles[..], &[(3, 200, VISITOR)]].concat())];
    let url = Url::parse("http://a.test/cart").unwrap();
    let has_symptom = |start| Traffic::new(Some(&url), &[], &logs, &[], start).symptom.is_some();
    assert!(has_symptom(NOW.before(Duration::from_secs(15))));
    assert!(!has_symptom(NOW));
}
