//! Diagnoses the facts of staged incidents. `README.md` describes the files in `tests/recordings`.

use std::{fs, path::Path, sync::Arc};

use qd_core::{Severity, TimeContext};
use qd_diagnosis::{Detail, Diagnosis, Fact, Hop, Strength, Usage, Window, diagnose};
use serde::Deserialize;

/// The first line of a recording. Without any field, nothing may be a problem.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Expected {
    /// A part of the first headline, which states a cause.
    cause: Option<String>,
    /// A part of any headline, on a machine that has other problems too.
    finding: Option<String>,
    /// The real cause of an incident that the facts do not show. No other may be stated.
    missed: Option<String>,
}

fn load(name: &str) -> (Expected, Vec<Window>) {
    let path = format!("{}/tests/recordings/{name}.jsonl", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(path).unwrap();
    let mut lines = text.lines();
    let expected = serde_json::from_str(lines.next().unwrap()).unwrap();
    let mut windows = Vec::<Window>::new();
    for line in lines {
        if line.starts_with(r#"{"scope":"#) {
            windows.push(serde_json::from_str(line).unwrap());
        } else {
            let fact: Fact = serde_json::from_str(line).unwrap();
            assert!(!matches!(fact.detail, Detail::Unknown(_)), "{name}: {line}");
            windows.last_mut().unwrap().facts.push(Arc::new(fact));
        }
    }
    (expected, windows)
}

fn load_window(name: &str) -> Window {
    load(name).1.remove(0)
}

fn problems(windows: &[Window]) -> Vec<Diagnosis> {
    let mut diagnoses = diagnose(windows).diagnoses;
    diagnoses.retain(|diagnosis| diagnosis.severity >= Severity::Warn);
    diagnoses
}

/// Returns how the diagnosis differs from the expected one.
fn mismatch(expected: &Expected, windows: &[Window]) -> Option<String> {
    let mut diagnoses = diagnose(windows).diagnoses;
    let clock = TimeContext::utc(windows[0].end);
    if let Some(part) = &expected.finding {
        let headlines = Vec::from_iter(diagnoses.iter().map(|diagnosis| diagnosis.headline(&clock)));
        let is_found = headlines.iter().any(|headline| headline.contains(part));
        return (!is_found).then(|| format!("expected {part:?} among {headlines:?}"));
    }
    diagnoses.retain(|diagnosis| diagnosis.severity >= Severity::Warn);
    let first = diagnoses.into_iter().next();
    let headline = first.as_ref().map(|first| first.headline(&clock));
    let is_cause = first.is_some_and(|first| first.cause.strength != Some(Strength::Symptom));
    let is_right = match (&expected.cause, &expected.missed) {
        (Some(part), _) => is_cause && headline.as_ref().is_some_and(|headline| headline.contains(part)),
        (None, Some(_)) => !is_cause,
        (None, None) => headline.is_none(),
    };
    (!is_right).then(|| format!("expected {expected:?}, found {headline:?} (cause: {is_cause})"))
}

fn edit(window: &mut Window, mut change: impl FnMut(&mut Detail)) {
    for fact in &mut window.facts {
        change(&mut Arc::make_mut(fact).detail);
    }
}

#[test]
fn each_recording_has_its_answer_in_whatever_order_the_checks_finish() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recordings");
    let mut failures = Vec::new();
    let mut count = 0;
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let (expected, mut windows) = load(name);
        failures.extend(mismatch(&expected, &windows).map(|text| format!("{name}: {text}")));
        // Checks run on threads. Passive diagnosis states its facts in a fixed order.
        let is_claim = |fact: &mut Arc<Fact>| matches!(&fact.detail, Detail::Condition(found) if found.claim.is_some());
        let mut claims = Vec::from_iter(windows[0].facts.extract_if(.., is_claim));
        claims.sort_by_key(|fact| std::cmp::Reverse(fact.entity.clone()));
        windows[0].facts.extend(claims);
        failures.extend(mismatch(&expected, &windows).map(|text| format!("{name}, reordered: {text}")));
        count += 1;
    }
    assert!(count > 0 && failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_slow_statement_is_no_problem_while_requests_are_fast() {
    let mut window = load_window("table-scan");
    window.facts.retain(|fact| !matches!(fact.detail, Detail::Symptom(_)));
    assert_eq!(problems(&[window]), []);
}

#[test]
fn a_dead_upstream_is_only_a_guess_for_a_404_or_beside_the_one_in_use() {
    let mut refused = load_window("dead-upstream");
    let mut aside = refused.clone();
    edit(&mut refused, |detail| {
        if let Detail::Symptom(symptom) = detail {
            symptom.status = Some(404);
        }
    });
    edit(&mut aside, |detail| match detail {
        Detail::Hop(hop) if hop.position == 1 => hop.usage = Usage::Configured,
        _ => {}
    });
    let in_use = Hop {
        position: 2,
        caller: Some(0),
        ..Hop::default()
    };
    aside
        .facts
        .push(Arc::new(crate::facts::fact("other", Detail::Hop(in_use))));
    for window in [refused, aside] {
        let first = problems(std::slice::from_ref(&window)).remove(0);
        assert_eq!(first.cause.strength, Some(Strength::Symptom));
        let evidence = first.evidence(&TimeContext::utc(window.end));
        let is_guess = |sentence: &String| sentence.starts_with("Possible cause: app is not running");
        assert!(evidence.iter().any(is_guess), "{evidence:?}");
    }
}
