//! Tables, discovery, operations and event records.

use std::{sync::Arc, time::Duration};

use qd_core::{Clock, EngineHandle, Filter, Handle, Overflow, Policy, RealClock, Supervisor, TimeContext, Timestamp};
use qd_kube::{
    Command, Error, KubeConfig, KubeEngine, LogMode, Operation, Reply, RowHealth, Snapshot, Table, Target, Tool,
    fetch_table, format_age,
};
use serde_json::{Value, json};

use crate::server::{DEADLINE, Response, Server, ok, status};

pub(crate) fn now() -> Timestamp {
    RealClock::new().now().wall
}

/// Returns a table whose rows have the UID `uid-NAME`.
pub(crate) fn table(columns: &[&str], rows: &[&[&str]]) -> Response {
    let row = |cells: &&[&str]| {
        let metadata = json!({"name": cells[0], "namespace": "shop", "uid": format!("uid-{}", cells[0])});
        json!({"cells": cells, "object": {"metadata": metadata}})
    };
    ok(&json!({
        "metadata": {"resourceVersion": "1"},
        "columnDefinitions": Vec::from_iter(columns.iter().map(|name| json!({"name": name, "type": "string"}))),
        "rows": Vec::from_iter(rows.iter().map(row)),
    }))
}

/// Serves the discovery format of servers before 1.30, with one failing group.
fn add_discovery(server: &Server) {
    let resources = |name: &str, kind: &str, short: &str| {
        let entry = |name: &str| json!({"name": name, "kind": kind, "namespaced": true, "verbs": ["list"], "shortNames": [short]});
        ok(&json!({"resources": [entry(&format!("{name}/status")), entry(name)]}))
    };
    let group = |name: &str| json!({"name": name, "versions": [{"version": "v1"}]});
    server.route("/api/v1 ", [resources("secrets", "Secret", "sec")]);
    server.route(
        "/apis ",
        [ok(&json!({"groups": [group("metrics.k8s.io"), group("apps")]}))],
    );
    server.route("/apis/metrics.k8s.io/v1 ", [status(503, "unavailable")]);
    server.route("/apis/apps/v1 ", [resources("deployments", "Deployment", "deploy")]);
}

pub(crate) fn target(resource: &str) -> Target {
    Target {
        resource: resource.to_owned(),
        ..Target::default()
    }
}

pub(crate) fn start(server: &Server, resource: &str, read_only: bool) -> (Supervisor, EngineHandle<KubeEngine>) {
    let supervisor = Supervisor::new(tokio::runtime::Handle::current(), Arc::new(RealClock::new()));
    let config = KubeConfig {
        client: server.config(),
        target: target(resource),
        read_only,
    };
    let engine = supervisor
        .start::<KubeEngine>(qd_core::SourceId::new("kube"), config, Policy::default())
        .unwrap();
    (supervisor, engine)
}

pub(crate) async fn until<T>(engine: &EngineHandle<KubeEngine>, condition: impl Fn(&Snapshot) -> Option<T>) -> T {
    let deadline = tokio::time::Instant::now() + DEADLINE;
    loop {
        if let Some(value) = condition(&engine.snapshot()) {
            return value;
        }
        assert!(
            tokio::time::Instant::now() < deadline,
            "timed out: {:?}",
            engine.snapshot()
        );
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

pub(crate) async fn run(
    engine: &EngineHandle<KubeEngine>,
    table: &Table,
    operation: Operation,
) -> Result<Reply, Error> {
    engine
        .ask(Command::Run(table.object(&table.rows[0]), operation))
        .await
        .unwrap()
}

#[test]
fn ages_match_kubectl() {
    let (minute, hour, day) = (60, 3600, 86400);
    for (seconds, expected) in [
        (0, "0s"),
        (119, "119s"),
        (120, "2m"),
        (599, "9m59s"),
        (601, "10m"),
        (179 * minute, "179m"),
        (3 * hour, "3h"),
        (8 * hour - 1, "7h59m"),
        (48 * hour - 1, "47h"),
        (49 * hour, "2d1h"),
        (8 * day + hour, "8d"),
        (729 * day, "729d"),
        (731 * day, "2y1d"),
        (3000 * day, "8y"),
    ] {
        assert_eq!(format_age(Duration::from_secs(seconds)), expected);
    }
}

#[tokio::test]
async fn cells_tick_and_are_filtered_by_their_meaning() {
    let server = Server::start();
    let rows: &[&[&str]] = &[
        &["a", "1/1", "Running", "9 (50m ago)", "2d"],
        &["b", "0/1", "CrashLoopBackOff", "10 (5s ago)", "100m"],
        &["c", "0/2", "Init:1/2", "0", "30s"],
        &["d", "0/1", "Completed", "0", "<unknown>"],
        &["e", "1/2", "Running", "0", "12h"],
        &["f", "0/1", "Init:Error", "0", "3y"],
    ];
    server.route(
        "/namespaces/shop/pods?",
        [table(&["Name", "Ready", "Status", "Restarts", "Age"], rows)],
    );
    let table = fetch_table(&server.client().await, &Target::default()).await.unwrap();
    let later = now().after(Duration::from_secs(3600));
    assert_eq!(
        [3, 4].map(|column| table.rows[1].text(column, later)),
        ["10 (60m ago)", "160m"]
    );
    assert_eq!(table.rows[3].text(4, later), "<unknown>");
    for (filter, expected) in [
        ("restarts:>0 sort:-restarts", "ba"),
        ("age:<1d sort:age", "cbe"),
        ("ready:<1 -ready:0", "e"),
        ("health:failing", "bf"),
        ("health:warning", "ce"),
        ("crash OR completed", "bd"),
    ] {
        let mut rows = table.rows.clone();
        table.select(
            &mut rows,
            &Filter::new(filter, &table.schema(), &TimeContext::utc(now())).unwrap(),
            now(),
        );
        assert_eq!(
            String::from_iter(rows.iter().map(|row| row.name())),
            expected,
            "{filter}"
        );
    }
}

#[tokio::test]
async fn counts_and_widths_follow_changes() {
    let server = Server::start();
    let event = |kind: &str, name: &str, status: &str| {
        let row = json!({"cells": [name, status], "object": {"metadata": {"name": name, "namespace": "shop"}}});
        format!("{}\n", json!({"type": kind, "object": {"metadata": {}, "rows": [row]}}))
    };
    let changes = [
        event("MODIFIED", "a", "Running"),
        event("DELETED", "longest", "Pending"),
        event("DELETED", "unknown", "Error"),
        event("ADDED", "cc", "Error"),
    ];
    server.route("/pods?watch", [Response::Open(changes.concat())]);
    let rows: &[&[&str]] = &[&["a", "CrashLoopBackOff"], &["b", "Error"], &["longest", "Pending"]];
    server.route("/pods?limit", [table(&["Name", "Status"], rows)]);
    let (_supervisor, engine) = start(&server, "pods", false);
    let table = until(&engine, |snapshot| {
        snapshot.table.clone().filter(|table| table.position("shop/cc").is_ok())
    })
    .await;
    let counts = [RowHealth::Ok, RowHealth::Warning, RowHealth::Failing].map(|health| table.count(health));
    assert_eq!(
        (counts, [0, 1].map(|column| table.max_len(column))),
        ([1, 0, 2], [2, 7])
    );
}

#[tokio::test]
async fn a_failing_api_group_does_not_break_discovery() {
    let server = Server::start();
    add_discovery(&server);
    server.route(
        "/apis/apps/v1/namespaces/shop/deployments?",
        [table(&["Name"], &[&["web"]])],
    );
    let client = server.client().await;
    for name in ["deploy", "Deployment", "deployments.apps", "deployments.v1.apps"] {
        assert_eq!(fetch_table(&client, &target(name)).await.unwrap().rows[0].name(), "web");
    }
    let error = fetch_table(&client, &target("deploy.batch"))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.ends_with("not found on the server; these APIs are unavailable: metrics.k8s.io/v1"),
        "{error}"
    );
}

#[tokio::test]
async fn a_read_only_engine_refuses_changes_and_masks_secrets() {
    let server = Server::start();
    add_discovery(&server);
    server.route("/secrets?limit", [table(&["Name"], &[&["db"]])]);
    let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": "hunter2"});
    let secret =
        json!({"metadata": {"uid": "uid-db", "annotations": annotations}, "data": {"password": "aHVudGVyMg=="}});
    server.route("/secrets/db ", [ok(&secret)]);
    let (_supervisor, engine) = start(&server, "secret", true);
    let table = until(&engine, |snapshot| snapshot.table.clone()).await;
    let tools = [
        Tool::Edit,
        Tool::Shell(None),
        Tool::Debug("x".to_owned()),
        Tool::PortForward(Vec::new()),
    ];
    for operation in tools.map(Operation::Kubectl).into_iter().chain([Operation::Delete]) {
        assert_eq!(run(&engine, &table, operation).await.unwrap_err(), Error::ReadOnly);
    }
    assert!(server.requests("/secrets/db").is_empty());
    let Ok(Reply::Description(description)) = run(&engine, &table, Operation::Describe).await else {
        panic!("no description")
    };
    let all = format!("{description:?}");
    assert!(
        all.contains("password: <masked>") && !all.contains("hunter2") && !all.contains("aHVudGVyMg"),
        "{all}"
    );
}

#[tokio::test]
async fn deletion_names_the_uid_and_never_crosses_contexts() {
    let server = Server::start();
    server.route("/pods?limit", [table(&["Name"], &[&["web"]])]);
    server.route(
        "DELETE /api/v1/namespaces/shop/pods/web ",
        [status(409, "Precondition failed: UID in precondition")],
    );
    let (_supervisor, engine) = start(&server, "pods", false);
    let table = until(&engine, |snapshot| snapshot.table.clone()).await;
    assert!(
        run(&engine, &table, Operation::Delete)
            .await
            .unwrap_err()
            .to_string()
            .contains("was replaced")
    );
    assert_eq!(server.requests(r#""preconditions":{"uid":"uid-web"}"#).len(), 1);

    engine
        .ask(Command::UseContext("prod".to_owned()))
        .await
        .unwrap()
        .unwrap();
    let error = run(&engine, &table, Operation::Delete).await.unwrap_err().to_string();
    assert_eq!(
        (&*error, server.requests("DELETE").len()),
        ("refused: pod/web belongs to context dev", 1)
    );
}

#[tokio::test]
async fn a_workload_leads_to_its_pods_and_their_logs() {
    let server = Server::start();
    add_discovery(&server);
    server.route("/deployments?limit", [table(&["Name"], &[&["web"]])]);
    let expressions =
        json!([{"key": "tier", "operator": "NotIn", "values": ["a", "b"]}, {"key": "old", "operator": "DoesNotExist"}]);
    let selector = json!({"matchLabels": {"app": "web"}, "matchExpressions": expressions});
    server.route(
        "/deployments/web ",
        [ok(
            &json!({"metadata": {"uid": "uid-web"}, "spec": {"selector": selector}}),
        )],
    );
    let pod = |name: &str, status: Value| {
        let spec = json!({"initContainers": [{"name": "setup"}], "containers": [{"name": "app"}]});
        json!({"metadata": {"name": name, "namespace": "shop"}, "spec": spec, "status": status})
    };
    let crashed = pod(
        "a",
        json!({"containerStatuses": [{"name": "app", "lastState": {"terminated": {}}}]}),
    );
    let starting = pod(
        "b",
        json!({"initContainerStatuses": [{"name": "setup", "ready": false}]}),
    );
    server.route(
        "/pods?limit=500&labelSelector=app",
        [ok(&json!({"metadata": {}, "items": [crashed, starting]}))],
    );
    let (_supervisor, engine) = start(&server, "deploy", true);
    let table = until(&engine, |snapshot| snapshot.table.clone()).await;
    let Ok(Reply::Target(pods)) = run(&engine, &table, Operation::FindPods).await else {
        panic!("no target")
    };
    assert_eq!(pods.selector, "app=web,tier notin (a,b),!old");
    for (mode, expected) in [
        (LogMode::Current, "a b/setup b"),
        (LogMode::Previous, "a/app (previous)"),
        (LogMode::AllContainers, "a/setup a/app b/setup b/app"),
    ] {
        let Ok(Reply::Logs(logs)) = run(&engine, &table, Operation::FindLogs(mode, Vec::new())).await else {
            panic!("no logs")
        };
        assert_eq!(Vec::from_iter(logs.iter().map(|log| log.label())).join(" "), expected);
        assert!(
            logs.iter()
                .all(|log| log.context.as_deref() == Some("dev") && log.kubeconfig.is_some())
        );
    }
}

#[tokio::test]
async fn events_become_records_once_and_rows_are_stale_during_an_outage() {
    let server = Server::start();
    let event = |uid: &str, count: u32| {
        let metadata = json!({"uid": uid, "resourceVersion": format!("{count}")});
        json!({"metadata": metadata, "reason": uid, "count": count, "message": "m", "involvedObject": {"kind": "Pod", "name": "web"}})
    };
    let list = |items: &[Value]| ok(&json!({"metadata": {"resourceVersion": "1"}, "items": items}));
    let added = |event: Value| format!("{}\n", json!({"type": "ADDED", "object": event}));
    let relisted = [
        event("Old", 1),
        event("Live", 1),
        event("Repeated", 2),
        event("Missed", 1),
    ];
    server.route(
        "/events?limit",
        [list(&[event("Old", 1), event("Repeated", 1)]), list(&relisted)],
    );
    server.route(
        "/events?watch",
        [
            Response::Broken(added(event("Live", 1))),
            Response::Open(added(event("End", 1))),
        ],
    );
    server.route("/pods?limit", [table(&["Name"], &[&["web"]]), status(503, "down")]);
    server.route("/pods?watch", [Response::Broken(String::new())]);
    let (_supervisor, engine) = start(&server, "pods", false);
    let mut records = engine.subscribe(16, Overflow::DropOldest);
    for reason in ["Live", "Repeated", "Missed", "End"] {
        let record = tokio::time::timeout(DEADLINE, records.recv()).await.unwrap().unwrap();
        assert_eq!(record.body(), format!("pod/web: {reason}: m"));
    }
    let stale = until(&engine, |snapshot| snapshot.outage.as_ref().and(snapshot.table.clone())).await;
    assert_eq!(stale.rows[0].name(), "web");
}
