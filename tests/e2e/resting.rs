//! A pane at rest costs nothing: the server's loop sleeps, and no records are written.

use std::{collections::BTreeSet, time::Duration};

use serde_json::Value;

use crate::{
    harness::{House, qd, until},
    term::Term,
};

/// The time over which rounds and records are counted. Load lowers the counts, so it cannot fail a test.
const WINDOW: Duration = Duration::from_millis(300);
/// The rounds of a few samples and of the commands that count them. A loop that spins makes thousands.
const MAX_ROUNDS: u64 = 40;

const FILES: &[(&str, &str)] = &[
    ("empty/.keep", ""),
    ("empty.log", ""),
    ("a.log", "needle\n"),
    ("a.folded", "app;parse 6\n"),
    ("clean/a.py", "pass\n"),
    (
        "good.wat",
        r#"(module (memory (export "memory") 1) (func (export "_start")))"#,
    ),
    (
        "bad.wat",
        r#"(module (memory (export "memory") 1) (func (export "_start") unreachable))"#,
    ),
    (
        "plugin.wat",
        r#"(module (memory (export "memory") 1) (func (export "render") (param i32 i32)))"#,
    ),
    ("repo/turbo.json", r#"{"tasks": {"good": {}, "bad": {}}}"#),
    (
        "repo/package.json",
        r#"{"name": "a", "packageManager": "npm@10.0.0", "scripts": {"good": "true", "bad": "false"}}"#,
    ),
    (
        "once.yaml",
        "sources: {a: {type: demo_logs, format: json, count: 1}}\nsinks: {b: {type: blackhole, inputs: [a]}}",
    ),
    (
        "idle.yaml",
        "data_dir: .\nsources: {a: {type: file, include: [empty.log]}}\nsinks: {b: {type: blackhole, inputs: [a]}}",
    ),
    (
        "kubeconfig",
        "clusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}]\nusers: [{name: u, user: {}}]\n\
         contexts: [{name: s, context: {cluster: c, user: u}}]\ncurrent-context: s",
    ),
];

/// A kind with its options, and the text that shows that the pane has come to rest.
type State = (&'static str, &'static str);

const EMPTY: &[State] = &[
    ("build path=empty", "nothing has run yet"),
    ("container endpoint=local", "0 containers"),
    ("db", "was found on this machine"),
    ("diagnostics path=empty", "no Python files"),
    ("guests below=empty", "guest was found"),
    ("kernel file=empty.log", "no messages yet"),
    ("kv listen=127.0.0.1:0", "3/3 up"),
    ("logs path=empty.log", "no lines yet"),
    ("pipeline config=idle.yaml", "blackhole"),
    ("plugin location=file:plugin.wat", ""),
    ("probe probe=profile file=empty.log", "0 samples"),
    ("proxy to=127.0.0.1:1 listen=127.0.0.1:0", "no request yet"),
    ("search path=empty", "type a pattern"),
    ("traffic", "No listener was found"),
    ("why target=shop", "not started"),
    ("host", "mem "),
];
const FINISHED: &[State] = &[
    ("build path=repo targets=good", "succeeded in"),
    ("diagnostics path=clean", "No findings"),
    ("logs path=a.log", "needle"),
    ("pipeline config=once.yaml", "has stopped"),
    ("pod file=good.yaml", "Completed"),
    ("probe probe=profile file=a.folded", "6 samples"),
    ("search path=a.log query=needle", "1 match"),
];
const FAILED: &[State] = &[
    ("build path=repo targets=bad", "failed in"),
    // The directory contains the recording, so each record is a change that the pane sees.
    ("diagnostics path=. ruff=/bin/false", "ruff failed"),
    ("kernel file=missing", "cannot read"),
    ("kube kubeconfig=missing", "no kubeconfig found"),
    ("kv data=a.log/kv listen=127.0.0.1:0", "failed"),
    ("logs path=./missing", "cannot read"),
    ("logs path=missing", "not found"),
    ("pipeline config=missing", "cannot read"),
    ("plugin location=file:missing", "not found"),
    ("pod file=bad.yaml", "Error"),
    ("probe probe=nonesuch", "invalid"),
    ("proxy config=missing", "cannot read"),
    ("why target=a:0", "invalid target"),
    ("search path=missing query=a", "cannot search"),
    #[cfg(target_arch = "x86_64")]
    ("vm config=missing", "refused"),
];
const DISCONNECTED: &[State] = &[
    ("container", "socket not found"),
    ("db url=postgres://app@127.0.0.1:1/shop", "Cannot read the sessions"),
    ("db service=nonesuch", "not found"),
    ("files service=nonesuch", "not found"),
    ("fleet hosts=127.0.0.1:1", "down"),
    ("kernel vm=missing", "not found"),
    ("kube kubeconfig=kubeconfig", "cannot reach"),
    ("kv pd=127.0.0.1:1", "cannot connect"),
    ("kv redis=./absent.sock", "Cannot tell"),
    ("logs path=container://web", "not found"),
    ("service service=nonesuch", "Its map appears when it starts"),
];

fn session() -> (House, Term) {
    let house = House::new();
    let absent = format!("unix://{}/absent.sock", house.path().display());
    let house = house
        .env("QD_LOG", "info,qd_session::session=debug")
        .env("DOCKER_HOST", &absent);
    for (name, text) in FILES {
        house.file(name, text);
    }
    for name in ["good", "bad"] {
        let spec = format!("{{restartPolicy: Never, containers: [{{name: a, image: {name}.wat}}]}}");
        let pod = format!("{{apiVersion: v1, kind: Pod, metadata: {{name: a}}, spec: {spec}}}");
        house.file(&format!("{name}.yaml"), &pod);
    }
    let term = house.term(&["--layout", "single"], 160, 40);
    term.wait_prompt();
    until("the recording", || {
        house.run(&["records"]).status.success().then_some(())
    });
    (house, term)
}

/// Returns the records that match a filter. The host's findings depend on the other tests, and are left out.
fn records(house: &House, filter: &str) -> Vec<Value> {
    let text = house.ok(&["records", "-n", "0", "--json", filter]);
    let all = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    all.filter(|record| record["source"] != "host").collect()
}

/// Returns the round of the server's loop in which it accepts a new client.
fn round(house: &House) -> u64 {
    let last_logged = || {
        let log = house.log("main");
        let (_, rest) = log.rsplit_once("a client connects round=")?;
        rest.split_once('\n')?.0.trim().parse::<u64>().ok()
    };
    let before = last_logged();
    house.act("current-tab-info");
    // The log is written in the background.
    until("the server logs its round", || {
        last_logged().filter(|round| Some(*round) > before)
    })
}

/// Waits for a window of time with few rounds and no new record.
fn assert_rests(house: &House, what: &str, window: Duration) {
    let max_rounds = MAX_ROUNDS * window.div_duration_f64(WINDOW).ceil() as u64;
    until(&format!("rest with {what}"), || {
        let (count, first) = (records(house, "").len(), round(house));
        std::thread::sleep(window);
        let (rounds, added) = (round(house) - first, records(house, "").split_off(count));
        println!("{what}: {rounds} rounds, {} records: {:?}", added.len(), added.last());
        (rounds <= max_rounds && added.is_empty()).then_some(())
    });
}

/// Checks each state on the screen, and then all of them hidden.
fn check(states: &[State]) {
    let (house, term) = session();
    for (index, (pane, text)) in states.iter().enumerate() {
        let options = pane.replace(' ', " --arg ");
        let line = format!("action new-tab --pane-name state-{index} --kind {options}");
        let output = house.run(&Vec::from_iter(line.split(' ')));
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), !error.contains("did not start"), "{error}");
        if pane.contains("targets=") {
            term.wait_text("nothing has run yet");
            term.send("r");
        }
        term.wait_text(&format!("state-{index}"));
        term.wait_text(text);
        assert_rests(&house, pane, WINDOW);
    }
    house.act("go-to-tab 1");
    assert_rests(&house, "all panes hidden", 5 * WINDOW);
}

#[test]
fn empty_panes_rest() {
    check(EMPTY);
}

#[test]
fn finished_panes_rest() {
    check(FINISHED);
}

#[test]
fn failed_panes_rest() {
    check(FAILED);
}

#[test]
fn disconnected_panes_rest() {
    check(DISCONNECTED);
}

#[test]
fn every_kind_of_pane_has_a_resting_state() {
    let (house, _term) = session();
    house.fails(&["action", "new-tab", "--kind", "nonesuch"], 1);
    let screen = until("the list of kinds", || {
        Some(house.act("dump-screen")).filter(|text| text.contains("search"))
    });
    let states = [EMPTY, FINISHED, FAILED, DISCONNECTED].concat();
    let covered = BTreeSet::from_iter(states.iter().map(|(pane, _)| pane.split(' ').next().unwrap()));
    let list = screen
        .rsplit_once("expected")
        .unwrap()
        .1
        .split([',', ' ', '\n', '.', ')']);
    let kinds = BTreeSet::from_iter(list.filter(|kind| !["", "terminal"].contains(kind)));
    assert_eq!(covered, kinds, "{screen}");
}

#[test]
fn ended_commands_rest_and_are_recorded_once_also_across_an_upgrade() {
    let (house, _term) = session();
    for script in ["true", "exit 3", "kill -9 $$", "exec <&- >&- 2>&-; exec sleep 600"] {
        house.ok(&["run", "--floating", "--", "sh", "-c", script]);
        assert_rests(&house, script, WINDOW);
    }
    let ended = || records(&house, "event:command-ended").len();
    until("three records", || (ended() >= 3).then_some(()));
    house.act("new-tab");
    house.ok(&["upgrade", "--exe", qd()]);
    assert_rests(&house, "hidden commands, after an upgrade", 5 * WINDOW);
    assert_eq!(ended(), 3);
}
