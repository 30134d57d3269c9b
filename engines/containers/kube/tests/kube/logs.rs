//! Log locations and following.

use std::str::FromStr;

use qd_core::follow::FollowStatus;
use qd_kube_client::{Error, LogLocation, LogSelector};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::server::{DEADLINE, Response, Server, ok, status};

fn pod(state: &str, restarts: u32) -> Response {
    ok(&json!({
        "metadata": {"name": "web", "uid": "1", "annotations": {"kubectl.kubernetes.io/default-container": "app"}},
        "spec": {"containers": [{"name": "proxy"}, {"name": "app"}]},
        "status": {"containerStatuses": [{"name": "app", "restartCount": restarts, "state": Value::from_iter([(state, json!({}))])}]},
    }))
}

pub(crate) fn lines(entries: &[(&str, &str)]) -> String {
    entries
        .iter()
        .map(|(second, text)| format!("2026-01-31T12:00:{second}Z {text}\n"))
        .collect()
}

async fn copy(server: &Server, location: &str) -> Result<String, Error> {
    let location = LogLocation {
        kubeconfig: server.config().kubeconfig,
        ..location.parse().unwrap()
    };
    let mut out = Vec::new();
    tokio::time::timeout(DEADLINE, location.copy_to(&mut out))
        .await
        .unwrap()?;
    Ok(String::from_utf8(out).unwrap())
}

#[test]
fn locations_round_trip() {
    let text = "kube://shop/web-0/app?context=arn:aws:eks/a%26b&kubeconfig=/my%20dir/a:/b&previous";
    let location: LogLocation = text.parse().unwrap();
    assert_eq!(location.context.as_deref(), Some("arn:aws:eks/a&b"));
    assert_eq!(
        (location.to_string(), location.label()),
        (text.to_owned(), "web-0/app (previous)".to_owned())
    );
    for invalid in [
        "kube://a",
        "kube://a/",
        "kube://a/../b",
        "kube://a/b/c/d",
        "kube://a/b?x=1",
        "kube://a/b?context=%4",
    ] {
        assert!(invalid.parse::<LogLocation>().is_err(), "{invalid}");
    }
}

#[tokio::test]
async fn a_log_continues_across_a_disconnect_and_a_restart_without_duplicates_or_gaps() {
    let server = Server::start();
    server.route(
        "previous=true",
        [Response::Complete(200, lines(&[("02", "c"), ("03", "last words")]))],
    );
    server.route(
        "follow=true",
        [
            Response::Broken(lines(&[("01.1", "a"), ("01.5", "same"), ("01.5", "same")]) + "2026-01-31T12:00:01.5Z sa"),
            Response::Broken(lines(&[
                ("01.1", "a"),
                ("01.5", "same"),
                ("01.5", "same"),
                ("01.5", "same"),
                ("02", "c"),
            ])),
            Response::Complete(200, lines(&[("04", ""), ("05", "again")])),
        ],
    );
    let states = [
        pod("waiting", 0),
        pod("running", 0),
        status(503, ""),
        pod("running", 0),
        pod("running", 1),
        status(404, ""),
    ];
    server.route("/pods/web ", states);
    let text = copy(&server, "kube://shop/web").await.unwrap();
    assert!(
        text.starts_with("2026-01-31T12:00:01.100000000Z stdout F a\n"),
        "{text}"
    );
    let messages = Vec::from_iter(text.lines().map(|line| line.split_once(" F ").unwrap().1));
    assert_eq!(messages, ["a", "same", "same", "same", "c", "last words", "", "again"]);
    assert_eq!(
        server
            .requests("container=app&timestamps=true&follow=true&sinceTime=2026-01-31T12:00:01Z")
            .len(),
        1
    );
}

#[tokio::test]
async fn a_log_that_cannot_be_read_is_an_error() {
    let server = Server::start();
    server.route("/pods/web ", [pod("running", 0)]);
    let evicted = json!({"spec": {"containers": [{"name": "app"}]}, "status": {"phase": "Failed"}});
    server.route("/pods/evicted ", [ok(&evicted)]);
    let error = copy(&server, "kube://shop/evicted").await.unwrap_err().to_string();
    assert_eq!(error, "pod evicted ended before container `app` started");
    server.route("/log?", [status(403, "pods/log")]);
    assert!(matches!(
        copy(&server, "kube://shop/gone").await,
        Err(Error::NotFound(_))
    ));
    assert!(matches!(
        copy(&server, "kube://shop/web").await,
        Err(Error::Forbidden(_))
    ));
    let error = copy(&server, "kube://shop/web/db").await.unwrap_err().to_string();
    assert_eq!(error, "container `db` not found in pod web (known: proxy, app)");
}

pub(crate) fn named_pod(name: &str, uid: &str) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "shop", "uid": uid},
        "spec": {"containers": [{"name": "app"}]},
        "status": {"containerStatuses": [{"name": "app", "state": {"running": {}}}]},
    })
}

#[tokio::test]
async fn a_log_continues_with_a_new_pod_of_the_same_name() {
    let server = Server::start();
    let (old, new) = (ok(&named_pod("db-0", "1")), ok(&named_pod("db-0", "2")));
    server.route("/pods/db-0 ", [old.clone(), old, status(404, "gone"), new]);
    server.route(
        "follow=true",
        [
            // A proxy ends the response cleanly in the middle of a line.
            Response::Complete(200, lines(&[("05", "a")]) + "2026-01-31T12:00:05Z ha"),
            Response::Complete(200, lines(&[("05", "a"), ("05", "half")])),
            // The new pod's node has an earlier clock.
            Response::Open(lines(&[("04", "new")])),
        ],
    );
    let location = LogLocation {
        kubeconfig: server.config().kubeconfig,
        ..LogLocation::from_str("kube://shop/db-0").unwrap()
    };
    let (writer, reader) = tokio::io::duplex(4096);
    let _task = tokio::spawn(location.follow(None, writer, FollowStatus::default()));
    let mut reader = BufReader::new(reader).lines();
    for expected in ["a", "half", "new"] {
        let line = tokio::time::timeout(DEADLINE, reader.next_line()).await.unwrap();
        assert_eq!(line.unwrap().unwrap().split_once(" F ").unwrap().1, expected);
    }
}

#[tokio::test]
async fn a_selector_finds_each_pod_once_from_zero_and_through_a_rollout() {
    let server = Server::start();
    let list = |items: &[Value]| ok(&json!({"metadata": {"resourceVersion": "1"}, "items": items}));
    let event = |kind: &str, object: Value| format!("{}\n", json!({"type": kind, "object": object}));
    let events = event("ADDED", named_pod("a", "1")) + &event("MODIFIED", named_pod("a", "1"));
    server.route("watch=true", [Response::Broken(events), Response::Open(String::new())]);
    let relisted = [named_pod("a", "1"), named_pod("b", "2")];
    server.route("labelSelector=app%3Dweb", [list(&[]), list(&relisted)]);
    let text = "kube://shop/*?selector=app=web";
    let mut selector: LogSelector = text.parse().unwrap();
    assert_eq!(selector.to_string(), text);
    selector.kubeconfig = server.config().kubeconfig;
    let status = FollowStatus::default();
    let mut logs = selector.watch(None, status.clone()).await.unwrap();
    logs.changed().await;
    assert_eq!(status.get().to_string(), "waiting: no pods match");
    let mut found = Vec::new();
    while found.len() < 2 {
        tokio::time::timeout(DEADLINE, logs.changed()).await.unwrap();
        found.extend(std::iter::from_fn(|| logs.take()).map(|log| log.label()));
    }
    assert_eq!(found, ["a", "b"]);
    assert_eq!(status.get().to_string(), "following");
}
