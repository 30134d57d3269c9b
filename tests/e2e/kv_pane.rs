//! The KV pane on a real etcd, through the release binary: its keys as a tree, values that are written and taken back, and a
//! member that dies.

use std::process::Command;

use crate::{
    harness::{House, installed},
    peers::{Etcd, is_there},
    screen::golden,
    term::Term,
};

fn open(house: &House, etcd: &Etcd, more: &str, cols: u16, rows: u16) -> Term {
    let pane = format!("pane kind=\"kv\" name=\"store\" {{ etcd \"{}\"; {more} }}", etcd.url(0));
    house.file(
        "config/quarterdeck/layouts/kv.kdl",
        &format!("layout {{ tab {{ {pane}; }} }}\n"),
    );
    let t = house.term(&["--layout", "kv"], cols, rows);
    t.wait_text("1/1 up");
    t
}

#[test]
fn keys_are_browsed_written_and_taken_back() {
    if !is_there() {
        return;
    }
    let etcd = Etcd::start(1, None);
    let house = House::new();
    let editor = house.script("editor", "shift $(($# - 1)); sed -i 's/5/7/' \"$1\"");
    let house = house.env("EDITOR", &editor.display().to_string());
    let t = open(&house, &etcd, "write #true", 80, 24);
    t.wait_text("leader");
    t.wait_text("in step");
    t.send("2");
    t.wait_text("there is no key");
    for (key, value) in [("zone", "eu"), ("app/limit", "{\"most\": 5}"), ("app/users/ada", "1")] {
        t.send("+");
        t.wait_text("key = value:");
        t.send(format!("\x15{key} = {value}\r"));
        t.wait_text(&format!("{key} is written"));
    }
    // A folder opens in place, and a value below.
    t.wait_text("+ app/");
    t.send("gg\r");
    t.wait_text("+ users/");
    t.send("jd");
    t.wait_text("\"most\": 5");
    golden("kv-keys", &t);
    t.send("e");
    t.wait_text("write app/limit, 11 bytes?");
    t.send("y");
    t.wait_text("\"most\": 7");
    t.send("\x1b[C");
    t.wait_text("{\"most\": 5}");
    t.send("u");
    t.wait_text("app/limit is written");
    // A deletion is conditional on the revision in the row.
    t.wait_text("11B         6");
    // Deleted and brought back.
    t.send("D");
    t.wait_text("delete app/limit?");
    t.send("y");
    t.wait_text("app/limit is deleted");
    t.send("u");
    t.wait_text("app/limit is written");
    // A filter looks through all keys, also those of closed folders.
    t.send("d");
    t.wait_gone("[history]");
    t.send("/type:number\r");
    t.wait_text("app/users/ada");
    t.wait_gone("zone");
    t.wait_text("[type:number] 1/3");
    t.send("\x1b");
    t.wait_text("zone");
    // What others write is seen as it comes.
    if installed("etcdctl") {
        t.send("gk\x15app/\r");
        t.wait_gone("zone");
        t.wait_text("limit");
        t.send("ggf");
        t.wait_text("0 changes since");
        let put = Command::new("etcdctl")
            .env("ETCDCTL_API", "3")
            .args([
                "--endpoints",
                &etcd.url(0),
                "put",
                "app/limit/new",
                "from\u{1b}]0;x\u{7}outside",
            ])
            .output()
            .expect("etcdctl runs");
        assert!(put.status.success(), "{}", String::from_utf8_lossy(&put.stderr));
        t.wait_text("1 change since");
        t.wait_text("app/limit/new");
        assert!(
            !t.wire(0).windows(5).any(|w| w == b"\x1b]0;x"),
            "what is in a value stays text"
        );
    }
}

#[test]
fn a_member_that_dies_is_seen_and_what_cannot_be_done_has_a_reason() {
    if !is_there() {
        return;
    }
    let mut etcd = Etcd::start(1, None);
    let house = House::new();
    let t = open(&house, &etcd, "", 100, 30);
    t.wait_text("only looks; W lets it write");
    t.send("a");
    t.wait_text("compare the replicas");
    t.wait_text("not now: this pane only looks");
    t.wait_text("not now: only with the nodes of the session's own cluster");
    t.send("\x1b");
    t.wait_text("in step");
    etcd.kill(0);
    t.wait_text("0/1 up");
    t.wait_text("n1 does not answer: connection refused");
    t.wait_text("cannot be asked");
    etcd.run(0);
    t.wait_text("1/1 up");
    t.wait_text("n1 is up");
    // The small screen, too, has what matters.
    t.resize(40, 10);
    t.wait_text("n1");
    t.resize(80, 24);
    t.send("5");
    t.wait_text("[5 Events]");
    t.send("/event:down\r");
    t.wait_gone("n1 is up");
    t.wait_text("n1 does not answer");
}

#[test]
fn a_layout_that_names_no_cluster_is_told_so() {
    let house = House::new();
    house.file(
        "config/quarterdeck/layouts/kv.kdl",
        "layout { tab { pane kind=\"kv\" { etcd \"ftp://x\"; }; }; }\n",
    );
    let t = house.term(&["--layout", "kv"], 100, 20);
    t.wait_text("is no endpoint");
}

#[test]
fn the_layout_that_people_get_has_a_store_to_break_and_repair() {
    let house = House::new();
    std::fs::remove_file(house.path().join("config/quarterdeck/layouts/default.kdl")).expect("it is there");
    let t = house.term(&[], 80, 24);
    t.wait_prompt();
    t.leader("3");
    t.wait_text("3/3 up");
    t.wait_text("leader");
    t.send("2");
    t.wait_text("session/");
    t.send("+");
    t.wait_text("key = value:");
    t.send("\x15ship = Ada\r");
    t.wait_text("ship is written");
    // The leader dies: another is elected, and what was written is there.
    t.send("1");
    t.send("/role:leader\r");
    t.wait_text("[role:leader] 1/3");
    t.send("D");
    t.wait_text("elect another leader");
    t.send("y");
    t.wait_text("2/3 up");
    t.send("2");
    t.wait_text("Ada");
    t.send("1\\");
    t.wait_text("stopped");
    t.send("/state:stopped\r");
    t.wait_text("[state:stopped] 1/3");
    t.send("r");
    t.wait_text("3/3 up");
    t.send("\\");
    t.wait("all in step", |s| s.contents().matches("in step").count() == 3);
    // It lies below the state directory.
    assert!(house.path().join("state/quarterdeck/engines/main/kv").is_dir());
}
