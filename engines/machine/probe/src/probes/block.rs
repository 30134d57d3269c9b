//! The latency of block devices. The kernel counts, and each second's change becomes a record.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use aya::maps::{HashMap, MapData};
use qd_core::{Bytes, Clock, Key, RealClock, Record, Severity, Value, filter::FieldType};
use qd_probe_loader::{Budget, LoadError, Object, Overhead, Probe, Progress, Target, c_string, include_bytes_aligned};

use super::RingSource;
use crate::{EventKind, EventSource, Histogram, event::field, histogram::BUCKETS};

const INTERVAL: Duration = Duration::from_secs(1);
const DISK_NAME_BYTES: usize = 32;

/// The probe's name and fields. A record also has a field `buckets.N` for each bucket below N microseconds.
pub const KIND: EventKind = EventKind {
    name: "block",
    fields: &[
        field("disk", FieldType::Keyword, 9, "the name of the disk"),
        field(
            "operation",
            FieldType::Keyword,
            9,
            "read, write, flush, discard or other",
        ),
        field(
            "count",
            FieldType::Number,
            7,
            "the requests that completed in this second",
        ),
        field("mean", FieldType::Duration, 8, "the mean latency"),
        field(
            "p99",
            FieldType::Duration,
            8,
            "the upper bound of the 99th percentile's bucket",
        ),
        field("max", FieldType::Duration, 8, "the upper bound of the highest bucket"),
        field("bytes", FieldType::Bytes, 9, "the size of the requests"),
        field("errors", FieldType::Number, 6, "the requests that failed"),
    ],
};

/// `struct histogram_key`: the disk's name, then the operation.
type HistogramKey = [u8; DISK_NAME_BYTES + 4];
/// `struct histogram`: nanoseconds, bytes and errors, then the buckets.
type Counters = [u64; 3 + BUCKETS];

struct BlockSource {
    /// Its ring buffer stays empty.
    source: RingSource,
    histograms: HashMap<MapData, HistogramKey, Counters>,
    reported: BTreeMap<HistogramKey, Counters>,
    reported_at: Instant,
    notices: Vec<String>,
}

/// Attaches the probe. With a target, it counts the requests that the target's own threads create.
pub fn start(target: &Target) -> Result<Box<dyn EventSource>, LoadError> {
    let is_filtered = target.pid.is_some() || target.uid.is_some() || target.cgroup.is_some();
    let object = Object {
        bytes: include_bytes_aligned!("../../bpf/block.bpf.o"),
        globals: &[("is_filtered", &[is_filtered.into()])],
        map_sizes: &[("events", 1)],
        ..Object::default()
    };
    let mut probe = Probe::load(&object, target)?;
    probe.attach("complete", "block_rq_complete")?;
    let mut attach_either = |program: &str, tracepoint| {
        let with_queue = probe.attach(&format!("{program}_with_queue"), tracepoint);
        with_queue.or_else(|_| probe.attach(&format!("{program}_plain"), tracepoint))
    };
    attach_either("issue", "block_rq_issue")?;
    let mut notices = Vec::new();
    if is_filtered {
        attach_either("create", "block_getrq")?;
        notices.push("background writeback and flushes belong to no process, and are not counted".to_owned());
    }
    let histograms = probe.take_map("histograms")?;
    let mut source = RingSource::new(probe, Box::new(|_, _| None))?;
    source.reset = |source| {
        source.probe.clear_map::<u64, u64>("issued")?;
        source.probe.clear_map::<u64, u8>("target_bios")
    };
    Ok(Box::new(BlockSource {
        source,
        histograms,
        reported: BTreeMap::new(),
        reported_at: Instant::now(),
        notices,
    }))
}

impl BlockSource {
    fn report(&mut self, emit: &mut dyn FnMut(Record)) {
        self.reported_at = Instant::now();
        let now = RealClock::new().now().wall;
        for (key, totals) in self.histograms.iter().flatten().collect::<BTreeMap<_, _>>() {
            let reported = self.reported.entry(key).or_insert([0; _]);
            let [nanos, bytes, errors, buckets @ ..]: Counters =
                std::array::from_fn(|i| totals[i].wrapping_sub(reported[i]));
            let histogram = Histogram(buckets);
            let Some(mean) = nanos.checked_div(histogram.count()) else {
                continue;
            };
            *reported = totals;
            let operation = ["read", "write", "flush", "discard"].get(usize::from(key[DISK_NAME_BYTES]));
            let fields: [(&str, Value); _] = [
                ("disk", c_string(&key[..DISK_NAME_BYTES]).as_ref().into()),
                ("operation", operation.copied().unwrap_or("other").into()),
                ("count", histogram.count().into()),
                ("mean", Duration::from_nanos(mean).into()),
                ("p99", histogram.percentile(99).into()),
                ("max", histogram.percentile(100).into()),
                ("bytes", Bytes(bytes).into()),
                ("errors", errors.into()),
            ];
            let fields = fields
                .map(|(name, value)| (Key::from(name), value))
                .into_iter()
                .chain(histogram.fields());
            emit(KIND.record(now, if errors > 0 { Severity::Warn } else { Severity::Info }, fields));
        }
    }
}

impl Progress for BlockSource {
    fn lost(&self) -> u64 {
        self.source.lost()
    }

    fn target_end(&mut self) -> Option<String> {
        self.source.target_end()
    }

    fn overhead(&self) -> Option<Overhead> {
        self.source.overhead()
    }

    fn set_budget(&mut self, budget: Budget) {
        self.source.set_budget(budget);
    }

    fn enforce_budget(&mut self) {
        self.source.enforce_budget();
    }
}

impl EventSource for BlockSource {
    fn poll(&mut self, timeout: Duration, emit: &mut dyn FnMut(Record)) -> Result<(), LoadError> {
        self.source
            .poll(timeout.min(INTERVAL.saturating_sub(self.reported_at.elapsed())), emit)?;
        if self.reported_at.elapsed() >= INTERVAL {
            self.report(emit);
        }
        Ok(())
    }

    fn finish(&mut self, emit: &mut dyn FnMut(Record)) {
        self.source.finish(emit);
        self.report(emit);
    }

    fn take_notices(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notices)
    }
}
