//! The tail of a log that follows a selection.

use std::sync::Arc;

use tokio::runtime::Handle;

use crate::tests::{daemon, until};
use crate::{ClientSet, LogTail};

#[tokio::test]
async fn only_the_last_selection_is_read_and_its_lines_are_bounded() {
    let (_dir, daemon) = daemon(&["passed", "chosen"]);
    let line = |number| (1, format!("2026-01-31T12:00:00.{number:03}Z line {number}\n"));
    daemon.state().log = (1..=300).map(line).collect();
    (daemon.state().log).push((1, format!("2026-01-31T12:00:01Z {}\n", "x".repeat(5000))));
    let clients = ClientSet::connect(Some(daemon.endpoint.clone())).await.unwrap();
    let passed = clients.find("passed").await.unwrap().1;
    let chosen = clients.find("chosen").await.unwrap().1;
    let start = |container| LogTail::start(&Handle::current(), Arc::clone(container), Arc::new(|| {}));

    drop(start(&passed));
    let mut tail = start(&chosen);
    let lines = until("the last line", || {
        if !tail.renew() {
            tail = start(&chosen);
        }
        Some(tail.last(usize::MAX)).filter(|lines| lines.last().is_some_and(|last| last.text.starts_with(b"x")))
    })
    .await;
    assert_eq!((lines.len(), &lines[0].text[..]), (200, &b"line 102"[..]));
    assert_eq!(lines[199].text, format!("{}\u{2026}", "x".repeat(2000)).into_bytes());
    assert!(!daemon.state().requests.iter().any(|one| one.contains(&passed.id)));
}
