//! SQL and counts see what filters see.

use qd_core::Value;
use qd_logs_view::{Aggregate, SqlLimits};

use crate::common::Log;

#[test]
fn a_rare_field_is_a_column() {
    let line = |n| {
        format!(
            "{{\"level\":\"info\"{}}}\n",
            if (5000..5010).contains(&n) {
                r#","err":{"code":"E1"},"Retry":2"#
            } else {
                ""
            }
        )
    };
    let log = Log::new((0..10_000).map(line).collect::<String>());
    assert_eq!(
        log.sql("select count(*), sum(retry) from log where \"err.code\" = 'E1'"),
        ["10|20"]
    );
    assert!(log.sql("select /* all */ *, count(*) from log where line = 5001")[0].ends_with("|E1|2|1"));
}

#[test]
fn an_unknown_name_in_double_quotes_is_text_with_a_warning() {
    let view = Log::new("level=error a=1\n").query("");
    let table = view
        .sql(
            "select count(*) from log where level = \"error\"",
            SqlLimits::default(),
            &|| false,
        )
        .unwrap();
    assert_eq!(table.rows, [[Value::Int(1)]]);
    assert!(table.warning.unwrap().contains("\"error\""));
}

#[test]
fn times_are_ordered_as_times() {
    let log = Log::new(
        ["00.5", "00", "00.25", "01"]
            .map(|s| format!("2026-03-04T15:00:{s}Z INFO x\n"))
            .concat(),
    );
    assert_eq!(log.sql("select line from log order by time"), ["2", "3", "1", "4"]);
    assert_eq!(
        log.sql("select count(*) from log where time > '2026-03-04 15:00:00.250'"),
        ["2"]
    );
}

#[test]
fn a_count_of_nothing_is_zero() {
    for text in ["", "apple\n"] {
        let table = Log::new(text)
            .query("pear")
            .aggregate(&Aggregate::default(), &|| false)
            .unwrap();
        assert_eq!(table.rows, [[Value::Uint(0)]]);
    }
}

#[test]
fn a_running_statement_can_be_cancelled() {
    let view = Log::new("a=1\n").query("");
    let endless = "with recursive n(i) as (select 1 union all select i + 1 from n) select count(*) from n";
    // Loading one line polls far less often than this.
    let polls = std::cell::Cell::new(0);
    let result = view.sql(endless, SqlLimits::default(), &|| polls.replace(polls.get() + 1) >= 20);
    assert!(matches!(result, Err(qd_logs_view::Error::Cancelled)), "{result:?}");
}
