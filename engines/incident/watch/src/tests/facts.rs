//! The facts behind states, live and stored.

use std::{sync::Arc, time::Duration};

use qd_core::Mono;
use qd_diagnosis::{Call, CallFailure, Condition, Coverage, Detail, Entity, Fact, ProcessName, Verdict, Window, text};
use qd_host_model::{
    Finding, HostState, Process, ProcessId, ProcessInfo, Sample,
    evidence::{ErrorClass, ErrorMessage, ErrorPattern, Evidence, Log, ProcessContext, Waits},
};
use qd_recorder::Redaction;
use qd_redact::Redactor;
use qd_watch_rules::findings_from;

use crate::tests::fixture::{export, recorder, sample, series, time};
use crate::{
    HostFacts, Monitor,
    history::{History, Storage, load_with_facts},
    report,
};

const CLIENTS: u32 = 7;

fn fact(detail: Detail) -> Arc<Fact> {
    Arc::new(Fact::new(Entity::default(), time(0.0), detail))
}

/// Returns a machine whose clients are refused from second 10 to 70.
fn outage(second: u32) -> (Sample, Evidence) {
    let process = |pid| Process {
        id: ProcessId { pid, start_ticks: 1 },
        info: Arc::new(ProcessInfo {
            name: format!("client{pid}"),
            ..ProcessInfo::default()
        }),
        ..Process::default()
    };
    let example = ErrorMessage {
        text: "acme: connect to 127.0.0.1:5432: Connection refused".to_owned(),
        class: ErrorClass::Refused,
        address: "127.0.0.1:5432".parse().ok(),
        ..ErrorMessage::default()
    };
    let pattern = ErrorPattern {
        example,
        count: u64::from(second) * 10,
        seconds: 30,
        share: 1.0,
        since: time(10.0),
        last: time(second.into()),
        ..ErrorPattern::default()
    };
    let log = |pid| Log {
        label: format!("/var/log/{pid}.log"),
        program: format!("client{pid}"),
        pids: vec![pid],
        patterns: vec![pattern.clone()],
        ..Log::default()
    };
    let pids = 10..10 + CLIENTS;
    let sample = Sample {
        time: time(second.into()),
        uptime: Duration::from_secs(1000 + u64::from(second)),
        processes: pids.clone().map(process).map(Arc::new).collect(),
        ..Sample::default()
    };
    let processes = pids.clone().map(|pid| (pid, ProcessContext::default())).collect();
    let logs = pids
        .filter(|_| (10..70).contains(&second))
        .map(log)
        .map(Arc::new)
        .collect();
    (
        sample,
        Evidence {
            logs,
            waits: Arc::new(Waits {
                processes,
                ..Waits::default()
            }),
            facts: vec![fact(Detail::Coverage(Coverage::complete("logs")))],
            ..Evidence::default()
        },
    )
}

/// Returns the active findings without the processes, which facts lack.
fn active(state: &HostState) -> Vec<Finding> {
    let mut all = Vec::from_iter(
        state
            .findings
            .iter()
            .filter(|it| it.ended.is_none())
            .map(|it| Finding::clone(it)),
    );
    all.iter_mut()
        .flat_map(|it| &mut it.culprit)
        .for_each(|culprit| culprit.process = None);
    all
}

#[test]
fn diagnosing_stored_facts_gives_the_live_findings() {
    let dir = tempfile::tempdir().unwrap();
    let (recorder, history, mut monitor) = (recorder(dir.path()), History::default(), Monitor::default());
    let live = Vec::from_iter((0..150).map(|second| {
        let (sample, evidence) = outage(second);
        let state = monitor.update(sample, &evidence, Mono::default()).state;
        history.set_window(monitor.window());
        history.add(&state, &Redactor::default(), Some(&recorder)).unwrap();
        state
    }));
    let bundle = export(&recorder, 0.0, 150.0, &Redaction::default());
    for (history, storage) in [
        (Some(&history), Storage::Off),
        (None, Storage::Recorder(&recorder)),
        (None, Storage::File(&bundle)),
    ] {
        for (second, has_outage) in [(5, false), (30, true), (59, true), (60, true), (69, true), (149, false)] {
            let (snapshot, _, facts) = load_with_facts(live[second].sample.time, history, storage);
            let state = snapshot.state.unwrap();
            assert_eq!(findings_from(facts.window().unwrap()), active(&live[second]));
            assert_eq!(state.findings, live[second].findings);
            let expected = if has_outage {
                (Verdict::Problems, CLIENTS)
            } else {
                (Verdict::NoneFound, 0)
            };
            assert_eq!(
                (facts.assess(&state).verdict, facts.edges(&state).len() as u32),
                expected,
                "{second}"
            );
        }
    }
    let bundle = export(&recorder, 30.0, 31.0, &Redaction::with(["acme"]).unwrap());
    let loaded = format!("{:?}", load_with_facts(time(30.0), None, Storage::File(&bundle)).2);
    assert!(
        loaded.contains("[redacted]: connect") && !loaded.contains("acme"),
        "{loaded}"
    );
}

#[test]
fn edges_keep_names_that_a_sentence_would_change() {
    let client = ProcessName::new("a \u{2192} b[1]", None);
    let call = Call {
        client: client.clone(),
        failure: Some(CallFailure::Refused),
        ..Call::default()
    };
    let condition = Condition {
        evidence: vec![Detail::Calls(call)],
        ..Condition::default()
    };
    let facts = HostFacts::new(Arc::new(Window {
        facts: vec![fact(Detail::Condition(Arc::new(condition)))],
        ..Window::default()
    }));
    assert_eq!(facts.edges(&facts.to_state())[0].client, client.name);
}

#[test]
fn report_is_green_only_with_coverage() {
    let state = &series([sample(0)])[0];
    let page = |facts: &HostFacts| report(state, Some(facts), &[], &Redactor::default());
    assert!(page(&HostFacts::default()).contains("Cannot tell."));
    let window = Window {
        start: time(0.0),
        end: time(4.0),
        facts: vec![fact(Detail::Coverage(Coverage::complete("<b>")))],
        ..Window::default()
    };
    let mut facts = HostFacts::new(Arc::new(window));
    assert!(page(&facts).contains("No problems found. Checked: `<b>`, from "));
    facts.add_gap(Coverage::hidden("logs", text!("Logs are denied")));
    assert!(page(&facts).contains("Cannot tell.") && page(&facts).contains("```text\nLogs are denied.\n```"));
}
