//! Rebuilds snapshots from entries.

use std::{cell::Cell, sync::Arc};

use qd_diagnosis::ProcessName;
use serde::{Deserialize, de::IntoDeserializer};

use super::{
    Entry, HistoryError,
    format::{self, Client, Row, Status, TextId},
};
use crate::{
    error::Reading,
    model::{ClientAddress, ConnectionUse, IdleCount, Origin, Progress, Session, Snapshot},
    statement::Statement,
    verdict::Verdict,
};

/// The length at which a text is cut. A statement has at most a quarter of it.
const MAX_TEXT_BYTES: usize = 8 << 10;
/// The limit on the texts of one snapshot, in which each session has its own copies. It is twice a server's largest reply.
const MAX_SNAPSHOT_BYTES: usize = 64 << 20;

/// The tables and the last values of the segment that is being read.
#[derive(Default)]
pub(super) struct Decoder {
    texts: Vec<Arc<str>>,
    clients: Vec<Client>,
    status: String,
    faults: String,
    connections: Option<(u64, u64)>,
    idle: Vec<(TextId, u32)>,
    /// The bytes of the segment's entries so far.
    read_bytes: usize,
    /// The bytes of the texts that were copied for the snapshot.
    copied_bytes: Cell<usize>,
}

/// Returns the statement that was stored as this text. It is not folded again.
pub(super) fn stored_statement(text: &str) -> Result<Statement, serde_json::Error> {
    Statement::deserialize(text.into_deserializer())
}

fn seconds(milliseconds: u64) -> f64 {
    milliseconds as f64 / 1000.0
}

impl Decoder {
    /// Applies the changes of the next entry, and returns its encoded rows.
    pub(super) fn advance<'a>(&mut self, entry: &'a Entry) -> Result<&'a [u8], HistoryError> {
        let (header, changes, rows) = format::split(&entry.bytes)?;
        if header.server.is_some() {
            *self = Self::default();
        }
        self.read_bytes += entry.bytes.len();
        if self.read_bytes > format::MAX_READ_BYTES || self.texts.len() + changes.texts.len() > format::MAX_TEXTS {
            return Err(HistoryError::TooLarge);
        }
        let texts = changes.texts.iter();
        self.texts
            .extend(texts.map(|text| Arc::from(&text[..text.floor_char_boundary(MAX_TEXT_BYTES)])));
        self.clients.extend(changes.clients);
        self.connections = changes.connections.unwrap_or(self.connections);
        if let Some(status) = changes.status {
            self.status = status;
        }
        if let Some(faults) = changes.faults {
            self.faults = faults;
        }
        if let Some(idle) = changes.idle {
            self.idle = idle;
        }
        Ok(rows)
    }

    pub(super) fn text(&self, id: TextId) -> Result<&Arc<str>, HistoryError> {
        self.texts.get(id as usize).ok_or(HistoryError::Inconsistent)
    }

    pub(super) fn client(&self, row: &Row) -> Result<&Client, HistoryError> {
        self.clients.get(row.client as usize).ok_or(HistoryError::Inconsistent)
    }

    /// Returns a text that the snapshot will copy, and counts it against the limit.
    fn text_to_copy(&self, id: TextId) -> Result<&str, HistoryError> {
        let text = self.text(id)?;
        self.copied_bytes
            .update(|bytes| bytes + size_of::<String>() + text.len());
        if self.copied_bytes.get() > MAX_SNAPSHOT_BYTES {
            return Err(HistoryError::TooLarge);
        }
        Ok(text)
    }

    fn string(&self, id: TextId) -> Result<String, HistoryError> {
        self.text_to_copy(id).map(str::to_owned)
    }

    fn optional_string(&self, id: Option<TextId>) -> Result<Option<String>, HistoryError> {
        id.map(|id| self.string(id)).transpose()
    }

    fn origin(&self, client: &Client) -> Result<Option<Origin>, HistoryError> {
        let Some(name) = self.optional_string(client.origin)? else {
            return Ok(None);
        };
        let program = self.optional_string(client.program)?;
        Ok(Some(Origin {
            name,
            service: self.optional_string(client.service)?,
            process: program.map(|program| ProcessName::new(program, client.pid)),
        }))
    }

    fn session(&self, row: Row) -> Result<Session, HistoryError> {
        let client = self.client(&row)?;
        let host = self.text_to_copy(client.host)?;
        let details = row.details.unwrap_or_default();
        let progress = details
            .progress
            .map(|(phase, fraction)| self.string(phase).map(|phase| Progress { phase, fraction }));
        Ok(Session {
            id: row.id,
            user: self.string(client.user)?,
            database: self.string(client.database)?,
            client: ClientAddress {
                address: row
                    .port
                    .map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")),
                label: self.string(client.label)?,
                ..ClientAddress::default()
            },
            origin: self.origin(client)?,
            is_active: row.is_active,
            is_aborted: details.is_aborted,
            is_monitor: details.is_monitor,
            statement: stored_statement(self.text_to_copy(row.statement)?)?,
            seconds: seconds(row.milliseconds),
            transaction_seconds: row.transaction_milliseconds.map(seconds),
            has_written: row.has_written,
            rows_modified: details.rows_modified,
            wait: self.string(row.wait)?,
            locked_object: self.optional_string(details.locked_object)?,
            blockers: row.blockers,
            progress: progress.transpose()?,
            ..Session::default()
        })
    }

    fn idle_counts(&self) -> Result<Vec<IdleCount>, HistoryError> {
        let mut counts = Vec::new();
        for &(client, count) in &self.idle {
            let client = self.string(client)?;
            counts.push(IdleCount { client, count });
        }
        counts.sort_by_key(|idle| std::cmp::Reverse(idle.count));
        Ok(counts)
    }

    /// Returns the snapshot of the next entry, without its statements.
    pub(super) fn snapshot(mut self, entry: &Entry) -> Result<Snapshot, HistoryError> {
        let rows = format::decode_rows(self.advance(entry)?)?;
        let sessions = rows.into_iter().map(|row| self.session(row));
        let sessions = Arc::new(sessions.collect::<Result<Vec<_>, _>>()?);
        let status: Status = serde_json::from_str(&self.status)?;
        let time = entry.time;
        Ok(Snapshot {
            time,
            server: status.server,
            verdict: Verdict {
                health: status.health,
                headline: status.headline,
                // A custom rule may have redacted an address, which is then invalid. The headline still has the fault.
                faults: serde_json::from_str(&self.faults).unwrap_or_default(),
                gaps: status.gaps,
                error: status.verdict_error,
            },
            connections: self.connections.map(|(used, limit)| ConnectionUse { used, limit }),
            idle: self.idle_counts()?,
            pools: match (status.pools, &status.sessions_error) {
                (Some(pools), _) => Reading::Read(time, pools),
                (None, Some(error)) => Reading::Failed(error.clone()),
                (None, None) => Reading::Pending,
            },
            sessions: match (entry.header.load, status.sessions_error) {
                (Some(_), _) => Reading::Read(time, sessions),
                (None, Some(error)) => Reading::Failed(error),
                (None, None) => Reading::Pending,
            },
            ..Snapshot::default()
        })
    }
}
