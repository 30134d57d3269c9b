//! Finds the pids. Listing /proc costs more than all the CPU clocks together, so it is avoided.

use std::ops::RangeInclusive;

use qd_host_model::Sample;

use super::cpu_clock;
use crate::Context;

const MAX_PROCESSES: usize = 100_000;
/// Ticks between listings, which also find a process that was restored with a chosen pid.
const LIST_PERIOD: u64 = 30;
/// With more new pids than this, a listing is as cheap as trying each. It is far below any `pid_max`.
const MAX_NEW_PIDS: u32 = 256;

#[derive(Clone, Copy)]
struct Position {
    last_pid: u32,
    forks: u64,
}

#[derive(Default)]
pub(super) struct PidFinder {
    /// The pid allocator's position two ticks ago and one tick ago. A process appears in /proc only some time after it
    /// got its pid, so each pid is tried in two ticks.
    positions: [Option<Position>; 2],
}

impl PidFinder {
    /// Returns the pids in ascending order. Those of `known` processes may be included although they have ended.
    pub(super) fn find(
        &mut self,
        cx: &Context,
        last_pid: Option<u32>,
        known: Vec<u32>,
        sample: &mut Sample,
    ) -> Vec<u32> {
        let now = last_pid.zip(sample.cpu.as_ref()).map(|(last_pid, cpu)| Position {
            last_pid,
            forks: cpu.forks,
        });
        let [earlier, previous] = self.positions;
        self.positions = [previous, now];
        let can_probe = cx.is_native && !cx.is_turn(LIST_PERIOD, 0) && known.len() < MAX_PROCESSES;
        let mut pids = match allocated_between(earlier, now).filter(|_| can_probe) {
            Some(new) => known.into_iter().chain(new.filter(|pid| is_process(*pid))).collect(),
            None => cx.proc.numbered_entries(".", MAX_PROCESSES).unwrap_or_else(|error| {
                sample
                    .notices
                    .push(format!("Cannot list {}: {error}.", cx.config.proc_root.display()));
                self.positions = [None; 2];
                known
            }),
        };
        pids.sort_unstable();
        pids.dedup();
        if pids.len() >= MAX_PROCESSES {
            sample
                .notices
                .push(format!("Only the first {MAX_PROCESSES} processes are listed."));
        }
        pids
    }
}

/// Only the ID of a process has a process clock, and that of the calling thread.
fn is_process(id: u32) -> bool {
    cpu_clock(id).is_some() && (id == std::process::id() || id != rustix::thread::gettid().as_raw_pid().cast_unsigned())
}

/// Returns the pids that were handed out between two positions, if they are few and have not wrapped around.
fn allocated_between(from: Option<Position>, to: Option<Position>) -> Option<RangeInclusive<u32>> {
    let (from, to) = (from?, to?);
    let (pids, forks) = (
        to.last_pid.checked_sub(from.last_pid)?,
        to.forks.checked_sub(from.forks)?,
    );
    // Sandboxes such as gVisor report constants for both.
    let is_counted = from.last_pid > 0 && from.forks > 0;
    (is_counted && pids <= MAX_NEW_PIDS && forks <= MAX_NEW_PIDS.into())
        .then(|| from.last_pid.saturating_add(1)..=to.last_pid)
}
