//! `qd logs query`: runs the log view engine without a pane.

use std::{io::Write, time::Duration};

use qd_command::{Cli, Failure, output};
use qd_core::{Value, parse_duration};
use qd_logs_view::{Aggregate, SqlLimits, Table, View, plain};

use super::{
    args::{OutputFormat, QueryArgs},
    input::{Input, gaps_notice, report_limit},
    progress::with_progress,
};

pub(crate) fn run(cli: &Cli, a: &QueryArgs) -> Result<(), Failure> {
    if a.json && a.output != OutputFormat::Json {
        return Err(Failure::usage("--json cannot be used with another --output format"));
    }
    let limit = a.input.result_limit(a.limit)?;
    if a.sql.is_none() && !a.count && a.by.is_empty() && a.bucket.is_none() {
        return super::entries::run(cli, a, limit);
    }
    let input = Input::open(cli, &a.input, &a.reading)?;
    let mut table = with_progress(&input.view, || query(&input.view, a))?;
    if let Some(Ok(width)) = a.bucket.as_deref().map(parse_duration)
        && a.sql.is_none()
        && a.output == OutputFormat::Text
        && !add_empty_buckets(&mut table, width)
    {
        output::print_stderr(&gaps_notice());
    }
    print(&table, a, limit.unwrap_or(usize::MAX))?;
    report_limit(limit, table.rows.len(), "rows");
    let is_empty = match table.rows.as_slice() {
        _ if a.sql.is_some() => false,
        [] => true,
        [only] => *only == [Value::Uint(0)],
        _ => false,
    };
    if is_empty {
        input.explain_empty();
    }
    input.finish(a.bucket.is_some(), table.warning, table.note)
}

fn query(view: &View, a: &QueryArgs) -> Result<Table, Failure> {
    let never = || false;
    if let Some(statement) = &a.sql {
        return view
            .sql(statement, SqlLimits::default(), &never)
            .map_err(Failure::failed);
    }
    let bucket = a.bucket.as_deref().map(parse_duration).transpose();
    let aggregate = Aggregate {
        by: a.by.clone(),
        bucket: bucket.map_err(Failure::usage)?,
        limit: 0,
    };
    view.aggregate(&aggregate, &never).map_err(Failure::failed)
}

/// Adds a count of 0 for each time bucket without entries. Returns false if that is not possible.
fn add_empty_buckets(table: &mut Table, width: Duration) -> bool {
    let start = |row: &Vec<Value>| match row.first() {
        Some(Value::Time(start)) => Some(*start),
        _ => None,
    };
    let width = i64::try_from(width.as_nanos()).unwrap_or(i64::MAX);
    let empty = qd_logs_stats::empty_buckets(table.rows.iter().filter_map(start), width);
    // Unlisted groups may have entries in them.
    let Some(empty) = empty.filter(|empty| empty.is_empty() || table.note.is_none()) else {
        return false;
    };
    for start in empty {
        let mut row = vec![start.into()];
        row.resize(table.columns.len() - 1, "".into());
        row.push(Value::Uint(0));
        table.rows.push(row);
    }
    table.rows.sort_by_key(start);
    true
}

fn print(table: &Table, a: &QueryArgs, limit: usize) -> Result<(), Failure> {
    let mut out = String::new();
    match a.output {
        OutputFormat::Json => out.extend(table.json().iter().take(limit).map(|row| format!("{row}\n"))),
        OutputFormat::Csv => {
            let quote = |cell: &str| qd_os::text::csv_field(cell).into_owned();
            let mut line = |cells: Vec<String>| out += &(cells.join(",") + "\r\n");
            line(table.columns.iter().map(|c| quote(c)).collect());
            for row in table.rows.iter().take(limit) {
                line(row.iter().map(|v| quote(&v.to_string())).collect());
            }
        }
        OutputFormat::Text => {
            let cells = |row: &Vec<Value>| Vec::from_iter(row.iter().map(|v| plain(&v.to_string())));
            let rows = Vec::from_iter(table.rows.iter().take(limit).map(cells));
            out = output::table(&table.columns, &rows, 0..0);
        }
    }
    output::is_still_open(super::export::stdout(a.output).write_all(out.as_bytes())).map(drop)
}
