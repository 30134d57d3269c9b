//! The login and the simple query of PostgreSQL and PgBouncer, through tokio-postgres.

mod stream;

use std::{error::Error as _, io, pin::pin};

use futures::{
    FutureExt, StreamExt,
    future::{Either, select},
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_postgres::{
    Config, Connection, SimpleQueryMessage, SimpleQueryRow,
    config::{SslMode, SslNegotiation},
    tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::stream::{CheckedStream, Negotiated};
use super::{
    APPLICATION_NAME, MAX_CELLS,
    client::{Reply, connection_lost},
    dial::Attempt,
    socket::{Socket, Transport},
    tls::TlsMode,
};
use crate::{
    DatabaseError, Result,
    model::{Product, ServerInfo},
    row::{Columns, Row},
};

/// These override the settings that a database's owner can attach to it.
const LIMITS: [(&str, &str); 5] = [
    ("statement_timeout", "3000"),
    ("lock_timeout", "500"),
    ("search_path", "pg_catalog,pg_temp"),
    ("max_parallel_workers_per_gather", "0"),
    ("standard_conforming_strings", "on"),
];
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

pub(super) struct PostgresLink {
    client: tokio_postgres::Client,
    connection: Connection<CheckedStream, CheckedStream>,
    /// The statements before each query. They share its implicit transaction, and end with it.
    preamble: String,
}

impl PostgresLink {
    pub(super) async fn log_in(socket: Socket, attempt: &Attempt<'_>) -> Result<(Self, ServerInfo)> {
        let (transport, binding) = negotiate_tls(socket, attempt).await?;
        let missing_password = attempt.password.is_none().then(|| attempt.login.missing_password());
        let stream = CheckedStream::new(transport, binding, missing_password);
        let (client, connection) = config(attempt).connect_raw(stream, Negotiated).await.map_err(convert)?;
        let version = connection.parameter("server_version").unwrap_or_default();
        let is_console = version.ends_with("/bouncer");
        let server = ServerInfo {
            product: if is_console {
                Product::PgBouncer
            } else {
                Product::Postgres
            },
            version: version.split([' ', '/']).next().unwrap_or_default().to_owned(),
            login: attempt.login.user().to_owned(),
            database: attempt.database.unwrap_or_default().to_owned(),
        };
        let preamble = if is_console {
            String::new()
        } else {
            preamble(has_session_limits(attempt), connection.parameter("server_encoding"))
        };
        let link = Self {
            client,
            connection,
            preamble,
        };
        Ok((link, server))
    }

    pub(super) async fn query(&mut self, sql: &str) -> Result<Reply> {
        if sql.contains('\0') {
            let message = "unsupported statement: it contains a NUL byte".to_owned();
            return Ok(Err(DatabaseError::Unsupported(message)));
        }
        let text = format!("{}{sql}", self.preamble);
        let mut refusal = None;
        let result = {
            let reading = pin!(read_rows(&self.client, &text, &mut refusal));
            match select(reading, &mut self.connection).await {
                Either::Left((rows, _)) => rows,
                // The messages that came before the end of the connection are still queued.
                Either::Right((ending, reading)) => match reading.now_or_never() {
                    Some(Ok(rows)) => Ok(rows),
                    _ => Err(ending.map_or_else(convert, |()| connection_lost())),
                },
            }
        };
        match (result, refusal) {
            (Ok(rows), None) => Ok(Ok(rows)),
            (Ok(_), Some(refusal)) => Ok(Err(refusal)),
            // The server closes the connection after a fatal error.
            (Err(error), refusal) => Err(refusal.unwrap_or(error)),
        }
    }

    pub(super) async fn log_out(self) {
        drop(self.client);
        let _closed = self.connection.await;
    }
}

/// Quotes a value. The `E` form means the same whatever `standard_conforming_strings` is.
pub(super) fn literal(value: &str) -> String {
    format!(" E'{}'", value.replace('\\', "\\\\").replace('\'', "''"))
}

/// Returns whether the limits are set at the login. PgBouncer rejects or ignores that, and a URL may lead through it.
fn has_session_limits(attempt: &Attempt<'_>) -> bool {
    attempt.is_direct && attempt.login.product() == Product::Postgres
}

fn config(attempt: &Attempt<'_>) -> Config {
    let login = attempt.login;
    let mut config = Config::new();
    config.application_name(APPLICATION_NAME).user(login.user());
    config.channel_binding(login.channel_binding);
    // With these, tokio-postgres hands the stream straight to `Negotiated`.
    config
        .ssl_mode(SslMode::Require)
        .ssl_negotiation(SslNegotiation::Direct);
    if let Some(database) = attempt.database {
        config.dbname(database);
    }
    if let Some(password) = attempt.password {
        config.password(password);
    }
    let mut options = Vec::from_iter(login.options.clone());
    if has_session_limits(attempt) {
        options.extend(LIMITS.map(|(name, value)| format!("-c {name}={value}")));
    }
    if !options.is_empty() && login.product() == Product::Postgres {
        config.options(options.join(" "));
    }
    config
}

fn preamble(has_session_limits: bool, server_encoding: Option<&str>) -> String {
    // The session's default stays as it is, since it is one of the things to check.
    let mut statements = String::from("SET TRANSACTION READ ONLY; ");
    if !has_session_limits {
        statements.extend(LIMITS.map(|(name, value)| format!("SET LOCAL {name} = {value}; ")));
    }
    // Such a server would fail the whole reply if one session's statement were not valid UTF-8.
    if server_encoding == Some("SQL_ASCII") {
        statements.push_str("SET LOCAL client_encoding = SQL_ASCII; ");
    }
    statements
}

async fn negotiate_tls(mut socket: Socket, attempt: &Attempt<'_>) -> Result<(Box<dyn Transport>, ChannelBinding)> {
    let login = attempt.login;
    if attempt.tls == TlsMode::Disable {
        return Ok((Box::new(socket), ChannelBinding::none()));
    }
    socket.write_all(&SSL_REQUEST).await?;
    match socket.read_u8().await.map_err(|_| connection_lost())? {
        b'S' => {}
        b'N' if attempt.tls == TlsMode::Prefer => return Ok((Box::new(socket), ChannelBinding::none())),
        b'N' => return Err(login.tls_not_offered()),
        // The text is not shown, since anyone on the path could have written it.
        b'E' => {
            return Err(DatabaseError::Tls(
                "the server sent an error before the TLS handshake".to_owned(),
            ));
        }
        _ => return Err(DatabaseError::InvalidReply),
    }
    let mut factory = MakeRustlsConnect::new(login.tls.client_config(attempt.tls)?);
    let Ok(connector) = MakeTlsConnect::<Socket>::make_tls_connect(&mut factory, login.address().host());
    let stream = connector.connect(socket).await;
    let stream = stream.map_err(|error| login.handshake_error(&error))?;
    let binding = stream.channel_binding();
    Ok((Box::new(stream), binding))
}

/// Reads until the server is ready for the next query. The server's first error goes to `refusal`.
async fn read_rows(
    client: &tokio_postgres::Client,
    sql: &str,
    refusal: &mut Option<DatabaseError>,
) -> Result<Vec<Row>> {
    let mut messages = pin!(client.simple_query_raw(sql).await.map_err(convert)?);
    let mut rows = Vec::new();
    let mut cells = 0;
    let mut columns = Columns::default();
    while let Some(message) = messages.next().await {
        match message {
            Ok(SimpleQueryMessage::RowDescription(described)) => {
                columns = described.iter().map(|column| column.name()).collect();
            }
            Ok(SimpleQueryMessage::Row(row)) => {
                cells += row.len().max(1);
                if cells > MAX_CELLS {
                    return Err(DatabaseError::InvalidReply);
                }
                rows.push(named_values(&columns, &row));
            }
            Ok(_) => {}
            Err(error) if error.as_db_error().is_some() => _ = refusal.get_or_insert(convert(error)),
            Err(error) => return Err(convert(error)),
        }
    }
    Ok(rows)
}

fn named_values(columns: &Columns, row: &SimpleQueryRow) -> Row {
    let values = (0..row.len()).map(|index| row.try_get(index).ok().flatten());
    Row::new(columns, &Vec::from_iter(values))
}

fn convert(error: tokio_postgres::Error) -> DatabaseError {
    if let Some(refusal) = error.as_db_error() {
        return DatabaseError::Refused {
            code: refusal.code().code().to_owned(),
            message: refusal.message().to_owned(),
        };
    }
    if error.is_closed() {
        return connection_lost();
    }
    let Some(cause) = error.source() else {
        return DatabaseError::InvalidReply;
    };
    let Some(cause) = cause.downcast_ref::<io::Error>() else {
        return DatabaseError::Unsupported(format!("{error}: {cause}"));
    };
    match cause.get_ref().and_then(|inner| inner.downcast_ref::<DatabaseError>()) {
        Some(own) => own.clone(),
        // These are the kinds of the message parser's errors.
        None if matches!(cause.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::UnexpectedEof) => {
            DatabaseError::InvalidReply
        }
        None => DatabaseError::Io(cause.to_string()),
    }
}
