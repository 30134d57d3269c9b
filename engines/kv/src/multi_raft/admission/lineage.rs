//! The history of a store, and the point in it that another node has seen.

use qd_kv_model::{CodecError, Reader, Writer};

/// The number of runs that an active store remembers.
const MAX_RUNS: usize = 64;

/// A point in a store's history. Every batch of messages carries its sender's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreMark {
    pub(super) store: u64,
    pub(super) run: u64,
    /// The log's sequence number that is on disk.
    pub(super) durable: u64,
    /// A sequence number that the log reaches unless the node crashes. A leader counts its own write towards a commit
    /// without sending another message, so a copy of its directory must have this too.
    pub(super) begun: u64,
}

impl StoreMark {
    /// Encodes the mark.
    pub fn write(&self, w: &mut Writer) {
        w.num(self.store).num(self.run).num(self.durable).num(self.begun);
    }

    /// Decodes a mark.
    pub fn read(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            store: r.num()?,
            run: r.num()?,
            durable: r.num()?,
            begun: r.num()?,
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    id: u64,
    /// The log's sequence number at the start, which is also where the previous run ended.
    start: u64,
}

/// A store's ID and its latest runs. Each start has a random ID, so two copies differ from their next start on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineage {
    /// Allocated like peer IDs, so every peer with a lower ID belongs to an earlier store. 0 for founders, and for
    /// stores that joined without an ID.
    pub(super) store: u64,
    runs: Vec<Run>,
    has_older_runs: bool,
}

impl Lineage {
    /// Appends a run that starts at the log's sequence number `start`. It must be on disk before the node sends anything.
    pub fn start_run(&mut self, id: u64, start: u64) {
        self.runs.push(Run { id, start });
    }

    pub(super) fn forget_old_runs(&mut self) {
        self.has_older_runs |= self.runs.drain(..self.runs.len().saturating_sub(MAX_RUNS)).count() > 0;
    }

    /// Returns the mark at the start of the current run.
    pub(super) fn start_mark(&self) -> StoreMark {
        let Run { id, start } = self.runs.last().copied().unwrap_or(Run { id: 0, start: 0 });
        StoreMark {
            store: self.store,
            run: id,
            durable: start,
            begun: start,
        }
    }

    /// Returns whether this store has the writes of `run` up to `sequence`.
    pub(super) fn contains(&self, run: u64, sequence: u64) -> bool {
        match self.runs.iter().position(|known| known.id == run) {
            Some(index) => self.runs.get(index + 1).is_none_or(|next| sequence <= next.start),
            None => self.has_older_runs && self.runs.first().is_some_and(|oldest| sequence <= oldest.start),
        }
    }

    /// Encodes the lineage.
    pub fn write(&self, w: &mut Writer) {
        w.num(self.store).byte(self.has_older_runs.into());
        w.num(self.runs.len() as u64);
        for run in &self.runs {
            w.num(run.id).num(run.start);
        }
    }

    /// Decodes a lineage.
    pub fn read(r: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut lineage = Self {
            store: r.num()?,
            has_older_runs: r.byte()? != 0,
            runs: Vec::new(),
        };
        for _ in 0..r.count()? {
            lineage.start_run(r.num()?, r.num()?);
        }
        Ok(lineage)
    }
}
