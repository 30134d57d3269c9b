//! Crashing pods, odd rows and odd kubeconfigs.

use std::sync::Arc;

use qd_core::{EngineHandle, Filter, Policy, RealClock, SourceId, Supervisor, TimeContext, Timestamp};
use qd_kube::{KubeConfig, KubeEngine, RowHealth, Target, fetch_table};
use qd_kube_client::{Client, ClientConfig};
use serde_json::{Value, json};

use crate::server::{DEADLINE, Server, ok};

fn serve_pods(server: &Server, rows: &[Value]) {
    let columns = ["Name", "Ready", "Status", "Restarts"].map(|name| json!({"name": name, "type": "string"}));
    let table = json!({"metadata": {"resourceVersion": "1"}, "columnDefinitions": columns, "rows": rows});
    server.route("/pods?limit", [ok(&table)]);
}

fn pod(name: &str, status: &str, restarts: &str) -> Value {
    json!({"cells": [name, "1/1", status, restarts], "object": {"metadata": {"name": name, "namespace": null}}})
}

#[tokio::test]
async fn a_pod_between_crashes_is_failing_and_odd_rows_hide_none() {
    let server = Server::start();
    let rows = [
        pod("a", "Running", "14 (8s ago)"),
        pod("b", "Running", "14 (3h ago)"),
        pod("c", "Running", "1 (2s ago)"),
        pod("d", "Completed", "3 (8s ago)"),
        json!({"cells": ["e", "1/1", "Running", 0], "object": null}),
        json!({"cells": null, "object": {"metadata": {"name": "f"}}}),
    ];
    serve_pods(&server, &rows);
    let table = fetch_table(&server.client().await, &Target::default()).await.unwrap();
    let found = Vec::from_iter(
        table
            .rows
            .iter()
            .map(|row| format!("{}:{}", row.name(), row.health.as_str())),
    );
    assert_eq!(found.join(" "), "a:failing b:ok c:warning d:finished e:ok f:failing");
}

#[tokio::test]
async fn a_pod_that_stops_crashing_recovers_without_an_event() {
    let server = Server::start();
    serve_pods(&server, &[pod("a", "Running", "2 (118s ago)")]);
    let supervisor = Supervisor::new(tokio::runtime::Handle::current(), Arc::new(RealClock::new()));
    let config = KubeConfig {
        client: server.config(),
        ..KubeConfig::default()
    };
    let engine: EngineHandle<KubeEngine> = supervisor
        .start(SourceId::new("kube"), config, Policy::default())
        .unwrap();
    let recovered = async {
        while engine
            .snapshot()
            .table
            .as_ref()
            .is_none_or(|table| table.count(RowHealth::Ok) == 0)
        {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, recovered).await.unwrap();
    assert_eq!(engine.snapshot().table.as_ref().unwrap().count(RowHealth::Failing), 0);
}

/// Returns the names that a filter selects, or its first error.
fn select(table: &qd_kube::Table, text: &str) -> Result<String, String> {
    let filter = Filter::checked(text, &table.schema(), &TimeContext::utc(Timestamp(0)));
    let mut rows = table.rows.clone();
    table.select(
        &mut rows,
        &filter.map_err(|errors| errors[0].to_string())?,
        Timestamp(0),
    );
    Ok(Vec::from_iter(rows.iter().map(|row| row.name())).join(" "))
}

#[tokio::test]
async fn a_filter_selects_what_was_meant_or_lists_the_choices() {
    let server = Server::start();
    serve_pods(&server, &[pod("a", "CrashLoopBackOff", "0"), pod("b", "Running", "0")]);
    let table = fetch_table(&server.client().await, &Target::default()).await.unwrap();
    for (text, expected) in [
        ("health=failing", "a"),
        ("status=CrashLoopBackOff", "a"),
        ("status!=Running", "a"),
        ("status:Evicted", ""),
    ] {
        assert_eq!(select(&table, text).as_deref(), Ok(expected), "{text}");
    }
    for (text, choice) in [
        ("health:failed", "failing"),
        ("status:CrashLoop", "CrashLoopBackOff"),
        ("phase=Running", "status"),
    ] {
        assert!(select(&table, text).unwrap_err().contains(choice), "{text}");
    }
}

#[tokio::test]
async fn filters_see_all_lines_and_both_meanings_of_health() {
    let server = Server::start();
    let columns = ["Name", "Status", "Health", "Message"].map(|name| json!({"name": name, "type": "string"}));
    let rows =
        [["a", "Error", "red", "first\nsecond"], ["b", "Running", "green", ""]].map(|cells| json!({"cells": cells}));
    server.route(
        "/pods?limit",
        [ok(&json!({"metadata": {}, "columnDefinitions": columns, "rows": rows}))],
    );
    let table = fetch_table(&server.client().await, &Target::default()).await.unwrap();
    for (text, expected) in [("health:failing", "a"), ("health:green", "b"), ("message:second", "a")] {
        assert_eq!(select(&table, text).as_deref(), Ok(expected), "{text}");
    }
}

#[tokio::test]
async fn kubeconfigs_that_kubectl_accepts_are_accepted() {
    let server = Server::start();
    server.route("/x", [ok(&json!(1))]);
    let base = format!(
        "current-context: a\nclusters:\n- name: c\n  cluster:\n    server: {}\n#cluster\n#clusters\n\
         users:\n- name: u\n  user:\n    token: right\n#user\n#users\n\
         contexts:\n- name: a\n  context: {{cluster: c, user: u}}\n#contexts\n#end\n",
        server.url
    );
    let variants = [
        (
            "#contexts\n",
            "- name: b\n  context: {namespace: x}\n- name: c\n- context: {cluster: null}\n-\n",
        ),
        (
            "#users\n",
            "- name: v\n  user: {auth-provider: {config: null}, exec: {args: [null], interactiveMode: ''}}\n",
        ),
        (
            "#clusters\n",
            "- name: d\n  cluster: {extensions: [{name: x}], certificate-authority-data: '!'}\n",
        ),
        (
            "#cluster\n",
            "    insecure-skip-tls-verify: yes\n    proxy-url: ''\n    extensions:\n    - name: x\n",
        ),
        (
            "#user\n",
            "    exec: {command: absent, env: [{name: A, value: null}], provideClusterInfo: null}\n",
        ),
        ("    token: right\n", "    token: old\n    token: right\n"),
        ("    token: right\n", "    <<: {token: !secret right}\n"),
        (
            "#end\n",
            "preferences: {}\npreferences: {colors: on}\nextensions: [{}]\n1: 2\n",
        ),
        ("#end\n", "---\n: [\n"),
    ];
    let mut files = Vec::from_iter(variants.map(|(old, new)| base.replace(old, new).into_bytes()));
    files.push(
        format!("\u{feff}{base}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect(),
    );
    let path = server.directory.path().join("config");
    let config = ClientConfig {
        kubeconfig: Some(path.clone()),
        ..ClientConfig::default()
    };
    for (index, content) in files.iter().enumerate() {
        std::fs::write(&path, content).unwrap();
        let response = async { Client::connect(&config).await?.get("/x").await }.await;
        assert_eq!(response, Ok(json!(1)), "variant {index}");
        assert_eq!(server.requests("Bearer right").len(), index + 1);
    }

    std::fs::write(&path, base.replace("#user\n", "    as-groups: hunter2\n")).unwrap();
    let error = Client::connect(&config).await.unwrap_err().to_string();
    assert!(
        error.contains("invalid `as-groups` in") && !error.contains("hunter2"),
        "{error}"
    );
}

#[tokio::test]
async fn a_version_1_client_certificate_is_accepted() {
    // Self-signed with the Ed25519 key whose seed is zero.
    const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIHUMIGHAhR2dTuCsbTz6JZ1OnDg4RrREqDnIDAFBgMrZXAwDDEKMAgGA1UEAwwB
YTAgFw0yNjEyMjgwMzQ5NDFaGA8yMTI2MTIwNDAzNDk0MVowDDEKMAgGA1UEAwwB
YTAqMAUGAytlcAMhADtqJ7zOtqQtYqOo0CpvDXNlMhV3HeJDpjrASKGLWdopMAUG
AytlcANBAHThd+rKXZCKOHCc6BaSWsfQX1VB4nd9+ojS1rf145Os/G3NGNgQ5nYH
jQ4DD7ifZ+E4vDVk41YARfu/Utc56gk=
-----END CERTIFICATE-----";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----
MC4CAQAwBQYDK2VwBCIEIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA
-----END PRIVATE KEY-----";
    let server = Server::start();
    server.route("/x", [ok(&json!(1))]);
    let dir = server.directory.path();
    let kubeconfig = json!({
        "current-context": "a", "contexts": [{"name": "a", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": server.url, "insecure-skip-tls-verify": true}}],
        "users": [{"name": "u", "user": {"client-certificate": "crt", "client-key": "key"}}],
    });
    for (name, text) in [("crt", CERTIFICATE), ("key", KEY), ("v1", &kubeconfig.to_string())] {
        std::fs::write(dir.join(name), format!("{text}\n")).unwrap();
    }
    let config = ClientConfig {
        kubeconfig: Some(dir.join("v1")),
        ..ClientConfig::default()
    };
    let client = Client::connect(&config).await.unwrap();
    assert_eq!(client.get("/x").await, Ok(json!(1)));
}
