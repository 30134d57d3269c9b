//! The latest metrics of this process's traffic monitors, so that a map needs no monitor of its own.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_diagnosis::Entity;
use qd_services::map::Measurement;

/// How long a measurement is valid. It bridges the start of the next monitor when a tab replaces its traffic pane.
const MAX_AGE: Duration = Duration::from_secs(6);

static LATEST: Mutex<BTreeMap<Entity, (Instant, Arc<Measurement>)>> = Mutex::new(BTreeMap::new());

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
