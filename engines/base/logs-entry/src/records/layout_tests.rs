//! Layouts that the catalogue does not list, and the independence of all layouts from size and order.

use std::io::{self, BufRead, Read};

use proptest::prelude::*;
use proptest::test_runner::TestRng;
use qd_core::{Severity, Timestamp};

use super::parser::parse_object;
use super::spool::SPOOL_THRESHOLD;
use super::tests::convert_spooling;
use super::value::{Json, Object};
use super::{RecordReader, is_needed};
use crate::Scanner;
use crate::decode::HEAD_BYTES;
use crate::settings::SourceSettings;

/// Documents with one error at `$T` whose `order` is 7. `[<x>]` is a list with `x` once for each copy of the record, in
/// which `#` is the number of the copy.
const LAYOUTS: [&str; 30] = [
    r##"{"order":7,"owner":"a","logEvents":[<{"id":"#","timestamp":$MS,"message":"ERROR failed"}>]}"##,
    r##"{"data":{"result":[{"stream":{"order":"7"},"values":[<["$MS000000","ERROR failed"]>]}]}}"##,
    r##"{"data":{"result":[<{"stream":{"order":"7","level":"error"},"values":[["$MS000000","failed"]]}>]}}"##,
    r##"{"resourceLogs":[{"resource":{"attributes":[{"key":"order","value":{"intValue":"7"}},{"key":"started","value":{"stringValue":"$T"}}]},
        "scopeLogs":[{"logRecords":[<{"timeUnixNano":"$MS000000","severityNumber":17,"body":{"stringValue":"failed"}}>]}]}]}"##,
    r##"{"results":{"B":{"frames":[{"schema":{"fields":[{"name":"Time"},{"name":"Line"}]},"data":{"values":[[<$MS>],[<"ERROR failed order=7">]]}}]}}}"##,
    r##"{"series":[{"fields":[{"name":"Time","values":[<$MS>]},{"name":"Line","values":[<"ERROR failed order=7">]}]}]}"##,
    r##"{"meta":[{"name":"event_time"},{"name":"level"},{"name":"message"},{"name":"order"}],"data":[<["$T","Error","failed",7]>],"rows":1}"##,
    r##"{"manifest":{"schema":{"columns":[{"name":"at"},{"name":"order"},{"name":"msg"}]}},"out":{"array":[<["$T",7,"ERROR failed"]>]}}"##,
    r##"{"schema":{"fields":[{"name":"ts"},{"name":"order"},{"name":"log"}]},"rows":[<{"f":[{"v":"$T"},{"v":"7"},{"v":"ERROR failed"}]}>]}"##,
    r##"{"ResultSet":{"Rows":[{"Data":[{"VarCharValue":"time"},{"VarCharValue":"message"}]},<{"Data":[{"VarCharValue":"$T"},{"VarCharValue":"ERROR failed order=7"}]}>]}}"##,
    r##"{"when":[<"$T">],"sev":[<"ERROR">],"msg":[<"failed">],"order":[<7>]}"##,
    r##"{<"-Nx#":{"createdAt":$MS,"type":"error","msg":"failed","order":7}>}"##,
    r##"{"logs":{<"id#":{"at":{"_seconds":1798884000},"lvl":"E","text":"failed","order":7}>}}"##,
    r##"[["time","order","level","message"],<["$T",7,"error","failed"]>]"##,
    r##"[<["app",1798884000,{"log":"ERROR failed","order":7}]>]"##,
    r##"{"timestamp":"2030-01-01T00:00:00Z","success":true,"payload":{"found":[<{"ts":"$T","level":"error","msg":"failed","order":7}>]}}"##,
    r##"{"a":{"b":{"c":{"d":{"edges":[<{"node":{"loggedAt":"$T","logLevel":"ERROR","message":"failed"},"order":7}>]}}}}}"##,
    r##"[<{"zeit":"$T","stufe":"ERROR","message":"failed","order":7,"receivedAt":"2030-01-01T00:00:00Z"}>]"##,
    r##"[<{"event_date":"2027-01-02","date":"2027-01-02","dt":"$T","output":"[ERROR] failed","order":7}>]"##,
    r##"{"sessions":[{"order":7,"started":"2020-01-01T00:00:00Z","events":[<{"t":$MS,"level":"error","text":"failed"}>]}]}"##,
    r##"{"order":7,"lines":[<"$T ERROR failed">]}"##,
    r##"{"events":[<"{\"time\":\"$T\",\"level\":\"error\",\"msg\":\"failed\",\"order\":7}">]}"##,
    r##"{"hits":{"hits":[<{"_id":"#","_source":{"@timestamp":"$T","message":"ERROR failed order=7"}}>]},
        "aggregations":{"chart":{"buckets":[{"key_as_string":"$T","doc_count":1}]}}}"##,
    r##"[<"$T ERROR failed order=7">]"##,
    r##"[<{"Date":"2027-01-02","Time":"10:00:00Z","Level":"Error","Message":"failed","order":7}>]"##,
    r##"[<{"time":"2027-01-02 15:30:00","epochMs":$MS,"level":"error","msg":"failed","order":7}>]"##,
    r##"{"ts":{<"#":$MS>},"msg":{<"#":"ERROR failed">},"order":{<"#":7>}}"##,
    r##"{"status":200,"message":"OK","timestamp":"$T","data":[<{"ts":"$T","msg":"ERROR failed order=7"}>]}"##,
    r##"{"pages":[[<{"time":"$T","level":"error","msg":"failed","order":7}>],[]]}"##,
    r##"{"filter":{"level":"info"},"level":"info","logs":[<{"time":"$T","severity":"error","msg":"failed","order":7}>]}"##,
];
const TIME: Timestamp = Timestamp(1_798_884_000_000_000_000);

fn with_times(text: &str) -> String {
    text.replace("$T", "2027-01-02T10:00:00Z")
        .replace("$MS", "1798884000000")
}

fn expand(layout: &str, copies: usize) -> String {
    let parts = layout
        .split(['<', '>'])
        .enumerate()
        .map(|(index, part)| match index % 2 {
            0 => part.to_owned(),
            _ => Vec::from_iter((0..copies).map(|copy| part.replace('#', &copy.to_string()))).join(","),
        });
    with_times(&String::from_iter(parts))
}

/// Returns the numbers of all entries and of those that are the examples' error, and the report.
fn count(export: &str, spool_threshold: usize) -> (usize, usize, String) {
    let (lines, problem) = convert_spooling(export.as_bytes(), spool_threshold);
    let (mut all, mut right) = (0, 0);
    Scanner::new(lines.as_bytes(), Timestamp(0)).scan(lines.as_bytes(), &mut |entry| {
        let found = (
            entry.time(),
            entry.level(),
            entry.field("order"),
            entry.message().contains("failed"),
        );
        all += 1;
        right += usize::from(found == (Some(TIME), Some(Severity::Error), Some("7".to_owned()), true));
    });
    (all, right, problem)
}

fn shuffle_keys(value: &mut Json, rng: &mut TestRng) {
    match value {
        Json::Array(items) => items.iter_mut().for_each(|item| shuffle_keys(item, rng)),
        Json::Object(object) => {
            object.0.sort_by_cached_key(|_| rng.next_u32());
            object.0.iter_mut().for_each(|(_, value)| shuffle_keys(value, rng));
        }
        _ => {}
    }
}

/// Repeats the elements of the innermost lists that have the examples' message. Returns whether the value has one.
fn multiply(value: &mut Json, copies: usize) -> bool {
    let has_message = |value: &Json| format!("{value:?}").contains("failed");
    match value {
        Json::Object(object) => object.0.iter_mut().any(|(_, value)| multiply(value, copies)),
        Json::Array(items) if items.len() == 1 && items[0].is_nested() && has_message(&items[0]) => {
            if !multiply(&mut items[0], copies) {
                *items = vec![items[0].clone(); copies];
            }
            true
        }
        Json::Array(items) => items.iter_mut().any(|item| multiply(item, copies)),
        _ => false,
    }
}

/// Returns a document after a change of its value.
fn rewrite(document: &str, change: impl FnOnce(&mut Json)) -> String {
    let mut wrapper: Object = parse_object(format!("{{\"\":{document}}}").as_bytes()).unwrap();
    change(&mut wrapper.0[0].1);
    let mut out = Vec::new();
    wrapper.write(&mut out);
    String::from_utf8(out[4..out.len() - 1].to_vec()).unwrap()
}

/// Returns the catalogue's examples and the other layouts, each with this many records.
fn documents(copies: usize) -> Vec<String> {
    let catalog: serde_json::Value = serde_json::from_str(include_str!("exports.json")).unwrap();
    let examples = |kind: &str| {
        catalog[kind]
            .as_array()
            .unwrap()
            .iter()
            .map(|entry| entry["example"].to_string())
    };
    let envelopes = examples("envelopes").map(|example| rewrite(&example, |value| assert!(multiply(value, copies))));
    let records = examples("records").map(|example| format!("{{\"found\":[{}]}}", vec![example; copies].join(",")));
    envelopes
        .chain(records)
        .chain(LAYOUTS.iter().map(|layout| expand(layout, copies)))
        .collect()
}

#[test]
fn unlisted_layouts_are_read() {
    for (layout, copies) in LAYOUTS
        .iter()
        .flat_map(|layout| [1, 2, 3].map(|copies| (layout, copies)))
    {
        let compact = rewrite(&expand(layout, copies), |_| {});
        let indented = format!("{:#}", compact.parse::<serde_json::Value>().unwrap());
        for document in [compact, indented] {
            let lines = convert_spooling(document.as_bytes(), SPOOL_THRESHOLD).0;
            assert_eq!(
                count(&document, SPOOL_THRESHOLD),
                (copies, copies, String::new()),
                "{document}\n{lines}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3, max_shrink_iters: 0, ..ProptestConfig::default() })]
    #[test]
    fn answers_scale_in_any_order_of_keys(
        copies in prop_oneof![1..5usize, 66..90usize],
        spool_threshold in prop_oneof![0..64usize, 64..4096usize],
        mut rng in Just(()).prop_perturb(|(), rng| rng),
    ) {
        for document in documents(copies) {
            let shuffled = rewrite(&document, |value| shuffle_keys(value, &mut rng));
            prop_assert_eq!(count(&shuffled, spool_threshold), (copies, copies, String::new()), "{:.2000}", shuffled);
        }
    }
}

#[test]
fn records_may_follow_a_first_member_that_is_larger_than_the_head() {
    let export = expand(
        &LAYOUTS[0].replacen('{', &format!("{{\"notes\":\"{}\",", "x".repeat(HEAD_BYTES)), 1),
        3,
    );
    assert!(is_needed(&export.as_bytes()[..HEAD_BYTES]));
    assert_eq!(count(&export, SPOOL_THRESHOLD), (3, 3, String::new()));
}

#[test]
fn every_list_is_read() {
    let export =
        r#"{"web":[<{"time":"$T","msg":"ERROR failed order=7"}>],"more":{"proxy":[{"time":"$T","path":"/"}]}}"#;
    assert_eq!(count(&expand(export, 2), SPOOL_THRESHOLD), (3, 2, String::new()));
}

#[test]
fn later_page_has_the_columns_of_the_first() {
    let pages =
        r#"{"columns":["ts","order","msg"],"rows":[["$T",7,"ERROR failed"]]} {"rows":[["$T",7,"ERROR failed"]]}"#;
    assert_eq!(count(&with_times(pages), SPOOL_THRESHOLD), (2, 2, String::new()));
}

#[test]
fn rows_may_be_lines() {
    let rows = with_times("[\"ts\", \"order\", \"msg\"]\n[\"$T\", 7, \"ERROR failed\"]\n[$MS, 7, \"ERROR failed\"]\n");
    assert_eq!(count(&rows, SPOOL_THRESHOLD), (2, 2, String::new()));
}

#[test]
fn empty_result_has_no_entries() {
    for layout in [
        LAYOUTS[2],
        LAYOUTS[4],
        LAYOUTS[6],
        LAYOUTS[22],
        r#"{"items":[],"total":0,"page":1}"#,
    ] {
        assert_eq!(
            count(&expand(layout, 0), SPOOL_THRESHOLD),
            (0, 0, String::new()),
            "{layout}"
        );
    }
}

#[test]
fn lists_that_are_left_unread_are_reported() {
    let export = r#"{"logs":[{"time":"$T","msg":"ERROR failed order=7"}],"load":[["$T",1],["$T",2]]}"#;
    let (all, right, problem) = count(&with_times(export), SPOOL_THRESHOLD);
    assert_eq!((all, right), (1, 1));
    assert!(problem.contains("not read (2, the first in `load`)"), "{problem}");
    let (all, _, problem) = count(r#"{"shop":"a","things":[{"b":1},{"b":2}]}"#, SPOOL_THRESHOLD);
    assert_eq!(all, 1);
    assert!(problem.contains("found no list of log records"), "{problem}");
}

#[test]
fn objects_beside_an_envelope_are_reported() {
    let frames = with_times(r#"[{"frame":"start"},{"columns":["ts","msg"],"rows":[["$T","ERROR failed order=7"]]}]"#);
    let (all, right, problem) = count(&frames, SPOOL_THRESHOLD);
    assert_eq!((all, right), (2, 1));
    assert!(problem.contains("were counted as entries (1)"), "{problem}");
}

#[test]
fn record_with_a_list_stays_one_entry() {
    let export = r#"[<{"time":"$T","level":"error","msg":"failed","order":7,"steps":[{"time":"$T","msg":"a"},{"time":"$T","msg":"b"}]}>]"#;
    assert_eq!(count(&expand(export, 2), 0), (2, 2, String::new()));
}

#[test]
fn missing_directory_for_the_spool_is_reported() {
    let (export, problem) = (expand(LAYOUTS[0], 3), std::cell::RefCell::default());
    let reader = RecordReader {
        spool_threshold: 0,
        ..RecordReader::new(export.as_bytes())
    };
    let report = |text: String| *problem.borrow_mut() = text;
    reader
        .copy(
            SourceSettings::default(),
            "/dev/null/missing".as_ref(),
            &mut io::sink(),
            &report,
        )
        .unwrap();
    assert!(
        problem
            .into_inner()
            .starts_with("cannot use a temporary file in /dev/null/missing")
    );
}

#[test]
fn each_document_of_a_pipe_is_written_before_the_next_is_read() {
    /// A pipe whose next read fails instead of blocking.
    struct Stalled;
    impl Read for Stalled {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::TimedOut.into())
        }
    }
    let (document, mut output) = (expand(LAYOUTS[0], 2) + "\n", Vec::new());
    let reader = RecordReader::new(document.as_bytes().chain(Stalled));
    assert!(reader.error.is_none());
    assert!(
        reader
            .copy(SourceSettings::default(), &std::env::temp_dir(), &mut output, &drop)
            .is_err()
    );
    assert_eq!(output.lines().count(), 2);
}
