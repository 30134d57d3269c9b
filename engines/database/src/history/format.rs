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
    reader::MAX_SESSIONS,
    redact::ValueRedactor,
    verdict::{Fault, Health},
};

pub(super) const VERSION: u8 = 1;
/// The limit on a segment's entries, which bounds the search for a keyframe. A minute usually has 60.
pub(super) const MAX_SEGMENT_ENTRIES: u32 = 256;
/// The limit on a segment's bytes when it is read. The encoder ends one at an eighth of that.
pub(super) const MAX_READ_BYTES: usize = 16 << 20;
/// The limit on a segment's texts when it is read.
pub(super) const MAX_TEXTS: usize = 1 << 19;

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
        let is_next = previous.sequence.checked_add(1) == Some(self.sequence);
        self.segment == previous.segment && is_next && self.sequence < MAX_SEGMENT_ENTRIES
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
    pub(super) is_aborted: bool,
    pub(super) is_monitor: bool,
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

/// Fails if the list at the start of `bytes` is longer than `limit`. An item takes far more memory than its bytes.
fn check_length(bytes: &[u8], limit: usize) -> Result<(), HistoryError> {
    let (length, _): (u64, _) = postcard::take_from_bytes(bytes)?;
    (length <= limit as u64).then_some(()).ok_or(HistoryError::TooLarge)
}

/// Returns an entry's header, its changes and its encoded rows.
pub(super) fn split(entry: &[u8]) -> Result<(Header, Changes, &[u8]), HistoryError> {
    if entry.len() > MAX_READ_BYTES {
        return Err(HistoryError::TooLarge);
    }
    let (header, rest) = split_header(entry)?;
    // The changes start with their texts.
    check_length(rest, MAX_TEXTS)?;
    let (changes, rows) = postcard::take_from_bytes(rest)?;
    Ok((header, changes, rows))
}

pub(super) fn decode_rows(bytes: &[u8]) -> Result<Vec<Row>, HistoryError> {
    check_length(bytes, MAX_SESSIONS)?;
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
