//! An incident from its cause to its bundle, on real parts: a deploy log names an endpoint, a pipe writes it to the store, another
//! gives it to the proxy, and requests begin to fail. `tests/real/session/incident.py` runs the same under a hundred kills.

use crate::{
    console::{append, records, status, wait_record},
    harness::{House, until},
    proxy::{Origin, address, get},
    survive::kill,
};

const LAYOUT: &str = r#"layout {
    tab name="shell" focus=#true { pane; }
    tab name="logs" { pane kind="logs" name="app" { path "app.log"; }; pane kind="logs" name="deploy" { path "deploy.log"; }; }
    tab name="traffic" { pane kind="proxy" { listen "127.0.0.1:0"; to "127.0.0.1:1"; }; }
    tab name="cluster" { pane kind="kv" { listen "127.0.0.1:0"; }; }
    pipe from="deploy" to="kv" filter="endpoint:*" key="services/{service}" value="{endpoint}"
    pipe from="kv" to="proxy" prefix="services/"
    alert name="errors" filter="status:>=500" above="20%" of="status:*" within="20s"
}"#;

fn deploy(house: &House, origin: &Origin) {
    append(
        house,
        "deploy.log",
        &format!(
            "{{\"level\":\"info\",\"msg\":\"rolled out\",\"service\":\"shop\",\"endpoint\":\"{}\"}}\n",
            origin.at
        ),
    );
    wait_record(house, &format!("event:endpoints \"{}\"", origin.at));
}

#[test]
fn an_alert_leads_to_the_request_its_log_line_and_the_key_and_the_bundle_replays_elsewhere() {
    let (good, bad) = (Origin::new(200, 0), Origin::new(500, 0));
    let house = House::new().config("hooks {\n    on \"alert-fired\" run=\"echo $QD_NAME >$HOME/hook\"\n}\n");
    let editor = house.script(
        "editor",
        &format!("for file; do :; done; printf {} >\"$file\"", good.at),
    );
    let house = house.env("EDITOR", editor.to_str().expect("a path"));
    house.file("config/quarterdeck/layouts/default.kdl", LAYOUT);
    house.file("app.log", "");
    house.file("deploy.log", "");
    let t = house.term(&[], 100, 30);
    t.wait_prompt();
    t.shell("echo calm$((1+1))");
    deploy(&house, &good);
    assert_eq!(get(address(&house), "/orders/1"), 200);

    // Rules and keys outlive a server.
    kill(&house);
    t.wait_text("server ended");
    until("the endpoints again", || {
        (status(&house)["pipes"][1]["delivered"] == 1).then_some(())
    });

    let at = address(&house);
    deploy(&house, &bad);
    append(
        &house,
        "app.log",
        "{\"level\":\"error\",\"msg\":\"no table orders_v2\"}\n",
    );
    wait_record(&house, "orders_v2");
    let wire = t.bytes();
    assert_eq!(get(at, "/orders/2"), 500);
    t.wait_text("alert errors: 100%");
    t.wait_wire(wire, b"\x1b]9;alert errors");
    until("the hook", || {
        std::fs::read_to_string(house.path().join("home/hook"))
            .ok()
            .filter(|text| text == "errors\n")
    });

    // Two keys show all three, and a third goes to any of them.
    let change = format!("put services/shop = \"{}\"", bad.at);
    let around = || {
        t.leader("A");
        t.wait("cause and effect", |s| {
            ["around", "GET /orders/2 500", "no table orders_v2", &change]
                .iter()
                .all(|w| s.contents().contains(w))
        });
        t.screen(|s| s.rows(0, 100).collect::<Vec<String>>())
    };
    let go_to = |row: &str| {
        let digit = around()
            .iter()
            .rfind(|line| line.contains(row))
            .and_then(|line| line.chars().nth(2))
            .filter(char::is_ascii_digit);
        t.send(
            digit
                .unwrap_or_else(|| panic!("no key for {row}\n{}", t.text()))
                .to_string(),
        );
        t.wait_gone("around");
    };
    go_to("GET /orders/2 500");
    t.wait_text("X-Odd");
    go_to("no table orders_v2");
    t.wait_text("rolled out");
    t.send("tb");
    t.wait_text("X-Odd");
    // The digit marks a pane's newest record, and the election after the kill may be recorded after this change.
    let rows = around();
    let [from, to] =
        ["GET /orders/2 500", &change].map(|text| rows.iter().rposition(|row| row.contains(text)).expect(text));
    t.send("j".repeat(to - from) + "\r");
    t.wait_text("e edit");
    t.send("e");
    t.wait_text("write services/shop");
    t.send("y");
    until("the fix", || {
        (records(&house, &format!("event:endpoints \"{}\"", good.at))
            .iter()
            .any(|r| r["time"].as_str() > wait_record(&house, "event:alert-fired")["time"].as_str()))
        .then_some(())
    });
    until("the error rate falls", || {
        assert_eq!(get(at, "/orders/3"), 200);
        (status(&house)["alerts"][0]["firing"] == false).then_some(())
    });
    t.leader("N");
    t.wait_text("note:");
    t.line("it's the -v2 rollout");
    wait_record(&house, "event:note \"it's the -v2\"");
    house.act("time live");
    house.act("export incident.qdb");
    let shell = house.act("dump-screen --pane-id 1");

    let elsewhere = House::new();
    std::fs::copy(house.path().join("incident.qdb"), elsewhere.path().join("i.qdb")).expect("the bundle");
    drop((t, house));
    assert!(
        elsewhere
            .ok(&["records", "-f", "i.qdb", "--show", "layout.kdl"])
            .contains("prefix=\"services/\"")
    );
    let mut r = elsewhere.term(&["replay", "i.qdb"], 100, 30);
    r.wait_text("services/shop");
    assert_eq!(elsewhere.act("dump-screen --pane-id 1"), shell);
    r.leader("3");
    r.wait_text("/orders/2");
    r.leader("A");
    r.wait_text(&change);
    r.send("q");
    r.wait_gone("around");
    for refused in [
        "new-pane",
        "write-chars x",
        "add-pipe exec:true",
        "note x",
        "rerun-pane",
        "override-layout ops",
    ] {
        let words: Vec<&str> = ["action"].into_iter().chain(refused.split(' ')).collect();
        assert!(elsewhere.fails(&words, 1).contains("read-only"), "{refused}");
    }
    r.send("q");
    assert_eq!(r.wait_end(), 0);
    until("no session is left", || {
        elsewhere.ok(&["ls", "-q"]).is_empty().then_some(())
    });
}
