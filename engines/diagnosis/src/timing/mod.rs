//! Request-to-reply times on sockets, and the function that finds where a request's time goes.
//!
//! Exchanges change with every sample, so they stay outside the window. Only the conditions that they show are stored.

mod describe;
mod trace;

use std::{collections::BTreeMap, time::Duration};

use qd_core::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::trace::{Delay, DelayKind, LocalServer, Trace, Traffic};
use crate::Endpoint;

/// A request is slow from this time on.
pub const SLOW_TIME: Duration = Duration::from_secs(1);

/// A server that holds a request for this long may do so on purpose.
pub const LONG_POLL_TIME: Duration = Duration::from_secs(9);
/// Fewer slow requests are chance.
pub const MIN_SLOW_REQUESTS: usize = 3;
/// At least one in this many exchanges of a slow listener is slow. Handshakes and health checks are exchanges too.
const MAX_EXCHANGES_PER_SLOW: usize = 4;
const RECENT_TIME: Duration = Duration::from_secs(15);
/// The ports of syslog, Graphite, Fluent Bit, statsd, GELF and Fluentd, whose clients expect no reply.
const ONE_WAY_PORTS: [u16; 8] = [514, 601, 6514, 2003, 5170, 8125, 12201, 24224];
const DNS_PORT: u16 = 53;

/// The part of a process in an exchange.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    /// It received the request.
    #[default]
    Serve,
    /// It sent the request.
    Call,
    /// It opened a connection.
    Connect,
}

/// The state of an exchange at its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The reply began.
    #[default]
    Answered,
    /// More of a reply arrived. Another exchange has its start.
    Streaming,
    /// There was none yet when it was last observed.
    Open,
    /// The connection failed or was closed first.
    Unanswered,
}

/// A request with its reply, or the sum of a thread's consecutive fast ones. Times are those of the monotonic clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Exchange {
    /// The process, or 0 if it is unknown.
    pub pid: u32,
    /// Its parent, which stands in when it has exited.
    pub ppid: u32,
    /// An ID of the thread. It is 0 if the exchange was polled.
    pub thread: u32,
    /// The process's part.
    pub side: Side,
    /// The server's address.
    pub endpoint: Endpoint,
    /// Whether the transport is UDP.
    pub is_udp: bool,
    /// An ID that is equal at both ends of a connection.
    pub link: u32,
    /// The outcome.
    pub reply: Reply,
    /// Whether the connection is new, or has carried replies.
    pub expects_reply: bool,
    /// Whether it is only the lifetime of a connection, which may have been idle.
    pub is_lifetime: bool,
    /// When the request was written or read.
    pub start: Duration,
    /// When it ended or was last observed.
    pub end: Duration,
    /// The number of requests.
    pub count: u32,
    /// The sum of their times.
    pub busy: Duration,
    /// The time before `start` in the server's accept and receive queues.
    pub queued: Duration,
    /// TCP's smoothed round-trip time.
    pub rtt: Option<Duration>,
    /// The segments that were sent again meanwhile.
    pub retransmits: u32,
    /// Whether the server's receive window was zero.
    pub is_window_closed: bool,
}

impl Exchange {
    /// Returns the time of one request, with its queue.
    #[must_use]
    pub fn time(&self) -> Duration {
        self.queued + self.busy / self.count.max(1)
    }

    /// Returns whether no reply has begun.
    #[must_use]
    pub fn lacks_reply(&self) -> bool {
        matches!(self.reply, Reply::Open | Reply::Unanswered)
    }

    /// Returns whether it is a message for which the sender does not wait, such as a log line or a metric.
    #[must_use]
    pub fn is_one_way(&self) -> bool {
        let is_sink = self.port().is_some_and(|port| ONE_WAY_PORTS.contains(&port));
        self.side != Side::Connect && self.lacks_reply() && !self.is_lookup() && (is_sink || !self.expects_reply)
    }

    /// Returns whether the server is a name server.
    #[must_use]
    pub fn is_lookup(&self) -> bool {
        self.port() == Some(DNS_PORT)
    }

    fn port(&self) -> Option<u16> {
        match self.endpoint {
            Endpoint::Tcp(address, _) => Some(address.port()),
            _ => None,
        }
    }
}

/// The recent exchanges of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timings {
    /// The monotonic time of the reading.
    pub now: Duration,
    /// The same time on the wall clock.
    pub time: Timestamp,
    /// Whether every exchange was traced. Polling misses the brief ones.
    pub is_complete: bool,
    /// Whether the observed requests are a large share of all, so that the slow ones are not merely the visible ones.
    pub is_representative: bool,
    /// The exchanges, by their start.
    pub exchanges: Vec<Exchange>,
}

impl Timings {
    /// Returns the slow requests of each listener on which they are a large share. Streams do not count.
    #[must_use]
    pub fn slow_requests(&self) -> Vec<Vec<&Exchange>> {
        let mut listeners = BTreeMap::<_, Vec<_>>::new();
        for it in &self.exchanges {
            let is_request = it.side == Side::Serve && it.reply != Reply::Streaming && !it.is_udp && !it.is_lifetime;
            if is_request && it.end + RECENT_TIME >= self.now {
                listeners.entry(&it.endpoint).or_default().push(it);
            }
        }
        let mut listeners = Vec::from_iter(listeners.into_values());
        listeners.retain_mut(|requests| {
            let count: usize = requests.iter().map(|it| it.count as usize).sum();
            requests.retain(|it| it.time() >= SLOW_TIME);
            requests.len() >= MIN_SLOW_REQUESTS && requests.len() * MAX_EXCHANGES_PER_SLOW >= count
        });
        listeners
    }
}

/// The durations of an access log's busiest slow route, or else of its busiest route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoggedLatency {
    /// The time that nearly all of the latest requests reach.
    pub recent: Duration,
    /// The part of that request's time that a proxy waited for its upstream.
    pub upstream: Option<Duration>,
    /// The median before the route became several times slower, if it did.
    pub usual: Option<Duration>,
}

impl LoggedLatency {
    /// Returns whether the route is slow, and was not before.
    #[must_use]
    pub fn has_regressed(&self) -> bool {
        self.recent >= SLOW_TIME && self.usual.is_some()
    }
}
