//! Encodes snapshots as entries.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use qd_core::Timestamp;
use qd_diagnosis::Rule;
use qd_redact::Redactor;

use super::{
    Entry, HistoryError, SEGMENT_PERIOD,
    format::{self, Changes, Client, Header, Row, RowDetails, ServerName, Status, TextId},
};
use crate::{
    error::Reading,
    model::{Session, Snapshot},
    verdict::Fault,
};

/// A segment ends early at this size, which bounds its tables if every statement is unique.
const MAX_SEGMENT_BYTES: usize = 2 << 20;
/// Each session in a queue for a row is blocked by all those before it, so the full lists grow quadratically.
const MAX_BLOCKERS: usize = 8;
/// The sentences of a fault have durations, and would otherwise be stored with every sample.
const FAULT_INTERVAL: Duration = Duration::from_secs(10);

/// The writer of one server's entries.
pub struct Encoder {
    server: ServerName,
    segment: Option<OpenSegment>,
}

/// The tables and the last values of the segment that is being written.
#[derive(Default)]
struct OpenSegment {
    id: u32,
    start: Timestamp,
    last_time: Timestamp,
    entries: u32,
    bytes: usize,
    rules: Redactor,
    texts: HashMap<Box<str>, TextId>,
    clients: HashMap<Client, u32>,
    status: Option<Status>,
    fault_keys: Vec<(Rule, Option<u64>)>,
    faults_stored_at: Timestamp,
    connections: Option<(u64, u64)>,
    idle: Vec<(TextId, u32)>,
    /// Those of the entry that is being written.
    changes: Changes,
}

impl Encoder {
    /// Creates an encoder, whose first entry is a keyframe.
    pub fn new(server: ServerName) -> Self {
        Self { server, segment: None }
    }

    /// Makes the next entry a keyframe, for a reader that lacks the earlier ones.
    pub fn end_segment(&mut self) {
        self.segment = None;
    }

    /// Redacts and encodes the next snapshot.
    pub fn encode(&mut self, snapshot: &Snapshot, rules: &Redactor) -> Result<Entry, HistoryError> {
        let time = snapshot.time;
        let continued = self.segment.take().filter(|segment| segment.can_continue(time, rules));
        let mut segment = continued.unwrap_or_else(|| OpenSegment {
            id: RandomState::new().hash_one(time) as u32,
            start: time,
            rules: rules.clone(),
            ..OpenSegment::default()
        });
        let sessions = match &snapshot.sessions {
            Reading::Read(_, sessions) => Some(sessions.as_slice()),
            Reading::Pending | Reading::Failed(_) => None,
        };
        let mut header = Header {
            segment: segment.id,
            sequence: segment.entries,
            server: (segment.entries == 0).then(|| Box::new(self.server.clone())),
            load: sessions.map(count_active),
        };
        let rows = segment.add_sessions(sessions.unwrap_or_default());
        segment.add_status(snapshot)?;
        segment.add_faults(&snapshot.verdict.faults, time)?;

        let mut changes = std::mem::take(&mut segment.changes);
        format::redact(&mut header, &mut changes, rules)?;
        let mut bytes = format::encode_start(&header, &changes)?;
        bytes.extend(postcard::to_vec(&rows)?);
        segment.entries += 1;
        segment.bytes += bytes.len();
        segment.last_time = time;
        self.segment = Some(segment);
        Ok(Entry {
            time,
            bytes: bytes.into(),
            header,
        })
    }
}

fn count_active(sessions: &[Session]) -> [u32; 4] {
    let mut counts = [0; 4];
    for kind in sessions.iter().filter_map(Session::wait_kind) {
        counts[kind as usize] += 1;
    }
    counts
}

fn milliseconds(seconds: f64) -> u64 {
    (seconds * 1000.0).round() as u64
}

/// Returns a session's first blockers. Those that do not wait themselves are preferred, since they are the cause.
fn main_blockers(session: &Session, waiting: &HashSet<u64>) -> Vec<u64> {
    if session.blockers.len() <= MAX_BLOCKERS {
        return session.blockers.clone();
    }
    let (queued, holders): (Vec<u64>, Vec<u64>) = session.blockers.iter().partition(|id| waiting.contains(*id));
    holders.into_iter().chain(queued).take(MAX_BLOCKERS).collect()
}

/// Splits `HOST:PORT`. Any other address is returned whole.
fn split_port(address: &str) -> (&str, Option<u16>) {
    let parts = address.rsplit_once(':');
    let parsed = parts.and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
    parsed.unwrap_or((address, None))
}

impl OpenSegment {
    fn can_continue(&self, time: Timestamp, rules: &Redactor) -> bool {
        let is_in_period = (self.last_time..self.start.after(SEGMENT_PERIOD)).contains(&time);
        let has_capacity = self.bytes < MAX_SEGMENT_BYTES && self.entries < format::MAX_SEGMENT_ENTRIES;
        is_in_period && has_capacity && self.rules == *rules
    }

    fn text(&mut self, text: &str) -> TextId {
        if let Some(id) = self.texts.get(text) {
            return *id;
        }
        let id = self.texts.len() as TextId;
        self.texts.insert(text.into(), id);
        self.changes.texts.push(text.to_owned());
        id
    }

    fn client(&mut self, session: &Session, host: &str) -> u32 {
        let origin = session.origin.as_ref();
        let service = origin.and_then(|origin| origin.service.as_deref());
        let process = origin.and_then(|origin| origin.process.as_ref());
        let client = Client {
            user: self.text(&session.user),
            database: self.text(&session.database),
            label: self.text(&session.client.label),
            host: self.text(host),
            origin: origin.map(|origin| self.text(&origin.name)),
            service: service.map(|service| self.text(service)),
            program: process.map(|process| self.text(&process.name)),
            pid: process.and_then(|process| process.pid),
        };
        let next = self.clients.len() as u32;
        *self.clients.entry(client).or_insert_with(|| {
            self.changes.clients.push(client);
            next
        })
    }

    fn row(&mut self, session: &Session, waiting: &HashSet<u64>) -> Row {
        let (host, port) = split_port(&session.client.address);
        let progress = session.progress.as_ref();
        let details = RowDetails {
            is_aborted: session.is_aborted,
            is_monitor: session.is_monitor,
            locked_object: session.locked_object.as_deref().map(|object| self.text(object)),
            rows_modified: session.rows_modified,
            progress: progress.map(|progress| (self.text(&progress.phase), progress.fraction)),
        };
        Row {
            id: session.id,
            client: self.client(session, host),
            port,
            is_active: session.is_active,
            statement: self.text(session.statement.as_str()),
            wait: self.text(&session.wait),
            milliseconds: milliseconds(session.seconds),
            transaction_milliseconds: session.transaction_seconds.map(milliseconds),
            has_written: session.has_written,
            blockers: main_blockers(session, waiting),
            details: (details != RowDetails::default()).then_some(details),
        }
    }

    /// Counts the idle sessions, and returns the rows of the others.
    fn add_sessions(&mut self, sessions: &[Session]) -> Vec<Row> {
        let blocked = sessions.iter().filter(|session| !session.blockers.is_empty());
        let waiting = HashSet::from_iter(blocked.clone().map(|session| session.id));
        // An idle session can hold an advisory lock or MySQL's `LOCK TABLES`.
        let blockers = HashSet::<_>::from_iter(blocked.flat_map(|session| &session.blockers));
        let mut rows = Vec::new();
        let mut idle = BTreeMap::<TextId, u32>::new();
        for session in sessions {
            let is_working = session.wait_kind().is_some() || session.is_idle_in_transaction();
            if is_working || blockers.contains(&session.id) {
                rows.push(self.row(session, &waiting));
            } else {
                let client = self.text(session.client_name());
                *idle.entry(client).or_default() += 1;
            }
        }
        let idle = Vec::from_iter(idle);
        if idle != self.idle {
            self.changes.idle = Some(idle.clone());
            self.idle = idle;
        }
        rows
    }

    fn add_status(&mut self, snapshot: &Snapshot) -> Result<(), HistoryError> {
        let connections = snapshot.connections.map(|slots| (slots.used, slots.limit));
        if connections != self.connections {
            self.changes.connections = Some(connections);
            self.connections = connections;
        }
        let status = Status {
            server: snapshot.server.clone(),
            health: snapshot.verdict.health,
            headline: snapshot.verdict.headline.clone(),
            gaps: snapshot.verdict.gaps.clone(),
            verdict_error: snapshot.verdict.error.clone(),
            sessions_error: match &snapshot.sessions {
                Reading::Failed(error) => Some(error.clone()),
                Reading::Pending | Reading::Read(..) => None,
            },
            pools: match &snapshot.pools {
                Reading::Read(_, pools) => Some(pools.clone()),
                Reading::Pending | Reading::Failed(_) => None,
            },
        };
        if self.status.as_ref() != Some(&status) {
            self.changes.status = Some(serde_json::to_string(&status)?);
            self.status = Some(status);
        }
        Ok(())
    }

    fn add_faults(&mut self, faults: &[Fault], time: Timestamp) -> Result<(), HistoryError> {
        let keys = Vec::from_iter(faults.iter().map(|fault| (fault.condition.rule.clone(), fault.session)));
        let is_outdated = !faults.is_empty() && time.since(self.faults_stored_at) >= FAULT_INTERVAL;
        if keys != self.fault_keys || is_outdated {
            self.changes.faults = Some(serde_json::to_string(faults)?);
            self.fault_keys = keys;
            self.faults_stored_at = time;
        }
        Ok(())
    }
}
