//! Leases, and writes that attach keys to them.

use std::time::Duration;

use futures::{StreamExt, stream};
use qd_kv_view::{CommandError, Entry, Lease};

use crate::etcd::{
    Session,
    keys::TXN,
    pool::{read_error, write_error},
    proto::{
        EmptyRequest, GrantRequest, GrantResponse, Leases, OnlyHeader, Op, PutRequest, RequestOp, TimeToLiveRequest,
        TimeToLiveResponse, TxnRequest, signed, unsigned,
    },
    rpc::RPC_TIMEOUT,
};

/// The number of leases whose details are requested at a time.
const LEASE_REQUESTS: usize = 16;

/// A lease as far as the user may see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VisibleLease {
    /// The lease. Its list of keys is empty unless they are known.
    pub lease: Lease,
    /// Whether the user may read all of its keys.
    pub are_keys_known: bool,
}

impl Session {
    /// Returns up to `limit` leases, sorted by ID.
    pub async fn leases(&self, limit: usize) -> Result<Vec<Lease>, CommandError> {
        self.read_leases(limit, |id| self.lease(id)).await
    }

    /// Returns all leases, sorted by ID, including those whose keys this user may not read.
    pub async fn visible_leases(&self) -> Result<Vec<VisibleLease>, CommandError> {
        self.read_leases(usize::MAX, |id| self.visible_lease(id)).await
    }

    async fn read_leases<T, F>(&self, limit: usize, read: impl Fn(u64) -> F) -> Result<Vec<T>, CommandError>
    where
        F: Future<Output = Result<Option<T>, CommandError>>,
    {
        let found: Result<Leases, _> = self
            .0
            .read("/etcdserverpb.Lease/LeaseLeases", EmptyRequest {}, RPC_TIMEOUT)
            .await;
        let found = found.map_err(|error| read_error(&error))?.leases;
        let mut ids = Vec::from_iter(found.iter().map(|lease| lease.id.cast_unsigned()));
        ids.sort_unstable();
        let (mut all, mut responses) = (Vec::new(), stream::iter(ids).map(read).buffered(LEASE_REQUESTS));
        while all.len() < limit
            && let Some(lease) = responses.next().await
        {
            all.extend(lease?);
        }
        Ok(all)
    }

    /// Returns a lease with its keys, unless it has expired.
    pub async fn lease(&self, id: u64) -> Result<Option<Lease>, CommandError> {
        self.read_lease(TimeToLiveRequest {
            id: id.cast_signed(),
            keys: true,
        })
        .await
    }

    /// Like [`Session::lease`], but leaves the keys out if etcd refuses to list them.
    pub async fn visible_lease(&self, id: u64) -> Result<Option<VisibleLease>, CommandError> {
        let (found, are_keys_known) = match self.lease(id).await {
            Err(CommandError::Refused(_)) => {
                let request = TimeToLiveRequest {
                    id: id.cast_signed(),
                    keys: false,
                };
                (self.read_lease(request).await?, false)
            }
            result => (result?, true),
        };
        Ok(found.map(|lease| VisibleLease { lease, are_keys_known }))
    }

    /// Returns the remaining time of a lease, unless it has expired. This needs no access to its keys.
    pub async fn time_to_live(&self, id: u64) -> Result<Option<Duration>, CommandError> {
        let lease = self
            .read_lease(TimeToLiveRequest {
                id: id.cast_signed(),
                keys: false,
            })
            .await?;
        Ok(lease.map(|lease| lease.left))
    }

    async fn read_lease(&self, request: TimeToLiveRequest) -> Result<Option<Lease>, CommandError> {
        let found = self
            .0
            .read("/etcdserverpb.Lease/LeaseTimeToLive", request, RPC_TIMEOUT)
            .await;
        let TimeToLiveResponse {
            id,
            left,
            granted,
            mut keys,
        } = found.map_err(|error| read_error(&error))?;
        keys.sort();
        Ok(u64::try_from(left).ok().map(|left| Lease {
            id: id.cast_unsigned(),
            granted: Duration::from_secs(unsigned(granted)),
            left: Duration::from_secs(left),
            keys,
        }))
    }

    /// Creates a lease and returns its ID.
    pub async fn grant(&self, seconds: u64) -> Result<u64, CommandError> {
        let request = GrantRequest { ttl: signed(seconds) };
        let granted: Result<GrantResponse, _> = self
            .0
            .write("/etcdserverpb.Lease/LeaseGrant", request, RPC_TIMEOUT)
            .await;
        Ok(granted.map_err(|error| write_error(&error))?.id.cast_unsigned())
    }

    /// Writes the entries' keys and values atomically, each attached to its lease. Returns the revision.
    pub async fn put_entries(&self, entries: Vec<Entry>) -> Result<u64, CommandError> {
        let put = |Entry { key, value, lease, .. }| RequestOp {
            request: Some(Op::Put(PutRequest {
                key,
                value,
                lease: lease.unwrap_or(0).cast_signed(),
                ignore_lease: false,
            })),
        };
        let request = TxnRequest {
            success: entries.into_iter().map(put).collect(),
            ..TxnRequest::default()
        };
        let done: OnlyHeader = self
            .0
            .write(TXN, request, RPC_TIMEOUT)
            .await
            .map_err(|error| write_error(&error))?;
        Ok(unsigned(done.header.unwrap_or_default().revision))
    }
}
