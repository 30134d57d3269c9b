//! CSV and TSV with a header.

use crate::common::Log;

#[test]
fn columns_are_fields_and_the_header_is_no_entry() {
    let table = "Date|Time|Level|Took (ms)|Message\r\n2026-03-04|10:00:01|warn|1500|\"a \"\"b\"\" id=7\"\r\n\
                 ||||\r\n2026-03-04|10:00:02|info||ok\r\n";
    for (title, delimiter) in [("", ","), ("\u{feff}sep=;\n", ";"), ("Export\n\n", "\t")] {
        let log = Log::new(title.to_owned() + &table.replace('|', delimiter));
        assert_eq!(log.times(), ["2026-03-04T10:00:01Z", "2026-03-04T10:00:02Z"]);
        assert_eq!(log.levels(), ["warn", "info"]);
        assert_eq!(
            log.sql("select body, id from log where Took_ms > 900"),
            ["a \"b\" id=7|7"]
        );
        assert_eq!(log.problems(), "");
    }
}

#[test]
fn quoted_newlines_stay_in_their_entry_across_blocks() {
    let row = "\"failed\n\n2026-01-01 00:00:00 INFO a, b\n\",2026-03-04T10:00:01Z,error,3\n";
    let log = Log::new(format!("message,time,level,n\n{}", row.repeat(3000)));
    assert_eq!(
        log.sql("select count(*), sum(n), level, body from log group by time, 3, 4"),
        ["3000|9000|error|failed\n\n2026-01-01 00:00:00 INFO a, b\n"]
    );
    assert_eq!(log.lines("n:3").len(), 12_000);
}

#[test]
fn date_may_span_columns() {
    for text in ["Id,Month,Day,Time\n1,Jun,14,15:16:01\n", "Date,Time\n260614,151601\n"] {
        assert_eq!(Log::new(text).times(), ["2026-06-14T15:16:01Z"], "{text}");
    }
    assert!(
        Log::new("Day,Time,Id\nthird,15:16:01,1\n")
            .problems()
            .contains("cannot read the date")
    );
}

#[test]
fn stray_quote_swallows_no_rows() {
    let log = Log::new("time,level,msg\n2026-03-04T10:00:01Z,info,\"a\n2026-03-04T10:00:02Z,warn,b, c\n");
    assert_eq!(log.sql("select level, body from log"), ["info|a", "warn|b, c"]);
}

#[test]
fn requests_have_a_level_and_decimal_commas_are_numbers() {
    let log = Log::new("path;status;rt\n/a;502;1,500\n/b;200;0,25\n/c;200\n");
    assert_eq!(log.levels(), ["error", "info", "info"]);
    assert_eq!(log.lines("rt:1..2"), ["/a;502;1,500"]);
    assert!(log.problems().contains("the header's 3 columns"));
}

#[test]
fn thousands_are_read_by_the_decimal_mark_of_their_column() {
    let log = Log::new("Left;;Right\na;b;c\n1.500,25;1,500.25;1,500\n4.200;4,200;2,500\n");
    assert_eq!(log.fields(), ["a=1500.25|b=1500.25|c=1,500", "a=4200|b=4200|c=2,500"]);
}

#[test]
fn ordinary_logs_are_no_tables() {
    for text in [
        "Starting up, please wait\n2026-03-04 10:00:00,123 INFO a\n2026-03-04 10:00:01,123 INFO b\n",
        "2026-03-04T10:00:00Z\tINFO\tmessage\n2026-03-04T10:00:01Z\tINFO\tb\n",
        "2026-03-04 10:00:00 INFO report\nid,name\n1,a\n",
        "INFO,web,started\nINFO,web,5\n",
        "one, two, three\nfour, five, six\n",
        "a=b,c=d\n1,2\n",
    ] {
        let formats = Log::new(text).query("").snapshot().sources[0].formats.concat();
        assert!(!formats.ends_with("sv"), "{text}");
    }
    assert_eq!(Log::new("a,b\nc,d\n").with("format", "csv").fields(), ["a=c|b=d"]);
}

#[test]
fn directives_are_neither_columns_nor_entries() {
    let log = Log::new(
        "#path\tconn\n#fields\tts\tduration\tconn_state\n#types\ttime\tinterval\tstring\n1772618400.5\t2.5\tSF\n",
    );
    assert_eq!(log.times(), ["2026-03-04T10:00:00.5Z"]);
    assert_eq!(log.lines("duration:>2s conn_state:SF").len(), 1);
}

#[test]
fn level_in_the_message_counts_after_a_header_or_a_banner() {
    assert_eq!(
        Log::new("time\tmessage\n2026-03-04T10:00:00Z\tERROR no stock\n").levels(),
        ["error"]
    );
    let log = Log::new(format!(
        "Plugins: auth, cache, db\n{}",
        "2026-03-04 10:00:00,123 ERROR failed, x\n".repeat(2)
    ));
    assert_eq!(log.levels(), ["-", "error", "error"]);
}

#[test]
fn line_with_a_time_stays_in_its_quoted_cell() {
    let log =
        Log::new("timestamp,message\n1798884000000,\"ERROR a\n2027-01-02 10:00:00,123 INFO b\n\"\n1798884001000,c\n");
    assert_eq!(log.levels(), ["error", "-"]);
}

#[test]
fn messages_and_levels_may_be_spread_over_columns() {
    let log = Log::new(
        "timestamp,severity,textPayload,jsonPayload.message,jsonPayload.level,\"labels.\"\"k8s-pod/app\"\"\"\n\
         2027-01-02T10:00:00Z,,ERROR no stock,,,shop\n\
         2027-01-02T10:00:01Z,,,slow,warn,shop\n",
    );
    assert_eq!(
        log.sql("select level, body from log"),
        ["error|ERROR no stock", "warn|slow"]
    );
}

#[test]
fn columns_with_unusual_names_are_found_by_their_values() {
    let log = Log::new("ingestion_time,occurred,output\n2030-01-01T00:00:00Z,1798884000,[ERROR] no stock\n");
    assert_eq!(log.times(), ["2027-01-02T10:00:00Z"]);
    assert_eq!(log.levels(), ["error"]);
}

#[test]
fn single_column_has_the_times_of_its_lines() {
    let log = Log::new("\"log_s\"\n\"2027-01-02T10:00:00Z ERROR a, b\n\"\n\"2027-01-02T10:00:01Z INFO c\n\"\n");
    assert_eq!(log.times(), ["2027-01-02T10:00:00Z", "2027-01-02T10:00:01Z"]);
    assert_eq!(log.levels(), ["error", "info"]);
}

#[test]
fn json_in_a_cell_is_decoded() {
    let log = Log::new(concat!(
        "Date,Host,Status,labels,Content\n",
        r#"2027-01-02T10:00:00Z,"""web""","""error""","{""app"":""shop""}",no stock"#,
    ));
    assert_eq!(log.sql("select level, Host from log"), ["error|web"]);
    assert_eq!(log.lines("labels.app:shop").len(), 1);
}

#[test]
fn time_with_a_zone_wins_over_the_same_time_without() {
    let log = Log::new("Time,Line,tsNs\n2027-01-02 15:30:00,paid,1798884000000000000\n");
    assert_eq!(log.times(), ["2027-01-02T10:00:00Z"]);
}

#[test]
fn quoted_column_without_a_name_is_the_message() {
    let log = Log::new("Level,Date and Time,Source\nError,2027-01-02 10:00:00,Disk,\"bad block\nsector 7\"\n");
    assert_eq!(log.sql("select level, body from log"), ["error|bad block\nsector 7"]);
}

#[test]
fn markdown_fence_is_no_entry() {
    let log = Log::new("```csv\ntime,level,msg\n2027-01-02T10:00:00Z,warn,slow\n```\n");
    assert_eq!((log.levels(), log.problems()), (vec!["warn"], String::new()));
}

#[test]
fn quotes_that_are_not_doubled_stay_in_their_cell() {
    let messages = [
        "started",
        "payload: {\n  \"name\": \"\",\n  \"size\": \"36, 42\"\n}\n",
        r#"sent {"a":"b","c":"d"}"#,
    ];
    for columns in [["message", "kind", "time"], ["time", "kind", "message"]] {
        let header = format!("\"{}\"\n", columns.join("\",\""));
        let row = |message| {
            let row = header.replace("time", "2027-01-02T10:00:00Z").replace("kind", "Log");
            row.replace("message", message)
        };
        let log = Log::new(header.clone() + &messages.map(row).concat().repeat(4));
        let mut expected = messages.map(|message| format!("4|Log|{message}"));
        expected.sort();
        let groups = log.sql("select count(*), kind, body from log group by 2, 3 order by 3");
        assert_eq!(
            (groups, log.problems()),
            (expected.into(), String::new()),
            "{columns:?}"
        );
    }
}

#[test]
fn only_the_cell_with_an_open_quote_takes_the_excess() {
    let row = r#""2027-01-02T10:00:00Z","user "bob" failed","error","{"e":"f","g":"h"}""#;
    let log = Log::new(format!(
        "\"time\",\"message\",\"level\",\"reply\"\n{row}\n{row}\n{row}\n"
    ));
    assert_eq!(log.levels(), ["error"; 3]);
}

#[test]
fn quotes_in_a_message_do_not_take_the_cells_before_json() {
    for message in [r#"disk 5" full"#, r#"picked "a","b" today"#] {
        let row = format!(r#""2027-01-02T10:00:00Z","{message}","error","{{"e":"f","g":"h"}}""#) + "\n";
        let log = Log::new("\"time\",\"message\",\"level\",\"reply\"\n".to_owned() + &row.repeat(3));
        assert_eq!(
            log.sql("select distinct level, body from log"),
            [format!("error|{message}")]
        );
    }
}

#[test]
fn short_rows_do_not_make_quotes_bare() {
    let rows = [
        "\"said \"\"hi\"\"\",\"bob\"",
        "\"a\"",
        "\"b\"",
        "\"c\",\"bob\"",
        "\"d\",\"bob\"",
    ];
    let rows = rows.map(|rest| format!("\"2027-01-02T10:00:00Z\",\"error\",{rest}\n"));
    let log = Log::new(format!("\"time\",\"level\",\"message\",\"user\"\n{}", rows.concat()));
    assert_eq!(log.sql("select body from log"), ["said \"hi\"", "a", "b", "c", "d"]);
}
