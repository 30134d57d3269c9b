//! Requests the logs of containers within a budget. The Problems tab repeats this for hours, on clusters of any size.

use std::{collections::HashSet, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use qd_core::Timestamp;
use qd_kube_client::{Client, Error as ClientError, percent_encode};
use tokio::time::{Instant, timeout_at};

use super::{Activity, ContainerLog, LogTarget, parse::parse};
use crate::{
    age,
    findings::{logs::read_path, lookups::ReadError},
};

/// Covers a namespace of some twenty services with their replicas.
const MAX_LOGS: usize = 60;
const MAX_CONCURRENT_LOGS: usize = 8;
/// Holds a few failures even if each has a stack trace of a hundred lines.
pub(super) const MAX_LINES: usize = 500;
/// Fewer lines cannot show that work fails.
const MIN_LINES: usize = 20;
pub(super) const MAX_LOG_BYTES: usize = 256 << 10;
/// No request starts after this many bytes have been received.
const MAX_TOTAL_BYTES: usize = 4 << 20;
/// The time for all logs together. A node that does not respond must not hold up the other findings for long.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The area of the logs that the user may not read. It is the name of the permission.
const FORBIDDEN: &str = "pods/log";
const UNREAD: &str = "logs of some ready pods";

/// Requests a log from `since` on. `limit` is a further parameter of the query, or empty.
async fn request(
    client: &Client,
    target: &LogTarget,
    since: Timestamp,
    limit: &str,
    deadline: Instant,
) -> Result<String, ReadError> {
    let names = [&target.pod.namespace, &target.pod.name, &target.container];
    let [namespace, pod, container] = names.map(|name| percent_encode(name));
    // The kubelet counts these seconds on its own clock. It refuses zero.
    let seconds = age::now().since(since).as_secs() + 1;
    let path = format!(
        "/api/v1/namespaces/{namespace}/pods/{pod}/log?container={container}&timestamps=true&sinceSeconds={seconds}\
         &limitBytes={MAX_LOG_BYTES}{limit}"
    );
    let response = timeout_at(deadline, read_path(client, &path)).await;
    Ok(response.map_err(|_| ReadError::TimedOut)??)
}

/// The last lines of a log.
struct Tail {
    text: String,
    /// Whether fewer lines than usual were requested, because they are long.
    is_shortened: bool,
}

impl Tail {
    /// Returns whether it has every line of the requested period.
    fn is_complete(&self) -> bool {
        !self.is_shortened && self.text.lines().count() < MAX_LINES && self.text.len() < MAX_LOG_BYTES
    }
}

async fn request_tail(
    client: &Client,
    target: LogTarget,
    since: Timestamp,
    deadline: Instant,
) -> (LogTarget, Result<Tail, ReadError>) {
    let mut result = request(client, &target, since, &format!("&tailLines={MAX_LINES}"), deadline).await;
    let mut is_shortened = false;
    // The byte limit cuts off the newest lines, which have the current state. Half as many as did fit leave room.
    if let Some(cut) = result.as_ref().ok().filter(|text| text.len() >= MAX_LOG_BYTES) {
        let limit = format!("&tailLines={}", (cut.lines().count() / 2).max(MIN_LINES));
        result = request(client, &target, since, &limit, deadline).await.or(result);
        is_shortened = true;
    }
    (target, result.map(|text| Tail { text, is_shortened }))
}

/// Reads the last lines since `since` of as many targets as the budget allows, in their order.
pub(crate) async fn read(client: &Client, targets: Vec<LogTarget>, since: Timestamp) -> Activity {
    let deadline = Instant::now() + TIMEOUT;
    let total = targets.len();
    let mut waiting = targets.into_iter();
    let mut running = FuturesUnordered::new();
    let mut activity = Activity::default();
    let mut forbidden_namespaces = HashSet::new();
    let mut requested = 0;
    let mut received_bytes = 0;
    loop {
        let has_budget = received_bytes < MAX_TOTAL_BYTES && Instant::now() < deadline;
        while has_budget && requested < MAX_LOGS && running.len() < MAX_CONCURRENT_LOGS {
            let Some(target) = waiting.find(|target| !forbidden_namespaces.contains(&target.pod.namespace)) else {
                break;
            };
            running.push(request_tail(client, target, since, deadline));
            requested += 1;
        }
        let Some((target, result)) = running.next().await else {
            break;
        };
        match result {
            Ok(Tail { text, .. }) if text.len() >= MAX_LOG_BYTES && !text.contains('\n') => {
                received_bytes += text.len();
                let reason = format!(
                    "cannot read the log of {}: a line is longer than {} KiB",
                    target.pod,
                    MAX_LOG_BYTES >> 10
                );
                activity.gaps.entry(UNREAD).or_insert(reason);
            }
            Ok(tail) => {
                received_bytes += tail.text.len();
                let logs = activity.logs.entry(target.workload.clone()).or_default();
                let mut log = parse(target, &tail.text, since..age::now());
                if !tail.is_complete() {
                    log.start = first_time(&tail.text).unwrap_or(log.end);
                }
                logs.push(log);
            }
            // The pod has been deleted since it was listed.
            Err(ReadError::Client(ClientError::NotFound(_))) => {}
            Err(error @ ReadError::Client(ClientError::Forbidden(_))) => {
                forbidden_namespaces.insert(target.pod.namespace);
                activity.gaps.entry(FORBIDDEN).or_insert(error.to_string());
            }
            Err(error) => {
                let reason = format!("cannot read the log of {}: {error}", target.pod);
                activity.gaps.entry(UNREAD).or_insert(reason);
            }
        }
    }
    if waiting.any(|target| !forbidden_namespaces.contains(&target.pod.namespace)) {
        let workloads = activity.logs.len();
        let reason = format!("sampled {requested} of {total} containers, from {workloads} workloads");
        activity.gaps.insert(UNREAD, reason);
    }
    for logs in activity.logs.values_mut() {
        logs.sort_by_cached_key(|log| (log.target.pod.clone(), log.target.container.clone()));
    }
    activity
}

fn first_time(text: &str) -> Option<Timestamp> {
    age::parse_time(text.split(' ').next()?)
}

/// Reads the first lines since `since` of one log, to see how a failure began that is older than the last lines.
pub(in crate::findings) async fn read_from(
    client: &Client,
    target: &LogTarget,
    since: Timestamp,
    deadline: Instant,
) -> Option<ContainerLog> {
    let text = request(client, target, since, "", deadline).await.ok()?;
    Some(parse(target.clone(), &text, since..age::now()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortened_tail_does_not_cover_the_whole_period() {
        for is_shortened in [false, true] {
            let text = "line\n".repeat(MIN_LINES);
            assert_eq!(Tail { text, is_shortened }.is_complete(), !is_shortened);
        }
    }
}
