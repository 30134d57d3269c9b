//! Dates, zones and years that a log leaves open.

use qd_logs_view::{Format, SourceRule};

use crate::common::Log;

fn log(dates: &[&str]) -> Log {
    Log::new(
        dates
            .iter()
            .map(|date| format!("{date} 10:00:00 INFO x\n"))
            .collect::<String>(),
    )
}

fn days(log: &Log) -> Vec<String> {
    log.times().iter().map(|time| time[..10].to_owned()).collect()
}

#[test]
fn the_file_settles_the_order_of_a_date() {
    for dates in [
        ["03/04/2026", "13/04/2026"],
        ["04/03/2026", "04/13/2026"],
        ["03.04.2026", "13.04.2026"],
        ["04/03/26", "04/13/26"],
        ["03-04", "13-04"],
    ] {
        let log = log(&dates);
        assert_eq!(
            (days(&log), log.problems()),
            (vec!["2026-04-03".into(), "2026-04-13".into()], String::new())
        );
    }
    let dotted = log(&["03.04.2026"]);
    assert_eq!(
        (days(&dotted), dotted.problems()),
        (vec!["2026-04-03".into()], String::new())
    );
    let fresh = log(&["03/04/2026"]).modified("2026-04-03T10:00:01Z");
    assert_eq!(
        (days(&fresh), fresh.problems()),
        (vec!["2026-04-03".into()], String::new())
    );
}

#[test]
fn the_end_of_a_compressed_file_settles_its_beginning() {
    let text = "03/04/2026 10:00:00 INFO x\n".repeat(40_000) + "13/04/2026 10:00:00 INFO x\n";
    let log = Log::new(zstd::encode_all(text.as_bytes(), 1).unwrap());
    assert_eq!((&days(&log)[0][..], &log.problems()[..]), ("2026-04-03", ""));
}

#[test]
fn an_ambiguous_date_is_reported_until_the_order_is_set() {
    let ambiguous = log(&["03/04/2026", "04/04/2026"]);
    assert!(
        ambiguous.problems().contains("ambiguous and is read as 2026-04-03"),
        "{}",
        ambiguous.problems()
    );
    let set = ambiguous.with("date_order", "mdy");
    assert_eq!(
        (days(&set), set.problems()),
        (vec!["2026-03-04".into(), "2026-04-04".into()], String::new())
    );
    assert!(
        log(&["13/04/2026"])
            .with("date_order", "mdy")
            .problems()
            .contains("not in that order")
    );
    assert!(
        log(&["13/04/2026", "04/13/2026"])
            .problems()
            .contains("not in that order")
    );
}

#[test]
fn an_ambiguous_zone_is_reported_until_the_zone_is_set() {
    let log = Log::new("2026-03-04 12:00:00.000 CST [1] LOG:  x\n");
    assert!(log.problems().contains("CST is ambiguous"));
    let log = log.with("timezone", "Asia/Shanghai");
    assert_eq!(
        (log.times(), log.problems()),
        (vec!["2026-03-04T04:00:00Z".into()], String::new())
    );
    assert!(
        Log::new("Wed Mar  4 12:00:00 NPT 2026 x\n")
            .problems()
            .contains("unknown")
    );
}

#[test]
fn rules_apply_by_name_and_later_ones_win() {
    let mut log = log(&["2026-03-04"]);
    for (glob, zone) in [
        ("*.log", "Asia/Tokyo"),
        ("/**/a.*", "+02:00"),
        ("b.log", "America/New_York"),
    ] {
        let mut rule = SourceRule::matching(glob).unwrap();
        rule.set("timezone", zone).unwrap();
        log.options.rules.push(rule);
    }
    assert_eq!(log.times(), ["2026-03-04T08:00:00Z"]);
    for (key, value) in [
        ("timezone", "Mars/Olympus"),
        ("date_order", "dym"),
        ("encoding", "ebcdic"),
    ] {
        assert!(
            SourceRule::default()
                .set(key, value)
                .unwrap_err()
                .to_string()
                .contains(value)
        );
    }
}

#[test]
fn a_log_without_years_or_dates_ends_before_its_last_change() {
    let months = Log::new(
        ["Oct", "Feb", "Jul", "Nov"]
            .map(|month| format!("{month}  1 10:00:00 web app: x\n"))
            .concat(),
    );
    assert_eq!(days(&months), ["2025-10-01", "2026-02-01", "2026-07-01", "2026-11-01"]);
    let hours = Log::new(
        ["09", "20", "07", "11"]
            .map(|hour| format!("{hour}:00:00.000 [main] INFO x\n"))
            .concat(),
    );
    assert_eq!(days(&hours), ["2026-11-19", "2026-11-19", "2026-11-20", "2026-11-20"]);
}

#[test]
fn a_time_that_cannot_be_read_is_reported_and_a_format_reads_it() {
    assert!(
        Log::new("{\"time\":\"15h07 4|3|26\",\"level\":\"info\"}\n")
            .problems()
            .contains("cannot read the time `15h07")
    );
    let mut log = Log::new("04032026-15h07 <3> ann: no stock\nof pears\n04032026-15h08 <W> bob: slow\n");
    let pattern = r"^(?<time>\S+) <(?<level>\w)> (?<user>\w+): (?<body>.*)";
    log.options.formats = vec![Format::user("shop", pattern).unwrap()];
    assert!(log.problems().contains("cannot read the time `04032026-15h07`"));
    log.options.formats = vec![Format::user_with_time("shop", pattern, Some("%d%m%Y-%Hh%M")).unwrap()];
    let rows = log.sql("select time, level, user, body from log");
    assert_eq!(
        rows,
        [
            "2026-03-04T15:07:00Z|error|ann|no stock\nof pears",
            "2026-03-04T15:08:00Z|warn|bob|slow"
        ]
    );
    assert_eq!(log.with("format", "plain").times(), ["-"; 3]);
}

#[test]
fn times_in_structured_records() {
    for line in [
        r#"{"instant":{"epochSecond":1772636400,"nanoOfSecond":500000000},"level":"INFO"}"#,
        r#"{"time_local":"04\/Mar\/2026:15:00:00.5 +0000","status":200}"#,
        r#"{"date":"2026-03-04","time":"15:00:00.5"}"#,
        "date=2026-03-04 time=15:00:00.5 devname=fw",
        "type=SYSCALL msg=audit(1772636400.500:7): arch=c000003e",
        "[pid: 8|app: 0|req: 1/1] 10.0.0.1 () {38 vars in 696 bytes} [Wed Mar  4 15:00:00.5 2026] GET /",
    ] {
        assert_eq!(
            Log::new(format!("{line}\n")).times(),
            ["2026-03-04T15:00:00.5Z"],
            "{line}"
        );
    }
}
