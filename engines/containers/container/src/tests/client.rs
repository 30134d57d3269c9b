use std::sync::Arc;

use serde_json::json;

use crate::tests::daemon;
use crate::{ClientSet, Endpoint, Inventory, Operation, PruneScope, ResourceKind};

async fn connect(setting: &str) -> Result<ClientSet, String> {
    let result = ClientSet::connect(Some(setting.to_owned())).await;
    result.map_err(|error| error.to_string())
}

#[test]
fn endpoints_are_parsed_and_keep_their_meaning_as_text() {
    for (text, canonical) in [
        ("/run/a.sock", "unix:///run/a.sock"),
        ("tcp://a.test", "http://a.test:2375"),
        ("https://[::1]", "https://[::1]:2376"),
        (
            "https://a.test:1/?insecure&certs=/c",
            "https://a.test:1?certs=/c&insecure",
        ),
        ("local:///state", "local:///state"),
    ] {
        let endpoint: Endpoint = text.parse().unwrap();
        assert_eq!(endpoint.to_string(), canonical);
        assert_eq!(canonical.parse::<Endpoint>().unwrap(), endpoint);
    }
    for text in [
        "",
        "a.sock",
        "unix://a",
        "tcp://",
        "tcp://a:x",
        "tcp://a/b",
        "https://a?x",
        "npipe://a",
        "/a\nb",
    ] {
        assert!(text.parse::<Endpoint>().is_err(), "{text}");
    }
}

#[tokio::test]
async fn the_version_is_the_newest_that_both_sides_support() {
    let (_dir, daemon) = daemon(&[]);
    for (versions, expected) in [
        (["1.12", "1.41"], "1.41"),
        (["1.44", "1.99"], "1.57"),
        (["1.80", "1.99"], "1.80"),
    ] {
        daemon.state().versions = versions;
        connect(&daemon.endpoint).await.unwrap().list(false).await.unwrap();
        let request = daemon.state().requests.pop().unwrap();
        assert_eq!(request, format!("GET /v{expected}/containers/json?all=true"));
    }
}

#[tokio::test]
async fn rows_have_state_ports_and_usage_and_survive_odd_containers() {
    let (_dir, daemon) = daemon(&["web", "oom", "broken"]);
    {
        let mut state = daemon.state();
        let any = |address| json!({"HostIp": address, "HostPort": "8080"});
        let web = state.find("web").unwrap();
        web["NetworkSettings"] = json!({"Ports": {"53/udp": null, "80/tcp": [any("0.0.0.0"), any("::")]}});
        web["State"]["Health"] = json!({"Status": "unhealthy", "Log": [{"Output": "old"}, {"Output": "refused\n"}]});
        // Podman's name for the state, and its empty health.
        let killed = json!({"Status": "stopped", "ExitCode": 137, "OOMKilled": true, "Health": {"Status": ""}});
        state.change("oom", "die", killed);
        state.find("broken").unwrap()["Damaged"] = json!(true);
    }
    let rows = connect(&daemon.endpoint).await.unwrap().list(true).await.unwrap().rows;
    let [broken, oom, web] = &rows[..] else {
        panic!("{rows:?}")
    };
    assert_eq!(
        broken.container.error.as_deref(),
        Some("cannot inspect it: layer not known")
    );
    assert_eq!((broken.container.restarts, broken.usage.memory), (None, None));
    assert_eq!(
        (&*oom.container.status, oom.container.exit_code),
        ("exited OOM", Some(137))
    );
    assert_eq!((oom.container.health.as_ref(), oom.usage.cpu), (None, None));
    assert_eq!((&*web.container.status, web.container.exit_code), ("unhealthy", None));
    assert_eq!(web.container.health_output.as_deref(), Some("refused"));
    assert_eq!(
        (&*web.container.ports, web.container.finished),
        ("8080->80/tcp 53/udp", None)
    );
    assert_eq!((web.usage.cpu, web.usage.memory), (Some(25.0), Some(3 << 20)));
    assert_eq!((web.usage.net_rate, web.usage.disk_rate), (Some(150), None));
    assert!(!format!("{rows:?}").contains("hunter2"));
}

#[tokio::test]
async fn the_run_command_omits_image_defaults_and_masks_secrets() {
    let (_dir, daemon) = daemon(&["web"]);
    daemon.state().find("web").unwrap()["HostConfig"] = json!({
        "ReadonlyRootfs": true, "Binds": ["/srv/a b:/data:ro"], "NetworkMode": "bridge", "NanoCpus": 1_500_000_000,
        "RestartPolicy": {"Name": "on-failure", "MaximumRetryCount": 3},
        "PortBindings": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "8080"}, {"HostIp": "", "HostPort": ""}]},
    });
    let clients = connect(&daemon.endpoint).await.unwrap();
    let (client, web) = clients.find("web").await.unwrap();
    assert_eq!(
        client.run_command(&web, false).await.unwrap(),
        "docker run -d --read-only --name web -v '/srv/a b:/data:ro' --restart on-failure:3 -p 127.0.0.1:8080:80/tcp \
         -p 80/tcp --cpus 1.5 -e 'MODE=a b' -e 'DB_PASSWORD=[redacted]' shop/app:1"
    );
    assert!(client.run_command(&web, true).await.unwrap().contains("hunter2"));
}

#[tokio::test]
async fn a_name_beats_an_id_prefix_and_an_ambiguous_one_is_refused() {
    // The ID of `web` begins with 77.
    let ((_a, first), (_b, second)) = (daemon(&["web"]), daemon(&["77", "web"]));
    second.state().find("web").unwrap()["Id"] = json!("abc");
    let clients = connect(&format!("{},{}", first.endpoint, second.endpoint))
        .await
        .unwrap();
    let error = async |key| clients.find(key).await.err().unwrap().to_string();
    assert!(error("web").await.contains("ambiguous"));
    assert_eq!(error("../version").await, "container `../version` not found");
    let (client, found) = clients.find("77").await.unwrap();
    assert_eq!(found.name, "77");
    let refusal = client
        .perform(
            &found,
            &Operation::Remove {
                force: false,
                volumes: false,
            },
        )
        .await;
    assert_eq!(refusal.unwrap_err().to_string(), "the container is running");
}

#[tokio::test]
async fn a_missing_and_a_dead_socket_get_advice() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("podman.sock");
    let error = connect(socket.to_str().unwrap()).await.err().unwrap();
    assert!(
        error.contains("socket not found") && error.contains("enable --now podman.socket"),
        "{error}"
    );
    drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
    let error = connect(socket.to_str().unwrap()).await.err().unwrap();
    assert!(error.contains("connection refused"), "{error}");
}

#[tokio::test]
async fn tls_verifies_the_daemon_and_presents_the_client_certificate() {
    let (dir, _daemon) = daemon(&["web"]);
    let (certs, socket) = (dir.path().to_owned(), dir.path().join("docker.sock"));
    let identity = || rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (server, client) = (identity(), identity());
    let write = |name: &str, pem: String| std::fs::write(certs.join(name), pem).unwrap();
    write("server.key", server.signing_key.serialize_pem());
    let clients = qd_tls::ClientAuth::Required(qd_tls::roots(Some(vec![client.cert.der().clone()])).unwrap());
    let key = qd_tls::read_key(&certs.join("server.key")).unwrap();
    let config = (qd_tls::server_builder(clients).unwrap()).with_single_cert(vec![server.cert.der().clone()], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("https://{}?certs={}", listener.local_addr().unwrap(), certs.display());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                let mut daemon = tokio::net::UnixStream::connect(&socket).await.unwrap();
                let _ = tokio::io::copy_bidirectional(&mut stream, &mut daemon).await;
            }
        }
    });

    write("ca.pem", server.cert.pem());
    assert!(connect(&endpoint).await.is_err());
    write("cert.pem", client.cert.pem());
    write("key.pem", client.signing_key.serialize_pem());
    assert_eq!(
        connect(&endpoint).await.unwrap().list(false).await.unwrap().rows.len(),
        1
    );
    write("ca.pem", identity().cert.pem());
    assert!(
        connect(&endpoint)
            .await
            .err()
            .unwrap()
            .contains("invalid peer certificate")
    );
    assert!(connect(&format!("{endpoint}&insecure")).await.is_ok());
}

#[tokio::test]
async fn a_prune_keeps_the_members_of_podman_pods() {
    let (_dir, daemon) = daemon(&["loose", "member"]);
    daemon.state().is_podman = true;
    for (name, pod) in [("loose", ""), ("member", "1")] {
        daemon.state().change(name, "die", json!({"Status": "exited"}));
        daemon.state().find(name).unwrap()["Pod"] = json!(pod);
    }
    let mut scope = PruneScope::default();
    scope.kinds.push(ResourceKind::Container);
    let inventory = Inventory::load(&[daemon.endpoint.parse().unwrap()], &scope.kinds).await;
    let plan = inventory.plan_removal(&|one| scope.contains(one));
    assert_eq!(Vec::from_iter(plan.iter().map(|one| &one.name)), ["loose"]);
}
