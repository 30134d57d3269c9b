//! The columns and rows of the statements, the pools, the replication, the tables and the databases.

use std::time::Duration;

use qd_core::{
    Bytes,
    filter::FieldType::{self, Keyword, Number, Text},
};
use qd_database::model::{LinkKind, Pool, ReplicationLink, StatementLoad, TableStats};
use qd_kit::{Column, Row, format};
use qd_pane::view::age_text;
use qd_ui::Role;

use super::item::{Item, cell_text, seconds_text};
use crate::cli::growth_text;

pub(super) const STATEMENT_COLUMNS: &[Column] = &[
    Column::new("load", 6, Number, "the mean number of sessions that run it").descending(),
    Column::new("calls/s", 8, Number, "its executions per second").alias("calls"),
    Column::new("mean", 7, FieldType::Duration, "the mean duration of an execution"),
    Column::new("rows", 6, Number, "the mean rows of an execution").from_table_width(100),
    Column::new("client", 11, Text, "its commonest client")
        .alias("service")
        .up_to(24),
    Column::new("wait", 14, Text, "its commonest wait")
        .up_to(32)
        .from_table_width(110),
    Column::new("database", 9, Keyword, "its database")
        .alias("db")
        .up_to(20)
        .from_table_width(130),
    Column::new("statement", 30, Text, "the statement")
        .up_to(u16::MAX)
        .main(),
];

pub(super) const POOL_COLUMNS: &[Column] = &[
    Column::new("database", 12, Keyword, "its database")
        .alias("db")
        .up_to(30),
    Column::new("user", 9, Keyword, "its user").up_to(24),
    Column::new("waiting", 8, Number, "the clients that wait for a server connection"),
    Column::new("for", 5, Number, "the seconds of the longest wait").alias("seconds"),
    Column::new("clients", 8, Number, "the clients that do not wait"),
    Column::new("busy", 5, Number, "the server connections in use"),
    Column::new("free", 5, Number, "the idle server connections"),
    Column::new("size", 5, Number, "the limit on its server connections"),
    Column::new("mode", 12, Keyword, "session, transaction or statement"),
];

pub(super) const LINK_COLUMNS: &[Column] = &[
    Column::new("kind", 9, Keyword, "replica, source, slot or archiver"),
    Column::new("name", 14, Text, "its name or address").up_to(40),
    Column::new("lag", 6, FieldType::Duration, "its lag in time"),
    Column::new(
        "behind",
        9,
        FieldType::Bytes,
        "its lag in bytes, or the log that a slot retains",
    ),
    Column::new("state", 18, Text, "its state in the server's words").up_to(40),
    Column::new("error", 16, Text, "the reason why it does not work").up_to(u16::MAX),
];

pub(super) const TABLE_COLUMNS: &[Column] = &[
    Column::new("table", 18, Text, "its schema and name")
        .up_to(60)
        .keep_end(),
    Column::new("size", 9, FieldType::Bytes, "its size with its indexes").descending(),
    Column::new("growth", 8, Number, "the change of its size, in bytes per second"),
    Column::new("rows", 6, Number, "its estimated rows"),
    Column::new("dead", 5, Number, "its estimated dead rows"),
    Column::new(
        "scans",
        6,
        Number,
        "its sequential scans; on MySQL, the rows that they have read",
    ),
    Column::new(
        "index",
        6,
        Number,
        "its index scans; on MySQL, the rows that they have read",
    ),
    Column::new("vacuum", 7, FieldType::Duration, "the time since its last vacuum"),
];

pub(super) const DATABASE_COLUMNS: &[Column] = &[Column::new("database", 30, Text, "its name")];

/// The text of the row for the statements that the server's statistics no longer tell apart.
pub(super) const OTHER_STATEMENTS: &str = "(other statements: the server's table of them is full)";

fn to_duration(seconds: Option<f64>) -> Option<Duration> {
    Duration::try_from_secs_f64(seconds?).ok()
}

fn short_count(count: u64) -> String {
    match count {
        ..10_000 => count.to_string(),
        _ => format::rate(count as f64),
    }
}

pub(super) fn kind_name(kind: LinkKind) -> &'static str {
    match kind {
        LinkKind::Replica => "replica",
        LinkKind::Source => "source",
        LinkKind::Slot => "slot",
        LinkKind::Archiver => "archiver",
    }
}

pub(super) fn statement_row(load: &StatementLoad) -> Row<Item> {
    let statement = match load.statement.as_str() {
        "" => OTHER_STATEMENTS,
        text => text,
    };
    Row::new(format!("{} {statement}", load.database), Item::Statement(load.clone()))
        .cell(format!("{:.2}", load.load), load.load)
        .rate(load.calls_per_second)
        .duration(to_duration(load.mean_seconds))
        .rate(load.rows_per_call)
        .text(load.client.as_deref().unwrap_or("-"))
        .text(load.wait.as_deref().unwrap_or("-"))
        .text(&load.database)
        .cell(cell_text(statement), statement)
}

pub(super) fn pool_row(pool: &Pool) -> Row<Item> {
    let has_problem = pool.waiting_clients > 0 || pool.is_paused;
    Row::new(format!("{} {}", pool.database, pool.user), Item::Pool(pool.clone()))
        .role(if has_problem { Role::TextWarn } else { Role::Text })
        .text(&pool.database)
        .text(&pool.user)
        .count(pool.waiting_clients)
        .value(Some(pool.wait_seconds), seconds_text)
        .count(pool.active_clients)
        .count(pool.active_servers)
        .count(pool.idle_servers)
        .count(pool.size)
        .text(if pool.is_paused { "paused" } else { &pool.mode })
}

pub(super) fn link_row(link: &ReplicationLink) -> Row<Item> {
    let kind = kind_name(link.kind);
    Row::new(format!("{kind} {}", link.name), Item::Link(link.clone()))
        .role(if link.error.is_some() {
            Role::TextError
        } else {
            Role::Text
        })
        .text(kind)
        .text(&link.name)
        .value(to_duration(link.lag_seconds), |lag| seconds_text(lag.as_secs_f64()))
        .bytes(link.lag_bytes)
        .text(&link.state)
        .text(link.error.as_deref().unwrap_or_default())
}

pub(super) fn table_row(table: &TableStats) -> Row<Item> {
    let name = format!("{}.{}", table.schema, table.name);
    // The size of a locked table is only the catalog's estimate.
    let prefix = if table.is_locked { "~" } else { "" };
    Row::new(&name, Item::Table(table.clone()))
        .text(&name)
        .value(table.bytes.map(Bytes), |size| format!("{prefix}{size}"))
        .value(table.growth_bytes_per_second, growth_text)
        .value(table.live_rows, short_count)
        .value(table.dead_rows, short_count)
        .value(table.scans, short_count)
        .value(table.index_scans, short_count)
        .value(to_duration(table.vacuum_age_seconds), age_text)
}

pub(super) fn database_row(name: &str) -> Row<Item> {
    Row::new(name, Item::Database(name.to_owned())).text(name)
}
