//! VMs in a pane and from the command line: the demo guest's console, crashes, restarts and snapshots.

use crate::{
    harness::{House, until},
    term::Term,
};

fn layout(house: &House, pane: &str) {
    house.file(
        "config/quarterdeck/layouts/v.kdl",
        &format!("layout {{ tab {{ {pane} }} }}\n"),
    );
}

/// Opens a terminal at the demo guest's prompt. Skips the test with the pane's error if there is no KVM.
/// `tests/real/vm/vm_emulated.py` covers the fallback.
pub(crate) fn demo(house: &House) -> Option<Term> {
    layout(house, "pane kind=\"vm\" { engine \"kvm\"; }");
    let t = house.term(&["--layout", "v"], 80, 24);
    let mut refused = None;
    t.wait("the prompt, or why there is none", |s| {
        let text = s.contents();
        let why = text
            .lines()
            .find(|l| l.contains("/dev/kvm") || l.contains("demo guest is not"));
        refused = why.map(str::to_owned);
        refused.is_some() || text.contains("demo> ")
    });
    if let Some(why) = refused {
        qd_test_support::skip(why);
        return None;
    }
    Some(t)
}

#[test]
fn closing_the_pane_of_a_running_guest_asks_first() {
    let house = House::new();
    let Some(t) = demo(&house) else { return };
    t.wait_mode("TERMINAL");
    t.leader("D");
    t.wait_text("Still running: VM demo");
}

#[test]
fn a_guest_runs_commands_crashes_and_restarts() {
    let house = House::new();
    let Some(t) = demo(&house) else { return };
    t.wait_mode("TERMINAL");
    for (line, answer) in [
        ("help", "a triple fault"),
        ("ticks", "ticks of 10 ms"),
        ("blk", "restoring it: ok"),
    ] {
        t.send(format!("{line}\r"));
        t.wait_text(answer);
    }
    let list = house.ok(&["vm", "ls"]);
    assert!(list.contains("demo") && list.contains("running"), "{list}");
    house.ok(&["vm", "pause"]);
    t.wait_text("paused");
    house.ok(&["vm", "resume", "demo"]);
    t.wait_text("running");
    assert_eq!(house.ok(&["vm", "api", "get", "/"]).matches("Running").count(), 1);
    // The leader is the only key that the guest does not get.
    t.leader("a");
    t.wait_text("press Ctrl-Alt-Del");
    t.wait_mode("VIEW");
    t.send("d");
    t.wait_text("to the first byte");
    t.send("l");
    t.wait_text("[api]");
    t.send("\x1b");
    t.wait_mode("TERMINAL");
    t.send("crash\r");
    t.wait_text("triple fault");
    t.wait_mode("VIEW");
    t.send("r");
    // The guest clears its serial FIFO while it boots.
    t.wait("the new prompt", |s| {
        s.contents()
            .split_once("restarted")
            .is_some_and(|(_, after)| after.contains("demo> "))
    });
    t.wait_mode("TERMINAL");
    t.send("echo again\r");
    t.wait_text("\u{2502}again");
    // Killing needs the name.
    t.leader("a");
    t.wait_text("press Ctrl-Alt-Del");
    t.send("D");
    t.wait_text("type demo to confirm");
    t.send("no\r");
    t.wait_text("the name does not match demo");
    t.send("\x1b");
    t.wait_mode("TERMINAL");
    assert!(house.ok(&["vm", "ls"]).contains("running"));
    t.leader("a");
    t.wait_text("press Ctrl-Alt-Del");
    t.send("D");
    t.wait_text("type demo to confirm");
    t.send("demo\r");
    t.wait_text("ended: stopped");
    house.ok(&["kill", "--all"]);
    until("no socket is left", || {
        let left = std::fs::read_dir(house.path().join("run/quarterdeck/vm")).map_or(0, Iterator::count);
        (left == 0).then_some(())
    });
}

#[test]
fn stuck_vms_are_listed_and_can_be_filtered() {
    let house = House::new();
    house.ok(&["vm", "ls"]);
    let dir = house.path().join("run/quarterdeck/vm");
    qd_os::private::create_dir_all(&dir).unwrap();
    let _silent =
        ["a", "b"].map(|name| std::os::unix::net::UnixListener::bind(dir.join(format!("{name}.sock"))).unwrap());
    let list = house.ok(&["vm", "ls", "--filter", "state=unresponsive name=b"]);
    let rows = Vec::from_iter(list.lines().skip(1));
    assert!(
        matches!(rows[..], [row] if row.starts_with("b ") && row.contains("timed out")),
        "{list}"
    );
    assert!(
        house
            .fails(&["vm", "ls", "--filter", "state:up"], 2)
            .contains("running")
    );
}

#[test]
fn a_name_in_use_is_refused() {
    let house = House::new();
    house.ok(&["vm", "ls"]);
    let dir = house.path().join("run/quarterdeck/vm");
    qd_os::private::create_dir_all(&dir).unwrap();
    let _other = std::os::unix::net::UnixListener::bind(dir.join("web.sock")).unwrap();
    for [command, argument] in [["run", "--kernel=k"], ["restore", "saved"]] {
        let error = house.fails(&["vm", command, argument, "--id", "web"], 1);
        assert!(error.contains("web is already in use"), "{error}");
    }
}

#[test]
fn a_kill_succeeds_if_the_vm_exits_before_it_responds() {
    let house = House::new();
    house.ok(&["vm", "ls"]);
    let dir = house.path().join("run/quarterdeck/vm");
    qd_os::private::create_dir_all(&dir).unwrap();
    let listener = std::os::unix::net::UnixListener::bind(dir.join("web.sock")).unwrap();
    let vm = std::thread::spawn(move || {
        // Connections that only probe the socket send nothing.
        let has_request =
            |mut stream: &std::os::unix::net::UnixStream| std::io::Read::read_exact(&mut stream, &mut [0]).is_ok();
        let _request = listener.incoming().flatten().find(has_request);
        std::fs::remove_file(dir.join("web.sock")).unwrap();
    });
    house.ok(&["vm", "kill", "web"]);
    vm.join().unwrap();
}

#[test]
fn a_start_failure_is_shown_in_the_pane() {
    let house = House::new();
    let no_kernel = house.file("k", "no kernel");
    layout(
        &house,
        &format!(
            "pane kind=\"vm\" {{ kernel {:?}; memory \"32M\"; }}",
            no_kernel.display().to_string()
        ),
    );
    let t = house.term(&["--layout", "v"], 100, 24);
    t.wait_text("refused: ");
    t.wait_text("r tries again");
    // The form starts with the machine's settings.
    t.send("e");
    t.wait_text("vcpus");
    t.wait_text("32M");
    t.send("\x1b");
    t.wait_gone("vcpus");
    let error = house.fails(&["vm", "run", "--kernel", "/none", "--cpus", "x"], 2);
    assert!(error.contains("vCPUs"), "{error}");
    let error = house.fails(&["vm", "run", "--config-file", "/none"], 1);
    assert!(error.contains("/none"), "{error}");
}

#[test]
fn a_snapshot_becomes_another_machine() {
    let house = House::new();
    let Some(t) = demo(&house) else { return };
    t.leader("a");
    t.wait_text("take a snapshot");
    t.send("W");
    t.wait_text("demo-s1");
    t.leader("a");
    t.wait_text("take a snapshot");
    t.send("x");
    t.wait_text("snapshots \u{b7} Esc closes");
    t.wait_text("demo-s1");
    t.send("\r");
    t.wait_text("restored from a snapshot");
    t.wait_mode("TERMINAL");
    t.send("echo from the copy\r");
    t.wait_text("\u{2502}from the copy");
    let list = house.ok(&["vm", "ls"]);
    assert!(list.contains("demo ") && list.contains("demo-2 "), "{list}");
    t.leader("a");
    t.wait_text("take a snapshot");
    t.send("r");
    t.wait_text("kill and restart demo-2? Its drives are temporary");
    t.send("n");
    t.wait_mode("TERMINAL");
    // The clone's snapshot is a child of the first one, and can be restored into the clone.
    t.leader("a");
    t.wait_text("take a snapshot");
    t.send("W");
    t.wait_text("demo-2-s1");
    t.send("halt\r");
    t.wait_text("powered off");
    t.wait_mode("VIEW");
    t.send("x=");
    t.wait_text("changed since demo-s1: memory");
    t.send("u");
    t.wait_mode("TERMINAL");
    t.send("blk\r");
    t.wait_text("restoring it: ok");
    // The command line writes a snapshot to any directory, but never overwrites one.
    let dir = house.path().join("snap").display().to_string();
    house.ok(&["vm", "snapshot", &dir, "--name", "demo"]);
    assert!(house.path().join("snap/memory").exists());
    assert!(
        house
            .fails(&["vm", "snapshot", &dir, "--name", "demo"], 1)
            .contains("exists")
    );
}
