//! Runs the checks of states that count only with harm: storage, and the comparison with what is deployed.
//!
//! Healthy servers have unwritable directories and pending edits too. So these checks run once the symptom and the logs
//! are known, and state how well each finding fits them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use qd_core::Timestamp;
use qd_host_model::evidence::UpstreamReport;
use qd_watch_evidence::LogEntry;

use crate::{
    compare,
    inspection::{Inspection, Subject},
    investigation::Investigation,
    path::Path,
    scene::Scene,
    service_log::ServiceLog,
    storage,
    symptom::{SLOW, Traffic},
};

/// The checks only read attributes and small files. The test of a hung mount takes two seconds of this.
const TIMEOUT: Duration = Duration::from_secs(6);
/// An older line is about an earlier state, unless the affected requests are as old.
const MAX_LINE_AGE: Duration = Duration::from_secs(120);
/// The latest lines of each log that are compared with a state.
const MAX_LINES: usize = 200;

/// Checks the storage and the deployment of each service on the path. The investigation began at `start`.
pub(crate) fn examine(
    investigation: &Investigation,
    scene: &Arc<Scene>,
    path: &Path,
    logs: &[ServiceLog],
    traffic: &Traffic,
    start: Timestamp,
) {
    let inspection = Arc::new(Inspection {
        scene: Arc::clone(scene),
        path: path.clone(),
        symptom: traffic.symptom.clone(),
        is_serving: traffic.is_serving || traffic.last_success >= Some(start),
        lines: recent_lines(path, logs, traffic, start),
    });
    let mut tasks = Vec::new();
    for subject in inspection.subjects() {
        let position = subject.position;
        let checks: [fn(&Investigation, Subject<'_>); 2] = [storage::examine, compare::examine];
        for check in checks {
            let shared = Arc::clone(&inspection);
            let files = format!("the files of {}", subject.service.name());
            tasks.push(investigation.at_hop(position).spawn(files, move |investigation| {
                if let Some(subject) = shared.subject(position) {
                    check(investigation, subject);
                }
            }));
        }
    }
    let deadline = Instant::now() + TIMEOUT;
    for task in tasks {
        task.wait(deadline);
    }
}

fn recent_lines(path: &Path, logs: &[ServiceLog], traffic: &Traffic, start: Timestamp) -> Vec<Vec<LogEntry>> {
    let requests = traffic.symptom.iter().flat_map(|symptom| &symptom.requests);
    let since = requests
        .map(|request| request.start().before(SLOW))
        .fold(start.before(MAX_LINE_AGE), Timestamp::min);
    let mut by_hop = vec![Vec::new(); path.hops.len()];
    for log in logs.iter().filter(|log| !log.is_unowned) {
        // The last words of a service that is down count at any age.
        let is_current = |entry: &&LogEntry| entry.time >= Some(since) || !path.hops[log.hop].is_running();
        let messages = log.entries.iter().rev().filter(|entry| entry.request.is_none());
        for entry in messages.filter(is_current).take(MAX_LINES) {
            let writer = match &entry.message.upstream {
                Some(UpstreamReport::Relayed(endpoint)) => path.upstream(log.hop, endpoint),
                _ => None,
            };
            by_hop[writer.unwrap_or(log.hop)].push(entry.clone());
        }
    }
    by_hop
}
