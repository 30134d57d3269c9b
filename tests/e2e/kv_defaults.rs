//! The defaults of `qd kv`: who may connect, which store a command reaches, what it replaces, and cut output.

use std::{
    fs::File,
    os::unix::process::CommandExt,
    process::{Command, Output},
};

use crate::{
    harness::{House, qd, until},
    kv_cli::{Kv, lines_of_pairs, serve},
};

fn import(kv: &Kv<'_>, words: &str, input: &str) -> Output {
    let input = File::open(kv.0.file("input", input)).unwrap();
    Command::new(qd()).args(kv.args(words)).stdin(input).output().unwrap()
}

fn default_session(house: House) -> House {
    std::fs::remove_file(house.path().join("config/quarterdeck/layouts/default.kdl")).unwrap();
    house.ok(&["attach", "-b", "main"]);
    house.env("QD_SESSION", "main")
}

#[test]
fn serve_admits_other_users_only_with_allow() {
    if !rustix::process::geteuid().is_root() {
        return qd_test_support::skip("needs root, to connect as a second user");
    }
    let house = House::new();
    for (flags, is_open) in [("", false), ("--allow owner", false), ("--allow everyone", true)] {
        let (_server, address) = serve(&house, &format!("--nodes 1 --data d {flags}"));
        Kv(&house, format!("--pd {address}")).retry("put a 1");
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--noproxy", "*", &format!("{address}/metrics")]);
        assert_eq!(curl.uid(65_534).output().unwrap().status.success(), is_open, "{flags}");
    }
}

#[test]
fn a_network_address_is_refused_without_client_certificates() {
    let house = House::new();
    for flags in ["", "--tls-cert server.pem --tls-key server.key"] {
        let command = format!("kv serve --data d --listen 192.0.2.1:0 {flags}");
        let error = house.fails(&Vec::from_iter(command.split_whitespace()), 2);
        assert!(
            error.contains("--allow everyone") && error.contains("--tls-ca"),
            "{error}"
        );
        assert!(!house.path().join("d").exists());
    }
}

#[test]
fn the_sample_is_refused_while_a_real_store_is_configured() {
    let house = default_session(House::new()).env("ETCDCTL_ENDPOINTS", "http://127.0.0.1:1");
    for words in ["put a 1", "get a", "health", "snapshot save backup"] {
        let error = house.fails(&Kv(&house, String::new()).args(words), 2);
        assert!(
            error.contains("--etcd for") && error.contains("--sample for"),
            "{error}"
        );
    }
    let panes = house.list("list-panes");
    assert!(panes.iter().all(|pane| pane["store_address"].is_null()), "{panes:?}");
    let sample = Kv(&house, "--sample".to_owned());
    sample.ok("put a 1");
    assert_eq!(sample.ok("get a"), "1");
    house.fails(&["kv", "get", "a"], 2);
}

#[test]
fn the_sample_is_refused_beside_a_stopped_store() {
    let house = default_session(House::new());
    house.file("var/lib/etcd/default/member/snap/db", "");
    let error = house.fails(&["kv", "health"], 2);
    assert!(error.contains("--etcd ADDRESS for the etcd"), "{error}");
}

#[test]
fn a_store_of_the_users_layout_is_no_sample_and_takes_a_free_port() {
    let house = House::new();
    house.file(
        "config/quarterdeck/layouts/default.kdl",
        "layout { pane kind=\"kv\" { nodes 1; }; }\n",
    );
    house.ok(&["attach", "-b", "main"]);
    let house = house
        .env("QD_SESSION", "main")
        .env("ETCDCTL_ENDPOINTS", "http://127.0.0.1:1");
    house.ok(&["kv", "put", "a", "1"]);
    assert_ne!(house.list("list-panes")[0]["store_address"], "127.0.0.1:2379");
    assert!(house.fails(&["kv", "get", "a", "--sample"], 1).contains("not found"));
}

#[test]
fn flags_of_different_stores_are_refused() {
    let house = House::new();
    for flags in [
        "--etcd 127.0.0.1:1",
        "--user root",
        "--lease 1",
        "--local-certs",
        "--sample",
    ] {
        house.fails(&Kv(&house, format!("--pd 127.0.0.1:1 {flags}")).args("put a 1"), 2);
    }
}

#[test]
fn a_restore_asks_before_it_replaces_a_value() {
    let house = House::new();
    let (_server, address) = serve(&house, "--nodes 1 --data d");
    let kv = Kv(&house, format!("--pd {address}"));
    kv.retry("put a old");
    for words in [
        "put b old",
        "put --raw a old",
        "snapshot save backup",
        "delete b",
        "snapshot restore backup",
    ] {
        kv.ok(words);
    }
    for (keyspace, expected) in [("", "1 key, such as `a`"), (" --raw", "1 raw key, such as `a`")] {
        kv.ok(&format!("put a new{keyspace}"));
        kv.ok("delete b");
        let error = house.fails(&kv.args("snapshot restore backup"), 2);
        assert!(error.contains(expected) && error.contains("--yes"), "{error}");
        assert_eq!(kv.ok(&format!("get a{keyspace}")), "new");
        kv.fails("get b");
        kv.ok("snapshot restore backup --yes");
        assert_eq!(kv.ok(&format!("get a{keyspace}")), "old");
    }
    kv.ok("put a new");
    for (answer, message, value) in [("n\r", "cancelled", "new"), ("y\r", "keys restored", "old")] {
        let terminal = house.term(&kv.args("snapshot restore backup"), 160, 10);
        terminal.wait_text("[y/N]");
        terminal.send(answer);
        terminal.wait_text(message);
        assert_eq!(kv.ok("get a"), value);
    }
}

#[test]
fn an_import_that_would_replace_a_value_writes_nothing() {
    let house = House::new();
    let (_server, address) = serve(&house, "--nodes 1 --data d");
    let kv = Kv(&house, format!("--pd {address}"));
    kv.retry("put k00299 newer");
    let pairs = lines_of_pairs(300, 1);
    assert_eq!(import(&kv, "import", &pairs).status.code(), Some(2));
    assert_eq!(kv.ok("scan"), "k00299\tnewer");
    for words in ["import --yes", "import"] {
        assert!(import(&kv, words, &pairs).status.success(), "{words}");
        assert_eq!(kv.ok("get k00299"), "v");
    }
}

#[test]
fn an_import_takes_blank_lines_and_arrays() {
    let house = House::new();
    let (_server, address) = serve(&house, "--nodes 1 --data d");
    let kv = Kv(&house, format!("--pd {address}"));
    kv.retry("put a 1");
    let lines = "\r\n{\"key\":\"b\",\"value\":\"2\"}\r\n\r\n";
    assert!(import(&kv, "import", lines).status.success());
    let array = "[\n  {\"key\": \"c\", \"value\": \"3\"},\n  {\"key\": \"d\", \"value\": \"4\"}\n]\n";
    let cut = import(&kv, "import", array.trim_end_matches(['\n', ']']));
    assert_eq!(cut.status.code(), Some(1));
    assert_eq!(kv.ok("scan"), "a\t1\nb\t2");
    assert!(import(&kv, "import", array).status.success());
    assert_eq!(kv.ok("scan"), "a\t1\nb\t2\nc\t3\nd\t4");
}

#[test]
fn an_import_applies_a_ttl_or_refuses_it() {
    let house = House::new();
    let (_server, address) = serve(&house, "--nodes 1 --data d");
    let kv = Kv(&house, format!("--pd {address}"));
    kv.retry("put --raw --ttl 1h token abc");
    let exported = kv.ok("export --raw");
    kv.ok("delete --raw token");
    assert_eq!(import(&kv, "import", &exported).status.code(), Some(1));
    assert_eq!(kv.ok("scan"), "");
    assert!(import(&kv, "import --raw", &exported).status.success());
    let again: serde_json::Value = serde_json::from_str(&kv.ok("export --raw")).unwrap();
    assert!((3000..=3600).contains(&again["ttl"].as_u64().unwrap()), "{again}");
}

#[test]
fn only_a_default_limit_gives_status_3() {
    let house = House::new();
    let (_server, address) = serve(&house, "--nodes 1 --data d");
    let kv = Kv(&house, format!("--pd {address}"));
    kv.retry("scan");
    kv.with_input("import", &lines_of_pairs(1001, 1)).line();
    for (words, lines, status) in [
        ("scan", 1000, 3),
        ("scan --json", 1000, 3),
        ("get --prefix k", 1000, 3),
        ("scan k00001", 1000, 0),
        ("scan --limit 1000", 1000, 0),
        ("scan --filter limit:2000", 1001, 0),
        ("scan --count-only", 1, 0),
        ("usage", 22, 0),
        ("usage --limit 20", 22, 0),
        ("usage --limit 2000", 1002, 3),
    ] {
        let output = house.run(&kv.args(words));
        let printed = String::from_utf8_lossy(&output.stdout).lines().count();
        assert_eq!((printed, output.status.code()), (lines, Some(status)), "{words}");
    }
}

#[test]
fn a_default_limit_gives_status_3_except_in_a_ranking() {
    let house = House::new();
    let lines = |format: fn(usize) -> String| String::from_iter((0..30).map(format));
    house.file("a.log", &lines(|index| format!("level=info path=/p{index} msg=ok\n")));
    house.file("a.folded", &lines(|index| format!("app;f{index} 1\n")));
    for (command, status) in [
        (&["logs", "stats", "a.log", "--by", "path"][..], 3),
        (&["probe", "profile", "--file", "a.folded"], 0),
    ] {
        assert_eq!(house.run(command).status.code(), Some(status), "{command:?}");
        house.ok(&[command, &["-n", "5"]].concat());
    }
}

#[test]
fn records_beyond_the_default_limit_give_status_3() {
    let house = House::new();
    house.file(
        "config/quarterdeck/layouts/default.kdl",
        "layout { pane kind=\"kv\" { nodes 1; }; }\n",
    );
    house.ok(&["attach", "-b", "main"]);
    let house = house.env("QD_SESSION", "main");
    let kv = Kv(&house, "--session main".to_owned());
    let count = |output: &Output| String::from_utf8_lossy(&output.stdout).lines().count();
    until("over 1,000 records", || {
        let mut import = Command::new(qd());
        import.args(kv.args("import --yes")).envs(house.vars());
        let input = File::open(house.file("input", &lines_of_pairs(300, 1))).unwrap();
        assert!(import.stdin(input).output().unwrap().status.success());
        (count(&house.run(&["records", "-n", "0"])) > 1000).then_some(())
    });
    let output = house.run(&["records"]);
    assert_eq!((count(&output), output.status.code()), (1000, Some(3)));
    assert_eq!(house.ok(&["records", "-n", "1000"]).lines().count(), 1000);
}
