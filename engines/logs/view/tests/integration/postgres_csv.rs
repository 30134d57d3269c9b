//! PostgreSQL's `csvlog`.

use qd_logs_view::View;
use qd_redact::Redactor;

use crate::common::{Log, rows};
use crate::scanner::scan;
use crate::wrappers::in_each_wrapper;

/// The columns after `location` in versions 12, 13 and 14.
const ENDS: [&str; 3] = [
    r#""psql""#,
    r#""psql","client backend""#,
    r#""psql","client backend",,0"#,
];

/// Returns a record. `outcome` has the severity, the state and the message.
fn record(outcome: &str, query: &str, end: &str) -> String {
    let start = r#"2026-03-04 10:00:00.253 UTC,"error","shop",31,"[local]",6b36d7ed.7cc0,1,"SELECT",2026-03-04 09:00:00 UTC,3/6,0"#;
    format!("{start},{outcome},,,,,,{query},,,{end}\n")
}

#[test]
fn each_version_has_levels_messages_and_fields() {
    for end in ENDS {
        let query = "\"select\n2019-01-01 10:00:00,\n\n# ERROR\n\"\"a\"\" from t\"";
        let text = [
            record("LOG,00000,\"duration: 2.000 ms  statement: select\n 1\"", "", end),
            record(r#"ERROR,42703,"column ""a"" does not exist""#, query, end),
            record("WARNING,01000,\"two\nlines\"", "", end),
            record(r#"FATAL,28P01,"no""#, "", end),
        ]
        .concat();
        for text in [text.replace('\n', "\r\n"), text.clone()] {
            assert_eq!(Log::new(text).levels(), ["info", "error", "warn", "fatal"]);
        }
        let log = Log::new(&text);
        assert_eq!(log.times(), ["2026-03-04T10:00:00.253Z"; 4]);
        assert_eq!(
            log.sql("select user, db, application_name, duration_ms, statement from log limit 1"),
            ["error|shop|psql|2|select ?"]
        );
        assert_eq!(
            log.lines("sql_state_code:42703 query:/from t/ statement:select*").len(),
            5
        );
        assert_eq!(
            scan(&text, |entry| entry.message())[1..],
            ["column \"a\" does not exist", "two\nlines", "no"]
        );
    }
}

#[test]
fn wrapped_record_has_its_level() {
    let line = record(r#"WARNING,01000,"slow""#, "", ENDS[2]).replace("error", "ann");
    for text in in_each_wrapper(&line) {
        assert_eq!(Log::new(&text).levels(), ["warn"], "{text}");
    }
}

#[test]
fn secrets_are_redacted_and_records_stay_whole() {
    let queries = [
        "create role app password 'hunter2xyz'",
        "create role app\n  with login\n  password 'plum,hunter2xyz'",
        r#"select f('{""api_key"":""hunter2xyz""}')"#,
    ];
    let records = queries.map(|query| record(r#"ERROR,42710,"password=hunter2xyz""#, &format!("\"{query}\""), ENDS[2]));
    let log = Log::new(records.concat());
    let view = View::for_queries(log.options.clone()).unwrap();
    view.redact_with(Redactor::default());
    view.add_path(&log.path).unwrap();
    let rows = rows(&view);
    let text = Vec::from_iter(rows.iter().map(|row| row.text())).join("\n");
    assert!(!text.contains("hunter2xyz"), "{text}");
    assert_eq!(text.matches(ENDS[2]).count(), 3, "{text}");
    assert_eq!(rows.iter().filter(|row| !row.continues).count(), 3);
}
