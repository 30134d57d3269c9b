//! `qd db statements`, `qd db replication` and `qd db tables`.

use std::{sync::Arc, time::Duration};

use qd_command::{Failure, output};
use qd_core::Bytes;
use qd_database::{
    connection::Target,
    error::Reading,
    history::{Encoder, History, ServerName},
    local::Origins,
    model::{Replication, ReplicationLink, Snapshot, StatementLoad, StatementSource, Statements, TableStats, Tables},
    reader::Reader,
    views::{StatementStats, TableReader, replication},
};
use qd_kit::format;
use qd_redact::Redactor;
use serde_json::{Value, json};

use super::{
    args::{ListArgs, StatementsArgs, TablesArgs},
    cannot_read, cell, connect, print_table, text_cell, time_text,
};

/// A short measurement takes about this many samples. A long one takes one each second, as a pane does.
const MIN_SAMPLES: u32 = 15;
const NO_MATCH: &str = "no row matches";

/// Prints the rows that pass the filter as JSON, or else returns them for a table.
fn select<T>(args: &ListArgs, rows: Vec<T>, to_json: impl Fn(&T) -> Value) -> Result<Option<Vec<T>>, Failure> {
    let rows = args.filter.select(rows, &to_json)?;
    if !args.json {
        return Ok(Some(rows));
    }
    rows.iter().for_each(|row| output::print_json(&to_json(row)));
    Ok(None)
}

/// Prints the line above a table. Beside JSON it goes to standard error.
fn print_heading(args: &ListArgs, heading: &str) {
    let heading = qd_os::text::escape_line(heading);
    if args.json {
        output::print_stderr(&heading);
    } else {
        output::print_data(&(heading + "\n"));
    }
}

pub(super) fn print_statements(args: &StatementsArgs) -> Result<(), Failure> {
    let target = args.list.server.target()?;
    let statements = measure_statements(&target, args.duration)?;
    let period = time_text(args.duration.as_secs_f64());
    let heading = match statements.source {
        StatementSource::Statistics => {
            format!(
                "Statements that ended in {period}, from the server's statistics; qd db sessions lists running ones"
            )
        }
        StatementSource::Samples => {
            format!("Statements in {period} of qd's samples, since this login can read no statistics of them")
        }
    };
    let if_empty = if statements.rows.is_empty() {
        "no statement was seen"
    } else {
        NO_MATCH
    };
    let to_json = |row: &StatementLoad| statement_json(row, statements.source);
    let rows = select(&args.list, statements.rows, to_json)?;
    print_heading(&args.list, &heading);
    let Some(rows) = rows else { return Ok(()) };
    let cells = Vec::from_iter(rows.iter().map(|row| statement_cells(row, statements.source)));
    match statements.source {
        StatementSource::Statistics => {
            let header = ["LOAD", "CALLS/S", "MEAN", "ROWS", "DATABASE", "STATEMENT"];
            print_table(&header, &cells, 0..4, if_empty);
        }
        StatementSource::Samples => {
            print_table(
                &["LOAD", "WAIT", "CLIENT", "DATABASE", "STATEMENT"],
                &cells,
                0..1,
                if_empty,
            );
        }
    }
    Ok(())
}

/// Ranks the statements of a period by the server's statistics, or else by samples.
fn measure_statements(target: &Target, period: Duration) -> Result<Statements, Failure> {
    let failure = |error| cannot_read(target, "statements", &error);
    let mut reader = connect(target, "statements")?;
    let mut stats = StatementStats::default();
    stats.read(reader.client()).map_err(failure)?;
    if stats.has_statistics() {
        std::thread::sleep(period);
        if let Some(statements) = stats.read(reader.client()).map_err(failure)? {
            return Ok(statements);
        }
    }
    sample_statements(&mut reader, target, period)
}

fn sample_statements(reader: &mut Reader, target: &Target, period: Duration) -> Result<Statements, Failure> {
    let mut origins = Origins::new(target);
    let mut snapshots = Vec::new();
    let count = MIN_SAMPLES.max(period.as_secs() as u32);
    qd_database::reader::repeat(count, period, || {
        let mut sessions = reader.sessions()?;
        sessions.retain(|session| session.is_active);
        origins.fill(&mut sessions);
        let time = qd_kit::now().at;
        snapshots.push(Snapshot {
            time,
            sessions: Reading::Read(time, Arc::new(sessions)),
            ..Snapshot::default()
        });
        Ok(())
    })
    .map_err(|error| cannot_read(target, "statements", &error))?;

    let mut encoder = Encoder::new(ServerName::default());
    let mut history = History::default();
    let rules = Redactor::configured();
    for snapshot in &snapshots {
        history.push(encoder.encode(snapshot, &rules)?);
    }
    let end = snapshots.last().map(|snapshot| snapshot.time).unwrap_or_default();
    history
        .statements(end)?
        .ok_or_else(|| Failure::failed("no sample was taken"))
}

fn statement_json(row: &StatementLoad, source: StatementSource) -> Value {
    json!({
        "statement": (!row.statement.is_empty()).then(|| row.statement.display(usize::MAX)),
        "database": (!row.database.is_empty()).then_some(&row.database),
        "load": row.load,
        "calls_per_second": row.calls_per_second,
        "mean_seconds": row.mean_seconds,
        "rows_per_call": row.rows_per_call,
        "wait": row.wait,
        "client": row.client,
        "source": source,
    })
}

fn statement_cells(row: &StatementLoad, source: StatementSource) -> Vec<String> {
    let mut cells = vec![format!("{:.2}", row.load)];
    match source {
        StatementSource::Statistics => cells.extend([
            cell(row.calls_per_second, format::rate),
            cell(row.mean_seconds, time_text),
            cell(row.rows_per_call, format::rate),
        ]),
        StatementSource::Samples => {
            cells.extend([&row.wait, &row.client].map(|text| cell(text.as_ref(), String::clone)))
        }
    }
    cells.push(text_cell(&row.database));
    cells.push(if row.statement.is_empty() {
        "(statements whose text the server has not kept)".to_owned()
    } else {
        row.statement.display(usize::MAX)
    });
    cells
}

pub(super) fn print_replication(args: &ListArgs) -> Result<(), Failure> {
    let target = args.server.target()?;
    let mut reader = connect(&target, "replication")?;
    let replication = replication(reader.client()).map_err(|error| cannot_read(&target, "replication", &error))?;
    let role = role(&replication);
    let links = Vec::from_iter(&replication.links);
    let if_empty = if links.is_empty() {
        "it has no replica, source, slot or archiver"
    } else {
        NO_MATCH
    };
    let links = select(args, links, |link| link_json(link, &replication))?;
    let read_only = if replication.is_read_only { ", read-only" } else { "" };
    print_heading(args, &format!("{role}{read_only}: {}", target.name()));
    if let Some(links) = links {
        let cells = Vec::from_iter(links.into_iter().map(link_cells));
        print_table(
            &["KIND", "NAME", "STATE", "LAG", "BEHIND", "ERROR"],
            &cells,
            3..5,
            if_empty,
        );
    }
    Ok(())
}

fn role(replication: &Replication) -> &'static str {
    if replication.is_replica { "replica" } else { "primary" }
}

fn link_json(link: &ReplicationLink, replication: &Replication) -> Value {
    let mut json = json!(link);
    json["role"] = role(replication).into();
    json["read_only"] = replication.is_read_only.into();
    json
}

fn link_cells(link: &ReplicationLink) -> Vec<String> {
    vec![
        output::cell(&json!(link.kind)),
        text_cell(&link.name),
        text_cell(&link.state),
        cell(link.lag_seconds, time_text),
        cell(link.lag_bytes, bytes_text),
        link.error.clone().unwrap_or_default(),
    ]
}

fn bytes_text(bytes: u64) -> String {
    Bytes(bytes).to_string()
}

pub(super) fn print_tables(args: &TablesArgs) -> Result<(), Failure> {
    let target = args.list.server.target()?;
    let failure = |error| cannot_read(&target, "tables", &error);
    let mut reader = connect(&target, "tables")?;
    let mut table_reader = TableReader::default();
    let database = args.database.as_deref();
    table_reader.read(reader.client(), database).map_err(failure)?;
    std::thread::sleep(args.duration);
    let tables = table_reader.read(reader.client(), database).map_err(failure)?;

    let if_empty = if tables.rows.is_empty() {
        "this login sees no table"
    } else {
        NO_MATCH
    };
    let rows = select(&args.list, Vec::from_iter(&tables.rows), |table| {
        table_json(table, &tables)
    })?;
    print_heading(&args.list, &tables_heading(&tables));
    if let Some(rows) = rows {
        let header = [
            "TABLE", "SIZE", "GROWTH", "ROWS", "DEAD", "SCANS", "BY INDEX", "VACUUMED",
        ];
        print_table(
            &header,
            &Vec::from_iter(rows.into_iter().map(table_cells)),
            1..8,
            if_empty,
        );
    }
    Ok(())
}

fn tables_heading(tables: &Tables) -> String {
    const MAX_NAMES: usize = 8;
    let mut heading = format::plural(tables.total, "table");
    heading.extend(tables.database.as_ref().map(|name| format!(" in {name}")));
    if tables.total > tables.rows.len() as u64 {
        heading += &format!(", of which the {} largest were read", tables.rows.len());
    }
    let others = tables
        .databases
        .iter()
        .filter(|name| tables.database.as_ref() != Some(name));
    let others = Vec::from_iter(others.map(String::as_str));
    if tables.database.is_some() && !others.is_empty() {
        let (shown, rest) = others.split_at(others.len().min(MAX_NAMES));
        heading += &format!("; --database chooses {}", shown.join(", "));
        heading.extend((!rest.is_empty()).then(|| format!(" or one of {} more", rest.len())));
    }
    heading
}

fn table_json(table: &TableStats, tables: &Tables) -> Value {
    let mut json = json!(table);
    json["database"] = tables.database.as_ref().unwrap_or(&table.schema).as_str().into();
    json
}

fn table_cells(table: &TableStats) -> Vec<String> {
    let locked = if table.is_locked { " (locked)" } else { "" };
    vec![
        format!("{}.{}{locked}", table.schema, table.name),
        cell(table.bytes, bytes_text),
        cell(table.growth_bytes_per_second, growth_text),
        cell(table.live_rows, format::count),
        cell(table.dead_rows, format::count),
        cell(table.scans, format::count),
        cell(table.index_scans, format::count),
        cell(table.vacuum_age_seconds, |seconds| {
            format!("{} ago", format::age(seconds as u64))
        }),
    ]
}

pub(crate) fn growth_text(bytes_per_second: f64) -> String {
    match Bytes(bytes_per_second.abs().round() as u64) {
        Bytes(0) => "0".to_owned(),
        size if bytes_per_second < 0.0 => format!("-{size}/s"),
        size => format!("+{size}/s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heading_says_what_is_left_out_and_which_databases_there_are() {
        let tables = Tables {
            database: Some("shop".to_owned()),
            databases: vec!["postgres".to_owned(), "shop".to_owned()],
            total: 900,
            rows: vec![TableStats::default(); 500],
        };
        assert_eq!(
            tables_heading(&tables),
            "900 tables in shop, of which the 500 largest were read; --database chooses postgres"
        );
    }

    #[test]
    fn an_unknown_figure_differs_from_zero() {
        let table = TableStats {
            schema: "public".to_owned(),
            name: "orders".to_owned(),
            is_locked: true,
            dead_rows: Some(0),
            ..TableStats::default()
        };
        assert_eq!(table_cells(&table).join("|"), "public.orders (locked)|-|-|-|0|-|-|-");
        let json = table_json(&table, &Tables::default());
        assert_eq!((&json["bytes"], &json["dead_rows"]), (&Value::Null, &json!(0)));
    }

    #[test]
    fn growth_has_its_sign() {
        let kibibyte = Bytes(1024);
        let expected = [format!("+{kibibyte}/s"), "0".to_owned(), format!("-{kibibyte}/s")];
        assert_eq!([1024.0, -0.4, -1024.0].map(growth_text), expected);
    }
}
