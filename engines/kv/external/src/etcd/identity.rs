//! Checks which cluster is at an address before a connection carries a login or a request.
//!
//! A member can advertise an address at which another etcd listens, and an address can change hands between two
//! connections. So each connection is checked on its own. This detects mistakes: only TLS stops a server that lies.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::stream;
use parking_lot::Mutex;
use qd_grpc::{ready, streaming, unary};
use qd_kv_view::NodeId;
use tokio::time::timeout;
use tonic::{Request, Status, transport::Channel};

use crate::etcd::{
    dial::{Address, Dialer},
    metrics,
    probe::STATUS,
    proto::{EmptyRequest, OnlyHeader, WatchCreate, WatchOp, WatchRequest, WatchResponse},
    rpc::{RpcError, fault, is_connect_error, unverified},
    watch::WATCH,
};

const WATCH_TIMEOUT: Duration = Duration::from_millis(1500);
/// The start of the error for a named endpoint of another cluster.
pub(crate) const MISMATCH: &str = "cluster ID mismatch";

pub(crate) fn mismatch_message(shown: u64, found: u64) -> String {
    format!("{MISMATCH}: this pane shows cluster {shown:x}, and found {found:x}; open a new pane for it")
}

/// The source of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressSource {
    /// The user named it. It is used unless it reports another cluster.
    User,
    /// This member advertises it. It is used only once it reports the cluster or the member.
    Member(NodeId),
}

/// The checked connection to one address.
pub(crate) struct CheckedLink {
    dialer: Dialer,
    address: Address,
    source: AddressSource,
    /// The ID of the cluster that responded first, shared by all links.
    cluster: Arc<OnceLock<u64>>,
    /// A channel that has passed the check, and cannot reconnect.
    channel: Mutex<Option<Channel>>,
    /// Held during a check, so that concurrent requests share its connection.
    check_lock: tokio::sync::Mutex<()>,
}

impl CheckedLink {
    pub(crate) fn new(dialer: Dialer, address: Address, source: AddressSource, cluster: Arc<OnceLock<u64>>) -> Self {
        Self {
            dialer,
            address,
            source,
            cluster,
            channel: Mutex::default(),
            check_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the channel that has passed the check, if there is one. Its connection may have closed.
    pub(crate) fn current(&self) -> Option<Channel> {
        self.channel.lock().clone()
    }

    /// Returns whether the address was discovered, and has not shown yet that it belongs to the cluster.
    pub(crate) fn is_unverified(&self) -> bool {
        self.source != AddressSource::User && self.channel.lock().is_none()
    }

    /// Makes the next request open and check a new connection.
    pub(crate) fn reset(&self) {
        *self.channel.lock() = None;
    }

    /// Returns the current channel, or else connects and checks the server.
    pub(crate) async fn connect(&self) -> Result<Channel, Status> {
        let _guard = self.check_lock.lock().await;
        if let Some(channel) = self.current() {
            return Ok(channel);
        }
        let channel = self.dialer.single_connection(&self.address);
        let channel = channel.map_err(|error| unverified(&error.to_string()))?;
        self.check(cluster_id(&channel).await?).await?;
        *self.channel.lock() = Some(channel.clone());
        Ok(channel)
    }

    async fn check(&self, found: Option<u64>) -> Result<(), Status> {
        let address = &self.address;
        match (self.source, found) {
            (AddressSource::User, None) => Ok(()),
            (AddressSource::User, Some(found)) => match *self.cluster.get_or_init(|| found) {
                shown if shown == found => Ok(()),
                shown => Err(unverified(&mismatch_message(shown, found))),
            },
            (AddressSource::Member(_), Some(found)) if self.cluster.get() == Some(&found) => Ok(()),
            (AddressSource::Member(_), Some(found)) => Err(unverified(&format!(
                "it advertises {address}, which belongs to another cluster, {found:x}"
            ))),
            // A learner serves no watch, and may demand a login for its status.
            (AddressSource::Member(member), None) => {
                let sample = metrics::read(&self.dialer, address).await;
                if sample.and_then(|sample| sample.member_id()) == Some(member) {
                    return Ok(());
                }
                Err(unverified(&format!(
                    "it advertises {address}, which does not show that it belongs to this cluster"
                )))
            }
        }
    }
}

/// Returns the cluster ID that a server reports without a login, if any. Fails if the connection does.
pub(crate) async fn cluster_id(channel: &Channel) -> Result<Option<u64>, Status> {
    let watch_error = match timeout(WATCH_TIMEOUT, rejected_watch(channel)).await {
        Ok(Ok(id)) if id != 0 => return Ok(Some(id)),
        Ok(Err(error)) => Some(error),
        Ok(Ok(_)) | Err(_) => None,
    };
    let request = Request::new(EmptyRequest {});
    match unary::<_, OnlyHeader>(ready(channel.clone()).await?, STATUS, request).await {
        Ok(status) => Ok(status.header.map(|header| header.cluster_id).filter(|id| *id != 0)),
        // The channel has used its one connection, so the first error has the cause.
        Err(error) if is_connect_error(&error) => Err(watch_error.unwrap_or(error)),
        Err(error) if matches!(fault(&error), RpcError::Lost(_)) => Err(error),
        Err(_) => Ok(None),
    }
}

/// Requests a watch on an empty range, and returns the cluster ID in the header of its rejection.
///
/// From 3.5.28 and 3.6, etcd demands a login for a status. Every version sends this header without one.
async fn rejected_watch(channel: &Channel) -> Result<u64, Status> {
    let request = WatchRequest {
        request: Some(WatchOp::Create(WatchCreate {
            key: b"b".to_vec(),
            range_end: b"a".to_vec(),
            ..WatchCreate::default()
        })),
    };
    let request = Request::new(stream::iter([request]));
    let mut responses = streaming::<_, WatchResponse>(ready(channel.clone()).await?, WATCH, request).await?;
    let first = responses.message().await?;
    Ok(first.and_then(|first| first.header).unwrap_or_default().cluster_id)
}
