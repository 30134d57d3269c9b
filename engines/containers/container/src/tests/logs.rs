use crate::{ClientSet, LogLocation, LogOptions};
use qd_core::follow::{FollowState, FollowStatus};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

use crate::tests::{daemon, mock::MockDaemon, until};

fn append(daemon: &MockDaemon, frames: &[(u8, u8, &str)]) {
    let frame = |(stream, second, text): &(u8, u8, &str)| (*stream, format!("2026-01-31T12:00:{second:02}Z {text}"));
    daemon.state().log.extend(frames.iter().map(frame));
}

/// Waits until the log has been read again, in full.
async fn await_replay(daemon: &MockDaemon) {
    let count = || {
        daemon
            .state()
            .requests
            .iter()
            .filter(|request| request.contains("/logs"))
            .count()
    };
    let before = count();
    until("a new stream", || (count() > before).then_some(())).await;
}

#[test]
fn locations_are_parsed() {
    let text = format!("container://{}?endpoint=https://a.test:1?certs=/c", "a".repeat(64));
    let location: LogLocation = text.parse().unwrap();
    assert_eq!((location.to_string(), location.label()), (text, "a".repeat(12)));
    for text in [
        "web",
        "container://",
        "container://a/b",
        "container://a?x=1",
        "container://a?endpoint=ssh://-b",
    ] {
        assert!(text.parse::<LogLocation>().is_err(), "{text}");
    }
}

#[tokio::test]
async fn a_log_continues_over_restarts_without_duplicates_and_ends_with_its_container() {
    let (_dir, daemon) = daemon(&["web"]);
    append(
        &daemon,
        &[
            (1, 2, "same\n"),
            (2, 1, "late error\r\n"),
            (1, 2, "same\n"),
            (1, 3, "first half, "),
        ],
    );
    let location: LogLocation = format!("container://web?endpoint={}", daemon.endpoint).parse().unwrap();
    let (writer, reader) = tokio::io::duplex(4096);
    let (copy, mut reader, mut text) = (
        tokio::spawn(location.copy_to(writer)),
        BufReader::new(reader),
        String::new(),
    );
    reader.read_line(&mut text).await.unwrap();
    daemon.state().set_down(true);
    append(&daemon, &[(1, 3, "second half\n"), (1, 3, "again\n")]);
    daemon.state().set_down(false);
    await_replay(&daemon).await;
    append(&daemon, &[(1, 3, "again\n"), (2, 4, "no end")]);
    await_replay(&daemon).await;
    daemon.state().change("web", "destroy", json!({}));
    copy.await.unwrap().unwrap();
    reader.read_to_string(&mut text).await.unwrap();
    assert_eq!(
        text.replace("2026-01-31T12:00:0", "").replace(".000000000Z", ""),
        "2 stdout F same\n1 stderr F late error\n2 stdout F same\n3 stdout F first half, second half\n\
         3 stdout F again\n3 stdout F again\n4 stderr F no end\n"
    );
}

#[tokio::test]
async fn a_tail_within_one_timestamp_is_not_repeated_and_a_corrupt_log_is_reported() {
    let (_dir, daemon) = daemon(&["web"]);
    append(&daemon, &[(2, 1, "a\n"), (1, 1, "b\n"), (1, 1, "c\n")]);
    let (sender, mut receiver) = tokio::sync::mpsc::channel(16);
    let clients = ClientSet::connect(Some(daemon.endpoint.clone())).await.unwrap();
    let task = tokio::spawn(async move {
        let ((client, web), tail) = (clients.find("web").await.unwrap(), Some(1));
        client.send_logs(&web, LogOptions { tail, follow: true }, sender).await
    });
    assert_eq!(receiver.recv().await.unwrap().text, b"c");
    append(&daemon, &[(2, 1, "d\n")]);
    daemon.state().log.push((3, "Error grabbing logs\n".to_owned()));
    assert_eq!(receiver.recv().await.unwrap().text, b"d");
    assert_eq!(receiver.recv().await, None);
    assert!(
        task.await
            .unwrap()
            .unwrap_err()
            .to_string()
            .contains("Error grabbing logs")
    );
}

#[tokio::test]
async fn a_log_continues_with_a_new_container_of_the_same_name_and_publishes_its_state() {
    let (_dir, daemon) = daemon(&["web"]);
    append(&daemon, &[(1, 5, "old\n")]);
    daemon.state().set_down(true);
    let location: LogLocation = format!("container://web?endpoint={}", daemon.endpoint).parse().unwrap();
    let ((writer, reader), status) = (tokio::io::duplex(4096), FollowStatus::default());
    let _task = tokio::spawn(location.follow(writer, status.clone()));
    let mut lines = BufReader::new(reader).lines();
    let is_reconnecting = || matches!(status.get(), FollowState::Reconnecting(_)).then_some(());
    until("the outage", is_reconnecting).await;
    daemon.state().set_down(false);
    assert!(lines.next_line().await.unwrap().unwrap().ends_with(" old"));

    daemon.state().change("web", "destroy", json!({}));
    let removed = FollowState::Waiting("container web was removed".to_owned());
    until("the removal", || (status.get() == removed).then_some(())).await;
    daemon.state().log.clear();
    append(&daemon, &[(1, 5, "new\n")]);
    let mut successor = crate::tests::mock::container("web");
    successor["Id"] = "f".repeat(64).into();
    daemon.state().containers.push(successor);
    assert!(lines.next_line().await.unwrap().unwrap().ends_with(" new"));
    await_replay(&daemon).await;
    append(&daemon, &[(1, 6, "next\n")]);
    assert!(lines.next_line().await.unwrap().unwrap().ends_with(" next"));
    until("following", || (status.get() == FollowState::Following).then_some(())).await;
}
