//! Exports of log stores, the order of their entries, and entries that span many blocks.

use qd_logs_view::{Options, Selection, View};
use serde_json::json;

use crate::common::{Log, rows};

fn entry(second: usize, text: &str) -> String {
    let time = jiff::Timestamp::from_second(1_798_884_000 + second as i64).unwrap();
    format!("{time} ERROR {text} {second}\n\tat a.B.c(B.java:{second})\n")
}

fn tail(view: &View, count: usize) -> Vec<String> {
    let (mut selection, mut lines) = (Selection::default(), Vec::new());
    selection.tail = Some(count);
    view.select(selection, &mut |entry| {
        lines.extend(entry.rows.rows().map(|row| row.text().into_owned()));
        Ok(())
    })
    .unwrap();
    lines
}

#[test]
fn named_format_reads_an_export_as_it_is() {
    let text = "[\n  {\n    \"level\": \"warn\"\n  }\n]\n";
    assert_eq!(Log::new(text).lines("level:warn"), [r#"{"level":"warn"}"#]);
    assert_eq!(Log::new(text).with("format", "plain").lines("").len(), 5);
}

#[test]
fn message_column_has_the_level_and_fields_of_its_line() {
    let log = Log::new(
        "@timestamp,@message,@logStream\n\
         2027-01-02 10:00:00.000,\"{\"\"level\"\":\"\"error\"\",\"\"order\"\":7}\",a\n\
         2027-01-02 10:00:01.000,level=info order=8,b\n",
    )
    .with("timezone", "+09:00");
    assert_eq!(log.levels(), ["error", "info"]);
    assert_eq!(log.times()[0], "2027-01-02T10:00:00Z");
    assert_eq!(log.lines("order:7").len(), 1);
}

#[test]
fn levels_of_windows_events_have_their_own_scale() {
    let rows = |row: &dyn Fn(u8) -> String| Vec::from_iter([0, 1, 2, 3, 4, 5, 8].map(row));
    let time = "2027-01-02T10:00:00Z";
    for (names, values) in [
        (["EventLevelName", "Computer"], ["LogAlways", "a"]),
        (["LevelDisplayName", "LogName"], ["Informationen", "System"]),
        (["Channel", "EventID"], ["Security", "4624"]),
    ] {
        let cells = rows(&|level| format!("{time},{level},{},logged on", values.join(",")));
        let records = rows(&|level| {
            json!({"TimeCreated": time, "Level": level, names[0]: values[0], names[1]: values[1]}).to_string()
        });
        for text in [
            format!("TimeCreated,Level,{},Message\n{}\n", names.join(","), cells.join("\n")),
            format!("[{}]", records.join(",")),
            records.join("\n"),
        ] {
            let expected = ["info", "fatal", "error", "warn", "info", "debug", "info"];
            assert_eq!(Log::new(&text).levels(), expected, "{text}");
        }
    }
}

#[test]
fn table_whose_levels_are_mostly_zero_is_not_read_as_syslog() {
    let levels = |numbers: [u8; 3]| {
        let rows = numbers.map(|level| format!("2027-01-02T10:00:00Z,{level},paid\n"));
        Log::new(format!("time,level,message\n{}", rows.concat())).levels()
    };
    assert_eq!(levels([0, 0, 3]), ["debug", "debug", "error"]);
    assert_eq!(levels([6, 0, 4]), ["info", "fatal", "warn"]);
    assert_eq!(levels([0, 0, 7]), ["fatal", "fatal", "debug"]);
}

#[test]
fn numeric_levels_are_read_on_the_scale_of_their_writer() {
    for (columns, numbers, expected) in [
        ("channel,event_id", [400, 200, 500], ["error", "info", "fatal"]),
        ("Id,ProviderName", [0, 4, 2], ["info", "info", "error"]),
    ] {
        let rows = numbers.map(|level| format!("2027-01-02T10:00:00Z,{level},7,7,paid\n"));
        let log = Log::new(format!("time,level,{columns},message\n{}", rows.concat()));
        assert_eq!(log.levels(), expected, "{columns}");
    }
}

#[test]
fn warning_about_the_date_order_quotes_the_date() {
    let row = "0f8fad5b-d9cb-469f-a165-70867728950e,\"4/6/2026, 8:03:39 AM\",paid\n";
    let problems = Log::new(format!("tenant,time,message\n{row}{row}")).problems();
    assert!(problems.contains("the date in `4/6/2026, 8:03:39 AM"), "{problems}");
}

#[test]
fn exception_with_a_header_of_its_own_is_not_a_part_of_the_message_before_it() {
    let python = "Traceback (most recent call last):\n  File \"/srv/a.py\", line 3, in pay\nKeyError: 'sku'";
    let java = "java.io.IOException: closed\n\tat a.Cart.pay(Cart.java:1)\n\tat a.Cart.run(Cart.java:2)";
    let header = "2027-01-02 10:00:00,120 | ERROR | shop | ";
    let wrappers: [fn(&str) -> String; 3] = [
        str::to_owned,
        |line| json!({"timestamp": 1_798_884_000_120_u64, "message": line}).to_string(),
        |line| format!("2027-01-02T10:00:00.120+00:00 app[web.1]: {line}"),
    ];
    for (trace, wrap) in [python, java]
        .into_iter()
        .flat_map(|trace| wrappers.map(|wrap| (trace, wrap)))
    {
        for (own_header, entries) in [(header, 2), ("", 1)] {
            let lines = format!("{header}cannot pay\n{own_header}{trace}");
            let text = String::from_iter(lines.lines().map(|line| wrap(line) + "\n"));
            assert_eq!(Log::new(&text).levels(), vec!["error"; entries], "{text}");
        }
    }
}

#[test]
fn newest_first_file_is_merged_and_tailed_in_order() {
    let export = Log::new(String::from_iter((0..3000).rev().map(|n| entry(2 * n, "api"))).trim_end());
    let server = Log::new(String::from_iter((0..3000).map(|n| entry(2 * n + 1, "db"))));
    assert_eq!(tail(&export.query(""), 1).join("\n") + "\n", entry(5998, "api"));
    let view = export.query("");
    view.add_path(&server.path).unwrap();
    let merged = String::from_iter(rows(&view).iter().map(|row| format!("{}\n", row.text())));
    assert!(merged == String::from_iter((0..6000).map(|n| entry(n, ["api", "db"][n % 2]))));
}

#[test]
fn lone_pipe_keeps_its_order_until_it_is_tailed() {
    let text = String::from_iter((0..5).rev().map(|n| entry(n, "api")));
    let view = View::for_queries(Options::default()).unwrap();
    view.add_reader("-", Box::new(std::io::Cursor::new(text))).unwrap();
    assert!(entry(4, "api").starts_with(&*rows(&view)[0].text()));
    assert!(view.snapshot().problems().concat().contains("newest first"));
    assert_eq!(tail(&view, 2).join("\n") + "\n", entry(3, "api") + &entry(4, "api"));
}

#[test]
fn merging_times_with_and_without_a_zone_is_reported() {
    let (local, zoned) = (Log::new("2027-01-02 10:00:00 INFO a\n"), Log::new(entry(0, "b")));
    let problems = |log: &Log| {
        let view = log.query("");
        view.add_path(&zoned.path).unwrap();
        view.snapshot().problems().concat()
    };
    assert!(problems(&local).contains("have no time zone"));
    assert_eq!(problems(&local.with("timezone", "UTC")), "");
}

#[test]
fn trace_of_many_blocks_is_one_entry_with_its_cause() {
    let frames = "\tat com.shop.Cart.total(Cart.java:12)\n".repeat(9000);
    let cause = "Caused by: java.io.IOException: disk full\n";
    let log = Log::new([&entry(0, "first"), &frames, cause, &entry(1, "second")].concat());
    assert_eq!(log.levels(), ["error", "error"]);
    assert_eq!(log.lines("first disk").len(), 9003);
    assert_eq!(log.sql("select count(*) from log where body like '%disk full'"), ["1"]);
    assert_eq!(tail(&log.query("disk"), 1).len(), 9003);
}

fn json_record(key: &str, line: &str) -> String {
    serde_json::json!({"time": "2027-01-02T10:00:00Z", key: line}).to_string()
}

fn csv_table(line: &str) -> String {
    let cell = line.replace('"', "\"\"");
    format!("@timestamp,@message\n2027-01-02 10:00:00.000,\"{cell}\"\n")
}

#[test]
fn wrappers_nest_in_any_order() {
    let wrappers: [fn(&str) -> String; 3] = [
        |line| json_record("log", line),
        |line| json_record("message", line),
        |line| format!("2027-01-02T10:00:00.000000001Z stderr F {line}"),
    ];
    let lines = [
        r#"level=error msg="no stock" order=7"#,
        r#"{"level":"error","msg":"no stock","order":7}"#,
    ];
    for line in lines {
        for nested in wrappers
            .iter()
            .flat_map(|outer| wrappers.map(|inner| outer(&inner(line))))
        {
            let record = json_record("message", &nested);
            for text in [csv_table(&nested), format!("[{record}]"), record] {
                let found = Log::new(&text).sql(r#"select level, body, "order" from log"#);
                assert_eq!(found, ["error|no stock|7"], "{text}");
                assert_eq!(Log::new(&text).lines("order:7 level:error").len(), 1, "{text}");
            }
        }
    }
}

#[test]
fn wrappers_beyond_the_limit_are_left_as_text() {
    let line = "2027-01-02T10:00:00Z stdout F ".repeat(2000) + "level=error";
    assert_eq!(Log::new(json_record("log", &line)).levels(), ["-"]);
}

#[test]
fn json_lines_with_unusual_keys_are_read_by_their_values() {
    let log = Log::new(concat!(
        r#"{"receivedAt":"2030-01-01T00:00:00Z","head":{"occurredOn":1798884000000},"kind":"ERROR","_msg":"no stock"}"#,
        "\n",
        r#"{"receivedAt":"2030-01-01T00:00:00Z","head":{"occurredOn":1798884001000},"kind":"INFO","_msg":"paid"}"#,
    ));
    assert_eq!(log.times(), ["2027-01-02T10:00:00Z", "2027-01-02T10:00:01Z"]);
    assert_eq!(log.sql("select level, body from log"), ["error|no stock", "info|paid"]);
}
