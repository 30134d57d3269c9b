//! The environment, arguments and volumes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use crate::{
    ResourceError, ResourceFuture, Resources, RunnerConfig, TokenRequest,
    k8s_openapi::api::core::v1::{ConfigMap, Secret},
};

use crate::tests::support::{CAT, CREATE, Fixture, TestRunner, job};

const DATA: &str = "
{apiVersion: v1, kind: ConfigMap, metadata: {name: map}, data: {A: one, B: two}}
---
{apiVersion: v1, kind: Secret, metadata: {name: secret}, data: {A: c2VjcmV0}, stringData: {C: plain}}
";
const MOUNT: &str = "volumeMounts: [{name: v, mountPath: /v}]";

#[tokio::test]
async fn variables_are_resolved_and_expanded_in_order() {
    let fixture = Fixture::new();
    let dump = |kind| {
        format!(
            "(drop (call ${kind}_sizes (i32.const 16) (i32.const 20))) (drop (call ${kind} (i32.const 1024) (i32.const 4096)))
            (call $write (i32.const 1) (i32.const 4096) (i32.load (i32.const 20)))"
        )
    };
    fixture.program("dump", "", &(dump("args") + &dump("env")));
    let container = "args: ['$(B)', '$$(B)', '$(NONE)', '$(B', 'a$b$'],
      envFrom: [{configMapRef: {name: map}}, {prefix: S_, secretRef: {name: secret}}, {secretRef: {name: no-such, optional: true}}],
      resources: {limits: {memory: 64Mi}},
      env: [{name: B, value: '$(A)+$(B)+$(KEY)'}, {name: KEY, valueFrom: {secretKeyRef: {name: secret, key: A}}},
        {name: SKIPPED, valueFrom: {configMapKeyRef: {name: map, key: Z, optional: true}}},
        {name: APP, valueFrom: {fieldRef: {fieldPath: \"metadata.labels['app']\"}}},
        {name: LIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}]";
    let runner = fixture.run(&format!("{DATA}{}", job("p", "dump", container, ""))).await;
    assert_eq!(
        runner.output("p").await.replace('\0', " "),
        "main one+two+$(KEY) $(B) $(NONE) $(B a$b$ A=one B=one+two+$(KEY) S_A=secret S_C=plain KEY=secret APP=web LIMIT=64 HOSTNAME=p "
    );
}

#[tokio::test]
async fn volumes_hold_their_sources() {
    let fixture = Fixture::new();
    let token_volume = "projected: {sources: [{serviceAccountToken: {path: token}},
        {configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}},
        {downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}}]}";
    let cases = [
        ("configMap: {name: map}", "", "B", "two"),
        ("configMap: {name: map, items: [{key: A, path: x/y}]}", "", "x/y", "one"),
        ("configMap: {name: map, items: [{key: A, path: x/y}]}", "", "B", ""),
        (
            "configMap: {name: map, items: [{key: A, path: x/y}]}",
            "subPath: x",
            "y",
            "one",
        ),
        ("configMap: {name: map}", "subPath: A", "v", "one"),
        ("configMap: {name: map}", "", "../v/A", ""),
        ("configMap: {name: other, optional: true}", "", "A", ""),
        ("secret: {secretName: secret, defaultMode: 0400}", "", "A", "secret"),
        (
            "downwardAPI: {items: [{path: l, fieldRef: {fieldPath: metadata.labels}}]}",
            "",
            "l",
            "app=\"web\"",
        ),
        (token_volume, "", "namespace", "default"),
    ];
    let mut manifests = DATA.to_owned();
    for (index, (source, mount, file, _)) in cases.iter().enumerate() {
        let (name, mounts) = (
            format!("p{index}"),
            format!("volumeMounts: [{{name: v, mountPath: /v, {mount}}}]"),
        );
        fixture.program(&name, file, CAT);
        manifests += &job(&name, &name, &mounts, &format!("volumes: [{{name: v, {source}}}]"));
    }
    fixture.program("create", "new", CREATE);
    manifests += &job("write", "create", MOUNT, "volumes: [{name: v, configMap: {name: map}}]");
    manifests += &job(
        "key",
        "hello",
        MOUNT,
        "volumes: [{name: v, configMap: {name: map, items: [{key: Z, path: z}]}}]",
    );
    let runner = fixture.run(&manifests).await;
    for (index, (source, .., expected)) in cases.iter().enumerate() {
        assert_eq!(runner.output(&format!("p{index}")).await, *expected, "{source}");
    }
    assert_eq!(runner.finished("write").await.phase(), "Failed");
    assert!(
        runner
            .failure("key")
            .await
            .ends_with("volume \"v\": key \"Z\" not found in configmap \"map\"")
    );
}

#[tokio::test]
async fn an_empty_dir_is_shared_and_limited() {
    let fixture = Fixture::new();
    fixture.program("create", "note", CREATE);
    fixture.program("cat", "note", CAT);
    let init = format!("initContainers: [{{name: init, image: create.wat, {MOUNT}}}]");
    let shared = job(
        "shared",
        "cat",
        MOUNT,
        &format!("{init}, volumes: [{{name: v, emptyDir: {{}}}}]"),
    );
    let full = job(
        "full",
        "sleep",
        "",
        &format!("{init}, volumes: [{{name: v, emptyDir: {{sizeLimit: 1}}}}]"),
    );
    let runner = fixture.run(&(shared + &full)).await;
    assert_eq!(runner.output("shared").await, "note");
    assert_eq!(runner.finished("full").await.display_status(), "Evicted");
}

#[tokio::test]
async fn host_paths_stay_within_the_allowed_directory() {
    let fixture = Fixture::new();
    fixture.program("create", "note", CREATE);
    fixture.write("allowed/file", "");
    fixture.write("allowed-not/file", "");
    std::os::unix::fs::symlink("../allowed-not", fixture.path("allowed/link")).unwrap();
    let pod = |name, path, mount| {
        let volumes = format!(
            "volumes: [{{name: v, hostPath: {{path: {}, type: DirectoryOrCreate}}}}]",
            fixture.path(path).display()
        );
        job(
            name,
            "create",
            &format!("env: [{{name: UP, value: ..}}], volumeMounts: [{{name: v, mountPath: /v, {mount}}}]"),
            &volumes,
        )
    };
    let pods = [
        pod("inside", "allowed/new", ""),
        pod("read-only", "allowed", "readOnly: true"),
        pod("sibling", "allowed-not", ""),
        pod("link", "allowed/link", ""),
        pod("sub-link", "allowed", "subPath: link"),
        pod("expression", "allowed", "subPathExpr: $(UP)/allowed-not"),
    ];
    let config = RunnerConfig {
        allowed_host_paths: vec![fixture.path("allowed")],
        ..fixture.config(&pods.concat())
    };
    assert!(
        config
            .check_permissions()
            .unwrap_err()
            .to_string()
            .starts_with("pod sibling: spec.volumes.0.hostPath: ")
    );
    let runner = TestRunner::start(config).await;
    assert_eq!(runner.finished("inside").await.phase(), "Succeeded");
    assert_eq!(runner.finished("read-only").await.phase(), "Failed");
    runner
        .wait("sibling", |pod| pod.display_status() == "Unsupported")
        .await;
    for name in ["link", "sub-link"] {
        assert!(runner.failure(name).await.contains("symbolic link"));
    }
    assert!(runner.failure("expression").await.contains("invalid subPathExpr"));
    let exists = ["allowed/new/note", "allowed/note", "allowed-not/note"].map(|path| fixture.path(path).exists());
    assert_eq!(exists, [true, false, false]);
}

/// Issues two numbered tokens and is unreachable afterwards.
#[derive(Debug, Default)]
struct Issuer(AtomicU32);

impl Resources for Issuer {
    fn config_map<'a>(&'a self, _: &'a str, _: &'a str) -> ResourceFuture<'a, Option<ConfigMap>> {
        Box::pin(async { Ok(None) })
    }

    fn secret<'a>(&'a self, _: &'a str, _: &'a str) -> ResourceFuture<'a, Option<Secret>> {
        Box::pin(async { Ok(None) })
    }

    fn token<'a>(&'a self, request: TokenRequest<'a>) -> ResourceFuture<'a, Option<String>> {
        assert_eq!(
            (request.audience, request.expiration),
            (Some("vault"), Duration::from_secs(1))
        );
        let number = self.0.fetch_add(1, Ordering::SeqCst);
        Box::pin(async move {
            if number < 2 {
                Ok(Some(format!("token {number}\n")))
            } else {
                Err(ResourceError("outage".to_owned()))
            }
        })
    }
}

#[tokio::test]
async fn tokens_are_renewed_and_survive_an_outage() {
    let fixture = Fixture::new();
    fixture.program(
        "watch",
        "token",
        "(loop (call $cat) (call $sleep (i64.const 500000000)) (br 0))",
    );
    let volumes = "volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: token, audience: vault, expirationSeconds: 1}}]}}]";
    let config = RunnerConfig {
        resources: Arc::new(Issuer::default()),
        ..fixture.config(&job("p", "watch", MOUNT, volumes))
    };
    let mut runner = TestRunner::start(config).await;
    assert!(runner.record("reason", "FailedMount").await.body().ends_with("outage"));
    // The first read may have begun before the renewal.
    runner.record("stream", "stdout").await;
    assert_eq!(runner.record("stream", "stdout").await.body(), "[redacted]");
    let log = runner.log("p", crate::LogOptions::default()).await;
    assert_eq!(log.lines().last(), Some("token 1"), "{log}");
}

#[test]
fn another_user_is_refused_only_with_access_to_the_host() {
    let manifest = "{apiVersion: v1, kind: Pod, metadata: {name: a}, \
                    spec: {securityContext: {runAsUser: 54321}, containers: [{name: a, image: a.wat}]}}\n";
    let fixture = Fixture::new();
    let mut config = fixture.config(manifest);
    config.check_permissions().unwrap();
    config.allow_network = true;
    let error = config.check_permissions().unwrap_err().to_string();
    assert!(error.contains("`runAsUser` cannot be applied"), "{error}");
}
