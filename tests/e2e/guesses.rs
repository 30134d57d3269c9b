//! Commands that operators type without the manual.

use std::{net::TcpListener, process::Command};

use serde_json::Value;

use crate::harness::House;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Returns one field of each row that a command prints as JSON.
fn column(house: &House, line: &str, field: &str) -> Vec<Value> {
    let rows: Vec<Value> = serde_json::from_str(&house.ok(&words(line))).unwrap();
    rows.iter().map(|row| row[field].clone()).collect()
}

#[test]
fn the_flags_of_ps_and_ss_select_and_order_rows() {
    let (house, pid) = (House::new(), std::process::id());
    let sizes = column(&house, "ps aux --sort=-%mem -n 2 -ojson --duration 100ms", "rss_bytes");
    assert!(sizes.len() == 2 && sizes[0].as_u64() >= sizes[1].as_u64(), "{sizes:?}");
    assert_eq!(
        column(&house, &format!("ps -fp {pid} -o json --duration 100ms"), "pid"),
        [pid]
    );
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    for guess in ["ss -tulpn ", "lsof -nP -i:"] {
        let line = format!("{guess}{port} --format json --duration 100ms --filter pid:{pid}");
        assert!(column(&house, &line, "port").contains(&port.into()), "{line}");
    }
}

#[test]
fn a_report_is_written_to_the_named_file() {
    let house = House::new();
    assert_eq!(house.ok(&words("report -o report.md --duration 100ms")), "");
    house.fails(&words("report -f report.md -o ./report.md"), 2);
    assert!(
        std::fs::read_to_string(house.path().join("report.md"))
            .unwrap()
            .starts_with("# ")
    );
    assert!(house.fails(&words("report -o json"), 2).contains("qd findings --json"));
}

#[test]
fn a_flag_of_another_command_points_to_it() {
    let house = House::new();
    for (line, pointer) in [
        ("report --json", "qd findings --json"),
        ("logs -f deploy/web -n shop", "qd kube logs"),
    ] {
        let error = house.fails(&words(line), 2);
        assert!(error.contains(pointer), "{line}: {error}");
    }
}

#[test]
fn top_prints_once_into_a_pipe() {
    let text = House::new().ok(&words("top -n 2 --duration 100ms"));
    let (vitals, table) = text.split_once("\n\n").unwrap();
    assert!(vitals.contains("\nmemory "), "{text}");
    assert_eq!(table.lines().count(), 3, "{text}");
}

#[test]
fn tmuxs_commands_reach_only_the_named_session() {
    let house = House::new();
    house.ok(&words("new -d -s one"));
    house.ok(&words("new-session -ds two"));
    assert_eq!(column(&house, "sessions --sort -name -n 1 -o json", "name"), ["two"]);
    assert_eq!(column(&house, "ls -n 1 --json", "name"), ["one"]);
    assert_eq!(column(&house, "-o json ls", "name"), ["one", "two"]);
    house.ok(&words("-s two new-window -n extra"));
    assert!(column(&house, "list-windows -t two -o json", "name").contains(&"extra".into()));
    assert!(!column(&house, "list-windows -t one -o json", "name").contains(&"extra".into()));
    for line in [
        "kill-session -a -t one",
        "kill-session -t --all",
        "kill -9 one",
        "stop one",
        "-s one close-tab",
        "list kill one",
    ] {
        house.fails(&words(line), 2);
    }
    assert!(house.fails(&words("kill 1234"), 1).contains("`qd top`"));
    house.ok(&words("kill-session -t two"));
    assert_eq!(house.ok(&words("list -q")), "one\n");
}

#[test]
fn a_near_miss_names_the_whole_command() {
    let house = House::new();
    for (line, expected) in [
        ("fndings", "'qd findings'"),
        ("host sokets", "'qd host sockets'"),
        ("slowlog", "'qd kv redis slowlog'"),
        ("ps --jsno", "'qd host processes --json'"),
        ("action new-window", "`qd action new-tab`"),
        ("redis-cli -p 7 -h db.invalid del k", "--redis=db.invalid:7"),
        ("etcdctl --endpoints db.invalid:7 del k", "`qd kv delete k "),
        ("restart nginx", "`qd manage restart NAME`"),
        ("docker rm -H unix:///absent web", "`qd container rm -H "),
    ] {
        let error = house.fails(&words(line), 2);
        assert!(error.contains(expected), "{line}: {error}");
    }
    assert!(house.fails(&words("vm console nope"), 1).contains("VM nope not found"));
}

#[test]
fn a_near_miss_is_never_destructive() {
    let house = House::new();
    for (line, forbidden) in [
        ("kil", "kill"),
        ("dele", "delete"),
        ("container prun", "prune"),
        ("kill --al", "--all"),
        ("delete-session x --forc", "--force"),
        ("action quot", "quit"),
    ] {
        let error = house.fails(&words(line), 2);
        assert!(!error.contains(forbidden), "{line}: {error}");
    }
}

#[test]
fn the_help_starts_with_examples_and_knows_the_shortcuts() {
    let house = House::new();
    let help = house.ok(&["--help"]);
    assert_eq!(
        help.lines().take(8).filter(|line| line.starts_with("  qd")).count(),
        5,
        "{help}"
    );
    assert!(help.lines().all(|line| line.len() <= 80), "{help}");
    assert!(help.contains("Commands:\n Diagnose\n  why "), "{help}");
    assert_eq!(house.ok(&["version"]), house.ok(&["--version"]));
    assert!(house.ok(&words("help ps")).contains("-n, --limit <N>"));
    assert!(house.ok(&words("help detach")).contains("qd action detach"));
    assert!(house.ok(&words("completion bash")).contains(" dmesg "));
    assert!(house.ok(&words("setup --generate-man")).contains(".SH SHORTCUTS"));
}

#[test]
fn every_shortcut_leads_to_a_command() {
    let house = House::new();
    let list = house.ok(&words("help shortcuts"));
    let phrases = Vec::from_iter(
        list.lines()
            .filter_map(|line| line.strip_prefix("qd ")?.split("  ").next()),
    );
    assert!(phrases.contains(&"dmesg"), "{list}");
    for phrase in phrases {
        let first_names = phrase.split(' ').filter_map(|word| word.split('|').next());
        house.ok(&Vec::from_iter(["help"].into_iter().chain(first_names)));
    }
}

#[test]
fn the_kernel_log_is_cut_from_its_end() {
    let house = House::new();
    house.file("kernel.log", "[    1.000000] one\n[    2.000000] two\n");
    assert_eq!(house.ok(&words("dmesg -T -n 1 kernel.log")), "[    2.000000] two\n");
}

#[test]
fn grep_prints_what_the_systems_grep_does() {
    let house = House::new();
    house.file(
        "a",
        "one\nTwo\na|b\nf(x)\naab\na+b\nx{2}\n*star\nback\\slash\n$5 a^b\n-n ]\n",
    );
    house.file("b", "two words\n");
    house.file("dir/.hidden", "one\n");
    house.file("tree/old/kept", "one\n");
    house.file("tree/old/older", "one\n");
    for line in [
        "-rn one dir",
        "-r --exclude=.h* one dir",
        "-i --exclude=a two a b",
        "-il --include=a two a b",
        "-c --exclude=a one a",
        "-r --exclude-dir=dir one dir a",
        "-r --exclude=old* one tree",
        "-hi two a b",
        "-L one a b",
        "-s one a absent",
        "-c one a b",
        "-co a a",
        "a|b a",
        "-E one|Two a",
        r"one\|Two a",
        "f(x) a",
        "a+b a",
        r"a\+b a",
        "x{2} a",
        r"a\{2\} a",
        r"\(a\)\1 a",
        "*star a",
        r"[\] a",
        "[]x] a",
        "$5 a",
        "a^b a",
        r"\<words\> b",
        "^[[:upper:]] a",
        "-F a+b a",
        "-e -n -e one a",
        "-A1 -w one a",
        "-vx one a",
        "-Eo a+? a",
        "-o [0-9]* a",
        r"-e \(z\)z -e \(a\)\1 a",
        "-f b a b",
        "-q absent a",
    ] {
        let theirs = Command::new("grep")
            .args(words(line))
            .current_dir(house.path())
            .output()
            .unwrap();
        let ours = house.run(&words(&format!("grep {line}")));
        assert_eq!(
            String::from_utf8_lossy(&ours.stdout),
            String::from_utf8_lossy(&theirs.stdout),
            "{line}"
        );
        assert_eq!(ours.status.code(), theirs.status.code(), "{line}");
    }
    assert!(house.fails(&words("grep -T one a"), 2).contains("qd search"));
}
