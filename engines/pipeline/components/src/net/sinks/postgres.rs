//! The `postgres` sink: inserts events into a table, each field into the column of its name.

use std::{num::NonZeroUsize, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use qd_pipeline_codecs::{Encoder, EncodingConfig, SinkType};
use qd_pipeline_config::common::{BatchConfig, RealtimeBySize, RequestConfig, TlsConfig};
use qd_pipeline_model::{Batch, BoxFuture, BuildError, BuiltSink, Context, InputKinds, SinkConfig};
use regex::Regex;
use serde::Deserialize;
use serde_json::Value as Json;
use tokio::sync::Semaphore;
use tokio_postgres::{Client, types::Type};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::RequestSink;
use crate::net::request::{Batcher, Driver, Intake, Report, Service, Verdict, encoded};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_POOL_SIZE: usize = 5;
/// An SQL name, quoted or not, with an optional schema.
const TABLE_PATTERN: &str = r#"^(?:(?:[\w$]+|"(?:[^"\x00]|"")+")\.)?(?:[\w$]+|"(?:[^"\x00]|"")+")$"#;

/// The configuration, with Vector's keys.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PostgresConfig {
    endpoint: String,
    table: String,
    pool_size: Option<NonZeroUsize>,
    #[serde(default)]
    batch: BatchConfig<RealtimeBySize>,
    #[serde(default)]
    request: RequestConfig,
}

/// Splits a connection URL into the part that the client reads and the TLS options, which have libpq's meanings.
fn split_tls(endpoint: &str) -> (String, TlsConfig) {
    let (base, query) = endpoint.split_once('?').unwrap_or((endpoint, ""));
    let (mut tls, mut mode, mut kept) = (TlsConfig::default(), "prefer", Vec::new());
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let path = |value: &str| Some(value.replace("%2F", "/").into());
        match pair.split_once('=') {
            Some(("sslmode", value)) => mode = value,
            Some(("sslrootcert", "system")) => mode = "verify-full",
            Some(("sslrootcert", value)) => tls.ca_file = path(value),
            Some(("sslcert", value)) => tls.crt_file = path(value),
            Some(("sslkey", value)) => tls.key_file = path(value),
            _ => kept.push(pair),
        }
    }
    let verifies = matches!(mode, "verify-ca" | "verify-full");
    tls.verify_certificate = Some(verifies || mode == "require" && tls.ca_file.is_some());
    tls.verify_hostname = Some(mode == "verify-full");
    let mode = format!("sslmode={}", if verifies { "require" } else { mode });
    kept.push(&mode);
    (format!("{base}?{}", kept.join("&")), tls)
}

impl PostgresConfig {
    fn make(&self, cx: &Context) -> Result<BuiltSink, BuildError> {
        let table = &self.table;
        if !Regex::new(TABLE_PATTERN).is_ok_and(|pattern| pattern.is_match(table)) {
            let message = format!(
                "invalid table name `{}`: expected name or schema.name, in quotes if needed",
                table.escape_debug()
            );
            return Err(BuildError::at("table", message));
        }
        let (url, tls) = split_tls(&self.endpoint);
        let invalid = |reason: String| BuildError::at("endpoint", format!("invalid PostgreSQL address: {reason}"));
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            return Err(invalid("expected postgres://user:password@host/database".to_owned()));
        }
        let mut config: tokio_postgres::Config = url.parse().map_err(|error| invalid(describe(&error)))?;
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT);
        }
        let tls = crate::tls::client(Some(&tls), &[]).map_err(|error| invalid(error.message))?;
        let pool = Arc::new(Pool {
            config,
            tls: MakeRustlsConnect::new(tls),
            idle: Mutex::default(),
            permits: Semaphore::new(self.pool_size.map_or(DEFAULT_POOL_SIZE, NonZeroUsize::get).min(1000)),
        });
        let service = PostgresService {
            pool: pool.clone(),
            insert: format!("INSERT INTO {table} SELECT * FROM jsonb_populate_recordset(NULL::{table}, $1::jsonb)"),
        };
        let probe = format!("SELECT $1, NULL::{table}");
        Ok(BuiltSink {
            sink: Box::new(RequestSink {
                driver: Driver::new(service, (&self.request).into(), self.batch.settings(), cx),
                intake: RowIntake(EncodingConfig::json().build(None, SinkType::Message, &cx.globals.log_schema)?),
            }),
            healthcheck: Box::pin(async move { pool.execute(&probe, "").await.map_err(|error| describe(&error)) }),
        })
    }
}

impl SinkConfig for PostgresConfig {
    fn input(&self) -> InputKinds {
        InputKinds::ALL
    }

    fn build(&self, cx: Context) -> BoxFuture<'_, Result<BuiltSink, BuildError>> {
        Box::pin(async move { self.make(&cx) })
    }
}

fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), std::error::Error::source(error)) {
        (Some(error), _) => format!("{} (SQLSTATE {})", error.message(), error.code().code()),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

struct Pool {
    config: tokio_postgres::Config,
    tls: MakeRustlsConnect,
    idle: Mutex<Vec<Client>>,
    permits: Semaphore,
}

impl Pool {
    /// Runs a statement with one text parameter. A connection is not used again after the call is cancelled.
    async fn execute(&self, statement: &str, parameter: &str) -> Result<(), tokio_postgres::Error> {
        let _permit = self.permits.acquire().await;
        let idle = std::iter::from_fn(|| self.idle.lock().pop()).find(|client| !client.is_closed());
        let client = match idle {
            Some(client) => client,
            None => {
                let (client, connection) = self.config.connect(self.tls.clone()).await?;
                tokio::spawn(connection);
                client
            }
        };
        // An unnamed statement also works through a connection pooler.
        let result = client.query_typed(statement, &[(&parameter, Type::TEXT)]).await;
        self.idle.lock().push(client);
        result.map(drop)
    }
}

struct RowIntake(Encoder);

impl Intake<PostgresService> for RowIntake {
    fn take(&mut self, batch: Batch, batcher: &mut Batcher<(), Bytes>, report: &Report) {
        for (_, row) in encoded::EncodedEvents::of(&mut self.0, &batch, report).iter() {
            let size = row.len();
            batcher.add(&(), row, size);
        }
    }
}

struct PostgresService {
    pool: Arc<Pool>,
    insert: String,
}

impl Service for PostgresService {
    type Key = ();
    type Entry = Bytes;
    /// The rows as a JSON array.
    type Request = String;

    fn prepare(&self, (): &(), rows: &[Bytes]) -> Result<String, String> {
        Ok(format!("[{}]", String::from_utf8_lossy(&rows.join(&b','))))
    }

    fn save(&self, (): &(), row: &Bytes) -> (Bytes, Option<Json>) {
        (row.clone(), None)
    }

    fn restore(&self, row: Bytes, _destination: Option<Json>) -> Option<((), Bytes)> {
        Some(((), row))
    }

    fn body_len(&self, rows: &String) -> usize {
        rows.len()
    }

    fn send<'a>(&'a self, rows: &'a String) -> BoxFuture<'a, Verdict> {
        Box::pin(async move {
            let Err(error) = self.pool.execute(&self.insert, rows).await else {
                return Verdict::Delivered;
            };
            // By class: invalid data, a violated constraint, a trigger's exception, an exceeded limit.
            match error.code().and_then(|code| code.code().get(..2)) {
                Some("22" | "23" | "P0") => Verdict::Invalid(describe(&error)),
                Some("54") => Verdict::TooLarge(describe(&error)),
                _ => Verdict::unreachable(describe(&error)),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sslmode_decides_what_is_verified() {
        for (query, kept, certificate, name) in [
            ("", "sslmode=prefer", false, false),
            (
                "?sslmode=require&application_name=a",
                "application_name=a&sslmode=require",
                false,
                false,
            ),
            ("?sslmode=require&sslrootcert=/ca", "sslmode=require", true, false),
            ("?sslmode=verify-ca", "sslmode=require", true, false),
            ("?sslmode=verify-full", "sslmode=require", true, true),
        ] {
            let (url, tls) = split_tls(&format!("postgres://db/logs{query}"));
            assert_eq!(url, format!("postgres://db/logs?{kept}"));
            assert_eq!(
                (tls.verify_certificate, tls.verify_hostname),
                (Some(certificate), Some(name)),
                "{query}"
            );
        }
    }

    #[test]
    fn a_table_is_a_name_and_nothing_else() {
        let pattern = Regex::new(TABLE_PATTERN).unwrap();
        assert!(
            ["logs", "app.logs_1", r#""My ""x"" logs""#]
                .iter()
                .all(|name| pattern.is_match(name))
        );
        assert!(
            !["", "a; drop table b", r#""a" "b""#, "a.b.c"]
                .iter()
                .any(|name| pattern.is_match(name))
        );
    }
}
