//! A kubeconfig that is replaced by one whose context has the same name.

use qd_core::follow::FollowStatus;
use qd_kube::{Command, Error, LogMode, Operation, Reply, Tool};
use qd_kube_client::{Client, ClusterId, Error as ClientError, LogLocation, LogSelector};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};

use crate::{
    engine::{run, start, table, until},
    logs::{lines, named_pod},
    server::{DEADLINE, Response, Server, ok},
};

fn replace_kubeconfig(old: &Server, new: &Server) {
    let path = old.directory.path().join("dev");
    std::fs::copy(new.config().kubeconfig.unwrap(), &path).unwrap();
    // Two writes within one tick of the file system's clock would have the same time.
    std::fs::File::open(path)
        .unwrap()
        .set_modified(std::time::UNIX_EPOCH)
        .unwrap();
}

#[tokio::test]
async fn the_id_depends_on_the_server_and_its_ca_but_not_on_the_login() {
    let server = Server::start();
    let config = server.config();
    let path = config.kubeconfig.as_ref().unwrap();
    let original: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let id = server.client().await.cluster().id;
    std::fs::write(
        path.with_file_name("ca"),
        "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
    )
    .unwrap();
    for (section, field, value) in [
        ("user", "token", "renewed"),
        ("cluster", "server", &format!("{}/k8s/clusters/other", server.url)),
        ("cluster", "certificate-authority", "ca"),
        ("cluster", "tls-server-name", "other"),
        ("cluster", "proxy-url", &server.url),
    ] {
        let mut changed = original.clone();
        changed[format!("{section}s")][0][section][field] = json!(value);
        std::fs::write(path, changed.to_string()).unwrap();
        match Client::connect_to(&config, Some(id)).await {
            Ok(_) => assert_eq!(field, "token"),
            Err(error) => assert!(
                section == "cluster" && matches!(error, ClientError::ClusterChanged { .. }),
                "{error}"
            ),
        }
    }
}

#[tokio::test]
async fn no_operation_reaches_the_new_cluster_until_a_reconnect_drops_the_rows() {
    let (staging, production) = (Server::start(), Server::start());
    staging.route("/pods?limit", [table(&["Name"], &[&["web"]])]);
    staging.route("/pods/web ", [ok(&named_pod("web", "uid-web"))]);
    let (_supervisor, engine) = start(&staging, "pods", false);
    let table = until(&engine, |snapshot| snapshot.table.clone()).await;
    replace_kubeconfig(&staging, &production);
    let tools = [
        Tool::Edit,
        Tool::Shell(None),
        Tool::Debug("x".to_owned()),
        Tool::PortForward(Vec::new()),
    ];
    let logs = Operation::FollowLogs(LogMode::Current, Vec::new());
    for operation in tools.map(Operation::Kubectl).into_iter().chain([logs]) {
        let error = run(&engine, &table, operation).await.unwrap_err();
        assert!(
            matches!(error, Error::Client(ClientError::ClusterChanged { .. })),
            "{error}"
        );
    }
    run(&engine, &table, Operation::Delete).await.unwrap();
    assert_eq!(
        (staging.requests("DELETE").len(), production.requests("").len()),
        (1, 0)
    );
    let reply = engine.ask(Command::Reconnect).await.unwrap().unwrap();
    assert!(matches!(reply, Reply::Changed(notice) if notice.contains(&production.url)));
    assert!(engine.snapshot().table.is_none());
}

#[tokio::test]
async fn a_bound_log_location_does_not_open_in_another_cluster() {
    let (staging, production) = (Server::start(), Server::start());
    let id = staging.client().await.cluster().id;
    let file = production.config().kubeconfig.unwrap();
    let split = |pod: &str| {
        ClusterId::split_location(&id.bind_location(&format!("kube://shop/{pod}?kubeconfig={}", file.display())))
            .unwrap()
    };
    let (text, cluster) = split("web");
    let log = text
        .parse::<LogLocation>()
        .unwrap()
        .follow(cluster, tokio::io::sink(), FollowStatus::default());
    assert!(matches!(log.await, Err(ClientError::ClusterChanged { .. })));
    let (text, cluster) = split("*");
    let logs = text
        .parse::<LogSelector>()
        .unwrap()
        .watch(cluster, FollowStatus::default());
    assert!(matches!(logs.await, Err(ClientError::ClusterChanged { .. })));
}

#[tokio::test]
async fn an_open_log_moves_to_another_server_only_with_its_pod() {
    for (uid, expected) in [("2", "old"), ("1", "new")] {
        let (old, new) = (Server::start(), Server::start());
        old.route("/pods/db ", [ok(&named_pod("db", "1"))]);
        old.route(
            "follow=true",
            [
                Response::Complete(200, lines(&[("05", "first")])),
                Response::Open(lines(&[("06", "old")])),
            ],
        );
        new.route("/pods/db ", [ok(&named_pod("db", uid))]);
        new.route("follow=true", [Response::Open(lines(&[("06", "new")]))]);
        let mut location: LogLocation = "kube://shop/db".parse().unwrap();
        location.kubeconfig = old.config().kubeconfig;
        // The small buffer holds the first stream until the file has been replaced.
        let (writer, mut reader) = tokio::io::duplex(1);
        let _task = tokio::spawn(location.follow(None, writer, FollowStatus::default()));
        reader.read_u8().await.unwrap();
        replace_kubeconfig(&old, &new);
        let mut reader = BufReader::new(reader).lines();
        for expected in ["first", expected] {
            let line = tokio::time::timeout(DEADLINE, reader.next_line()).await.unwrap();
            assert_eq!(line.unwrap().unwrap().split_once(" F ").unwrap().1, expected);
        }
    }
}
