use std::{sync::Arc, time::Duration};

use qd_core::Severity;
use qd_diagnosis::{
    Claim, Condition, Detail, Endpoint, Entity, EntityKind, Fact, Harm, Hop, Listener, Strength, Symptom, Window, text,
};
use qd_host_model::{Culprit, Finding};
use qd_why::HopTime;

use super::{locate::HostEntry, *};

const DB: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2)), 80);

/// Returns the answer of a released collector.
fn released(outcome: Outcome, times: &[(&str, u64)]) -> Answer {
    let finding = Finding {
        summary: "slow".into(),
        advice: Some("Next: top".into()),
        ..Finding::default()
    };
    let hop = |(name, seconds): &(&str, u64)| HopTime {
        name: (*name).into(),
        time: Some(Duration::from_secs(*seconds)),
    };
    Answer {
        outcome,
        findings: Vec::from_iter((outcome != Outcome::NoProblem).then_some(finding)),
        times: times.iter().map(hop).collect(),
        ..Answer::default()
    }
}

/// Returns the answer of a collector that sends facts. Its entry fails, and calls `DB` if `is_caller`.
fn with_facts(outcome: Outcome, is_caller: bool) -> Answer {
    let mut details = vec![Detail::Hop(Hop::default())];
    details.extend(is_caller.then(|| {
        Detail::Hop(Hop {
            position: 1,
            caller: Some(0),
            endpoint: Some(Endpoint::Tcp(DB, Some(7))),
            ..Hop::default()
        })
    }));
    if matches!(outcome, Outcome::Cause | Outcome::Unexplained) {
        let claim = Claim {
            harm: Harm::Failure,
            strength: if outcome == Outcome::Cause {
                Strength::Likely
            } else {
                Strength::Symptom
            },
            hop: Some(0),
            ..Claim::default()
        };
        details.push(Detail::Symptom(Symptom {
            text: text!("GET / fails"),
            ..Symptom::default()
        }));
        details.push(Detail::Condition(Arc::new(Condition {
            severity: Severity::Error,
            summary: text!("{subject} fails"),
            advice: Some(text!("Next: top")),
            claim: Some(Box::new(claim)),
            ..Condition::default()
        })));
    }
    let fact = |detail| Arc::new(Fact::new(Entity::new(EntityKind::Program, "app"), Timestamp(0), detail));
    let window = Window {
        facts: details.into_iter().map(fact).collect(),
        ..Window::default()
    };
    Answer {
        outcome,
        facts: vec![window],
        ..Answer::default()
    }
}

/// Merges the answer of `web` with that of `db`, which it calls.
fn merge_path(mut web: Answer, db: Answer) -> FleetAnswer {
    web.next_hop = Some(DB);
    let legs = vec![Leg::new("web", web, 0), Leg::new("db", db, 0).called_at(DB)];
    merge::merge(legs, Answer::default(), true)
}

fn merge_one(answer: Answer, offset: i64, own: Answer) -> Answer {
    merge::merge(vec![Leg::new("web", answer, offset)], own, true).answer
}

#[test]
fn the_last_cause_decides() {
    use Outcome::*;
    for (first, second, outcome, host) in [
        (Cause, Cause, Cause, "db"),
        (Unexplained, Cause, Cause, "db"),
        (CannotTell, Unexplained, Unexplained, "db"),
        (Cause, Unexplained, Cause, "web"),
        (Cause, CannotTell, Cause, "web"),
        (Unexplained, NoProblem, Unexplained, "web"),
    ] {
        for web in [released(first, &[]), with_facts(first, true)] {
            for db in [released(second, &[]), with_facts(second, false)] {
                let merged = merge_path(web.clone(), db);
                let cause = &merged.answer.findings[0];
                assert_eq!((merged.answer.outcome, &*merged.hosts[0]), (outcome, host));
                assert_eq!(cause.advice, Some(format!("Next: on {host}: top")));
                assert_eq!(
                    cause.evidence.concat().ends_with("the answer of web stands."),
                    host == "web"
                );
            }
        }
    }
}

#[test]
fn released_findings_keep_their_fields_and_order() {
    let finding = |(rule, severity, ended): (&str, Severity, Option<i64>)| Finding {
        rule: rule.into(),
        subject: "shop.service".into(),
        severity,
        summary: "shop {subject} {}".into(),
        evidence: vec!["One.".into(), "Two.".into()],
        culprit: Some(Culprit {
            name: "gunicorn".into(),
            pid: Some(7),
            ..Culprit::default()
        }),
        cgroup: Some("/shop".into()),
        unit: Some("shop.service".into()),
        since: Timestamp(3),
        began_earlier: ended.is_none(),
        ended: ended.map(Timestamp),
        ..Finding::default()
    };
    let mut findings = Vec::from(
        [
            ("past-delay", Severity::Warn, Some(5)),
            ("cpu-bound", Severity::Info, None),
            ("past-stop", Severity::Error, Some(9)),
        ]
        .map(finding),
    );
    let answer = Answer {
        outcome: Outcome::Cause,
        findings: findings.clone(),
        ..Answer::default()
    };
    for finding in &mut findings {
        finding.summary.insert_str(0, "web: ");
    }
    assert_eq!(merge_one(answer, 0, Answer::default()).findings, findings);
}

#[test]
fn facts_of_a_later_version_yield_to_the_findings() {
    let mut answer = with_facts(Outcome::Cause, false);
    answer.findings = released(Outcome::Cause, &[]).findings;
    let summary = |answer: &Answer| {
        merge_one(answer.clone(), 0, Answer::default())
            .findings
            .remove(0)
            .summary
    };
    assert_eq!(summary(&answer), "web: app fails; GET / fails");
    let later = Fact::new(
        Entity::default(),
        Timestamp(0),
        Detail::Unknown(serde_json::json!({"later": 1})),
    );
    answer.facts[0].facts.push(Arc::new(later));
    assert_eq!(summary(&answer), "web: slow");
}

#[test]
fn the_wait_for_a_host_is_counted_once() {
    for (measured, expected) in [
        (&[("pg", 9)][..], "shop on web 1, pg on db 9"),
        (&[("pg", 2)], "shop on web 1, other waits for db 7, pg on db 2"),
        (&[], "shop on web 1, 10.0.0.2:80 on db 9"),
    ] {
        let web = released(Outcome::Cause, &[("shop", 1), ("10.0.0.2:80", 9)]);
        let times = merge_path(web, released(Outcome::Cause, measured)).answer.times;
        let times = times
            .iter()
            .map(|hop| format!("{} {}", hop.name, hop.time.unwrap().as_secs()));
        assert_eq!(Vec::from_iter(times).join(", "), expected);
    }
}

#[test]
fn no_problem_needs_every_host_that_was_searched() {
    for (gaps, expected) in [
        (vec![], Outcome::NoProblem),
        (vec!["db: down".to_owned()], Outcome::CannotTell),
    ] {
        let merged = merge_one(
            released(Outcome::NoProblem, &[]),
            0,
            Answer {
                gaps,
                ..Answer::default()
            },
        );
        assert_eq!(merged.outcome, expected);
    }
}

#[test]
fn times_move_to_this_clock() {
    for answer in [released(Outcome::Cause, &[]), with_facts(Outcome::Cause, false)] {
        let merged = merge_one(answer, -7, Answer::default());
        assert_eq!([merged.end, merged.findings[0].since], [Timestamp(7); 2]);
    }
}

#[test]
fn the_start_is_the_only_host_with_the_target() {
    let host = |(name, ip, unit, port): (&str, &str, &str, u16)| {
        let listener = Listener {
            endpoint: Endpoint::Tcp(([0; 4], port).into(), None),
            ..Listener::default()
        };
        let fact = Fact::new(
            Entity::new(EntityKind::Unit, unit),
            Timestamp(0),
            Detail::Listens(listener),
        );
        HostEntry {
            name: name.into(),
            ips: vec![ip.parse().unwrap()],
            facts: vec![Arc::new(fact)],
            failure: None,
        }
    };
    let hosts = [
        ("web1", "127.0.0.1", "nginx.service", 80),
        ("web2", "fd00::2", "nginx.service", 80),
        ("db", "10.0.0.3", "pg.service", 5432),
    ];
    let directory = Directory(hosts.map(host).into());
    for (target, expected) in [
        ("pg", Ok(2)),
        (":5432", Ok(2)),
        ("10.0.0.3:1", Ok(2)),
        ("http://[fd00::2]/", Ok(1)),
        ("https://web1/a", Ok(0)),
        ("nginx", Err(WhyError::Ambiguous("web[1-2]".into()))),
        ("127.0.0.1:80", Err(WhyError::NotFound)),
        ("http://a.invalid/", Err(WhyError::NotFound)),
        ("pid:80", Err(WhyError::NotFound)),
    ] {
        let (question, mut own) = (
            Question {
                target: target.parse().ok(),
                is_passive: true,
                ..Question::default()
            },
            Answer::default(),
        );
        assert_eq!(
            directory.find_start(&question, &mut own).now_or_never(),
            Some(expected),
            "{target}"
        );
        assert_eq!(own.sent, []);
    }
}
