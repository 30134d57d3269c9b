//! Reads a server's part in replication.

mod mysql;
mod postgres;

use qd_inspect::sql::Dialect;

use crate::{Result, connection::Client, model::Replication};

/// Returns the server's role, and its sources, replicas, slots and archiver in that order.
pub fn replication(client: &mut Client) -> Result<Replication> {
    match super::dialect(client)? {
        Dialect::Postgres => postgres::read(client),
        Dialect::Mysql => mysql::read(client),
    }
}
