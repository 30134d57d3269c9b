//! Changes, drains, usage and Helm releases, with responses that a real server rarely gives.

use base64::{Engine, engine::general_purpose::STANDARD};
use qd_kube::{Change, Command, Error, EvictionState, Operation, Reply, RowHealth, Table, UsageState, fetch_table};
use serde_json::{Value, json};

use crate::{
    engine::{now, run, start, table, target, until},
    server::{Response, Server, ok, status},
};

pub(crate) fn list(items: &[Value]) -> Response {
    ok(&json!({"metadata": {}, "items": items}))
}

/// Serves the discovery of nodes, Secrets, Deployments and metrics.
fn add_discovery(server: &Server) {
    let entry =
        |name: &str, kind: &str| json!({"name": name, "kind": kind, "namespaced": name != "nodes", "verbs": ["list"]});
    let group = |name: &str, entry: Value| {
        let version = json!({"version": "v1", "resources": [entry]});
        json!({"metadata": {"name": name}, "versions": [version]})
    };
    let groups = [
        group("apps", entry("deployments", "Deployment")),
        group("metrics.k8s.io", entry("pods", "PodMetrics")),
    ];
    server.route(
        "/api/v1 ",
        [ok(
            &json!({"resources": [entry("nodes", "Node"), entry("secrets", "Secret")]}),
        )],
    );
    server.route("/apis ", [ok(&json!({"items": groups}))]);
}

fn cells(table: &Table, row: usize) -> Vec<String> {
    (0..table.columns.len())
        .map(|column| table.rows[row].text(column, now()))
        .collect()
}

#[tokio::test]
async fn a_read_only_engine_plans_but_never_writes() {
    let server = Server::start();
    add_discovery(&server);
    server.route("/api/v1/nodes?limit", [table(&["Name"], &[&["a"]])]);
    server.route("/nodes/a ", [ok(&json!({"metadata": {"uid": "uid-a"}}))]);
    let (_supervisor, engine) = start(&server, "nodes", true);
    let table = until(&engine, |snapshot| snapshot.table.clone()).await;
    let Ok(Reply::ChangePlan(plan)) = run(&engine, &table, Operation::Plan(Change::Cordon)).await else {
        panic!("no plan")
    };
    assert_eq!(plan.summary, "Cordon node/a");
    for operation in [Operation::Apply(plan), Operation::Drain(Vec::new())] {
        assert_eq!(run(&engine, &table, operation).await.unwrap_err(), Error::ReadOnly);
    }
    assert!(server.requests("PATCH").is_empty());
}

#[tokio::test]
async fn a_paused_deployment_can_only_be_scaled_and_its_autoscaler_is_named() {
    let server = Server::start();
    add_discovery(&server);
    server.route("/deployments?limit", [table(&["Name"], &[&["web"]])]);
    let deployment = json!({"metadata": {"uid": "uid-web"}, "spec": {"paused": true, "replicas": 2}});
    server.route("/deployments/web", [ok(&deployment)]);
    let autoscaler = |name: &str, kind: &str| {
        let spec = json!({"scaleTargetRef": {"kind": kind, "name": "web"}});
        json!({"metadata": {"name": name}, "spec": spec})
    };
    server.route(
        "/horizontalpodautoscalers",
        [list(&[
            autoscaler("other", "StatefulSet"),
            autoscaler("own", "Deployment"),
        ])],
    );
    let (_supervisor, engine) = start(&server, "deployments", false);
    let table = until(&engine, |snapshot| snapshot.table.clone()).await;
    for (change, expected) in [
        (Change::Restart, "is paused"),
        (Change::Undo(None), "is paused"),
        (Change::Scale(2), "is already scaled to 2 replicas"),
        (Change::Cordon, "does not support this change"),
    ] {
        let error = run(&engine, &table, Operation::Plan(change))
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{error}");
    }
    let Ok(Reply::ChangePlan(plan)) = run(&engine, &table, Operation::Plan(Change::Scale(1))).await else {
        panic!("no plan")
    };
    assert_eq!(plan.notes, ["horizontalpodautoscaler/own may change it back."]);
    run(&engine, &table, Operation::Apply(plan)).await.unwrap();
    let request = server
        .requests("PATCH /apis/apps/v1/namespaces/shop/deployments/web/scale ")
        .remove(0);
    let body: Value = serde_json::from_str(request.lines().last().unwrap()).unwrap();
    assert_eq!(body, json!({"metadata": {"uid": "uid-web"}, "spec": {"replicas": 1}}));
}

#[tokio::test]
async fn a_drain_follows_kubectl_for_finished_orphaned_and_replaced_pods() {
    let server = Server::start();
    add_discovery(&server);
    server.route("/api/v1/nodes?limit", [table(&["Name"], &[&["a"]])]);
    server.route("/nodes/a ", [ok(&json!({"metadata": {"uid": "uid-a"}}))]);
    let pod = |name: &str, kind: &str, phase: &str| {
        let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "gone", "controller": !kind.is_empty()});
        let metadata = json!({"name": name, "namespace": "shop", "uid": name, "ownerReferences": [owner]});
        let volumes = Vec::from_iter((name == "done").then(|| json!({"emptyDir": {}})));
        json!({"metadata": metadata, "spec": {"volumes": volumes}, "status": {"phase": phase}})
    };
    let pods = [
        pod("done", "", "Succeeded"),
        pod("orphan", "DaemonSet", "Running"),
        pod("replaced", "StatefulSet", "Running"),
        pod("denied", "ReplicaSet", "Running"),
    ];
    server.route("/api/v1/pods?", [list(&pods)]);
    server.route("/replaced/eviction", [status(409, "Precondition failed: UID")]);
    server.route("/pods/replaced ", [ok(&json!({"metadata": {"uid": "later"}}))]);
    server.route("/denied/eviction", [status(403, "no evictions")]);
    server.route("/pods/denied ", [ok(&pods[3])]);
    server.route("/eviction", [ok(&json!({}))]);
    let (_supervisor, engine) = start(&server, "nodes", false);
    let table = until(&engine, |snapshot| snapshot.table.clone()).await;
    let Ok(Reply::DrainPlan(plan)) = run(&engine, &table, Operation::PlanDrain).await else {
        panic!("no plan")
    };
    assert_eq!(
        Vec::from_iter(plan.iter().map(|pod| pod.is_lossy())),
        [false, true, false, false]
    );
    let error = run(&engine, &table, Operation::Drain(Vec::new()))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("loss of pod shop/orphan") && server.requests("POST").is_empty(),
        "{error}"
    );

    let Ok(Reply::Drain(drain)) = run(&engine, &table, Operation::Drain(plan)).await else {
        panic!("no drain")
    };
    until(&engine, |_| (!drain.is_running()).then_some(())).await;
    let states = Vec::from_iter(drain.pods().into_iter().map(|pod| pod.state));
    assert_eq!(states[..3], [const { EvictionState::Gone }; 3]);
    assert_eq!(
        states[3],
        EvictionState::Failed("forbidden (403): no evictions".to_owned())
    );
    assert_eq!(server.requests(r#""preconditions":{"uid":"replaced"}"#).len(), 1);
}

#[tokio::test]
async fn requests_are_read_once_and_failed_metrics_are_blank() {
    let server = Server::start();
    add_discovery(&server);
    let metadata = json!({"name": "web", "namespace": "shop", "uid": "uid-web"});
    let usage =
        |cpu: &str| list(&[json!({"metadata": metadata, "containers": [{"usage": {"cpu": cpu, "memory": "1Mi"}}]})]);
    server.route(
        "/apis/metrics.k8s.io/v1/namespaces/shop/pods",
        [usage("100m"), usage("300m"), status(403, "no metrics")],
    );
    let pod = json!({"metadata": metadata, "spec": {"containers": [{"resources": {"requests": {"cpu": "200m"}}}]}});
    server.route(
        "/pods?limit",
        [
            table(&["Name"], &[&["web"]]),
            list(&[pod]),
            table(&["Name"], &[&["web"]]),
        ],
    );
    let (_supervisor, engine) = start(&server, "pods", false);
    for expected in ["web 100m 1Mi 50% - - -", "web 300m 1Mi 150% - - -", "web - - - - - -"] {
        let is_shown = |table: &Table| cells(table, 0).join(" ") == expected;
        let table = until(&engine, |snapshot| {
            snapshot.table.clone().filter(|table| is_shown(table))
        })
        .await;
        assert_eq!(
            matches!(table.usage_state(), UsageState::Failed(_)),
            expected.starts_with("web -")
        );
        assert_eq!(table.max_len(3), cells(&table, 0)[3].len());
        // Reconnecting takes the next sample at once, and keeps the table.
        engine.ask(Command::Reconnect).await.unwrap().unwrap();
    }
    let lists = server.requests("GET /api/v1/namespaces/shop/pods?limit");
    assert_eq!(lists.iter().filter(|request| !request.contains("as=Table")).count(), 1);
}

#[tokio::test]
async fn revealed_values_are_decoded_and_stay_out_of_debug_output() {
    let server = Server::start();
    add_discovery(&server);
    server.route("/secrets?limit", [table(&["Name"], &[&["db"]])]);
    server.route(
        "/secrets/db ",
        [ok(
            &json!({"metadata": {"uid": "uid-db"}, "data": {"password": "aHVudGVyMg=="}}),
        )],
    );
    let (_supervisor, engine) = start(&server, "secrets", true);
    let table = until(&engine, |snapshot| snapshot.table.clone()).await;
    let Ok(Reply::Secret(entries)) = run(&engine, &table, Operation::RevealSecret).await else {
        panic!("no values")
    };
    assert_eq!(entries[0].value, b"hunter2");
    assert_eq!(format!("{entries:?}"), r#"[SecretEntry { key: "password", .. }]"#);
}

#[tokio::test]
async fn the_highest_revision_of_a_release_is_listed_even_if_it_is_invalid() {
    let server = Server::start();
    let row = |name: &str, release: &str| {
        let metadata = json!({"name": format!("sh.helm.release.v1.{name}"), "namespace": "shop"});
        json!({"object": {"metadata": metadata, "data": {"release": STANDARD.encode(STANDARD.encode(release))}}})
    };
    let rows = [
        row("a.v2.v10", r#"{"info": {"status": "pending-upgrade"}}"#),
        row("a.v2.v9", r#"{"info": {"status": "deployed"}}"#),
        row("b.v1", r#"{"info": {"status": "deployed"}}"#),
        row("b.v2", "{"),
    ];
    server.route(
        "/namespaces/shop/secrets?",
        [ok(&json!({"metadata": {}, "rows": rows}))],
    );
    let table = fetch_table(&server.client().await, &target("helm")).await.unwrap();
    let listed = Vec::from_iter((0..table.rows.len()).map(|row| cells(&table, row)[..3].join(" ")));
    assert_eq!(listed, ["a.v2 10 pending-upgrade", "b 2 unknown"]);
    assert_eq!(table.count(RowHealth::Warning), 2);
}
