//! Failures whose cause is in another container, in a called workload, or in what Kubernetes gives a pod.

use qd_kube::Findings;
use serde_json::{Value, json};

use crate::{
    findings::{ago, check_with, crashing, exit, headlines, object, pod},
    server::{Response, Server},
    work::{SERVED, app, assert_only, caller_of, check, failure, log, web},
};

const FPM_FAILURE: &str = "NOTICE: PHP message: PHP Fatal error:  Uncaught PDOException: SQLSTATE[HY000] [1045] \
    Access denied for user 'app'@'10.1.0.6' (using password: YES) in /srv/cart.php:6\n\
    127.0.0.1 -  04/Jan/2026:10:00:00 +0000 \"GET /cart.php\" 500\n\
    Stack trace:\n#0 /srv/cart.php(6): PDO->__construct()\n#1 {main}\n  thrown in /srv/cart.php on line 6";
const FAILED: &str = "INFO GET /cart 500 4 ms";
const BACKEND_DOWN: &str = "[WARNING]  (8) : Server stock/one is DOWN, reason: Layer4 timeout, check duration: 2001ms. \
    0 active and 0 backup servers left. 0 sessions active, 0 requeued, 0 remaining in queue.\n\
    [ALERT]    (8) : backend 'stock' has no server available!";

fn next_step(found: &Findings) -> &str {
    found.findings[0].next_step.as_deref().unwrap()
}

fn proxied(status: u16) -> String {
    format!(
        "10.1.0.1:4292 [04/Jan/2026:10:00:00.486] site stock/one 0/0/0/1/1 {status} 217 - - ---- 1/1/0/0/0 0/0 \
         \"GET / HTTP/1.1\""
    )
}

/// Returns a proxy and its headless Service, whose pod has this age in seconds.
pub(crate) fn proxy_and_backend(age: i64) -> Vec<Value> {
    let mut stock = app("stock", "a:1", &json!([]));
    stock[1]["spec"]["clusterIP"] = json!("None");
    stock[2]["metadata"]["creationTimestamp"] = json!(ago(age));
    stock[2]["status"]["podIP"] = json!("10.1.0.9");
    let env = json!([{"name": "STOCK_HOST", "value": "stock"}]);
    [app("web", "haproxy:2.8", &env), stock].concat()
}

pub(crate) fn proxy_outage() -> String {
    log(60, 22, &proxied(200)) + &log(21, 20, BACKEND_DOWN) + &log(20, 0, &proxied(503))
}

#[tokio::test]
async fn an_access_line_is_never_the_error() {
    let found = check(&web(), &[("web-0", log(20, 0, FPM_FAILURE))]).await;
    assert_only(&found, &["fails 20 of its last 20", "Access denied for user"]);
    let (_, without_error) = FPM_FAILURE.split_once('\n').unwrap();
    let found = check(&web(), &[("web-0", log(20, 0, without_error))]).await;
    assert!(found.findings[0].summary.ends_with("20 requests"), "{found:?}");
    let deprecated = format!("NOTICE: PHP message: PHP Deprecated:  old in /srv/a.php on line 3\n{SERVED}");
    let found = check(&web(), &[("web-0", log(20, 0, &deprecated))]).await;
    assert_eq!(headlines(&found.findings), [""; 0]);
}

#[tokio::test]
async fn a_warning_about_storage_explains_more_than_the_exception_after_it() {
    let lines = "NOTICE: PHP message: PHP Warning:  fopen(/data/a): Read-only file system (30) in /srv/a.php on line 2\n\
        NOTICE: PHP message: PHP Fatal error:  Uncaught RuntimeException: cannot save in /srv/a.php:3\n\
        127.0.0.1 -  04/Jan/2026:10:00:00 +0000 \"GET /a.php\" 500";
    let found = check(&web(), &[("web-0", log(20, 0, lines))]).await;
    assert_only(&found, &["Read-only file system"]);
}

#[tokio::test]
async fn the_error_of_another_container_explains_the_requests_only_if_it_is_new() {
    let mut objects = web();
    objects[2]["spec"]["containers"] = json!([{"name": "app", "image": "a:1"}, {"name": "back", "image": "b:1"}]);
    for (start, is_quoted) in [(20, true), (60, false)] {
        let server = Server::start();
        let errors = log(start, 0, "ERROR cannot open /data/cart: permission denied");
        server.route("container=back", [Response::Complete(200, errors)]);
        server.route(
            "container=app",
            [Response::Complete(200, log(60, 20, SERVED) + &log(20, 0, FAILED))],
        );
        let found = check_with(&server, &objects).await;
        assert_only(&found, &["fails 20 of its last 20"]);
        assert_eq!(found.findings[0].summary.contains("permission denied"), is_quoted);
    }
}

#[tokio::test]
async fn a_refused_login_is_the_cause_only_for_the_pod_that_it_names() {
    let mut objects = [caller_of("mysql://db/shop"), app("db", "mariadb:11", &json!([]))].concat();
    objects[2]["status"]["podIP"] = json!("10.1.0.6");
    objects[5]["status"]["podIP"] = json!("10.1.0.60");
    for (client, requests, expected) in [
        (
            "10.1.0.6",
            FAILED,
            Some("dependency-error: statefulset/db fails the calls of statefulset/web"),
        ),
        ("10.1.0.60", FAILED, Some("work-failing: statefulset/web")),
        ("10.1.0.6", SERVED, None),
    ] {
        let refusal =
            format!("2026-01-04 10:00:00 14 [Warning] Access denied for user 'app'@'{client}' (using password: YES)");
        let found = check(
            &objects,
            &[("web-0", log(20, 0, requests)), ("db-0", log(20, 0, &refusal))],
        )
        .await;
        match expected {
            Some(expected) => assert_only(&found, &[expected]),
            None => assert_eq!(headlines(&found.findings), [""; 0]),
        }
    }
}

#[tokio::test]
async fn an_edited_secret_is_dated_by_its_metadata_and_only_for_a_failing_workload() {
    let env = json!([{"name": "DB_PASSWORD", "valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}}]);
    let write = json!({"time": ago(40), "fieldsV1": {"f:data": {"f:password": {}}}});
    let secret = json!({"metadata": {"managedFields": [write], "annotations": {"copy": "plum4711"}}});
    for (age, lines, expected) in [
        (30, FPM_FAILURE, Some("since secret/login was edited: ")),
        // Its variables are older than the edit.
        (3000, FPM_FAILURE, Some("work-failing")),
        (30, SERVED, None),
    ] {
        let mut objects = [app("web", "a:1", &env), vec![object("secrets", "login", &secret)]].concat();
        objects[2]["metadata"]["creationTimestamp"] = json!(ago(age));
        let server = Server::start();
        server.route("/log?", [Response::Complete(200, log(20, 0, lines))]);
        let found = check_with(&server, &objects).await;
        match expected {
            Some(expected) => assert_only(&found, &[expected, "Access denied"]),
            None => assert_eq!(headlines(&found.findings), [""; 0]),
        }
        let dated = server.requests("as=PartialObjectMetadata;").len();
        assert_eq!(dated, usize::from(expected.is_some()));
        assert_eq!(
            server.requests("/secrets").len(),
            dated + server.requests("/secrets/login?includeObject=None").len()
        );
        assert!(!format!("{found:?}").contains("plum4711"));
    }
}

#[tokio::test]
async fn a_backend_that_went_down_once_explains_the_failures_until_it_returns() {
    let found = check(&proxy_and_backend(25), &[("web-0", proxy_outage())]).await;
    assert_only(
        &found,
        &["statefulset/web probably still uses the old address of a replaced pod of service/stock"],
    );
    assert!(next_step(&found).contains("rollout restart statefulset/web"));

    let found = check(&proxy_and_backend(9000), &[("web-0", proxy_outage())]).await;
    assert_only(&found, &["work-failing", "stock/one is DOWN"]);

    let recovered = log(50, 49, BACKEND_DOWN)
        + &log(
            45,
            44,
            "[WARNING]  (8) : Server stock/one is UP, reason: Layer4 check passed",
        );
    let found = check(
        &proxy_and_backend(25),
        &[("web-0", recovered.clone() + &log(20, 0, &proxied(503)))],
    )
    .await;
    assert!(found.findings[0].summary.ends_with("20 requests"), "{found:?}");
    let found = check(
        &proxy_and_backend(25),
        &[("web-0", recovered + &log(20, 0, &proxied(200)))],
    )
    .await;
    assert_eq!(headlines(&found.findings), [""; 0]);
}

#[tokio::test]
async fn an_address_is_stale_only_if_no_pod_has_it() {
    for (address, expected) in [
        ("10.1.0.4", "wrong-address"),
        ("10.1.0.9", "work-failing"),
        ("192.0.2.4", "work-failing"),
    ] {
        let lines = format!("ERROR dial tcp {address}:80: connect: no route to host\n{FAILED}");
        assert_only(
            &check(&proxy_and_backend(25), &[("web-0", log(20, 0, &lines))]).await,
            &[expected],
        );
    }
}

/// Returns a caller, and a broker without a probe whose Service has the address 10.96.0.8.
pub(crate) fn caller_and_broker() -> Vec<Value> {
    let mut broker = app("broker", "eclipse-mosquitto:2", &json!([]));
    broker[1]["spec"]["clusterIP"] = json!("10.96.0.8");
    broker[2]["spec"]["containers"][0]["readinessProbe"] = Value::Null;
    [caller_of("mqtt://broker:80"), broker].concat()
}

#[tokio::test]
async fn a_ready_pod_that_refuses_connections_is_quoted_from_its_start() {
    let refused = log(20, 0, &failure("Error: connect ECONNREFUSED 10.96.0.8:80"));
    let blamed = "statefulset/broker does not listen on port 80 of its pod's address";
    for (start, parts, step) in [
        (
            "Starting in local only mode.",
            [blamed, "local only mode"],
            "add listener",
        ),
        ("listening on 127.0.0.1:80", [blamed, "127.0.0.1:80"], "0.0.0.0"),
        ("listening on 0.0.0.0:8080", [blamed, "0.0.0.0:8080"], "target port"),
        ("started", [blamed, "refuses statefulset/web"], "0.0.0.0"),
        (
            "listening on 0.0.0.0:80",
            ["work-failing", "calling service/broker"],
            "Next: ",
        ),
    ] {
        let server = Server::start();
        let logs = [String::new(), log(7000, 6999, start)];
        server.route("/broker-0/log?", logs.map(|text| Response::Complete(200, text)));
        server.route("/web-0/log?", [Response::Complete(200, refused.clone())]);
        let found = check_with(&server, &caller_and_broker()).await;
        assert_only(&found, &parts);
        assert!(next_step(&found).contains(step), "{found:?}");
    }
    let mut probed = caller_and_broker();
    probed[5]["spec"]["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": 80}});
    assert_only(&check(&probed, &[("web-0", refused)]).await, &["work-failing"]);
}

/// Checks a container that has these variables and crashes with this log, beside the Service `cache`.
async fn check_crash(variables: &[&str], text: &str) -> Findings {
    let env = Vec::from_iter(variables.iter().map(|name| json!({"name": name, "value": "1"})));
    let spec =
        json!({"metadata": {"creationTimestamp": ago(600)}, "spec": {"containers": [{"name": "app", "env": env}]}});
    let mut objects = app("cache", "a:1", &json!([]));
    objects.push(pod("web-0", &crashing(&exit(1, "Error", 1, 5)), &spec));
    check(&objects, &[("web-0", text.to_owned())]).await
}

#[tokio::test]
async fn an_injected_variable_is_the_cause_only_if_the_log_names_it() {
    let named = "error: CACHE_PORT must be an integer\n";
    let found = check_crash(&[], named).await;
    assert_only(&found, &["service-link", "CACHE_PORT"]);
    assert!(next_step(&found).contains("set env statefulset/web"));
    assert_only(&check_crash(&["CACHE_PORT"], named).await, &["crash-loop"]);

    let unnamed = "RangeError [ERR_SOCKET_BAD_PORT]: Port should be >= 0\n    at connect (node:net:13:5) {\n}\n";
    for (variables, text, is_possible) in [
        (&["CACHE_HOST"][..], unnamed, true),
        (&["CACHE_HOST", "CACHE_PORT"][..], unnamed, false),
        (&[][..], unnamed, false),
        (&["CACHE_HOST"][..], "error: invalid report format\n", false),
    ] {
        let found = check_crash(variables, text).await;
        assert_only(&found, &["crash-loop"]);
        let evidence = &found.findings[0].evidence;
        assert_eq!(
            evidence.concat().contains("Possible cause: "),
            is_possible,
            "{evidence:?}"
        );
        assert_eq!(
            evidence.iter().filter(|line| line.starts_with("Log: ")).count(),
            1,
            "{evidence:?}"
        );
    }
}

#[tokio::test]
async fn the_next_step_is_the_catalogues() {
    let error = "PHP Fatal error:  Allowed memory size of 1048576 bytes exhausted";
    let crashed = check_crash(&[], &format!("{error}\n")).await;
    let failing = check(
        &web(),
        &[(
            "web-0",
            log(20, 0, &format!("{error}\n{FAILED}").replacen("PHP", "ERROR PHP", 1)),
        )],
    )
    .await;
    for found in [crashed, failing] {
        assert!(next_step(&found).starts_with("Next: raise memory_limit"), "{found:?}");
    }
}
