//! Opens the state that each release wrote: `state-VERSION.tar.gz`. Each archive has the contents of the
//! one before it, and those of the engines that are new.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    process::Command,
    sync::mpsc,
};

use serde_json::{Value, json};

use super::DIR;
use crate::{
    harness::{House, PATIENCE, installed, until},
    kv_cli::serve,
    logs_cli::Beside,
    proxy::ask,
    worker::Dev,
};

const RELEASES: [&str; 5] = ["0.1.0", "fe26cdc3", "84a136d9", "074d8674", "b4ed63db"];

fn unpacked() -> impl Iterator<Item = House> {
    unpacked_since(RELEASES[0])
}

fn unpacked_since(first: &str) -> impl Iterator<Item = House> + use<> {
    let start = RELEASES.iter().position(|version| *version == first).unwrap();
    RELEASES.into_iter().skip(start).map(|version| {
        let house = House::new();
        let mut tar = Command::new("tar");
        tar.args(["--no-same-owner", "-mxzf", &format!("{DIR}/state-{version}.tar.gz")]);
        assert!(tar.current_dir(house.path()).status().unwrap().success());
        house
    })
}

fn check_keys(house: &House, address: &str) {
    let export = |flags: &[&str]| -> BTreeMap<String, String> {
        let text = house.ok(&[&["kv", "export", "--hex", "--pd", address], flags].concat());
        let field = |pair: &Value, name: &str| pair[name].as_str().unwrap().to_owned();
        let pairs = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        pairs.map(|pair| (field(&pair, "key"), field(&pair, "value"))).collect()
    };
    let mut expected: BTreeMap<_, _> = (1..=200)
        .map(|n| (hex::encode(format!("app/{n:03}")), hex::encode(format!("value {n:03}"))))
        .collect();
    expected.extend([
        (
            hex::encode("large"),
            hex::encode((1..=20_000).map(|n| format!("{n}\n")).collect::<String>()),
        ),
        (hex::encode(b"\0\xff"), hex::encode(b"\0\xff\x80")),
        (hex::encode("changed"), hex::encode("new")),
    ]);
    assert!(export(&[]) == expected, "the keys differ");
    assert_eq!(
        export(&["--raw"]),
        [(hex::encode("plain"), hex::encode("raw-value"))].into()
    );
}

#[test]
fn a_store() {
    for house in unpacked() {
        let (_server, address) = serve(&house, "--data kv");
        check_keys(&house, &address);
        let kv = |words: &[&str]| house.ok(&[&["kv"], words, &["--pd", &address]].concat());
        assert_eq!(kv(&["regions"]).lines().count(), 1 + 3);
        kv(&["put", "changed", "newer"]);
        assert_eq!(kv(&["get", "changed"]), "newer\n");
        kv(&["check"]);
    }
}

#[test]
fn a_backup() {
    for house in unpacked() {
        let (_server, address) = serve(&house, "--data empty");
        house.ok(&["kv", "snapshot", "restore", "backup.jsonl", "--pd", &address]);
        check_keys(&house, &address);
    }
}

#[test]
fn a_bundle_and_a_recording() {
    for house in unpacked() {
        assert!(
            house
                .ok(&["records", "-f", "incident.qdb", "--show", "layout.kdl"])
                .contains("second")
        );
        // A recording has a tab for each pane.
        for (file, tab, title) in [
            ("incident.qdb", "1", "first"),
            ("state/quarterdeck/recordings/stored.db", "3", "shell"),
        ] {
            let notes = house.ok(&["records", "-f", file, "-n", "0", "event:note"]);
            assert!(
                (1..=20).all(|n| notes.contains(&format!("stored note {n} "))),
                "{file}: {notes}"
            );
            let term = house.term(&["replay", house.path().join(file).to_str().unwrap()], 120, 70);
            term.wait_text(&format!("{tab} {title}"));
            term.leader(tab);
            term.wait_text("screen-42");
        }
    }
}

#[test]
fn a_session() {
    for house in unpacked() {
        house.ok(&["attach", "-b", "--restore", "stored"]);
        let panes = house.list("list-panes");
        let names: Vec<_> = panes
            .iter()
            .map(|pane| json!([pane["tab_name"], pane["title"]]))
            .collect();
        assert_eq!(
            json!(names),
            json!([["first", "shell"], ["first", "job"], ["second", "other"]])
        );
        assert_eq!(
            (&panes[1]["command"], &panes[1]["pid"]),
            (&json!(["sleep", "600"]), &Value::Null)
        );
        let dump = format!("dump-screen --full --pane-id {}", panes[0]["id"]);
        until("the saved text", || {
            house.act(&dump).contains("screen-42").then_some(())
        });
    }
}

#[test]
fn the_kv_and_d1_data_of_a_worker() {
    for house in unpacked_since("fe26cdc3") {
        let (_dev, address) = Dev::start(&house, "worker");
        let (_, response) = ask(address, "GET", "/", "");
        assert!(response.ends_with(r#"["stored",{"n":7},"tea"]"#), "{response}");
    }
}

#[test]
fn a_durable_object() {
    for house in unpacked_since("84a136d9") {
        let (_dev, address) = Dev::start(&house, "durable");
        let (_, response) = ask(address, "GET", "/", "");
        assert!(response.ends_with(r#"[3,"row"]"#), "{response}");
    }
}

#[test]
fn an_image_store() {
    for house in unpacked_since("fe26cdc3") {
        let dir = house.path().join("images");
        let house = house.env("QD_IMAGE_DIR", dir.to_str().unwrap());
        let images: Vec<Value> = serde_json::from_str(&house.ok(&["image", "ls", "--json"])).unwrap();
        assert_eq!(Vec::from_iter(images.iter().map(|image| &image["size"])), [10240]);
    }
}

#[test]
fn the_identities_of_a_stores_nodes() {
    for house in unpacked_since("074d8674") {
        let emptied = house.path().join("kv/3");
        std::fs::remove_dir_all(&emptied).unwrap();
        std::fs::create_dir(&emptied).unwrap();
        let (_server, address) = serve(&house, "--data kv");
        until("the emptied node to be refused", || {
            let output = house.run(&["kv", "status", "--json", "--pd", &address]);
            let status: Value = serde_json::from_slice(&output.stdout).ok()?;
            let states = Value::from_iter(status["nodes"].as_array()?.iter().map(|node| node["state"].clone()));
            (states == json!(["up", "up", "failed"])).then_some(())
        });
        check_keys(&house, &address);
    }
}

#[test]
fn the_facts_of_a_host() {
    for house in unpacked_since("074d8674") {
        for file in ["watched/facts.json", "watched/watched.qdb", "watched/watched.db"] {
            let findings: Vec<Value> =
                serde_json::from_str(&house.ok(&["host", "findings", "--json", "--file", file])).unwrap();
            let full = findings.iter().find(|finding| finding["rule"] == "disk-full").unwrap();
            assert_eq!(
                json!([full["subject"], full["culprit_name"]]),
                json!(["/srv/data", "sleep"]),
                "{file}"
            );
            let report = house.ok(&["host", "report", "--file", file]);
            assert!(report.contains("/srv/data/orders.csv"), "{file}: {report}");
        }
    }
}

#[test]
fn the_log_lines_of_a_bundle() {
    for house in unpacked_since("074d8674") {
        let lines = house.ok(&["records", "-f", "watched/watched.qdb", "--show", "logs.json"]);
        assert!(
            (1..=300).all(|n| lines.contains(&format!("stored line {n} of 300"))),
            "{lines}"
        );
    }
}

#[test]
fn the_bundle_of_a_fleet() {
    for house in unpacked_since("074d8674") {
        let records = house.ok(&["records", "-f", "watched/fleet.qdb", "-n", "0", "--json", "host:web1"]);
        let fields = |line| serde_json::from_str::<Value>(line).unwrap()["fields"].take();
        let mut all = records.lines().map(fields);
        assert!(
            all.any(|fields| fields["event"] == "finding-began" && fields["rule"] == "disk-full"),
            "{records}"
        );
    }
}

#[test]
fn a_build_cache() {
    if !installed("npm") {
        return;
    }
    for house in unpacked_since("074d8674") {
        // Other versions of the tools may give another key, and the task then runs again.
        let log = house.ok(&["build", "--cwd", "built"]);
        assert!(log.contains("built-42"), "{log}");
        let output = std::fs::read_to_string(house.path().join("built/lib/dist/out")).unwrap();
        assert_eq!(output, "stored\n");
    }
}

#[test]
fn the_copies_of_configuration_files() {
    for house in unpacked_since("b4ed63db") {
        let store = qd_repair::config_files::VersionStore::new(house.path().join("served/quarterdeck"));
        assert_eq!(store.paths("shop"), ["/srv/shop/shop.ini"]);
        let versions = store.history("/srv/shop/shop.ini").versions();
        let texts = Vec::from_iter(versions.map(|version| String::from_utf8(version.bytes).unwrap()));
        assert_eq!(texts, ["[shop]\nsession_ttl = 3600\n", "[shop]\nsession_ttl = 0\n"]);
    }
}

#[test]
fn the_saved_tab_of_a_service() {
    for house in unpacked_since("b4ed63db") {
        let state = house.path().join("served");
        let house = house.env("XDG_STATE_HOME", state.to_str().unwrap());
        house.ok(&["attach", "-b", "--restore", "served"]);
        let mut panes = house.list("list-panes");
        assert_eq!(panes.len(), 14);
        panes.retain(|pane| pane["tab_name"] == "shop");
        let kinds = Value::from_iter(panes.iter().map(|pane| pane["kind"].clone()));
        assert_eq!(kinds, json!(["service", "traffic", "logs", "files", "terminal"]));
        assert!(house.act("dump-layout").contains(r#"companion "files""#));
    }
}

/// Accepts HTTP requests, and sends each line of their bodies.
fn receive_lines(listener: &TcpListener, lines: &mpsc::Sender<String>) -> Option<()> {
    loop {
        let mut stream = BufReader::new(listener.accept().ok()?.0);
        let head: Vec<_> = (&mut stream)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .collect();
        let length = head
            .iter()
            .find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok())?;
        for line in (&mut stream).take(length).lines() {
            lines.send(line.ok()?).ok()?;
        }
        stream
            .get_mut()
            .write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
            .ok()?;
    }
}

#[test]
fn a_log_buffer() {
    for house in unpacked() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let sink = json!({
            "type": "http", "inputs": ["in"], "uri": format!("http://{}/", listener.local_addr().unwrap()),
            "encoding": {"codec": "text"}, "healthcheck": {"enabled": false},
            "buffer": {"type": "disk", "max_size": 300_000_000},
        });
        let source = json!({"type": "file", "include": [house.path().join("none.log")]});
        let config =
            json!({"data_dir": house.path().join("buffer"), "sources": {"in": source}, "sinks": {"out": sink}});
        house.file("p.json", &config.to_string());
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || receive_lines(&listener, &sender));
        let _pipeline = Beside::start(&house, "pipeline", &["logs", "run", "-c", "p.json"]);
        let received: BTreeSet<_> = (0..500).map(|_| lines.recv_timeout(PATIENCE).unwrap()).collect();
        assert_eq!(received, (1..=500).map(|n| format!("undelivered {n:03}")).collect());
    }
}
