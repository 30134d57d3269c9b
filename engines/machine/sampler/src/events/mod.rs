//! Process exits and OOM kills between two samples.
//!
//! Exits come from the best source that the kernel allows:
//!
//! 1. The proc connector, which reports every process. It needs the initial user, pid and network namespaces, and
//!    `CAP_NET_ADMIN`. Linux 6.6 dropped that requirement, but some later kernels have it again.
//! 2. From Linux 6.15, a pidfd for each new pid. This misses processes that run for only a few milliseconds.
//! 3. Sampled processes that another one with the same parent and command replaces. Their status is unknown.

mod connector;
mod exits;
mod inspect;
mod oom;
mod pidfd;
mod replaced;

use std::sync::Arc;

use qd_host_model::{Process, Sample};

use exits::ExitWatcher;
use oom::OomWatcher;

/// Watches for process exits and OOM kills. It starts with the first sample, and stops its thread when dropped.
#[derive(Debug, Default)]
pub struct EventWatcher {
    started: Option<(ExitSource, OomWatcher)>,
    /// The processes of the previous sample.
    processes: Vec<Arc<Process>>,
}

/// A source of exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExitMethod {
    /// The proc connector.
    Connector,
    /// A pidfd for each new pid.
    Pidfd,
    /// The differences between samples.
    Samples,
}

#[derive(Debug)]
enum ExitSource {
    Thread(ExitMethod, ExitWatcher),
    Samples,
    /// As `Samples`, because the system has refused the thread of a better method.
    WithoutThread,
}

impl ExitSource {
    fn start(best: ExitMethod) -> Self {
        let connector = || (best <= ExitMethod::Connector).then(connector::start)?.ok();
        if let Some(watcher) = connector() {
            return Self::Thread(ExitMethod::Connector, watcher);
        }
        match (best <= ExitMethod::Pidfd).then(pidfd::start) {
            Some(Ok(watcher)) => Self::Thread(ExitMethod::Pidfd, watcher),
            Some(Err(error)) if error.kind() == std::io::ErrorKind::WouldBlock => Self::WithoutThread,
            _ => Self::Samples,
        }
    }
}

impl EventWatcher {
    /// Starts watching at once, with `best` or else the next method that is available.
    #[must_use]
    pub fn start(best: ExitMethod) -> Self {
        Self {
            started: Some((ExitSource::start(best), OomWatcher::open())),
            processes: Vec::new(),
        }
    }

    /// Returns the method in use, once watching has started.
    #[must_use]
    pub fn exit_method(&self) -> Option<ExitMethod> {
        self.started.as_ref().map(|(source, _)| match source {
            ExitSource::Thread(method, _) => *method,
            ExitSource::Samples | ExitSource::WithoutThread => ExitMethod::Samples,
        })
    }

    /// Fills in the exits and OOM kills of a sample that is otherwise complete. It does not block.
    pub fn complete(&mut self, sample: &mut Sample) {
        let (source, oom) = self
            .started
            .get_or_insert_with(|| (ExitSource::start(ExitMethod::Connector), OomWatcher::open()));
        let vanished = vanished(&self.processes, &sample.processes);
        match source {
            ExitSource::Thread(method, watcher) => {
                watcher.complete(sample, &self.processes);
                if *method == ExitMethod::Pidfd {
                    let notice = "Programs that crash within 20 ms of their start can be missed.";
                    sample.notices.push(notice.to_owned());
                }
                if !watcher.is_running() {
                    *source = ExitSource::Samples;
                }
            }
            ExitSource::WithoutThread => {
                sample.exits = replaced::find(sample, &self.processes, &vanished);
                let notice =
                    "Exit statuses are unknown and short crashes are missed, because no thread can be started.";
                sample.notices.push(notice.to_owned());
            }
            ExitSource::Samples => {
                sample.exits = replaced::find(sample, &self.processes, &vanished);
                let notice = "Exit statuses are unknown and short crashes are missed, because the kernel reports \
                              exits only to root outside a container.";
                sample.notices.push(if qd_root::is_offered() {
                    format!("{notice} Press # for the root view.")
                } else {
                    notice.to_owned()
                });
            }
        }
        oom.complete(sample, &vanished);
        if !is_same_list(&self.processes, &sample.processes) {
            self.processes.clone_from(&sample.processes);
        }
    }
}

fn is_same_list(a: &[Arc<Process>], b: &[Arc<Process>]) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| Arc::ptr_eq(a, b))
}

/// Returns the earlier processes that have ended, or are zombies now. Both lists are ordered by pid.
fn vanished<'a>(earlier: &'a [Arc<Process>], current: &[Arc<Process>]) -> Vec<&'a Arc<Process>> {
    let mut current = current.iter().peekable();
    let is_gone = |old: &&Arc<Process>| {
        if current.next_if(|new| Arc::ptr_eq(new, old)).is_some() {
            return false;
        }
        while current.next_if(|new| new.id.pid < old.id.pid).is_some() {}
        old.state != 'Z'
            && current
                .next_if(|new| new.id == old.id)
                .is_none_or(|new| new.state == 'Z')
    };
    earlier.iter().filter(is_gone).collect()
}

/// Returns the process with a pid from a list that is ordered by pid.
fn by_pid(processes: &[Arc<Process>], pid: u32) -> Option<&Arc<Process>> {
    processes.get(processes.binary_search_by_key(&pid, |process| process.id.pid).ok()?)
}
