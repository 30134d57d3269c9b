//! Tells a service that crashes from a program whose status is a result.

use qd_catalog::{Catalog, Role};
use qd_host_model::{Process, ProcessExit, Sample};

use super::{FailureSeries, is_crash};
use crate::{processes::is_shell, victims::is_listening};

/// Programs whose children are meant to keep running.
const SUPERVISORS: &[&str] = &[
    "init",
    "runsv",
    "s6-supervise",
    "supervise",
    "supervise-daemo",
    "supervisord",
    "systemd",
];
/// A pool replaces a worker within this many seconds.
const MAX_RESPAWN_DELAY: f64 = 0.25;
/// A parent that waits this many seconds between runs follows a schedule. The shorter time applies to status 1, which
/// commonly means "no".
const MIN_PAUSE: f64 = 1.5;
const MIN_POLL_PAUSE: f64 = 0.09;
/// A check that runs for more seconds than this also pauses for longer than it runs.
const MAX_CHECK_TIME: f64 = 2.0;
/// A restart loop starts the service and `sleep`. A parent that starts more per round has other work.
const MAX_PROCESSES_PER_RESTART: u32 = 2;
/// Shells use the statuses from this one for a program that cannot run or was killed.
const CANNOT_EXECUTE: i32 = 126;

/// The meaning of a series of unsuccessful exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    CrashLoop,
    /// A periodic job or a recycled worker looks the same. Only its output can show a failure.
    Doubtful,
    /// Each process served one connection, and its status describes the client.
    PerConnection,
}

/// Returns whether a child ran its parent's program or a part of it, as `sshd-session` is of `sshd`.
fn is_same_program(exit: &ProcessExit, parent: &Process) -> bool {
    let name = parent.info.name.as_str();
    let is_generic = is_shell(name) || Catalog::current().has_role(name, Role::Runtime);
    exit.is_fork || !is_generic && exit.name.as_ref().is_some_and(|own| own.starts_with(name))
}

pub(super) fn judge(sample: &Sample, series: &FailureSeries) -> Verdict {
    let exit = series.inner.as_ref().unwrap_or(&series.example);
    let parent = series.parent.and_then(|pid| sample.process_by_pid(pid));
    let Some(parent) = parent.filter(|it| !SUPERVISORS.contains(&it.info.name.as_str()) && !is_crash(exit)) else {
        return Verdict::CrashLoop;
    };
    let pause = series.failures.iter().map(|it| it.restart_delay).fold(0.0, f64::max);
    let is_server = is_listening(sample, parent);
    if is_same_program(exit, parent) {
        let is_respawned = series.example.is_fork && pause <= MAX_RESPAWN_DELAY;
        return if is_server && !is_respawned {
            Verdict::PerConnection
        } else {
            Verdict::Doubtful
        };
    }
    let mut rounds = series.failures.iter().zip(series.failures.iter().skip(1));
    let has_other_work = rounds.any(|(later, earlier)| {
        let indexes = later.sibling_index.zip(earlier.sibling_index);
        indexes.is_some_and(|(later, earlier)| later.saturating_sub(earlier) > MAX_PROCESSES_PER_RESTART)
    });
    let is_brief = exit.lifetime.unwrap_or_default().as_secs_f64() <= MAX_CHECK_TIME.max(pause);
    let is_doubtful = match exit.code {
        // 255 is `exit(-1)`.
        Some(CANNOT_EXECUTE..255) => false,
        Some(code) => {
            let is_scheduled = pause >= if code == 1 { MIN_POLL_PAUSE } else { MIN_PAUSE };
            // A service that cannot start fails in the same way each time, unlike a program under test.
            let is_varying = series
                .failures
                .iter()
                .any(|it| it.code.is_some_and(|other| other != code));
            is_server || is_brief && (has_other_work || is_scheduled || is_varying)
        }
        None => exit.signal.is_none(),
    };
    if is_doubtful {
        Verdict::Doubtful
    } else {
        Verdict::CrashLoop
    }
}
