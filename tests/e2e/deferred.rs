//! Lazy panes of the default layout, and panes whose files would block the session.

use serde_json::Value;

use crate::harness::{House, until};

fn default_session() -> House {
    let house = House::new();
    std::fs::remove_file(house.path().join("config/quarterdeck/layouts/default.kdl")).unwrap();
    house.ok(&["attach", "-b"]);
    house
}

fn pane(house: &House, kind: &str) -> Value {
    let panes = house.list("list-panes");
    panes.into_iter().find(|pane| pane["kind"] == kind).unwrap()
}

fn lazy_kinds(house: &House) -> String {
    let panes = house.list("list-panes");
    let lazy = panes.iter().filter(|pane| pane["lazy"] == true);
    Vec::from_iter(lazy.map(|pane| pane["kind"].as_str().unwrap())).join(" ")
}

#[test]
fn the_default_layout_starts_only_its_first_tab() {
    let house = default_session();
    let panes = house.list("list-panes");
    let first = panes.iter().filter(|pane| pane["tab_position"] == 1);
    assert_eq!(
        Vec::from_iter(first.map(|pane| pane["kind"].as_str().unwrap())),
        ["terminal", "host", "logs"]
    );
    assert!(panes.iter().all(|pane| pane["exited"] == false), "{panes:?}");
    assert_eq!(lazy_kinds(&house), "proxy pipeline kv vm search");
    assert!(!house.path().join("state/quarterdeck/engines/main/kv").exists());

    house.act("go-to-tab 2");
    until("the shown tab to start", || {
        (lazy_kinds(&house) == "kv vm search").then_some(())
    });
}

#[test]
fn commands_start_the_pane_that_they_address() {
    let house = default_session();
    house.ok(&["--session", "main", "kv", "put", "ship", "Ada"]);
    assert_eq!(lazy_kinds(&house), "proxy pipeline vm search");
    // The pipe has kept the session's first record for the store.
    until("the piped record", || {
        let found = house.run(&["--session", "main", "kv", "get", "session/started"]);
        String::from_utf8_lossy(&found.stdout)
            .contains("started the session")
            .then_some(())
    });

    assert!(
        house
            .fails(&["proxy", "stat", "--name", "other"], 1)
            .contains("cannot connect")
    );
    assert_eq!(lazy_kinds(&house), "proxy pipeline vm search");
    house.ok(&["proxy", "stat"]);
    house.act(&format!("dump-screen --pane-id {}", pane(&house, "search")["id"]));
    house.act("add-pipe pipeline --from session");
    assert_eq!(lazy_kinds(&house), "vm");
    // The command fails without KVM and QEMU, but the pane still opens.
    house.run(&["vm", "metrics", "demo"]);
    assert_eq!(lazy_kinds(&house), "");
}

#[test]
fn commands_that_look_start_nothing_that_they_do_not_name() {
    let house = default_session();
    assert_eq!(house.ok(&["vm", "ls", "--json"]).trim(), "[]");
    for command in ["vm metrics", "vm api", "vm api GET /"] {
        let error = house.fails(&Vec::from_iter(command.split(' ')), 1);
        assert!(error.contains("no VM is running"), "{command}: {error}");
    }
    house.fails(&["vm", "metrics", "vm"], 1);
    house.act(&format!("list-panes --pane-id {}", pane(&house, "vm")["id"]));
    house.ok(&["--layout", "single", "attach", "-b", "other"]);
    let error = house.fails(&["--session", "other", "proxy", "stat"], 1);
    assert!(error.contains("no proxy is running"), "{error}");
    house.ok(&["kill", "other"]);
    assert_eq!(lazy_kinds(&house), "proxy pipeline kv vm search");
}

#[test]
fn a_name_or_a_read_starts_only_one_of_several_lazy_panes() {
    let house = House::new();
    let layout = r#"layout {
        tab focus=#true { pane; }
        tab { pane kind="kv" name="first" { lazy #true; listen "127.0.0.1:0"; }; }
        tab { pane kind="kv" name="second" { lazy #true; listen "127.0.0.1:0"; }; }
        tab { pane kind="vm" name="web" { lazy #true; }; }
    }"#;
    house.file("lazy.kdl", layout);
    house.ok(&["--layout", "./lazy.kdl", "attach", "-b"]);
    house.fails(&["vm", "metrics", "demo"], 1);
    house.ok(&["--session", "main", "kv", "scan"]);
    assert_eq!(lazy_kinds(&house), "kv vm");
    house.run(&["vm", "metrics", "web"]);
    assert_eq!(lazy_kinds(&house), "kv");
}

#[test]
fn the_pipe_picker_offers_lazy_panes() {
    let house = default_session();
    let t = house.term(&["attach"], 120, 40);
    t.wait_text("cluster");
    house.act("pipe-picker");
    t.wait_text("the pipeline pipeline");
    t.wait_text("keys of kv");
}

#[test]
fn reading_a_lazy_vm_s_console_starts_it() {
    let house = default_session();
    // The command fails without KVM and QEMU, but the pane still opens.
    house.run(&["kernel", "--vm", "demo"]);
    assert_eq!(lazy_kinds(&house), "proxy pipeline kv search");
}

#[test]
fn an_upgrade_keeps_started_panes_running_and_lazy_ones_lazy() {
    let house = default_session();
    house.ok(&["--session", "main", "kv", "put", "ship", "Ada"]);
    let address = pane(&house, "kv")["store_address"].clone();
    house.ok(&["upgrade"]);
    assert_eq!(lazy_kinds(&house), "proxy pipeline vm search");
    assert!(house.ok(&["--session", "main", "kv", "get", "ship"]).contains("Ada"));
    assert_eq!(pane(&house, "kv")["store_address"], address);
}

#[test]
fn a_named_pipe_as_a_configuration_fails_only_its_pane() {
    let house = House::new();
    house.ok(&["attach", "-b"]);
    let pipe = house.path().join("pipe.yaml");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RUSR).unwrap();
    for kind in ["proxy", "pipeline", "vm"] {
        let config = format!("config={}", pipe.display());
        let output = house.run(&["action", "new-pane", "--kind", kind, "--arg", &config]);
        assert_eq!(output.status.code(), Some(1));
        let id = String::from_utf8(output.stdout).unwrap();
        let screen = house.act(&format!("dump-screen --pane-id {}", id.trim()));
        assert!(screen.contains("it is a named pipe"), "{kind}: {screen}");
    }
}

#[test]
fn a_command_in_the_low_default_shell_opens_its_pane_in_a_tab() {
    let house = default_session();
    let terminal = house.term(&[], 80, 24);
    terminal.wait_prompt();
    terminal.wait_text("6 logs");
    terminal.line(&format!(
        "{} proxy --name front --listen 127.0.0.1:0 --to 127.0.0.1:1",
        crate::harness::qd()
    ));
    let panes = house.wait_panes("the new pane", |panes| panes.len() == 10);
    let opened = &panes[9];
    assert_eq!(
        (&opened["tab_name"], &opened["kind"], &opened["rows"]),
        (&"front".into(), &"proxy".into(), &20.into())
    );
    house.ok(&["proxy", "stat", "--name", "front"]);
}
