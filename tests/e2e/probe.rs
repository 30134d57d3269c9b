//! `qd probe` and the pane of the event probes. Every probe traces only processes of its test.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    os::unix::{fs::PermissionsExt, process::CommandExt},
    process::{Child, ChildStderr, Command, Stdio},
};

use rustix::process::{Pid, Signal, geteuid, kill_process};
use serde_json::Value;

use crate::{
    harness::{House, qd, until},
    term::Term,
};

const NOBODY: u32 = 65534;
const OBJECT: &[u8] = include_bytes!("../../engines/machine/probe/tests/objects/counter.bpf.o");
const CLASSIFIER: &[u8] = include_bytes!("../../engines/machine/probe/tests/objects/classifier.bpf.o");

fn can_trace(house: &House) -> bool {
    let output = house.run(&["probe", "exec", "--", "true"]);
    let error = String::from_utf8_lossy(&output.stderr);
    if output.status.code() == Some(77) || error.contains("unsupported: ") {
        qd_test_support::skip(error);
        return false;
    }
    assert!(output.status.success(), "{error}");
    true
}

/// A process that is killed at the end of its test.
struct Process(Child);

impl Process {
    /// Starts a shell that runs the lines of [`Process::run`].
    fn shell() -> Self {
        Self(
            Command::new("sh")
                .stdin(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()
                .unwrap(),
        )
    }

    fn run(&self, line: &str) {
        std::io::Write::write_all(&mut self.0.stdin.as_ref().unwrap(), format!("{line}\n").as_bytes()).unwrap();
    }

    /// Starts a probe of `target`, and waits until it is attached.
    fn probe(house: &House, target: &Self) -> (Self, BufReader<ChildStderr>) {
        let mut command = Command::new(qd());
        command
            .args(["probe", "open", "-p", &target.0.id().to_string()])
            .envs(house.vars());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (mut errors, mut line) = (BufReader::new(child.stderr.take().unwrap()), String::new());
        errors.read_line(&mut line).unwrap();
        assert_eq!(line, format!("qd: tracing pid {} (sh)\n", target.0.id()));
        (Self(child), errors)
    }

    fn wait_success(&mut self) {
        assert!(until("the probe's exit", || self.0.try_wait().unwrap()).success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _exited = self.0.kill();
        self.0.wait().unwrap();
    }
}

/// Returns the running probe that a server has started.
fn child_of(server: i32) -> Option<i32> {
    let flag = format!("\0--supervised={server}\0");
    fs::read_dir("/proc").unwrap().flatten().find_map(|entry| {
        let arguments = fs::read_to_string(entry.path().join("cmdline")).ok()?;
        entry
            .file_name()
            .to_str()?
            .parse()
            .ok()
            .filter(|_| arguments.contains(&flag))
    })
}

fn session_with_probe(house: &House, arguments: &str) -> Term {
    let term = house.term(&["--layout", "single"], 200, 40);
    term.wait_prompt();
    term.line(&format!("{} probe {arguments}", qd()));
    term
}

/// Starts a shell, and a session whose pane traces it. Returns `None` if probes cannot run here.
fn trace_shell(house: &House, probe: &str) -> Option<(Process, Term)> {
    let target = can_trace(house).then(Process::shell)?;
    let term = session_with_probe(house, &format!("{probe} -p {}", target.0.id()));
    term.wait_text("attached; no events yet");
    Some((target, term))
}

#[test]
fn a_command_is_traced_from_its_start() {
    let house = House::new();
    if !can_trace(&house) {
        return;
    }
    let output = house.run(&[
        "probe",
        "exec",
        "--json",
        "--filter",
        "status:3",
        "--",
        "/bin/sh",
        "-c",
        "echo text; exit 3",
    ]);
    let event: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        [&event["command"], &event["result"]],
        ["/bin/sh -c 'echo text; exit 3'", "exit 3"]
    );
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        errors.ends_with("the command has exited (exit status: 3); 1 event, 0 lost\n"),
        "{errors}"
    );

    assert_eq!(house.ok(&["probe", "exec", "--json", "--", "true"]).lines().count(), 2);

    let script = "for i in 1 2 3; do cat \"$0\"; done";
    let text = house.ok(&[
        "probe",
        "open",
        "-n",
        "2",
        "--filter",
        "path:/missing*",
        "--",
        "sh",
        "-c",
        script,
        "/missing\x1b[2J",
    ]);
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(lines.len(), 3, "{text}");
    assert!(
        lines[0].starts_with("TIME") && lines[2].contains("ENOENT") && !text.contains('\x1b'),
        "{text}"
    );
}

#[test]
fn a_signal_or_a_closed_output_stops_a_probe_with_its_totals() {
    let house = House::new();
    if !can_trace(&house) {
        return;
    }
    let target = Process::shell();
    for signal in [Some(Signal::INT), Some(Signal::TERM), None] {
        let (mut probe, mut errors) = Process::probe(&house, &target);
        match signal {
            Some(signal) => kill_process(Pid::from_child(&probe.0), signal).unwrap(),
            None => drop(probe.0.stdout.take()),
        }
        probe.wait_success();
        let mut rest = String::new();
        errors.read_to_string(&mut rest).unwrap();
        assert!(
            rest.starts_with("qd: cost: ")
                && rest.contains("% of one CPU (budget: 3%)\nqd: stopped; ")
                && rest.ends_with(", 0 lost\n"),
            "{rest}"
        );
    }
}

#[test]
fn invalid_targets_and_filters_are_named() {
    let house = House::new();
    assert!(
        house
            .fails(&["probe", "tcp", "-p", "2000000000"], 1)
            .contains("process 2000000000: not found")
    );
    assert!(
        house
            .fails(&["probe", "xdp", "qd-missing0"], 1)
            .contains("interface `qd-missing0` not found")
    );
    assert!(
        house
            .fails(&["probe", "open", "--filter", "pth:x", "--", "true"], 2)
            .contains("path")
    );
    let text = house.file("notes.txt", "text");
    assert!(
        house
            .fails(&["probe", "object", text.to_str().unwrap()], 1)
            .contains("invalid eBPF object")
    );
}

#[test]
fn without_root_the_capabilities_are_named_and_an_object_is_listed() {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(directory.path().join("own.o"), OBJECT).unwrap();
    let run = |arguments: &[&str]| {
        // The binary may be below a directory that another user cannot enter.
        let mut command = Command::new("/proc/self/fd/0");
        command
            .stdin(fs::File::open(qd()).unwrap())
            .arg("probe")
            .args(arguments)
            .current_dir(directory.path());
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command.output().unwrap()
    };
    let denied = run(&["exec", "--", "true"]);
    let error = String::from_utf8_lossy(&denied.stderr);
    assert_eq!(denied.status.code(), Some(77), "{error}");
    assert!(
        error.contains("needs CAP_BPF and CAP_PERFMON; run: sudo ") && error.ends_with(" probe exec -- true\n"),
        "{error}"
    );
    let listing: Value = serde_json::from_slice(&run(&["object", "own.o", "--list", "--json"]).stdout).unwrap();
    assert_eq!(listing["programs"][1]["section"], "raw_tp/sys_exit");
}

#[test]
fn a_classifier_reports_typed_events_and_log_messages() {
    let house = House::new();
    if !can_trace(&house) || !["unshare", "ip", "python3"].into_iter().all(qd_test_support::installed) {
        return;
    }
    let object = house.file("classifier.o", "");
    fs::write(&object, CLASSIFIER).unwrap();
    // The header of the table appears once the program is attached.
    let script = r#"
import socket, subprocess, sys
subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
receiver = socket.socket(type=socket.SOCK_DGRAM)
receiver.bind(("127.0.0.1", 0))
options = "--attach report=lo:egress --type packets=packet --count 4 --duration 60s".split()
probe = subprocess.Popen([sys.argv[1], "probe", "object", sys.argv[2], *options], stdout=subprocess.PIPE, text=True)
probe.stdout.readline()
receiver.sendto(b"x", receiver.getsockname())
print(probe.stdout.read())
sys.exit(probe.wait())
"#;
    let mut command = Command::new("unshare");
    command.args(["--net", "python3", "-c", script]).arg(qd()).arg(&object);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let table = String::from_utf8(output.stdout).unwrap();
    let table = Vec::from_iter(table.split_whitespace()).join(" ");
    let packet = "{length: 43, delta: -3, version: 4, offset: -2, is_local: true, verdict: PASS, device: \"lo\", \
        ports: [80, 443]}";
    for row in [
        "AYA_LOGS ring - warn: sent",
        &format!("packets ring - {packet}"),
        &format!("last entry 7 {packet}"),
        "{seen: 1, last_length: 43}",
    ] {
        assert!(table.contains(row), "{row} in {table}");
    }
}

#[test]
fn a_pane_lists_filters_and_records_events_until_its_target_exits() {
    let house = House::new();
    let Some((target, term)) = trace_shell(&house, "exec") else {
        return;
    };
    target.run("/bin/true first --password hunter2secret; /bin/false second");
    term.wait_text("4 events");
    term.wait_text("/bin/true first");
    term.send("/-result:ok\r");
    term.wait_gone("/bin/true first");
    term.wait_text("exit 1");
    target.run("exit");
    term.wait_text(&format!("process {} has exited", target.0.id()));
    term.wait_text("/bin/false second");

    // The command fails until the recording has been created.
    let records = until("the records", || {
        let text = String::from_utf8(house.run(&["records", "--json"]).stdout).unwrap();
        Some(text).filter(|text| text.contains("/bin/false second"))
    });
    assert!(
        records.contains("/bin/true first") && !records.contains("hunter2secret"),
        "{records}"
    );
}

#[test]
fn the_child_is_restarted_only_on_request_and_dies_with_the_server() {
    let house = House::new();
    let Some((_target, term)) = trace_shell(&house, "open") else {
        return;
    };
    let server = house.server_pid("main");
    let kill = |pid| kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    kill(child_of(server).unwrap());
    term.wait_text("ended unexpectedly");
    assert_eq!(child_of(server), None);
    term.send("r");
    term.wait_text("attached; no events yet");
    assert!(child_of(server).is_some());
    kill(server);
    until("the child's exit", || child_of(server).is_none().then_some(()));
}

#[test]
fn a_pane_refuses_a_reused_pid() {
    let house = House::new();
    let target = Process::shell();
    let term = session_with_probe(&house, &format!("open -p {} --started 1", target.0.id()));
    term.wait_text("another process has its ID");
}

#[test]
fn a_cut_or_wrapped_secret_is_masked_in_recorded_screens() {
    let house = House::new().config("redact \"ACME-[0-9a-f]{64}\"\n");
    let Some((target, term)) = trace_shell(&house, "exec") else {
        return;
    };
    target.run(&format!("/bin/true ACME-{}", "5ec2e7ab".repeat(8)));
    target.run(&format!(
        "/bin/true {} --token hunter2secret4567890123456",
        "x".repeat(55)
    ));
    term.wait_text("ACME-5ec2e7ab");
    term.wait("the selection on the second command", |screen| {
        let is_selected = |row: &str| row.contains('\u{258c}') && row.contains("/bin/true xxx");
        screen.contents().lines().any(is_selected)
    });
    term.send("\rw");
    term.wait_text("hunter2secret4567890123456");
    let path = house.path().join("pane.cast");
    let cast = until("the recorded details", || {
        let _absent = fs::remove_file(&path);
        house.run(&["action", "export", path.to_str().unwrap()]);
        let cast = fs::read_to_string(&path).ok()?;
        cast.contains("--token").then_some(cast)
    });
    assert!(!cast.contains("hunter2") && !cast.contains("5ec2e7ab"), "{cast}");
}

#[test]
fn a_narrow_pane_shows_the_command() {
    let house = House::new();
    let Some((target, term)) = trace_shell(&house, "exec") else {
        return;
    };
    term.resize(80, 24);
    term.wait_gone("ppid");
    target.run("/bin/true");
    term.wait_text("/bin/true");
}

#[test]
fn a_restored_pane_waits_for_enter() {
    let house = House::new();
    let Some((_target, mut term)) = trace_shell(&house, "open") else {
        return;
    };
    house.ok(&["kill", "main"]);
    term.wait_end();
    until("the session's end", || house.ok(&["ls", "-q"]).is_empty().then_some(()));
    house.ok(&["attach", "-b", "--restore", "main"]);
    let term = house.term(&["attach", "main"], 200, 40);
    term.wait_text("Waiting to run: probe");
    let server = house.server_pid("main");
    assert_eq!(child_of(server), None);
    term.send("\r");
    term.wait_text("attached; no events yet");
    assert!(child_of(server).is_some());
}
