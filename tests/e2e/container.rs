//! `qd container` and its pane, against a mock daemon.

#[path = "../../engines/containers/container/src/tests/mock.rs"]
mod mock;

use serde_json::{Value, json};

use crate::harness::{House, until};
use mock::MockDaemon;

/// Returns a home whose DOCKER_HOST is a mock daemon with these containers.
fn setup(names: &[&str]) -> (House, MockDaemon) {
    let house = House::new();
    let daemon = MockDaemon::start(house.path(), names);
    (house.env("DOCKER_HOST", &daemon.endpoint), daemon)
}

#[test]
fn containers_are_listed_filtered_and_inspected() {
    let (house, daemon) = setup(&["web", "job"]);
    daemon
        .state()
        .change("job", "die", json!({"Status": "exited", "ExitCode": 3}));
    daemon.state().find("job").unwrap()["Config"]["Image"] = json!("odd\x1b[2J");
    let table = house.ok(&["container"]);
    let rows = Vec::from_iter(
        table
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()).join(" ")),
    );
    assert_eq!(
        rows,
        [
            "NAME ID SOURCE STATUS RESTARTS IMAGE PROJECT PORTS",
            "job 6a6f626a6f62 docker exited 3 0 odd\\x1b[2J - -",
            "web 776562776562 docker running 0 shop/app:1 - -"
        ]
    );
    assert_eq!(
        house.ok(&["container", "ps", "-aq", "--filter", "exit_code:>0"]),
        "6a6f626a6f62\n"
    );
    for id in [
        "776562",
        "776562776562*",
        mock::container("web")["Id"].as_str().unwrap(),
    ] {
        let found = house.ok(&["container", "-q", "--filter", &format!("id:{id}")]);
        assert_eq!(found, "776562776562\n", "{id}");
    }
    let busy: Value = serde_json::from_str(&house.ok(&["container", "--json", "--filter", "cpu:>10"])).unwrap();
    assert_eq!(
        (&busy[0]["name"], &busy[0]["cpu"], &busy[1]),
        (&json!("web"), &json!(25.0), &Value::Null)
    );
    assert!(
        house
            .fails(&["container", "ls", "--filter", "helth:x"], 2)
            .contains("the fields are")
    );

    let masked = house.ok(&["container", "inspect", "web"]);
    assert!(
        masked.contains("MODE=[redacted]") && !masked.contains("hunter2"),
        "{masked}"
    );
    assert!(masked.contains(&"776562".repeat(10)), "{masked}");
    assert!(
        house
            .ok(&["container", "inspect", "--show-secrets", "web"])
            .contains("hunter2")
    );
}

#[test]
fn commands_act_on_each_container_and_report_failures() {
    let (house, daemon) = setup(&["web", "db"]);
    let frames = [(1, "2026-01-31T12:00:00Z ready\n"), (2, "2026-01-31T12:00:01Z oops\n")];
    daemon.state().log = frames.map(|(stream, text)| (stream, text.to_owned())).into();
    assert_eq!(house.ok(&["container", "logs", "web"]), "ready\noops\n");
    assert_eq!(
        house.ok(&["container", "logs", "-tn1", "web"]),
        "2026-01-31T12:00:01Z oops\n"
    );
    for (flags, expected) in [
        ("--since 2026-01-31T12:00:01Z", "oops\n"),
        ("--follow --until 2026-01-31T12:00:00Z", "ready\n"),
        ("--filter stream:stderr", "oops\n"),
        ("--follow --filter limit:1", "ready\n"),
    ] {
        let args = Vec::from_iter(["container", "logs", "web"].into_iter().chain(flags.split(' ')));
        assert_eq!(house.ok(&args), expected, "{flags}");
    }

    assert!(
        house
            .fails(&["container", "stop", "-s", "INT", "web"], 2)
            .contains("--signal")
    );
    house.ok(&["container", "kill", "-s", "HUP", "web"]);
    let request = daemon.state().requests.last().unwrap().clone();
    assert!(
        request.contains("/kill?signal=") && request.ends_with("HUP"),
        "{request}"
    );
    assert_eq!(house.ok(&["container", "stop", "-t", "2", "7765"]), "web\n");
    assert!(daemon.state().requests.last().unwrap().ends_with("/stop?t=2"));
    assert!(house.fails(&["container", "shell", "web"], 1).contains("not running"));
    let errors = house.fails(&["container", "rm", "db", "absent", "web"], 1);
    assert!(errors.contains("cannot remove db: the container is running") && errors.contains("`absent` not found"));
    assert_eq!(daemon.state().containers.len(), 1);
}

#[test]
fn an_explicit_endpoint_never_falls_back() {
    let (house, daemon) = setup(&["web"]);
    let absent = house.path().join("absent.sock");
    let error = house.fails(&["container", "ls", "--endpoint", absent.to_str().unwrap()], 1);
    assert!(error.contains("socket not found"), "{error}");
    house.script(
        "bin/ssh",
        "echo 'ssh: connect to host web1: Connection refused' >&2; exit 255",
    );
    let path = format!("{}/bin:{}", house.path().display(), std::env::var("PATH").unwrap());
    let house = house.env("PATH", &path);
    let error = house.fails(&["container", "ls", "--endpoint", "ssh://web1"], 1);
    assert!(error.contains("web1: Connection refused"), "{error}");
    assert_eq!(house.ok(&["container", "ls", "--json", "--endpoint", "local"]), "[]\n");
    assert!(daemon.state().requests.is_empty());
}

#[test]
fn the_pane_follows_events_and_acts_on_marked_rows() {
    let (house, daemon) = setup(&["api", "db", "web"]);
    daemon
        .state()
        .log
        .push((1, "2026-01-31T12:00:00Z accepting connections\n".to_owned()));
    let t = house.term(&["--layout", "single"], 200, 50);
    t.wait_prompt();
    t.line(&format!("{} container", crate::harness::qd()));
    t.wait_text("25.0%");
    daemon
        .state()
        .change("web", "die", json!({"Status": "exited", "ExitCode": 3}));
    t.wait_text("exited 3");
    until("the record", || {
        let records = house.run(&["records", "level:warn container:web"]).stdout;
        String::from_utf8_lossy(&records)
            .contains("exited with code 3")
            .then_some(())
    });

    t.send("y");
    t.wait_text("copied: docker run -d --name api");
    t.send("\r");
    t.wait_text("[summary]");
    t.send("\x1b[C");
    t.wait_text("MODE=[redacted]");
    assert!(!t.text().contains("hunter2"));
    t.send("\x1b");
    t.wait_gone("DB_PASSWORD");

    t.send(" jjVX");
    t.wait_text("stop 2 containers (api, db)?");
    t.send("y");
    t.wait_text("stop 2 containers: done");
    assert!((daemon.state().containers.iter()).all(|one| one["State"]["Status"] == "exited"));
    t.send("l");
    t.wait("three merged logs", |screen| {
        screen.contents().matches("accepting connections").count() == 3
    });
}

#[test]
fn a_long_name_is_shown_whole_on_a_small_screen() {
    let (house, _daemon) = setup(&["ledger-5c6c5d796-gqfz6-postgres"]);
    let t = house.term(&["--layout", "single"], 80, 24);
    t.wait_prompt();
    house.act("new-tab --kind container");
    t.wait_text("ledger-5c6c5d796-gqfz6-postgres  running");
}

#[test]
fn an_unreachable_daemon_is_not_shown_as_having_no_containers() {
    let (house, daemon) = setup(&["web"]);
    daemon.state().set_down(true);
    let t = house.term(&["--layout", "single"], 200, 24);
    t.wait_prompt();
    house.act("new-tab --kind container");
    t.wait_text("RESTARTS");
    t.wait_gone("0 containers");
    daemon.state().set_down(false);
    t.wait_text("1 container");
}

#[test]
fn an_action_is_refused_while_the_filter_hides_marked_rows() {
    let (house, daemon) = setup(&["api", "db", "web"]);
    let t = house.term(&["--layout", "single"], 200, 50);
    t.wait_prompt();
    house.act("new-pane --kind container");
    t.wait_text("3 containers");
    t.send(" ");
    t.wait_text("(1 marked)");
    t.send("/name=web\r");
    t.wait_gone("api");
    t.send("X");
    t.wait_text("the filter hides 1 marked row");
    assert!((daemon.state().containers.iter()).all(|one| one["State"]["Status"] == "running"));
}

#[test]
fn a_key_investigates_the_selected_container_by_its_id() {
    let (house, _daemon) = setup(&["web"]);
    let t = house.term(&["--layout", "single"], 200, 24);
    t.wait_prompt();
    house.act("new-tab --kind container");
    t.wait_text("W why");
    t.send("W");
    t.wait_text("why \u{25b8} container:776562776562");
}

#[test]
fn docker_filters_reach_the_command_and_the_pane() {
    let (house, daemon) = setup(&["web", "job"]);
    daemon
        .state()
        .change("job", "die", json!({"Status": "exited", "ExitCode": 1}));
    daemon.state().find("web").unwrap()["Config"]["Labels"] = json!({"example.com/tier": "front"});
    let (web, job) = ("776562776562\n", "6a6f626a6f62\n");
    for (filter, expected) in [
        ("status=exited", job),
        ("name=we", web),
        ("label=example.com/tier=front", web),
        ("cpu>10", web),
    ] {
        assert_eq!(
            house.ok(&["container", "ps", "-q", "--filter", filter]),
            expected,
            "{filter}"
        );
    }
    assert!(
        house
            .fails(&["container", "ps", "--filter", "state:up"], 2)
            .contains("running")
    );

    let t = house.term(&["--layout", "single"], 200, 50);
    t.wait_prompt();
    t.line(&format!(
        "{} container --filter label=example.com/tier=front",
        crate::harness::qd()
    ));
    t.wait_text("25.0%");
    assert!(!t.text().contains("exited 1"));
}

#[test]
fn the_pane_samples_rows_out_of_sight_only_to_sort_by_usage() {
    let names = Vec::from_iter((100..200).map(|number| format!("app-{number}")));
    let (house, daemon) = setup(&Vec::from_iter(names.iter().map(String::as_str)));
    let last = format!("{}/stats", mock::container("app-199")["Id"].as_str().unwrap());
    let is_sampled = || daemon.state().requests.iter().any(|request| request.contains(&last));
    let t = house.term(&["--layout", "single"], 200, 24);
    t.wait_prompt();
    house.act("new-pane --kind container");
    t.wait_text("25.0%");
    assert!(!is_sampled());
    t.send("S");
    until("a sample of the last row", || is_sampled().then_some(()));
    daemon.state().set_down(true);
    t.wait_text("stale: running");
}

#[test]
fn a_container_is_a_service_with_a_log() {
    let (house, daemon) = setup(&["web"]);
    let line = "2026-01-31T12:00:07Z ERROR no database\n";
    daemon.state().log.push((1, line.to_owned()));
    let printed = house.ok(&["logs", "web", "-p", "err"]);
    assert!(printed.ends_with(" ERROR no database\n"), "{printed}");
    let row: Value = serde_json::from_str(&house.ok(&["logs", "list", "--json"])).unwrap();
    assert_eq!([&row["kind"], &row["last_error"]], ["container", "no database"]);
    let missing = house.run(&["logs", "container://absent"]);
    assert!(!missing.status.success() && String::from_utf8_lossy(&missing.stderr).contains("not found"));
}

#[test]
fn a_stopped_containers_secret_is_redacted_in_its_log() {
    let (house, daemon) = setup(&["web"]);
    daemon.state().find("web").unwrap()["State"]["Status"] = "exited".into();
    let line = "2026-01-31T12:00:07Z ERROR invalid port hunter2hunter2\n";
    daemon.state().log.push((1, line.to_owned()));
    assert!(house.ok(&["container", "logs", "web"]).contains("hunter2"));
    for command in [
        "container logs web",
        "container logs web --json",
        "logs container://web",
    ] {
        let printed = house.ok(&Vec::from_iter(["--redact"].into_iter().chain(command.split(' '))));
        assert!(printed.contains("invalid port [redacted]"), "{command}: {printed}");
    }
}

#[test]
fn a_log_pane_reads_from_the_daemon_of_the_shell() {
    let house = House::new();
    let daemon = MockDaemon::start(house.path(), &["web"]);
    let line = "2026-01-31T12:00:07Z accepting connections\n";
    daemon.state().log.push((1, line.to_owned()));
    let house = house.env("DOCKER_HOST", "unix:///nonexistent").env("TZ", "UTC");
    let t = house.term(&["--layout", "single"], 160, 40);
    t.wait_prompt();
    let qd = crate::harness::qd();
    t.line(&format!(
        "DOCKER_HOST={} {qd} logs view container://web",
        daemon.endpoint
    ));
    t.wait_text("12:00:07 accepting connections");
}

#[test]
fn a_missing_name_does_not_remove_the_container_whose_id_starts_with_it() {
    let (house, daemon) = setup(&["web"]);
    daemon.state().find("web").unwrap()["Id"] = json!("db01".repeat(16));
    assert!(
        house
            .fails(&["container", "rm", "-f", "db"], 1)
            .contains("`db` not found by name")
    );
    assert_eq!(house.ok(&["container", "rm", "-f", "db0"]), "web\n");
}

#[test]
fn unused_input_is_refused_and_a_stop_that_removes_is_announced() {
    let (house, daemon) = setup(&["web"]);
    daemon.state().find("web").unwrap()["HostConfig"]["AutoRemove"] = json!(true);
    let input = house.file("new.conf", "text");
    let t = house.term(&["--layout", "single"], 120, 24);
    t.wait_prompt();
    t.line(&format!(
        "{} container exec web cat <{}",
        crate::harness::qd(),
        input.display()
    ));
    t.wait_text("standard input would not reach the container");
    house.act("new-tab --kind container");
    t.wait_text("1 container");
    t.send("X");
    t.wait_text("stop web? This removes web (--rm).");
}

#[test]
fn a_list_that_is_cut_at_the_limit_gives_status_3() {
    let names = Vec::from_iter((0..5001).map(|number| format!("c{number}")));
    let (house, _daemon) = setup(&Vec::from_iter(names.iter().map(String::as_str)));
    assert!(house.fails(&["container", "ls"], 3).contains("only 5000 of 5001"));
}
