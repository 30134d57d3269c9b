//! The text protocol of MySQL and MariaDB, on mysql_common's packets.

mod handshake;
mod packets;

use mysql_common::{Value, constants::Command, io::ParseBuf};

use self::packets::{EOF, OK, PacketStream};
use super::{
    MAX_CELLS,
    client::{Reply, Request},
    dial::Attempt,
    lossy,
    socket::Socket,
};
use crate::{
    DatabaseError, Result,
    model::{Product, ServerInfo},
    row::{Columns, Row},
};

/// NULL in a row. In place of a result it requests a local file.
const NULL: u8 = 0xfb;
/// The position of the name among the strings of a column's definition.
const COLUMN_NAME_INDEX: usize = 4;
/// The errors after which the server closes the connection: shutdown, killed (MariaDB), killed (MySQL), idle too long.
const FATAL_ERRORS: [&str; 4] = ["1053", "1927", "3169", "4031"];

/// The character set and `sql_mode` are also what [`literal`] relies on.
const COMMON_LIMITS: &str = "SET NAMES utf8mb4, SESSION lock_wait_timeout = 1, autocommit = 1, sql_mode = '', \
    group_concat_max_len = 16384, sql_select_limit = 18446744073709551615";
/// Without an expiry of 0, reading a table's statistics would store them.
const MYSQL_LIMITS: &str =
    "max_execution_time = 3000, transaction_read_only = 1 /*!80003 , information_schema_stats_expiry = 0 */";

pub(super) struct MySqlLink(PacketStream);

impl MySqlLink {
    pub(super) async fn log_in(socket: Socket, attempt: &Attempt<'_>) -> Result<(Self, ServerInfo)> {
        let (stream, version) = handshake::log_in(PacketStream::new(Box::new(socket)), attempt).await?;
        let (product, version) = parse_version(&version);
        let server = ServerInfo {
            product,
            version: version.to_owned(),
            login: attempt.login.user().to_owned(),
            database: attempt.database.unwrap_or_default().to_owned(),
        };
        Ok((Self(stream), server))
    }

    pub(super) async fn request(&mut self, request: Request<'_>) -> Result<Reply> {
        let (command, argument) = match request {
            Request::Query(sql) => (Command::COM_QUERY, sql),
            Request::UseDatabase(name) => (Command::COM_INIT_DB, name),
        };
        self.0.send_command(command as u8, argument).await?;
        match self.read_rows().await {
            Err(error @ DatabaseError::Refused { .. }) if !FATAL_ERRORS.contains(&error.code()) => Ok(Err(error)),
            rows => rows.map(Ok),
        }
    }

    pub(super) async fn log_out(mut self) {
        let _closed = self.0.send_command(Command::COM_QUIT as u8, "").await;
    }

    async fn read_rows(&mut self) -> Result<Vec<Row>> {
        let width = match self.0.receive().await?[..] {
            [OK, ..] => return Ok(Vec::new()),
            [width] if width < NULL => usize::from(width),
            _ => return Err(DatabaseError::InvalidReply),
        };
        let mut names = Vec::new();
        for _ in 0..width {
            let definition = self.0.receive().await?;
            let mut strings = ParseBuf(&definition);
            let name = std::iter::from_fn(|| strings.checked_eat_lenenc_str()).nth(COLUMN_NAME_INDEX);
            names.push(lossy(name.ok_or(DatabaseError::InvalidReply)?));
        }
        if self.0.receive().await?.first() != Some(&EOF) {
            return Err(DatabaseError::InvalidReply);
        }
        let columns = Columns::from_iter(names);
        let mut rows = Vec::new();
        while rows.len() * width <= MAX_CELLS {
            let packet = self.0.receive().await?;
            if packet.first() == Some(&EOF) {
                return Ok(rows);
            }
            rows.push(parse_row(&columns, width, &packet).ok_or(DatabaseError::InvalidReply)?);
        }
        Err(DatabaseError::InvalidReply)
    }
}

fn parse_row(columns: &Columns, width: usize, packet: &[u8]) -> Option<Row> {
    let mut values = ParseBuf(packet);
    let mut cells = Vec::with_capacity(width);
    for _ in 0..width {
        if values.0.first() == Some(&NULL) {
            values.skip(1);
            cells.push(None);
        } else {
            cells.push(Some(String::from_utf8_lossy(values.checked_eat_lenenc_str()?)));
        }
    }
    Some(Row::new(columns, &cells))
}

/// Splits a greeting's version, such as `5.5.5-10.11.6-MariaDB-log`, into the product and the number.
fn parse_version(text: &str) -> (Product, &str) {
    let (product, text) = if text.contains("MariaDB") {
        (Product::MariaDb, text.strip_prefix("5.5.5-").unwrap_or(text))
    } else {
        (Product::MySql, text)
    };
    (product, text.split('-').next().unwrap_or_default())
}

/// Returns the statement that makes the session read-only, and limits the time of its statements.
pub(super) fn limits(server: &ServerInfo) -> String {
    if server.product == Product::MySql {
        return format!("{COMMON_LIMITS}, {MYSQL_LIMITS}");
    }
    let release = Vec::from_iter(server.version.split('.').map(|part| part.parse().unwrap_or(0_u32)));
    // MariaDB 11.1 took over MySQL's name, and deprecated its own.
    let read_only = if release[..] >= [11, 1][..] {
        "transaction_read_only"
    } else {
        "tx_read_only"
    };
    format!("{COMMON_LIMITS}, max_statement_time = 3, {read_only} = 1")
}

/// Quotes a value for a session with the [`limits`].
pub(super) fn literal(value: &str) -> String {
    Value::from(value).as_sql(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_only_variable_follows_the_greeting() {
        for (greeting, version, variable) in [
            ("5.5.5-10.11.6-MariaDB-0+deb12u1", "10.11.6", "3, tx_read_only"),
            ("11.8.2-MariaDB-log", "11.8.2", "3, transaction_read_only"),
            ("8.4.2-0ubuntu1", "8.4.2", "3000, transaction_read_only"),
        ] {
            let (product, parsed) = parse_version(greeting);
            assert_eq!(parsed, version);
            let server = ServerInfo {
                product,
                version: version.to_owned(),
                ..ServerInfo::default()
            };
            assert!(limits(&server).contains(variable), "{greeting}");
        }
    }
}
