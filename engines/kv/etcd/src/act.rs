//! What can be done to an etcd cluster.

use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};

use futures::stream;
use qd_kv_view::{Action, Answer, AskError, NodeId, Reply, Role};
use tokio::{fs, io::AsyncWriteExt};

use crate::{
    proto::{
        AlarmRequest, Alarms, CompactionRequest, Hash, HashRequest, Lease, MemberAddRequest, MemberAddResponse,
        MemberId, Members, Nothing, OnlyHeader, SnapshotPart, alarm_number, signed,
    },
    reach::{Reach, refused, unsure},
    rpc::{Fault, SHORT, next},
};

/// How long work may take that goes through a whole database.
const LONG: Duration = Duration::from_secs(600);

fn done(text: String) -> Reply {
    Ok(Answer::Done(text))
}

/// Does it. What was refused by the picture never comes here; the cluster may refuse more.
pub(crate) async fn act(reach: &Arc<Reach>, action: Action, newest: u64, names: &BTreeMap<NodeId, String>) -> Reply {
    let name = |id: NodeId| names.get(&id).cloned().unwrap_or_else(|| format!("{id:x}"));
    let unsure = |f: Fault| unsure(&f);
    match action {
        Action::TransferLeader { to, .. } => {
            // Only the leader takes it; it is the first of the ways.
            let ask = MemberId { id: to };
            let _: OnlyHeader = reach
                .write("/etcdserverpb.Maintenance/MoveLeader", ask, SHORT)
                .await
                .map_err(unsure)?;
            done(format!("{} leads", name(to)))
        }
        Action::AddNode { address, role } => {
            let ask = MemberAddRequest {
                peer_urls: vec![address.clone()],
                is_learner: role == Role::Learner,
            };
            let added: MemberAddResponse = reach
                .write("/etcdserverpb.Cluster/MemberAdd", ask, SHORT)
                .await
                .map_err(unsure)?;
            let id = added.member.map_or(0, |m| m.id);
            let others = added.members.iter().filter(|m| m.id != id && !m.name.is_empty());
            let others = others.flat_map(|m| m.peer_urls.iter().map(|u| format!("{}={u}", m.name)));
            let all = others.chain([format!("NAME={address}")]).collect::<Vec<_>>().join(",");
            done(format!(
                "member {id:x} is expected; start it with --name NAME --initial-cluster-state existing --initial-cluster {all}"
            ))
        }
        Action::RemovePeer { peer, .. } => {
            let ask = MemberId { id: peer };
            let _: Members = reach
                .write("/etcdserverpb.Cluster/MemberRemove", ask, SHORT)
                .await
                .map_err(unsure)?;
            done(format!("{} is no member any more", name(peer)))
        }
        Action::PromotePeer { peer, .. } => {
            let ask = MemberId { id: peer };
            let _: Members = reach
                .write("/etcdserverpb.Cluster/MemberPromote", ask, SHORT)
                .await
                .map_err(unsure)?;
            done(format!("{} votes", name(peer)))
        }
        Action::Compact { before } => {
            // The picture is as old as its last look, and may know only a revision from before the last compaction.
            let at = match before {
                Some(at) => at,
                None => crate::keys::newest(reach).await.unwrap_or(0).max(newest),
            };
            let ask = CompactionRequest {
                revision: signed(at),
                physical: true,
            };
            let _job = reach.job(format!("compaction up to revision {at}"));
            let _: OnlyHeader = reach
                .write("/etcdserverpb.KV/Compact", ask, LONG)
                .await
                .map_err(unsure)?;
            done(format!(
                "what is older than revision {at} is gone; defragment gives the space back"
            ))
        }
        Action::Defragment { node } => {
            let _job = reach.job(format!("defragmenting {}", name(node)));
            let way = reach.to(node)?;
            let answer: Result<OnlyHeader, Fault> = way
                .client
                .call("/etcdserverpb.Maintenance/Defragment", Nothing {}, LONG)
                .await;
            answer.map_err(unsure)?;
            done(format!("{} is defragmented", name(node)))
        }
        Action::Snapshot { node, to } => snapshot(reach, node, &name(node), &to).await,
        Action::Check => match check(reach, newest).await {
            // The picture's revision, which all members are likely to have, may have been compacted since.
            Err(AskError::Unavailable(_)) => check(reach, crate::keys::newest(reach).await.unwrap_or(newest)).await,
            answer => answer,
        },
        Action::Disarm { node, alarm } => {
            let Some(number) = alarm_number(&alarm) else {
                return Err(AskError::Refused(format!("etcd has no alarm {alarm}")));
            };
            let ask = AlarmRequest {
                action: 2,
                member: node,
                alarm: number,
            };
            let _: Alarms = reach
                .write("/etcdserverpb.Maintenance/Alarm", ask, SHORT)
                .await
                .map_err(unsure)?;
            done(format!("alarm {alarm} of {} is taken back", name(node)))
        }
        Action::Revoke { lease } => {
            let ask = Lease {
                id: lease.cast_signed(),
            };
            let _: OnlyHeader = reach
                .write("/etcdserverpb.Lease/LeaseRevoke", ask, SHORT)
                .await
                .map_err(unsure)?;
            done(format!("lease {lease:x} is revoked"))
        }
        other => Err(AskError::Refused(format!("etcd cannot {}", other.verb().words()))),
    }
}

/// Saves a member's database. It is there whole under its name, or not at all.
async fn snapshot(reach: &Arc<Reach>, node: NodeId, name: &str, to: &Path) -> Reply {
    let failed = |what: &str, e: std::io::Error| AskError::Refused(format!("{}: {what}: {e}", to.display()));
    if fs::try_exists(to).await.map_err(|e| failed("cannot be looked at", e))? {
        return Err(AskError::Refused(format!("{} is there already", to.display())));
    }
    let mut part = to.as_os_str().to_owned();
    part.push(".part");
    let part = Path::new(&part);
    let way = reach.to(node)?;
    let job = reach.job(format!("snapshot of {name} to {}", to.display()));
    let written = async {
        let mut options = fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let mut file = options.open(part).await.map_err(|e| failed("cannot be written", e))?;
        let messages = stream::iter([Nothing {}]);
        let mut parts = way
            .client
            .stream("/etcdserverpb.Maintenance/Snapshot", messages)
            .await
            .map_err(|f| refused(&f))?;
        let mut bytes = 0u64;
        while let Some(SnapshotPart { remaining, blob }) = next(&mut parts).await.map_err(|f| refused(&f))? {
            file.write_all(&blob)
                .await
                .map_err(|e| failed("cannot be written", e))?;
            bytes += blob.len() as u64;
            job.at(bytes, remaining);
        }
        // Behind the database, whose length is a multiple of its pages, stands its checksum.
        if bytes % 512 != 32 {
            return Err(AskError::Unavailable(format!(
                "the snapshot ended early, after {bytes} bytes"
            )));
        }
        file.sync_all().await.map_err(|e| failed("cannot be written", e))?;
        // A link takes no name that is taken.
        fs::hard_link(part, to).await.map_err(|e| failed("cannot be made", e))?;
        Ok(bytes)
    }
    .await;
    let _ = fs::remove_file(part).await;
    let bytes = written?;
    done(format!("{} of {name} are in {}", qd_core::Bytes(bytes), to.display()))
}

/// Compares the hashes of all members at one revision.
async fn check(reach: &Arc<Reach>, revision: u64) -> Reply {
    let _job = reach.job(format!("comparing the members at revision {revision}"));
    let mut found: Vec<(String, Hash)> = Vec::new();
    for way in reach.ways.load_full().iter() {
        let ask = HashRequest {
            revision: signed(revision),
        };
        match way.client.call("/etcdserverpb.Maintenance/HashKV", ask, LONG).await {
            Ok(hash) => found.push((way.name.clone(), hash)),
            Err(f) => return Err(AskError::Unavailable(format!("{}: {}", way.name, f.words()))),
        }
    }
    let Some((_, first)) = found.first() else {
        return Err(AskError::Unavailable("no member can be reached".to_owned()));
    };
    if found.iter().any(|(_, h)| h.compact_revision != first.compact_revision) {
        return Err(AskError::Refused(
            "a compaction went on meanwhile; try again".to_owned(),
        ));
    }
    let odd: Vec<&str> = found
        .iter()
        .filter(|(_, h)| h.hash != first.hash)
        .map(|(n, _)| n.as_str())
        .collect();
    match odd.is_empty() {
        true => done(format!(
            "{} members have the same at revision {revision}: {:08x}",
            found.len(),
            first.hash
        )),
        false => Err(AskError::Refused(format!(
            "members differ at revision {revision}: {} from {}",
            odd.join(", "),
            found[0].0
        ))),
    }
}
