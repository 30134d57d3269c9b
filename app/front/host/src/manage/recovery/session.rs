//! Watches the changes of a session in its server, whichever pane or command has recorded them.
//!
//! A command follows a watch by sending the service's name and the time of its change as one line of JSON. It then
//! receives each [`Progress`] as a line.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    os::unix::net::UnixStream,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use qd_bus::Outlet;
use qd_core::{Record, Severity, Timestamp};
use qd_host_model::HostState;
use qd_pane::service::{ChangeWatcher, SessionService};
use qd_watch::{HostFacts, feed};

use super::judge::{Outcome, Progress, Watch};
use crate::cli::sampling::Sampling;

pub(crate) const WATCHER: ChangeWatcher = ChangeWatcher::new(start);
pub(crate) const SERVICE: SessionService = SessionService::new("recovery", serve);

/// A slow start or sparse traffic can delay a recovery for this long.
const MAX_WATCH_TIME: Duration = Duration::from_secs(300);
/// A fault that returns within this time after a recovery withdraws it.
const RELAPSE_TIME: Duration = Duration::from_secs(45);
/// The results of one change. A flapping service would otherwise have one every few seconds.
const MAX_RESULTS: usize = 4;
const MAX_WATCHES: usize = 8;
const SEND_INTERVAL: Duration = Duration::from_millis(250);
/// The time that the session may take to start a watch after the record.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_REQUEST_BYTES: u64 = 4096;
/// After these, a service is not meant to serve.
const ENDING_VERBS: [&str; 7] = ["stop", "kill", "pause", "remove", "rm", "shutdown", "destroy"];

struct RunningWatch {
    name: String,
    changed_at: Timestamp,
    progress: Mutex<Progress>,
}

/// The latest watch of each service. A thread ends when its own is no longer listed.
static WATCHES: Mutex<Vec<Arc<RunningWatch>>> = Mutex::new(Vec::new());

/// Returns whether a pane's change gets a watch of its own, in place of a running one.
fn needs_new_watch(verb: &str, is_watched: bool, has_problems: impl FnOnce() -> bool) -> bool {
    match verb {
        "restart" | "start" => true,
        // The running watch sees the effect of a write too, and has the failures from before the repair.
        "write" | "delete" if is_watched => false,
        // Nobody waits for the effect of a change to a healthy service.
        _ => has_problems(),
    }
}

fn start(record: &Record, outlet: &Arc<Outlet>) {
    let field = |name: &str| record.get(name).map(ToString::to_string);
    let Some((name, verb)) = field("service").zip(field("verb")) else {
        return;
    };
    let is_from_command = record.source().as_str() == qd_bus::SESSION;
    // The reload or restart that applies a file has a record of its own.
    let is_unapplied = is_from_command && matches!(verb.as_str(), "edit" | "revert");
    let is_workload = name.contains('/') || field("namespace").is_some();
    let has_failed = field("status").is_some_and(|status| status != "0");
    if is_unapplied || is_workload || has_failed {
        return;
    }
    let mut watches = WATCHES.lock();
    let is_watched = watches.iter().any(|watch| watch.name == name);
    let has_problems = || feed::latest().is_some_and(|last| crate::cli::session::has_problems(&last.update.state));
    let is_ending = ENDING_VERBS.contains(&verb.as_str());
    if !is_ending && !is_from_command && !needs_new_watch(&verb, is_watched, has_problems) {
        return;
    }
    watches.retain(|watch| watch.name != name);
    if is_ending {
        return;
    } else if watches.len() >= MAX_WATCHES {
        watches.remove(0);
    }
    // `qd manage` records a change once it has observed the effect.
    let delay = field("delay_ms").and_then(|delay| delay.parse().ok());
    let running = Arc::new(RunningWatch {
        name,
        changed_at: record.wall().before(Duration::from_millis(delay.unwrap_or(0))),
        progress: Mutex::default(),
    });
    let (own, outlet) = (Arc::clone(&running), Arc::clone(outlet));
    let thread = std::thread::Builder::new().name("qd-recovery".to_owned());
    if thread.spawn(move || run(&own, &outlet, is_from_command)).is_ok() {
        watches.push(running);
    }
}

/// Returns the states of the session's host engine. Without one, or once that has stopped, it samples itself.
fn states() -> impl Iterator<Item = (Arc<HostState>, HostFacts)> {
    let shared = feed::subscribe()
        .into_iter()
        .flatten()
        .map(|next| (next.update.state, next.facts));
    let mut own = None;
    shared.chain(std::iter::from_fn(move || {
        let sampling = own.get_or_insert_with(|| Sampling::local(None));
        let (state, _) = sampling.next()?;
        Some((Arc::new(state), sampling.facts()))
    }))
}

fn run(running: &Arc<RunningWatch>, outlet: &Outlet, is_known_service: bool) {
    let mut watch = Watch::new(&running.name, running.changed_at);
    let mut deadline = Instant::now() + MAX_WATCH_TIME;
    let mut results = Vec::<Outcome>::new();
    for (state, facts) in states() {
        let is_current = WATCHES.lock().iter().any(|listed| Arc::ptr_eq(listed, running));
        if !is_current || Instant::now() > deadline || results.len() >= MAX_RESULTS {
            break;
        }
        let progress = watch.update(&state.sample, &facts);
        // Once there is a result, only evidence replaces it.
        let is_news = |outcome: &Outcome| {
            results
                .last()
                .is_none_or(|last| last != outcome && *outcome != Outcome::Unknown)
        };
        if let Some(outcome) = progress.outcome.filter(is_news) {
            // A pane may have changed a store on another machine.
            if !is_known_service && !watch.is_found() {
                break;
            }
            let severity = if outcome == Outcome::Recovered {
                Severity::Info
            } else {
                Severity::Warn
            };
            let record = outlet
                .record(severity)
                .field("event", "recovery")
                .field("service", running.name.as_str())
                .field("outcome", outcome.as_str());
            outlet.publish([record.body(progress.text.as_str()).finish()]);
            results.push(outcome);
            if outcome == Outcome::Recovered {
                deadline = Instant::now() + RELAPSE_TIME;
            }
        }
        let mut shown = running.progress.lock();
        if shown.outcome.is_none() {
            *shown = progress;
        }
    }
    WATCHES.lock().retain(|listed| !Arc::ptr_eq(listed, running));
}

/// Sends a command the progress of a watch, up to its first result.
fn serve(mut stream: UnixStream) -> io::Result<()> {
    let mut request = String::new();
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    BufReader::new((&stream).take(MAX_REQUEST_BYTES)).read_line(&mut request)?;
    let (name, changed_at): (String, i64) = serde_json::from_str(&request)?;
    let started = Instant::now();
    loop {
        let is_requested = |watch: &&Arc<RunningWatch>| watch.name == name && watch.changed_at.0 >= changed_at;
        let progress = WATCHES
            .lock()
            .iter()
            .find(is_requested)
            .map(|watch| watch.progress.lock().clone());
        match progress {
            Some(progress) => {
                writeln!(stream, "{}", serde_json::to_string(&progress)?)?;
                if progress.outcome.is_some() {
                    return Ok(());
                }
            }
            None if started.elapsed() > START_TIMEOUT => return Ok(()),
            None => {}
        }
        std::thread::sleep(SEND_INTERVAL);
    }
}

/// Returns the progress of the watch that this command's session keeps for a change, if it runs in one.
pub(super) fn follow(name: &str, changed_at: Timestamp) -> Option<impl Iterator<Item = Progress> + Send + use<>> {
    let mut stream = qd_command::service::connect(SERVICE.name)?;
    writeln!(stream, "{}", serde_json::json!([name, changed_at.0])).ok()?;
    let lines = BufReader::new(stream).lines();
    Some(lines.map_while(|line| serde_json::from_str(&line.ok()?).ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_leaves_a_running_watch_alone() {
        assert!(!needs_new_watch("write", true, || true));
        assert!(!needs_new_watch("configure", true, || false));
        assert!(needs_new_watch("write", false, || true));
        assert!(needs_new_watch("configure", true, || true));
        assert!(needs_new_watch("restart", true, || false));
    }
}
