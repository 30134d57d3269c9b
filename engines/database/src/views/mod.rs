//! The views that are read only on request: statements, replication, tables, deadlocks and a statement's plan.

mod deadlock;
mod explain;
mod replication;
mod statements;
mod tables;

use qd_inspect::sql::Dialect;

pub use self::{
    deadlock::{DeadlockError, deadlock},
    explain::{ExplainRefusal, explain},
    replication::replication,
    statements::StatementStats,
    tables::TableReader,
};
use crate::{DatabaseError, Result, connection::Client, model::Product, row::Row};

/// Returns the server's dialect. PgBouncer's console has none of these views.
fn dialect(client: &Client) -> Result<Dialect> {
    match client.server().product {
        Product::Postgres => Ok(Dialect::Postgres),
        Product::MySql | Product::MariaDb => Ok(Dialect::Mysql),
        Product::PgBouncer => Err(DatabaseError::UnsupportedByPooler),
    }
}

/// Returns the row of a statement that always has one.
fn only_row(rows: Vec<Row>) -> Result<Row> {
    rows.into_iter().next().ok_or(DatabaseError::InvalidReply)
}

/// Returns a column that is a duration or an amount. Clocks that differ can make one negative, which counts as zero.
fn amount(row: &Row, name: &str) -> Option<f64> {
    let number = row.number(name);
    number.is_finite().then(|| number.max(0.0))
}

/// Returns a column that is a number of bytes, rows or scans.
fn count(row: &Row, name: &str) -> Option<u64> {
    amount(row, name).map(|number| number as u64)
}

/// Turns the server's refusal of a statement into `None`, for figures that need a privilege or an optional feature.
fn unless_refused<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(DatabaseError::Refused { .. }) => Ok(None),
        other => other.map(Some),
    }
}
