//! Sessions: per-client focus, names, the manager, restoring after a power loss, upgrades and events.

use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{
    harness::{House, qd, until},
    term::Term,
};

#[test]
fn clients_look_where_they_want_and_do_not_disturb_each_other() {
    let house = House::new();
    let large = house.term(&[], 120, 40);
    large.wait_prompt();
    large.shell("echo first$((1+1))");
    let small = house.term(&["attach"], 70, 20);
    small.wait_text("first2");
    let watcher = house.term(&["watch", "main"], 50, 15);
    watcher.wait_mode("WATCH");
    // The small one goes to a tab of its own: the large one has its size back, and sees nothing of it.
    small.leader("tn");
    let panes = house.wait_panes("each tab has the size of who looks at it", |l| {
        l.len() == 2 && l[0]["columns"] == 118 && l[1]["columns"] == 68
    });
    assert_eq!((&panes[0]["rows"], &panes[1]["rows"]), (&36.into(), &16.into()));
    small.wait_prompt();
    small.shell("echo second$((1+1))");
    large.shell("stty size; echo again$((1+1))");
    large.wait_text("36 118");
    assert!(!large.text().contains("second2"), "{}", large.text());
    assert!(!small.text().contains("again2"), "{}", small.text());
    // Who watches sees what the one sees who typed last.
    watcher.wait_text("again2");
    small.shell("echo third$((1+1))");
    watcher.wait_text("third2");
    // A list that one opens is not the other's.
    small.leader("p");
    small.wait_mode("INPUT");
    large.shell("echo typed$((1+1))");
    large.wait_mode("TERMINAL");
    small.send("\x1b");
    small.wait_mode("TERMINAL");
    let tabs: Vec<_> = house.list("list-clients").iter().map(|c| c["tab_id"].clone()).collect();
    assert_eq!(tabs, [1, 2, 2], "who watches went with the last key: {tabs:?}");
}

#[test]
fn two_clients_type_into_two_panes_of_one_tab() {
    let house = House::new();
    let a = house.term(&[], 100, 24);
    a.wait_prompt();
    house.act("new-pane --direction right");
    house.wait_panes("two", |l| l.len() == 2 && l.iter().all(|p| p["pid"].is_u64()));
    let b = house.term(&["attach"], 100, 24);
    b.wait_prompt();
    b.leader("h");
    until("each has its own focus", || {
        let panes: Vec<_> = house
            .list("list-clients")
            .iter()
            .map(|c| c["pane_id"].clone())
            .collect();
        (panes == [2, 1]).then_some(())
    });
    for i in 0..5 {
        a.send(format!("a{i}"));
        b.send(format!("b{i}"));
    }
    until("each pane got its own", || {
        let text = |id| house.act(&format!("dump-screen --pane-id {id}"));
        (text(2).contains("a0a1a2a3a4") && text(1).contains("b0b1b2b3b4")).then_some(())
    });
}

#[test]
fn a_mirrored_session_is_the_same_for_everybody() {
    let house = House::new().config("mirror_session #true\n");
    let a = house.term(&[], 80, 24);
    a.wait_prompt();
    let b = house.term(&["attach"], 80, 24);
    b.wait_prompt();
    b.leader("tn");
    a.wait("the new tab", |s| {
        s.rows(0, 80).next().is_some_and(|l| l.contains("2 "))
    });
    b.shell("echo both$((1+1))");
    a.wait_text("both2");
}

#[test]
fn a_session_can_be_renamed_and_left_for_another() {
    let house = House::new();
    house.ok(&["attach", "-b", "other"]);
    house.ok(&["action", "-s", "other", "write-chars", "echo there$((1+1))\n"]);
    let t = house.term(&["attach", "-c", "first"], 120, 30);
    t.wait_prompt();
    house.ok(&["action", "-s", "first", "rename-session", "second"]);
    assert_eq!(house.ok(&["ls", "-q"]), "other\nsecond\n");
    t.wait(" its name", |s| {
        s.rows(0, 20).next().is_some_and(|l| l.contains("second"))
    });
    // A shell started before the rename still has the old name.
    t.shell(&format!("{} action rename-tab within", qd()));
    t.wait_text("within");
    assert!(
        house
            .fails(&["action", "-s", "second", "rename-session", "other"], 1)
            .contains("already running")
    );
    kill_process(Pid::from_raw(house.server_pid("second")).expect("a pid"), Signal::KILL).expect("it is there");
    until("it keeps its name", || {
        (house.ok(&["ls", "-q"]) == "other\nsecond\n").then_some(())
    });
    t.shell("true");
    let kept = house.path().join("state/quarterdeck/sessions/other");
    until("it is on the disk", || {
        let mut files = std::fs::read_dir(&kept).ok()?.flatten();
        files.any(|f| f.file_name() != "new").then_some(())
    });
    // The manager: what is in the other one is seen before one goes there.
    t.leader("o");
    t.wait_text("sessions");
    t.send("other");
    t.wait_text("1 Tab");
    t.send("\r");
    t.wait_text("there2");
    t.leader(":");
    t.wait_mode("INPUT");
    t.send("switch-session brand-new\r");
    t.wait("the new session", |s| {
        s.rows(0, 20).next().is_some_and(|l| l.contains("brand-new"))
    });
    assert_eq!(house.ok(&["ls", "-q"]), "brand-new\nother\nsecond\n");
}

/// Ends everything of a session as a power cut does.
fn cut_the_power(house: &House) {
    let holder = house.holder("main");
    let mut all: Vec<i32> = house
        .list("list-panes")
        .iter()
        .filter_map(|p| p["pid"].as_i64())
        .map(|p| p as i32)
        .collect();
    all.insert(0, house.server_pid("main"));
    // The holder would start another server, and the server would end the session when it sees its shells exit.
    kill_process(holder, Signal::KILL).expect("the holder is there");
    for pid in all {
        let _ = kill_process(Pid::from_raw(pid).expect("a pid"), Signal::KILL);
    }
}

fn generations(house: &House) -> Vec<PathBuf> {
    let dir = house.path().join("state/quarterdeck/sessions/main");
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|e| e.path());
    let mut all: Vec<PathBuf> = entries
        .filter(|p| p.extension().is_some_and(|e| e == "session"))
        .collect();
    all.sort();
    all
}

fn newest(house: &House) -> String {
    generations(house)
        .last()
        .and_then(|p| std::fs::read_to_string(p).ok())
        .unwrap_or_default()
}

#[test]
fn a_session_comes_back_after_the_power_went() {
    let house = House::new().config("scrollback_lines_to_serialize 0\n");
    let work = house.path().join("work");
    std::fs::create_dir(&work).expect("room");
    let mut t = house.term(&[], 100, 30);
    t.wait_prompt();
    t.shell(&format!("cd {}", work.display()));
    let ran = house.path().join("ran");
    let script = house.script("job", &format!("echo x >> {}; exec sleep 600", ran.display()));
    house.ok(&["run", "--direction", "right", "--", &script.to_string_lossy()]);
    house.act("new-tab --name second");
    let counted = || std::fs::read_to_string(&ran).unwrap_or_default().len();
    until("it ran", || (counted() == 2).then_some(()));
    until("it is on the disk", || {
        let text = newest(&house);
        (text.contains("second") && text.contains("job") && text.contains("/work")).then_some(())
    });
    // A later generation, which is torn with the power.
    house.act("new-tab --name third");
    until("the later one too", || newest(&house).contains("third").then_some(()));
    cut_the_power(&house);
    t.wait_end();
    let last = generations(&house).pop().expect("a file");
    let bytes = std::fs::read(&last).expect("it is there");
    std::fs::write(&last, &bytes[..bytes.len() / 3]).expect("room");
    let t = house.term(&["attach", "main"], 100, 30);
    t.wait_text("restored the session from");
    let panes = house.wait_panes("all but the torn one", |l| l.len() == 3 && l[0]["cwd"].is_string());
    assert_eq!(panes[0]["cwd"], *work.to_string_lossy());
    assert_eq!(panes[2]["tab_name"], "second");
    assert!(panes[1]["pid"].is_null() && counted() == 2, "nothing runs by itself");
    house.act(&format!("focus-pane-id {}", panes[1]["id"]));
    t.wait_text("Enter");
    t.send("\r");
    until("it runs when it is told to", || (counted() == 4).then_some(()));
}

#[test]
fn what_ran_in_a_shell_is_typed_again_and_not_run() {
    let house = House::new().config("scrollback_lines_to_serialize 100\n");
    let mut t = house.term(&[], 100, 30);
    t.wait_prompt();
    t.shell("printf '\\033[1;31mbefore\\033[0m%d\\n' $((1+1))");
    t.line("sleep 4321");
    until("it is on the disk", || {
        let text = newest(&house);
        (text.contains("sleep 4321") && text.contains("before")).then_some(())
    });
    cut_the_power(&house);
    t.wait_end();
    let t = house.term(&[], 100, 30);
    t.wait_text("before2");
    t.wait("the line waits", |s| {
        let (row, _) = s.cursor_position();
        s.rows(0, 100)
            .nth(usize::from(row))
            .is_some_and(|l| l.contains("$ sleep 4321"))
    });
    t.send("\x15");
    t.shell("echo alive$((1+1))");
    t.wait_text("alive2");
}

#[test]
fn a_session_that_was_ended_comes_back_only_when_asked() {
    let house = House::new();
    house.ok(&["attach", "-b", "main"]);
    house.act("new-tab --name kept");
    house.ok(&["kill", "main"]);
    until("it is gone", || house.ok(&["ls", "-q"]).is_empty().then_some(()));
    let mut t = house.term(&["attach", "main"], 80, 24);
    assert_ne!(t.wait_end(), 0);
    house.ok(&["attach", "-b", "main"]);
    assert_eq!(house.list("list-tabs").len(), 1);
    house.ok(&["kill", "main"]);
    house.ok(&["attach", "-b", "--restore", "main"]);
    assert_eq!(house.list("list-tabs").len(), 1, "as it was last");
    let t = house.term(&["welcome"], 100, 24);
    t.wait_text("new session");
    t.send("main\r");
    t.wait_prompt();
    until("the list's own session is gone", || {
        (house.ok(&["ls", "-q"]) == "main\n").then_some(())
    });
}

/// Runs `qd upgrade`, checks its output and waits for the old server to exit.
fn upgrade(house: &House, args: &[&str]) {
    let pid = house.server_pid("main");
    let said = house.ok(&[&["upgrade"], args].concat());
    assert!(said.contains("main: served by qd"), "{said}");
    let line = Path::new("/proc").join(pid.to_string());
    until("the old server is gone", || (!line.join("exe").exists()).then_some(()));
}

#[test]
fn another_build_takes_over_with_every_shell_and_screen() {
    let house = House::new();
    let t = house.term(&[], 90, 24);
    t.wait_prompt();
    t.shell("keep=here; seq 300; printf '\\033[1;32mgreen\\033[0m\\n'");
    house.act("new-pane --direction right -- sleep 600");
    house.act("move-focus left");
    let panes = house.wait_panes("both", |l| {
        l.len() == 2 && l.iter().all(|p| p["pid"].is_u64() && p["cwd"].is_string())
    });
    let full = || house.act("dump-screen --pane-id 1 --full");
    let before = full();
    // The same build under another path.
    let copy = house.path().join("qd-new");
    std::fs::hard_link(qd(), &copy)
        .or_else(|_| std::fs::copy(qd(), &copy).map(drop))
        .expect("a copy");
    upgrade(&house, &["--exe", &copy.to_string_lossy()]);
    assert_eq!((full(), house.list("list-panes")), (before.clone(), panes.clone()));
    t.shell("echo $keep$((40+2))");
    t.wait_text("here42");
    let before = full();
    // One that speaks another protocol; this one's commands do not reach it any more.
    let other = house.script(
        "other",
        &format!("export QD_TEST_PROTOCOL=77\nexec {} \"$@\"", copy.display()),
    );
    upgrade(&house, &["--exe", &other.to_string_lossy()]);
    assert!(house.fails(&["action", "list-panes"], 1).contains("protocol 77"));
    let there = |args: &[&str]| {
        let mut c = Command::new(&other);
        let out = c
            .args(args)
            .env_clear()
            .envs(house.vars())
            .current_dir(house.path())
            .output()
            .expect("it runs");
        String::from_utf8_lossy(&out.stdout).trim().to_owned()
    };
    assert_eq!(there(&["action", "dump-screen", "--pane-id", "1", "--full"]), before);
    // The client went on as the other build, and types into the same shell.
    t.shell("echo $keep$((50+2))");
    t.wait_text("here52");
    // And back, from a protocol that is not this one's.
    upgrade_from(&house, &there);
    assert_eq!(house.list("list-panes"), panes);
    t.shell("echo $keep$((60+2))");
    t.wait_text("here62");
}

fn upgrade_from(house: &House, there: &dyn Fn(&[&str]) -> String) {
    let list: serde_json::Value = serde_json::from_str(&there(&["ls", "--json"])).expect("JSON");
    assert_eq!(list[0]["name"], "main");
    let said = house.ok(&["upgrade", "main"]);
    assert!(said.contains("main: served by qd"), "{said}");
}

#[test]
fn a_build_that_does_not_begin_is_given_up() {
    let house = House::new();
    let t = house.term(&[], 120, 24);
    t.wait_prompt();
    t.shell("keep=here");
    let broken = house.script("broken", "exit 1");
    let said = house.fails(&["upgrade", "--exe", &broken.to_string_lossy()], 1);
    assert!(said.contains("failed to start"), "{said}");
    t.wait_text("failed to start");
    t.shell("echo $keep$((40+2))");
    t.wait_text("here42");
    assert!(
        house
            .fails(&["upgrade", "--exe", "/nothing/there"], 1)
            .contains("/nothing/there")
    );
}

/// A listener, and the lines that it prints.
struct Ears {
    child: Child,
    lines: std::sync::mpsc::Receiver<serde_json::Value>,
}

impl Ears {
    fn open(house: &House, args: &[&str]) -> Self {
        let mut child = Command::new(qd())
            .args(["subscribe"])
            .args(args)
            .env_clear()
            .envs(house.vars())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it runs");
        let out = BufReader::new(child.stdout.take().expect("its output"));
        let (tell, lines) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            for line in out.lines().map_while(Result::ok) {
                let _ = tell.send(serde_json::from_str(&line).expect("JSON"));
            }
        });
        Self { child, lines }
    }

    /// The next event that fulfils a condition.
    fn next(&self, what: &str, cond: impl Fn(&serde_json::Value) -> bool) -> serde_json::Value {
        loop {
            let line = self.lines.recv_timeout(crate::harness::PATIENCE);
            let event = line.unwrap_or_else(|_| panic!("never heard: {what}"));
            if cond(&event) {
                return event;
            }
        }
    }
}

impl Drop for Ears {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn programs_hear_what_happens_and_are_told_things() {
    let house = House::new();
    let hook = house.script(
        "hook",
        "cd ${0%/*}; cat > heard; echo $QD_PAYLOAD >> heard; mv heard told",
    );
    let hooks = format!(
        "hooks {{ on \"pipe\" run=\"{}\" notify=\"{{name}} says {{payload}}\"; }}\n",
        hook.display()
    );
    let house = house.config(&hooks);
    let t: Term = house.term(&[], 100, 24);
    t.wait_prompt();
    let all = Ears::open(&house, &[]);
    let screen = Ears::open(&house, &["--pane-id", "1"]);
    // Events sent before the subscription starts are lost, so wait until a pipe event arrives.
    until("somebody listens", || {
        house.run(&["pipe", "--name", "ci", "ping"]);
        all.lines.try_recv().ok()
    });
    screen.next("the screen", |e| e["lines"].to_string().contains("$"));
    house.ok(&["action", "new-pane", "--", "sh", "-c", "exit 3"]);
    let opened = all.next("a pane", |e| e["event"] == "pane-opened");
    assert_eq!((&opened["pane"], &opened["session"]), (&2.into(), &"main".into()));
    all.next("its end", |e| e["event"] == "pane-exited" && e["status"] == "exit 3");
    house.act("move-focus left");
    t.shell("printf 'shown%d\\a\\033]777;notify;T;body\\a' $((1+1))");
    screen.next("what is shown", |e| e["lines"].to_string().contains("shown2"));
    all.next("the notification", |e| {
        e["event"] == "notification" && e["text"] == "body"
    });
    t.wait_wire(0, b"\x1b]9;T: body\x1b\\");
    let from = t.bytes();
    house.ok(&["action", "pipe", "--name", "ci", "green"]);
    all.next("the pipe", |e| e["event"] == "pipe" && e["payload"] == "green");
    t.wait_wire(from, b"ci says green");
    let told = until("the hook ran", || {
        std::fs::read_to_string(house.path().join("told"))
            .ok()
            .filter(|t| t.ends_with("green\n"))
    });
    assert!(told.starts_with('{') && told.contains("\"name\":\"ci\""), "{told}");
    assert!(
        house
            .fails(&["subscribe", "--event", "nothing"], 2)
            .contains("unknown event nothing")
    );
}

#[test]
fn a_subscriber_ends_when_the_protocol_changes() {
    let house = House::new();
    house.ok(&["attach", "-b", "main"]);
    let mut ears = Ears::open(&house, &["--pane-id", "1"]);
    ears.next("the screen", |_| true);
    let other = house.script("other", &format!("QD_TEST_PROTOCOL=77 exec {} \"$@\"", qd()));
    upgrade(&house, &["--exe", &other.to_string_lossy()]);
    let status = until("it gives up", || ears.child.try_wait().expect("a child"));
    assert_eq!(status.code(), Some(1));
    house.ok(&["upgrade"]);
}

#[test]
fn a_session_nests_in_another_but_not_in_itself() {
    let house = House::new();
    let t = house.term(&[], 120, 30);
    t.wait_prompt();
    t.line(&format!("{} --nested attach main", qd()));
    t.wait_text("inside itself");
    t.line(&format!("clear; {} --nested attach -c inner", qd()));
    t.wait("two hint bars", |s| s.contents().matches(" TERMINAL ").count() == 2);
    // The leader, pressed twice, is the inner session's.
    t.leader("\0tn");
    until("the inner session has a second tab", || {
        (house.ok(&["-s", "inner", "action", "query-tab-names"]).lines().count() == 2).then_some(())
    });
    assert_eq!(
        house.ok(&["-s", "main", "action", "query-tab-names"]).lines().count(),
        1
    );
}

#[test]
fn the_newest_whole_generation_is_restored_wherever_files_are_torn() {
    let mut dice = crate::robustness::Dice(3);
    let house = House::new();
    house.ok(&["attach", "-b", "main"]);
    house.act("new-pane -- sleep 600");
    house.act("set-pane-color --bg #002200");
    for round in 0..20 {
        for i in 0..5 {
            house.act(&format!("rename-tab generation-{round}-{i}"));
            house.act("save-session");
        }
        cut_the_power(&house);
        until("it is gone", || {
            house.run(&["ls"]);
            (!house.socket("main").exists()).then_some(())
        });
        let mut files = generations(&house);
        for torn in files.split_off(files.len() - round % 5) {
            let mut bytes = std::fs::read(&torn).expect("a generation");
            let length = bytes.len();
            bytes.truncate(dice.roll(length as u16).into());
            // A file system may also have kept the length and lost the data.
            if round % 2 == 0 {
                bytes.resize(length, 0);
            }
            std::fs::write(torn, bytes).expect("room");
        }
        let whole = std::fs::read_to_string(files.last().expect("a whole one")).expect("a generation");
        until("the name is free", || {
            house.run(&["attach", "-b", "main"]).status.success().then_some(())
        });
        assert!(house.act("dump-layout").contains("#002200"));
        let name = house.act("query-tab-names");
        assert!(
            name.starts_with(&format!("generation-{round}-")) && whole.contains(&name),
            "{name}: {whole}"
        );
        let panes = house.list("list-panes");
        assert!(
            panes[1]["command"][0] == "sleep" && panes[1]["pid"].is_null(),
            "the command waits: {panes:?}"
        );
    }
}
