use std::cell::RefCell;

use proptest::prelude::*;
use qd_core::{Severity, Timestamp};

use super::*;
use crate::Scanner;

/// A reader that returns a few bytes at a time, as a slow pipe does.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let count = buf.len().min(3);
        self.0.read(&mut buf[..count])
    }
}

/// Returns the output and the last report.
fn convert(input: impl Read) -> (String, String) {
    convert_spooling(input, SPOOL_THRESHOLD)
}

pub(super) fn convert_spooling(input: impl Read, spool_threshold: usize) -> (String, String) {
    let (mut output, problem) = (Vec::new(), RefCell::default());
    let report = |text| *problem.borrow_mut() = text;
    let reader = RecordReader {
        spool_threshold,
        ..RecordReader::new(input)
    };
    reader
        .copy(SourceSettings::default(), &std::env::temp_dir(), &mut output, &report)
        .unwrap();
    (String::from_utf8(output).unwrap(), problem.into_inner())
}

/// Checks that an export has the one entry that all examples describe.
fn check_example(export: &str) {
    let (lines, problem) = convert(export.as_bytes());
    let mut entries = Vec::new();
    Scanner::new(lines.as_bytes(), Timestamp(0)).scan(lines.as_bytes(), &mut |entry| {
        entries.push((
            entry.time(),
            entry.level(),
            entry.field("order"),
            entry.message().contains("failed"),
        ));
    });
    let time = Some(Timestamp(1_798_884_000_000_000_000));
    let expected = (time, Some(Severity::Error), Some("7".to_owned()), true);
    assert_eq!((entries, &*problem), (vec![expected], ""), "{export}\n{lines}");
}

#[test]
fn every_example_of_the_catalogue_is_read() {
    let catalog: serde_json::Value = serde_json::from_str(include_str!("exports.json")).unwrap();
    let examples = |kind: &str| Vec::from_iter(catalog[kind].as_array().unwrap().iter().map(|entry| &entry["example"]));
    assert_eq!(lines::LINE_EXPORTS.len(), examples("lines").len());
    for example in examples("envelopes") {
        check_example(&format!("{example}"));
        check_example(&format!("{example:#}"));
    }
    for example in examples("records") {
        check_example(&format!("[{example}]"));
        check_example(&format!("{example:#}"));
    }
    for example in examples("lines").into_iter().chain(examples("tables")) {
        check_example(example.as_str().unwrap());
    }
}

#[test]
fn json_lines_of_a_store_keep_all_their_members() {
    let catalog: serde_json::Value = serde_json::from_str(include_str!("exports.json")).unwrap();
    let layouts = catalog["records"].as_array().unwrap().iter();
    for layout in layouts.filter(|layout| layout["handling"] == "always") {
        let line = format!("{}\n", layout["example"]);
        check_example(&line);
        let converted: serde_json::Value = serde_json::from_str(&convert(line.as_bytes()).0).unwrap();
        for (name, value) in layout["example"].as_object().unwrap() {
            assert_eq!(&converted[name], value, "{line}");
        }
    }
    let event = r#"{"timestamp":1798884000000,"message":"{\"message\":\"a\",\"source\":\"b\"}","ingestionTime":1}"#;
    let converted: serde_json::Value = serde_json::from_str(&convert(event.as_bytes()).0).unwrap();
    assert_eq!(converted["message"], r#"{"message":"a","source":"b"}"#);
    assert_eq!(converted["text.message"], "a");
    assert_eq!(converted.get("source"), None);
}

#[test]
fn json_lines_of_a_store_keep_the_prefixed_fields_of_their_message() {
    for message in [r#"{\"level\":\"error\",\"msg\":\"a\"}"#, "level=error msg=a order=7"] {
        let event = format!(r#"{{"timestamp":1798884000000,"message":"{message}","ingestionTime":1}}"#);
        let (lines, _) = convert(event.as_bytes());
        let mut levels = Vec::new();
        Scanner::new(lines.as_bytes(), Timestamp(0)).scan(lines.as_bytes(), &mut |entry| {
            levels.push((entry.level(), entry.field("text.level")));
        });
        assert_eq!(levels, [(Some(Severity::Error), Some("error".to_owned()))], "{lines}");
    }
}

/// Returns the message of each entry of an export.
fn messages(export: &str) -> Vec<String> {
    let (lines, _) = convert(export.as_bytes());
    let mut messages = Vec::new();
    Scanner::new(lines.as_bytes(), Timestamp(0)).scan(lines.as_bytes(), &mut |entry| {
        messages.push(entry.message());
    });
    messages
}

#[test]
fn message_inside_a_logged_object_is_shown() {
    let export = r#"[{"@timestamp":"2027-01-02 10:00:00.000","@message":{"message":{"message":"paid","order":7}}}]"#;
    assert_eq!(messages(export), ["paid"]);
}

#[test]
fn severity_of_application_insights_is_not_read_as_syslog() {
    let table = b"timestamp,message,severityLevel,itemType\n2027-01-02T10:00:00Z,paid,1,trace\n";
    let mut levels = Vec::new();
    Scanner::new(table, Timestamp(0)).scan(table, &mut |entry| levels.push(entry.level()));
    assert_eq!(levels, [Some(Severity::Info)]);
}

#[test]
fn successful_audit_entry_shows_its_method() {
    let payload = r#"{"methodName":"Replace","status":{"message":"OK"}}"#;
    let export = format!(r#"[{{"insertId":"a","timestamp":"2027-01-02T10:00:00Z","protoPayload":{payload}}}]"#);
    assert_eq!(messages(&export), ["Replace"]);
}

#[test]
fn record_with_a_postgres_detail_stays_an_entry() {
    let texts = ["[7] ERROR:  division by zero", "[7] STATEMENT:  select 1/0"];
    let json = texts.map(|text| format!(r#"{{"time":"2027-01-02T10:00:00Z","level":"error","message":"{text}"}}"#));
    assert_eq!(messages(&json.join("\n")).len(), 2);
    let rows = texts.map(|text| format!("2027-01-02T10:00:00Z,error,{text}\n"));
    assert_eq!(messages(&format!("time,level,message\n{}", rows.concat())).len(), 2);
}

#[test]
fn ordinary_logs_are_copied_unchanged() {
    for text in [
        "[INFO] started\n",
        "[2027-01-02 10:00:00] started\n",
        "[] started\n",
        "[[main]] started\n",
        "[\"2027-01-02T10:00:00Z\"] started\n",
        "[1, 2]\nstarted\n",
        "[{\"user\":1}] started\n[{\"user\":2}] stopped\n",
        "{main} started\n",
        "{\"user\":1} started\n",
        "{\n  \"port\": 80\n}\nINFO started\n",
        "{\"cut\":\n{\"msg\":\"a\"}\n{\"msg\":\"b\"}\n",
        "{\"time\":\"2027-01-02T10:00:00Z\", \"msg\":\"sent\", \"events\":[{\"timestamp\":1798884000,\"message\":\"a\"}]}\n",
        "{\"msg\":\"{\\\"level\\\":\\\"error\\\"}\", \"data\":[]}\n",
        "2027-01-02T10:00:00Z {\"msg\":\"a\"}\n",
        "{\"order\":7,\"history\":[{\"time\":\"2027-01-02T10:00:00Z\",\"state\":\"paid\"}]}\n{\"order\":8}\n",
        "{\"timestamp\":\"2027-01-02T10:00:00Z\", \"gl2_message_id\":\"a\", \"level\":3, \"message\":\"a\"}\n",
    ] {
        assert!(!is_needed(text.as_bytes()), "{text}");
        assert_eq!(convert(text.as_bytes()), (text.to_owned(), String::new()));
    }
}

#[test]
fn layout_and_size_of_reads_do_not_matter() {
    for text in [
        "[{\"a\":1.10},{\"a\":\"\\u00e9\"}]",
        "\u{feff}[\r\n {\"a\": 1.10},\r\n {\"a\": \"é\"},\r\n]\r\n",
        "{\n \"a\": 1.10\n}\n{\n \"a\": \"\"\"é\"\"\"\n}",
        "{\"a\":1.10}{\"a\":\"é\"}",
        "[{\"a\":1.10}]\n[{\"a\":\"é\"}]\n",
    ] {
        let expected = ("{\"a\":1.10}\n{\"a\":\"é\"}\n".to_owned(), String::new());
        assert_eq!(convert(text.as_bytes()), expected, "{text}");
        assert_eq!(convert(Trickle(text.as_bytes())), expected, "{text}");
    }
}

#[test]
fn array_is_found_after_a_comment_and_a_fence() {
    let (lines, _) = convert(&b"// saved\n```json\n[{\"a\":1}]\n```\n"[..]);
    assert_eq!(lines, "{\"a\":1}\n");
}

#[test]
fn damage_is_located_and_other_records_are_kept() {
    let (lines, problem) = convert(&b"[\n{\"a\":1},\n{\"a\":2,oops},\n{\"a\":3}\n]"[..]);
    assert_eq!(lines, "{\"a\":1}\n{\"a\":2}\noops},\n{\"a\":3}\n");
    assert!(
        problem.starts_with("invalid JSON at line 3, column 8: expected a name"),
        "{problem}"
    );
    let (lines, problem) = convert(&br#"[{"a":1},{"a":"cu"#[..]);
    assert_eq!(lines, "{\"a\":1}\n{\"a\":\"cu\"}\n");
    assert!(problem.contains("column 18: the input is truncated"), "{problem}");
    let deep = format!("[{{\"a\":{}", "[".repeat(100_000));
    assert!(convert(deep.as_bytes()).1.contains("more than 128 levels"));
    let late = r#"{"timed_out":true,"hits":{"hits":[]}}"#;
    assert!(convert(late.as_bytes()).1.contains("`timed_out`"));
}

#[test]
fn envelope_beyond_the_size_limit_keeps_its_order_and_labels() {
    let padding = "x".repeat(4000);
    let stream = |app: usize| {
        let values = (0..2500).map(|n| {
            format!(
                r#"["1798884000000000000","{{\"n\":{},\"p\":\"{padding}\"}}"]"#,
                app * 2500 + n
            )
        });
        format!(
            r#"{{"stream":{{"app":"{app}"}},"values":[{}]}}"#,
            Vec::from_iter(values).join(",")
        )
    };
    let (lines, problem) = convert(format!(r#"{{"data":{{"result":[{},{}]}}}}"#, stream(0), stream(1)).as_bytes());
    assert_eq!((lines.lines().count(), &*problem), (5000, ""));
    for (n, line) in lines.lines().enumerate() {
        assert!(line.contains(&format!(r#""app":"{}","n":{n},"#, n / 2500)), "{n}");
    }
}

#[test]
fn stated_info_does_not_hide_an_error_in_the_message() {
    let mut out = Vec::new();
    let hit = br#"{"_id":"a","_source":{"level":"info","message":"ERROR failed"}}"#;
    assert!(RecordConverter::default().convert(hit, &mut out));
    let expected = r#"{"level":"error","_id":"a","message":"ERROR failed","store.level":"info"}"#;
    assert_eq!(String::from_utf8(out).unwrap().trim_end(), expected);
}

proptest! {
    #[test]
    fn any_input_ends_without_a_panic(text in r#"(\[\{"a":|\{"hits":)([\[\]{}",:\\ \n1é]|"hits":|"message":|"_source":){0,40}"#) {
        convert(text.as_bytes());
    }
}

#[test]
fn a_list_of_distinct_names_and_values_gives_fields() {
    let export = r#"[{"time":"2027-01-02T10:00:00Z","message":"paid",
        "labels":[{"name":"level","value":"warn"},{"name":"app","value":"shop"}],
        "tries":[{"name":"a","value":1},{"name":"a","value":2}]}]"#;
    let record: serde_json::Value = serde_json::from_str(&convert(export.as_bytes()).0).unwrap();
    assert_eq!([&record["labels"]["app"], &record["level"]], ["shop", "warn"]);
    assert_eq!(record["tries"][1]["value"], 2);
}
