//! Administrative actions on an etcd cluster.

use std::{sync::Arc, time::Duration};

use qd_kv_view::{Action, Answer, ClusterStatus, CommandError, NodeId, Reply, Role};

use crate::etcd::{
    pool::{MemberPool, write_error},
    proto::{
        AlarmRequest, Alarms, CompactionRequest, EmptyRequest, Hash, HashRequest, Lease, MemberAddRequest,
        MemberAddResponse, MemberId, Members, OnlyHeader, alarm_number, signed,
    },
    rpc::{Client, RPC_TIMEOUT, RpcError},
};

/// Timeout of operations that process the whole database.
const LONG_TIMEOUT: Duration = Duration::from_secs(600);

fn done(text: String) -> Reply {
    Ok(Answer::Done(text))
}

/// Runs an action that has passed local validation. The cluster may still reject it.
pub(crate) async fn act(pool: &Arc<MemberPool>, action: Action, status: &ClusterStatus) -> Reply {
    let newest = status.newest.unwrap_or(0);
    let name = |id: NodeId| {
        status
            .node(id)
            .map_or_else(|| format!("{id:x}"), |node| node.name.clone())
    };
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
                None => crate::etcd::keys::newest(pool).await.unwrap_or(0).max(newest),
            };
            let ask = CompactionRequest {
                revision: signed(at),
                physical: true,
            };
            let _job = pool.job(format!("compaction up to revision {at}"));
            match pool
                .write::<_, OnlyHeader>("/etcdserverpb.KV/Compact", ask, LONG_TIMEOUT)
                .await
            {
                Err(RpcError::Compacted) if before.is_none() => {}
                Err(error) => return Err(write_error(error)),
                Ok(_) => {}
            }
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
        Action::Snapshot { node, to } => crate::etcd::snapshot::save(pool, node, &to).await,
        Action::Check => match check(pool, status, newest).await {
            // The polled revision, which all members probably have, may have been compacted since.
            Err(CommandError::Unavailable(_)) => {
                check(pool, status, crate::etcd::keys::newest(pool).await.unwrap_or(newest)).await
            }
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

/// Compares the hashes of all voters at one revision. Learners do not serve the request.
async fn check(pool: &Arc<MemberPool>, status: &ClusterStatus, revision: u64) -> Reply {
    let _job = pool.job(format!("comparing the members at revision {revision}"));
    let (mut found, mut missing) = (Vec::<(&str, Hash)>::new(), Vec::new());
    let voters = status
        .regions
        .iter()
        .flat_map(|region| &region.peers)
        .filter(|peer| peer.role != Role::Learner);
    for node in Vec::from_iter(voters.filter_map(|peer| status.node(peer.node))) {
        if !node.state.votes() {
            missing.push(format!(
                "{} ({})",
                node.name,
                node.state.detail().unwrap_or("not started")
            ));
            continue;
        }
        match hash(&pool.to(node.id)?.client, signed(revision)).await {
            Ok(hash) => found.push((&node.name, hash)),
            Err(f) => missing.push(format!("{} ({})", node.name, f.message())),
        }
    }
    let agreeing = |hash: &Hash| found.iter().filter(|(_, other)| other.hash == hash.hash).count();
    let unchecked = format!("cannot check {}", missing.join(", "));
    let Some((_, common)) = found.iter().max_by_key(|(_, hash)| agreeing(hash)) else {
        return Err(CommandError::Unavailable(unchecked));
    };
    if found.iter().any(|(_, h)| h.compact_revision != common.compact_revision) {
        return Err(CommandError::Refused(
            "a compaction ran during the check; try again".to_owned(),
        ));
    }
    if agreeing(common) < found.len() {
        let hashes = Vec::from_iter(found.iter().map(|(name, h)| format!("{name} has {:08x}", h.hash)));
        return Err(CommandError::Refused(format!(
            "members differ at revision {revision}: {}",
            hashes.join(", ")
        )));
    }
    let result = format!(
        "{} members are consistent at revision {revision}: {:08x}",
        found.len(),
        common.hash
    );
    if missing.is_empty() {
        done(result)
    } else {
        Err(CommandError::Unavailable(format!("{unchecked}; {result}")))
    }
}

async fn hash(client: &Client, revision: i64) -> Result<Hash, RpcError> {
    let request = |revision| {
        client.call::<_, Hash>(
            "/etcdserverpb.Maintenance/HashKV",
            HashRequest { revision },
            LONG_TIMEOUT,
        )
    };
    match request(revision).await {
        // The revision of the last compaction can be hashed only as the current one.
        Err(RpcError::Compacted) => {
            let is_current = |hash: &Hash| hash.header.as_ref().is_some_and(|header| header.revision == revision);
            Some(request(0).await?).filter(is_current).ok_or(RpcError::Compacted)
        }
        result => result,
    }
}
