//! The server reads keys from a local client's terminal. No key may be lost, doubled or reordered when the reader changes.

use std::{fs, io::Read, os::unix::fs::OpenOptionsExt, path::PathBuf};

use rustix::{
    fs::OFlags,
    process::{Pid, Signal, kill_process},
};

use crate::{
    harness::{House, until},
    term::Term,
};

fn clients(house: &House, session: &str) -> serde_json::Value {
    serde_json::from_str(&house.ok(&["--session", session, "action", "list-clients", "--json"])).unwrap()
}

/// A pane's program that writes its input to a file.
struct InputLog {
    path: PathBuf,
    expected: String,
}

impl InputLog {
    fn start(house: &House, term: &Term, name: &str) -> Self {
        let path = house.path().join(name);
        term.wait_prompt();
        term.line(&format!("stty raw -echo; cat > {}", path.display()));
        until("the program", || path.exists().then_some(()));
        let expected = String::new();
        Self { path, expected }
    }

    fn send(&mut self, term: &Term, keys: &str) {
        term.send(keys);
        self.expected.push_str(keys);
    }

    fn wait(&self) {
        let received = until("the keys", || {
            let received = fs::read(&self.path).unwrap();
            (received.len() >= self.expected.len()).then_some(received)
        });
        assert_eq!(String::from_utf8_lossy(&received), self.expected);
    }

    /// Types until the server reads the terminal.
    fn type_until_direct(&mut self, house: &House, term: &Term, session: &str) {
        until("a loan of the terminal", || {
            self.send(term, ".");
            self.wait();
            (clients(house, session)[0]["direct_input"] == true).then_some(())
        });
    }
}

fn status(pid: i32, field: &str) -> String {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let value = status.lines().find_map(|line| line.strip_prefix(field));
    value.unwrap().trim().to_owned()
}

fn stop(pid: i32) {
    kill_process(Pid::from_raw(pid).unwrap(), Signal::STOP).unwrap();
    until("the stop", || status(pid, "State:").starts_with('T').then_some(()));
}

fn has_open(pid: i32, path: &str) -> bool {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    descriptors
        .filter_map(|entry| fs::read_link(entry.path()).ok())
        .any(|target| target.as_os_str() == path)
}

/// Opens a terminal as the user's shell has it open.
fn open(terminal: &str) -> fs::File {
    let flags = (OFlags::NOCTTY | OFlags::NONBLOCK).bits().cast_signed();
    fs::File::options()
        .read(true)
        .custom_flags(flags)
        .open(terminal)
        .unwrap()
}

fn read_pending(terminal: &mut fs::File) -> String {
    let mut buf = [0; 64];
    let length = terminal.read(&mut buf).unwrap();
    String::from_utf8_lossy(&buf[..length]).into_owned()
}

fn terminal_path(house: &House) -> String {
    house.list("list-clients")[0]["tty"].as_str().unwrap().to_owned()
}

#[test]
fn keys_bypass_the_client_and_only_the_server_gets_its_terminal() {
    let house = House::new();
    let term = house.term(&[], 80, 24);
    let mut log = InputLog::start(&house, &term, "log");
    log.type_until_direct(&house, &term, "main");
    // A key that passed through the client would wake its main thread.
    let sleeps = || status(term.pid(), "voluntary_ctxt_switches:").parse::<u32>().unwrap();
    let before = sleeps();
    for _ in 0..10 {
        for key in ["a", "é", "\x1b[A"] {
            log.send(&term, key);
            log.wait();
        }
    }
    assert!(sleeps() - before < 20, "the client woke up for the keys");

    let (terminal, server) = (terminal_path(&house), house.server_pid("main"));
    let stat = fs::read_to_string(format!("/proc/{server}/stat")).unwrap();
    assert_eq!(
        stat.split(' ').nth(6),
        Some("0"),
        "the server has a controlling terminal"
    );
    let info = fs::read_to_string(format!("/proc/{}/fdinfo/0", term.pid())).unwrap();
    let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap();
    let flags = OFlags::from_bits_retain(u32::from_str_radix(flags.trim(), 8).unwrap());
    assert!(!flags.contains(OFlags::NONBLOCK));
    for entry in fs::read_dir(format!("/proc/{server}/fd")).unwrap().flatten() {
        if fs::read_link(entry.path()).is_ok_and(|target| target.as_os_str() == &*terminal) {
            let info = fs::read_to_string(format!("/proc/{server}/fdinfo/{}", entry.file_name().display())).unwrap();
            assert!(
                info.contains("flags:\t02"),
                "children would inherit the terminal: {info}"
            );
        }
    }
    house.act("detach");
    until("the release", || (!has_open(server, &terminal)).then_some(()));
}

#[test]
fn escapes_pastes_replies_and_resizes_keep_their_order() {
    let house = House::new();
    let term = house.term(&[], 80, 24);
    let mut log = InputLog::start(&house, &term, "log");
    log.type_until_direct(&house, &term, "main");
    log.send(&term, "a\x1b");
    log.wait();
    for round in 0..30 {
        log.send(&term, &format!("{round}é"));
        match round % 5 {
            0 => term.send("\x1b[?62c"),
            1 => {
                term.send("\x1b[200~");
                log.send(&term, "pasted");
                term.send("\x1b[201~");
            }
            2 => log.send(&term, &"bulk".repeat(100)),
            3 => term.resize(80 + round % 2, 24),
            _ => log.type_until_direct(&house, &term, "main"),
        }
    }
    log.wait();
}

#[test]
fn keys_wait_in_the_terminal_for_the_next_server() {
    let house = House::new();
    let term = house.term(&[], 80, 24);
    let mut log = InputLog::start(&house, &term, "log");
    log.type_until_direct(&house, &term, "main");
    let server = house.server_pid("main");
    stop(server);
    log.send(&term, "typed before the kill");
    crate::logout::kill_server(&house, server);
    log.wait();

    log.type_until_direct(&house, &term, "main");
    let server = house.server_pid("main");
    std::thread::scope(|scope| {
        let upgrade = scope.spawn(|| house.ok(&["upgrade"]));
        // Too few bytes for bulk input, which the client would read.
        for key in ('a'..='z').cycle().take(200).take_while(|_| !upgrade.is_finished()) {
            log.send(&term, &key.to_string());
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
    });
    log.type_until_direct(&house, &term, "main");
    assert_ne!(house.server_pid("main"), server);
}

#[test]
fn keys_follow_a_switch_of_sessions() {
    let house = House::new();
    let term = house.term(&[], 80, 24);
    let mut first = InputLog::start(&house, &term, "first");
    first.type_until_direct(&house, &term, "main");
    let (terminal, server) = (terminal_path(&house), house.server_pid("main"));
    house.ok(&["attach", "--create-background", "other"]);
    let mut other = house.term(&["attach", "other"], 80, 24);
    let mut second = InputLog::start(&house, &other, "second");
    other.leader("d");
    other.wait_end();

    house.ok(&["--session", "main", "action", "switch-session", "other"]);
    until("the release", || (!has_open(server, &terminal)).then_some(()));
    second.send(&term, "typed during the switch");
    second.type_until_direct(&house, &term, "other");
    first.wait();
}

#[test]
fn the_shell_gets_the_keys_while_the_client_is_stopped() {
    let house = House::new();
    let term = house.term(&[], 80, 24);
    let mut log = InputLog::start(&house, &term, "log");
    log.type_until_direct(&house, &term, "main");
    let mut shell = open(&terminal_path(&house));
    stop(term.pid());
    term.send("fg");
    until("the return of the terminal", || {
        (clients(&house, "main")[0]["direct_input"] == false).then_some(())
    });
    assert_eq!(read_pending(&mut shell), "fg");
    log.send(&term, "typed ahead");
    term.signal(Signal::CONT);
    log.type_until_direct(&house, &term, "main");
}

#[test]
fn a_killed_client_leaves_the_keys_in_the_terminal() {
    let house = House::new();
    let term = house.term(&[], 80, 24);
    let mut log = InputLog::start(&house, &term, "log");
    log.type_until_direct(&house, &term, "main");
    let (terminal, server) = (terminal_path(&house), house.server_pid("main"));
    let mut shell = open(&terminal);
    // The keys become readable before the connection closes, so the server handles them first.
    stop(server);
    term.send("ls");
    until("the keys", || {
        (rustix::io::ioctl_fionread(&shell) == Ok(2)).then_some(())
    });
    term.signal(Signal::KILL);
    until("the exit", || {
        status(term.pid(), "State:").starts_with('Z').then_some(())
    });
    kill_process(Pid::from_raw(server).unwrap(), Signal::CONT).unwrap();
    until("the release", || (!has_open(server, &terminal)).then_some(()));
    assert_eq!(read_pending(&mut shell), "ls");
    log.wait();
}

#[test]
fn a_split_paste_stays_a_paste() {
    let house = House::new();
    let term = house.term(&[], 80, 24);
    let mut log = InputLog::start(&house, &term, "log");
    log.type_until_direct(&house, &term, "main");
    log.send(&term, "a");
    log.wait();
    term.send("\x1b[200~half");
    until("the return of the terminal", || {
        (clients(&house, "main")[0]["direct_input"] == false).then_some(())
    });
    // Outside a paste, the leader and `d` would detach.
    term.send("\0d\x1b[201~");
    until("the paste", || {
        fs::read(&log.path).unwrap().ends_with(b"d").then_some(())
    });
    log.expected = fs::read_to_string(&log.path).unwrap();
    assert!(log.expected.contains("ahalf"), "{:?}", log.expected);
    log.type_until_direct(&house, &term, "main");
}

#[test]
fn a_watcher_cannot_type() {
    let house = House::new();
    let term = house.term(&[], 80, 24);
    let mut log = InputLog::start(&house, &term, "log");
    log.type_until_direct(&house, &term, "main");
    let mut watcher = house.term(&["watch"], 80, 24);
    watcher.wait_text("WATCH");
    until("a loan of both terminals", || {
        watcher.send("x");
        let clients = house.list("list-clients");
        (clients.iter().filter(|c| c["direct_input"] == true).count() == 2).then_some(())
    });
    watcher.send("xq");
    assert_eq!(watcher.wait_end(), 0);
    log.type_until_direct(&house, &term, "main");
}
