//! A session starts and keeps its shells when storage or descriptors fail, shows that, and recovers.

use std::{fs, os::unix::fs::PermissionsExt};

use rustix::{
    process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit},
    thread::{CapabilitySet, remove_capability_from_bounding_set},
};

use crate::{
    harness::House,
    logout::{assert_same_shell, kill_server, start},
};

#[test]
fn storing_resumes_when_the_state_directory_becomes_usable() {
    let house = House::new();
    // A file in the directory's place stops root too.
    let obstacle = house.file("blocked", "");
    let house = house.env("XDG_STATE_HOME", obstacle.to_str().unwrap());
    let term = house.term(&[], 160, 24);
    term.wait("all three failures", |screen| {
        let text = screen.contents();
        let status = text.lines().last().unwrap_or_default();
        ["not saving", "log", "layout", "recording"]
            .iter()
            .all(|word| status.contains(word))
    });
    fs::remove_file(&obstacle).unwrap();
    term.wait_gone("not saving");
    let log = obstacle.join("quarterdeck/logs/main.log");
    assert!(
        fs::read_to_string(&log).unwrap().contains("serving"),
        "early lines were kept"
    );
    assert_eq!(log.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(obstacle.join("quarterdeck/sessions/main/000000000001.session").exists());
    house.act("note recovered");
    crate::console::wait_record(&house, "event:note recovered");
}

#[test]
fn a_full_log_ends_neither_server_nor_holder() {
    let house = House::new();
    let logs = house.path().join("state/quarterdeck/logs");
    fs::create_dir(&logs).unwrap();
    std::os::unix::fs::symlink("/dev/full", logs.join("work.log")).unwrap();
    start(&house);
    kill_server(&house, house.server_pid("work"));
    assert_same_shell(&house, "full");
    assert!(house.act("messages").contains("No space left"));
    house.term(&["attach"], 80, 24).wait_text("not saving");
}

#[test]
fn a_session_starts_without_home_and_runtime_directory() {
    let variables = ["HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME", "XDG_RUNTIME_DIR"];
    let absent = format!("/proc/absent-{}", std::process::id());
    let house = variables
        .iter()
        .fold(House::new(), |house, name| house.env(name, &absent));
    start(&house);
    assert_eq!(house.list("list-tabs").len(), 5, "the default layout");
}

#[test]
fn a_stopped_session_is_killed_in_order() {
    let house = House::new();
    start(&house);
    let server = Pid::from_raw(house.server_pid("work")).unwrap();
    for process in [house.holder("work"), server] {
        kill_process(process, Signal::STOP).unwrap();
    }
    let killed = house.run(&["kill", "work"]);
    assert!(killed.status.success() && killed.stderr.is_empty(), "{killed:?}");
    assert!(house.log("work").contains("ended from the command line"));
    start(&house);
}

fn limit_descriptors(pid: Pid, current: Option<u64>) {
    prlimit(
        Some(pid),
        Resource::Nofile,
        Rlimit {
            current,
            ..getrlimit(Resource::Nofile)
        },
    )
    .unwrap();
}

#[test]
fn clients_connect_and_shells_survive_without_descriptors() {
    let house = House::new();
    start(&house);
    let (server, holder) = (house.server_pid("work"), house.holder("work"));
    limit_descriptors(Pid::from_raw(server).unwrap(), Some(48));
    // Each terminal takes two descriptors.
    for _ in 0..24 {
        house.run(&["action", "new-tab"]);
    }
    assert!(house.list("list-panes").iter().any(|pane| pane["pid"].is_null()));
    let _takes_the_last = std::os::unix::net::UnixStream::connect(house.socket("work")).unwrap();
    assert_same_shell(&house, "exhausted");

    // With this limit even `poll` fails.
    limit_descriptors(holder, Some(0));
    house.run(&["action", "new-tab"]);
    house.run(&["action", "new-tab"]);
    limit_descriptors(holder, getrlimit(Resource::Nofile).current);
    kill_server(&house, server);
    assert_same_shell(&house, "recovered");
}

#[test]
fn the_holder_has_terminals_beyond_the_soft_limit_that_programs_inherit() {
    // These exempt root from the limit on descriptors in flight. The change is to this thread and its children.
    if rustix::process::geteuid().is_root() {
        for capability in [CapabilitySet::SYS_ADMIN, CapabilitySet::SYS_RESOURCE] {
            remove_capability_from_bounding_set(capability).unwrap();
        }
    }
    let house = House::new();
    start(&house);
    limit_descriptors(house.holder("work"), Some(48));
    for _ in 0..24 {
        house.ok(&["action", "new-tab"]);
    }
    for pane in house.list("list-panes").iter().skip(1) {
        let pid = pane["pid"].as_u64().expect("every pane has a program");
        let limits = fs::read_to_string(format!("/proc/{pid}/limits")).unwrap();
        let files = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
        assert_eq!(files.and_then(|text| text.split_whitespace().next()), Some("48"));
    }
    kill_server(&house, house.server_pid("work"));
    assert_same_shell(&house, "recovered");
    assert!(house.list("list-panes").iter().all(|pane| pane["pid"].is_u64()));
}

#[test]
fn the_default_layout_gives_a_shell_under_tight_limits() {
    let limits = ["-n 24", "-n 28", "-n 40", "-f 0"];
    for (limit, layout) in limits
        .into_iter()
        .flat_map(|limit| [(limit, "default"), (limit, "ops")])
    {
        let house = House::new();
        std::fs::remove_file(house.path().join("config/quarterdeck/layouts/default.kdl")).unwrap();
        let script = format!("ulimit {limit}; exec \"$0\" --layout {layout} attach -b");
        let mut shell = std::process::Command::new("sh");
        let started = shell
            .args(["-c", &script, crate::harness::qd()])
            .env_clear()
            .envs(house.vars())
            .output()
            .unwrap();
        assert!(started.status.success(), "{limit}: {started:?}");
        house.ok(&["action", "write-chars", "kept=same\n"]);
        assert_same_shell(&house, "limited");
    }
}
