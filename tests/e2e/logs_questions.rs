//! Runs the questions that open the log guide on an incident whose answers are known.

use crate::harness::House;

const GUIDE: &str = include_str!("../../assets/guide/logs.md");

/// Writes ten minutes of logs. `/search` is slow, and from 10:07 on, the upstream `app3` fails.
fn incident() -> House {
    let (house, mut access, mut app) = (House::new().env("TZ", "UTC"), String::new(), String::new());
    for n in 0..600 {
        let (clock, id) = (format!("10:{:02}:{:02}", n / 60, n % 60), format!("r{n}"));
        let (path, seconds) = if n % 100 == 50 {
            ("/search", 2.5)
        } else {
            ("/cart", 0.02)
        };
        let (client, upstream) = (if n % 5 == 1 { "192.0.2.9" } else { "10.0.0.7" }, n % 3 + 1);
        let status = if n >= 420 && upstream == 3 { 502 } else { 200 };
        access +=
            &format!("{client} - - [04/Mar/2026:{clock} +0000] \"GET {path} HTTP/1.1\" {status} 1000 \"-\" \"curl\"");
        access += &format!(" rt={seconds} upstream=app{upstream} request_id={id}\n");
        app += &match status {
            502 => format!("2026-03-04 {clock} ERROR pool timeout request_id={id}\n\tat shop.Pool.take(Pool.java:7)\n"),
            _ => format!("2026-03-04 {clock} INFO served request_id={id}\n"),
        };
    }
    house.file("access.log", &access);
    house.file("app.log", &app);
    house
}

#[test]
fn guide_answers_its_ten_questions() {
    // For each question: parts of the answer in their order, with single spaces, and a text that it must not have.
    let answers: [(&[&str], &str); 10] = [
        (&["r587", "r599", "Pool.java"], "r584"),
        (&["count 60"], "600"),
        (&["10:06 60 ", " 0 ", "10:07 60 ", " 20 "], "~"),
        (&["6 1.0%", "2.5s 15s /search", "594 99.0%", "20ms", "/cart"], "~"),
        (&["=r50 ", "=r550"], "/cart"),
        (&["100% have upstream=app3, against 26%"], "client="),
        (&["480 80.0%", "469KiB 10.0.0.7", "192.0.2.9"], "~"),
        (&["/cart 502 ", "pool timeout", "Pool.java"], "served"),
        (&["60", "pool timeout"], "served"),
        (&["60 error", "pool timeout"], "served"),
    ];
    let (_, section) = GUIDE.split_once("## Ten questions").unwrap();
    let block = section.split("```").nth(1).unwrap();
    let commands = Vec::from_iter(
        block
            .lines()
            .filter_map(|line| line.strip_prefix("qd ")?.split(" # ").next()),
    );
    assert_eq!(commands.len(), answers.len());
    let house = incident();
    for (command, (parts, absent)) in commands.into_iter().zip(answers) {
        let output = house.ok(&Vec::from_iter(
            command.split_whitespace().map(|word| word.trim_matches('\'')),
        ));
        let text = Vec::from_iter(output.split_whitespace()).join(" ");
        let rest = parts
            .iter()
            .try_fold(&*text, |rest, part| Some(rest.split_once(part)?.1));
        assert!(rest.is_some() && !text.contains(absent), "{command}:\n{output}");
    }
}

#[test]
fn stats_are_unrounded_in_json_and_csv() {
    let house = incident();
    let args = [
        "logs",
        "stats",
        "access.log",
        "--by",
        "path",
        "--sort",
        "max",
        "-n",
        "1",
        "-o",
    ];
    let row: serde_json::Value = serde_json::from_str(&house.ok(&[&args[..], &["json"]].concat())).unwrap();
    let found = ["path", "count", "p95", "unit", "estimated"].map(|key| row[key].to_string());
    assert_eq!(found, ["\"/search\"", "6", "2.5", "\"seconds\"", "false"]);
    assert!(
        house
            .ok(&[&args[..], &["csv"]].concat())
            .ends_with(",2.5,15.0,seconds,false,false\r\n")
    );
}

#[test]
fn mistakes_in_stats_get_a_message() {
    let house = incident();
    for (flag, value, wanted) in [
        ("--by", "paht", "path"),
        ("--value", "byts", "bytes"),
        ("--bucket", "0", "such as 1m"),
        ("--filter", "duration:>1", "add a unit"),
    ] {
        let message = house.fails(&["logs", "stats", "access.log", flag, value], 2);
        assert!(message.contains(wanted), "{message}");
    }
}

#[test]
fn guessed_filters_get_a_warning() {
    let house = incident();
    for (flag, filter, wanted) in [
        ("-f", "ip=10.0.0.7", "unknown field `ip`"),
        ("-f", "-ip:10.0.0.7", "unknown field `ip`"),
        ("-F", "ip:10.0.0.7", "unknown field `ip`"),
        ("-f", "agent=~cur", "agent:/cur/"),
        ("-f", "agent:cur", "agent:/cur/"),
        ("-f", "agent:wget", "`agent:wget` matches 0"),
        ("-f", "-status:200", ""),
    ] {
        let output = house.run(&["logs", "query", "access.log", "--count", flag, filter]);
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && message.contains(wanted),
            "{filter}: {message}"
        );
        assert_eq!(message.is_empty(), wanted.is_empty(), "{filter}: {message}");
    }
}

#[test]
fn empty_and_shortened_results_are_explained_on_standard_error() {
    let house = incident();
    let stderr = |args: &[&str]| {
        let output = house.run(&[&["logs"], args].concat());
        assert!(output.status.success(), "{args:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    for command in [
        &["query"][..],
        &["query", "--count"],
        &["stats"],
        &["patterns"],
        &["fields"],
    ] {
        let text = stderr(&[command, &["access.log", "-f", "status >= 500 path:/search"]].concat());
        assert!(
            text.contains("`status >= 500` matches 60; 600 have"),
            "{command:?}: {text}"
        );
        assert!(text.contains("`path:/search` matches 6;"), "{command:?}: {text}");
    }
    let text = stderr(&["query", "access.log", "-f", "status in (500, 502)", "-n", "5"]);
    assert!(text.contains("5 of 60 entries"), "{text}");
    assert_eq!(stderr(&["query", "access.log", "-f", "status:500,502", "-n", "60"]), "");
}

#[test]
fn silent_minutes_are_listed() {
    let house = incident();
    let args = [
        "logs",
        "stats",
        "access.log",
        "-f",
        "request_id in (r0, r180)",
        "--bucket",
        "1m",
    ];
    assert!(house.ok(&args).contains("10:02"));
    let counts = |flags: &[&str]| {
        let rows = house.ok(&[&args[..], flags].concat());
        let count = |row: &str| serde_json::from_str::<serde_json::Value>(row).unwrap()["count"].as_u64();
        Vec::from_iter(rows.lines().filter_map(count))
    };
    assert_eq!(counts(&["--json"]), [1, 1]);
    assert_eq!(counts(&["--json", "--empty-buckets"]), [1, 0, 0, 1]);
}
