//! Administrative actions on an etcd cluster.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use futures::stream;
use qd_kv_view::{Action, Answer, CommandError, NodeId, Reply, Role};
use tokio::{fs, io::AsyncWriteExt};

use crate::{
    pool::{MemberPool, read_error, write_error},
    proto::{
        AlarmRequest, Alarms, CompactionRequest, EmptyRequest, Hash, HashRequest, Lease, MemberAddRequest,
        MemberAddResponse, MemberId, Members, OnlyHeader, SnapshotPart, alarm_number, signed,
    },
    rpc::{RPC_TIMEOUT, RpcError, next},
};

/// Timeout of operations that process the whole database.
const LONG_TIMEOUT: Duration = Duration::from_secs(600);

fn done(text: String) -> Reply {
    Ok(Answer::Done(text))
}

/// Runs an action that has passed local validation. The cluster may still reject it.
pub(crate) async fn act(
    pool: &Arc<MemberPool>,
    action: Action,
    newest: u64,
    names: &BTreeMap<NodeId, String>,
) -> Reply {
    let name = |id: NodeId| names.get(&id).cloned().unwrap_or_else(|| format!("{id:x}"));
    let write_error = |f: RpcError| write_error(&f);
    match action {
        Action::TransferLeader { to, .. } => {
            // Only the leader accepts this request, and it is first in the pool.
            let ask = MemberId { id: to };
            let _: OnlyHeader = pool
                .write("/etcdserverpb.Maintenance/MoveLeader", ask, RPC_TIMEOUT)
                .await
                .map_err(write_error)?;
            done(format!("{} is the leader", name(to)))
        }
        Action::AddNode { address, role } => {
            let ask = MemberAddRequest {
                peer_urls: vec![address.clone()],
                is_learner: role == Role::Learner,
            };
            let added: MemberAddResponse = pool
                .write("/etcdserverpb.Cluster/MemberAdd", ask, RPC_TIMEOUT)
                .await
                .map_err(write_error)?;
            let id = added.member.map_or(0, |m| m.id);
            let others = added.members.iter().filter(|m| m.id != id && !m.name.is_empty());
            let others = others.flat_map(|m| m.peer_urls.iter().map(|u| format!("{}={u}", m.name)));
            let all = others.chain([format!("NAME={address}")]).collect::<Vec<_>>().join(",");
            done(format!(
                "added member {id:x}; start it with --name NAME --initial-cluster-state existing --initial-cluster {all}"
            ))
        }
        Action::RemovePeer { peer, .. } => {
            let ask = MemberId { id: peer };
            let _: Members = pool
                .write("/etcdserverpb.Cluster/MemberRemove", ask, RPC_TIMEOUT)
                .await
                .map_err(write_error)?;
            done(format!("removed member {}", name(peer)))
        }
        Action::PromotePeer { peer, .. } => {
            let ask = MemberId { id: peer };
            let _: Members = pool
                .write("/etcdserverpb.Cluster/MemberPromote", ask, RPC_TIMEOUT)
                .await
                .map_err(write_error)?;
            done(format!("promoted {} to voter", name(peer)))
        }
        Action::Compact { before } => {
            // The last polled revision may be older than the last compaction.
            let at = match before {
                Some(at) => at,
                None => crate::keys::newest(pool).await.unwrap_or(0).max(newest),
            };
            let ask = CompactionRequest {
                revision: signed(at),
                physical: true,
            };
            let _job = pool.job(format!("compaction up to revision {at}"));
            let _: OnlyHeader = pool
                .write("/etcdserverpb.KV/Compact", ask, LONG_TIMEOUT)
                .await
                .map_err(write_error)?;
            done(format!(
                "compacted up to revision {at}; defragment to free the disk space"
            ))
        }
        Action::Defragment { node } => {
            let _job = pool.job(format!("defragmenting {}", name(node)));
            let route = pool.to(node)?;
            let answer: Result<OnlyHeader, RpcError> = route
                .client
                .call("/etcdserverpb.Maintenance/Defragment", EmptyRequest {}, LONG_TIMEOUT)
                .await;
            answer.map_err(write_error)?;
            done(format!("defragmented {}", name(node)))
        }
        Action::Snapshot { node, to } => snapshot(pool, node, &name(node), &to).await,
        Action::Check => match check(pool, newest).await {
            // The polled revision, which all members probably have, may have been compacted since.
            Err(CommandError::Unavailable(_)) => check(pool, crate::keys::newest(pool).await.unwrap_or(newest)).await,
            answer => answer,
        },
        Action::Disarm { node, alarm } => {
            let Some(number) = alarm_number(&alarm) else {
                return Err(CommandError::Refused(format!("unknown etcd alarm {alarm}")));
            };
            let ask = AlarmRequest {
                action: 2,
                member: node,
                alarm: number,
            };
            let _: Alarms = pool
                .write("/etcdserverpb.Maintenance/Alarm", ask, RPC_TIMEOUT)
                .await
                .map_err(write_error)?;
            done(format!("disarmed alarm {alarm} on {}", name(node)))
        }
        Action::Revoke { lease } => {
            let ask = Lease {
                id: lease.cast_signed(),
            };
            let _: OnlyHeader = pool
                .write("/etcdserverpb.Lease/LeaseRevoke", ask, RPC_TIMEOUT)
                .await
                .map_err(write_error)?;
            done(format!("revoked lease {lease:x}"))
        }
        other => Err(CommandError::Refused(format!(
            "etcd cannot {}",
            other.verb().description()
        ))),
    }
}

/// Saves a member's database. The file appears only once it is complete.
async fn snapshot(pool: &Arc<MemberPool>, node: NodeId, name: &str, to: &Path) -> Reply {
    let failed = |what: &str, e: std::io::Error| CommandError::Refused(format!("cannot {what} {}: {e}", to.display()));
    if fs::try_exists(to).await.map_err(|e| failed("access", e))? {
        return Err(CommandError::Refused(format!("{} already exists", to.display())));
    }
    let mut part = to.as_os_str().to_owned();
    part.push(".part");
    let part = Path::new(&part);
    let route = pool.to(node)?;
    let job = pool.job(format!("snapshot of {name} to {}", to.display()));
    let written = async {
        let mut options = fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(part).await.map_err(|e| failed("write", e))?;
        let messages = stream::iter([EmptyRequest {}]);
        let mut parts = route
            .client
            .stream("/etcdserverpb.Maintenance/Snapshot", messages)
            .await
            .map_err(|f| read_error(&f))?;
        let mut bytes = 0u64;
        while let Some(SnapshotPart { remaining, blob }) = next(&mut parts).await.map_err(|f| read_error(&f))? {
            file.write_all(&blob).await.map_err(|e| failed("write", e))?;
            bytes += blob.len() as u64;
            job.at(bytes, remaining);
        }
        // The database is a whole number of pages, followed by a 32-byte checksum.
        if bytes % 512 != 32 {
            return Err(CommandError::Unavailable(format!(
                "the snapshot is truncated after {bytes} bytes"
            )));
        }
        file.sync_all().await.map_err(|e| failed("write", e))?;
        // Unlike a rename, a link fails if the destination exists.
        fs::hard_link(part, to).await.map_err(|e| failed("create", e))?;
        Ok(bytes)
    }
    .await;
    let _ = fs::remove_file(part).await;
    let bytes = written?;
    done(format!(
        "saved {} from {name} to {}",
        qd_core::Bytes(bytes),
        to.display()
    ))
}

/// Compares the hashes of all members at one revision.
async fn check(pool: &Arc<MemberPool>, revision: u64) -> Reply {
    let _job = pool.job(format!("comparing the members at revision {revision}"));
    let mut found: Vec<(String, Hash)> = Vec::new();
    for route in pool.routes.load_full().iter() {
        let ask = HashRequest {
            revision: signed(revision),
        };
        match route
            .client
            .call("/etcdserverpb.Maintenance/HashKV", ask, LONG_TIMEOUT)
            .await
        {
            Ok(hash) => found.push((route.name.clone(), hash)),
            Err(f) => return Err(CommandError::Unavailable(format!("{}: {}", route.name, f.message()))),
        }
    }
    let Some((_, first)) = found.first() else {
        return Err(CommandError::Unavailable("cannot connect to any member".to_owned()));
    };
    if found.iter().any(|(_, h)| h.compact_revision != first.compact_revision) {
        return Err(CommandError::Refused(
            "a compaction ran during the check; try again".to_owned(),
        ));
    }
    let odd: Vec<&str> = found
        .iter()
        .filter(|(_, h)| h.hash != first.hash)
        .map(|(n, _)| n.as_str())
        .collect();
    match odd.is_empty() {
        true => done(format!(
            "{} members are consistent at revision {revision}: {:08x}",
            found.len(),
            first.hash
        )),
        false => Err(CommandError::Refused(format!(
            "members differ at revision {revision}: {} from {}",
            odd.join(", "),
            found[0].0
        ))),
    }
}
