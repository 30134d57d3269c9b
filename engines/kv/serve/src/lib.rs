//! The replicated store behind a socket: TiKV's and PD's gRPC for their unmodified clients, metrics for Prometheus, and a few
//! questions and orders in JSON for whoever operates the cluster.
//!
//! One listener serves all of it, for all members of the process: a request names the store it is for.

mod convert;
mod engine;
mod listen;
mod metrics;
mod operate;
mod pd;
mod peers;
mod seal;
mod socket;
mod status;
mod tikv;
mod watch;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use qd_kv::Cluster;
use qd_kv_wire::tls::Acceptor;

pub use engine::{EngineConfig, EngineError, KvEngine, SessionOptions};
pub use listen::{Listen, ListenError, Server};
pub use operate::Order;
pub use peers::Others;
pub use seal::Secret;
pub use status::{NodeStatus, PeerSays, PeerStatus, RegionStatus, SlowRequest, Status};

/// What answers.
#[derive(Debug, Clone)]
pub(crate) struct Front(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    cluster: Cluster,
    /// Where clients are told to come.
    address: String,
    started: i64,
    /// Nodes of other processes, if there may be some.
    others: Option<Others>,
    tls: Option<Acceptor>,
    http: qd_http::HttpServer,
    browsers: socket::BrowserFilter,
    /// Absent outside a session.
    handover: Option<qd_os::handover::Connections>,
    /// Reads that were answered as follower or stale reads.
    replica_reads: AtomicU64,
}

/// Whom a question or an order concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Cluster,
    /// This process alone: it comes from another one, and is not sent on.
    Local,
}

impl Front {
    fn others(&self, scope: Scope) -> Option<&Others> {
        self.0.others.as_ref().filter(|_| scope == Scope::Cluster)
    }

    /// A sentence with the failure of a node behind it, which is the cause as a rule.
    fn explained(&self, what: impl std::fmt::Display) -> String {
        self.cluster()
            .failure()
            .map_or_else(|| what.to_string(), |why| format!("{what}; {why}"))
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.0.cluster
    }
}
