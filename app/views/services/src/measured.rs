//! The latest metrics of this process's traffic monitors, so that a map needs no monitor of its own.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_diagnosis::Entity;

/// How long a measurement is valid. It bridges the start of the next monitor when a tab replaces its traffic pane.
const MAX_AGE: Duration = Duration::from_secs(6);

static LATEST: Mutex<BTreeMap<Entity, (Instant, Arc<Measurement>)>> = Mutex::new(BTreeMap::new());

/// One service's requests in the last seconds. `None` is unknown.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Measurement {
    /// Where they were counted, such as `probe`.
    pub source: &'static str,
    /// Requests per second.
    pub rate: f64,
    /// The share that failed, from 0 to 1.
    pub error_share: Option<f64>,
    /// The 95th percentile of their duration.
    pub latency: Option<Duration>,
    /// The rate in each of the last seconds, oldest first.
    pub rate_history: Vec<Option<f32>>,
    /// The errors per second likewise.
    pub error_history: Vec<Option<f32>>,
    /// The servers that it was seen to call.
    pub upstreams: Vec<SocketAddr>,
}

/// Stores measurements. A valid one with a latency is not replaced by one without, since its source sees more.
pub fn publish(measurements: impl IntoIterator<Item = (Entity, Measurement)>) {
    let mut latest = LATEST.lock();
    latest.retain(|_, (at, _)| at.elapsed() < MAX_AGE);
    for (entity, new) in measurements {
        let is_worse =
            |known: &Measurement| known.source != new.source && known.latency.is_some() && new.latency.is_none();
        if !latest.get(&entity).is_some_and(|(_, known)| is_worse(known)) {
            latest.insert(entity, (Instant::now(), Arc::new(new)));
        }
    }
}

/// Returns the valid measurements.
#[must_use]
pub fn latest() -> BTreeMap<Entity, Arc<Measurement>> {
    let latest = LATEST.lock();
    let valid = latest.iter().filter(|(_, (at, _))| at.elapsed() < MAX_AGE);
    valid
        .map(|(entity, (_, measurement))| (entity.clone(), Arc::clone(measurement)))
        .collect()
}
