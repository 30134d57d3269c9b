//! Settings for reading logs, and how omissions and guesses reach the user.

use crate::harness::House;

const CONFIG: &str = r##"
logs {
    format "shop" pattern=#"^(?<time>\S+) <(?<level>\w+)> (?<user>\w+): (?<body>.*)"# time_format="%d%m%Y-%Hh%M"
    source "shop.*" timezone="Asia/Tokyo"
}
"##;
const SHOP: &str = "04032026-15h07 <error> ann: no stock\n04032026-15h08 <info> bob: paid\n";

#[test]
fn the_configuration_and_the_flags_say_how_a_log_is_read() {
    let house = House::new();
    house.file("config/quarterdeck/config.kdl", CONFIG);
    house.file("shop.log", SHOP);
    let query = [
        "logs",
        "query",
        "shop.log",
        "-l",
        "error",
        "-o",
        "csv",
        "--sql",
        "select time, user from log",
    ];
    assert_eq!(house.ok(&query), "time,user\r\n2026-03-04T06:07:00Z,ann\r\n");
    assert!(
        house
            .ok(&[&query[..], &["--timezone", "-02:00"]].concat())
            .contains("T17:07:00Z")
    );
    for (flag, value) in [
        ("--timezone", "Mars/Olympus"),
        ("--date-order", "dym"),
        ("--encoding", "ebcdic"),
    ] {
        assert!(
            house
                .fails(&["logs", "query", "shop.log", flag, value], 2)
                .contains(value)
        );
    }
    assert!(
        house
            .fails(&["logs", "query", "shop.log", "--format", "shoop"], 1)
            .contains("unknown format `shoop`")
    );
}

#[test]
fn a_guess_is_a_warning_and_an_omission_is_status_3() {
    let house = House::new();
    house.file("logs/a.log", "03/04/2021 10:00:00 INFO up\n");
    house.file("logs/b.log", "apple\n");
    let guessed = house.run(&["logs", "query", "logs", "-f", "since:1h level:fatal", "--count"]);
    let warnings = String::from_utf8_lossy(&guessed.stderr);
    assert_eq!(
        (guessed.status.code(), &guessed.stdout[..]),
        (Some(0), &b"count\n0\n"[..])
    );
    assert!(
        warnings.contains("a.log: the date in") && warnings.contains("b.log: no timestamps"),
        "{warnings}"
    );
    house.file("logs/old/c.log", "apple\n");
    assert!(house.fails(&["logs", "query", "logs"], 3).contains("skipped logs/old"));
}

#[test]
fn a_pane_uses_the_settings_and_shows_what_it_left_out() {
    let house = House::new();
    house.file("config/quarterdeck/config.kdl", CONFIG);
    house.file(
        "shop.log",
        &format!("{SHOP}04032026-15h09 <info> cat: {}\n", "x".repeat(2 << 20)),
    );
    let pane = format!(
        "pane kind=\"logs\" cwd=\"{}\" {{ path \"shop.log\"; filter \"user:ann\"; }}",
        house.path().display()
    );
    house.file(
        "config/quarterdeck/layouts/logs.kdl",
        &format!("layout {{ tab {{ {pane}; }}; }}\n"),
    );
    let term = house.term(&["--layout", "logs"], 160, 20);
    for text in ["no stock", "1/3 (incomplete)", "line 3 is longer than"] {
        term.wait_text(text);
    }
}
