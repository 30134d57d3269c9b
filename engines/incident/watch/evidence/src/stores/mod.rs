//! The states of etcd, Redis and Valkey. They log each change once, so their logs are read from before qd started.

mod source;
mod states;

use std::{collections::BTreeMap, time::Duration};

use qd_catalog::{Catalog, Program, Role};
use qd_core::Timestamp;
use qd_host_model::{Process, ProcessId, stores::LoggedStoreFault};

use self::{
    source::{FileSource, JournalSource},
    states::StoreStates,
};
use crate::{
    find_logs,
    worker::{Collector, Input},
};

const MAX_STORES: usize = 32;
/// The shortest time between two searches for logs. For a store without one, it doubles each time.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

fn store_program(process: &Process) -> Option<&'static Program> {
    let program = Catalog::current().by_executable(&process.info.name);
    program.filter(|program| program.has_role(Role::Store))
}

fn is_store(process: &Process) -> bool {
    store_program(process).is_some()
}

struct Store {
    file: Option<FileSource>,
    journal: JournalSource,
    states: StoreStates,
    searches: u32,
}

#[derive(Default)]
pub(crate) struct StoreCollector {
    stores: BTreeMap<ProcessId, Store>,
    searched: Timestamp,
}

impl Collector for StoreCollector {
    type Output = Vec<LoggedStoreFault>;
    const SUBJECT: &'static str = "The logs of stores";

    fn collect(&mut self, input: &Input, notices: &mut Vec<String>) -> Self::Output {
        let (sample, now) = (&input.sample, input.sample.time);
        self.stores.retain(|id, _| sample.process(*id).is_some());
        // Redis forks to save.
        let is_fork = |process: &Process| sample.process_by_pid(process.ppid).is_some_and(|it| is_store(it));
        let mut processes = Vec::from_iter(input.processes().filter(|it| is_store(it) && !is_fork(it)));
        if processes.len() > MAX_STORES {
            processes.truncate(MAX_STORES);
            notices.push(format!(
                "Only the logs of {MAX_STORES} stores are checked for their state."
            ));
        }
        let oldest = processes.iter().map(|it| sample.start_time(it.id)).min();
        let (mut logs, mut faults, idle) = (None, Vec::new(), now.since(self.searched));
        for process in processes {
            let Some(program) = store_program(process) else {
                continue;
            };
            let store = self.stores.entry(process.id).or_insert_with(|| Store {
                file: None,
                journal: JournalSource::default(),
                states: StoreStates::new(program),
                searches: 0,
            });
            let started = sample.start_time(process.id);
            if store.file.is_none() && idle >= SEARCH_INTERVAL * (1 << store.searches.min(8)) {
                let since = oldest.unwrap_or(now).before(SEARCH_INTERVAL);
                let logs = logs.get_or_insert_with(|| find_logs(sample, since, &mut Vec::new()));
                store.file = FileSource::find(process, logs, sample);
                (store.searches, self.searched) = (store.searches + 1, now);
            }
            if let Some(file) = &mut store.file {
                if file.read(&mut store.states, started, now).is_none() {
                    store.file = None;
                    store.states.clear();
                }
            } else if process.info.unit.is_some() {
                store.journal.read(&mut store.states, process, input);
            }
            for mut fault in store.states.faults(now) {
                fault.pid = process.id.pid;
                fault.log = store.file.as_ref().map_or("the journal", |it| &it.log.label).to_owned();
                faults.push(fault);
            }
        }
        faults
    }
}
