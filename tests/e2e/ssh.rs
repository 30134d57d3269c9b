//! Attaching through a stand-in for ssh, and the SSH agent of a session's shells. `tests/real` uses the real sshd.

use crate::{
    harness::{House, qd, until},
    logout::{log_out, other_login},
};

/// Adds an `ssh` that prints a greeting and runs the remote command here.
fn with_ssh(house: House) -> House {
    let ssh = house.script(
        "bin/ssh",
        "for command; do :; done; printf 'Good morning\\nQ'; exec sh -c \"$command\"",
    );
    std::os::unix::fs::symlink(qd(), ssh.with_file_name("qd")).unwrap();
    let path = format!("{}:{}", ssh.parent().unwrap().display(), std::env::var("PATH").unwrap());
    house.env("PATH", &path)
}

#[test]
fn options_reach_the_other_host_past_its_greeting() {
    let house = with_ssh(House::new());
    house.file("it's $a.kdl", "layout { tab name=\"chosen\" { pane; }; }");
    let term = house.term(
        &["--layout", "./it's $a.kdl", "-s", "work", "attach", "ssh://127.0.0.1"],
        80,
        24,
    );
    term.wait_text("chosen");
    term.wait_wire(0, b"Good morning");

    house.file("other.kdl", "default_layout \"./it's $a.kdl\"");
    house.ok(&["--config", "other.kdl", "attach", "-b", "ssh://127.0.0.1/later"]);
    assert_eq!(house.ok(&["ls", "-q"]), "later\nwork\n");
    let command = std::fs::read_to_string(format!("/proc/{}/cmdline", house.server_pid("later"))).unwrap();
    assert!(command.contains("other.kdl"), "{command}");
}

#[test]
fn the_agent_follows_a_connected_client() {
    let with_agent = |house: House, name| {
        let agent = house.file("agent", name);
        house.env("SSH_AUTH_SOCK", agent.to_str().unwrap())
    };
    let house = with_agent(House::new(), "first");
    let first = house.term(&[], 80, 24);
    first.wait_prompt();
    first.shell("printf %s $SSH_AUTH_SOCK > link");
    let link = std::fs::read_to_string(house.path().join("link")).unwrap();
    let wait_agent = |name: &str| {
        until(name, || {
            std::fs::read_to_string(&link).ok().filter(|agent| agent == name)
        })
    };

    log_out(&house);
    let login = with_ssh(with_agent(other_login(&house), "second"));
    let mut second = login.term(&["attach", "ssh://127.0.0.1/main"], 80, 24);
    wait_agent("second");
    first.send("x");
    wait_agent("first");
    second.send("x");
    wait_agent("second");
    second.hang_up();
    wait_agent("first");
}
