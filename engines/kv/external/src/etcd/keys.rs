//! Keys: listing them as a tree, reading, writing by compare-and-set, and their history.

use std::time::Duration;

use qd_core::Timestamp;
use qd_kv_view::{Answer, CommandError, Entry, Expect, List, Listing, Page, Reply, Row, Version, VersionKind};

use crate::etcd::{
    pool::{MemberPool, read_error, write_error},
    proto::{
        Compare, CompareTarget, DeleteRequest, KeyValue, Op, OpResponse, PutRequest, RangeRequest, RangeResponse,
        RequestOp, TxnRequest, TxnResponse, signed, unsigned,
    },
    rpc::{RPC_TIMEOUT, RpcError, next},
    watch,
};

pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
/// Maximum bytes of a value in a listing.
const MAX_LISTED_VALUE: usize = 4096;
/// Values per request. etcd allows 128 operations in a transaction.
const VALUES_PER_TXN: usize = 32;

pub(crate) fn entry(kv: KeyValue) -> Entry {
    Entry {
        size: Some(kv.value.len() as u64),
        key: kv.key,
        value: kv.value,
        modified: unsigned(kv.mod_revision),
        created: Some(unsigned(kv.create_revision)),
        version: Some(unsigned(kv.version)),
        lease: Some(kv.lease.cast_unsigned()).filter(|l| *l != 0),
    }
}

/// Converts a range end to etcd's form, where a single zero byte means unbounded.
pub(crate) fn range_end(to: Vec<u8>) -> Vec<u8> {
    match to.is_empty() {
        true => vec![0],
        false => to,
    }
}

/// Lists a page of keys at one revision. Reads the keys first, then the values of the visible ones.
pub(crate) async fn list(pool: &MemberPool, list: List) -> Reply {
    let mut revision = signed(list.at.unwrap_or(0));
    let mut listing = Listing::new(list);
    while let Some(scan) = listing.scan() {
        let ask = RangeRequest {
            // etcd rejects an empty key. The smallest valid key is a zero byte.
            key: if scan.from.is_empty() { vec![0] } else { scan.from },
            range_end: range_end(scan.to),
            limit: i64::try_from(scan.limit).unwrap_or(i64::MAX),
            revision,
            keys_only: true,
            ..RangeRequest::default()
        };
        let found: RangeResponse = pool.read(RANGE, ask, RPC_TIMEOUT).await.map_err(|f| read_error(&f))?;
        if revision == 0 {
            revision = found.header.unwrap_or_default().revision;
        }
        let names = found.kvs.into_iter().map(|kv| Entry {
            size: None,
            ..entry(kv)
        });
        listing.take(names.collect());
    }
    let mut page = listing.finish(unsigned(revision));
    values(pool, &mut page, revision).await?;
    Ok(Answer::Page(page))
}

/// Reads the values of a page's keys. If a batch is too large, reads them one by one and skips oversized ones.
async fn values(pool: &MemberPool, page: &mut Page, revision: i64) -> Result<(), CommandError> {
    let mut keys: Vec<&mut Entry> = page
        .rows
        .iter_mut()
        .filter_map(|row| match row {
            Row::Key(entry) => Some(entry),
            Row::Folder(_) => None,
        })
        .collect();
    let mut at = 0;
    let mut step = VALUES_PER_TXN;
    while at < keys.len() {
        let end = (at + step).min(keys.len());
        let part = &mut keys[at..end];
        let read = |entry: &&mut Entry| RequestOp {
            request: Some(Op::Range(RangeRequest {
                key: entry.key.clone(),
                revision,
                ..RangeRequest::default()
            })),
        };
        let ask = TxnRequest {
            success: part.iter().map(read).collect(),
            ..TxnRequest::default()
        };
        match pool.read::<_, TxnResponse>(TXN, ask, RPC_TIMEOUT).await {
            Ok(found) => {
                for (entry, step) in part.iter_mut().zip(found.responses) {
                    if let Some(OpResponse::Range(mut r)) = step.response
                        && let Some(kv) = r.kvs.pop()
                    {
                        entry.size = Some(kv.value.len() as u64);
                        entry.value = kv.value;
                        entry.value.truncate(MAX_LISTED_VALUE);
                        entry.value.shrink_to_fit();
                    }
                }
            }
            // At its quota, etcd 3.4 rejects even a transaction that only reads.
            Err(RpcError::Refused(why)) if why.contains("space exceeded") => {
                for entry in part {
                    let found = self::read(pool, &entry.key, unsigned(revision)).await;
                    if let Some(found) = found.map_err(|f| read_error(&f))? {
                        entry.size = found.size;
                        entry.value = found.value[..found.value.len().min(MAX_LISTED_VALUE)].to_vec();
                    }
                }
            }
            Err(RpcError::TooLarge) if step > 1 => {
                step = 1;
                continue;
            }
            Err(RpcError::TooLarge) => {}
            Err(f) => return Err(read_error(&f)),
        }
        at = end;
    }
    Ok(())
}

pub(crate) async fn read(pool: &MemberPool, key: &[u8], at: u64) -> Result<Option<Entry>, RpcError> {
    let ask = RangeRequest {
        key: key.to_vec(),
        revision: signed(at),
        ..RangeRequest::default()
    };
    let mut found: RangeResponse = pool.read(RANGE, ask, RPC_TIMEOUT).await?;
    Ok(found.kvs.pop().map(entry))
}

/// Returns the cluster's current revision.
pub(crate) async fn newest(pool: &MemberPool) -> Result<u64, RpcError> {
    let ask = RangeRequest {
        key: vec![0],
        ..RangeRequest::default()
    };
    let found: RangeResponse = pool.read(RANGE, ask, RPC_TIMEOUT).await?;
    Ok(unsigned(found.header.unwrap_or_default().revision))
}

/// Reads a key with its whole value.
pub(crate) async fn get(pool: &MemberPool, key: &[u8], at: Option<u64>) -> Reply {
    let found = read(pool, key, at.unwrap_or(0)).await;
    found.map(Answer::Entry).map_err(|f| read_error(&f))
}

pub(crate) enum Write {
    Put(Vec<u8>),
    Delete,
}

/// Writes a key if it matches `expect`. Otherwise the same transaction returns the current entry.
pub(crate) async fn write(pool: &MemberPool, key: Vec<u8>, write: Write, expect: Expect) -> Reply {
    if key.is_empty() {
        return Err(CommandError::Refused("etcd does not allow an empty key".to_owned()));
    }
    let compare = |with| Compare {
        result: 0,
        target: match with {
            CompareTarget::Version(_) => 0,
            CompareTarget::Modified(_) => 2,
        },
        key: key.clone(),
        with: Some(with),
    };
    let (compare, ignore_lease) = match expect {
        Expect::Anything => (Vec::new(), false),
        Expect::Absent => (vec![compare(CompareTarget::Version(0))], false),
        // Editing a value keeps its lease.
        Expect::Same(e) => (
            vec![compare(CompareTarget::Modified(signed(e.modified)))],
            e.lease.is_some(),
        ),
    };
    let op = match write {
        Write::Put(value) => Op::Put(PutRequest {
            key: key.clone(),
            value,
            lease: 0,
            ignore_lease,
        }),
        Write::Delete => Op::Delete(DeleteRequest {
            key: key.clone(),
            range_end: Vec::new(),
        }),
    };
    let look = Op::Range(RangeRequest {
        key,
        ..RangeRequest::default()
    });
    let step = |op| vec![RequestOp { request: Some(op) }];
    let ask = TxnRequest {
        compare,
        success: step(op),
        failure: step(look),
    };
    let mut answer: TxnResponse = pool.write(TXN, ask, RPC_TIMEOUT).await.map_err(|f| write_error(&f))?;
    let done = answer.responses.pop().and_then(|r| r.response);
    match (answer.succeeded, done) {
        (true, Some(OpResponse::Delete(d))) if d.deleted == 0 => Err(CommandError::Refused("key not found".to_owned())),
        (true, _) => Ok(Answer::Written(unsigned(answer.header.unwrap_or_default().revision))),
        (false, Some(OpResponse::Range(mut r))) => {
            Err(CommandError::Changed(r.kvs.pop().map(|kv| Box::new(entry(kv)))))
        }
        (false, _) => Err(CommandError::Changed(None)),
    }
}

const HISTORY_TIMEOUT: Duration = Duration::from_secs(5);
/// The history of a deleted key is considered complete after this long without an event.
const HISTORY_IDLE_TIMEOUT: Duration = Duration::from_millis(400);

/// Returns a key's versions since the last compaction, newest first. etcd has no such call, so this replays a watch.
pub(crate) async fn history(pool: &MemberPool, key: Vec<u8>, limit: usize) -> Reply {
    let last = read(pool, &key, 0)
        .await
        .map_err(|f| read_error(&f))?
        .map_or(0, |e| e.modified);
    let until = tokio::time::Instant::now() + HISTORY_TIMEOUT;
    let mut all: std::collections::VecDeque<Version> = std::collections::VecDeque::new();
    let mut from = 1;
    'watch: loop {
        let mut stream = watch::open(pool, key.clone(), Vec::new(), from)
            .await
            .map_err(|f| read_error(&f))?;
        loop {
            let wait = match last {
                0 => until.min(tokio::time::Instant::now() + HISTORY_IDLE_TIMEOUT),
                _ => until,
            };
            let response = match tokio::time::timeout_at(wait, next(&mut stream)).await {
                Err(_) => break 'watch,
                Ok(got) => match got.map_err(|f| read_error(&f))? {
                    Some(r) => r,
                    None => break 'watch,
                },
            };
            if response.compact_revision > 0 {
                from = response.compact_revision;
                continue 'watch;
            }
            if response.canceled {
                return Err(CommandError::Refused(response.cancel_reason));
            }
            for event in response.events {
                let kv = event.kv.unwrap_or_default();
                let modified = unsigned(kv.mod_revision);
                all.push_front(Version {
                    modified,
                    start: None,
                    kind: match event.kind {
                        0 => VersionKind::Put(kv.value),
                        _ => VersionKind::Delete,
                    },
                    when: None::<Timestamp>,
                });
                all.truncate(limit.max(1));
                if modified >= last && last > 0 {
                    break 'watch;
                }
            }
        }
    }
    Ok(Answer::History(all.into()))
}
