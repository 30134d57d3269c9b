//! The conditions of the machine's virtual machines.

use std::sync::Arc;

use qd_diagnosis::{Condition, Entity};
use qd_vm_external::GuestWatcher;

use crate::worker::{Collector, Input};

/// The ticks between two checks.
const PERIOD: u64 = 3;

#[derive(Default)]
pub(crate) struct GuestCollector {
    watcher: GuestWatcher,
    conditions: Vec<(Entity, Arc<Condition>)>,
    tick: u64,
}

impl Collector for GuestCollector {
    type Output = Vec<(Entity, Arc<Condition>)>;
    const SUBJECT: &'static str = "Guests";

    fn collect(&mut self, input: &Input, _: &mut Vec<String>) -> Self::Output {
        if self.tick.is_multiple_of(PERIOD) {
            let candidates = input.processes().filter(|it| GuestWatcher::is_candidate(&it.info.name));
            let found = self.watcher.poll(&Vec::from_iter(candidates.map(|it| it.id.pid)));
            self.conditions = found.into_iter().map(|(entity, it)| (entity, Arc::new(it))).collect();
        }
        self.tick += 1;
        self.conditions.clone()
    }
}
