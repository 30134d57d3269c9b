//! Work that a controller or kubelet does not finish, each beside the similar state that does no harm.

use serde_json::{Value, json};

use crate::{
    faults::{assert_headline, expect, ingress, ready_set, server_pod, site, with_spec},
    findings::{ago, check, check_with, condition, crashing, event, exit, headlines, merge, object, owned_by, pod},
    server::{Response, Server, ok, status},
};

async fn expect_from(server: &Server, objects: &[Value], expected: &str) {
    let found = check_with(server, objects).await;
    assert_headline(&headlines(&found.findings), expected);
    assert!(!serde_json::to_string(&found.window).unwrap().contains("hunter2"));
}

fn logging(log: &str) -> Server {
    let server = Server::start();
    server.route("/log?", [Response::Complete(200, log.to_owned())]);
    server
}

#[tokio::test]
async fn a_warning_counts_if_it_is_current_and_repeats_and_the_state_agrees() {
    let (same, address) = (
        json!({}),
        json!({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}),
    );
    for (state, change, expected) in [
        (&same, json!({}), "ingress/site has no address: no quota"),
        (&address, json!({}), ""),
        (&json!({"metadata": {"creationTimestamp": ago(0)}}), json!({}), ""),
        (&same, json!({"count": 1}), ""),
        (
            &same,
            json!({"firstTimestamp": ago(3000), "lastTimestamp": ago(2000)}),
            "",
        ),
        (&same, json!({"reason": "PolicyViolation"}), ""),
        (&same, json!({"involvedObject": {"uid": "earlier"}}), ""),
    ] {
        let warning = merge(
            event("Ingress", "site", "Sync", "no quota for password=hunter2"),
            &change,
        );
        expect_from(
            &Server::start(),
            &site(&[merge(ingress(&same), state), warning]),
            expected,
        )
        .await;
    }
}

#[tokio::test]
async fn a_custom_resource_takes_the_reason_of_its_newest_part() {
    let kind = |plural, kind| json!({"resource": plural, "responseKind": {"kind": kind}, "scope": "Namespaced", "verbs": ["list"]});
    let versions = json!([{"version": "v1", "resources": [kind("backups", "Backup"), kind("uploads", "Upload")]}]);
    let upload = |name, age, state, reason| {
        let metadata = merge(owned_by("Backup", "db"), &json!({"creationTimestamp": ago(age)}));
        object(
            "uploads",
            name,
            &json!({"metadata": metadata, "status": {"state": state, "reason": reason}}),
        )
    };
    for (ready, state, expected) in [
        ("False", "errored", "backup/db is not ready: upload/new: denied"),
        ("False", "done", "backup/db is not ready: incomplete"),
        ("Unknown", "done", "repeated-warning: backup/db is not ready: locked"),
        ("True", "errored", ""),
    ] {
        let server = Server::start();
        server.route("/api/v1 ", [ok(&json!({}))]);
        server.route(
            "/apis ",
            [ok(
                &json!({"items": [{"metadata": {"name": "a.test"}, "versions": versions}]}),
            )],
        );
        let status = json!({"status": {"conditions": [condition("Ready", ready, "", "incomplete")]}});
        let objects = [
            object("backups", "db", &status),
            upload("old", 900, "errored", "full"),
            upload("new", 600, state, "denied for password=hunter2"),
            event("Backup", "db", "Sync", "locked"),
        ];
        expect_from(&server, &objects, expected).await;
    }
}

#[tokio::test]
async fn a_job_is_held_by_a_sidecar_only_after_its_main_container() {
    for (names, running, expected) in [
        (
            ["work", "agent"],
            "agent",
            "container work has finished, but agent still runs",
        ),
        (
            ["proxy", "work"],
            "proxy",
            "container work has finished, but proxy still runs",
        ),
        (["work", "setup"], "work", ""),
    ] {
        let statuses = names.map(|name| {
            let state = if name == running {
                json!({"running": {"startedAt": ago(900)}})
            } else {
                exit(0, "Completed", 5, 600)
            };
            json!({"name": name, "ready": name == running, "state": state})
        });
        let spec = json!({"restartPolicy": "Never", "containers": names.map(|name| json!({"name": name}))});
        let changes =
            json!({"metadata": owned_by("Job", "load"), "spec": spec, "status": {"containerStatuses": statuses}});
        expect(&[pod("load-0", &json!({}), &changes)], expected).await;
    }
}

#[tokio::test]
async fn a_signing_request_counts_while_its_kubelet_waits() {
    let request = |node: &str, age: i64| {
        let spec = json!({"signerName": "kubernetes.io/kubelet-serving", "username": format!("system:node:{node}")});
        let changes = json!({"metadata": {"namespace": "", "creationTimestamp": ago(age)}, "spec": spec});
        object("certificatesigningrequests", &format!("csr-{age}"), &changes)
    };
    let approved = json!({"status": {"conditions": [condition("Approved", "True", "", "")]}});
    expect(
        &[request("a", 900), request("a", 0)],
        "node/a waits for its serving certificate: CSR csr-0",
    )
    .await;
    expect(&[request("a", 900), merge(request("a", 0), &approved)], "").await;
    for harmless in [request("a", 0), request("a", 7200), request("gone", 900)] {
        expect(&[harmless], "").await;
    }
}

#[tokio::test]
async fn a_crash_is_linked_to_an_injected_variable_only_by_a_parse_error() {
    let invalid = "ValueError: invalid literal for int(): 'tcp://10.96.0.7:80' password=hunter2";
    for (line, has_links, expected) in [
        (invalid, true, "rejects the variable WEB_PORT, which service/web sets"),
        (invalid, false, "crash-loop"),
        ("invalid port tcp://10.96.0.8:80", true, "crash-loop"),
        ("WARN ignoring invalid port tcp://10.96.0.7:80", true, "crash-loop"),
        (
            "cannot connect to tcp://10.96.0.7:80: invalid reply",
            true,
            "crash-loop",
        ),
    ] {
        let api = pod(
            "api-0",
            &crashing(&exit(1, "Error", 1, 5)),
            &json!({"spec": {"enableServiceLinks": has_links}}),
        );
        let log = format!("{line}\n{}", "error: stopping\n".repeat(9));
        expect_from(&logging(&log), &site(&[api]), expected).await;
    }
}

#[tokio::test]
async fn a_lapsed_lease_is_only_a_reason_to_read_the_log() {
    let errors = "error retrieving resource lock shop/lock: Unauthorized, password=hunter2\n".repeat(3);
    let recovered = format!("{errors}successfully acquired lease shop/lock\n");
    for (holder, age, flag, log, reads, expected) in [
        ("op-0_1", 9000, "", &*errors, 1, "leader-election: statefulset/op"),
        ("other-0_1", 0, "--leader-elect", &errors, 1, "leader-election"),
        ("op-0_1", 9000, "", "working\n", 1, ""),
        ("op-0_1", 9000, "", &recovered, 1, ""),
        ("op-1_1", 0, "--leader-elect", &errors, 0, ""),
        ("op-web-0_1", 9000, "--leader-elect=false", &errors, 0, ""),
    ] {
        let lease = json!({"holderIdentity": holder, "renewTime": ago(age), "leaseDurationSeconds": 600});
        let set = ready_set("op", 1, &json!({"containers": [{"name": "app", "args": [flag]}]}));
        let server = logging(log);
        expect_from(
            &server,
            &[set, server_pod("op-0"), with_spec("leases", "lock", &lease)],
            expected,
        )
        .await;
        assert_eq!(server.requests("sinceSeconds=120").len(), reads);
    }
}

fn gateway(changes: &Value) -> [Value; 2] {
    let base = with_spec("gateways", "edge", &json!({"gatewayClassName": "envoy"}));
    [merge(base, changes), object("gatewayclasses", "envoy", &json!({}))]
}

#[tokio::test]
async fn gateways_need_a_controller_and_their_certificates() {
    let tls = |mode| json!({"spec": {"listeners": [{"tls": {"mode": mode, "certificateRefs": [{"name": "gone"}]}}]}});
    let listener = |reason| {
        let conditions = [condition("ResolvedRefs", "False", reason, "")];
        json!({"status": {"listeners": [{"name": "https", "conditions": conditions}]}})
    };
    let default = merge(
        condition("Accepted", "Unknown", "Pending", "Waiting for controller"),
        &json!({"lastTransitionTime": "1970-01-01T00:00:00Z"}),
    );
    let untaken = |changes| merge(json!({"status": {"conditions": [default]}}), &changes);
    for (changes, expected) in [
        (tls("Passthrough"), ""),
        (
            merge(tls("Terminate"), &listener("InvalidCertificateRef")),
            "Secret gone does not exist",
        ),
        (listener("RefNotPermitted"), "on listener https: RefNotPermitted"),
        (untaken(json!({})), "is not accepted: Waiting for controller"),
        (untaken(json!({"metadata": {"creationTimestamp": ago(0)}})), ""),
        (
            untaken(json!({"spec": {"gatewayClassName": "x"}})),
            "GatewayClass x does not exist",
        ),
    ] {
        expect(&gateway(&changes), expected).await;
    }
}

#[tokio::test]
async fn a_route_follows_only_from_faults_that_match_its_reason() {
    let route = |parent, reason, backend| {
        let spec = json!({"parentRefs": [{"name": "edge"}], "rules": [{"backendRefs": [{"name": backend}]}]});
        let parents =
            json!([{"parentRef": {"name": parent}, "conditions": [condition("Accepted", "False", reason, "")]}]);
        object(
            "httproutes",
            "site",
            &json!({"spec": spec, "status": {"parents": parents}}),
        )
    };
    for (programmed, route, count) in [
        ("True", route("former", "NoMatchingParent", "web"), 0),
        ("True", route("edge", "BackendNotFound", "gone"), 1),
        ("True", route("edge", "NotAllowedByListeners", "gone"), 2),
        ("False", route("edge", "NoReadyListeners", "web"), 1),
        ("False", route("edge", "NotAllowedByListeners", "web"), 2),
    ] {
        let [gateway, class] =
            gateway(&json!({"status": {"conditions": [condition("Programmed", programmed, "", "")]}}));
        let found = headlines(&check(&site(&[gateway, class, route])).await);
        assert_eq!(found.len(), count, "{found:#?}");
    }
    let server = Server::start();
    server.route("/gateways", [status(403, "forbidden")]);
    expect_from(&server, &site(&[route("former", "", "web")]), "").await;
}

#[tokio::test]
async fn hidden_bindings_and_a_providers_objects_raise_no_alarm() {
    let pod = merge(server_pod("api-0"), &json!({"spec": {"serviceAccountName": "api"}}));
    let subject = |namespace| json!({"subjects": [{"kind": "ServiceAccount", "name": "api", "namespace": namespace}]});
    let server = Server::start();
    server.route("/clusterrolebindings", [status(403, "forbidden")]);
    expect_from(
        &server,
        &[pod.clone(), object("rolebindings", "read", &subject("test"))],
        "",
    )
    .await;
    for (label, expected) in [
        ("addonmanager.kubernetes.io/mode", ""),
        ("app", "Role gone does not exist"),
    ] {
        let changes = json!({"metadata": {"labels": {label: "x"}}, "roleRef": {"name": "gone"}});
        expect(
            &[
                pod.clone(),
                object("rolebindings", "read", &merge(subject("shop"), &changes)),
            ],
            expected,
        )
        .await;
    }
    let gce = json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "gce"}}});
    expect(
        &site(&[
            merge(ingress(&json!({})), &gce),
            object("ingressclasses", "nginx", &json!({})),
        ]),
        "",
    )
    .await;
}
