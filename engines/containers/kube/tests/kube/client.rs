//! Kubeconfigs, errors and watches.

use qd_kube_client::{Client, ClientConfig, Error, ListQuery, WatchEvent};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::server::{DEADLINE, Response, Server, ok, status};

fn from_file(path: impl Into<std::path::PathBuf>) -> ClientConfig {
    ClientConfig {
        kubeconfig: Some(path.into()),
        ..ClientConfig::default()
    }
}

#[tokio::test]
async fn kubeconfigs_are_merged_and_their_errors_name_the_cause() {
    let server = Server::start();
    let [first, second] = ["a", "b"].map(|name| server.kubeconfig(&[name], &json!({})));
    let missing = server.directory.path().join("missing");
    let mut config = from_file(std::env::join_paths([&missing, &first, &second]).unwrap());
    let client = Client::connect(&config).await.unwrap();
    assert_eq!((client.context(), client.namespace()), ("a", "shop"));
    assert_eq!(config.contexts().unwrap(), ["a", "b"]);
    config.context = Some("c".to_owned());
    let error = Client::connect(&config).await.unwrap_err().to_string();
    assert_eq!(error, "context `c` not found in the kubeconfig (known: a, b)");
    assert!(matches!(
        Client::connect(&from_file(&missing)).await,
        Err(Error::NoKubeconfig(_))
    ));

    std::fs::write(&first, "users:\n- name: u\n  user: {token: hunter2\n").unwrap();
    let error = Client::connect(&from_file(&first)).await.unwrap_err().to_string();
    assert!(error.contains("line") && !error.contains("hunter2"), "{error}");
}

#[tokio::test]
async fn token_files_are_trimmed_and_empty_fields_are_unset() {
    let server = Server::start();
    server.route("/x", [ok(&json!(1))]);
    std::fs::write(server.directory.path().join("token"), "from-file\n").unwrap();
    let plugin = json!({"command": "echo", "args": [r#"{"status": {"token": "from-plugin"}}"#]});
    for (user, token) in [
        (json!({"tokenFile": "token"}), "from-file"),
        (json!({"token": "", "exec": plugin}), "from-plugin"),
    ] {
        let client = Client::connect(&from_file(server.kubeconfig(&["a"], &user)))
            .await
            .unwrap();
        client.get("/x").await.unwrap();
        assert_eq!(server.requests(&format!("Bearer {token}")).len(), 1);
    }
}

#[tokio::test]
async fn proxy_errors_name_the_proxy_but_not_its_password() {
    let server = Server::start();
    server.route("CONNECT", [status(403, "")]);
    let (file, proxy) = (
        server.directory.path().join("config"),
        server.url.trim_start_matches("http://"),
    );
    for (scheme, expected) in [
        ("http", &*format!("through proxy {proxy}")),
        ("ftp", "unsupported proxy URL"),
    ] {
        let cluster = json!({"server": server.url, "proxy-url": format!("{scheme}://me:hunter2@{proxy}")});
        let config = json!({
            "current-context": "a",
            "clusters": [{"name": "c", "cluster": cluster}],
            "contexts": [{"name": "a", "context": {"cluster": "c"}}],
            "users": null,
        });
        std::fs::write(&file, config.to_string()).unwrap();
        let result = async { Client::connect(&from_file(&file)).await?.get("/x").await };
        let error = result.await.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn each_status_has_its_own_error() {
    let server = Server::start();
    let client = server.client().await;
    for (code, expected) in [
        (401, Error::Unauthorized("dev".to_owned())),
        (403, Error::Forbidden("why".to_owned())),
        (404, Error::NotFound("why".to_owned())),
        (409, Error::Conflict("why".to_owned())),
        (
            503,
            Error::Api {
                code: 503,
                message: "why".to_owned(),
            },
        ),
    ] {
        server.route(&format!("/{code} "), [status(code, "why")]);
        assert_eq!(client.get(&format!("/{code}")).await, Err(expected));
    }
    server.route("/html", [Response::Complete(200, "<html>".to_owned())]);
    assert!(matches!(client.get("/html").await, Err(Error::InvalidResponse(_))));
    server.route("/cut", [Response::Broken("{".to_owned())]);
    assert!(matches!(client.get("/cut").await, Err(Error::Unreachable { .. })));
}

#[tokio::test]
async fn a_plugin_runs_without_a_terminal_and_again_after_a_rejection() {
    let server = Server::start();
    let connect = async |script: &str| {
        let env = json!([{"name": "COUNT", "value": server.directory.path().join("count")}]);
        let user = json!({"exec": {"command": "sh", "args": ["-c", script], "env": env, "interactiveMode": "Always"}});
        Client::connect(&from_file(server.kubeconfig(&["a"], &user)))
            .await
            .unwrap()
    };
    let script = r#"cat; echo "$KUBERNETES_EXEC_INFO" | grep '"interactive":false' >>"$COUNT"
        echo "{\"status\": {\"token\": \"run$(wc -l <"$COUNT")\"}}""#;
    let client = connect(script).await;
    server.route("/x", [ok(&json!(1)), status(401, ""), ok(&json!(1))]);
    for is_ok in [true, false, true] {
        assert_eq!(client.get("/x").await.is_ok(), is_ok);
    }
    assert_eq!(
        [1, 2].map(|run| server.requests(&format!("Bearer run{run}")).len()),
        [2, 1]
    );

    let error = connect(r"printf 'session expired\n\n  Log in.\n' >&2; exit 3")
        .await
        .get("/x")
        .await
        .unwrap_err();
    assert!(
        matches!(&error, Error::Credentials(cause) if cause.ends_with("session expired Log in.")),
        "{error}"
    );

    // Requests that wait for the same run of the plugin share its failure.
    let client = connect(r#"echo >>"$COUNT"; wc -l <"$COUNT" >&2; exit 1"#).await;
    let (first, second) = tokio::join!(client.get("/x"), client.get("/x"));
    assert_eq!(first, second);
    assert_ne!(client.get("/x").await, first);

    let client = connect("exec sleep 600").await;
    tokio::time::pause();
    assert!(
        client
            .get("/x")
            .await
            .unwrap_err()
            .to_string()
            .contains("timed out after 20 s")
    );
}

#[tokio::test]
async fn a_watch_pages_resumes_from_bookmarks_and_lists_again_when_it_expires() {
    let server = Server::start();
    let object = |name: &str, version: &str| json!({"metadata": {"name": name, "resourceVersion": version}});
    let page = |name: &str, version: &str, token: &str| {
        ok(&json!({"metadata": {"resourceVersion": version, "continue": token}, "items": [object(name, "1")]}))
    };
    let event = |kind: &str, object: Value| format!("{}\n", json!({"type": kind, "object": object}));
    let changes = [("ADDED", "c", "6"), ("DELETED", "a", "7"), ("BOOKMARK", "", "9")];
    let changes = changes
        .map(|(kind, name, version)| event(kind, object(name, version)))
        .concat();
    server.route("resourceVersion=5 ", [Response::Complete(200, changes)]);
    server.route(
        "resourceVersion=9 ",
        [Response::Open(event(
            "ERROR",
            json!({"code": 410, "message": "too old"}),
        ))],
    );
    server.route("resourceVersion=20 ", [Response::Broken("{\"type\": \"ADD".to_owned())]);
    server.route("continue=a%2Bb", [page("b", "5", "")]);
    server.route(
        "limit=500&labelSelector=app%3Dweb",
        [page("a", "5", "a+b"), page("d", "20", ""), page("e", "30", "")],
    );
    let query = ListQuery {
        label_selector: "app=web".to_owned(),
        ..ListQuery::new("/api/v1/pods")
    };
    let mut watch = server.client().await.watch::<Value>(query);
    let name = |object: &Value| object["metadata"]["name"].as_str().unwrap().to_owned();
    for expected in ["=ab", "+c", "-a", "=d", "failed", "=e"] {
        let seen = match timeout(DEADLINE, watch.next()).await.unwrap() {
            WatchEvent::Replaced(list) => format!("={}", String::from_iter(list.items.iter().map(name))),
            WatchEvent::Applied(object) => format!("+{}", name(&object)),
            WatchEvent::Deleted(object) => format!("-{}", name(&object)),
            WatchEvent::Failed { .. } => "failed".to_owned(),
        };
        assert_eq!(seen, expected);
    }
}

#[tokio::test]
async fn a_silent_watch_times_out() {
    let server = Server::start();
    server.route(
        "watch=true",
        [Response::Open("{\"type\": \"ADDED\", \"object\": {}}\n".to_owned())],
    );
    server.route(
        "limit=",
        [ok(&json!({"metadata": {"resourceVersion": "1"}, "items": null}))],
    );
    let mut watch = server.client().await.watch::<Value>(ListQuery::new("/api/v1/pods"));
    assert!(matches!(watch.next().await, WatchEvent::Replaced(_)));
    assert!(matches!(watch.next().await, WatchEvent::Applied(_)));
    tokio::time::pause();
    let WatchEvent::Failed { error, .. } = watch.next().await else {
        panic!("the watch did not fail")
    };
    assert!(error.to_string().ends_with("timed out after 55 s"), "{error}");
}

#[tokio::test]
async fn reads_are_retried_and_writes_only_if_the_server_declined_them() {
    let server = Server::start();
    let (client, done) = (server.client().await, ok(&json!(1)));
    let cut = Response::Broken("{".to_owned());
    server.route("/read", [status(429, "busy"), cut, status(503, "down"), done.clone()]);
    assert_eq!(client.get("/read").await.unwrap(), 1);
    server.route("/declined", [status(429, "busy"), done.clone()]);
    assert_eq!(client.post("/declined", &json!({})).await.unwrap(), 1);
    server.route("/unknown", [status(500, "timeout"), done.clone()]);
    client.delete("/unknown", &json!({})).await.unwrap_err();
    server.route("/forbidden", [status(403, "no"), done]);
    client.get("/forbidden").await.unwrap_err();
    let counts = ["/read", "/declined", "/unknown", "/forbidden"].map(|path| server.requests(path).len());
    assert_eq!(counts, [4, 2, 1, 1]);
}

#[tokio::test]
async fn a_token_that_cannot_be_sent_is_an_error() {
    let server = Server::start();
    let config = from_file(server.kubeconfig(&["a"], &json!({"token": "first\nsecond"})));
    let error = async { Client::connect(&config).await?.get("/x").await };
    let error = error.await.unwrap_err().to_string();
    assert!(error.contains("invalid token") && !error.contains("first"), "{error}");
}
