//! Recognises a crash loop under a supervisor that publishes no count of restarts, such as runit or pm2.

use std::collections::{BTreeMap, BTreeSet};

use qd_diagnosis::Entity;
use qd_host_model::ProcessId;
use qd_services::Service;

#[derive(Debug, Default)]
struct Runs {
    /// The processes with which it was last seen running.
    processes: BTreeSet<ProcessId>,
    restarts: u32,
}

/// A count of the times that all of an instance's processes were replaced. Recycled workers are no restart.
#[derive(Debug, Default)]
pub(super) struct RestartCounter(BTreeMap<Entity, Runs>);

impl RestartCounter {
    /// Adds the present processes, and returns the most restarts that one instance has had.
    pub(super) fn update(&mut self, instances: &[&Service]) -> u32 {
        for service in instances.iter().filter(|service| service.main().is_some()) {
            let processes = BTreeSet::from_iter(service.processes.iter().map(|process| process.id));
            let runs = self.0.entry(service.entity.clone()).or_default();
            runs.restarts += u32::from(!runs.processes.is_empty() && runs.processes.is_disjoint(&processes));
            runs.processes = processes;
        }
        self.0.values().map(|runs| runs.restarts).max().unwrap_or(0)
    }
}
