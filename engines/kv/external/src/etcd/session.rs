//! A key-value client for etcd, used by one-shot commands.

use std::sync::Arc;

use qd_kv_view::{CommandError, Entry, Expect, after, prefix_end};
use qd_kv_wire::PageSize;

use crate::etcd::{
    Config, SetupError,
    dial::{Dialer, Tunnel},
    keys::{self, RANGE, TXN, Write, entry, range_end},
    pool::{MemberPool, MemberRoute, read_error, write_error},
    proto::{
        DeleteRequest, DeleteResponse, EmptyRequest, Members, OnlyHeader, Op, OpResponse, PutRequest, RangeRequest,
        RangeResponse, RequestOp, TxnRequest, TxnResponse, signed, unsigned,
    },
    rpc::{Client, Login, RPC_TIMEOUT, RpcError},
    watch::{Update, Watcher},
};

/// Limits of a page of [`Session::survey`]. etcd walks the rest of the range for each page, so they are large.
const SURVEY_PAGE_KEYS: usize = 8192;
const SURVEY_PAGE_BYTES: usize = 8 << 20;

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Reads a key.
    Get(Vec<u8>),
    /// Writes a key.
    Put(Vec<u8>, Vec<u8>),
    /// Deletes a key.
    Delete(Vec<u8>),
}

/// A client that tries its endpoints in order. Clones share the connections.
///
/// Calls fail with [`CommandError::Unavailable`] if no member is reachable, [`CommandError::Refused`] if etcd rejects
/// the request, and [`CommandError::Unknown`] if a write got no response.
#[derive(Clone)]
pub struct Session(pub(crate) Arc<MemberPool>);

/// etcd rejects an empty key. The smallest valid key is a zero byte.
fn first(key: &[u8]) -> Vec<u8> {
    key.max(&[0]).to_vec()
}

impl Session {
    /// Creates a client that connects on first use. Must be called within a Tokio runtime.
    /// Fails if an endpoint or a certificate is invalid.
    pub fn new(config: Config) -> Result<Self, SetupError> {
        Self::with_tunnel(config, None)
    }

    /// Like [`Session::new`], with a function that opens the connections.
    pub fn with_tunnel(config: Config, tunnel: Option<Tunnel>) -> Result<Self, SetupError> {
        let (dialer, login) = (
            Dialer::new(&config.tls)?.with_tunnel(tunnel),
            Arc::new(Login::new(config.user)),
        );
        let route = |name: String| {
            Ok(MemberRoute {
                node: 0,
                client: Client::new(dialer.channel_to(&name)?, Arc::clone(&login)),
                name,
            })
        };
        let pool = MemberPool::default();
        pool.routes.store(Arc::new(
            config
                .endpoints
                .into_iter()
                .map(route)
                .collect::<Result<_, SetupError>>()?,
        ));
        Ok(Self(Arc::new(pool)))
    }

    /// Reads a key at a revision (0 for the latest).
    pub async fn get(&self, key: &[u8], revision: u64) -> Result<Option<Entry>, CommandError> {
        keys::read(&self.0, key, revision).await.map_err(|f| read_error(&f))
    }

    /// Writes a key and returns the revision.
    pub async fn put(&self, key: Vec<u8>, value: Vec<u8>) -> Result<u64, CommandError> {
        let put = PutRequest {
            key,
            value,
            lease: 0,
            ignore_lease: false,
        };
        let done: OnlyHeader = self
            .0
            .write("/etcdserverpb.KV/Put", put, RPC_TIMEOUT)
            .await
            .map_err(|f| write_error(&f))?;
        Ok(unsigned(done.header.unwrap_or_default().revision))
    }

    /// Returns up to `limit` keys of a range at one revision (0 for the latest). An empty `end` is unbounded.
    pub async fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        revision: u64,
    ) -> Result<Vec<Entry>, CommandError> {
        let (mut all, mut revision) = (Vec::<Entry>::new(), signed(revision));
        let mut page = PageSize::default();
        while all.len() < limit {
            let step = page.limit(limit - all.len());
            let ask = RangeRequest {
                key: all.last().map_or_else(|| first(start), |e| after(&e.key)),
                range_end: range_end(end.to_vec()),
                limit: step as i64,
                revision,
                ..RangeRequest::default()
            };
            let found: RangeResponse = match self.0.read(RANGE, ask, RPC_TIMEOUT).await {
                // A timeout may also be due to the size.
                Err(RpcError::TooLarge | RpcError::Lost(_)) if page.shrink() => continue,
                response => response.map_err(|f| read_error(&f))?,
            };
            page.observe(found.kvs.iter().map(|kv| kv.value.len()));
            if revision == 0 {
                revision = found.header.unwrap_or_default().revision;
            }
            let last = found.kvs.len() < step;
            all.extend(found.kvs.into_iter().map(entry));
            if last {
                break;
            }
        }
        Ok(all)
    }

    /// Returns the client URLs of all members. It needs no quorum.
    pub async fn client_urls(&self) -> Result<Vec<String>, CommandError> {
        let list: Members = self
            .0
            .read(crate::etcd::probe::MEMBER_LIST, EmptyRequest {}, RPC_TIMEOUT)
            .await
            .map_err(|f| read_error(&f))?;
        Ok(list.members.into_iter().flat_map(|member| member.client_urls).collect())
    }

    /// Returns the current revision.
    pub async fn revision(&self) -> Result<u64, CommandError> {
        match keys::newest(&self.0).await {
            // An empty transaction needs no permission, but fails at the quota.
            Err(RpcError::Refused(_)) => Ok(self.txn(&[]).await?.1),
            result => result.map_err(|f| read_error(&f)),
        }
    }

    /// Counts the keys of a range at one revision (0 for the latest). An empty `end` is unbounded.
    pub async fn count(&self, start: &[u8], end: &[u8], revision: u64) -> Result<u64, CommandError> {
        let request = RangeRequest {
            key: first(start),
            range_end: range_end(end.to_vec()),
            revision: signed(revision),
            count_only: true,
            ..RangeRequest::default()
        };
        let found: RangeResponse = self
            .0
            .read(RANGE, request, RPC_TIMEOUT)
            .await
            .map_err(|f| read_error(&f))?;
        Ok(unsigned(found.count))
    }

    /// Deletes a key, also while the store is full. Returns the number of deleted keys.
    pub async fn delete(&self, key: Vec<u8>) -> Result<u64, CommandError> {
        self.delete_range(key, Vec::new()).await
    }

    /// Deletes all keys with a prefix, and returns their number.
    pub async fn delete_prefix(&self, prefix: &[u8]) -> Result<u64, CommandError> {
        self.delete_range(first(prefix), range_end(prefix_end(prefix))).await
    }

    async fn delete_range(&self, key: Vec<u8>, range_end: Vec<u8>) -> Result<u64, CommandError> {
        let request = DeleteRequest { key, range_end };
        let done: Result<DeleteResponse, _> = self.0.write("/etcdserverpb.KV/DeleteRange", request, RPC_TIMEOUT).await;
        Ok(unsigned(done.map_err(|f| write_error(&f))?.deleted))
    }

    /// Passes all keys with a prefix to `visit`, in order and page by page, and leaves the server idle half the time.
    /// It needs no quorum, and the pages may have different revisions.
    pub async fn survey(&self, prefix: &[u8], visit: &mut (dyn FnMut(&[Entry]) + Send)) -> Result<(), CommandError> {
        let (mut key, mut limit) = (first(prefix), 32);
        loop {
            let request = RangeRequest {
                key: key.clone(),
                range_end: range_end(prefix_end(prefix)),
                limit: limit as i64,
                serializable: true,
                ..RangeRequest::default()
            };
            let begun = tokio::time::Instant::now();
            let found: RangeResponse = match self.0.read(RANGE, request, RPC_TIMEOUT).await {
                Err(RpcError::TooLarge | RpcError::Lost(_)) if limit > 32 => {
                    limit = 32;
                    continue;
                }
                response => response.map_err(|f| read_error(&f))?,
            };
            let resume_at = begun + 2 * begun.elapsed();
            let page = Vec::from_iter(found.kvs.into_iter().map(entry));
            visit(&page);
            match page.last() {
                Some(last) if last.key < key => {
                    return Err(CommandError::Refused(
                        "invalid response: keys are out of order".to_owned(),
                    ));
                }
                Some(last) if page.len() >= limit => key = after(&last.key),
                _ => return Ok(()),
            }
            let bytes: usize = page.iter().map(|entry| entry.key.len() + entry.value.len()).sum();
            limit = (limit * SURVEY_PAGE_BYTES / bytes.max(1)).clamp(1, SURVEY_PAGE_KEYS.min(limit * 4));
            tokio::time::sleep_until(resume_at).await;
        }
    }

    /// Compares and swaps a key (`None` expects no value). Returns whether it swapped, and the previous value.
    pub async fn swap(
        &self,
        key: &[u8],
        expected: Option<&[u8]>,
        value: &[u8],
    ) -> Result<(bool, Option<Vec<u8>>), CommandError> {
        let mut found = self.get(key, 0).await?.map(Box::new);
        while found.as_ref().map(|e| e.value.as_slice()) == expected {
            match keys::write(
                &self.0,
                key.to_vec(),
                Write::Put(value.to_vec()),
                found.map_or(Expect::Absent, Expect::Same),
            )
            .await
            {
                Err(CommandError::Changed(now)) => found = now,
                done => return done.map(|_| (true, expected.map(<[u8]>::to_vec))),
            }
        }
        Ok((false, found.map(|e| e.value)))
    }

    /// Runs the operations atomically. Returns the value for each [`Step::Get`], and the revision.
    pub async fn txn(&self, steps: &[Step]) -> Result<(Vec<Option<Vec<u8>>>, u64), CommandError> {
        let op = |step: &Step| match step.clone() {
            Step::Get(key) => Op::Range(RangeRequest {
                key,
                ..RangeRequest::default()
            }),
            Step::Put(key, value) => Op::Put(PutRequest {
                key,
                value,
                lease: 0,
                ignore_lease: false,
            }),
            Step::Delete(key) => Op::Delete(DeleteRequest {
                key,
                range_end: Vec::new(),
            }),
        };
        let ask = TxnRequest {
            success: steps.iter().map(|s| RequestOp { request: Some(op(s)) }).collect(),
            ..TxnRequest::default()
        };
        let done: TxnResponse = self.0.write(TXN, ask, RPC_TIMEOUT).await.map_err(|f| write_error(&f))?;
        let values = done.responses.into_iter().filter_map(|r| match r.response? {
            OpResponse::Range(mut r) => Some(r.kvs.pop().map(|kv| kv.value)),
            _ => None,
        });
        Ok((values.collect(), unsigned(done.header.unwrap_or_default().revision)))
    }

    /// Calls `changed` with the key, value and revision of every change below a prefix after `since`, or from now on.
    /// Reconnects after an outage, and calls `notify` when the connection is lost or back. Ends if the cluster refuses
    /// the watch, or has compacted changes that were not read yet.
    pub async fn watch(
        &self,
        prefix: &[u8],
        since: Option<u64>,
        mut changed: impl FnMut(&[u8], Option<&[u8]>, u64),
        mut notify: impl FnMut(&str),
    ) -> CommandError {
        let from = since.map_or(0, |revision| signed(revision).saturating_add(1));
        let mut watcher = match Watcher::start(Arc::clone(&self.0), prefix.to_vec(), from).await {
            Ok(watcher) => watcher,
            Err(fault) => return read_error(&fault),
        };
        loop {
            match watcher.next().await {
                Ok(Update::Changes(events)) => {
                    for event in events {
                        let kv = event.kv.unwrap_or_default();
                        changed(
                            &kv.key,
                            (event.kind == 0).then_some(&kv.value),
                            unsigned(kv.mod_revision),
                        );
                    }
                }
                Ok(Update::Compacted(revision)) => {
                    return CommandError::Refused(format!("revisions before {revision} have been compacted"));
                }
                Ok(Update::Notice(text)) => notify(&text),
                Err(fault) => return read_error(&fault),
            }
        }
    }
}
