//! The log of `qd kv serve`: nodes that stop or start, and the loss of the quorum.
//!
//! `assets/programs/quarterdeck.kdl` has its wording, from which the diagnosis learns the store's state.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    time::{Duration, Instant},
};

use qd_core::{Clock, RealClock};
use qd_kv::{Cluster, MemberState};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The diagnosis needs three lines within a minute. They come at once, and later ones every N checks.
const FIRST_LINES: u32 = 3;
const CHECKS_PER_REMINDER: u32 = 10;

#[derive(Default)]
pub(super) struct StateLog {
    checked: Option<Instant>,
    stopped_nodes: BTreeSet<u64>,
    /// The consecutive checks that found no leader.
    leaderless_checks: u32,
}

impl StateLog {
    /// Logs the changes since the last check, unless that was less than a second ago.
    pub(super) fn check(&mut self, cluster: &Cluster) {
        if self.checked.is_some_and(|time| time.elapsed() < CHECK_INTERVAL) {
            return;
        }
        self.checked = Some(Instant::now());
        for node in &cluster.settings().members {
            match cluster.state(*node) {
                MemberState::Down if self.stopped_nodes.insert(*node) => log("WARN", &format!("node {node} is down")),
                MemberState::Up if self.stopped_nodes.remove(node) => log("INFO", &format!("node {node} is up")),
                _ => {}
            }
        }
        let routes = cluster.routes();
        if let Some((level, message)) = self.leader_line(routes.iter().any(|route| route.leader.is_some())) {
            log(level, message);
        }
    }

    /// Returns the level and message for the result of a check, if one is due.
    fn leader_line(&mut self, has_leader: bool) -> Option<(&'static str, &'static str)> {
        // One check without a leader is an ordinary election.
        let earlier = self.leaderless_checks;
        self.leaderless_checks = if has_leader { 0 } else { earlier.saturating_add(1) };
        if has_leader {
            return (earlier > 1).then_some(("INFO", "the cluster has a leader again"));
        }
        let is_due = earlier > 0 && (earlier <= FIRST_LINES || earlier.is_multiple_of(CHECKS_PER_REMINDER));
        is_due.then_some(("WARN", "no region has a leader: waiting for a quorum of nodes"))
    }
}

fn log(level: &str, message: &str) {
    let line = format!("{} {level} {message}\n", RealClock::new().now().wall);
    let _closed = io::stderr().write_all(line.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_is_not_logged_and_an_outage_is() {
        let mut log = StateLog::default();
        let mut levels = |checks: &[bool]| {
            let lines = checks.iter().filter_map(|has_leader| log.leader_line(*has_leader));
            Vec::from_iter(lines.map(|(level, _)| level))
        };
        assert!(levels(&[true, false, true]).is_empty());
        assert_eq!(levels(&[false; 10]), ["WARN"; 3]);
        assert_eq!(levels(&[false, true, true]), ["WARN", "INFO"]);
    }
}
