//! Turns the chunks of many connections into flows, in bounded memory and without I/O.

use std::{collections::HashMap, time::Duration};

use qd_core::Timestamp;

use crate::{
    Chunk, ChunkKind, Incomplete, ObservedFlow, ObservedOperation, PendingRequest, Stats, connection::Connection,
    exchange::elapsed,
};

/// A connection is forgotten after this time without traffic, in case its end was not seen.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_HINTS: usize = 1024;

/// The bounds of a [`Reassembler`].
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// The number of bytes that are stored of each body.
    pub max_body: usize,
    /// The memory for all connections, in bytes. Beyond it, the least recently active ones are forgotten.
    pub max_memory: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            max_body: 64 * 1024,
            max_memory: 96 << 20,
        }
    }
}

/// The bytes that the source need not copy. It may ignore the hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SkipHint {
    /// The connection.
    pub connection: u64,
    /// For reads and writes, the offset up to which lengths are enough. With `u64::MAX`, only the close matters.
    pub offsets: [u64; 2],
}

#[derive(Debug, Default)]
pub(crate) struct Output {
    pub(crate) max_body: usize,
    pub(crate) stats: Stats,
    flows: Vec<ObservedFlow>,
    hints: Vec<SkipHint>,
}

impl Output {
    pub(crate) fn flow(&mut self, mut flow: ObservedFlow) {
        self.stats.flows += 1;
        flow.flow.id = self.stats.flows;
        if matches!(
            flow.observation.incomplete,
            Some(Incomplete::Gap | Incomplete::Unmatched)
        ) {
            self.stats.lost_responses += 1;
        }
        self.flows.push(flow);
    }

    pub(crate) fn hint(&mut self, hint: SkipHint) {
        if self.hints.len() < MAX_HINTS {
            self.hints.push(hint);
        }
    }
}

/// The state of all open connections.
#[derive(Debug)]
pub struct Reassembler {
    connections: HashMap<u64, Box<Connection>>,
    memory: usize,
    max_memory: usize,
    last_loss: Option<Timestamp>,
    has_paused: bool,
    out: Output,
}

impl Reassembler {
    /// Creates one without connections.
    #[must_use]
    pub fn new(config: Config) -> Self {
        Self {
            connections: HashMap::new(),
            memory: 0,
            max_memory: config.max_memory,
            last_loss: None,
            has_paused: false,
            out: Output {
                max_body: config.max_body,
                ..Output::default()
            },
        }
    }

    /// Processes a chunk. Those of one connection must come in the order in which their calls returned.
    pub fn push(&mut self, chunk: Chunk<'_>) {
        let (id, is_close) = (chunk.connection, chunk.kind == ChunkKind::Close);
        let connection = self.connections.entry(id).or_insert_with(|| {
            let connection = Box::new(Connection::new(&chunk, self.has_paused));
            self.memory += connection.memory();
            connection
        });
        self.memory -= connection.memory();
        connection.push(chunk, &mut self.out);
        self.memory += connection.memory();
        if is_close {
            self.remove(id, Incomplete::NoResponse);
        } else if self.memory > self.max_memory {
            self.evict();
        }
    }

    /// Applies the timeouts. Call it a few times a second, with a time up to which all chunks have been pushed.
    pub fn tick(&mut self, now: Timestamp) {
        self.memory = 0;
        self.connections.retain(|_, connection| {
            if elapsed(connection.time, now) >= IDLE_TIMEOUT {
                connection.finish(Incomplete::Unfinished, &mut self.out);
                return false;
            }
            connection.settle(now, &mut self.out);
            self.memory += connection.memory();
            true
        });
    }

    /// Records that the source lost chunks before `time`. An earlier request may only seem to be pending.
    pub fn note_loss(&mut self, time: Timestamp) {
        self.last_loss = Some(time);
    }

    /// Reports all pending requests as unfinished, and forgets all connections.
    pub fn finish(&mut self) {
        for id in self.ids_by_age() {
            self.remove(id, Incomplete::Unfinished);
        }
    }

    /// Ends all connections because the source paused at `time`. It must continue them under new IDs.
    pub fn interrupt(&mut self, time: Timestamp) {
        self.has_paused = true;
        for connection in self.connections.values_mut() {
            connection.interrupt(time, &mut self.out);
        }
        self.finish();
    }

    /// Removes the finished flows. They accumulate until this is called.
    pub fn take_flows(&mut self) -> Vec<ObservedFlow> {
        std::mem::take(&mut self.out.flows)
    }

    /// Removes the hints for the source.
    pub fn take_hints(&mut self) -> Vec<SkipHint> {
        std::mem::take(&mut self.out.hints)
    }

    /// Returns the approximate memory of all connections, in bytes.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Returns the totals, without the source's own losses. It visits every connection.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let pending = || self.connections.values().flat_map(|connection| connection.pending());
        let flows = pending().map(|exchange| &exchange.flow);
        let oldest = flows
            .filter(|flow| Some(flow.started) > self.last_loss)
            .min_by_key(|flow| flow.started);
        Stats {
            pending: pending().count() as u64,
            oldest_pending: oldest.map(|flow| PendingRequest {
                started: flow.started,
                method: flow.method.clone(),
                path: flow.path.split('?').next().unwrap_or_default().to_owned(),
            }),
            ..self.out.stats.clone()
        }
    }

    /// Returns the pending requests that started after the last loss.
    pub(crate) fn unanswered(&self) -> impl Iterator<Item = ObservedOperation> {
        let all = self.connections.values().flat_map(|connection| connection.unanswered());
        all.filter(|observed| Some(observed.operation.start) > self.last_loss)
    }

    fn remove(&mut self, id: u64, reason: Incomplete) {
        if let Some(mut connection) = self.connections.remove(&id) {
            self.memory -= connection.memory();
            connection.finish(reason, &mut self.out);
        }
    }

    fn ids_by_age(&self) -> Vec<u64> {
        let mut all = Vec::from_iter(self.connections.iter().map(|(id, connection)| (connection.time, *id)));
        all.sort_unstable();
        all.into_iter().map(|(_, id)| id).collect()
    }

    /// Frees a quarter of the memory at once, so that the sort is rare.
    fn evict(&mut self) {
        for id in self.ids_by_age() {
            if self.memory <= self.max_memory / 4 * 3 {
                break;
            }
            self.remove(id, Incomplete::Unfinished);
        }
    }
}
