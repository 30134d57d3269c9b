//! Replacement, states, limits and records.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use qd_compiler_messages::{Diagnostic, MAX_FINDINGS, Producer, SetState, Severity, Store};
use qd_core::{Clock, RealClock, Record, SourceId};

fn producer(task: Option<&str>) -> Producer {
    Producer {
        root: "/p".into(),
        task: task.map(Arc::from),
    }
}

fn finding(path: &str, message: &str) -> Diagnostic {
    Diagnostic {
        path: Some(Path::new(path).into()),
        message: message.to_owned(),
        severity: Severity::Lint,
        ..Diagnostic::default()
    }
}

fn messages(store: &Store) -> Vec<String> {
    let label =
        |entry: &qd_compiler_messages::Entry| entry.diagnostic.message.clone() + if entry.is_stale { "?" } else { "" };
    let mut all = Vec::from_iter(store.snapshot().entries().iter().map(label));
    all.sort();
    all
}

#[test]
fn a_run_replaces_its_own_set_or_files() {
    let (store, ruff, task) = (Store::default(), producer(None), producer(Some("t")));
    let wakes = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&wakes);
    let _guard = store.subscribe(Arc::new(move || _ = counter.fetch_add(1, Ordering::Relaxed)));
    store.replace(
        &ruff,
        vec![finding("/a", "a1"), finding("/a", "a2"), finding("/b", "b")],
    );
    store.replace(&task, vec![finding("/a", "t")]);
    let before = store.snapshot();

    let change = store.replace_files(&ruff, &["/a".into()], vec![finding("/a", "a2"), finding("/a", "a3")]);
    assert_eq!((change.total, change.added, change.resolved), (3, 1, 1));
    assert_eq!(messages(&store), ["a2", "a3", "b", "t"]);
    assert_eq!(before.sets[&ruff].findings[0].message, "a1");

    store.replace(&task, Vec::new());
    store.set_state(&task, SetState::Running);
    assert_eq!(Vec::from_iter(store.snapshot().sets.keys()), [&ruff]);
    assert_eq!(wakes.load(Ordering::Relaxed), 4);
}

#[test]
fn a_failure_stays_listed_until_a_run_succeeds() {
    let (store, ruff) = (Store::default(), producer(None));
    store.replace(&ruff, vec![finding("/a", "old")]);
    store.fail(&ruff, finding("/ruff.toml", "invalid"));
    store.set_state(&ruff, SetState::Running);
    assert_eq!(messages(&store), ["invalid", "old?"]);
    store.replace(&ruff, Vec::new());
    assert_eq!(store.snapshot().sets[&ruff].state, SetState::Current);
    assert!(messages(&store).is_empty());
}

#[test]
fn sets_and_records_are_bounded_and_keep_errors() {
    let store = Store::default();
    let mut findings = vec![finding("/a", "lint"); MAX_FINDINGS + 2];
    findings.push(Diagnostic::default());
    let change = store.replace(&producer(None), findings);
    let set = &store.snapshot().sets[&producer(None)];
    assert_eq!((set.findings.len(), set.dropped), (MAX_FINDINGS, 3));
    assert_eq!(set.findings[0].severity, Severity::Error);

    let start = |severity| Record::build(&SourceId::new("lint"), RealClock::new().now(), severity);
    let records = change.records(&start);
    assert_eq!((records.len(), records[1].severity()), (21, qd_core::Severity::Error));
    assert!(
        store
            .replace(&producer(Some("t")), Vec::new())
            .records(&start)
            .is_empty()
    );
}
