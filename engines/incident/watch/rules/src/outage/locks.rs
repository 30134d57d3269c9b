//! Chains and cycles of file locks, and database sessions that wait for a lock.

use std::{collections::BTreeMap, sync::Arc};

use qd_core::Severity;
use qd_diagnosis::{Text, text};
use qd_host_model::{
    Process, Sample, Socket,
    evidence::{FileLock, SessionState},
};
use qd_services::ancestors;

use super::{list, main_process, pid_label, processes::is_working};
use crate::{
    context::Context,
    observation::{Observation, seconds},
    processes::label,
    quotes::{LONG_QUOTE, SHORT_QUOTE, quote},
    table::outage::{DEADLOCK, IDLE_TRANSACTION, LOCK_WAIT},
};

/// Jobs that take turns are information, until this many wait or one has waited for this many seconds.
const MIN_QUEUE: usize = 3;
const LONG_WAIT: f64 = 300.0;

pub(super) fn observe(context: &Context<'_>, found: &mut Vec<Observation>) {
    files(context, found);
    let mut by_server = BTreeMap::<_, Vec<_>>::new();
    for session in &context.evidence.waits.sessions {
        if let Some(process) = context.sample.process_by_pid(session.pid) {
            by_server.entry(process.ppid).or_default().push(session);
        }
    }
    found.extend(
        by_server
            .into_iter()
            .filter_map(|(server, all)| sessions(context, server, &all)),
    );
}

/// Returns whether sessions of a database wait for a lock, and none is seen to be a client's. Both are main processes.
///
/// The client's connections may be idle in a pool, and the database then serves it as usual.
pub(super) fn only_others_wait(
    sample: &Sample,
    sessions: &[SessionState],
    database: &Process,
    client: &Process,
) -> bool {
    let sessions = sessions.iter().filter(|session| session.is_waiting);
    let backends = sessions.filter_map(|session| sample.process_by_pid(session.pid));
    let own = backends.filter(|backend| backend.ppid == database.id.pid);
    let waiting = Vec::from_iter(own.map(|backend| backend.id));
    let sockets = sample.sockets.iter();
    let blocked = sockets.filter(|socket| socket.owner.is_some_and(|owner| waiting.contains(&owner)));
    let peers = Vec::from_iter(blocked.filter_map(Socket::canonical_peer));
    let sockets = sample.sockets.iter();
    let callers = sockets.filter(|socket| socket.canonical_local().is_some_and(|local| peers.contains(&local)));
    let mut owners = callers.filter_map(|socket| sample.process(socket.owner?));
    !waiting.is_empty() && owners.all(|owner| main_process(sample, owner).id != client.id)
}

/// Returns the lock that the holder of another one waits for, itself or in a `flock` command below it.
fn next_lock(context: &Context<'_>, index: usize) -> Option<usize> {
    let (sample, locks) = (context.sample, &context.evidence.waits.locks);
    let holder = locks[index].holder?;
    let is_holder = |pid: &u32| {
        let Some(waiter) = sample.process_by_pid(*pid) else {
            return false;
        };
        // Another thread of the holder may release the lock.
        *pid == holder && waiter.threads == 1
            || waiter.info.name == "flock" && ancestors(sample, waiter).take(2).any(|it| it.id.pid == holder)
    };
    locks.iter().position(|lock| lock.waiters.iter().any(is_holder))
}

fn files(context: &Context<'_>, found: &mut Vec<Observation>) {
    let (sample, locks) = (context.sample, &context.evidence.waits.locks);
    // By the lock at the head of the chain, and whether that is part of a cycle.
    let mut chains = BTreeMap::<_, Vec<&FileLock>>::new();
    for (index, lock) in locks.iter().enumerate() {
        let path = std::iter::successors(Some(index), |index| next_lock(context, *index));
        let path: Vec<_> = path.take(2 * locks.len()).collect();
        let in_cycle = path.iter().skip(locks.len()).min();
        chains
            .entry((*in_cycle.or(path.last()).unwrap_or(&index), in_cycle.is_some()))
            .or_default()
            .push(lock);
    }
    for ((head, is_cycle), chain) in chains {
        let (head, waited) = (&locks[head], locks[head].duration.as_secs_f64());
        let waiting: Vec<_> = chain
            .iter()
            .flat_map(|it| it.waiters.iter().chain(&it.contenders))
            .copied()
            .collect();
        let path = quote(&head.path, SHORT_QUOTE);
        let holder = head.holder.and_then(|pid| sample.process_by_pid(pid));
        let (rule, summary) = match waiting.len() {
            count if is_cycle => (
                &DEADLOCK,
                text!("{subject} is in a deadlock on file locks, with {} waiting", count),
            ),
            count if holder.is_some() => (
                &LOCK_WAIT,
                text!("{subject} holds the lock on {}, with {} waiting", path, count),
            ),
            1 => (&LOCK_WAIT, text!("A process waits for the lock on {}", path)),
            count => (&LOCK_WAIT, text!("{} processes wait for the lock on {}", count, path)),
        };
        if waited < rule.threshold {
            continue;
        }
        let mut observation = Observation::new(rule, &quote(&head.path, LONG_QUOTE), summary);
        holder.inspect(|holder| observation.blame(holder));
        let is_stuck = (waiting.len() >= MIN_QUEUE || waited >= LONG_WAIT)
            && !head.holder.is_some_and(|pid| is_working(context, pid));
        if !is_cycle && !is_stuck {
            observation.condition.severity = Severity::Info;
        }
        observation.started = Some(context.now - waited - 1.0);
        observation.involved = waiting;
        for lock in chain.iter().take(4) {
            observation.note(format!(
                "{} has held the lock on {} for at least {}. Waiting for it: {}.",
                lock.holder
                    .map_or("An unknown process".to_owned(), |pid| pid_label(sample, pid)),
                quote(&lock.path, LONG_QUOTE),
                seconds(lock.duration.as_secs_f64()),
                list(
                    lock.waiters
                        .iter()
                        .chain(&lock.contenders)
                        .map(|pid| pid_label(sample, *pid))
                ),
            ));
        }
        super::insert(found, observation);
    }
}

fn sessions(context: &Context<'_>, server: u32, all: &[&SessionState]) -> Option<Observation> {
    let sample = context.sample;
    let describe = |it: &&SessionState| format!("{} ({})", pid_label(sample, it.pid), quote(&it.activity, SHORT_QUOTE));
    let longest = |all: &[&SessionState]| all.iter().map(|it| it.duration.as_secs_f64()).fold(0.0, f64::max);
    let (waiting, mut others): (Vec<&SessionState>, Vec<_>) = all.iter().partition(|it| it.is_waiting);
    let server = sample.process_by_pid(server)?;
    if waiting.is_empty() {
        others.retain(|it| it.is_idle_in_transaction && it.duration.as_secs_f64() >= IDLE_TRANSACTION.threshold);
        let summary = text!(
            "{subject} has a session idle in transaction for at least {}",
            seconds(longest(&others))
        );
        let mut observation = Observation::for_process(&IDLE_TRANSACTION, server, summary);
        observation.started = Some(context.now - longest(&others) - 1.0);
        observation.note(format!("Sessions: {}.", list(others.iter().map(describe))));
        return (!others.is_empty()).then_some(observation);
    }
    let is_replication = waiting.iter().all(|it| it.activity.contains("waiting for"));
    let object = if is_replication {
        "a synchronous standby"
    } else {
        "a lock"
    };
    let summary = match waiting.len() {
        1 => text!("{subject}: a database session waits for {}", object),
        count => text!("{subject}: {} database sessions wait for {}", count, object),
    };
    let mut observation = Observation::for_process(&LOCK_WAIT, server, summary);
    observation.started = Some(context.now - longest(&waiting) - 1.0);
    observation.escalate_if(waiting.len() >= MIN_QUEUE);
    observation.note(format!(
        "Waiting for at least {}: {}.",
        seconds(longest(&waiting)),
        list(waiting.iter().map(describe))
    ));
    observation.condition.advice = Some(if is_replication {
        text!("Next: `qd db replication pid:{}` shows the standbys.", server.id.pid)
    } else {
        blocker_advice(server)
    });
    if !others.is_empty() && !is_replication {
        let candidates = list(others.iter().map(describe));
        observation.note(format!(
            "Inference: the holder is a session that is open and does not run: {candidates}."
        ));
    }
    (waiting.len() >= MIN_QUEUE || longest(&waiting) >= LOCK_WAIT.threshold).then_some(observation)
}

/// Describes a database in which the statements of a client have waited for a lock until they timed out.
///
/// MySQL shows nothing of its sessions outside, and PostgreSQL's titles miss the waits that a short timeout ends.
pub(super) fn timed_out(server: &Arc<Process>, client: &Process) -> Observation {
    let summary = text!("{subject}: statements time out waiting for a lock");
    let mut observation = Observation::for_process(&LOCK_WAIT, server, summary);
    observation.note(format!(
        "Inference: {} logs that timeout, and is connected to no other local server of this kind.",
        label(client)
    ));
    observation.condition.advice = Some(blocker_advice(server));
    observation
}

fn blocker_advice(server: &Process) -> Text {
    text!(
        "Next: `qd db pid:{}` shows the session that holds the lock, and can end it.",
        server.id.pid
    )
}

#[cfg(test)]
mod tests {
    use qd_host_model::{ProcessId, ProcessInfo};

    use super::*;

    fn process(pid: u32, ppid: u32, name: &str) -> Arc<Process> {
        let info = ProcessInfo {
            name: name.to_owned(),
            ..ProcessInfo::default()
        };
        Arc::new(Process {
            id: ProcessId { pid, start_ticks: 0 },
            ppid,
            info: Arc::new(info),
            ..Process::default()
        })
    }

    #[test]
    fn an_idle_connection_does_not_wait_for_a_lock() {
        let (database, shop, report) = (process(10, 1, "db"), process(20, 1, "shop"), process(30, 1, "report"));
        let (idle, blocked) = (process(11, 10, "db"), process(12, 10, "db"));
        let socket = |(owner, local, peer): (&Arc<Process>, u16, u16)| Socket {
            local: Some(([127, 0, 0, 1], local).into()),
            peer: Some(([127, 0, 0, 1], peer).into()),
            owner: Some(owner.id),
            ..Socket::default()
        };
        let ends = [
            (&shop, 5, 5432),
            (&idle, 5432, 5),
            (&report, 6, 5432),
            (&blocked, 5432, 6),
        ];
        let sample = Sample {
            processes: [&database, &idle, &blocked, &shop, &report].map(Arc::clone).to_vec(),
            sockets: Arc::new(ends.map(socket).to_vec()),
            ..Sample::default()
        };
        let sessions = [SessionState {
            pid: blocked.id.pid,
            is_waiting: true,
            ..SessionState::default()
        }];
        assert!(only_others_wait(&sample, &sessions, &database, &shop));
        assert!(!only_others_wait(&sample, &sessions, &database, &report));
        // The lock is then one on a file.
        assert!(!only_others_wait(&sample, &[], &database, &shop));
    }
}
