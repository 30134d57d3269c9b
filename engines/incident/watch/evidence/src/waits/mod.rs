//! Who waits for whom: sockets, file locks, database sessions and pipes.

mod addresses;
mod context;
mod idle;
mod locks;
mod network;

use std::{collections::BTreeMap, sync::Arc};

use qd_host_model::evidence::Waits;

use crate::worker::{Collector, Input};

#[derive(Default)]
pub(crate) struct WaitCollector {
    addresses: addresses::Addresses,
    networks: network::Networks,
    locks: locks::Locks,
    idle: idle::IdleProcesses,
    contexts: context::Contexts,
}

impl Collector for WaitCollector {
    type Output = Arc<Waits>;
    const SUBJECT: &'static str = "Connections and locks";

    fn collect(&mut self, input: &Input, _: &mut Vec<String>) -> Arc<Waits> {
        let networks = self.networks.collect(input);
        let (sessions, full_pipes) = self.idle.collect(input);
        let processes: BTreeMap<_, _> = self.contexts.collect(input, &networks);
        Arc::new(Waits {
            locks: self.locks.collect(input),
            addresses: self.addresses.collect(&input.sample, &networks),
            networks,
            sessions,
            full_pipes,
            processes,
        })
    }
}
