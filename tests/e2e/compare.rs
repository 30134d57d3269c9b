//! `qd compare` on log files, and on the processes of a test.

use std::{fs, io::Read, process::Stdio};

use serde_json::Value;

use crate::harness::{House, service_command};

/// Returns five minutes of an access log. `respond` gives the status and milliseconds of each request for the cart.
fn access_log(hour: u32, respond: impl Fn(usize) -> (u16, usize)) -> String {
    let line = |index: usize| {
        let (second, number) = (index / 6, index / 2);
        let (path, (status, millis)) = match index % 2 {
            0 => (format!("/product/{index}"), (200, 8 + number % 3)),
            _ => ("/cart".to_owned(), respond(number)),
        };
        format!(
            "192.0.2.1 - - [01/Jan/2026:{hour:02}:{:02}:{:02} +0000] \"GET {path} HTTP/1.1\" {status} 5 \"-\" \"{}\" \
             rt=0.{millis:03}\n",
            second / 60,
            second % 60,
            if number.is_multiple_of(5) { "OldApp" } else { "Firefox" },
        )
    };
    (0..1800).map(line).collect()
}

/// Compares a log with a healthy one, and returns the status and the output.
fn compare(after: &str, flags: &[&str]) -> (Option<i32>, String) {
    let house = House::new();
    let before = access_log(10, |number| (200, 20 + number % 4));
    let paths = [house.file("a.log", &before), house.file("b.log", after)];
    let [before, after] = paths.each_ref().map(|path| path.to_str().unwrap());
    let output = house.run(&[&["compare", before, after], flags].concat());
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), Vec::from_iter(text.split_whitespace()).join(" "))
}

#[test]
fn a_failing_route_is_named_with_what_its_failures_share() {
    let after = access_log(11, |number| (if number.is_multiple_of(5) { 500 } else { 200 }, 21));
    let (status, text) = compare(&after, &[]);
    assert_eq!(status, Some(1), "{text}");
    assert!(text.contains("Worse: GET /cart fails 20 % with 500."), "{text}");
    assert!(text.contains("100% have agent=OldApp"), "{text}");
}

#[test]
fn a_slow_route_is_worse_unless_latency_is_ignored() {
    let after = access_log(11, |number| (200, 300 + number % 40));
    let (status, text) = compare(&after, &["--json"]);
    let json: Value = serde_json::from_str(&text).unwrap();
    assert_eq!((status, json["verdict"].as_str()), (Some(1), Some("worse")));
    assert_eq!(json["routes"][0]["route"], "GET /cart");
    assert_eq!(compare(&after, &["--ignore-latency"]).0, Some(0));
}

#[test]
fn only_a_log_with_durations_and_requests_can_be_no_worse() {
    let same = access_log(11, |number| (200, 20 + number % 4));
    let untimed = String::from_iter(
        same.lines()
            .map(|line| format!("{}\n", line.split(" rt=").next().unwrap())),
    );
    for (after, expected_status, expected) in [
        (same.as_str(), 0, "No worse in 1800 requests"),
        (&untimed, 3, "$request_time"),
        ("just some text\n", 3, "b.log has no requests or jobs"),
        ("", 3, "b.log has no requests or jobs"),
        (
            "\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x03\0\x3e\0\x01",
            2,
            "cannot read",
        ),
    ] {
        let (status, text) = compare(after, &[]);
        assert_eq!(status, Some(expected_status), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn an_error_never_has_the_status_of_worse() {
    let house = House::new();
    assert!(
        house
            .fails(&["compare", "absent.log", "-"], 2)
            .contains("cannot read absent.log")
    );
    assert!(house.fails(&["compare", "-", "-"], 2).contains("only one"));
    assert!(house.fails(&["compare", "nonesuch-service"], 2).contains("not found"));
}

#[test]
fn durations_without_a_unit_are_compared_by_their_ratio() {
    let log = |hour: u32, duration: usize| {
        let line = |second: usize| {
            let time = format!("2026-01-01T{hour}:{:02}:{:02}Z", second / 60, second % 60);
            let duration = duration + second % 3;
            format!(r#"{{"time":"{time}","method":"GET","path":"/cart","status":200,"duration":{duration}}}"#) + "\n"
        };
        String::from_iter((0..300).map(line))
    };
    let house = House::new();
    let paths = [house.file("a.log", &log(10, 20)), house.file("b.log", &log(11, 420))];
    let [fast, slow] = paths.each_ref().map(|path| path.to_str().unwrap());
    let output = house.run(&["compare", fast, slow]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("times as slow") && !text.contains(" ms"), "{text}");
    house.ok(&["compare", slow, fast]);
}

#[test]
fn servers_with_one_command_are_two_services_that_their_directories_name() {
    const SERVER: &str =
        "import socket, sys\nlistener = socket.create_server(('127.0.0.1', 0))\nprint(flush=True)\nsys.stdin.read()";
    // The servers end when their standard input closes.
    const START: &str =
        "exec 3<&0; for app in shop blog; do (cd $app/backend && exec python3 server.py <&3) & done; wait";
    let house = House::new();
    for application in ["shop", "blog"] {
        let directory = house.path().join(application).join("backend");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("server.py"), SERVER).unwrap();
    }
    let mut command = service_command("sh");
    command.args(["-c", START]).current_dir(house.path());
    let mut parent = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // Each prints a newline once it listens.
    parent.stdout.as_mut().unwrap().read_exact(&mut [0; 2]).unwrap();
    let house = house.env("QD_HOST_SCOPE", &parent.id().to_string());
    let output = house.run(&["compare", "shop-backend", "blog-backend", "--json"]);
    drop(parent.stdin.take());
    parent.wait().unwrap();
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let json: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!([&json["baseline"], &json["service"]], ["shop-backend", "blog-backend"]);
}
