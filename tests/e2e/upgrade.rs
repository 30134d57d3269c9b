//! An upgrade carries VMs and filters across, or is refused.

use std::{
    io::{BufRead, BufReader, Write},
    os::unix::{fs::PermissionsExt, net::UnixListener},
    sync::mpsc,
};

use serde_json::Value;

use crate::{
    harness::{House, until},
    logout::log_out,
    vm::demo,
};

fn first_vm(house: &House) -> Value {
    serde_json::from_str::<Value>(&house.ok(&["vm", "ls", "--json"])).unwrap()[0].take()
}

#[test]
fn a_guest_keeps_its_memory_drive_console_and_run_state() {
    let house = House::new();
    let Some(term) = demo(&house) else { return };
    let drive = || first_vm(&house)["drives"][0]["what"].as_str().unwrap().to_owned();
    std::fs::write(drive(), vec![7; 1 << 20]).unwrap();
    house.ok(&["vm", "api", "put", "/mmds", r#"{"role":"web"}"#]);
    term.send("echo water");
    term.wait_text("echo water");
    house.ok(&["upgrade"]);
    house.ok(&["vm", "pause"]);
    log_out(&house);
    house.ok(&["upgrade"]);
    assert_eq!(first_vm(&house)["state"], "paused");
    house.ok(&["vm", "resume"]);
    house.ok(&["action", "write-chars", "melon\rblk\r"]);
    let console = until("the guest", || {
        Some(house.act("dump-screen --full")).filter(|text| text.contains("restoring it: ok"))
    });
    assert!(console.contains("demo> echo watermelon\nwatermelon"), "{console}");
    assert!(std::fs::read(drive()).unwrap() == vec![7; 1 << 20]);
    assert!(house.ok(&["vm", "api", "get", "/mmds"]).contains("web"));

    house.ok(&["vm", "restart"]);
    assert_eq!(first_vm(&house)["state"], "running");
    house.ok(&["vm", "kill"]);
    house.ok(&["upgrade"]);
    assert_eq!(first_vm(&house)["state"], "not started", "a stopped VM is not booted");
}

#[test]
fn an_upgrade_that_would_lose_a_guest_is_refused_unless_forced() {
    let house = House::new();
    let Some(_term) = demo(&house) else { return };
    let server = house.server_pid("main");
    let older = house.script("older", "exit 2");
    let refusal = house.fails(&["upgrade", "--exe", older.to_str().unwrap()], 1);
    assert!(
        refusal.contains("pane 1") && refusal.contains("cannot take engines over"),
        "{refusal}"
    );

    let smaller = house.script("smaller", "echo 1 no-kv no-vm");
    let refusal = house.fails(&["upgrade", "--exe", smaller.to_str().unwrap()], 1);
    assert!(refusal.contains("has no vm engine"), "{refusal}");

    let drive = house.file("drive", &"x".repeat(4096));
    let update = serde_json::json!({ "drive_id": "scratch", "path_on_host": drive });
    house.ok(&["vm", "api", "patch", "/drives/scratch", &update.to_string()]);
    std::fs::remove_file(&drive).unwrap();
    house.file("drive", &"y".repeat(4096));
    let refusal = house.fails(&["upgrade"], 1);
    assert!(refusal.contains("pane 1") && refusal.contains("replaced"), "{refusal}");
    assert_eq!(first_vm(&house)["pid"], server);
    assert_eq!(first_vm(&house)["state"], "running");

    assert!(
        house
            .fails(&["upgrade", "--force"], 0)
            .contains("VM demo was shut down")
    );
    assert_ne!(house.server_pid("main"), server);
}

#[test]
fn the_next_build_loads_each_configuration_with_the_variables_of_the_server() {
    let house = House::new();
    let pipeline = "sources: {in: {type: internal_logs}}\nsinks: {out: {type: blackhole, inputs: [in]}}\n";
    house.file("ship.yaml", pipeline);
    house.file(
        "home/edge.yaml",
        "listeners: [{name: shop, address: '127.0.0.1:0', mode: forward}]\n",
    );
    let layout = r#"layout {
        pane kind="pipeline" name="ship" { config "ship.yaml"; }
        pane kind="proxy" name="edge" { config "~/edge.yaml"; }
    }"#;
    house.file("l.kdl", layout);
    house.term(&["--layout", "./l.kdl"], 100, 40).wait_text("internal_logs");
    let house = house.env("HOME", "/nonexistent");
    house.ok(&["upgrade"]);

    let server = house.server_pid("main");
    house.file("ship.yaml", &pipeline.replace("blackhole", "pigeon"));
    house.file("home/edge.yaml", "listeners: 5\n");
    let refusal = house.fails(&["upgrade"], 1);
    assert_eq!(refusal.matches("the new build refuses").count(), 2, "{refusal}");
    assert!(refusal.contains("pigeon") && refusal.contains("edge.yaml"), "{refusal}");
    assert_eq!(house.server_pid("main"), server);
}

#[test]
fn a_session_from_before_0_3_0_is_refused_even_if_forced() {
    let house = House::new();
    let socket = house.socket("old");
    let directory = socket.parent().unwrap();
    std::fs::create_dir_all(directory).unwrap();
    std::fs::set_permissions(directory, PermissionsExt::from_mode(0o700)).unwrap();
    let listener = UnixListener::bind(&socket).unwrap();
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok).take(2) {
            stream.write_all(b"QDCK\x03\x00\x050.2.0").unwrap();
            let mut request = String::new();
            BufReader::new(&stream).read_line(&mut request).unwrap();
            sender.send(request).unwrap();
            stream.write_all(b"ok 1 3 0.2.0\n").unwrap();
        }
    });
    for args in [&["upgrade", "old"][..], &["upgrade", "--force", "old"]] {
        let error = house.fails(args, 1);
        assert!(
            error.contains("old: upgrading from qd 0.2.0 is unsupported") && error.contains("from qd 0.3.0 first"),
            "{error}"
        );
    }
    assert_eq!(Vec::from_iter(requests), ["QD! who\n"; 2]);
}

#[test]
fn a_log_pane_keeps_its_filter() {
    let house = House::new();
    house.file("a.log", "{\"msg\":\"apple pie\"}\n{\"msg\":\"banana split\"}\n");
    house.file("l.kdl", r#"layout { pane kind="logs" { path "a.log"; }; }"#);
    let term = house.term(&["--layout", "./l.kdl"], 100, 24);
    term.wait_text("apple");
    term.send("/banana\r");
    term.wait_gone("apple");
    term.wait_mode("VIEW");
    house.ok(&["upgrade"]);
    until("the filtered log", || {
        Some(house.act("dump-screen")).filter(|text| text.contains("banana split") && !text.contains("apple"))
    });
}

#[test]
fn snapshots_are_private() {
    let house = House::new();
    let Some(_term) = demo(&house) else { return };
    house.ok(&["vm", "snapshot", "saved"]);
    let files = std::fs::read_dir(house.path().join("saved")).unwrap();
    let modes = Vec::from_iter(files.map(|file| file.unwrap().metadata().unwrap().permissions().mode() & 0o777));
    assert_eq!(modes, [0o600; 4]);
}
