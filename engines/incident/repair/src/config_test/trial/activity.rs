//! Measures the copy's processes, and decides when they have finished their work.

use std::time::Duration;

use qd_inspect::ProcessDir;
use qd_os::process::{Field, Stat};

/// A server binds its sockets early, and has finished its start only when it has nothing more to do.
const SETTLE_TIME: Duration = Duration::from_millis(300);
/// A process that waits only for a timer may be about to fail: nginx retries a bind for 2.5 s, and Postfix delays its exit.
const TIMER_SETTLE_TIME: Duration = Duration::from_secs(3);

/// The processes of the copy at one time.
#[derive(Default)]
pub(super) struct Activity {
    pids: Vec<u32>,
    cpu_ticks: u64,
    pub(super) resident_bytes: u64,
    is_asleep: bool,
    waits_for_timer: bool,
}

fn waits_for_timer(pid: u32) -> bool {
    let call = ProcessDir::new(pid).text("syscall");
    let number = call.split(' ').next().and_then(|number| number.parse().ok());
    number.is_some_and(|number| [libc::SYS_clock_nanosleep, libc::SYS_nanosleep].contains(&number))
}

impl Activity {
    /// Measures all processes of this PID namespace but its first.
    pub(super) fn measure() -> Self {
        let pids = Vec::from_iter(qd_os::process::pids().filter(|pid| *pid != 1));
        let stats = Vec::from_iter(pids.iter().copied().filter_map(Stat::read));
        let pages: u64 = stats
            .iter()
            .filter_map(|stat| stat.get::<u64>(Field::ResidentPages))
            .sum();
        Self {
            cpu_ticks: stats.iter().filter_map(Stat::cpu_ticks).sum(),
            resident_bytes: pages * rustix::param::page_size() as u64,
            is_asleep: stats.iter().all(|stat| matches!(stat.state, 'S' | 'Z')),
            waits_for_timer: pids.iter().copied().any(waits_for_timer),
            pids,
        }
    }

    pub(super) fn is_idle_since(&self, earlier: &Self) -> bool {
        let is_same = self.pids == earlier.pids && self.cpu_ticks == earlier.cpu_ticks;
        self.is_asleep && is_same && self.waits_for_timer == earlier.waits_for_timer
    }

    /// Returns whether processes that have been idle for this long have finished their work.
    pub(super) fn is_settled(&self, idle: Duration) -> bool {
        idle >= if self.waits_for_timer {
            TIMER_SETTLE_TIME
        } else {
            SETTLE_TIME
        }
    }

    pub(super) fn has_command(&self, part: &str) -> bool {
        let mut commands = self.pids.iter().map(|pid| ProcessDir::new(*pid).command().join(" "));
        commands.any(|command| command.contains(part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_between_two_attempts_is_not_the_end_of_a_start() {
        let retrying = Activity {
            waits_for_timer: true,
            ..Activity::default()
        };
        let pause = Duration::from_millis(500);
        assert!(Activity::default().is_settled(pause));
        assert!(!retrying.is_settled(pause));
    }
}
