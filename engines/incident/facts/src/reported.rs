//! Passes the conditions that a session's panes observe to its host engine, which contacts no service itself.
//!
//! The list is global, because a server process has one session.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use qd_diagnosis::{Condition, Entity};

use crate::polled::PollMarkers;

type Conditions = Mutex<Vec<(Entity, Arc<Condition>)>>;

static REPORTERS: Mutex<Vec<Weak<Conditions>>> = Mutex::new(Vec::new());

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One source of conditions. They end when it is dropped.
#[derive(Debug)]
pub struct ConditionReporter(Arc<Conditions>, Mutex<PollMarkers>);

impl Default for ConditionReporter {
    fn default() -> Self {
        let (conditions, mut reporters) = (Arc::default(), lock(&REPORTERS));
        reporters.retain(|reporter| reporter.strong_count() > 0);
        reporters.push(Arc::downgrade(&conditions));
        Self(conditions, Mutex::default())
    }
}

impl ConditionReporter {
    /// Replaces this source's conditions. One keeps its identity while its rule and key stay the same.
    pub fn report(&self, conditions: impl IntoIterator<Item = (Entity, Condition)>) {
        let shared = Vec::from_iter(conditions.into_iter().map(|(entity, it)| (entity, Arc::new(it))));
        lock(&self.1).update(shared.iter().map(|(_, it)| &**it));
        *lock(&self.0) = shared;
    }
}

/// Returns the current conditions of all reporters in this process.
#[must_use]
pub fn reported_conditions() -> Vec<(Entity, Arc<Condition>)> {
    let reporters = Vec::from_iter(lock(&REPORTERS).iter().filter_map(Weak::upgrade));
    reporters.iter().flat_map(|reporter| lock(reporter).clone()).collect()
}
