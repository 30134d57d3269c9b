//! Compares `ssh://`, the collector and shell tools with a query on the host itself.

use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::{fleet::fleet, harness::House, logs_services::Program};

const ZONE: &str = "America/New_York";
/// A host with a collector, and one with shell tools.
const HOSTS: [&str; 2] = ["web1", "plain"];
const LOGS: &str = r#"mkdir logs; cd logs
printf '2024-01-15 10:00:00 INFO winter\n2024-07-15 10:00:00 ERROR summer\n  at pay\n2024-07-15 10:00:01 INFO open' >app.log
echo '2023-07-15 10:00:00 WARN rotated' >app.log.1
echo 'Jul 15 10:00:00 a cron[1]: packed' | gzip >syslog.2.gz; touch -d 2019-08-01 syslog.2.gz
printf 'Dec 31 23:00:00 a cron[1]: old\nJan  1 01:00:00 a cron[1]: new\n' >syslog; touch -d 2021-01-02 syslog
echo '2022-02-02 10:00:00 INFO wide' | iconv -t UTF-16 >wide
printf '2022-02-03 10:00:00 INFO caf\351\r\n' >"it's latin.log"
echo '2022-02-04 10:00:00 INFO hidden' >.hidden.log; : >empty.log
echo '{"time":"2025-01-01 10:00:00","msg":"a","status":"502","duration":"1.5s"}
{"time":"2025-01-01 10:00:01","msg":"b","status":"200","duration":"9ms"}' >api.log"#;

fn shell(house: &House, script: &str) {
    assert!(
        Command::new("sh")
            .args(["-ec", script])
            .current_dir(house.path())
            .status()
            .unwrap()
            .success()
    );
}

/// Returns hosts in [`ZONE`] that run `login` first, and the directory of their logs.
fn hosts_with_logs(login: &str) -> (House, String) {
    let house = fleet(&HOSTS);
    for host in HOSTS {
        house.file(
            &format!("hosts/{host}/login"),
            &format!("export TZ=EST5EDT,M3.2.0,M11.1.0\n{login}"),
        );
    }
    shell(&house, LOGS);
    let directory = format!("{}/logs", house.path().display());
    (house, directory)
}

fn query(house: &House, command: &[&str], flags: &[&str]) -> Output {
    house.run(&[command, flags, &["--json"]].concat())
}

fn remote_queries(house: &House, path: &str, flags: &[&str]) -> [Output; 3] {
    let [collector, shell] = HOSTS.map(|host| query(house, &["fleet", "logs", host, path], flags));
    [
        collector,
        shell,
        query(house, &["logs", "query", &format!("ssh://plain{path}")], flags),
    ]
}

/// Returns the exit status, and these members of each result.
fn results(output: &Output, names: &[&str]) -> (i32, Vec<Value>) {
    let rows = serde_json::Deserializer::from_slice(&output.stdout)
        .into_iter::<Value>()
        .map(Result::unwrap);
    let rows = rows
        .filter(|row| row["missing"].is_null())
        .map(|row| names.iter().map(|name| row[name].clone()).collect());
    (output.status.code().unwrap(), rows.collect())
}

fn assert_reports(output: &Output, status: i32, text: &str) {
    assert!(
        output.status.code() == Some(status) && String::from_utf8_lossy(&output.stderr).contains(text),
        "{text}: {output:?}"
    );
}

#[test]
fn every_reader_returns_the_local_result() {
    let (house, directory) = hosts_with_logs("");
    let path = format!("{directory}/");
    for (flags, status, count) in [
        ("--by time,level,body", 0, 11),
        (
            "--by time,body --timezone Asia/Tokyo --encoding windows-1251 -f time:<2022-02-01",
            0,
            3,
        ),
        ("--by time -f pay", 0, 1),
        ("-f status:5xx", 0, 1),
        ("-f duration:>1s", 0, 1),
        ("-f duration:>1", 2, 0),
    ] {
        let (flags, names) = (Vec::from_iter(flags.split(' ')), ["time", "body", "count", "fields"]);
        let zone = if flags.contains(&"--timezone") {
            &[][..]
        } else {
            &["--timezone", ZONE]
        };
        let local = results(
            &query(&house, &[&["logs", "query", &path], zone].concat(), &flags),
            &names,
        );
        assert_eq!((local.0, local.1.len()), (status, count), "{flags:?}");
        for output in remote_queries(&house, &path, &flags) {
            assert_eq!(results(&output, &names), local, "{flags:?}: {output:?}");
        }
    }
    for output in remote_queries(&house, &format!("{path}*.log"), &["--count"]) {
        assert_eq!(results(&output, &["count"]), (0, vec![json!([6])]), "{output:?}");
    }
    let on_host = |flags: &[&str]| query(&house, &["fleet", "logs", "web1", &path], flags);
    assert_eq!(
        results(&on_host(&["-f", "host:web1 status:5xx"]), &["body"]).1,
        [json!(["a"])]
    );
    assert_eq!(
        results(&on_host(&["--grep", "^  at pay|a/b"]), &["level"]).1,
        [json!(["error"])]
    );
    assert_reports(&on_host(&["-f", "host:web1 duration:>1"]), 2, "add a unit");
    assert_reports(&on_host(&["--by", "stauts"]), 0, "unknown field");
}

#[test]
fn each_host_looks_up_a_service_with_its_rotated_files() {
    let (house, _) = hosts_with_logs("");
    // The collector sees the whole machine, so no other test's program may have this name.
    let name = format!("cart{}x", std::process::id());
    house.file("cart/out.log.1", "2024-01-01 10:00:00 ERROR night\n");
    let _cart = Program::start(&house, &name, "cart/out.log", "2024-01-02 10:00:00 ERROR morning\n");
    let read = |host, name| query(&house, &["fleet", "logs", host, "--service", name], &["--by", "body"]);
    let output = read("web1", &name);
    let (status, mut bodies) = results(&output, &["body"]);
    bodies.sort_by_key(Value::to_string);
    let expected = vec![json!(["morning"]), json!(["night"])];
    assert_eq!((status, bodies), (0, expected), "{output:?}");
    for (host, name, text) in [
        ("web1", "absent-one", "`absent-one` not found"),
        ("plain", &name, "without the collector"),
    ] {
        let output = read(host, name);
        assert_reports(&output, 3, text);
        assert_eq!(results(&output, &["body"]).1, [Value::Null; 0]);
    }
}

#[test]
fn every_reader_reports_text_that_does_not_decode() {
    let (house, directory) = hosts_with_logs("");
    shell(
        &house,
        "mkdir bare; echo '2022-02-02 10:00:00 INFO wide' | iconv -t UTF-16LE >bare/ERRORLOG",
    );
    let path = format!("{}/bare/", house.path().display());
    for output in remote_queries(&house, &path, &["--count", "-f", "wide"]) {
        assert_reports(&output, 3, "--encoding utf-16le");
    }
    for output in remote_queries(&house, &path, &["--count", "-f", "wide", "--encoding", "utf-16le"]) {
        assert_eq!(results(&output, &["count"]), (0, vec![json!([1])]), "{output:?}");
    }
    for (word, status) in [("caf", 0), ("café", 3)] {
        for output in remote_queries(&house, &format!("{directory}/*latin.log"), &["--count", "-f", word]) {
            assert_reports(&output, status, "not valid UTF-8");
        }
    }
}

#[test]
fn json_has_no_list_of_an_entrys_secrets() {
    let house = fleet(&HOSTS);
    let table = "time|user|password|message\n2026-01-31T12:00:00Z|ann|plum4711|refused\n";
    let log = house.file("logins.log", table);
    for host in HOSTS {
        let output = house.ok(&["fleet", "logs", host, log.to_str().unwrap(), "--json"]);
        assert!(
            output.contains("ann|plum4711") && !output.contains("\"secrets\""),
            "{output}"
        );
    }
}

#[test]
fn a_pane_reads_a_remote_log_in_its_hosts_zone() {
    let (house, directory) = hosts_with_logs("");
    let (location, filter) = (
        format!("ssh://plain{directory}/syslog"),
        "time:>=2021-01-01T06:00 time:<2021-01-01T06:01",
    );
    let term = house.term(
        &["--layout", "single", "logs", "view", &location, "-f", filter],
        200,
        24,
    );
    term.wait_text("1/2");
}

#[test]
fn every_reader_names_what_it_cannot_read() {
    // Without its capabilities, root is subject to permissions.
    let login = r#"[ "$(id -u)" != 0 ] || exec setpriv --bounding-set=-all --inh-caps=-all sh -c "$3""#;
    let (house, directory) = hosts_with_logs(login);
    shell(
        &house,
        r"cd logs; mkdir -p open closed deep/er/est; cp api.log open; cp api.log deep; printf '\2\0\0\0\n' >deep/wtmp
        chmod 0 closed app.log.1; head -c 30 syslog.2.gz >cut.gz",
    );
    for (pattern, text, count) in [
        ("*/api.log", "logs/closed", 4),
        ("app.log*", "app.log.1", 3),
        ("deep/", "deep/er", 2),
    ] {
        for output in remote_queries(&house, &format!("{directory}/{pattern}"), &["--count"]) {
            assert_reports(&output, 3, text);
            assert_eq!(results(&output, &["count"]).1, [json!([count])], "{output:?}");
        }
    }
    for (name, text) in [
        ("closed/", "denied"),
        ("closed/a.log", "denied"),
        ("cut.gz", "truncated"),
    ] {
        for output in remote_queries(&house, &format!("{directory}/{name}"), &[]) {
            assert_reports(&output, 3, text);
        }
    }
    shell(&house, "chmod 700 logs/closed");
}

#[test]
fn a_partial_journal_is_incomplete() {
    let house = fleet(&HOSTS);
    let journalctl = r#"case $* in
        *json*) echo '{"__REALTIME_TIMESTAMP":"1777622400000000","_SYSTEMD_UNIT":"a.service","MESSAGE":"mine"}' ;;
        -q*) ;;
        *) echo 'Hint: You are currently not seeing messages from other users and the system.' >&2 ;;
    esac"#;
    for home in [".", "hosts/web1", "hosts/plain"] {
        house.script(&format!("{home}/bin/journalctl"), journalctl);
    }
    let (local, names) = (
        query(&house, &["logs", "query", "journal://"], &[]),
        ["time", "body", "fields"],
    );
    assert_reports(&local, 3, "only this user's entries");
    assert_eq!(results(&local, &["body"]).1, [json!(["mine"])]);
    for host in HOSTS {
        let remote = query(&house, &["fleet", "logs", host, "journal://"], &[]);
        assert_eq!(results(&remote, &names), results(&local, &names));
    }
}

#[test]
fn merged_statistics_equal_those_of_all_files() {
    let house = fleet(&HOSTS);
    let [first, second] = [("web1", 0..3000), ("plain", 3000..3100)].map(|(host, range)| {
        let line = |n| {
            format!(
                "time=2025-01-01T10:{:02}:00Z msg=done host={host} path=/{} duration={n}s\n",
                n % 60,
                n % 3
            )
        };
        house
            .file(&format!("hosts/{host}/a.log"), &String::from_iter(range.map(line)))
            .display()
            .to_string()
    });
    for flags in [
        "--json",
        "--by host,path --sort p99",
        "--by pattern --bucket 30m --json",
    ] {
        let run = |command: &[&str]| house.ok(&[command, &Vec::from_iter(flags.split(' '))].concat());
        assert_eq!(
            run(&["fleet", "logs", "web1", "plain", "~/a.log", "--stats"]),
            run(&["logs", "stats", &first, &second])
        );
    }
    let stats = |hosts, field| {
        query(
            &house,
            &["fleet", "logs", hosts, "~/a.log", "--stats"],
            &["--by", field],
        )
    };
    let output = stats("plain,gone", "host");
    assert_reports(&output, 3, "gone: Connection refused");
    assert_eq!(results(&output, &["host", "count"]).1, [json!(["plain", 100])]);
    assert_reports(&stats("web1", "pth"), 2, "unknown field `pth`");
}

#[test]
fn following_continues_after_a_lost_connection_or_reports_the_gap() {
    let (house, directory) = hosts_with_logs("[ -e ../../down ] && exit 255; echo $$ >pid");
    shell(
        &house,
        "echo 'order 1' >logs/o.log; echo 'order 0' >logs/o.log.7; touch -d 2020-01-01 logs/o.log.7",
    );
    let path = format!("{directory}/o.log");
    let mut term = house.term(
        &["fleet", "logs", "web1", "plain", &path, "--follow", "--no-install"],
        240,
        50,
    );
    let expect = |text: &str| HOSTS.iter().for_each(|host| term.wait_text(&format!("{host}: {text}")));
    let cut = "touch down; kill -9 $(cat hosts/*/pid)";
    expect("order 1");
    shell(&house, "echo 'order 2' >>logs/o.log");
    expect("order 2");
    shell(&house, cut);
    expect("the connection was lost; reconnecting");
    shell(
        &house,
        "cd logs; echo 'order 3' >>o.log; mv o.log o.log.1; echo 'order 4' >o.log; rm ../down",
    );
    expect("order 4");
    shell(&house, "echo 'order 5' >>logs/o.log");
    expect("order 5");
    let text = term.text();
    assert_eq!(
        [0, 1, 2, 3, 4, 5].map(|n| text.matches(&format!("order {n}")).count()),
        [0, 2, 2, 2, 2, 2],
        "{text}"
    );
    assert!(
        text.matches("reconnected").count() == 2 && !text.contains("missing"),
        "{text}"
    );
    shell(
        &house,
        &format!("{cut}; rm logs/o.log*; echo 'order 6' >logs/o.log; rm down"),
    );
    expect("order 6");
    expect(&format!("{path} was truncated or replaced"));
    term.send("\x03");
    assert_eq!(term.wait_end(), 3);
}

#[test]
fn followed_lines_have_the_fields_of_their_header_also_in_a_rotated_copy() {
    let house = fleet(&HOSTS);
    let log = house.file(
        "a.log",
        "#Version: 1.0\n#Fields: date time cs-uri-stem queue\n2025-01-01 10:00:00 /old 7\n",
    );
    let term = house.term(
        &[
            "fleet",
            "logs",
            "web1,plain",
            log.to_str().unwrap(),
            "--follow",
            "--no-install",
            "-f",
            "queue:>5",
        ],
        160,
        24,
    );
    let expect = |text: &str| {
        HOSTS
            .iter()
            .for_each(|host| term.wait_text(&format!("{host}: 2025-01-01 {text}")))
    };
    expect("10:00:00 /old");
    shell(&house, "echo '2025-01-01 10:00:01 /new 8' >>a.log");
    expect("10:00:01 /new");
    shell(
        &house,
        "echo '2025-01-01 10:00:02 /last 9' >>a.log; cp a.log a.log.1; : >a.log",
    );
    expect("10:00:02 /last");
}
