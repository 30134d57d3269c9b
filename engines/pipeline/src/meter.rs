//! Vector's component metrics, updated once per batch.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use qd_pipeline_model::{Batch, Counter, Gauge, OutputPort, Telemetry};

use crate::{OutputId, tap::Ring};

/// Tracks the fraction of time that a component is busy.
#[derive(Debug)]
pub(crate) struct Utilization {
    born: Instant,
    nanos: AtomicU64,
    /// The start of the current busy period, in nanoseconds after `born` plus one; 0 when idle.
    since: AtomicU64,
    gauge: Gauge,
    mean: Mutex<Mean>,
}

#[derive(Debug)]
struct Mean {
    at: Instant,
    nanos: u64,
    value: Option<f64>,
}

impl Utilization {
    /// The weight of the newest reading in the moving average, as in Vector.
    const ALPHA: f64 = 0.9;

    pub(crate) fn new(telemetry: &Telemetry) -> Utilization {
        let born = Instant::now();
        Utilization {
            born,
            nanos: AtomicU64::new(0),
            since: AtomicU64::new(0),
            gauge: telemetry.gauge("utilization"),
            mean: Mutex::new(Mean {
                at: born,
                nanos: 0,
                value: None,
            }),
        }
    }

    pub(crate) fn add(&self, d: Duration) {
        self.nanos
            .fetch_add(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    fn now(&self) -> u64 {
        u64::try_from(self.born.elapsed().as_nanos()).unwrap_or(u64::MAX - 1)
    }

    pub(crate) fn begin(&self) {
        self.since.store(self.now() + 1, Ordering::Relaxed);
    }

    pub(crate) fn end(&self) {
        let since = self.since.swap(0, Ordering::Relaxed);
        if since > 0 {
            self.nanos
                .fetch_add(self.now().saturating_sub(since - 1), Ordering::Relaxed);
        }
    }

    /// Updates and returns the moving average of the busy fraction.
    pub(crate) fn utilization(&self) -> f64 {
        let mut mean = self.mean.lock();
        let now = Instant::now();
        let span = now.duration_since(mean.at).as_nanos() as f64;
        let open = match self.since.load(Ordering::Relaxed) {
            0 => 0,
            since => self.now().saturating_sub(since - 1),
        };
        let nanos = self.nanos.load(Ordering::Relaxed) + open;
        // Less than a millisecond is too short to measure.
        if span < 1e6 {
            return mean.value.unwrap_or(0.0);
        }
        let share = (nanos.saturating_sub(mean.nanos) as f64 / span).clamp(0.0, 1.0);
        let value = match mean.value {
            Some(old) => share * Self::ALPHA + old * (1.0 - Self::ALPHA),
            None => share,
        };
        *mean = Mean {
            at: now,
            nanos,
            value: Some(value),
        };
        self.gauge.set(value);
        value
    }
}

#[derive(Debug)]
pub(crate) struct InputMeter {
    pub(crate) events: Counter,
    pub(crate) bytes: Counter,
}

impl InputMeter {
    pub(crate) fn new(telemetry: &Telemetry) -> InputMeter {
        InputMeter {
            events: telemetry.counter("component_received_events_total"),
            bytes: telemetry.counter("component_received_event_bytes_total"),
        }
    }

    pub(crate) fn count(&self, events: usize, bytes: usize) {
        self.events.add(events as u64);
        self.bytes.add(bytes as u64);
    }
}

#[derive(Debug)]
pub(crate) struct PortMeter {
    pub(crate) id: OutputId,
    pub(crate) events: Counter,
    pub(crate) bytes: Counter,
    pub(crate) taps: ArcSwapOption<Vec<Arc<Ring>>>,
}

impl PortMeter {
    pub(crate) fn all(component: &Arc<str>, ports: Vec<OutputPort>, telemetry: &Telemetry) -> Vec<Arc<PortMeter>> {
        ports
            .into_iter()
            .map(|port| {
                let output = port.name.clone().unwrap_or_else(|| "_default".to_owned());
                let t = telemetry.with([("output", output)]);
                Arc::new(PortMeter {
                    id: OutputId {
                        component: component.clone(),
                        port: port.name.map(Arc::from),
                    },
                    events: t.counter("component_sent_events_total"),
                    bytes: t.counter("component_sent_event_bytes_total"),
                    taps: ArcSwapOption::empty(),
                })
            })
            .collect()
    }

    pub(crate) fn count(&self, batch: &Batch, bytes: usize) {
        self.events.add(batch.len() as u64);
        self.bytes.add(bytes as u64);
        if let Some(rings) = &*self.taps.load() {
            for ring in rings.iter() {
                ring.offer(&self.id, batch);
            }
        }
    }
}
