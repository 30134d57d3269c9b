//! An engine that attaches to an etcd v3 cluster over gRPC: member status, keys and their history, watches, leases,
//! alarms and administrative actions.
//!
//! It stores nothing. Each member is polled directly ([`probe`]), so detecting a failure does not depend on another
//! member. The messages are written by hand ([`proto`]) with the field numbers of etcd's `rpc.proto` and `kv.proto`
//! (API 3.4). Fields that newer servers add are ignored.

mod actions;
mod attachment;
mod engine;
mod identity;
mod keys;
mod leases;
mod local;
mod measures;
mod open_status;
mod pool;
mod probe;
mod proto;
mod rpc;
mod session;
mod snapshot;
mod status;
mod watch;

use qd_kv_wire::{dial, metrics};

pub use attachment::Attachment;
pub use engine::{Config, EtcdEngine, User};
pub use leases::VisibleLease;
pub use local::{LOCAL_TUNNEL, k3s_endpoint, serve_root_worker};
pub use qd_kv_wire::{dial::SetupError, tls::Tls};
pub use session::{Session, Step};
pub use snapshot::verify_snapshot;
