//! `qd logs errors`, and the log pane's Errors tab.

use serde_json::{Value, json};

use crate::harness::House;

/// Creates `logs/app.log` with an hour of timeouts, and a `KeyError` under the same first line after a deployment.
fn house() -> House {
    let entry = |minute: usize| {
        let (function, error) = match minute {
            20 => return "2026-05-01 08:20:00,000 ERROR lost shard 7\n".to_owned(),
            30 => return "2026-05-01 08:30:00,000 INFO deploying v42\n".to_owned(),
            31 | 40 => ("apply_coupon", "KeyError: 'coupon'"),
            _ => ("charge", "TimeoutError: timed out"),
        };
        format!(
            "2026-05-01 08:{minute:02}:00,000 ERROR Exception on /checkout\nTraceback (most recent call last):\n  \
             File \"/srv/releases/{minute}/shop.py\", line {minute}, in {function}\n    step()\n{error}\n"
        )
    };
    let house = House::new().env("TZ", "UTC");
    house.file("logs/app.log", &String::from_iter((0..60).map(entry)));
    house
}

fn groups(house: &House, args: &[&str]) -> Vec<Value> {
    let text = house.ok(&[&["logs", "errors", "--json"], args].concat());
    let parse = |line| serde_json::from_str(line).expect("one object per line");
    text.lines().map(parse).collect()
}

#[test]
fn each_group_has_a_filter_for_its_entries() {
    let house = house();
    let found = groups(&house, &["logs", "--new-since", "deploy"]);
    let summary = |group: &Value| json!([group["type"], group["count"], group["change"]]);
    assert_eq!(
        Value::from_iter(found.iter().map(summary)),
        json!([["TimeoutError", 56, null], ["KeyError", 2, "new"], [null, 1, null]])
    );
    for group in found {
        let filter = group["filter"].as_str().expect("a filter");
        let entries = house.ok(&["logs", "query", "logs", "--json", "-f", filter]);
        assert_eq!(group["count"], entries.lines().count(), "{filter}");
    }
    let changed = house.ok(&["logs", "patterns", "logs", "--changed", "--new-since", "deploy"]);
    assert!(
        changed.contains("KeyError") && !changed.contains("TimeoutError"),
        "{changed}"
    );
}

#[test]
fn new_pattern_and_its_exception_share_a_row() {
    let house = House::new().env("TZ", "UTC");
    house.file(
        "app.log",
        "2026-05-01 08:00:00,000 INFO ready\n2026-05-01 09:00:00,000 ERROR cannot pay\n\
         Traceback (most recent call last):\n  File \"/srv/shop.py\", line 1, in pay\nKeyError: 'coupon'\n",
    );
    let text = house.ok(&["logs", "patterns", "app.log", "--changed", "--json"]);
    let row: Value = serde_json::from_str(&text).expect("one row");
    assert_eq!(row["pattern"], "cannot pay");
    assert!(row["exception"].as_str().is_some_and(|text| text.contains("KeyError")));
}

#[test]
fn exceptions_in_fields_are_parsed() {
    let house = House::new();
    let cases = [
        (
            json!({"err": {"type": "TypeError", "stack": "TypeError: x\n    at get (/srv/app.js:4:2)"}}),
            json!(["TypeError", null, 4]),
        ),
        (
            json!({"@x": "System.IO.IOException: x\r\n   at Shop.Cart.Sum() in /src/Cart.cs:line 5"}),
            json!(["System.IO.IOException", null, 5]),
        ),
        (
            json!({"context": {"exception": {"class": "App\\Failed", "message": "x", "file": "/srv/a.php:6",
                "previous": {"class": "PDOException", "message": "y", "file": "/srv/vendor/b.php:1"}}}}),
            json!(["App\\Failed", "PDOException", 6]),
        ),
        (
            json!({"class": "TypeError", "message": "x", "file": "/srv/a.php:9", "trace": ["/srv/b.php:2"]}),
            json!(["TypeError", null, 9]),
        ),
        (
            json!({"class": "shop.Logger", "file": "Logger.java", "trace": "\tat shop.Cart.sum(Cart.java:3)"}),
            json!(["error", null, 3]),
        ),
        (
            json!({"error": {"kind": "KeyError", "message": "x", "backtrace": ["app/cart.rb:7:in 'sum'"]}}),
            json!(["KeyError", null, 7]),
        ),
        (
            json!({"error": "declined", "stacktrace": "main.pay\n\t/srv/main.go:8"}),
            json!(["error", null, 8]),
        ),
    ];
    for (mut record, expected) in cases {
        record["level"] = json!("error");
        record["msg"] = json!("failed");
        house.file("app.log", &format!("{record}\n"));
        let group = &groups(&house, &["app.log"])[0];
        let found = json!([group["type"], group["cause"]["type"], group["frame"]["line"]]);
        assert_eq!(found, expected, "{record}");
    }
}

#[test]
fn export_that_is_newest_first_has_one_group_with_a_library_s_frame() {
    let house = house();
    let rows = "timestamp,message\n1798884000003,at java.lang.Thread.run(Thread.java:8)\n\
        1798884000002,at java.net.Socket.connect(Socket.java:6)\n1798884000001,java.net.ConnectException: refused\n";
    house.file("export.csv", rows);
    let found = groups(&house, &["export.csv"]);
    let found = Vec::from_iter(found.iter().map(|group| json!([group["type"], group["frame"]["line"]])));
    assert_eq!(found, [json!(["java.net.ConnectException", 6])]);
}

#[test]
fn enter_shows_the_entries_of_a_new_error() {
    let house = house();
    let at = house.path().display();
    let layout = format!("layout {{ tab {{ pane kind=\"logs\" name=\"log\" cwd=\"{at}\" {{ path \"logs\" }} }} }}\n");
    house.file("config/quarterdeck/layouts/logs.kdl", &layout);
    let term = house.term(&["--layout", "logs"], 80, 24);
    term.wait_text("TimeoutError");
    term.send("5");
    term.wait_text("3 groups");
    term.send("tndeploy\r");
    term.wait_text("1 new since 2026-05-01 08:30:00");
    term.send("+\r");
    term.wait("only the new error's entries", |screen| {
        let text = screen.contents();
        text.contains("in apply_coupon") && !text.contains("TimeoutError")
    });
}
