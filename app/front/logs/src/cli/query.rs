//! `qd logs query`: runs the log view engine without a pane.

use std::io::Write;

use qd_command::{Cli, Failure, output};
use qd_core::parse_duration;
use qd_logs_view::{Aggregate, ExportFormat, SqlLimits, Table, View, plain};

use super::{
    args::{OutputFormat, QueryArgs},
    input::Input,
};

pub(crate) fn run(cli: &Cli, a: &QueryArgs) -> Result<(), Failure> {
    if a.json && a.output != OutputFormat::Json {
        return Err(Failure::usage("--json cannot be used with another --output format"));
    }
    let limit = a.input.result_limit(a.limit)?;
    let input = Input::open(cli, &a.input, &a.reading)?;
    let table = query(&input.view, a, limit)?.unwrap_or_default();
    input.finish(a.bucket.is_some(), table.warning, table.note)
}

/// Prints the result. Returns it too if it is a table.
fn query(view: &View, a: &QueryArgs, limit: Option<usize>) -> Result<Option<Table>, Failure> {
    let printed = |table: Table| print(&table, a, limit.unwrap_or(usize::MAX)).map(|()| Some(table));
    let never = || false;
    if let Some(statement) = &a.sql {
        return printed(
            view.sql(statement, SqlLimits::default(), &never)
                .map_err(Failure::failed)?,
        );
    }
    if a.count || !a.by.is_empty() || a.bucket.is_some() {
        let bucket = a.bucket.as_deref().map(parse_duration).transpose();
        let aggregate = Aggregate {
            by: a.by.clone(),
            bucket: bucket.map_err(Failure::usage)?,
            limit: limit.unwrap_or(0),
        };
        return printed(view.aggregate(&aggregate, &never).map_err(Failure::failed)?);
    }
    let format = match a.output {
        OutputFormat::Text => ExportFormat::Raw,
        OutputFormat::Json => ExportFormat::JsonLines,
        OutputFormat::Csv => ExportFormat::Csv,
    };
    let out = LineLimitWriter {
        out: super::export::stdout(a.output),
        // The CSV header does not count towards the limit.
        left: limit.map(|limit| limit.saturating_add(usize::from(a.output == OutputFormat::Csv))),
    };
    match view.export(Box::new(out), format).map_err(Failure::failed)?.wait() {
        Ok(_) => Ok(None),
        Err(e) if is_broken_pipe(&e) => Ok(None),
        Err(e) => Err(Failure::failed(e)),
    }
}

/// Returns true if the reader closed the pipe or the line limit was reached.
fn is_broken_pipe(e: &qd_logs_view::Error) -> bool {
    matches!(e, qd_logs_view::Error::Write { error, .. } if error.kind() == std::io::ErrorKind::BrokenPipe)
}

/// A writer that fails with `BrokenPipe` after a number of lines.
struct LineLimitWriter {
    out: Box<dyn Write + Send>,
    left: Option<usize>,
}

impl Write for LineLimitWriter {
    fn write(&mut self, buf: &[u8]) -> std::io::Result<usize> {
        let Some(left) = &mut self.left else {
            return self.out.write(buf);
        };
        if *left == 0 {
            return Err(std::io::ErrorKind::BrokenPipe.into());
        }
        let mut upto = buf.len();
        for (i, _) in buf.iter().enumerate().filter(|(_, b)| **b == b'\n') {
            *left -= 1;
            if *left == 0 {
                upto = i + 1;
                break;
            }
        }
        self.out.write_all(buf.get(..upto).unwrap_or_default())?;
        Ok(upto)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.out.flush()
    }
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
            let cells = |row: &Vec<qd_core::Value>| Vec::from_iter(row.iter().map(|v| plain(&v.to_string())));
            let rows = Vec::from_iter(table.rows.iter().take(limit).map(cells));
            out = output::table(&table.columns, &rows, 0..0);
        }
    }
    output::is_still_open(super::export::stdout(a.output).write_all(out.as_bytes())).map(drop)
}
