//! The source against a mock API server.

#![allow(clippy::unwrap_used, reason = "test helpers")]

mod support;

use qd_pipeline_model::Delivery;
use serde_json::{Value, json};

use crate::kubernetes::support::{Node, wait_for};

const TIME: &str = "2026-01-02T03:04:05.123456789Z";
const WEB: &str = "shop_web_u-web/app/0.log";

fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": "shop", "uid": format!("u-{name}")}})
}

/// Returns CRI lines from the parts after their timestamps.
fn cri(lines: &[&str]) -> String {
    lines.iter().map(|line| format!("{TIME} {line}\n")).collect()
}

fn docker(log: &str) -> String {
    format!(
        "{}\n",
        json!({"log": log, "stream": "stderr", "time": TIME, "attrs": {"tag": "x"}})
    )
}

#[test]
fn events_have_vectors_fields() {
    let node = Node::new(&[json!({
        "metadata": {
            "name": "web", "namespace": "shop", "uid": "u-web", "labels": {"app.kubernetes.io/name": "web"},
            "annotations": {"note": "x"}, "ownerReferences": [{"kind": "ReplicaSet", "name": "web-1"}],
        },
        "spec": {"nodeName": "n1", "containers": [{"name": "side", "image": "other"}, {"name": "app", "image": "web:1"}]},
        "status": {
            "podIP": "10.0.0.2", "podIPs": [{"ip": "10.0.0.2"}, {"ip": "fd00::2"}],
            "containerStatuses": [{"name": "app", "containerID": "containerd://c1", "imageID": "web@sha256:1"}],
        },
    })]);
    node.append(WEB, "2026-01-02T05:04:05.123456789+02:00 stdout F two  spaces \n");
    let expected = json!({
        "file": node.path(WEB), "message": "two  spaces ", "source_type": "kubernetes_logs", "stream": "stdout", "timestamp": TIME,
        "kubernetes": {
            "container_id": "containerd://c1", "container_image": "web:1", "container_image_id": "web@sha256:1",
            "container_name": "app", "namespace_labels": {"team": "a"}, "node_labels": {"kubernetes.io/os": "linux"},
            "pod_annotations": {"note": "x"}, "pod_ip": "10.0.0.2", "pod_ips": ["10.0.0.2", "fd00::2"],
            "pod_labels": {"app.kubernetes.io/name": "web"}, "pod_name": "web", "pod_namespace": "shop",
            "pod_node_name": "n1", "pod_owner": "ReplicaSet/web-1", "pod_uid": "u-web",
        },
    });
    let source = node.start(&json!({})).unwrap();
    assert_eq!(source.events(1), [expected]);
    source.finish(1);
}

#[test]
fn fields_can_be_moved_and_removed() {
    let node = Node::new(&[pod("web")]);
    node.api.lock().forbidden = vec!["namespaces"];
    node.append(WEB, &cri(&["stdout F a"]));
    let options = json!({
        "annotation_fields": {"pod_name": ".pod", "pod_uid": "", "container_name": "c.name"},
        "node_annotation_fields": {"node_labels": ""}, "insert_namespace_fields": false, "ingestion_timestamp_field": "read_at",
    });
    let source = node.start(&options).unwrap();
    let event = source.events(1).remove(0);
    assert_eq!(
        json!([event["pod"], event["c"], event["kubernetes"]]),
        json!(["web", {"name": "app"}, {"pod_namespace": "shop"}])
    );
    assert!(event["read_at"].is_string());
    source.finish(1);
}

#[test]
fn partial_records_are_merged_for_each_stream_and_across_rotation() {
    let node = Node::new(&[pod("web")]);
    node.append(
        WEB,
        &cri(&[
            "stdout P a",
            "stderr P x",
            "stdout P b",
            "stderr F y",
            "stdout F c",
            "stdout F",
            "stdout P d",
        ]),
    );
    let source = node.start(&json!({})).unwrap();
    source.events(3);
    std::fs::rename(node.path(WEB), node.path(&format!("{WEB}.20260102-030405"))).unwrap();
    let long = "z".repeat(16 << 10);
    node.append(
        WEB,
        &[
            "2026-01-02T03:04:06Z stdout F e\n".to_owned(),
            docker(&long),
            docker("!\n"),
            docker("end"),
        ]
        .concat(),
    );
    assert!(source.events(6).iter().all(|event| event.get("_partial").is_none()));
    assert_eq!(source.finish(6), ["xy", "abc", "", "de", &(long + "!"), "end"]);
}

#[test]
fn merging_can_be_limited_or_turned_off() {
    let text = cri(&["stdout P 0123456789", "stdout P 0123456789", "stdout F 0123456789"])
        + "garbage\n"
        + &cri(&["stdout F ok"]);
    for (options, expected, discarded) in [
        (
            json!({"max_merged_line_bytes": 15, "max_merged_line_action": "drop"}),
            &["garbage", "ok"][..],
            1,
        ),
        (
            json!({"max_merged_line_bytes": 15}),
            &["0123..TRUNCATED", "garbage", "ok"],
            0,
        ),
        (
            json!({"auto_partial_merge": false}),
            &["0123456789", "0123456789", "0123456789", "garbage", "ok"],
            0,
        ),
    ] {
        let node = Node::new(&[pod("web")]);
        node.append(WEB, &text);
        let source = node.start(&options).unwrap();
        assert_eq!(
            source.events(expected.len())[0]["_partial"] == true,
            expected.len() == 5
        );
        assert_eq!(source.counter("component_discarded_events_total"), discarded);
        assert_eq!(source.finish(0), expected);
    }
}

#[test]
fn lines_past_the_limit_are_truncated_in_both_formats() {
    let node = Node::new(&[pod("web")]);
    let long = "x".repeat(100);
    let docker = format!(r#"{{"log":"{long}\n","stream":"stdout","time":"2026-01-02T03:04:06Z"}}"#);
    node.append(WEB, &format!("2026-01-02T03:04:05Z stdout F {long}\n{docker}\n"));
    let source = node.start(&json!({"max_line_bytes": 50})).unwrap();
    source.events(2);
    assert_eq!(source.counter("component_truncated_events_total"), 2);
    assert_eq!(source.finish(2), ["x".repeat(20), "x".repeat(42)]);
}

#[test]
fn a_restart_keeps_a_message_whole_and_repeats_only_what_failed() {
    let node = Node::new(&[pod("web")]);
    node.append(WEB, &cri(&["stdout F one", "stdout P tw"]));
    assert_eq!(node.start(&json!({})).unwrap().finish(1), ["one"]);
    let source = node.start(&json!({})).unwrap();
    *source.sink.failure.lock() = Some(Delivery::Errored);
    node.append(WEB, &cri(&["stdout F o"]));
    assert_eq!(source.finish(1), ["two"]);
    // The checkpoint cannot stop between these lines, so the unfinished message is sent at the end.
    node.append(WEB, &cri(&["stdout P cut", "stderr F three"]));
    assert_eq!(node.start(&json!({})).unwrap().finish(2), ["two", "three", "cut"]);
    node.append(WEB, &cri(&["stdout F four"]));
    assert_eq!(node.start(&json!({})).unwrap().finish(1), ["four"]);
}

#[test]
fn files_that_the_kubelet_compressed_during_a_stop_are_read_in_order() {
    let node = Node::new(&[pod("web")]);
    node.append(WEB, &cri(&["stdout F one"]));
    assert_eq!(node.start(&json!({})).unwrap().finish(1), ["one"]);
    for (day, text) in [(1, "two"), (2, "three"), (3, "four")] {
        node.append(WEB, &cri(&[&format!("stdout F {text}")]));
        let rotated = node.path(&format!("{WEB}.2026010{day}-120000"));
        std::fs::rename(node.path(WEB), &rotated).unwrap();
        if day < 3 {
            assert!(
                std::process::Command::new("gzip")
                    .arg(rotated)
                    .status()
                    .unwrap()
                    .success()
            );
        }
    }
    node.append(WEB, &cri(&["stdout F five"]));
    assert_eq!(
        node.start(&json!({})).unwrap().finish(4),
        ["two", "three", "four", "five"]
    );
    node.append(WEB, &cri(&["stdout F six"]));
    assert_eq!(node.start(&json!({})).unwrap().finish(1), ["six"]);
}

#[test]
fn only_selected_files_are_read() {
    let annotated = |name, annotations| {
        let mut pod = pod(name);
        pod["metadata"]["annotations"] = annotations;
        pod
    };
    let node = Node::new(&[
        annotated("web", json!({"vector.dev/exclude-containers": "proxy, side"})),
        annotated("static", json!({"kubernetes.io/config.mirror": "hash"})),
        json!({"metadata": {"name": "web", "namespace": "excluded", "uid": "u"}}),
        pod("late"),
    ]);
    let files = [
        WEB,
        "shop_static_hash/app/0.log",
        "shop_web_u-web/side/0.log",
        "shop_web_u-web/app/0.log.1.tmp",
        "shop_web_other-uid/app/0.log",
        "excluded_web_u/app/0.log",
        "shop_unknown_u/app/0.log",
    ];
    for file in files {
        node.append(file, &cri(&[&format!("stdout F {file}")]));
    }
    let options =
        json!({"extra_label_selector": "a=b", "extra_field_selector": "c=d", "extra_namespace_label_selector": "e"});
    let source = node.start(&options).unwrap();
    source.events(2);
    node.append("shop_late_u-late/app/0.log", &cri(&["stdout F z"]));
    let mut messages = source.finish(3);
    messages.sort();
    assert_eq!(messages, [files[1], WEB, "z"]);
    let requests = node.api.lock().requests.join("\n");
    let requests = [("%2F", "/"), ("%21", "!"), ("%3D", "="), ("%2C", ",")]
        .iter()
        .fold(requests, |text, (a, b)| text.replace(a, b));
    for selectors in [
        "labelSelector=vector.dev/exclude!=true,a=b&fieldSelector=spec.nodeName=n1,c=d",
        "labelSelector=vector.dev/exclude!=true,e",
        "fieldSelector=metadata.name=n1",
    ] {
        assert!(requests.contains(selectors), "{requests}");
    }
}

#[test]
fn pods_are_followed_from_their_creation_until_after_their_deletion() {
    let node = Node::new(&[]);
    node.append(WEB, &cri(&["stdout F first"]));
    let source = node.start(&json!({})).unwrap();
    node.send_pod_event("ADDED", &pod("web"));
    source.events(1);
    let mut last_state = pod("web");
    last_state["metadata"]["labels"] = json!({"state": "gone"});
    node.send_pod_event("DELETED", &last_state);
    wait_for("the last labels", || {
        node.append(WEB, &cri(&["stdout F more"]));
        source.events(1).last().unwrap()["kubernetes"]["pod_labels"]["state"] == "gone"
    });
    source.finish(0);
}

#[test]
fn a_busy_pod_that_becomes_excluded_is_closed() {
    let node = Node::new(&[pod("web")]);
    node.append(WEB, &cri(&["stdout F first"]));
    let source = node.start(&json!({"delay_deletion_ms": 0})).unwrap();
    source.events(1);
    node.send_pod_event("DELETED", &pod("web"));
    wait_for("the file to close", || {
        node.append(WEB, &cri(&["stdout F more"]));
        source.counter("files_unwatched_total") == 1
    });
    source.finish(0);
}

#[test]
fn missing_rights_are_reported_and_only_nodes_are_optional() {
    let node = Node::new(&[pod("web")]);
    node.api.lock().forbidden = vec!["pods", "nodes"];
    node.append(WEB, &cri(&["stdout F old"]));
    let source = node.start(&json!({"read_from": "end"})).unwrap();
    let has_error = |text: &str| {
        source
            .telemetry
            .active_errors()
            .get("in")
            .is_some_and(|error| error.contains(text))
    };
    wait_for("the error", || has_error("cannot watch pods: forbidden"));
    node.api.lock().forbidden = vec!["nodes"];
    wait_for("the file", || {
        source.counter("files_added_total") == 1 && has_error("cannot watch nodes")
    });
    node.append(WEB, &cri(&["stdout F new"]));
    assert_eq!(source.finish(1), ["new"]);
}

#[test]
fn invalid_options_are_named() {
    let node = Node::new(&[]);
    for (key, value) in [
        ("log_namespace", json!(true)),
        ("self_node_name", json!("${NODE}")),
        ("exclude_paths_glob_patterns", json!(["a**"])),
        ("kube_config_file", json!("/nonexistent")),
        ("timezone", json!("Mars")),
        ("multiline", json!({})),
    ] {
        let error = node.start(&json!({key: value})).err().unwrap();
        assert!(error.contains(key), "{error}");
    }
}
