//! Limits samples to the descendants of one process, if `QD_HOST_SCOPE` has its pid.

use std::{collections::HashSet, sync::Arc};

use qd_host_model::{Process, Sample, Socket, details::SampleDetails};

use crate::update_shared;

const VARIABLE: &str = "QD_HOST_SCOPE";
/// Ends a walk through parents if reused pids form a cycle.
const MAX_TREE_DEPTH: usize = 64;

pub(crate) struct Scope {
    root: u32,
    /// The sockets of the last sample. They keep their allocation while they are unchanged.
    sockets: Arc<Vec<Socket>>,
}

impl Scope {
    pub(crate) fn from_environment() -> Option<Self> {
        Some(Self {
            root: std::env::var(VARIABLE).ok()?.parse().ok()?,
            sockets: Arc::default(),
        })
    }

    /// Removes the other processes with their sockets and exits, and all units and cgroups. The machine's totals stay.
    pub(crate) fn apply(&mut self, sample: &mut Sample, details: &mut SampleDetails) {
        let is_inside = |process: &&Arc<Process>| {
            let ancestors = std::iter::successors(sample.process_by_pid(process.ppid), |child| {
                sample.process_by_pid(child.ppid)
            });
            ancestors
                .take(MAX_TREE_DEPTH)
                .any(|ancestor| ancestor.id.pid == self.root)
        };
        let inside = sample.processes.iter().filter(is_inside);
        let pids = HashSet::<u32>::from_iter(inside.map(|process| process.id.pid));
        let has_pid = |pid: Option<u32>| pid.is_some_and(|pid| pids.contains(&pid));

        sample.processes.retain(|process| pids.contains(&process.id.pid));
        sample.exits.retain(|exit| has_pid(exit.ppid));
        sample
            .oom_kills
            .retain(|kill| has_pid(kill.process.as_ref().map(|process| process.ppid)));
        let is_owned = |socket: &&Socket| has_pid(socket.owner.map(|owner| owner.pid));
        update_shared(
            &mut self.sockets,
            sample.sockets.iter().filter(is_owned).cloned().collect(),
        );
        sample.sockets = Arc::clone(&self.sockets);
        sample.deleted_files = Arc::default();
        sample.units = Arc::default();
        sample.cgroups.clear();
        details.units = Arc::default();
        details.cgroups.clear();
        details.frozen.clear();
        let notice = format!(
            "Only the descendants of process {} are shown, because {VARIABLE} is set.",
            self.root
        );
        sample.notices.insert(0, notice);
    }
}

#[cfg(test)]
mod tests {
    use qd_host_model::ProcessId;

    use super::*;

    #[test]
    fn only_descendants_and_their_sockets_stay() {
        let id = |pid| ProcessId { pid, start_ticks: 0 };
        let mut sample = Sample::default();
        for (pid, ppid) in [(1, 0), (5, 20), (10, 1), (20, 10), (30, 1)] {
            sample.processes.push(Arc::new(Process {
                id: id(pid),
                ppid,
                ..Process::default()
            }));
        }
        let socket = |owner: Option<u32>| Socket {
            owner: owner.map(id),
            ..Socket::default()
        };
        sample.sockets = Arc::new(vec![socket(Some(30)), socket(Some(5)), socket(None)]);
        let mut scope = Scope {
            root: 10,
            sockets: Arc::default(),
        };
        scope.apply(&mut sample, &mut SampleDetails::default());
        let pids = Vec::from_iter(sample.processes.iter().map(|process| process.id.pid));
        assert_eq!(pids, [5, 20]);
        assert_eq!(*sample.sockets, [socket(Some(5))]);
    }
}
