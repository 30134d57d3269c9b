//! The buffer in front of a sink.
//!
//! A buffer is a chain of bounded stages, in memory or on disk. A full stage blocks the sender (`block`), drops and
//! counts the excess (`drop_newest`), or passes it to the next stage (`overflow`). The sink reads earlier stages first.
//! As in Vector, order is preserved within a stage but not between stages.
//!
//! Counters are Vector's: `buffer_received_events_total` and so on, by `buffer_id` and `stage`.

mod disk;
mod encode;
mod memory;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use parking_lot::RwLock;
use qd_pipeline_config::common::{BufferConfig, BufferStage, WhenFull};
use qd_pipeline_model::{
    Batch, BoxFuture, Counter, Delivery, Gauge, InternalLog, LogBatch, Rows, Telemetry, batch::value_size,
    telemetry::Intent,
};

use self::{
    disk::{DiskIn, DiskOut},
    memory::{MemoryIn, MemoryOut},
};

/// A failure to open a buffer.
#[derive(Debug, thiserror::Error)]
pub enum BufferError {
    /// The files could not be read or written.
    #[error("{what} {path}: {error}")]
    Io {
        /// The failed operation, such as "cannot create".
        what: &'static str,
        /// The file or directory.
        path: String,
        /// The cause.
        error: std::io::Error,
    },
    /// Another pipeline holds the lock.
    #[error("{path} is already in use by another pipeline; give each instance its own `data_dir`")]
    Locked {
        /// The lock file.
        path: String,
    },
    /// The format version is newer than this program supports.
    #[error("{path} has unsupported format version {version}; upgrade qd or move the file away")]
    Version {
        /// The file.
        path: String,
        /// Its version.
        version: u32,
    },
}

/// Estimates a batch's memory use in bytes. Large batches of values are sampled.
pub(crate) fn estimate(batch: &Batch) -> usize {
    const SAMPLE_SIZE: usize = 16;
    match batch {
        Batch::Logs(LogBatch {
            rows: Rows::Events(events),
            ..
        }) if events.len() > SAMPLE_SIZE => {
            let step = events.len() / SAMPLE_SIZE;
            let (mut sum, mut seen) = (0, 0);
            for event in events.iter().step_by(step) {
                sum += value_size(&event.value);
                seen += 1;
            }
            sum * events.len() / seen
        }
        other => other.size(),
    }
}

#[derive(Debug, Clone)]
pub(crate) struct StageStats {
    received_events: Counter,
    received_bytes: Counter,
    sent_events: Counter,
    sent_bytes: Counter,
    events: Gauge,
    bytes: Gauge,
    old_events: Gauge,
    old_bytes: Gauge,
    max_events: Gauge,
    max_bytes: Gauge,
    telemetry: Telemetry,
}

impl StageStats {
    fn new(telemetry: &Telemetry, id: &str, stage: usize) -> StageStats {
        let t = telemetry.with([("buffer_id", id.to_owned()), ("stage", stage.to_string())]);
        StageStats {
            received_events: t.counter("buffer_received_events_total"),
            received_bytes: t.counter("buffer_received_bytes_total"),
            sent_events: t.counter("buffer_sent_events_total"),
            sent_bytes: t.counter("buffer_sent_bytes_total"),
            events: t.gauge("buffer_size_events"),
            bytes: t.gauge("buffer_size_bytes"),
            old_events: t.gauge("buffer_events"),
            old_bytes: t.gauge("buffer_byte_size"),
            max_events: t.gauge("buffer_max_size_events"),
            max_bytes: t.gauge("buffer_max_size_bytes"),
            telemetry: t,
        }
    }

    fn filled(&self, events: u64, bytes: u64) {
        self.events.set(events as f64);
        self.old_events.set(events as f64);
        self.bytes.set(bytes as f64);
        self.old_bytes.set(bytes as f64);
    }

    fn received(&self, events: usize, bytes: usize, all_events: u64, all_bytes: u64) {
        self.received_events.add(events as u64);
        self.received_bytes.add(bytes as u64);
        self.filled(all_events, all_bytes);
    }

    fn sent(&self, events: usize, bytes: usize, all_events: u64, all_bytes: u64) {
        self.sent_events.add(events as u64);
        self.sent_bytes.add(bytes as u64);
        self.filled(all_events, all_bytes);
    }

    fn discarded(&self, events: u64, bytes: u64, intent: Intent) {
        let intentional = matches!(intent, Intent::Intended).to_string();
        let t = self.telemetry.with([("intentional", intentional)]);
        t.counter("buffer_discarded_events_total").add(events);
        t.counter("buffer_discarded_bytes_total").add(bytes);
    }
}

#[derive(Debug)]
enum StageIn {
    Memory(MemoryIn),
    Disk(DiskIn),
}

#[derive(Debug)]
enum StageOut {
    Memory(MemoryOut),
    Disk(DiskOut),
}

/// The occupancy of a buffer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Fill {
    pub(crate) events: u64,
    pub(crate) bytes: u64,
    /// The part of `events` that is on disk.
    pub(crate) on_disk: u64,
    /// Whether there is a disk stage, which retains unacknowledged events.
    pub(crate) has_disk: bool,
}

/// Reads a buffer's occupancy without keeping it open.
#[derive(Debug, Clone, Default)]
pub(crate) struct BufferProbe {
    stages: Vec<(Gauge, Gauge, bool)>,
    dropped: Arc<AtomicU64>,
}

impl BufferProbe {
    /// Returns the number of events dropped because the buffer was full.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub(crate) fn fill(&self) -> Fill {
        let mut fill = Fill::default();
        for (events, bytes, disk) in &self.stages {
            let n = events.get() as u64;
            fill.events += n;
            fill.bytes += bytes.get() as u64;
            if *disk {
                fill.on_disk += n;
                fill.has_disk = true;
            }
        }
        fill
    }
}

/// The sending half of a buffer. After it is dropped, the sink drains the buffer and ends.
#[derive(Debug)]
pub(crate) struct BufferIn {
    stages: Vec<(StageIn, StageStats)>,
    config: RwLock<BufferConfig>,
    dropped: Arc<AtomicU64>,
}

#[derive(Debug)]
pub(crate) struct BufferOut {
    stages: Vec<Option<StageOut>>,
}

/// The result of a non-blocking send.
enum Offer {
    /// The whole batch was accepted.
    Taken,
    /// This remainder did not fit.
    Left(Batch),
    /// The receiver is gone.
    Gone(Batch),
}

/// Returns whether a disk buffer with this ID was ever opened in `data_dir`.
pub(crate) fn exists(data_dir: &Path, id: &str) -> bool {
    disk::folder(data_dir, id).exists()
}

pub(crate) fn open(
    data_dir: &Path,
    id: &str,
    config: &BufferConfig,
    telemetry: &Telemetry,
    log: &InternalLog,
) -> Result<(Arc<BufferIn>, BufferOut), BufferError> {
    let (mut ins, mut outs) = (Vec::new(), Vec::new());
    for (i, stage) in config.stages().iter().enumerate() {
        let stats = StageStats::new(telemetry, id, i);
        match stage {
            BufferStage::Memory { bound, .. } => {
                let (sender, receiver) = memory::channel(*bound, stats.clone());
                ins.push((StageIn::Memory(sender), stats));
                outs.push(Some(StageOut::Memory(receiver)));
            }
            BufferStage::Disk { max_size, .. } => {
                let dir = disk::folder(data_dir, id);
                let (sender, receiver) = disk::open(&dir, max_size.get(), None, stats.clone(), log.clone())?;
                ins.push((StageIn::Disk(sender), stats));
                outs.push(Some(StageOut::Disk(receiver)));
            }
        }
    }
    let buffer = BufferIn {
        stages: ins,
        config: RwLock::new(config.clone()),
        dropped: Arc::default(),
    };
    Ok((Arc::new(buffer), BufferOut { stages: outs }))
}

impl BufferIn {
    /// Sends a batch. Blocks, drops or overflows according to each stage's `when_full`.
    pub(crate) async fn send(&self, mut batch: Batch) {
        for (i, (stage, stats)) in self.stages.iter().enumerate() {
            let when_full = self.config.read().stages().get(i).map(BufferStage::when_full);
            let offered = match (when_full.unwrap_or_default(), stage) {
                (WhenFull::Block, StageIn::Memory(m)) => return m.send(batch).await,
                (_, StageIn::Memory(m)) => m.offer(batch),
                (WhenFull::Block, StageIn::Disk(d)) => return d.send(batch).await,
                (_, StageIn::Disk(d)) => d.offer(batch).await,
            };
            match offered {
                Offer::Taken => return,
                Offer::Gone(b) => {
                    b.finalizers().report(Delivery::Errored);
                    return;
                }
                Offer::Left(rest) if when_full == Some(WhenFull::DropNewest) => {
                    let events = rest.len() as u64;
                    stats.discarded(events, estimate(&rest) as u64, Intent::Intended);
                    self.dropped.fetch_add(events, Ordering::Relaxed);
                    return;
                }
                Offer::Left(rest) => batch = rest,
            }
        }
    }

    pub(crate) fn probe(&self) -> BufferProbe {
        let stage = |(stage, stats): &(StageIn, StageStats)| {
            let disk = matches!(stage, StageIn::Disk(_));
            (stats.events.clone(), stats.bytes.clone(), disk)
        };
        BufferProbe {
            stages: self.stages.iter().map(stage).collect(),
            dropped: self.dropped.clone(),
        }
    }

    /// Returns whether [`BufferIn::adapt`] can apply `config`, which requires the same kinds of stages.
    pub(crate) fn fits(&self, config: &BufferConfig) -> bool {
        let kinds = |c: &BufferConfig| -> Vec<bool> {
            c.stages()
                .iter()
                .map(|s| matches!(s, BufferStage::Disk { .. }))
                .collect()
        };
        kinds(&self.config.read()) == kinds(config)
    }

    /// Applies new limits and `when_full` settings.
    pub(crate) fn adapt(&self, config: &BufferConfig) {
        let mut own = self.config.write();
        if *own == *config {
            return;
        }
        for ((stage, _), new) in self.stages.iter().zip(config.stages()) {
            match (stage, new) {
                (StageIn::Memory(m), BufferStage::Memory { bound, .. }) => m.set_bound(*bound),
                (StageIn::Disk(d), BufferStage::Disk { max_size, .. }) => d.set_max_size(max_size.get()),
                (StageIn::Memory(_), BufferStage::Disk { .. }) | (StageIn::Disk(_), BufferStage::Memory { .. }) => {}
            }
        }
        *own = config.clone();
    }
}

impl BufferOut {
    /// Sets the current reader's abort flag. Once it is true, batches in flight stay on disk.
    pub(crate) fn set_abort_flag(&mut self, aborted: &Arc<AtomicBool>) {
        for stage in self.stages.iter_mut().flatten() {
            if let StageOut::Disk(d) = stage {
                d.set_abort_flag(aborted.clone());
            }
        }
    }

    /// Receives the next batch, or `None` once the buffer is empty and all senders are gone. Cancel-safe.
    pub(crate) async fn recv(&mut self) -> Option<Batch> {
        loop {
            let ready = {
                let mut reads: Vec<BoxFuture<'_, (usize, Option<Batch>)>> = Vec::with_capacity(self.stages.len());
                if let [Some(StageOut::Memory(m))] = &mut *self.stages {
                    return m.recv().await;
                }
                for (i, stage) in self.stages.iter_mut().enumerate() {
                    match stage {
                        Some(StageOut::Memory(m)) => reads.push(Box::pin(async move { (i, m.recv().await) })),
                        Some(StageOut::Disk(d)) => reads.push(Box::pin(async move { (i, d.recv().await) })),
                        None => {}
                    }
                }
                if reads.is_empty() {
                    return None;
                }
                // Polls in order, so the first stage goes before the later ones.
                futures::future::select_all(reads).await.0
            };
            match ready {
                (_, Some(batch)) => return Some(batch),
                (i, None) => {
                    if let Some(stage) = self.stages.get_mut(i) {
                        *stage = None;
                    }
                }
            }
        }
    }
}
