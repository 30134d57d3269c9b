//! The proc connector: fork, exec and exit events over netlink.
//!
//! An exit event has no name, so each process is read when it runs a program. That is rate-limited: in a fork storm the
//! thread reads events in batches, and prefers the children of parents that have had a failure.

use std::{
    collections::HashMap,
    io,
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink::SocketAddrNetlink, sockopt},
    time::ClockId,
};

use crate::events::{
    exits::{Exit, ExitSender, ExitWatcher, MAX_TRACKED, SiblingCounter},
    inspect::{Inspection, inspect},
};

/// `CN_IDX_PROC` and `CN_VAL_PROC`.
const CONNECTOR_ID: u32 = 1;
const NLMSG_DONE: u16 = 3;
/// The lengths of `nlmsghdr` and `cn_msg`.
const HEADER_BYTES: usize = 16 + 20;
const LISTEN: u32 = 1;
const IGNORE: u32 = 2;
const EVENT_ACK: u32 = 0;
const EVENT_FORK: u32 = 0x1;
const EVENT_EXEC: u32 = 0x2;
const EVENT_NONZERO_EXIT: u32 = 0x2000_0000;
const EVENT_EXIT: u32 = 0x8000_0000;

const RECEIVE_BUFFER_BYTES: usize = 2 << 20;
/// The limits below apply to each period of this length.
const BUDGET_PERIOD: Duration = Duration::from_millis(250);
/// After this many wake-ups, the thread pauses before each read.
const MAX_WAKEUPS: u32 = 150;
const BATCH_PAUSE: Duration = Duration::from_millis(10);
/// After this many events, the rest is left to overrun the socket.
const MAX_EVENTS: u32 = 10_000;
/// The processes that are read, and the further ones whose parent has had a failure.
const MAX_INSPECTIONS: u32 = 25;
/// After this time a process is known from the samples.
const TRACKING_TIME: Duration = Duration::from_secs(3);
/// How long a parent's children are preferred after one has failed.
const SUSPICION_TIME: Duration = Duration::from_secs(20);

#[derive(Debug, PartialEq, Eq)]
enum Event {
    Ack { sequence: u32, error: u32 },
    Fork { parent: u32, pid: u32 },
    Exec { pid: u32 },
    Exit { pid: u32, parent: u32, status: i32 },
}

/// Parses a message into its monotonic time and event. Events of threads and of other kinds give `None`.
fn parse(message: &[u8]) -> Option<(Duration, Event)> {
    let word = |offset: usize| Some(u32::from_ne_bytes(*message.get(offset..)?.first_chunk()?));
    let time = u64::from_ne_bytes(*message.get(HEADER_BYTES + 8..)?.first_chunk()?);
    let field = |index: usize| word(HEADER_BYTES + 16 + 4 * index);
    let event = match word(HEADER_BYTES)? {
        EVENT_ACK => Event::Ack {
            sequence: word(16 + 12)?.wrapping_sub(1),
            error: field(0)?,
        },
        EVENT_FORK if field(2) == field(3) => Event::Fork {
            parent: field(1)?,
            pid: field(3)?,
        },
        EVENT_EXEC => Event::Exec { pid: field(1)? },
        EVENT_EXIT if field(0) == field(1) => Event::Exit {
            pid: field(1)?,
            status: field(2)?.cast_signed(),
            parent: field(5)?,
        },
        _ => return None,
    };
    Some((Duration::from_nanos(time), event))
}

/// A subscribed socket.
struct Subscription(OwnedFd);

impl Subscription {
    fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let protocol = Some(net::netlink::CONNECTOR);
        let socket = net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, flags, protocol)?;
        sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER_BYTES)
            .or_else(|_| sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER_BYTES))?;
        net::bind(&socket, &SocketAddrNetlink::new(0, CONNECTOR_ID))?;
        let sequence = rustix::time::clock_gettime(ClockId::Monotonic).tv_nsec as u32;
        send(&socket, sequence, &[LISTEN])?;
        // The kernel acknowledges before `send` returns, unless it ignores the request because of a namespace.
        for _ in 0..MAX_EVENTS {
            match receive(&socket)? {
                Some((_, Event::Ack { sequence: own, error })) if own == sequence && error != 0 => break,
                Some((_, Event::Ack { sequence: own, .. })) if own == sequence => {
                    // Kernels before 6.6 ignore this filter.
                    send(&socket, 0, &[LISTEN, EVENT_FORK | EVENT_EXEC | EVENT_NONZERO_EXIT])?;
                    return Ok(Self(socket));
                }
                _ => {}
            }
        }
        Err(io::ErrorKind::PermissionDenied.into())
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // Older kernels keep building events until the listener unsubscribes.
        let _ = send(&self.0, 0, &[IGNORE]);
    }
}

fn send(socket: &OwnedFd, sequence: u32, words: &[u32]) -> rustix::io::Result<usize> {
    let length = size_of_val(words);
    let mut message = Vec::with_capacity(HEADER_BYTES + length);
    message.extend(((HEADER_BYTES + length) as u32).to_ne_bytes());
    message.extend([NLMSG_DONE, 0].into_iter().flat_map(u16::to_ne_bytes));
    let identity = [0, 0, CONNECTOR_ID, CONNECTOR_ID, 0, sequence];
    message.extend(identity.into_iter().flat_map(u32::to_ne_bytes));
    message.extend([length as u16, 0].into_iter().flat_map(u16::to_ne_bytes));
    message.extend(words.iter().flat_map(|word| word.to_ne_bytes()));
    net::sendto(socket, &message, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))
}

/// Receives one message. Those of another sender than the kernel give `None`.
fn receive(socket: &OwnedFd) -> rustix::io::Result<Option<(Duration, Event)>> {
    let mut buffer = [0; 128];
    let (length, _, sender) = net::recvfrom(socket, &mut buffer[..], RecvFlags::empty())?;
    let sender = sender.and_then(|sender| SocketAddrNetlink::try_from(sender).ok());
    Ok(sender
        .filter(|sender| sender.pid() == 0)
        .and_then(|_| parse(buffer.get(..length)?)))
}

/// Subscribes, and starts the thread.
pub(crate) fn start() -> io::Result<ExitWatcher> {
    let subscription = Subscription::open()?;
    ExitWatcher::spawn(move |sender| run(&subscription, &sender))
}

fn run(subscription: &Subscription, sender: &ExitSender) {
    let mut table = ProcessTable::default();
    let mut period_start = Instant::now();
    while sender.wait(Some(&subscription.0), None) {
        if period_start.elapsed() >= BUDGET_PERIOD {
            period_start = Instant::now();
            table.start_period();
        }
        table.spent.wakeups += 1;
        while table.spent.events < MAX_EVENTS {
            table.spent.events += 1;
            match receive(&subscription.0) {
                Ok(Some((time, event))) => table.apply(time, &event, sender),
                Ok(None) | Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => break,
                Err(Errno::NOBUFS) => {
                    sender.count_overrun();
                    // An exec event may be among the lost ones.
                    table.children.clear();
                }
                Err(_) => return,
            }
        }
        let is_storm = table.spent.wakeups >= MAX_WAKEUPS || table.spent.events >= MAX_EVENTS;
        if is_storm && !sender.wait(None, Some(BATCH_PAUSE)) {
            return;
        }
    }
}

fn monotonic_now() -> Duration {
    Duration::try_from(rustix::time::clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// A process that started recently.
#[derive(Debug)]
struct Child {
    parent: u32,
    started: Duration,
    sibling_index: u32,
    is_fork: bool,
    inspection: Option<Inspection>,
}

/// The work in the current budget period.
#[derive(Debug, Default)]
struct Spent {
    wakeups: u32,
    events: u32,
    inspections: u32,
    suspect_inspections: u32,
}

#[derive(Debug, Default)]
struct ProcessTable {
    children: HashMap<u32, Child>,
    siblings: SiblingCounter,
    /// The time of each parent's last failed child.
    suspects: HashMap<u32, Duration>,
    spent: Spent,
}

impl ProcessTable {
    fn start_period(&mut self) {
        self.spent = Spent::default();
        let now = monotonic_now();
        self.suspects
            .retain(|_, time| now.saturating_sub(*time) < SUSPICION_TIME);
        self.children
            .retain(|_, child| now.saturating_sub(child.started) < TRACKING_TIME);
    }

    fn apply(&mut self, time: Duration, event: &Event, sender: &ExitSender) {
        match *event {
            Event::Ack { .. } => {}
            Event::Fork { parent, pid } => {
                if self.children.len() >= MAX_TRACKED {
                    let oldest = self.children.values().map(|child| child.started).min().unwrap_or(time);
                    let middle = oldest + time.saturating_sub(oldest) / 2;
                    self.children.retain(|_, child| child.started > middle);
                }
                let child = Child {
                    parent,
                    started: time,
                    sibling_index: self.siblings.next(parent),
                    is_fork: true,
                    inspection: self.children.get(&parent).and_then(|parent| parent.inspection.clone()),
                };
                self.children.insert(pid, child);
            }
            Event::Exec { pid } => self.exec(pid),
            Event::Exit { pid, parent, status } => {
                let child = self.children.remove(&pid);
                if status != 0 {
                    self.fail(time, pid, parent, status, child, sender);
                }
            }
        }
    }

    fn exec(&mut self, pid: u32) {
        let Some(parent) = self.children.get(&pid).map(|child| child.parent) else {
            return;
        };
        let grandparent = self.children.get(&parent).map(|parent| parent.parent);
        let is_suspect = [Some(parent), grandparent]
            .iter()
            .flatten()
            .any(|pid| self.suspects.contains_key(pid));
        let spent = if is_suspect {
            &mut self.spent.suspect_inspections
        } else {
            &mut self.spent.inspections
        };
        let inspection = (*spent < MAX_INSPECTIONS).then(|| inspect(pid)).flatten();
        *spent += u32::from(inspection.is_some());
        if let Some(child) = self.children.get_mut(&pid) {
            child.is_fork = false;
            child.inspection = inspection;
        }
    }

    fn fail(&mut self, time: Duration, pid: u32, parent: u32, status: i32, child: Option<Child>, sender: &ExitSender) {
        // The event has no parent if that has already waited for the process.
        let ppid = Some(parent)
            .filter(|parent| *parent != 0)
            .or(child.as_ref().map(|child| child.parent));
        if let Some(ppid) = ppid.filter(|_| self.suspects.len() < MAX_TRACKED) {
            self.suspects.insert(ppid, time);
        }
        let now = Instant::now();
        sender.send(Exit {
            at: now.checked_sub(monotonic_now().saturating_sub(time)).unwrap_or(now),
            pid,
            ppid,
            status,
            lifetime: child.as_ref().map(|child| time.saturating_sub(child.started)),
            sibling_index: child.as_ref().map(|child| child.sibling_index),
            is_fork: child.as_ref().is_some_and(|child| child.is_fork),
            inspection: child.and_then(|child| child.inspection),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: u32, fields: &[u32]) -> Vec<u8> {
        let mut message = vec![0; HEADER_BYTES];
        message.extend([kind, 0].into_iter().flat_map(u32::to_ne_bytes));
        message.extend(7_u64.to_ne_bytes());
        message.extend(fields.iter().flat_map(|field| field.to_ne_bytes()));
        message
    }

    #[test]
    fn threads_and_cut_messages_are_ignored() {
        let exit = message(EVENT_EXIT, &[20, 20, 256, 17, 11, 10]);
        let expected = Event::Exit {
            pid: 20,
            parent: 10,
            status: 256,
        };
        assert_eq!(parse(&exit), Some((Duration::from_nanos(7), expected)));
        assert!((0..exit.len()).all(|length| parse(&exit[..length]).is_none()));
        assert_eq!(parse(&message(EVENT_EXIT, &[21, 20, 256, 17, 11, 10])), None);
        assert_eq!(parse(&message(EVENT_FORK, &[10, 10, 21, 20])), None);
    }
}
