//! Accepted and refused manifests.

use crate::Manifests;

use crate::tests::support::{Fixture, job, pod};

fn error(text: &str) -> String {
    Manifests::load(&[Fixture::new().write("bad.yaml", text)])
        .map(drop)
        .unwrap_err()
        .to_string()
}

#[test]
fn errors_name_the_file_line_and_field() {
    let text =
        error("apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\nspec:\n  containers:\n  - name: a\n    imge: a.wasm\n");
    for part in ["bad.yaml:8:5", "spec.containers.0.imge", "did you mean `image`?"] {
        assert!(text.contains(part), "{text}");
    }
    let container = |fields| job("a", "a", fields, "");
    let spec = |fields| job("a", "a", "", fields);
    for (manifest, expected) in [
        (
            container("livenessProbe: {exec: {command: [x]}}"),
            "unsupported field `livenessProbe`",
        ),
        (
            container("securityContext: {privileged: true}"),
            "unsupported field `privileged`",
        ),
        (
            container("resources: {limits: {memory: 64MB}}"),
            "invalid memory `64MB`",
        ),
        (
            container("resources: {limits: {nvidia.com/gpu: 1}}"),
            "unsupported field `nvidia.com/gpu`",
        ),
        (container("env: [{name: A, vaule: b}]"), "did you mean `value`?"),
        (container("env: [{name: A, value: 1}]"), "expected a string"),
        (container("env: [{name: A, valueFrom: {}}]"), "expected exactly one of"),
        (
            container("env: [{name: A, valueFrom: {fieldRef: {fieldPath: spec.x}}}]"),
            "invalid fieldPath",
        ),
        (
            container("volumeMounts: [{name: v, mountPath: /v}]"),
            "expected the name of a volume",
        ),
        (
            container("volumeMounts: [{name: v, mountPath: /v, subPath: a/../..}]"),
            "invalid subPath",
        ),
        (
            spec("volumes: [{name: v, configMap: {name: m, items: [{key: a, path: /etc/a}]}}]"),
            "invalid path",
        ),
        (spec("volumes: [{name: ../v}]"), "invalid name"),
        (
            spec("volumes: [{name: v, hostPath: {path: /srv/../etc}}]"),
            "invalid path",
        ),
        (
            spec("volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]"),
            "unsupported field `persistentVolumeClaim`",
        ),
        (
            spec("initContainers: [{name: main, image: a}]"),
            "duplicate name `main`",
        ),
        (
            spec("initContainers: [{name: b, image: a, restartPolicy: Always}]"),
            "unsupported field `restartPolicy`",
        ),
        (spec("").repeat(2), "duplicate Pod `a`"),
        (
            pod("a", "restartPolicy: never, containers: [{name: a, image: a}]"),
            "expected one of Always, OnFailure, Never",
        ),
        (pod("a", "containers: [{name: a}]"), "missing field `image`"),
        (pod("a", ""), "missing field `containers`"),
        (
            "{apiVersion: apps/v1, kind: Deployment}".to_owned(),
            "unsupported kind `Deployment`",
        ),
        (
            "{apiVersion: v1, kind: ConfigMap, metadata: {name: m}, data: {../a: b}}".to_owned(),
            "invalid key",
        ),
        ("{kind: List, item: []}".to_owned(), "invalid List"),
        (String::new(), "no Pod found"),
    ] {
        assert!(error(&manifest).contains(expected), "{expected}: {}", error(&manifest));
    }
}

#[test]
fn errors_do_not_quote_secrets() {
    for field in [
        "data: {pin: 73914!}",
        "stringData: {pin: 73914}",
        "stringDta: {pin: '73914'}",
        "data: {pin: 73914",
        "stringData: {pin: !73914 }",
        "stringData: {pin:73914}",
    ] {
        let text = error(&format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: s}}\n{field}\n"
        ));
        let (message, place) = text.split_once("bad.yaml:").unwrap();
        assert!(
            !message.lines().next().unwrap().contains("73914") && !place.contains("73914"),
            "{text}"
        );
    }
}

#[test]
fn a_pod_error_does_not_quote_a_secret_on_its_line() {
    let text = error(
        r#"{"kind":"List","items":[{"kind":"Secret","metadata":{"name":"s"},"stringData":{"a":"p-73914"}},{"kind":"Pod","x":1}]}"#,
    );
    assert!(
        text.contains("unknown field `x`") && !text.contains("p-73914"),
        "{text}"
    );
}

#[test]
fn utf16_and_json_without_its_extension_are_read() {
    let json = r#"{"kind": "Pod", "metadata": {"name": "a"},
        "spec": {"containers": [{"name": "a", "image": "a", "args": ["\ud83d\ude00"]}]}}"#;
    let fixture = Fixture::new();
    let bytes = Vec::from_iter(format!("\u{feff}{json}").encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(fixture.path("pod"), bytes).unwrap();
    let spec = Manifests::load(&[fixture.path("pod")])
        .unwrap()
        .pods
        .remove(0)
        .pod
        .spec
        .unwrap();
    assert_eq!(spec.containers[0].args.as_ref().unwrap(), &["\u{1f600}"]);
}

#[tokio::test]
async fn a_pod_exported_from_a_cluster_runs() {
    let fixture = Fixture::new();
    let runner = fixture.run(include_str!("exported.yaml")).await;
    assert_eq!(runner.output("exported").await, "hello\n");
}

#[tokio::test]
async fn empty_settings_and_dotted_directories_are_accepted() {
    let fixture = Fixture::new();
    fixture.program("v1.invalid/app", "local", crate::tests::support::PRINT);
    let pod = job("p", "v1.invalid/app", "lifecycle: {}, tty: false", "dnsConfig: {}");
    let runner = fixture.run(&format!("---\n# comment\n{pod}---\n")).await;
    assert_eq!(runner.output("p").await, "local");
}
