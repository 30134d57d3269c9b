//! Follows a request through the calls that were made during it. No protocol is parsed, so this is an inference.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use super::{Exchange, Reply, SLOW_TIME, Side};
use crate::{Endpoint, Entity};

const MAX_DEPTH: usize = 8;
/// The most requests that are followed, and the most calls that are examined for each.
const MAX_TRACES: usize = 7;
const MAX_CALLS: usize = 512;
/// The error of a traced time, and of a polled or summed one.
const TRACED_SLACK: Duration = Duration::from_millis(20);
const COARSE_SLACK: Duration = Duration::from_millis(150);
/// A request is passed to another thread within this time.
const MAX_HANDOVER: Duration = Duration::from_millis(250);
/// From this many calls for one request, their number is the problem unless each is slow.
const MIN_REPEATED_CALLS: u32 = 30;
const MAX_REPEATED_TIME: Duration = Duration::from_millis(50);
/// A server that has not replied for this long is silent.
const SILENT_TIME: Duration = Duration::from_secs(5);
/// TCP's shortest retransmission timeout.
const MIN_RTO: Duration = Duration::from_millis(200);
/// A shorter round trip may be a delayed acknowledgement.
const MIN_SLOW_RTT: Duration = Duration::from_millis(50);

/// The server behind an address of this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalServer {
    /// Its service, unless that is hidden or nothing listens.
    pub service: Option<Entity>,
    /// The connections in its accept queue.
    pub backlog: u32,
}

/// Exchanges, with the services at their ends.
#[derive(Debug, Clone, Default)]
pub struct Traffic<'a> {
    /// The exchanges, by their start.
    pub exchanges: &'a [Exchange],
    /// The service of each pid.
    pub services: BTreeMap<u32, Entity>,
    /// The addresses that are on this machine.
    pub servers: BTreeMap<&'a Endpoint, LocalServer>,
}

/// The way in which a hop spends time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DelayKind {
    /// It has the request, and waits for no known peer.
    #[default]
    Processing,
    /// It has not read the request yet.
    Queue,
    /// It does not reply.
    Silence,
    /// It does not accept the connection, or does so late.
    Connect,
    /// It is called many times.
    Repetition,
    /// The packets are slow or lost.
    Network,
}

/// The time that a request spends at one hop.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delay {
    /// The way in which it is spent.
    pub kind: DelayKind,
    /// The hop's service, if it is on this machine and visible.
    pub service: Option<Entity>,
    /// Whether the hop is on another machine.
    pub is_remote: bool,
    /// The services that wait for it, from the entry on.
    pub callers: Vec<Entity>,
    /// The longest exchange with it.
    pub exchange: Exchange,
    /// The time.
    pub time: Duration,
    /// The number of calls.
    pub calls: u32,
    /// For a queue: the threads behind it that serve one request at a time.
    pub workers: usize,
}

impl Delay {
    /// Returns the name of the service, or else the address.
    #[must_use]
    pub fn name(&self) -> String {
        (self.service.as_ref()).map_or_else(|| self.exchange.endpoint.to_string(), |it| it.short_name().to_owned())
    }
}

/// The parts of one request's time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trace {
    /// The request at the entry.
    pub request: Exchange,
    /// The parts, along the path.
    pub delays: Vec<Delay>,
    /// The largest part. If that is a queue whose workers wait for another hop, it is that hop.
    pub blamed: Delay,
    /// The time in that queue, if the blame passed through one.
    pub queued: Option<Duration>,
}

fn slack(it: &Exchange) -> Duration {
    if it.thread == 0 || it.count > 1 {
        COARSE_SLACK
    } else {
        TRACED_SLACK
    }
}

fn contains(outer: &Exchange, inner: &Exchange) -> bool {
    let slack = slack(outer).max(slack(inner));
    let outlives = inner.reply == Reply::Open && outer.reply != Reply::Open;
    inner.start + slack >= outer.start && inner.start <= outer.end && inner.end <= outer.end + slack && !outlives
}

fn overlap(it: &Exchange, start: Duration, end: Duration) -> Duration {
    it.end.min(end).saturating_sub(it.start.max(start))
}

fn scale(time: Duration, part: Duration, whole: Duration) -> Duration {
    if whole.is_zero() {
        time
    } else {
        time.mul_f64(part.div_duration_f64(whole))
    }
}

/// Gives each call its share of a request. The calls come longest first, and one that runs beside a longer one has none.
fn shares<'a>(request: &Exchange, calls: impl Iterator<Item = &'a Exchange>) -> Vec<(&'a Exchange, Duration)> {
    let (mut shares, mut left) = (Vec::<(&Exchange, Duration)>::new(), request.busy);
    for call in calls {
        let single = shares.iter().filter(|(it, _)| it.count == 1);
        let covered = single.map(|(it, _)| overlap(it, call.start, call.end)).sum();
        let free = overlap(call, request.start, request.end).saturating_sub(covered);
        let share = scale(call.busy, free, call.end.saturating_sub(call.start)).min(left);
        if !share.is_zero() && share >= call.busy / 4 {
            left -= share;
            shares.push((call, share));
        }
    }
    shares
}

impl<'a> Traffic<'a> {
    /// Follows some of the requests, and returns a typical one of those that blame the same hop most often.
    #[must_use]
    pub fn blame(&self, requests: &[&Exchange]) -> Option<Trace> {
        let chosen = requests.iter().step_by(requests.len().div_ceil(MAX_TRACES).max(1));
        let mut by_hop = BTreeMap::<_, Vec<_>>::new();
        for trace in chosen.map(|it| self.trace(it)) {
            by_hop
                .entry((trace.blamed.name(), trace.blamed.kind as u8))
                .or_default()
                .push(trace);
        }
        let weight = |all: &Vec<Trace>| (all.len(), all.iter().map(|it| it.blamed.time).max());
        let mut traces = by_hop.into_values().max_by_key(weight)?;
        traces.sort_by_key(|it| it.request.time());
        Some(traces.swap_remove(traces.len() / 2))
    }

    /// Returns the service that took part in an exchange.
    #[must_use]
    pub fn service(&self, exchange: &Exchange) -> Option<&Entity> {
        let listener = || {
            self.servers
                .get(&exchange.endpoint)
                .filter(|_| exchange.side == Side::Serve)
        };
        self.services
            .get(&exchange.pid)
            .or_else(|| listener()?.service.as_ref())
    }

    fn trace(&self, request: &Exchange) -> Trace {
        let largest = |all: &[Delay]| all.iter().max_by_key(|it| it.time).cloned().unwrap_or_default();
        let delays = self.split(request, &[]);
        let (mut blamed, mut queued) = (largest(&delays), None);
        for _ in 0..MAX_DEPTH {
            let Some(read) = self.blocker(&blamed) else { break };
            let next = largest(&self.split(&read, &blamed.callers));
            if next.service == blamed.service || next.time < SLOW_TIME {
                break;
            }
            (queued, blamed) = (Some(blamed.time), next);
        }
        // Each of many calls also costs its caller time.
        let is_loop = |it: &&Delay| {
            it.kind == DelayKind::Repetition
                && it.callers.last() == blamed.service.as_ref()
                && it.time * 3 >= blamed.time
        };
        let blamed = delays.iter().find(is_loop).cloned().unwrap_or(blamed);
        Trace {
            request: request.clone(),
            delays,
            blamed,
            queued,
        }
    }

    /// Returns a request that keeps a worker from a queue.
    fn blocker(&self, queue: &Delay) -> Option<Exchange> {
        if queue.kind != DelayKind::Queue {
            return None;
        }
        let ahead = self
            .ahead_of(&queue.exchange)
            .into_iter()
            .filter(|it| !it.is_lifetime || it.expects_reply);
        // Workers that hung before the measurement began may show only by their calls.
        let stuck = || {
            let is_stuck = |it: &&Exchange| {
                it.side != Side::Serve && it.reply == Reply::Open && !it.is_one_way() && it.busy >= queue.time
            };
            let calls = self
                .exchanges
                .iter()
                .filter(is_stuck)
                .filter(|it| queue.service.is_some() && self.service(it) == queue.service.as_ref());
            let calls = Vec::from_iter(calls.take(MAX_CALLS));
            let count = |call: &&Exchange| calls.iter().filter(|it| it.endpoint == call.endpoint).count();
            calls.iter().copied().max_by_key(count).filter(|it| count(it) > 1)
        };
        // A request that was read before the first poll seems longer, since its time in the queue counts as work.
        let is_whole =
            |it: &Exchange| it.thread == 0 && !it.queued.is_zero() && !it.lacks_reply() && it.busy >= SLOW_TIME;
        Some(Exchange {
            queued: Duration::ZERO,
            ..ahead.max_by_key(|it| (is_whole(it), it.busy)).or_else(stuck)?.clone()
        })
    }

    /// Returns the exchanges that began during another.
    fn during(&self, outer: &Exchange) -> &'a [Exchange] {
        let all = self.exchanges;
        let rest = &all[all.partition_point(|it| it.start + COARSE_SLACK < outer.start)..];
        &rest[..rest.partition_point(|it| it.start <= outer.end)]
    }

    /// Returns the requests that each kept a thread to themselves while another was queued.
    fn ahead_of(&self, queued: &Exchange) -> Vec<&'a Exchange> {
        let is_request = |it: &&Exchange| it.side == Side::Serve && it.reply != Reply::Streaming;
        let is_exclusive = |it: &&Exchange| {
            let mut later = self.during(it).iter().filter(is_request);
            it.thread == 0
                || !later.any(|next| next.thread == it.thread && next.start > it.start && next.start < it.end)
        };
        let arrival = queued.start.saturating_sub(queued.queued);
        (self.exchanges.iter().filter(is_request))
            .filter(|it| it.endpoint == queued.endpoint && !overlap(it, arrival, queued.start).is_zero())
            .take(MAX_CALLS)
            .filter(is_exclusive)
            .collect()
    }

    /// Returns the calls that were made for a request, each with its share of the time.
    fn calls_for(&self, request: &Exchange) -> Vec<(&'a Exchange, Duration)> {
        let service = self.service(request);
        let is_own = |it: &Exchange| match request.thread {
            0 => service.is_some() && self.service(it) == service,
            _ => it.pid == request.pid || it.ppid == request.pid,
        };
        let is_call = |it: &&Exchange| it.side != Side::Serve && !it.is_one_way() && is_own(it);
        let (mut calls, mut outside): (Vec<_>, Vec<_>) = self
            .during(request)
            .iter()
            .filter(is_call)
            .partition(|it| contains(request, it));
        let is_concurrent =
            |it: &&Exchange| it.side == Side::Serve && it.start <= request.end && it.end >= request.start;
        let requests = Vec::from_iter(self.exchanges.iter().filter(is_concurrent).filter(|it| is_own(it)));
        // A loop of long polls continues after the request, and belongs to no other.
        outside.retain(|call| call.end > request.end && call.count == 1 && call.reply != Reply::Streaming);
        outside.truncate(MAX_CALLS);
        outside.retain(|call| !requests.iter().any(|it| contains(it, call)));
        calls.sort_by_key(|it| Reverse(it.busy));
        calls.truncate(MAX_CALLS);
        calls.retain(|call| {
            let is_foreign = call.thread != request.thread;
            let is_loop = |it: &&Exchange| {
                it.endpoint == call.endpoint && (it.link == call.link || is_foreign && it.thread == call.thread)
            };
            let is_closer = |it: &&Exchange| {
                it.thread == call.thread && it.busy < request.busy / 2 && it.busy >= call.busy && contains(it, call)
            };
            let is_unrelated = is_foreign
                && request.reply == Reply::Open
                && call.count == 1
                && call.start > request.start + MAX_HANDOVER;
            !(is_unrelated || outside.iter().any(is_loop) || requests.iter().any(is_closer))
        });
        // A connection that was merely open explains less than a call that was timed.
        calls.sort_by_key(|it| it.is_lifetime);
        let direct = shares(request, calls.iter().copied().filter(|it| it.thread == request.thread));
        if direct.iter().map(|(_, share)| *share).sum::<Duration>() >= request.busy / 4 {
            return direct;
        }
        shares(request, calls.into_iter())
    }

    /// Returns whether a call has no reply, and is unlikely to get one.
    fn is_silent(&self, call: &Exchange) -> bool {
        let is_given_up =
            |it: &Exchange| it.reply == Reply::Unanswered && it.busy >= SLOW_TIME && it.endpoint == call.endpoint;
        let limit = if call.is_lookup() { SLOW_TIME * 2 } else { SILENT_TIME };
        call.reply == Reply::Unanswered
            || call.reply == Reply::Open && (call.busy >= limit || self.exchanges.iter().any(is_given_up))
    }

    /// Returns a call as its server saw it. NAT may have changed the address.
    fn served(&self, call: &Exchange) -> Option<Exchange> {
        let is_peer = |it: &&Exchange| {
            let is_linked = it.link == call.link || it.is_udp && it.endpoint.accepts(&call.endpoint);
            it.side == Side::Serve && is_linked && it.count == 1 && it.start + slack(it) >= call.start
        };
        let peers = self.during(call).iter().filter(is_peer);
        let Some(peer) = peers.max_by_key(|it| overlap(it, call.start, call.end)) else {
            // A queue is served in order, so a request is not in it if a later one has been read.
            let is_later = |it: &Exchange| {
                it.side == Side::Serve
                    && it.endpoint == call.endpoint
                    && it.port().is_some()
                    && it.start > call.start + it.queued + SLOW_TIME
            };
            let is_queued = self.servers.get(&call.endpoint)?.backlog > 0 && !self.during(call).iter().any(is_later);
            return is_queued.then(|| Exchange {
                endpoint: call.endpoint.clone(),
                start: call.end,
                end: call.end,
                queued: call.busy,
                ..Exchange::default()
            });
        };
        // Only TCP records when a request arrived.
        let queued = if peer.port().is_some() && !peer.is_udp {
            peer.queued
        } else {
            peer.start.saturating_sub(call.start)
        };
        Some(Exchange { queued, ..peer.clone() })
    }

    fn split(&self, request: &Exchange, callers: &[Entity]) -> Vec<Delay> {
        let mut own = Delay {
            service: self.service(request).cloned(),
            callers: callers.to_vec(),
            exchange: request.clone(),
            time: request.busy / request.count.max(1),
            calls: 1,
            ..Delay::default()
        };
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        if callers.len() < MAX_DEPTH && request.count == 1 {
            for (call, share) in self.calls_for(request) {
                groups.entry(&call.endpoint).or_default().push((call, share));
                own.time = own.time.saturating_sub(share);
            }
        }
        let mut delays = Vec::new();
        if !request.queued.is_zero() {
            let mut threads = Vec::from_iter(self.ahead_of(request).into_iter().map(|it| it.thread));
            threads.sort_unstable();
            threads.dedup();
            delays.push(Delay {
                kind: DelayKind::Queue,
                time: request.queued,
                workers: threads.iter().filter(|it| **it != 0).count(),
                ..own.clone()
            });
        }
        let callers = Vec::from_iter(callers.iter().chain(&own.service).cloned());
        delays.push(own);
        for calls in groups.values() {
            delays.extend(self.split_calls(calls, &callers, request.busy));
        }
        delays
    }

    /// Splits the time of the calls to one address as that of the longest, which comes first.
    fn split_calls(&self, calls: &[(&Exchange, Duration)], callers: &[Entity], whole: Duration) -> Vec<Delay> {
        let (call, time) = (calls[0].0, calls.iter().map(|(_, share)| *share).sum::<Duration>());
        let requests = calls.iter().filter(|(it, _)| it.side == Side::Call);
        let count: u32 = requests.map(|(it, _)| it.count).sum();
        let local = self.servers.get(&call.endpoint);
        let is_far = call
            .rtt
            .is_some_and(|rtt| rtt >= MIN_SLOW_RTT && rtt * 2 >= call.time());
        // The timeout doubles with each retransmission, which bounds the time that they explain.
        let backoff = MIN_RTO * (1 << call.retransmits.min(10));
        let is_lossy = call.retransmits > 0 && call.time() >= MIN_RTO && backoff * 2 >= call.time();

        let kind = if count >= MIN_REPEATED_CALLS && time / count <= MAX_REPEATED_TIME && call.time() < time / 4 {
            DelayKind::Repetition
        } else if local.is_none() && (is_far || is_lossy) && !(call.side == Side::Connect && call.lacks_reply()) {
            DelayKind::Network
        } else if call.side == Side::Connect {
            DelayKind::Connect
        } else if self.is_silent(call) && (local.is_none() || call.is_udp) {
            DelayKind::Silence
        } else {
            DelayKind::Processing
        };
        if matches!(kind, DelayKind::Processing | DelayKind::Silence)
            && time >= whole / 10
            && let Some(served) = self.served(call).filter(|it| it.time() >= call.time() / 2)
        {
            let mut delays = self.split(&served, callers);
            delays
                .iter_mut()
                .for_each(|it| it.time = scale(it.time, time, served.time()));
            return delays;
        }
        vec![Delay {
            kind,
            service: local.and_then(|it| it.service.clone()),
            is_remote: local.is_none(),
            callers: callers.to_vec(),
            exchange: call.clone(),
            time,
            calls: count,
            workers: 0,
        }]
    }
}
