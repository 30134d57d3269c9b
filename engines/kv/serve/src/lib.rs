//! The replicated store's network server: TiKV and PD gRPC for unmodified clients, Prometheus metrics, and a JSON API
//! for operators.
//!
//! One listener serves all members of the process. Each request names its store.

mod admin;
mod convert;
mod engine;
mod listen;
mod metrics;
mod pd;
mod peer_auth;
mod peers;
mod socket;
mod status;
mod tikv;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use qd_kv::Cluster;
use qd_kv_wire::tls::Acceptor;

pub use admin::{AdminCommand, MAX_LISTED_VERSIONS};
pub use engine::{EngineConfig, EngineError, KvEngine, SessionOptions};
pub use listen::{ListenConfig, ListenError, Server};
pub use peer_auth::Secret;
pub use peers::{AddressBook, RemoteNodes};
pub use socket::is_network_address;
pub use status::{NodeStatus, PeerReport, PeerStatus, RegionStatus, SlowRequest, Status};

/// The request handler.
#[derive(Debug, Clone)]
pub(crate) struct Frontend(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    cluster: Cluster,
    /// The address advertised to clients.
    address: String,
    started: i64,
    /// Nodes in other processes, in a multi-process cluster.
    others: Option<RemoteNodes>,
    tls: Option<Acceptor>,
    http: qd_http::HttpServer,
    browsers: socket::BrowserFilter,
    /// Absent outside a session.
    handover: Option<qd_os::handover::Connections>,
    /// The number of follower and stale reads served.
    replica_reads: AtomicU64,
    failures: metrics::FailureCounters,
    /// Whether the engine's check of the data directory hangs.
    is_directory_hung: AtomicBool,
}

/// The scope of a status request or command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Cluster,
    /// This process only. The request came from another process and is not forwarded.
    Local,
}

impl Frontend {
    fn others(&self, scope: Scope) -> Option<&RemoteNodes> {
        self.0.others.as_ref().filter(|_| scope == Scope::Cluster)
    }

    /// Appends a node's failure to a message, since it is usually the cause.
    fn explained(&self, what: impl std::fmt::Display) -> String {
        self.cluster()
            .failure()
            .map_or_else(|| what.to_string(), |why| format!("{what}; {why}"))
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.0.cluster
    }
}
