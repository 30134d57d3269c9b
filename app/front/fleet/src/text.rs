//! The texts that the pane and the commands share.

use qd_fleet::{HostState, Problem, offset_text};
use qd_fleet_collector::protocol::Finding;

/// Returns `/var is full on 3: web[2,7,9]`, or `/var is full on web2`.
pub(crate) fn headline(problem: &Problem) -> String {
    match problem.host_count {
        1 => format!("{} on {}", problem.summary, problem.hosts),
        count => format!("{} on {count}: {}", problem.summary, problem.hosts),
    }
}

/// Returns whether a word names a log or file on the hosts. A relative path could be the name of a host.
pub(crate) fn is_path(word: &str) -> bool {
    ["/", "~/", qd_fleet_collector::logs::JOURNAL]
        .iter()
        .any(|start| word.starts_with(start))
}

pub(crate) fn culprit(finding: &Finding) -> Option<String> {
    let pid = finding
        .culprit_pid
        .map_or_else(String::new, |pid| format!(" (pid {pid})"));
    Some(format!("{}{pid}", finding.culprit_name.as_ref()?))
}

pub(crate) fn percent(share: Option<f32>) -> String {
    share.map_or_else(|| "-".to_owned(), |share| format!("{share:.0}%"))
}

/// Returns the round trip and the clock's offset.
pub(crate) fn host_cells(state: &HostState) -> [String; 2] {
    let texts = [
        state.round_trip.map(qd_kit::format::duration),
        state.clock_offset.map(offset_text),
    ];
    texts.map(|text| text.unwrap_or_else(|| "-".to_owned()))
}
