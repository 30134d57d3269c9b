//! An engine that is attached to a real etcd v3 cluster by gRPC: what its members say of themselves, its keys and their
//! history, watches, leases, alarms, and what can be done to the cluster.
//!
//! It keeps nothing of its own. Every member is asked for its status by itself ([`probe`]), so that one that is gone is known
//! by its own silence and not by another's word. The protocol's messages are written out by hand ([`proto`]) with the numbers
//! of etcd's `rpc.proto` and `kv.proto` (API 3.4; newer servers say more, which is passed by).

mod act;
mod engine;
mod keys;
mod picture;
mod probe;
mod proto;
mod reach;
mod rpc;
mod session;
mod watch;

use qd_kv_wire::{dial, metrics};

pub use engine::{Config, EtcdEngine, User};
pub use qd_kv_wire::{dial::SetupError, tls::Tls};
pub use session::{Session, Step};
