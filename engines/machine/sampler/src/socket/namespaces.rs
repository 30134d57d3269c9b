//! The TCP listeners of other network namespaces.

use std::{collections::BTreeMap, os::fd::AsFd, thread};

use qd_host_model::{ProcessId, Sample, Socket};
use qd_inspect::{
    Dir, is_denied,
    sockets::{DiagSocket, SocketFilter},
};
use rustix::{
    io::{Errno, Result},
    thread::{LinkNameSpaceType, move_into_link_name_space},
};

use crate::{Context, process::ProcessTable};

const MAX_NAMESPACES: usize = 256;
const MAX_LISTENERS: usize = 256;
/// The number of namespaces that are read in one tick.
const BUDGET: usize = 6;
/// Ticks between reads of a namespace in which no process has run and no connection waits.
const IDLE_PERIOD: u64 = 15;

#[derive(Default)]
struct Namespace {
    listeners: Vec<Socket>,
    read_at: Option<u64>,
    is_denied: bool,
    is_cut: bool,
}

#[derive(Default)]
pub(super) struct ForeignListeners {
    namespaces: BTreeMap<u64, Namespace>,
    /// Whether the system has refused the thread for the last read.
    pub(super) lacks_thread: bool,
}

impl ForeignListeners {
    pub(super) fn sockets(&self) -> impl Iterator<Item = &Socket> {
        self.namespaces.values().flat_map(|namespace| &namespace.listeners)
    }

    /// Reads the namespaces that are due, and returns whether any listener changed.
    pub(super) fn refresh(&mut self, cx: &Context, processes: &ProcessTable, sample: &mut Sample) -> bool {
        let current = processes.foreign_namespaces(|namespaces| namespaces.network);
        let count = self.namespaces.len();
        self.namespaces.retain(|inode, _| current.contains_key(inode));
        let mut has_changed = self.namespaces.len() != count;

        let mut due = Vec::new();
        for (inode, foreign) in current.iter().take(MAX_NAMESPACES) {
            let known = self.namespaces.entry(*inode).or_default();
            let has_waiting = known.listeners.iter().any(|listener| listener.receive_queue > 0);
            let is_due =
                |at: u64| cx.tick - at >= IDLE_PERIOD || (!known.is_denied && (has_waiting || foreign.ran_at > at));
            if known.read_at.is_none_or(is_due) {
                due.push((known.read_at, *inode, foreign.process));
            }
        }
        due.sort_unstable();
        due.truncate(if cx.is_first() { MAX_NAMESPACES } else { BUDGET });
        self.lacks_thread = false;
        if !due.is_empty() {
            // The thread ends afterwards, so nothing stays in a namespace and keeps it alive.
            let read = || {
                due.iter()
                    .map(|(_, inode, id)| (*inode, listeners(&cx.proc, *inode, *id)))
                    .collect::<Vec<_>>()
            };
            let results = thread::scope(|scope| thread::Builder::new().spawn_scoped(scope, read).ok()?.join().ok());
            self.lacks_thread = results.is_none();
            for (inode, result) in results.unwrap_or_default() {
                let known = self.namespaces.entry(inode).or_default();
                known.read_at = Some(cx.tick);
                known.is_denied = result.as_ref().is_err_and(|error| is_denied(*error));
                let mut listeners = result.unwrap_or_default();
                known.is_cut = listeners.len() > MAX_LISTENERS;
                listeners.truncate(MAX_LISTENERS);
                has_changed |= listeners != known.listeners;
                known.listeners = listeners;
            }
        }
        if self.namespaces.values().any(|namespace| namespace.is_denied) {
            let remedy = qd_root::remedy(qd_root::Capability::SysAdmin);
            let notice = format!("The listeners of other network namespaces are hidden; {remedy}.");
            sample.notices.push(notice);
        }
        if current.len() > MAX_NAMESPACES || self.namespaces.values().any(|namespace| namespace.is_cut) {
            sample.notices.push(format!(
                "Only {MAX_LISTENERS} listeners each of {MAX_NAMESPACES} other network namespaces are listed."
            ));
        }
        has_changed
    }
}

/// Moves the calling thread into the network namespace of a process, and lists its listeners.
fn listeners(proc: &Dir, inode: u64, process: ProcessId) -> Result<Vec<Socket>> {
    let namespace = proc.file(format!("{}/ns/net", process.pid))?;
    if rustix::fs::fstat(&namespace)?.st_ino != inode {
        return Err(Errno::SRCH);
    }
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
    let mut listeners = Vec::new();
    DiagSocket::open()?.dump(SocketFilter::TCP_LISTENERS, &mut |socket| {
        if listeners.len() <= MAX_LISTENERS {
            listeners.push(Socket {
                namespace: Some(inode),
                ..socket
            });
        }
    })?;
    Ok(listeners)
}
