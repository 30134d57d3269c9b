//! The runtime topology, which passes a batch through all transforms to the buffers in one call.
//!
//! A [`Graph`] is read-locked while transforms process a batch, which never waits. Output for sinks is collected and
//! sent to the buffers after the lock is released. A reload holds the write lock, so it always falls between batches.
//! Each transform runs one batch at a time. Order is preserved per source, but not across sources and transform timers.

use std::{
    collections::HashMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_pipeline_model::{Batch, InputKinds, Telemetry, Transform, TransformOut, telemetry::Intent};
use smallvec::SmallVec;

use crate::{
    buffer::{BufferIn, estimate},
    meter::{InputMeter, PortMeter, Utilization},
};

/// Batches not yet sent to their buffers.
pub(crate) type PendingBatches = SmallVec<(Arc<BufferIn>, Batch), 4>;

/// The result of passing a batch through the graph.
#[derive(Default)]
pub(crate) struct Traversal {
    pub(crate) pending: PendingBatches,
    /// The transform that panicked, with its message.
    pub(crate) panicked: Option<(Arc<str>, String)>,
}

pub(crate) struct TransformNode {
    pub(crate) id: Arc<str>,
    /// `None` when it has finished.
    cell: Mutex<Option<Box<dyn Transform>>>,
    pub(crate) takes: InputKinds,
    pub(crate) tick_every: Option<Duration>,
    pub(crate) received: InputMeter,
    pub(crate) busy: Utilization,
    pub(crate) ports: Vec<Arc<PortMeter>>,
    pub(crate) telemetry: Telemetry,
}

impl TransformNode {
    pub(crate) fn new(
        id: Arc<str>,
        transform: Box<dyn Transform>,
        takes: InputKinds,
        ports: Vec<Arc<PortMeter>>,
        telemetry: Telemetry,
    ) -> TransformNode {
        TransformNode {
            id,
            tick_every: transform.tick_every(),
            cell: Mutex::new(Some(transform)),
            takes,
            received: InputMeter::new(&telemetry),
            busy: Utilization::new(&telemetry),
            ports,
            telemetry,
        }
    }

    pub(crate) fn has_finished(&self) -> bool {
        self.cell.lock().is_none()
    }

    /// Calls the transform. On a panic, drops the transform and returns the message.
    fn run(&self, work: impl FnOnce(&mut dyn Transform, &mut TransformOut)) -> Result<TransformOut, String> {
        let mut out = TransformOut::default();
        let mut cell = self.cell.lock();
        let Some(transform) = &mut *cell else {
            return Ok(out);
        };
        let begun = Instant::now();
        let result = catch_unwind(AssertUnwindSafe(|| work(&mut **transform, &mut out)));
        self.busy.add(begun.elapsed());
        match result {
            Ok(()) => Ok(out),
            Err(payload) => {
                *cell = None;
                Err(panic_text(&*payload))
            }
        }
    }
}

pub(crate) fn panic_text(payload: &(dyn std::any::Any + Send)) -> String {
    match (payload.downcast_ref::<&str>(), payload.downcast_ref::<String>()) {
        (Some(text), _) => (*text).to_owned(),
        (None, Some(text)) => text.clone(),
        (None, None) => "a panic without a message".to_owned(),
    }
}

/// A consumer of an output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Edge {
    /// An index into the transforms.
    Transform(usize),
    /// An index into the sinks.
    Sink(usize),
}

pub(crate) struct Port {
    pub(crate) meter: Arc<PortMeter>,
    pub(crate) edges: SmallVec<Edge, 2>,
}

pub(crate) struct SourceEntry {
    pub(crate) ports: Vec<Port>,
    pub(crate) live: bool,
    /// If false, batches lose their tokens here, so that their source does not wait for them.
    pub(crate) is_acknowledged: bool,
}

pub(crate) struct TransformEntry {
    pub(crate) node: Arc<TransformNode>,
    pub(crate) ports: Vec<Port>,
    /// As [`SourceEntry::is_acknowledged`].
    pub(crate) is_acknowledged: bool,
}

pub(crate) struct SinkEntry {
    pub(crate) id: Arc<str>,
    pub(crate) takes: InputKinds,
    pub(crate) telemetry: Telemetry,
    /// `None` once no live input remains, which ends the sink's input.
    pub(crate) entry: Option<Arc<BufferIn>>,
    /// As [`SourceEntry::is_acknowledged`].
    pub(crate) is_acknowledged: bool,
}

#[derive(Default)]
pub(crate) struct Graph {
    /// Keyed by the source's run ID.
    pub(crate) sources: HashMap<u64, SourceEntry>,
    /// In topological order.
    pub(crate) transforms: Vec<TransformEntry>,
    pub(crate) sinks: Vec<SinkEntry>,
}

type Work = SmallVec<(Edge, Batch), 8>;

impl Graph {
    /// Returns the input of a sink's buffer.
    pub(crate) fn sink_buffer(&self, id: &str) -> Option<Arc<BufferIn>> {
        self.sinks.iter().find(|sink| *sink.id == *id)?.entry.clone()
    }

    /// Takes a batch from a source through all transforms.
    pub(crate) fn enter(&self, run: u64, port: usize, batch: Batch) -> Traversal {
        let mut traversal = Traversal::default();
        if let Some(source) = self.sources.get(&run)
            && let Some(port) = source.ports.get(port)
        {
            let batch = with_tokens_if(source.is_acknowledged, batch);
            let mut work = Work::new();
            port.meter.count(&batch, estimate(&batch));
            spread(port, batch, &mut work);
            self.work_off(work, &mut traversal);
        }
        traversal
    }

    pub(crate) fn tick(&self, node: &Arc<TransformNode>) -> Traversal {
        let mut traversal = Traversal::default();
        if let Some(at) = self.transforms.iter().position(|t| Arc::ptr_eq(&t.node, node)) {
            self.drive(at, &mut traversal, |t, out| t.tick(Instant::now(), out));
        }
        traversal
    }

    /// Flushes a transform and drops it.
    pub(crate) fn finish(&self, at: usize, traversal: &mut Traversal) {
        self.drive(at, traversal, |t, out| t.finish(out));
        if let Some(entry) = self.transforms.get(at) {
            *entry.node.cell.lock() = None;
        }
    }

    fn drive(&self, at: usize, traversal: &mut Traversal, work: impl FnOnce(&mut dyn Transform, &mut TransformOut)) {
        let Some(entry) = self.transforms.get(at) else { return };
        let mut todo = Work::new();
        self.take(entry, entry.node.run(work), &mut todo, traversal);
        self.work_off(todo, traversal);
    }

    fn take(
        &self,
        entry: &TransformEntry,
        result: Result<TransformOut, String>,
        work: &mut Work,
        traversal: &mut Traversal,
    ) {
        match result {
            Ok(out) => {
                for (port, batch) in &out.0 {
                    if let Some(port) = entry.ports.get(*port) {
                        port.meter.count(batch, estimate(batch));
                    }
                }
                // The work list is a stack, so push in reverse order.
                for (port, batch) in out.0.into_iter().rev() {
                    if let Some(port) = entry.ports.get(port) {
                        spread(port, batch, work);
                    }
                }
            }
            Err(message) => traversal.panicked = Some((entry.node.id.clone(), message)),
        }
    }

    fn work_off(&self, mut work: Work, traversal: &mut Traversal) {
        while let Some((edge, batch)) = work.pop() {
            match edge {
                Edge::Transform(at) => {
                    let Some(entry) = self.transforms.get(at) else { continue };
                    let node = &entry.node;
                    if !node.takes.takes(batch.kind()) {
                        node.telemetry.discarded(batch.len() as u64, Intent::Intended);
                        continue;
                    }
                    node.received.count(batch.len(), estimate(&batch));
                    let batch = with_tokens_if(entry.is_acknowledged, batch);
                    let result = node.run(|t, out| t.transform(batch, out));
                    self.take(entry, result, &mut work, traversal);
                }
                Edge::Sink(at) => {
                    let Some(sink) = self.sinks.get(at) else { continue };
                    if !sink.takes.takes(batch.kind()) {
                        sink.telemetry.discarded(batch.len() as u64, Intent::Intended);
                    } else if let Some(entry) = &sink.entry {
                        let batch = with_tokens_if(sink.is_acknowledged, batch);
                        traversal.pending.push((entry.clone(), batch));
                    }
                }
            }
        }
    }

    /// Finishes every transform and sink without a live input, in topological order.
    pub(crate) fn settle(&mut self, traversal: &mut Traversal) {
        let mut transforms = vec![false; self.transforms.len()];
        let mut sinks = vec![false; self.sinks.len()];
        let mark = |ports: &[Port], transforms: &mut Vec<bool>, sinks: &mut Vec<bool>| {
            for edge in ports.iter().flat_map(|p| &p.edges) {
                let slot = match edge {
                    Edge::Transform(at) => transforms.get_mut(*at),
                    Edge::Sink(at) => sinks.get_mut(*at),
                };
                if let Some(live) = slot {
                    *live = true;
                }
            }
        };
        for source in self.sources.values().filter(|s| s.live) {
            mark(&source.ports, &mut transforms, &mut sinks);
        }
        for at in 0..self.transforms.len() {
            if transforms.get(at) == Some(&true) {
                if let Some(t) = self.transforms.get(at) {
                    mark(&t.ports, &mut transforms, &mut sinks);
                }
            } else {
                self.finish(at, traversal);
            }
        }
        for (sink, live) in self.sinks.iter_mut().zip(sinks) {
            if !live {
                sink.entry = None;
            }
        }
    }

    /// The ids of the components that read an output.
    pub(crate) fn feeds(&self, port: &Port) -> Vec<&str> {
        port.edges
            .iter()
            .filter_map(|e| match e {
                Edge::Transform(at) => self.transforms.get(*at).map(|t| &*t.node.id),
                Edge::Sink(at) => self.sinks.get(*at).map(|s| &*s.id),
            })
            .collect()
    }

    pub(crate) fn ports(&self) -> impl Iterator<Item = &Port> {
        self.sources
            .values()
            .flat_map(|s| &s.ports)
            .chain(self.transforms.iter().flat_map(|t| &t.ports))
    }
}

fn with_tokens_if(is_acknowledged: bool, mut batch: Batch) -> Batch {
    if !is_acknowledged {
        batch.finalizers_mut().take();
    }
    batch
}

fn spread(port: &Port, batch: Batch, work: &mut Work) {
    let Some((first, rest)) = port.edges.split_first() else {
        return;
    };
    for edge in rest.iter().rev() {
        work.push((*edge, batch.clone()));
    }
    work.push((*first, batch));
}
