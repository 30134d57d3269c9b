//! The format of an entry: a version byte, and then a [`Header`], the [`Changes`] and the [`Row`]s in postcard.
//!
//! A *segment* is a keyframe with the entries after it. Its texts and clients are stored once, and referred to by their
//! index. Any change to these types needs a new [`VERSION`], except within the parts that are JSON.

use qd_redact::Redactor;
use serde::{Deserialize, Serialize};

use super::HistoryError;
use crate::{
    DatabaseError,
    model::{Pool, ServerInfo},
    redact::ValueRedactor,
    verdict::{Fault, Health},
};

pub(super) const VERSION: u8 = 1;

/// The index of a text in its segment.
pub(super) type TextId = u32;

/// The names of a server in a recording.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerName {
    /// The name that tells it apart from the session's other servers.
    pub key: String,
    /// The name that is shown.
    pub shown: String,
}

impl ServerName {
    /// Returns the names as a recording has them.
    pub fn redacted(&self, rules: &Redactor) -> Self {
        Self {
            key: rules.text(&self.key).into_owned(),
            shown: rules.text(&self.shown).into_owned(),
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Header {
    /// A random number, since the entries of several servers are interleaved in a recording.
    pub(super) segment: u32,
    /// The position in the segment, which reveals a lost entry.
    pub(super) sequence: u32,
    /// Only a keyframe has it.
    pub(super) server: Option<Box<ServerName>>,
    /// The active sessions by `WaitKind`, unless they could not be read.
    pub(super) load: Option<[u32; 4]>,
}

impl Header {
    pub(super) fn follows(&self, previous: &Self) -> bool {
        self.segment == previous.segment && previous.sequence.checked_add(1) == Some(self.sequence)
    }
}

/// The additions to a segment's tables, and the values that differ from those of the entry before.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Changes {
    pub(super) texts: Vec<String>,
    pub(super) clients: Vec<Client>,
    /// A [`Status`] in JSON.
    pub(super) status: Option<String>,
    /// The verdict's faults in JSON.
    pub(super) faults: Option<String>,
    /// The used connection slots and their limit.
    pub(super) connections: Option<Option<(u64, u64)>>,
    /// The number of idle sessions of each client.
    pub(super) idle: Option<Vec<(TextId, u32)>>,
}

/// The parts of a snapshot that rarely change.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    pub(super) server: Option<ServerInfo>,
    pub(super) health: Health,
    pub(super) headline: String,
    pub(super) gaps: Vec<String>,
    pub(super) verdict_error: Option<DatabaseError>,
    pub(super) sessions_error: Option<DatabaseError>,
    pub(super) pools: Option<Vec<Pool>>,
}

/// The login and origin that the sessions of one process usually share.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Client {
    pub(super) user: TextId,
    pub(super) database: TextId,
    pub(super) label: TextId,
    /// The address without its port.
    pub(super) host: TextId,
    pub(super) origin: Option<TextId>,
    pub(super) service: Option<TextId>,
    pub(super) program: Option<TextId>,
    pub(super) pid: Option<u32>,
}

/// A session that is active, in a transaction or ahead of another.
#[derive(Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) id: u64,
    pub(super) client: u32,
    pub(super) port: Option<u16>,
    pub(super) is_active: bool,
    pub(super) statement: TextId,
    pub(super) wait: TextId,
    pub(super) milliseconds: u64,
    pub(super) transaction_milliseconds: Option<u64>,
    pub(super) has_written: Option<bool>,
    pub(super) blockers: Vec<u64>,
    pub(super) details: Option<RowDetails>,
}

/// The values that most sessions lack.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RowDetails {
    pub(super) locked_object: Option<TextId>,
    pub(super) rows_modified: Option<u64>,
    /// The phase, and the part of it that is done.
    pub(super) progress: Option<(TextId, Option<f64>)>,
}

/// Returns the start of an entry, which its rows follow.
pub(super) fn encode_start(header: &Header, changes: &Changes) -> Result<Vec<u8>, HistoryError> {
    let mut bytes = vec![VERSION];
    bytes.extend(postcard::to_vec(&(header, changes))?);
    Ok(bytes)
}

/// Returns an entry's header, and the bytes after it.
pub(super) fn split_header(entry: &[u8]) -> Result<(Header, &[u8]), HistoryError> {
    match entry.split_first() {
        Some((&VERSION, rest)) => Ok(postcard::take_from_bytes(rest)?),
        Some((&version, _)) => Err(HistoryError::Version(version)),
        None => Err(HistoryError::Inconsistent),
    }
}

/// Returns an entry's header, its changes and its encoded rows.
pub(super) fn split(entry: &[u8]) -> Result<(Header, Changes, &[u8]), HistoryError> {
    let (header, rest) = split_header(entry)?;
    let (changes, rows) = postcard::take_from_bytes(rest)?;
    Ok((header, changes, rows))
}

pub(super) fn decode_rows(bytes: &[u8]) -> Result<Vec<Row>, HistoryError> {
    Ok(postcard::from_bytes(bytes)?)
}

/// Redacts everything in an entry that is text. Rows have only numbers.
pub(super) fn redact(header: &mut Header, changes: &mut Changes, rules: &Redactor) -> Result<(), HistoryError> {
    if let Some(server) = &mut header.server {
        **server = server.redacted(rules);
    }
    for text in &mut changes.texts {
        *text = rules.text(text).into_owned();
    }
    let mut values = ValueRedactor::new(rules.clone());
    if let Some(status) = &mut changes.status {
        *status = values.redact::<Status>(serde_json::from_str(status)?).to_string();
    }
    if let Some(faults) = &mut changes.faults {
        *faults = values.redact::<Vec<Fault>>(serde_json::from_str(faults)?).to_string();
    }
    Ok(())
}

/// Applies redaction rules to a recorded entry, for an export.
pub fn redact_entry(entry: &[u8], rules: &Redactor) -> Result<Vec<u8>, HistoryError> {
    let (mut header, mut changes, rows) = split(entry)?;
    redact(&mut header, &mut changes, rules)?;
    let mut bytes = encode_start(&header, &changes)?;
    bytes.extend(postcard::to_vec(&decode_rows(rows)?)?);
    Ok(bytes)
}
