//! The default layout's choices, and the tabs that depend on the machine.
//!
//! The harness limits discovery to a test's own directory, so every server here is one that the test starts.

use std::{
    io::{BufRead, BufReader, ErrorKind, Write},
    net::TcpStream,
    os::unix::net::UnixListener,
    process::{Child, Command, Stdio},
};

use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::{
    harness::{House, PATIENCE, installed, until},
    term::Term,
};

const FIXED_TABS: &str = "console traffic cluster vm search";

fn default_house() -> House {
    let house = House::new();
    // The outages of other tests would be announced.
    let host = "pane kind=\"host\" expanded=#true";
    let layout =
        include_str!("../../assets/layouts/default.kdl").replacen(host, &format!("{host} {{ incidents #false; }}"), 1);
    house.file("config/quarterdeck/layouts/default.kdl", &layout);
    house
}

fn attach(house: &House) -> Term {
    let terminal = house.term(&[], 80, 24);
    // Appended tabs can scroll the first ones out of the bar.
    terminal.wait_text("5 search");
    terminal
}

fn tab_names(house: &House) -> String {
    house.act("query-tab-names").replace('\n', " ")
}

fn wait_tabs(house: &House, after_fixed: &str) {
    let expected = format!("{FIXED_TABS} {after_fixed}");
    until(&expected, || (tab_names(house) == expected).then_some(()));
}

fn pane(house: &House, kind: &str) -> Value {
    let panes = house.list("list-panes").into_iter();
    let oldest = panes
        .filter(|pane| pane["kind"] == kind)
        .min_by_key(|pane| pane["id"].as_u64());
    oldest.unwrap()
}

/// Takes a name, listens, and responds with 204. `COUNT` instead returns the number of all other connections.
const SERVER: &str = r#"
import socket, sys
with open("/proc/self/comm", "w") as name:
    name.write(sys.argv[1])
listener, count = socket.create_server(("127.0.0.1", 0)), 0
print("127.0.0.1:%d" % listener.getsockname()[1], flush=True)
while True:
    with listener.accept()[0] as client:
        try:
            count += 1
            if client.recv(4096) == b"COUNT":
                count -= 1
                client.sendall(b"%d" % count)
            else:
                client.sendall(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")
        except OSError:
            pass
"#;

/// A listening process with a given name.
struct Server {
    address: String,
    process: Child,
}

impl Server {
    fn start(house: &House, name_and_flags: &str) -> Self {
        let mut process = Command::new("python3")
            .args(["-c", SERVER])
            .args(name_and_flags.split(' '))
            .current_dir(house.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let address = BufReader::new(process.stdout.take().unwrap()).lines().next().unwrap();
        Self {
            address: address.unwrap(),
            process,
        }
    }

    fn connections(&self) -> u32 {
        exchange(&self.address, "COUNT").parse().unwrap()
    }

    fn assert_not_contacted(&self) {
        assert_eq!(self.connections(), 0);
    }

    fn wait_contacted(&self) {
        until("a connection", || (self.connections() > 0).then_some(()));
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

fn exchange(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    std::io::read_to_string(stream).unwrap()
}

fn write_kubeconfig(house: &House, path: &str, server: &str) {
    let config = serde_json::json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test", "cluster": {"server": format!("http://{server}")}}],
        "users": [{"name": "test", "user": {}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
    });
    house.file(path, &config.to_string());
}

/// Selects the row that contains `text`. A row that a slow scan adds is not selected by itself.
fn select(terminal: &Term, text: &str) {
    terminal.wait_text(text);
    terminal.send(format!("/\"{text}\"\r"));
    terminal.wait_text("] 1/");
}

fn choose(terminal: &Term, text: &str) {
    select(terminal, text);
    terminal.send("\r");
}

#[test]
fn tabs_appear_for_what_is_there_and_connect_only_when_shown() {
    if !installed("python3") {
        return;
    }
    // The console tab would ask Docker for the log of a container in this machine's findings, such as an OOM kill.
    let house = House::new();
    let layout = include_str!("../../assets/layouts/default.kdl").replace("follow \"findings\"", "");
    house.file("config/quarterdeck/layouts/default.kdl", &layout);
    let docker = UnixListener::bind(house.path().join("run/docker.sock")).unwrap();
    docker.set_nonblocking(true).unwrap();
    let (api, etcd) = (Server::start(&house, "apiserver"), Server::start(&house, "etcd"));
    write_kubeconfig(&house, "home/.kube/config", &api.address);
    let terminal = attach(&house);
    wait_tabs(&house, "logs containers kube etcd");
    assert_eq!(house.list("list-tabs")[0]["active"], true);
    terminal.wait_text("5 search");

    // The session's own store is not confused with the etcd.
    let error = house.fails(&["--session", "main", "kv", "put", "ship", "Ada"], 2);
    assert!(error.contains(&format!("--etcd http://{}", etcd.address)), "{error}");
    house.ok(&["--session", "main", "kv", "put", "--sample", "ship", "Ada"]);
    house.ok(&["upgrade"]);
    let panes = house.list("list-panes");
    let detected = panes.iter().filter(|pane| pane["tab_position"].as_u64() > Some(5));
    assert_eq!(Vec::from_iter(detected.map(|pane| pane["lazy"] == true)), [true; 4]);
    assert_eq!(docker.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    api.assert_not_contacted();
    etcd.assert_not_contacted();

    house.act("go-to-tab 7");
    until("a connection to Docker", || docker.accept().ok());
    house.act("go-to-tab 8");
    api.wait_contacted();
    house.act("go-to-tab 9");
    etcd.wait_contacted();
    terminal.wait_text("9 etcd");
}

#[test]
fn tabs_are_appended_at_an_attach_and_only_once() {
    if !installed("python3") {
        return;
    }
    let house = default_house();
    let api = Server::start(&house, "apiserver");
    write_kubeconfig(&house, "etc/rancher/k3s/k3s.yaml", &api.address);
    house.ok(&["attach", "-b"]);
    house.act("new-tab --name mine");
    house.ok(&["upgrade"]);
    assert_eq!(tab_names(&house), format!("{FIXED_TABS} mine"));

    let _first = attach(&house);
    wait_tabs(&house, "mine logs kube");
    let dump = house.act("dump-layout");
    assert!(dump.contains("k3s.yaml") && !dump.contains("detect"), "{dump}");
    house.act(&format!("close-pane --pane-id {}", pane(&house, "kube")["id"]));

    let _docker = UnixListener::bind(house.path().join("run/docker.sock")).unwrap();
    let _second = attach(&house);
    wait_tabs(&house, "mine logs containers");
    api.assert_not_contacted();
}

#[test]
fn a_chosen_listener_is_proxied_and_saved() {
    if !installed("python3") {
        return;
    }
    let house = default_house();
    let nginx = Server::start(&house, "nginx");
    let terminal = attach(&house);
    terminal.leader("2");
    terminal.wait_text("▸ services");
    terminal.wait_text("nginx");
    assert!(house.act("dump-screen").contains("sample"));
    assert_eq!(pane(&house, "proxy")["lazy"], true);
    nginx.assert_not_contacted();

    select(&terminal, "nginx");
    terminal.send("P");
    let title = until("the proxy's address", || {
        let title = pane(&house, "proxy")["title"].as_str()?.to_owned();
        (title.matches("127.0.0.1:").count() == 2).then_some(title)
    });
    assert!(title.ends_with(&nginx.address), "{title}");
    let request = "GET /orders HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n\r\n";
    let response = exchange(title.split(' ').nth(2).unwrap(), request);
    assert!(response.starts_with("HTTP/1.1 204"), "{response}");
    terminal.wait_text("/orders");

    let dump = house.act("dump-layout");
    assert!(dump.contains(&nginx.address) && !dump.contains("/metrics"), "{dump}");
}

#[test]
fn a_chosen_etcd_leaves_the_sessions_store_to_scripts_and_pipes() {
    if !installed("python3") {
        return;
    }
    let house = default_house();
    let etcd = Server::start(&house, "etcd");
    let terminal = attach(&house);
    terminal.leader("3");
    terminal.wait_text(&etcd.address);
    etcd.assert_not_contacted();
    choose(&terminal, &etcd.address);
    etcd.wait_contacted();
    terminal.wait_gone("found etcd");
    terminal.send("\x1b");
    terminal.wait_text("found etcd");
    terminal.send("\r");
    terminal.wait_gone("found etcd");

    let error = house.fails(&["--session", "main", "kv", "put", "ship", "Ada"], 2);
    assert!(error.contains("for the store of pane"), "{error}");
    house.ok(&["--session", "main", "kv", "put", "--sample", "ship", "Ada"]);
    until("the piped record", || {
        let found = house.run(&["--session", "main", "kv", "get", "--sample", "session/started"]);
        found.status.success().then_some(())
    });
    house.act("close-pane");
    terminal.wait_text("3 nodes in this session (sample)");
}

#[test]
fn an_etcd_with_tls_asks_for_certificates_and_a_bad_one_returns_to_the_choice() {
    if !installed("python3") {
        return;
    }
    let house = default_house();
    let etcd = Server::start(&house, "etcd --cert-file=server.pem");
    let terminal = attach(&house);
    wait_tabs(&house, "logs etcd");
    terminal.leader("7");
    terminal.wait_text("enter its certificates");
    terminal.send("\r");
    terminal.wait_text("CA certificate for TLS");
    terminal.send("missing.pem\r");
    terminal.wait_gone("CA certificate for TLS");
    terminal.wait_text("missing.pem");
    terminal.wait_text("enter its certificates");
    etcd.assert_not_contacted();
}

#[test]
fn a_script_that_goes_to_a_tab_gets_the_sample() {
    let house = default_house();
    let terminal = attach(&house);
    house.act("go-to-tab-name cluster");
    assert_eq!(pane(&house, "kv")["lazy"], false);
    terminal.wait_text("3 nodes in this session (sample)");

    // Also when a user has left the tab on its choice.
    terminal.leader("2");
    terminal.wait_text("▸ services");
    house.act("go-to-tab 2");
    terminal.wait_text("console (sample)");
}

#[test]
fn commands_that_look_leave_the_users_list_on_the_screen() {
    let house = default_house();
    let terminal = attach(&house);
    let focused_kind = || {
        let focused = house
            .list("list-panes")
            .into_iter()
            .find(|pane| pane["focused"] == true);
        focused.unwrap()["kind"].clone()
    };
    terminal.leader("4");
    terminal.wait_text("choose a guest");
    assert!(!house.ok(&["vm", "ls"]).contains("demo"));
    assert_eq!(pane(&house, "vm")["lazy"], true);

    // The session's own store starts behind its list.
    terminal.leader("3");
    terminal.wait_text("choose a store");
    house.ok(&["--session", "main", "kv", "scan"]);
    assert_eq!(pane(&house, "kv")["lazy"], false);
    assert_eq!(focused_kind(), "choice");
    terminal.wait_text("return to it");
    terminal.send("G\r");
    terminal.wait_text("(sample)");
    assert_eq!(focused_kind(), "kv");
}

#[test]
fn a_command_gets_the_messages_while_a_user_is_attached() {
    let house = House::new();
    let terminal = house.term(&[], 80, 24);
    terminal.wait_prompt();
    house.run(&["action", "new-pane", "--kind", "absent"]);
    assert!(house.act("messages").contains("unknown pane kind `absent`"));
}

#[test]
fn found_stores_come_first_and_escape_returns_from_the_running_sample() {
    if !installed("python3") {
        return;
    }
    let house = default_house();
    let redis = Server::start(&house, "redis-server");
    let terminal = attach(&house);
    terminal.leader("3");
    terminal.wait_text(&redis.address);
    terminal.send("G\r");
    terminal.wait_text("(sample)");
    let error = house.fails(&["--session", "main", "kv", "put", "ship", "Ada"], 2);
    assert!(error.contains(&format!("--redis {}", redis.address)), "{error}");
    house.ok(&["--session", "main", "kv", "put", "--sample", "ship", "Ada"]);
    let go_back = || {
        terminal.send("\x1b");
        terminal.wait_text("return to it");
    };
    go_back();
    terminal.send("G\r");
    terminal.wait_gone("return to it");
    go_back();
    assert_eq!(
        house.ok(&["--session", "main", "kv", "get", "--sample", "ship"]).trim(),
        "Ada"
    );
    assert!(!house.act("dump-layout").contains("choice"));
    house.act("go-to-tab 3");
    terminal.wait_gone("return to it");
    redis.assert_not_contacted();

    go_back();
    choose(&terminal, &redis.address);
    redis.wait_contacted();
}

#[test]
fn a_database_is_listed_with_the_stores_and_opens_its_own_pane() {
    if !installed("python3") {
        return;
    }
    let house = default_house();
    let [first, second] = ["postgres -D first", "postgres -D second"].map(|name| Server::start(&house, name));
    let terminal = attach(&house);
    terminal.leader("3");
    terminal.wait_text("PostgreSQL or MySQL");
    select(&terminal, &second.address);
    terminal.wait_text("who holds which lock");
    second.assert_not_contacted();

    terminal.send("\r");
    second.wait_contacted();
    first.assert_not_contacted();
    assert_eq!(pane(&house, "db")["focused"], true);
}

#[test]
fn the_only_store_opens_on_an_enter_that_comes_before_the_list() {
    if !installed("python3") {
        return;
    }
    let house = default_house();
    let redis = Server::start(&house, "redis-server");
    let terminal = attach(&house);
    terminal.leader("3\r");
    redis.wait_contacted();
    terminal.wait_text("Esc back");
    terminal.send("\x1b");
    for text in [
        "found redis",
        "\u{2500} Sample \u{2500}",
        "attach to it, read-only (",
        "3 Prefixes",
    ] {
        terminal.wait_text(text);
    }
    assert_eq!(pane(&house, "kv")["lazy"], true);
}

#[test]
fn the_search_tab_takes_text_at_once_and_keeps_another_directory() {
    let house = default_house();
    house.file("home/notes.txt", "the one needle\n");
    house.file("else where/other.txt", "the one needle\n");
    let terminal = attach(&house);
    terminal.leader("5");
    terminal.wait_text("Type to search");
    // The home directory is the last of at most five.
    terminal.send("\x1b[B".repeat(4) + "one needle");
    terminal.wait_text("notes.txt  1");
    terminal.wait_text("1 match in");

    terminal.send("\x0fnowhere\r");
    terminal.wait_text("cannot search");
    terminal.send("\x15../else where\r");
    terminal.wait_text("other.txt  1");
    terminal.wait_gone("notes.txt");
    assert!(house.act("dump-layout").contains("else where"));
    house.ok(&["upgrade"]);
    terminal.wait_text("Type to search");
    terminal.send("one needle");
    terminal.wait_text("1 match in");
    terminal.wait_text("other.txt  1");
}

#[test]
fn a_directory_is_chosen_from_the_list_or_typed() {
    let house = default_house();
    house.file("home/notes.txt", "the one needle\n");
    house.file("else where/other.txt", "the one needle\n");
    let terminal = attach(&house);
    house.act("new-tab --kind search --arg choose=true");
    terminal.wait_text("choose a directory");
    terminal.wait_text("/etc");
    // Keys that follow Enter at once reach the search.
    terminal.send("Gk\rone needle");
    terminal.wait_text("notes.txt  1");

    house.act("new-pane --in-place --kind search --arg choose=true");
    terminal.wait_text("other directory");
    terminal.send("G\rnowhere\r");
    terminal.wait_text("cannot search");
    terminal.send("G\relse where\rone needle");
    terminal.wait_text("other.txt  1");
}

#[test]
fn a_restored_session_repeats_only_the_open_choices() {
    let house = default_house();
    let mut terminal = attach(&house);
    terminal.leader("3");
    terminal.wait_text("built in");
    terminal.send("\r");
    terminal.wait_text("(sample)");
    terminal.leader("2");
    terminal.wait_text("▸ services");
    house.ok(&["kill", "main"]);
    terminal.wait_end();

    let terminal = house.term(&["attach", "--restore", "main"], 80, 24);
    terminal.wait_text("▸ services");
    terminal.leader("3");
    terminal.wait_text("3 nodes in this session (sample)");
}

#[test]
fn a_stored_image_is_offered_after_a_rescan_and_runs_over_the_choice() {
    let house = default_house();
    let terminal = attach(&house);
    terminal.leader("4");
    terminal.wait_text("No image is stored");
    assert!(!house.path().join("home/.local/share").exists());

    let blob = |kind: &str, text: &str| {
        let hex = hex::encode(Sha256::digest(text));
        house.file(&format!("shop/blobs/sha256/{hex}"), text);
        let (media_type, digest) = (format!("application/vnd.oci.image.{kind}"), format!("sha256:{hex}"));
        serde_json::json!({"mediaType": media_type, "digest": digest, "size": text.len()})
    };
    let layer = blob("layer.v1.tar", &"\0".repeat(1024));
    let config = serde_json::json!({"os": "linux", "architecture": "amd64", "rootfs": {"diff_ids": [layer["digest"]]}});
    let config = blob("config.v1+json", &config.to_string());
    let manifest = serde_json::json!({"schemaVersion": 2, "config": config, "layers": [layer]});
    let mut manifest = blob("manifest.v1+json", &manifest.to_string());
    manifest["annotations"] = serde_json::json!({"org.opencontainers.image.ref.name": "v1"});
    let index = serde_json::json!({"schemaVersion": 2, "manifests": [manifest]});
    house.file("shop/index.json", &index.to_string());
    house.file("shop/oci-layout", r#"{"imageLayoutVersion": "1.0.0"}"#);
    let image = format!("oci:{}/shop:v1", house.path().display());
    house.ok(&["image", "pull", &image]);

    terminal.send("r");
    choose(&terminal, "shop:v1");
    // The image has no command, so nothing boots even with KVM.
    let panes = house.wait_panes("the command's exit", |panes| {
        panes.iter().any(|pane| pane["exited"] == true)
    });
    let command = panes.iter().find(|pane| pane["exited"] == true).unwrap()["command"].to_string();
    assert!(command.contains(&format!("--image={image}")), "{command}");
    terminal.wait_text("Enter reruns");
    terminal.send("\x03");
    terminal.wait_text("choose a guest");
}
