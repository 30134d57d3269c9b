//! The administration of etcd.

pub(super) mod args;
mod config;

use std::path::Path;

use args::{AlarmCommand, ChangeArgs, EtcdCommand, LeaseCommand, MemberArgs, MemberCommand};
use qd_command::{Failure, filter::FilterArgs};
use qd_core::{Bytes, HumanDuration};
use qd_kv_external::etcd::{Session, VisibleLease};
use qd_kv_view::{Action, ClusterStatus, CommandError, Confirmation, Node, NodeId, RegionId, Role, prefix_end};
use serde_json::json;

use super::{
    admin::{Row, print_result, print_rows},
    args::{SnapshotFileArgs, StoreArgs, StoreListArgs},
    attached::{Attached, confirm},
    store::etcd_failure,
};
use crate::pane::{action_label, key_text, reclaim_question};

/// The ID under which a status lists etcd's one Raft group.
const REGION: RegionId = 1;
const LISTED_KEYS: usize = 3;

pub(super) fn run(command: &EtcdCommand) -> Result<(), Failure> {
    match command {
        EtcdCommand::Reclaim(change) => reclaim(change),
        EtcdCommand::Defrag { members, change } => apply(change, &|status| {
            let voters = status
                .nodes
                .iter()
                .map(|node| node.id)
                .filter(|id| status.sum(*id).learners == 0);
            let mut nodes = members
                .iter()
                .map(|name| find_member(status, name))
                .collect::<Result<Vec<_>, _>>()?;
            nodes.extend(voters.filter(|_| members.is_empty()));
            nodes.sort_by_key(|node| status.sum(*node).leads);
            Ok(nodes.into_iter().map(|node| Action::Defragment { node }).collect())
        }),
        EtcdCommand::Alarm(AlarmCommand::List(a)) => list_alarms(a),
        EtcdCommand::Alarm(AlarmCommand::Disarm(change)) => apply(change, &|status| {
            check_alarms_are_known(status)?;
            Ok(Vec::from_iter(status.alarms.iter().map(|it| Action::Disarm {
                node: it.node,
                alarm: it.name.clone(),
            })))
        }),
        EtcdCommand::MoveLeader(a) => a.apply(|to| Action::TransferLeader { region: REGION, to }),
        EtcdCommand::Member(MemberCommand::List(a)) => super::status::etcd_members(a),
        EtcdCommand::Member(MemberCommand::Promote(a)) => a.apply(|peer| Action::PromotePeer { region: REGION, peer }),
        EtcdCommand::Member(MemberCommand::Remove(a)) => a.apply(|peer| Action::RemovePeer { region: REGION, peer }),
        EtcdCommand::Member(MemberCommand::Add {
            name,
            peer_urls,
            learner,
            change,
        }) => add_member(
            change,
            name,
            peer_urls,
            if *learner { Role::Learner } else { Role::Voter },
        ),
        EtcdCommand::Lease(command) => lease(command),
    }
}

pub(super) fn print_done(store: &StoreArgs, message: &str) {
    print_result(&store.at, &json!({"done": message}), message);
}

fn find_member(status: &ClusterStatus, text: &str) -> Result<NodeId, Failure> {
    let is_named = |node: &&Node| node.name == text || u64::from_str_radix(text, 16) == Ok(node.id);
    if let [node] = Vec::from_iter(status.nodes.iter().filter(is_named))[..] {
        return Ok(node.id);
    }
    let all = Vec::from_iter(
        status
            .nodes
            .iter()
            .map(|node| format!("{} ({:x})", node.name.escape_debug(), node.id)),
    );
    Err(Failure::failed(format!(
        "member `{text}` not found or ambiguous: expected one of {}",
        all.join(", ")
    )))
}

impl MemberArgs {
    fn apply(&self, action: fn(NodeId) -> Action) -> Result<(), Failure> {
        apply(&self.change, &|status| {
            Ok(vec![action(find_member(status, &self.member)?)])
        })
    }
}

type Plan = Result<Vec<Action>, Failure>;

/// Plans actions from the cluster's status, asks once, and runs them in order.
pub(super) fn apply(change: &ChangeArgs, plan: &dyn Fn(&ClusterStatus) -> Plan) -> Result<(), Failure> {
    let etcd = Attached::etcd(&change.store)?;
    let actions = plan(&etcd.status)?;
    if actions.is_empty() {
        print_done(&change.store, "nothing to do");
        return Ok(());
    }
    let mut labels = Vec::from_iter(actions.iter().map(|action| action_label(action, &etcd.status)));
    labels.dedup();
    etcd.confirm(&labels.join(", then "), &actions, change.yes)?;
    for action in actions {
        print_done(&change.store, &etcd.act(action)?);
    }
    Ok(())
}

fn add_member(change: &ChangeArgs, name: &str, url: &str, role: Role) -> Result<(), Failure> {
    let etcd = Attached::etcd(&change.store)?;
    let action = Action::AddNode {
        address: url.to_owned(),
        role,
    };
    let effect = if role == Role::Learner {
        "a learner"
    } else {
        "a voter, which counts as down until it starts"
    };
    etcd.confirm(
        &format!("add {name} at {url} as {effect}"),
        std::slice::from_ref(&action),
        change.yes,
    )?;
    let message = etcd.act(action)?.replace(" NAME ", &format!(" {name} "));
    print_done(&change.store, &message.replace(",NAME=", &format!(",{name}=")));
    Ok(())
}

fn reclaim(change: &ChangeArgs) -> Result<(), Failure> {
    let etcd = Attached::etcd(&change.store)?;
    check_alarms_are_known(&etcd.status)?;
    let (question, danger) = reclaim_question(&etcd.status);
    confirm(&question, &danger, change.yes)?;
    if let Some(attachment) = &etcd.engine.etcd {
        let message = etcd.runtime.block_on(attachment.reclaim(&etcd.status));
        print_done(&change.store, &message.map_err(etcd_failure)?);
    }
    Ok(())
}

/// Fails unless a member has reported its status, which carries the alarms.
fn check_alarms_are_known(status: &ClusterStatus) -> Result<(), Failure> {
    if status.nodes.iter().any(|node| node.state.votes()) {
        return Ok(());
    }
    Err(Failure::failed(
        "etcd: cannot list the alarms: no member gives this user its status or its /metrics",
    ))
}

fn list_alarms(StoreListArgs { only, store }: &StoreListArgs) -> Result<(), Failure> {
    let status = Attached::etcd(store)?.status;
    check_alarms_are_known(&status)?;
    let rows = status.alarms.iter().map(|alarm| Row {
        json: json!({"member": status.node_name(alarm.node), "alarm": alarm.name}),
        cells: vec![status.node_name(alarm.node), alarm.name.clone()],
    });
    print_rows(
        &store.at,
        &["MEMBER", "ALARM"],
        only.select(rows.collect(), |row| row.json.clone())?,
    );
    Ok(())
}

/// Saves the database of the member that has applied the most, since one that is cut off would serve old data.
pub(super) fn save_snapshot(store: &StoreArgs, file: &Path) -> Result<(), Failure> {
    let etcd = Attached::etcd(store)?;
    let rank = |node: &&Node| {
        let summary = etcd.status.sum(node.id);
        (
            node.state.votes(),
            summary.learners == 0,
            summary.applied,
            summary.leads,
        )
    };
    let node = etcd.status.nodes.iter().max_by_key(rank).map_or(0, |node| node.id);
    let message = etcd.act(Action::Snapshot {
        node,
        to: file.to_owned(),
    })?;
    print_result(
        &store.at,
        &json!({"done": message, "bytes": file.metadata()?.len()}),
        &message,
    );
    Ok(())
}

pub(super) fn verify_snapshot(a: &SnapshotFileArgs) -> Result<(), Failure> {
    let name = a.file.display();
    let checksum = qd_kv_external::etcd::verify_snapshot(&a.file)
        .map_err(|error| Failure::failed(format!("invalid snapshot {name}: {error}")))?;
    let (checksum, bytes) = (hex::encode(checksum), a.file.metadata()?.len());
    if a.json {
        qd_command::output::print_json(&json!({"bytes": bytes, "sha256": checksum}));
    } else {
        qd_command::output::print_data(&format!("{name} is intact: {}, SHA-256 {checksum}\n", Bytes(bytes)));
    }
    Ok(())
}

/// Runs requests that need no status of the cluster.
pub(super) fn request<T>(
    store: &StoreArgs,
    work: impl AsyncFnOnce(Session) -> Result<T, CommandError>,
) -> Result<T, Failure> {
    super::runtime(1)?.block_on(async { work(store.session()?).await.map_err(etcd_failure) })
}

pub(super) fn delete_prefix(store: &StoreArgs, prefix: &[u8], is_confirmed: bool) -> Result<(), Failure> {
    if prefix.is_empty() {
        return Err(Failure::usage("invalid prefix: an empty one would delete all keys"));
    }
    if !is_confirmed {
        let count = request(store, async |etcd| etcd.count(prefix, &prefix_end(prefix), 0).await)?;
        let (endpoints, keys) = (
            store.etcd_config()?.endpoints.join(","),
            qd_kit::format::plural(count, "key"),
        );
        confirm(
            &format!(
                "etcd {endpoints}: delete {keys} with the prefix `{}`?",
                key_text(prefix)
            ),
            &Confirmation::Ask,
            false,
        )?;
    }
    let count = request(store, async |etcd| etcd.delete_prefix(prefix).await)?;
    let message = format!("deleted {}", qd_kit::format::plural(count, "key"));
    print_result(&store.at, &json!({"deleted": count > 0, "keys": count}), &message);
    Ok(())
}

fn print_leases(store: &StoreArgs, only: &FilterArgs, leases: &[VisibleLease], max_keys: usize) -> Result<(), Failure> {
    let rows = leases.iter().map(|VisibleLease { lease, are_keys_known, .. }| {
        let (id, mut keys) = (
            format!("{:x}", lease.id),
            Vec::from_iter(lease.keys.iter().map(|key| key_text(key))),
        );
        let json =
            json!({"lease": id, "ttl": lease.left.as_secs(), "granted_ttl": lease.granted.as_secs(), "keys": are_keys_known.then_some(&keys)});
        if !are_keys_known {
            keys.push("(not permitted to list them)".to_owned());
        }
        if keys.len() > max_keys {
            keys.splice(max_keys.., [format!("and {} more", lease.keys.len() - max_keys)]);
        }
        let [left, granted] = [lease.left, lease.granted].map(|time| HumanDuration(time).to_string());
        Row {
            json,
            cells: vec![id, left, granted, keys.join(" ")],
        }
    });
    print_rows(
        &store.at,
        &["LEASE", "TTL", "GRANTED", "KEYS"],
        only.select(rows.collect(), |row| row.json.clone())?,
    );
    Ok(())
}

fn lease(command: &LeaseCommand) -> Result<(), Failure> {
    let find = |store, id: u64| {
        let found = request(store, async |etcd| etcd.visible_lease(id).await)?;
        found.ok_or_else(|| Failure::failed(format!("lease {id:x} not found; it may have expired")))
    };
    match command {
        LeaseCommand::List(StoreListArgs { only, store }) => {
            let leases = request(store, async |etcd| etcd.visible_leases().await)?;
            print_leases(store, only, &leases, LISTED_KEYS)?;
        }
        LeaseCommand::Timetolive { lease, keys, store } => {
            let max_keys = if *keys { usize::MAX } else { LISTED_KEYS };
            print_leases(store, &FilterArgs::default(), &[find(store, *lease)?], max_keys)?;
        }
        LeaseCommand::Grant { seconds, store } => {
            let id = format!("{:x}", request(store, async |etcd| etcd.grant(*seconds).await)?);
            print_result(&store.at, &json!({"lease": id}), &id);
        }
        LeaseCommand::Revoke { lease, change } => {
            let etcd = Attached::etcd(&change.store)?;
            let found = find(&change.store, *lease)?;
            let keys = if found.are_keys_known {
                qd_kit::format::plural(found.lease.keys.len() as u64, "key")
            } else {
                "keys".to_owned()
            };
            etcd.confirm(
                &format!("revoke lease {lease:x} and delete its {keys}"),
                &[],
                change.yes,
            )?;
            print_done(&change.store, &etcd.act(Action::Revoke { lease: *lease })?);
        }
    }
    Ok(())
}
