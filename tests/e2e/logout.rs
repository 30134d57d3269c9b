//! A session and its engines stay reachable when the runtime directory is removed or differs between logins.

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::{House, until};

/// Starts the session `work` in the background, with a variable that identifies its shell.
pub(crate) fn start(house: &House) {
    house.ok(&["attach", "-b", "work"]);
    house.ok(&["action", "write-chars", "kept=same\n"]);
    assert_same_shell(house, "start");
}

pub(crate) fn assert_same_shell(house: &House, step: &str) {
    house.ok(&[
        "action",
        "write-chars",
        "--pane-id",
        "1",
        &format!("echo $kept-{step}\n"),
    ]);
    until(step, || {
        house
            .act("dump-screen --pane-id 1")
            .contains(&format!("same-{step}"))
            .then_some(())
    });
}

pub(crate) fn log_out(house: &House) {
    std::fs::remove_dir_all(house.path().join("run")).unwrap();
    std::fs::create_dir(house.path().join("run")).unwrap();
}

pub(crate) fn kill_server(house: &House, pid: i32) {
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    until("the next server", || {
        let sessions: serde_json::Value = serde_json::from_slice(&house.run(&["ls", "--json"]).stdout).ok()?;
        sessions[0]["pid"].as_i64().filter(|next| *next != i64::from(pid))
    });
}

/// Returns another login of the same user.
pub(crate) fn other_login(house: &House) -> House {
    House::new().env("XDG_STATE_HOME", house.path().join("state").to_str().unwrap())
}

#[test]
fn a_session_survives_logouts_between_crashes_upgrades_and_renames() {
    let house = House::new();
    start(&house);
    log_out(&house);
    assert!(house.fails(&["attach", "-b", "work"], 1).contains("already running"));
    assert_same_shell(&house, "logout");
    assert!(house.socket("work").exists(), "the file is back for older clients");

    let pid = house.server_pid("work");
    log_out(&house);
    kill_server(&house, pid);
    assert_same_shell(&house, "crash");

    log_out(&house);
    house.act("rename-session other");
    log_out(&house);
    house.ok(&["upgrade"]);
    assert_eq!(house.ok(&["ls", "-q"]), "other\n");
    assert_same_shell(&house, "upgrade");

    // A cleaner may take the socket and leave the lock.
    std::fs::remove_file(house.socket("other")).unwrap();
    house.ok(&["kill", "other"]);
    assert_eq!(house.ok(&["ls", "-q"]), "");
    house.ok(&["attach", "-b", "other"]);
}

#[test]
fn logins_share_sessions_by_state_directory() {
    let house = House::new();
    start(&house);
    let (second, bare) = (other_login(&house), other_login(&house).env("XDG_RUNTIME_DIR", ""));
    assert_same_shell(&second, "second");
    assert_same_shell(&bare, "bare");
    let strangers = [(); 2].map(|()| House::new().env("XDG_RUNTIME_DIR", ""));
    for stranger in &strangers {
        assert_eq!(stranger.ok(&["ls", "-q"]), "");
        stranger.ok(&["attach", "-b", "work"]);
    }
}

#[test]
fn a_signal_restores_the_socket_file_and_processes_are_named_qd() {
    let house = House::new();
    start(&house);
    let server = house.server_pid("work");
    for pid in [server, house.holder("work").as_raw_pid()] {
        assert_eq!(std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap(), "qd\n");
    }
    log_out(&house);
    kill_process(Pid::from_raw(server).unwrap(), Signal::URG).unwrap();
    until("the socket file", || house.socket("work").exists().then_some(()));
}

#[test]
fn control_sockets_of_engines_survive_a_logout() {
    let house = House::new();
    house.file(
        "l.kdl",
        r#"layout { pane kind="proxy" { listen "127.0.0.1:0"; to "console"; }; pane kind="vm" { id "guest"; api-sock "api"; }; }"#,
    );
    house.ok(&["--layout", "./l.kdl", "attach", "-b"]);
    until("the VM", || house.ok(&["vm", "ls"]).contains("guest").then_some(()));
    log_out(&house);
    for login in [&house, &other_login(&house)] {
        assert!(login.ok(&["proxy", "har"]).contains("entries"));
        assert!(login.ok(&["vm", "api", "get", "/"]).contains("guest"));
    }
}
