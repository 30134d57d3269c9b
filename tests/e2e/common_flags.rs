//! `--since`, `--until`, `--filter` and `--json` on every command.

use serde_json::Value;

use crate::harness::{House, qd, until};

const ALL: &str = "--since --until --filter --json";
const NO_TIME: &str = "--since --until";
const NO_ROWS: &str = "--since --until --filter";

/// Commands whose arguments are not qd's own: those of ripgrep, grep, ruff, runc, turbo, an action or the configuration.
const FOREIGN: &str = "search, grep, lint, oci, build, action, detach, edit, options";

/// The flags that make no sense for a command, by reason. Every other command must take all four.
const EXCEPTIONS: &[(&str, &str)] = &[
    // They only group other commands.
    (
        ALL,
        "kv, kv snapshot, pod, probe, vm, worker, worker d1, worker d1 migrations, worker kv, worker kv key, \
         worker kv bulk, worker kv namespace",
    ),
    // They are interactive, or run a program or a server.
    (
        ALL,
        "attach, watch, welcome, replay, run, container run, container exec, container shell, logs run, logs vrl, \
         kv serve, proxy, vm run, vm demo, vm linux, vm jail, vm restore, vm console",
    ),
    (ALL, "demo, mcp"),
    // They show a change, ask, and make it.
    (
        ALL,
        "manage, manage edit, manage test, manage restart, manage reload, manage revert, manage rollback",
    ),
    (NO_ROWS, "map"),
    // Its periods end at a change or now.
    ("--until --filter", "compare"),
    ("--json", "logs view"),
    // They change or check something, and the exit status is their result.
    (
        ALL,
        "kill, kill-all-sessions, delete-session, delete-all-sessions, upgrade, pipe, container start, container stop, \
         container restart, container kill, container pause, container unpause, container rm, logs validate, \
         logs replay, logs test, kv unsafe-recover, proxy check, \
         vm snapshot, kv unsafe-trust",
    ),
    // They print one result from Redis, or select their rows by an operand.
    (
        NO_ROWS,
        "kv redis, kv redis status, kv redis health, kv redis check, kv redis get, kv redis describe, \
         kv redis prefixes, kv redis bigkeys, kv redis hotkeys, kv redis info, kv redis config, \
         kv redis config get, kv redis config set, kv redis config rewrite, kv redis ping, kv redis monitor, \
         kv redis put, kv redis delete, kv redis delete-matching, kv redis expire, kv redis persist, \
         kv redis kill-client, kv redis kill-script, kv redis save, kv redis rewrite-aof, kv redis reset-slowlog, \
         kv redis unpause, kv redis failover, kv redis replicaof",
    ),
    (
        NO_TIME,
        "kv redis members, kv redis scan, kv redis clients, kv redis commands, kv redis latency, kv redis channels, \
         kv redis users, kv redis acl-log",
    ),
    // They print a document in a format of its own.
    (ALL, "manual, setup, host facts, logs graph, vm api"),
    ("--filter --json", "host report, report"),
    // They have wrangler's flags and output.
    (
        ALL,
        "worker d1 export, worker d1 migrations create, worker kv key put, worker kv key get, worker kv key delete, \
         worker kv bulk put, worker kv bulk delete",
    ),
    // They print one result.
    (
        NO_ROWS,
        "container inspect, image pull, image rm, image unpack, kernel status, proxy stat, proxy purge, vm metrics, \
         fleet report, worker check, kv get, kv put, kv delete, kv cas, kv txn, kv import, kv compact, kv status, kv bench, \
         kv snapshot save, kv snapshot restore, kv transfer-leader, kv add-learner, kv add-peer, kv move-peer, \
         kv remove-node, kv promote, kv remove-peer, kv split, kv merge, kv check, kv node",
    ),
    // They print a program's output, or have wrangler's flags.
    (
        NO_ROWS,
        "fleet ping, fleet run, fleet search, pod run, pod node, worker dev, worker d1 execute, worker d1 migrations list, \
         worker d1 migrations apply, worker kv key list, worker kv namespace list",
    ),
    // Their rows describe the present.
    (
        NO_TIME,
        "doctor, diagnostics, host system, host disks, host filesystems, host interfaces, host sockets, host cgroups, \
         host units, host services, kernel modules, logs top, proxy top, proxy routes, proxy endpoints, kv scan, \
         kv export, kv members, kv regions, vm ls, fleet, fleet findings, fleet differences, fleet hosts, \
         container df, logs list",
    ),
    // They stream what happens from now on.
    (
        NO_TIME,
        "subscribe, logs tap, proxy tap, probe exec, probe open, probe tcp, probe signal, probe block, probe profile, \
         probe http, probe xdp, probe object, traffic",
    ),
    ("--until", "kv watch"),
    // They print one result about a guest, or its console's output, which has no wall-clock times.
    (
        NO_ROWS,
        "vm pause, vm resume, vm stop, vm kill, vm restart, vm start, vm reboot, vm reset, vm autostart, \
         vm snapshot-create, vm snapshot-list, vm snapshot-revert, vm snapshot-delete, vm setmem, vm setvcpus, \
         vm inspect, vm definition, vm logs",
    ),
    // The same reasons, for a store's administration.
    (ALL, "kv alarm, kv lease, kv member"),
    (
        NO_ROWS,
        "kv health, kv reclaim, kv defrag, kv alarm disarm, kv member add, kv member promote, kv member remove, \
         kv move-leader, kv lease timetolive, kv lease grant, kv lease revoke, kv snapshot status",
    ),
    (NO_TIME, "kv usage, kv alarm list, kv member list, kv lease list"),
    // A database's views describe the present, and its check and its changes have one result.
    (NO_TIME, "db, db sessions, db statements, db replication, db tables"),
    (NO_ROWS, "db check, db deadlock"),
    (ALL, "db cancel, db terminate, db client"),
    // They print one answer about a time range.
    ("--filter", "why, fleet why"),
];

fn has(list: &str, command: &str) -> bool {
    list.split(", ").any(|name| name == command)
}

/// Returns every command below `parent` that `--help` lists.
pub(crate) fn commands(house: &House, parent: &str) -> Vec<String> {
    let help = house.ok(&Vec::from_iter(parent.split_whitespace().chain(["--help"])));
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    let names = section
        .take_while(|line| line.is_empty() || line.starts_with(' '))
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !["", "help"].contains(name));
    let mut all = Vec::new();
    for path in names.map(|name| format!("{parent} {name}").trim().to_owned()) {
        if !has(FOREIGN, &path) {
            all.extend(commands(house, &path));
            all.push(path);
        }
    }
    all
}

#[test]
fn every_command_takes_the_common_flags_unless_it_is_an_exception() {
    let house = House::new();
    let (all, mut wrong) = (commands(&house, ""), Vec::new());
    for command in &all {
        // `--help` ends the command once the flags before it are parsed.
        let run = |flag: &str| {
            let words = command.split(' ').chain(flag.split(' ')).chain(["--help"]);
            house.run(&Vec::from_iter(words))
        };
        for (flag, value) in [
            ("--since", " -2h"),
            ("--until", " 12:30"),
            ("--filter", " -x"),
            ("--json", ""),
        ] {
            let is_exception = (EXCEPTIONS.iter()).any(|(flags, list)| flags.contains(flag) && has(list, command));
            let is_accepted = run(&format!("{flag}{value}")).status.success();
            if is_accepted == is_exception {
                wrong.push(format!("qd {command} {flag}: accepted is {is_accepted}"));
            } else if is_accepted && NO_TIME.contains(flag) {
                let error = String::from_utf8(run(&format!("{flag}=soon")).stderr).unwrap();
                assert!(
                    error.contains("expected a time such as 15m"),
                    "qd {command} {flag}: {error}"
                );
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    for name in EXCEPTIONS.iter().flat_map(|(_, list)| list.split(", ")) {
        assert!(all.iter().any(|command| command == name), "qd {name} does not exist");
    }
}

fn json(house: &House, args: &[&str]) -> Value {
    serde_json::from_str(&house.ok(args)).unwrap()
}

#[test]
fn a_log_is_cut_by_every_spelling_of_a_time() {
    let house = House::new().env("TZ", "UTC");
    let log = "2020-01-01T10:00:00Z INFO one\n2020-01-01T11:00:00Z WARN two\n2020-01-01T12:00:00Z INFO three\n";
    house.file("app.log", log);
    for (flags, expected) in [
        (&["--since", "2020-01-01T11:00"][..], "two three"),
        (&["--since", "2020-01-01 11:00:01"], "three"),
        (&["--since", "2020-01-01T12:30:00+02:00"], "two three"),
        (&["--since", "1577876400", "--until", "@1577876400"], "two"),
        (&["--until", "2020-01-01T11:00"], "one two"),
        (&["--until", "2 weeks ago"], "one two three"),
        (&["--since", "10 min ago"], ""),
        (&["--since", "2020-01-01T10:30", "-f", "one OR three"], "three"),
        (&["--until", "now", "--filter", "-two"], "one three"),
    ] {
        let text = house.ok(&[&["logs", "query", "app.log"], flags].concat());
        let words = Vec::from_iter(text.lines().filter_map(|line| line.rsplit(' ').next()));
        assert_eq!(words.join(" "), expected, "{flags:?}");
    }
    let query = |flags: &'static [&'static str]| [&["logs", "query", "app.log"], flags].concat();
    assert_eq!(house.ok(&query(&["--json"])), house.ok(&query(&["-o", "json"])));
    house.fails(&query(&["--json", "-o", "csv"]), 2);
    let reversed = house.fails(&query(&["--since", "1h", "--until", "2h"]), 2);
    assert!(reversed.contains("is after --until"), "{reversed}");
    let pattern = json(
        &house,
        &["logs", "patterns", "app.log", "--json", "--since", "2020-01-01T11:30"],
    );
    assert_eq!(pattern["count"], 1);
}

#[test]
fn a_file_in_place_of_a_log_command_is_read() {
    let house = House::new();
    house.file("app.log", "started\n");
    for args in [&["logs", "app.log"][..], &["-s", "one", "logs", "app.log"]] {
        assert_eq!(house.ok(args), "started\n");
    }
    for args in [&["kv", "app.log"][..], &["app.log", "logs"]] {
        house.fails(args, 2);
    }
}

#[test]
fn a_usage_error_escapes_the_argument_that_it_quotes() {
    let house = House::new().env("CLICOLOR_FORCE", "1");
    for args in [
        &["kv", "x\x1b]0;T\x07"][..],
        &["logs", "query", "--x\x1b]0;T\x07"],
        &["logs", "query", "app.log", "--since", "x\x1b]0;T\x07"],
    ] {
        let error = house.fails(args, 2);
        assert!(error.to_lowercase().contains(r"x\x1b]0;t\x07"), "{error:?}");
        assert!(!error.contains("\x1b]") && !error.contains('\x07'), "{error:?}");
    }
}

#[test]
fn errors_of_other_programs_command_lines_escape_arguments() {
    let house = House::new().env("CLICOLOR_FORCE", "1");
    for (program, args, status) in [
        ("rg", &["--x\x1b]0;T\x07"][..], 2),
        ("rg", &["text", "x\x1b]0;T\x07"], 2),
        ("ruff", &["check", "--x\x1b]0;T\x07"], 2),
        ("ruff", &["@x\x1b]0;T\x07"], 2),
        ("firecracker", &["x\x1b]0;T\x07"], 153),
    ] {
        let link = house.path().join(program);
        if !link.exists() {
            std::os::unix::fs::symlink(qd(), &link).unwrap();
        }
        let mut command = std::process::Command::new(link);
        command.args(args).env_clear().envs(house.vars());
        let output = command.current_dir(house.path()).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(status), "{error:?}");
        assert!(error.contains('x'), "{error:?}");
        assert!(!error.contains("\x1b]") && !error.contains('\x07'), "{error:?}");
    }
}

#[test]
fn sort_and_limit_in_a_filter_apply_or_are_refused() {
    let house = House::new();
    house.file("app.log", "INFO one\nWARN two words\nWARN three more words\n");
    let words = |line: &'static str| Vec::from_iter(line.split(' '));
    for (line, expected) in [
        ("logs query app.log -f limit:1", "INFO one\n"),
        ("logs query app.log -f limit:0", ""),
        ("logs query app.log -f WARN -f limit:1 -n 2", "WARN two words\n"),
        ("logs query app.log -f limit:2 -n 1", "INFO one\n"),
    ] {
        assert_eq!(house.ok(&words(line)), expected, "{line}");
    }
    for line in [
        "logs patterns app.log --json -f limit:1",
        "logs query app.log --json --by level -f limit:1",
    ] {
        assert_eq!(house.ok(&words(line)).lines().count(), 1, "{line}");
    }
    for (line, term) in [
        ("logs query app.log -f sort:-time", "sort:"),
        ("logs patterns app.log -f sort:level", "sort:"),
        ("logs query app.log -F limit:1", "limit:"),
        ("kv watch --filter sort:key", "sort:"),
        ("kv scan --filter since:1h", "since:"),
        ("probe exec --json --filter sort:pid", "sort:"),
    ] {
        let error = house.fails(&words(line), 2);
        assert!(error.contains(&format!("invalid filter: {term}")), "{line}: {error}");
    }
}

#[test]
fn panes_that_keep_their_order_say_so() {
    let house = House::new();
    house.file("app.log", "INFO one\n");
    house.file(
        "panes.kdl",
        "layout { tab { pane kind=\"logs\" { path \"app.log\"; }; pane kind=\"proxy\"; }; }",
    );
    let term = house.term(&["--layout", "./panes.kdl"], 120, 50);
    term.wait_text(" main ");
    house.wait_panes("both panes", |panes| panes.len() == 2);
    for pane in 1..=2 {
        house.act(&format!("filter --pane-id {pane} limit:1"));
        until("the notice", || {
            let screen = house.act(&format!("dump-screen --pane-id {pane}"));
            screen.contains("sort: and limit: have no effect here").then_some(())
        });
    }
}

#[test]
fn the_recording_of_a_session_that_has_just_started_is_read() {
    let house = House::new();
    assert!(house.fails(&["records", "--since", "1h"], 1).contains("not found"));
    house.ok(&["attach", "-b", "main"]);
    assert!(
        house
            .ok(&["records", "--since", "1h", "--json"])
            .lines()
            .all(|line| line.starts_with('{'))
    );
}

#[test]
fn records_and_bundles_are_cut_by_time() {
    let house = House::new();
    house.ok(&["attach", "-b", "main"]);
    house.act("note marker");
    let has_note = |flags: &[&str]| house.ok(&[&["records", "marker"], flags].concat()).contains("marker");
    until("the note", || {
        let found = house.run(&["records", "marker"]);
        (!found.stdout.is_empty()).then_some(())
    });
    assert!(has_note(&["--since", "1h"]));
    assert!(!has_note(&["--until", "1h"]));
    let neighbour = house.file("new.qd.new", "the user's");
    house.ok(&["records", "--bundle", "new.qd", "--since", "1h"]);
    assert_eq!(std::fs::read_to_string(neighbour).unwrap(), "the user's");
    house.ok(&["records", "--bundle", "old.qd", "--since", "2h", "--until", "1h"]);
    assert!(has_note(&["--file", "new.qd"]));
    assert!(!has_note(&["--file", "old.qd"]));
    // A bundle is not filtered.
    house.fails(&["records", "--bundle", "all.qd", "--filter", "marker"], 2);
}

#[test]
fn lists_are_filtered_by_their_json_fields() {
    let house = House::new();
    for name in ["db", "web"] {
        house.ok(&["attach", "-b", name]);
    }
    assert_eq!(house.ok(&["ls", "-q", "--filter", "name:w*"]), "web\n");
    assert_eq!(house.ok(&["ls", "-q", "--filter", "sort:-name limit:1"]), "web\n");
    assert_eq!(house.ok(&["ls", "-q", "--since", "1h"]), "db\nweb\n");
    assert_eq!(house.ok(&["ls", "-q", "--until", "1h"]), "");
    assert!(house.fails(&["ls", "--filter", "nmae:db"], 2).contains("unknown field"));

    house.ok(&["-s", "db", "run", "--name", "日本", "--", "cat"]);
    let list = ["-s", "db", "action", "list-panes", "--filter", "title:日本"];
    assert_eq!(house.ok(&list).lines().count(), 2);
    assert_eq!(json(&house, &[&list[..], &["--json"]].concat())[0]["command"][0], "cat");

    let checks = house.run(&["doctor", "--json", "--filter", "check:config"]).stdout;
    let checks: Value = serde_json::from_slice(&checks).unwrap();
    assert_eq!(checks.as_array().unwrap().len(), 1);
    assert_eq!(checks[0]["status"], "ok");
    let events = json(&house, &["subscribe", "--list", "--json", "--filter", "event:bell"]);
    assert_eq!(
        events,
        serde_json::json!([{"event": "bell", "fields": "pane title tab"}])
    );
}

#[test]
fn a_subscription_ends_at_its_limit() {
    let house = House::new();
    house.ok(&["attach", "-b", "main"]);
    std::thread::scope(|scope| {
        let events = scope.spawn(|| house.ok(&["subscribe", "--json", "--filter", "payload:wanted limit:1"]));
        until("the subscriber", || {
            house.run(&["pipe", "other"]).status.success().then_some(())
        });
        house.ok(&["pipe", "wanted"]);
        let event: Value = serde_json::from_str(&events.join().unwrap()).unwrap();
        assert_eq!(event["payload"], "wanted");
    });
}

#[test]
fn time_bounds_are_refused_where_rows_have_no_time() {
    let house = House::new();
    for line in [
        "host --since 1h disks",
        "host --until 1h facts",
        "doctor --filter since:1h",
        "image --since 1h rm x",
    ] {
        let error = house.fails(&Vec::from_iter(line.split(' ')), 2);
        assert!(error.contains("since"), "{line}: {error}");
    }
}

#[test]
fn kv_lists_are_filtered() {
    let house = House::new();
    house.file("store.kdl", "layout { tab { pane kind=\"kv\"; }; }");
    house.ok(&["--layout", "./store.kdl", "attach", "-b", "main"]);
    let kv = |line: &str| house.ok(&Vec::from_iter(["-s", "main", "kv"].into_iter().chain(line.split(' '))));
    for pair in ["zz/a 1", "zz/a 2", "zz/b 3"] {
        kv(&format!("put {pair}"));
    }
    assert_eq!(kv("mvcc zz/a --json --since 1h").lines().count(), 2);
    assert_eq!(kv("mvcc zz/a --json --filter value:1").lines().count(), 1);
    assert_eq!(kv("mvcc zz/a --json --until 1h"), "");
    assert_eq!(
        kv("export zz/ --filter value:3"),
        "{\"key\":\"zz/b\",\"value\":\"3\"}\n"
    );
    assert_eq!(kv("scan --prefix zz/ --filter limit:1"), "zz/a\t2\n");
    assert_eq!(kv("scan --prefix zz/ --filter sort:-value"), "zz/b\t3\nzz/a\t2\n");
    assert_eq!(kv("scan --prefix zz/ --filter sort:-key --limit 1"), "zz/b\t3\n");
    assert_eq!(kv("watch zz/a --since 1m --filter limit:1"), "put\tzz/a\t1\n");
    assert_eq!(kv("members --json --filter node:2").lines().count(), 1);
    assert_eq!(kv("regions --json --filter region:>100000"), "");
}
