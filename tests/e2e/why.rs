//! `qd why`, its pane and `qd fleet why`, against servers and collectors of the test's own.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::{Command, Output},
    time::Duration,
};

use serde_json::{Value, json};

use crate::{
    fleet::fleet,
    harness::{House, until},
};

/// An HTTP server that accepts only when the test polls it.
struct Server(TcpListener);

impl Server {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self(listener)
    }

    fn url(&self) -> String {
        format!("http://{}/cart", self.0.local_addr().unwrap())
    }

    fn was_contacted(&self) -> bool {
        self.0.accept().is_ok()
    }

    /// Returns the first line of the next waiting request. Connections without one are skipped.
    fn request(&self) -> Option<(String, TcpStream)> {
        self.0.incoming().map_while(Result::ok).find_map(|stream| {
            stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            let head = BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty());
            Some((Vec::from_iter(head).first()?.clone(), stream))
        })
    }
}

/// Runs the test again in network and PID namespaces of its own, and returns true only there. An investigation follows
/// its target's connections, which would otherwise lead to the servers of other tests.
pub(crate) fn is_in_own_namespaces() -> bool {
    if std::os::unix::process::parent_id() == 1 && std::env::var_os("QD_TEST_NAMESPACES").is_some() {
        return true;
    }
    let run = |words: &[&str]| {
        let script = r#"PATH=$PATH:/usr/sbin:/sbin ip link set lo up && mount -t tmpfs none /run && "$@"; exit"#;
        let mut command = Command::new("unshare");
        command.args(["-npf", "--mount-proc", "--kill-child", "sh", "-c", script, "-"]);
        command.args(words).env("QD_TEST_NAMESPACES", "1").output()
    };
    if !run(&["true"]).is_ok_and(|output| output.status.success()) {
        qd_test_support::skip("needs root, unshare and ip");
        return false;
    }
    let (program, name) = (std::env::current_exe().unwrap(), qd_test_support::test_name());
    let (status, output, errors) = texts(run(&[program.to_str().unwrap(), "--exact", &name]).unwrap());
    assert!(status == 0 && output.contains(" 1 passed"), "{output}{errors}");
    false
}

pub(crate) fn texts(output: Output) -> (i32, String, String) {
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code().unwrap(), stdout, stderr)
}

#[test]
fn a_bad_target_is_a_usage_error_without_its_password() {
    let house = fleet(&[]);
    for (line, message) in [
        ("why http://a:hunter2@b:99999/", "invalid target"),
        ("why redis://:hunter2@b", "unsupported scheme"),
        ("why a:hunter2@b/c", "must start with http://"),
        ("why shop http://a:hunter2@b/", "expected one target"),
        ("why ", "invalid target"),
        ("why :0", "1-65535"),
        ("why :80 --requests 2", "needs a URL"),
        ("why http://b/ --requests 0", "expected 1-25"),
        ("--read-only why http://b/ --requests 2", "--read-only"),
        ("--read-only mcp --send", "--read-only"),
        ("why --passive --since 1h --until 2h", "invalid time range"),
        ("fleet why http://a:hunter2@b:0/ web1", "invalid target"),
        ("fleet why web1 http://a:hunter2@b/", "must come first"),
        ("why shop --since 1h --fleet web1 --from db1", "invalid --from"),
    ] {
        let (status, output, errors) = texts(house.run(&Vec::from_iter(line.split(' '))));
        assert_eq!((status, &*output), (2, ""), "{line}");
        assert!(
            errors.contains(message) && !errors.contains("hunter2"),
            "{line}: {errors}"
        );
    }
}

#[test]
fn passive_sends_nothing_and_json_has_only_the_findings() {
    if !is_in_own_namespaces() {
        return;
    }
    let (house, server) = (House::new().idle_machine(), Server::new());
    let (status, output, errors) = texts(house.run(&["why", &server.url(), "--passive", "--json"]));
    assert!(
        [0, 1, 3].contains(&status) && errors.ends_with("qd: Sent: nothing\n"),
        "{errors}"
    );
    assert!(!server.was_contacted());
    for finding in serde_json::from_str::<Vec<Value>>(&output).unwrap() {
        assert!(
            finding["summary"].is_string() && finding["evidence"].is_array(),
            "{finding}"
        );
    }
}

#[test]
fn an_outage_that_is_over_is_found_in_the_logs() {
    if !is_in_own_namespaces() {
        return;
    }
    // This mount exists only in the test's namespace.
    let mounted = Command::new("mount").args(["-t", "tmpfs", "none", "/var/log"]).status();
    assert!(mounted.unwrap().success());
    let (mut requests, mut errors) = (String::new(), String::new());
    for second in (0..3600).step_by(2) {
        let time = format!("10:{:02}:{:02}", second / 60, second % 60);
        let is_down = (1800..2100).contains(&second);
        let status = if is_down { 502 } else { 200 };
        let client = format!("192.0.2.{}", 1 + second % 7);
        requests +=
            &format!("{client} - - [02/Jan/2020:{time} +0000] \"GET /cart HTTP/1.1\" {status} 2 \"-\" \"Firefox\"\n");
        if is_down {
            errors += &format!(
                "2020-01-02T{time}Z ERROR cannot write /srv/shop/cart.db: No space left on device, password=hunter2\n"
            );
        }
    }
    std::fs::create_dir("/var/log/shop").unwrap();
    std::fs::write("/var/log/shop/access.log", requests).unwrap();
    std::fs::write("/var/log/shop/error.log", errors).unwrap();

    let house = House::new();
    let why = |since, until| texts(house.run(&["why", "--since", since, "--until", until, "--json"]));
    let (status, output, errors) = why("2020-01-02T10:00:00Z", "2020-01-02T11:00:00Z");
    assert_eq!(status, 1, "{output}{errors}");
    let findings = serde_json::from_str::<Vec<Value>>(&output).unwrap();
    let [incident] = &findings[..] else { panic!("{output}") };
    let time = |field: &str| incident[field].as_str().unwrap();
    assert!(time("since").starts_with("2020-01-02T10:30:0"), "{output}");
    assert!(time("ended").starts_with("2020-01-02T10:34:5"), "{output}");
    assert!(output.contains("No space left") && output.contains("502"), "{output}");
    assert!(!(output + &errors).contains("hunter2"));

    let (_, output, _) = why("2020-01-02T10:00:00Z", "2020-01-02T10:20:00Z");
    assert_eq!(output.trim(), "[]");
}

#[test]
fn only_the_typed_url_gets_requests_and_all_are_listed() {
    if !is_in_own_namespaces() {
        return;
    }
    let (server, elsewhere, mut received) = (Server::new(), Server::new(), Vec::new());
    let url = server.url().replace("://", "://ann:hunter2@");
    let command = std::thread::spawn(move || House::new().idle_machine().run(&["why", &url]));
    until("the answer", || {
        let is_finished = command.is_finished();
        while let Some((line, mut stream)) = server.request() {
            received.push(line);
            let _closed = write!(
                stream,
                "HTTP/1.1 302 Found\r\nLocation: {}\r\nContent-Length: 0\r\n\r\n",
                elsewhere.url()
            );
        }
        is_finished.then_some(())
    });
    let (_, output, errors) = texts(command.join().unwrap());
    assert!(
        received.iter().all(|line| line.starts_with("GET /cart HTTP/1.")),
        "{received:?}"
    );
    assert!(elsewhere.request().is_none());
    let sent = output.lines().last().unwrap();
    assert!(
        sent.starts_with("Sent: ") && sent.contains(&format!(" {} GET request", received.len())),
        "{output}"
    );
    assert!(!output.contains('\x1b') && !(output + &errors).contains("hunter2"));
}

/// Runs qd while `server` responds with 200. Returns the number of its requests, and qd's output.
fn count_requests(house: &House, server: &Server, arguments: &[&str]) -> (usize, String) {
    let mut count = 0;
    std::thread::scope(|scope| {
        let command = scope.spawn(|| house.run(arguments));
        until("the answer", || {
            let is_finished = command.is_finished();
            while let Some((_, mut stream)) = server.request() {
                count += 1;
                let _closed = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok");
            }
            is_finished.then_some(())
        });
        (count, texts(command.join().unwrap()).1)
    })
}

#[test]
fn a_job_runs_once_and_its_local_port_is_not_looked_up_in_a_cluster() {
    if !is_in_own_namespaces() {
        return;
    }
    let (house, server, cluster) = (House::new().idle_machine(), Server::new(), Server::new());
    let kubeconfig = json!({
        "current-context": "prod",
        "clusters": [{"name": "prod", "cluster": {"server": format!("http://{}", cluster.0.local_addr().unwrap())}}],
        "contexts": [{"name": "prod", "context": {"cluster": "prod"}}],
    });
    let path = house.file("kubeconfig", &kubeconfig.to_string());
    let house = house.env("KUBECONFIG", path.to_str().unwrap());
    let url = server.url();
    assert_eq!(count_requests(&house, &server, &["--read-only", "why", &url]).0, 0);
    let (count, output) = count_requests(&house, &server, &["why", &url]);
    assert!(count == 1 && output.contains("--requests 5"), "{count}: {output}");
    assert_eq!(count_requests(&house, &server, &["why", &url, "--requests=2"]).0, 2);
    assert!(!cluster.was_contacted());
}

#[test]
fn a_saved_pane_waits_for_a_key_and_closing_it_ends_the_investigation() {
    if !is_in_own_namespaces() {
        return;
    }
    let (house, server) = (House::new().idle_machine(), Server::new());
    let term = house.term(&["--layout", "single"], 100, 30);
    term.wait_prompt();
    house.act(&format!(
        "new-tab --kind why --arg requested=1 --arg target={}",
        server.url()
    ));
    term.wait_text("not started");
    assert!(!server.was_contacted());
    term.send("r");
    let (_, mut stream) = until("a request", || server.request());
    let parent = Some(house.server_pid("main"));
    let has_worker = || {
        let mut children = qd_os::process::pids().filter(|pid| crate::harness::parent_of(*pid as i32) == parent);
        children
            .any(|pid| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|words| words == b"qd\0why-worker\0"))
    };
    assert!(has_worker());
    house.act("close-pane");
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
    until("the worker's exit", || (!has_worker()).then_some(()));
}

#[test]
fn a_key_investigates_the_selected_listener() {
    if !is_in_own_namespaces() {
        return;
    }
    let (house, server) = (House::new().idle_machine(), Server::new());
    let (term, address) = (
        house.term(&["--layout", "single"], 140, 40),
        server.0.local_addr().unwrap(),
    );
    term.wait_prompt();
    house.act(&format!(
        "new-tab --kind host --arg view=network --arg filter=port:{}",
        address.port()
    ));
    term.wait_text("W why");
    term.send("W");
    term.wait_text(&format!("why \u{25b8} {address}"));
    term.wait_text("r run");
    term.send("G");
    term.wait_text("Sent: ");
    term.send("y");
    term.wait_text("copied");
    term.send("e/\r");
    term.wait_text("invalid target");
}

/// Gives the host `hN` the address 192.0.2.N, and a collector that logs each question and sends this reply.
fn fake_collector(house: &House, number: u8, reply: &Value) {
    let fact = json!({"detail": {"address": {"ips": [format!("192.0.2.{number}")]}}});
    let facts = json!({"message": "facts", "facts": [fact]});
    let script = format!(
        r#"[ "$2" = version ] && exec echo qd-collector 9.0
        echo '{{"message":"hello","version":"9.0"}}'
        while read -r request; do case $request in
          '"clock"') echo '{{"message":"clock","time":'$(date +%s%N)'}}' ;;
          '"facts"') echo '{facts}' ;;
          *status*) echo '{{"message":"status","is_settled":true,"window":{{}}}}' ;;
          *) echo "$request" >>questions; echo '{{"message":"step","status":"passed","text":"checked"}}'; echo '{reply}' ;;
        esac; done"#
    );
    house.script(&format!("hosts/h{number}/bin/qd"), &script);
}

fn cause(summary: &str, next_host: u8) -> Value {
    let finding = json!({"rule": "a", "subject": "", "severity": "error", "summary": summary, "evidence": [], "since": 0, "began_earlier": false});
    let (sent, next) = (
        json!([{"kind": "request", "peer": "shop", "count": 2}]),
        format!("192.0.2.{next_host}:80"),
    );
    json!({"message": "answer", "outcome": "cause", "findings": [finding], "sent": sent, "next_hop": next})
}

/// Returns and forgets the targets that a host has received.
fn take_targets(house: &House, host: &str) -> Vec<Value> {
    let path = format!("hosts/{host}/questions");
    let text = std::fs::read_to_string(house.path().join(&path)).unwrap_or_default();
    house.file(&path, "");
    text.lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap()["why"]["target"].take())
        .collect()
}

#[test]
fn the_path_is_followed_once_and_only_within_the_fleet() {
    let house = fleet(&["h1", "h2", "h3"]);
    for (number, summary, next) in [(1, "nginx waits", 2), (2, "shop waits", 3), (3, "a lock is held", 1)] {
        fake_collector(&house, number, &cause(summary, next));
    }
    let (status, output, errors) = texts(house.run(&["fleet", "why", "http://h1/", "h[1-3]"]));
    assert_eq!(status, 1, "{errors}");
    for text in [
        "h2: checked",
        "Cause: h3: a lock is held",
        "already passed h1",
        "Sent: 6 GET requests to shop from h1, 2",
    ] {
        assert!(output.contains(text), "{text}: {output}");
    }
    assert_eq!(take_targets(&house, "h1"), ["http://h1/"; 3]);
    assert_eq!(take_targets(&house, "h3"), ["192.0.2.3:80"]);

    let (_, output, errors) = texts(house.run(&["why", "http://h1/", "--passive", "--json", "--fleet", "h1", "h2"]));
    let findings: Vec<Value> = serde_json::from_str(&output).unwrap();
    assert_eq!(Vec::from_iter(findings.iter().map(|it| &it["host"])), ["h2", "h1"]);
    assert!(errors.contains("not followed to 192.0.2.3:80"), "{errors}");
    assert_eq!(["h1", "h3"].map(|host| take_targets(&house, host).len()), [1, 0]);
    let questions = std::fs::read_to_string(house.path().join("hosts/h2/questions")).unwrap();
    assert!(questions.ends_with("\"is_passive\":true}}\n"), "{questions}");
}

#[test]
fn the_first_host_repeats_only_the_requests_that_are_left() {
    let house = fleet(&["h1", "h2"]);
    fake_collector(&house, 1, &cause("nginx waits", 2));
    fake_collector(&house, 2, &cause("a lock is held", 1));
    let limits = |flags: &[&str]| {
        house.file("hosts/h1/questions", "");
        house.fails(
            &[&["fleet", "why", "http://h1/cron?job=1", "h1", "h2"], flags].concat(),
            1,
        );
        let questions = std::fs::read_to_string(house.path().join("hosts/h1/questions")).unwrap();
        let limit = |line| serde_json::from_str::<Value>(line).unwrap()["why"]["requests"].take();
        Value::from_iter(questions.lines().map(limit))
    };
    assert_eq!(limits(&[]), json!(["harmless"]));
    // Each of its answers reports two requests.
    assert_eq!(limits(&["--requests=3"]), json!([{"count": 3}, {"count": 1}]));
}

#[test]
fn an_older_collector_is_named_and_the_first_answer_stands() {
    let house = fleet(&["h1", "h2"]);
    fake_collector(&house, 1, &cause("nginx waits", 2));
    fake_collector(
        &house,
        2,
        &json!({"message": "error", "text": "qd 0.3.0 there cannot serve this request"}),
    );
    let (status, output, _) = texts(house.run(&["fleet", "why", "h1", "h1", "h2"]));
    assert!(
        status == 1 && output.contains("Cause: h1: nginx waits") && output.contains("h2: its qd is too old"),
        "{output}"
    );
    assert!(
        house
            .fails(&["fleet", "why", "shop", "h2"], 3)
            .contains("h2: its qd is too old")
    );
}

#[test]
fn a_key_in_the_fleet_pane_investigates_on_that_host() {
    let house = fleet(&["h1"]);
    fake_collector(&house, 1, &cause("nginx waits", 2));
    house.file("hosts.ini", "[web]\nh1\n");
    let term = house.term(&["--layout", "single", "fleet", "-i", "hosts.ini", "web"], 140, 40);
    term.wait_text("W why");
    term.send("W");
    term.wait_text("Cause: h1: nginx waits");
    assert_eq!(take_targets(&house, "h1"), [Value::Null]);
}
