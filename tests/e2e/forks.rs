//! A new session's holder and server are forks of its first client, and look like programs that were started.

use std::{collections::BTreeSet, fs, path::PathBuf};

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{House, until};

fn strings(pid: i32, file: &str) -> Vec<String> {
    let text = fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap();
    text.split_terminator('\0').map(str::to_owned).collect()
}

/// Returns the line of the executable's first mapping, whose address is random after each `exec`.
fn first_mapping(pid: i32) -> String {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps")).unwrap();
    maps.lines().next().unwrap().to_owned()
}

fn open_files(pid: i32) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    entries.filter_map(|entry| fs::read_link(entry.path()).ok()).collect()
}

#[test]
fn forks_have_their_own_arguments_environment_and_descriptors() {
    let house = House::new()
        .env("QD_FORWARDED_CONFIG", "/nonexistent")
        .env("KEPT", "a=b");
    let t = house.term(&["--layout", "single"], 80, 24);
    t.wait_prompt();
    let (holder, server) = (house.holder("main").as_raw_pid(), house.server_pid("main"));
    assert_eq!(first_mapping(holder), first_mapping(server));
    for (pid, command) in [(holder, "hold"), (server, "server")] {
        assert_eq!(
            strings(pid, "cmdline"),
            ["qd", command, "--session", "main", "--layout", "single"]
        );
        let environment = strings(pid, "environ");
        assert!(environment.contains(&"KEPT=a=b".to_owned()), "{environment:?}");
        assert!(!environment.iter().any(|pair| pair.starts_with("QD_FORWARDED_CONFIG=")));
    }
    t.line("echo \"<$KEPT$QD_FORWARDED_CONFIG>\"");
    t.wait_text("<a=b>");

    // Of the holder's sockets, the server has only the listener. With the other end of its link, it could not detect the
    // holder's death.
    let common = &open_files(holder) & &open_files(server);
    let sockets = common
        .iter()
        .filter(|file| file.to_string_lossy().starts_with("socket:"));
    assert_eq!(sockets.count(), 1, "{common:?}");

    kill_process(Pid::from_raw(server).unwrap(), Signal::KILL).unwrap();
    until("the old server is gone", || {
        fs::metadata(format!("/proc/{server}")).is_err().then_some(())
    });
    assert_eq!(strings(house.server_pid("main"), "cmdline")[..2], ["qd", "server"]);
    assert_eq!(house.holder("main").as_raw_pid(), holder);
}
