//! Faults between objects, each beside the similar state that does no harm.

use qd_core::{Instant, Mono, Severity, SourceId};
use qd_diagnosis::Verdict;
use qd_kube::{FindingTracker, Findings, Scope};
use serde_json::{Value, json};

use crate::{
    findings::{
        ago, check, check_in, check_with, condition, crashing, event, exit, headlines, merge, node, object, owned_by,
        pod, ready_pod, service, waiting,
    },
    server::{Response, Server, ok, status},
};

/// Asserts that the objects give one finding whose headline contains `expected`, or none if that is empty.
pub(crate) async fn expect(objects: &[Value], expected: &str) {
    assert_headline(&headlines(&check(objects).await), expected);
}

pub(crate) fn assert_headline(found: &[String], expected: &str) {
    let is_right = found.len() == usize::from(!expected.is_empty()) && found.concat().contains(expected);
    assert!(is_right, "expected `{expected}`, found {found:#?}");
}

pub(crate) fn with_spec(list: &str, name: &str, spec: &Value) -> Value {
    object(list, name, &json!({"spec": spec}))
}

pub(crate) fn server_pod(name: &str) -> Value {
    ready_pod(
        name,
        &json!({}),
        &json!({"spec": {"containers": [{"name": "app", "ports": [{"containerPort": 8080}]}]}}),
    )
}

/// Returns a healthy pod and its service, followed by `others`.
pub(crate) fn site(others: &[Value]) -> Vec<Value> {
    [&[server_pod("web-0"), service("web", &json!(8080))], others].concat()
}

pub(crate) fn ingress(spec: &Value) -> Value {
    let backend = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    with_spec("ingresses", "site", &merge(backend, spec))
}

pub(crate) fn ready_set(name: &str, replicas: u32, pod: &Value) -> Value {
    let spec = json!({"replicas": replicas, "template": {"metadata": {"labels": {"app": name}}, "spec": pod}});
    object(
        "statefulsets",
        name,
        &json!({"spec": spec, "status": {"observedGeneration": 1, "readyReplicas": replicas}}),
    )
}

fn policy(spec: &Value) -> Value {
    with_spec(
        "networkpolicies",
        "fence",
        &merge(json!({"podSelector": {"matchLabels": {"app": "web"}}}), spec),
    )
}

#[tokio::test]
async fn ingresses_and_routes_need_their_targets() {
    let class = object("ingressclasses", "traefik", &json!({}));
    let route = |backend: Value| with_spec("httproutes", "site", &json!({"rules": [{"backendRefs": [backend]}]}));
    let address = json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}});
    let tls = |name| ingress(&json!({"ingressClassName": "traefik", "tls": [{"secretName": name}]}));
    for (source, expected) in [
        (tls("present"), ""),
        (
            tls("absent"),
            "ingress/site has no TLS certificate: Secret absent does not exist",
        ),
        (
            ingress(&json!({"ingressClassName": "nginx"})),
            "IngressClass nginx does not exist",
        ),
        (merge(ingress(&json!({"ingressClassName": "gce"})), &address), ""),
        (ingress(&json!({})), "none is the default"),
        (route(json!({"name": "web", "port": 80})), ""),
        (
            route(json!({"name": "web", "port": 81})),
            "httproute/site routes to service/web, which has no port 81",
        ),
        (route(json!({"name": "old", "port": 80, "weight": 0})), ""),
        (
            route(json!({"name": "fn", "kind": "Service", "group": "serving.knative.dev"})),
            "",
        ),
        (
            with_spec("httproutes", "site", &json!({"parentRefs": [{"name": "edge"}]})),
            "Gateway edge does not exist",
        ),
    ] {
        expect(
            &site(&[source, class.clone(), object("secrets", "present", &json!({}))]),
            expected,
        )
        .await;
    }
    let second = json!({"metadata": {"name": "other"}});
    let to = |name| {
        let path = json!({"path": "/", "backend": {"service": {"name": name, "port": {"number": 80}}}});
        ingress(&json!({"rules": [{"host": "a.test", "http": {"paths": [path]}}]}))
    };
    let rivals = [
        to("web"),
        merge(to("api"), &second),
        server_pod("api-0"),
        service("api", &json!(8080)),
    ];
    expect(&site(&rivals), "both claim a.test/").await;
}

#[tokio::test]
async fn a_template_is_broken_only_by_references_that_new_pods_need() {
    let env = |source: Value| json!({"initContainers": [{"env": [{"valueFrom": {"configMapKeyRef": source}}]}]});
    let volume = json!({"volumes": [{"name": "v", "secret": {"secretName": "gone"}}]});
    for (replicas, pod, expected) in [
        (1, env(json!({"name": "env", "key": "a"})), ""),
        (
            1,
            env(json!({"name": "env", "key": "b"})),
            "statefulset/db cannot start new pods: ConfigMap env has no key b",
        ),
        (1, env(json!({"name": "gone", "key": "a", "optional": true})), ""),
        (0, env(json!({"name": "gone", "key": "a"})), ""),
        (1, json!({"imagePullSecrets": [{"name": "gone"}]}), ""),
        (1, volume.clone(), ""),
        (
            1,
            merge(volume, &json!({"containers": [{"volumeMounts": [{"name": "v"}]}]})),
            "Secret gone does not exist",
        ),
    ] {
        expect(
            &[
                ready_set("db", replicas, &pod),
                object("configmaps", "env", &json!({"data": {"a": "1"}})),
            ],
            expected,
        )
        .await;
    }
    let set = ready_set("db", 1, &json!({"imagePullSecrets": [{"name": "gone"}]}));
    for (error, expected) in [
        ("401 Unauthorized", "Secret gone does not exist"),
        ("not found", "image-pull"),
    ] {
        expect(
            &[set.clone(), pod("db-0", &waiting("ErrImagePull", error), &json!({}))],
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn forbidden_optional_kinds_are_neither_missing_nor_a_warning() {
    let server = Server::start();
    for path in [
        "/ingressclasses",
        "/secrets/",
        "/kube-system/",
        "webhookconfigurations",
        "rolebindings",
    ] {
        server.route(path, [status(403, "forbidden")]);
    }
    let source = ingress(&json!({"ingressClassName": "nginx", "tls": [{"secretName": "tls"}]}));
    let found = check_in(
        &server,
        &site(&[source, object("namespaces", "shop", &json!({}))]),
        &Scope::Context,
    )
    .await;
    assert_eq!(
        (found.findings, found.notes, found.verdict),
        (Vec::new(), Vec::new(), Verdict::NoneFound)
    );
    assert!(found.skipped.iter().any(|(kind, _)| kind == "secrets"));
    let requests = server.requests("/secrets");
    assert!(matches!(&*requests, [it] if it.contains("includeObject=None") && it.contains("as=Table")));
}

#[tokio::test]
async fn lookups_are_bounded() {
    let server = Server::start();
    server.route("/secrets/", [ok(&json!({}))]);
    let tls = Vec::from_iter((0..400).map(|index| json!({"secretName": format!("tls-{index}")})));
    let found = check_with(&server, &site(&[ingress(&json!({"tls": tls}))])).await;
    assert_eq!((found.findings.len(), server.requests("/secrets/").len()), (0, 300));
    assert!(found.skipped.iter().any(|(kind, _)| kind == "references"));
}

#[tokio::test]
async fn a_webhook_without_a_backend_matters_if_it_fails_closed() {
    for (name, changes, expected) in [
        ("web", json!({}), ""),
        (
            "gone",
            json!({}),
            "refuses writes of pods: service/gone in shop does not exist",
        ),
        ("gone", json!({"failurePolicy": "Ignore"}), ""),
        (
            "gone",
            json!({"namespaceSelector": {"matchLabels": {"inject": "yes"}}}),
            "",
        ),
    ] {
        let client = json!({"service": {"namespace": "shop", "name": name, "port": 80}});
        let webhook = merge(
            json!({"name": "a.test", "rules": [{"resources": ["pods"]}], "clientConfig": client}),
            &changes,
        );
        expect(
            &site(&[object(
                "validatingwebhookconfigurations",
                "guard",
                &json!({"webhooks": [webhook]}),
            )]),
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn a_policy_is_reported_if_no_rule_could_allow_the_connection() {
    let from = |app: &str, port: u32| json!({"ingress": [{"from": [{"podSelector": {"matchLabels": {"app": app}}}], "ports": [{"port": port}]}]});
    let egress = |port: Value| json!({"policyTypes": ["Egress"], "egress": [{"ports": [port]}]});
    let client = json!({"containers": [{"env": [{"name": "WEB_URL", "value": "http://user:pw@web:80/"}]}]});
    for (spec, expected) in [
        (
            json!({}),
            "service/web is unreachable: NetworkPolicy fence blocks every client on port 8080",
        ),
        (from("api", 8080), ""),
        (from("api", 80), "blocks every client"),
        (from("typo", 8080), "blocks every client"),
        (from("web", 8080), "statefulset/api cannot reach service/web"),
        (
            json!({"ingress": [{"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}]}),
            "",
        ),
        (egress(json!({"port": 53, "protocol": "UDP"})), ""),
        (egress(json!({"port": 53})), "statefulset/web cannot resolve names"),
        (json!({"policyTypes": ["Egress"]}), ""),
    ] {
        expect(
            &site(&[policy(&spec), server_pod("api-0"), ready_set("api", 1, &client)]),
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn a_service_is_checked_against_its_pods() {
    let web = |spec: Value| merge(service("web", &json!(8080)), &json!({"spec": spec}));
    let stranger = ready_pod("worker-0", &json!({}), &json!({"metadata": {"labels": {"app": "web"}}}));
    expect(&site(&[stranger]), "also selects statefulset/worker").await;
    let udp = web(json!({"ports": [{"port": 80, "targetPort": 8080, "protocol": "UDP"}]}));
    expect(&[server_pod("web-0"), udp], "forwards UDP to port 8080").await;
    for (place, expected) in [("a", ""), ("b", "drops connections from node b")] {
        let client = merge(server_pod("api-0"), &json!({"spec": {"nodeName": place}}));
        expect(
            &[
                server_pod("web-0"),
                client,
                web(json!({"internalTrafficPolicy": "Local"})),
            ],
            expected,
        )
        .await;
    }
    let idle = [ready_set("web", 0, &json!({})), web(json!({})), ingress(&json!({}))];
    expect(&idle[..2], "").await;
    expect(&idle, "statefulset/web is scaled to 0").await;
}

#[tokio::test]
async fn a_crash_is_traced_to_what_its_log_names() {
    let denial = r#"pods is forbidden: User \"system:serviceaccount:shop:api\" cannot list resource \"pods\""#;
    let binding =
        json!({"roleRef": {"kind": "Role", "name": "reader"}, "subjects": [{"kind": "ServiceAccount", "name": "api"}]});
    let no_dns = policy(&json!({"podSelector": {"matchLabels": {"app": "api"}}, "policyTypes": ["Egress"]}));
    let dns = merge(
        service("kube-dns", &json!(53)),
        &json!({"metadata": {"namespace": "kube-system"}, "spec": {"clusterIP": "10.96.0.10"}}),
    );
    for (log, other, expected) in [
        (denial, None, "access-denied: statefulset/api is forbidden to list pods"),
        (
            denial,
            Some(object("rolebindings", "read", &binding)),
            "Role reader does not exist",
        ),
        (
            "dial tcp: lookup db on 10.96.0.10:53: no such host",
            None,
            "cannot resolve service/db",
        ),
        ("dial tcp: lookup db.example.com: no such host", None, "crash-loop"),
        (
            "lookup web on 10.96.0.10:53: i/o timeout",
            Some(no_dns),
            "blocks egress to DNS",
        ),
        (
            "Temporary failure in name resolution",
            Some(dns),
            "service/kube-dns has no endpoints",
        ),
        (
            "dial tcp web:8080: i/o timeout",
            None,
            "calls port 8080 of service/web, which has only port 80",
        ),
        (
            "dial tcp web:80: i/o timeout",
            Some(policy(&json!({}))),
            "network-policy",
        ),
        (
            "FATAL: invalid setting\nbye",
            None,
            "keeps crashing with exit code 1: invalid setting",
        ),
    ] {
        let server = Server::start();
        server.route("/api-0/log", [Response::Complete(200, log.to_owned())]);
        let api = pod(
            "api-0",
            &crashing(&exit(1, "Error", 1, 5)),
            &json!({"spec": {"serviceAccountName": "api"}}),
        );
        let others = Vec::from_iter(
            [api, object("serviceaccounts", "api", &json!({}))]
                .into_iter()
                .chain(other),
        );
        let found = check_with(&server, &site(&others)).await.findings;
        assert_headline(&headlines(&found), expected);
        assert_eq!(found[0].severity, Severity::Error);
    }
}

#[tokio::test]
async fn a_job_is_an_error_only_when_it_gives_up() {
    let attempt = pod(
        "sync-a",
        &json!({"state": exit(1, "Error", 5, 20)}),
        &json!({"metadata": owned_by("Job", "sync"), "status": {"phase": "Failed"}}),
    );
    for (status, expected) in [
        (json!({"failed": 2}), None),
        (json!({"failed": 5}), Some(Severity::Warn)),
        (
            json!({"conditions": [condition("Failed", "True", "BackoffLimitExceeded", "")]}),
            Some(Severity::Error),
        ),
    ] {
        let found = check(&[attempt.clone(), object("jobs", "sync", &json!({"status": status}))]).await;
        assert_eq!(found.first().map(|it| it.severity), expected, "{status}");
    }
}

#[tokio::test]
async fn a_cron_job_is_overdue_after_two_missed_runs() {
    let running = object("jobs", "sync-1", &json!({"metadata": owned_by("CronJob", "sync")}));
    for (spec, age, expected) in [
        (json!({"concurrencyPolicy": "Forbid"}), 600, ""),
        (json!({"concurrencyPolicy": "Forbid"}), 7000, "job/sync-1 still runs"),
        (json!({}), 7000, "cronjob/sync misses its schedule"),
        (json!({"suspend": true}), 7000, ""),
    ] {
        let body = json!({"spec": merge(spec, &json!({"schedule": "*/30 * * * *"})), "status": {"lastScheduleTime": ago(age)}});
        expect(&[object("cronjobs", "sync", &body), running.clone()], expected).await;
    }
}

#[tokio::test]
async fn replaced_and_starting_pods_are_no_problem() {
    let set = ready_set("web", 1, &json!({}));
    let evicted =
        json!({"status": {"phase": "Failed", "reason": "Evicted", "message": "The node was low on resource: memory."}});
    expect(&[set.clone(), pod("web-1", &json!({}), &evicted)], "").await;
    for (age, expected) in [(31, ""), (900, "fails its readiness probe")] {
        let spec = json!({"spec": {"containers": [{"name": "app", "readinessProbe": {"periodSeconds": 10, "failureThreshold": 3}}]}});
        expect(
            &[
                set.clone(),
                pod("web-1", &json!({"state": {"running": {"startedAt": ago(age)}}}), &spec),
            ],
            expected,
        )
        .await;
    }
    let pull = merge(
        event("Pod", "web-1", "Pulling", ""),
        &json!({"type": "Normal", "firstTimestamp": ago(70)}),
    );
    expect(&[pod("web-1", &waiting("ContainerCreating", ""), &json!({})), pull], "").await;
}

#[tokio::test]
async fn a_closed_budget_matters_on_a_cordoned_node() {
    let status = json!({"disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1});
    let budget = object(
        "poddisruptionbudgets",
        "web",
        &json!({"spec": {"selector": {}}, "status": status}),
    );
    for (place, expected) in [
        ("a", ""),
        ("b", "statefulset/web cannot be evicted from cordoned node/b"),
    ] {
        let pod = merge(server_pod("web-0"), &json!({"spec": {"nodeName": place}}));
        expect(
            &[
                pod,
                budget.clone(),
                node("b", &json!({"spec": {"unschedulable": true}})),
            ],
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn failed_resizes_are_found() {
    let claim = json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}, "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}});
    let failure = event("PersistentVolumeClaim", "data", "VolumeResizeFailed", "pool is full");
    expect(
        &[object("persistentvolumeclaims", "data", &claim), failure],
        "from 1Gi to 2Gi: pool is full",
    )
    .await;
    let conditions = [
        condition("Ready", "True", "", ""),
        condition("PodResizePending", "True", "Infeasible", "too large"),
    ];
    expect(
        &[ready_pod(
            "web-0",
            &json!({}),
            &json!({"status": {"conditions": conditions}}),
        )],
        "is not resized: too large",
    )
    .await;
}

#[tokio::test]
async fn records_mark_the_beginning_and_a_known_end() {
    let (mut tracker, source) = (FindingTracker::default(), SourceId::new("kube"));
    let mut bodies = |all: &Findings| {
        let records = tracker.update(
            all,
            &source,
            Instant {
                wall: all.time,
                mono: Mono::default(),
            },
        );
        Vec::from_iter(records.iter().map(|it| it.body().to_string()))
    };
    let broken = check_with(&Server::start(), &[service("web", &json!(80))]).await;
    let summary = &*broken.findings[0].summary;
    assert_eq!(bodies(&broken), [summary]);
    assert!(bodies(&broken).is_empty());
    let blind = Server::start();
    blind.route("/services?", [status(403, "forbidden")]);
    let partial = check_with(&blind, &[]).await;
    assert_eq!((partial.verdict, bodies(&partial).len()), (Verdict::CannotTell, 1));
    assert_eq!(
        bodies(&check_with(&Server::start(), &[]).await)[0],
        format!("ended: {summary}")
    );
}

#[tokio::test]
async fn advice_names_the_container_namespace_and_cluster() {
    let found = check(&[pod("web-0;id", &crashing(&exit(1, "Error", 1, 5)), &json!({}))]).await;
    let expected = "Next: kubectl logs 'pod/web-0;id' -c app --previous -n shop --context dev --kubeconfig /";
    assert!(found[0].next_step.as_ref().unwrap().starts_with(expected), "{found:?}");
}

#[tokio::test]
async fn addresses_in_the_environment_are_references() {
    for (name, value, expected) in [
        ("WEB_URL", "http://web/", ""),
        ("WEB_URL", "http://web:8080/", "calls port 8080 of service/web"),
        (
            "WEB_HOST",
            "web.test.svc.cluster.local",
            "does not exist in namespace test",
        ),
        ("OTEL_ENDPOINT", "otel.test.svc", ""),
        ("DB_HOST", "db", "statefulset/db is scaled to 0"),
        ("DB_USER", "db", ""),
        ("DB_URL", "postgres://web:4711/x@db.test/app", ""),
        ("WEB_URL", "http://user:pw@web:81/", "calls port 81 of service/web"),
        ("DB_HOST", "db.$(ZONE).test", ""),
    ] {
        let api = ready_set(
            "api",
            1,
            &json!({"containers": [{"env": [{"name": name, "value": value}]}]}),
        );
        expect(
            &site(&[api, ready_set("db", 0, &json!({})), service("db", &json!(80))]),
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn a_binding_to_the_wrong_namespace_matters_if_a_pod_needs_it() {
    let binding = json!({"subjects": [{"kind": "ServiceAccount", "name": "api", "namespace": "test"}]});
    for (account, expected) in [
        ("other", ""),
        ("api", "ServiceAccount api does not exist in namespace test"),
    ] {
        let pod = merge(server_pod("api-0"), &json!({"spec": {"serviceAccountName": account}}));
        expect(&[pod, object("rolebindings", "read", &binding)], expected).await;
    }
}

#[tokio::test]
async fn a_drained_node_may_be_down() {
    let down =
        json!({"spec": {"unschedulable": true}, "status": {"conditions": [condition("Ready", "Unknown", "", "")]}});
    for (kind, expected) in [("DaemonSet", ""), ("StatefulSet", "node/b is not ready")] {
        let pod = pod(
            "agent-0",
            &json!({}),
            &json!({"metadata": owned_by(kind, "agent"), "spec": {"nodeName": "b"}}),
        );
        expect(&[node("b", &down), pod], expected).await;
    }
}

#[tokio::test]
async fn a_revision_is_related_only_to_failures_of_its_own_pods() {
    let set = |image| ready_set("db", 1, &json!({"containers": [{"name": "app", "image": image}]}));
    let revision = |number: u32, image| {
        let metadata = json!({"ownerReferences": [{"controller": true, "uid": "db"}]});
        object(
            "controllerrevisions",
            &format!("db-{number}"),
            &json!({"metadata": metadata, "revision": number, "data": set(image)}),
        )
    };
    let rolling = merge(
        set("b"),
        &json!({"status": {"readyReplicas": 0, "updateRevision": "db-2"}}),
    );
    for (hash, expected) in [("db-2", [true, true, false]), ("db-1", [false, false, true])] {
        let labels = json!({"metadata": {"labels": {"controller-revision-hash": hash}}});
        let pod = pod("db-0", &crashing(&exit(1, "Error", 1, 5)), &labels);
        let evidence = check(&[pod, rolling.clone(), revision(1, "a"), revision(2, "b")]).await[0]
            .evidence
            .concat();
        let found = ["image from a to b", "--to-revision=1", "older revision"].map(|it| evidence.contains(it));
        assert_eq!(found, expected, "{evidence}");
    }
    // A rollback gives an older revision the next number.
    let restored = merge(revision(2, "b"), &json!({"metadata": {"creationTimestamp": ago(9000)}}));
    let labels = json!({"metadata": {"labels": {"controller-revision-hash": "db-2"}}});
    let pod = pod("db-0", &crashing(&exit(1, "Error", 1, 5)), &labels);
    let evidence = check(&[pod, rolling, revision(1, "a"), restored]).await[0]
        .evidence
        .concat();
    assert!(evidence.contains("image from a to b"), "{evidence}");
    assert!(!evidence.contains("rollout undo"), "{evidence}");
}

#[tokio::test]
async fn the_check_of_a_namespace_includes_cluster_dns() {
    for (pods, expected) in [(json!([server_pod("dns-0")]), ""), (json!([]), "dns-unavailable")] {
        let server = Server::start();
        server.route("/kube-system/services/kube-dns", [ok(&service("kube-dns", &json!(53)))]);
        server.route("/kube-system/pods", [ok(&json!({"items": pods}))]);
        let found = check_in(
            &server,
            &site(&[object("namespaces", "shop", &json!({}))]),
            &Scope::Context,
        )
        .await;
        assert_headline(&headlines(&found.findings), expected);
    }
}

#[tokio::test]
async fn dns_is_called_down_only_if_its_own_pods_fail() {
    let in_system = |object| merge(object, &json!({"metadata": {"namespace": "kube-system"}}));
    let dns = in_system(service("kube-dns", &json!(53)));
    let mut manual = dns.clone();
    manual["spec"]["selector"] = json!({});
    let labels = json!({"metadata": {"labels": {"app": "kube-dns"}}});
    let failing = in_system(pod("dns-0", &crashing(&exit(1, "Error", 1, 5)), &labels));
    for scope in [Scope::Context, Scope::All] {
        for (dns, pods, severity) in [
            (&dns, vec![], Severity::Warn),
            (&manual, vec![], Severity::Warn),
            (&dns, vec![failing.clone()], Severity::Error),
        ] {
            let server = Server::start();
            let mut objects = site(&[object("namespaces", "shop", &json!({}))]);
            server.route("/kube-system/services/kube-dns", [ok(dns)]);
            server.route(
                "/kube-system/endpointslices",
                [ok(&json!({"metadata": {}, "items": []}))],
            );
            if matches!(scope, Scope::All) {
                objects.extend(pods.into_iter().chain([dns.clone()]));
            } else {
                server.route("/kube-system/pods", [ok(&json!({"items": pods}))]);
            }
            let found = check_in(&server, &objects, &scope).await.findings;
            assert_eq!(found.len(), 1, "{:?}", headlines(&found));
            let effects = found[0].effects.concat();
            assert_eq!(found[0].severity, severity, "{effects}");
            assert!(effects.contains("cannot resolve names"), "{effects}");
            assert_eq!(effects.contains("unless another resolver"), severity == Severity::Warn);
        }
    }
}

#[tokio::test]
async fn a_missing_service_explains_a_failed_lookup_before_dns_without_pods_does() {
    let in_system = |object| merge(object, &json!({"metadata": {"namespace": "kube-system"}}));
    let server = Server::start();
    let log = "dial tcp: lookup db on 10.96.0.10:53: no such host";
    server.route("/api-0/log", [Response::Complete(200, log.to_owned())]);
    let objects = site(&[
        pod("api-0", &crashing(&exit(1, "Error", 1, 5)), &json!({})),
        in_system(service("kube-dns", &json!(53))),
        in_system(server_pod("kube-dns-autoscaler")),
    ]);
    let found = check_with(&server, &objects).await.findings;
    let errors = Vec::from_iter(found.into_iter().filter(|finding| finding.severity == Severity::Error));
    assert_headline(&headlines(&errors), "cannot resolve service/db");
}
