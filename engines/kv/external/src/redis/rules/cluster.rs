//! The problems of a cluster's slots.

use std::collections::BTreeSet;

use qd_core::Severity;
use qd_kv_view::{CanWrite, Problem};

use super::{MAX_NAMED, PROMOTION_RISK, command, redis_cli, routing};
use crate::redis::{
    Node, Status,
    sample::{ClusterMember, SLOT_COUNT},
    status::slots_text,
};

/// Returns `None` if no node reports the cluster's state.
pub(super) fn problems(status: &Status) -> Option<Vec<Problem>> {
    status.nodes.iter().find(|node| !cluster_state(node).is_empty())?;
    let problems = cluster_down(status).into_iter().chain(routing::problems(status));
    Some(problems.chain(open_slots(status)).collect())
}

fn cluster_state(node: &Node) -> &str {
    node.sample.info.text("cluster_state")
}

pub(super) fn short_slots(ranges: &[(u16, u16)]) -> String {
    let more = if ranges.len() > MAX_NAMED { " and more" } else { "" };
    slots_text(&ranges[..ranges.len().min(MAX_NAMED)]) + more
}

fn unassigned(members: &[ClusterMember]) -> Vec<(u16, u16)> {
    let ranges = BTreeSet::from_iter(members.iter().flat_map(|member| &member.slots).copied());
    let (mut gaps, mut next) = (Vec::new(), 0);
    for (first, last) in ranges.into_iter().chain([(SLOT_COUNT, SLOT_COUNT)]) {
        gaps.extend((first > next).then(|| (next, first - 1)));
        next = next.max(last + 1);
    }
    gaps
}

fn cluster_down(status: &Status) -> Option<Problem> {
    // A node that is cut off takes all others for failed, so the view with the fewest failures is the majority's.
    let failing = status
        .writers()
        .chain(&status.nodes)
        .filter(|node| cluster_state(node) == "fail");
    let failing = failing.min_by_key(|node| node.sample.members.iter().filter(|member| member.is_failing()).count());
    // The nodes' views can differ, and that of a node which refuses commands has the cause.
    let members = failing.map_or(&status.members, |node| &node.sample.members);
    // One node's suspicion counts only once it stops the cluster.
    // A node whose address now has another ID becomes `noaddr`, and may never be marked as failed.
    let is_lost =
        |it: &&ClusterMember| it.has_flag("fail") || it.has_flag("noaddr") || it.is_failing() && failing.is_some();
    let lost = Vec::from_iter(members.iter().filter(is_lost).filter(|it| !it.slots.is_empty()));
    let views = status
        .nodes
        .iter()
        .map(|node| &node.sample.members)
        .filter(|view| !view.is_empty());
    let gaps = views.map(|view| unassigned(view)).find(|gaps| !gaps.is_empty());
    let (cause, repair) = if !lost.is_empty() {
        let name = |it: &&ClusterMember| it.address.as_ref().map_or(it.id.clone(), ToString::to_string);
        let names = Vec::from_iter(lost.iter().take(MAX_NAMED).map(name)).join(", ");
        let slots = short_slots(&Vec::from_iter(lost.iter().flat_map(|it| &it.slots).copied()));
        let is_successor = |member: &&ClusterMember| lost.iter().any(|primary| primary.id == member.primary_id);
        let successor = members.iter().filter(is_successor).find(|member| !member.is_failing());
        let has_majority = lost.len() * 2 < members.iter().filter(|it| !it.slots.is_empty()).count();
        let (mut obstacle, alternative) = match successor.and_then(|member| Some((member, member.address.as_ref()?))) {
            None => (", which has no working replica".to_owned(), String::new()),
            Some((_, replica)) if !has_majority => (
                ", and no majority of primaries is left to elect a replica".to_owned(),
                format!(
                    ", or promote a replica with {}; {PROMOTION_RISK}",
                    redis_cli(replica, "CLUSTER FAILOVER TAKEOVER")
                ),
            ),
            Some((member, replica)) => (
                if member.has_flag("nofailover") {
                    format!(", and its replica {replica} has cluster-replica-no-failover")
                } else {
                    format!(", and its replica {replica} has not taken over")
                },
                format!(
                    ", or promote the replica with {}; {PROMOTION_RISK}",
                    command(replica, "failover")
                ),
            ),
        };
        let identity = if lost.iter().any(|it| it.has_flag("noaddr")) {
            " with its old nodes.conf, since its address now has another node ID"
        } else {
            ""
        };
        let mut repair = format!("start or reconnect {names}{identity}{alternative}");
        if let Some((cause, remedy)) = lost.iter().find_map(|member| routing::bus_obstacle(status, member)) {
            (obstacle, repair) = (format!(": {cause}"), remedy);
        }
        (
            format!("slots {slots} have lost their primary {names}{obstacle}"),
            repair,
        )
    } else if let Some(gaps) = gaps {
        let repair = format!("assign them with `redis-cli --cluster fix {}`", status.seed);
        (format!("slots {} are assigned to no node", short_slots(&gaps)), repair)
    } else if let Some(node) = failing {
        let repair = "wait if it has just started, or else check its cluster bus, on its port + 10000";
        (
            format!("{} reports cluster_state:fail", node.address),
            repair.to_owned(),
        )
    } else {
        let error = status
            .nodes
            .first()?
            .sample
            .topology_error
            .as_ref()
            .filter(|_| members.is_empty())?;
        let text = format!("the other nodes are unknown: {error}");
        let problem = Problem::new(
            "store-unknown",
            Severity::Warn,
            text,
            "log in as a user with +cluster|nodes",
        );
        return Some(problem.with_writes(CanWrite::Unknown));
    };
    let count = |state| status.writers().filter(|node| cluster_state(node) == state).count();
    if let Some(node) = failing.filter(|_| count("ok") > 0 && count("ok") == status.writers().count()) {
        let text = format!("{} responds with CLUSTERDOWN: in its view, {cause}", node.address);
        return Some(Problem::new(
            "store-cluster-down",
            Severity::Warn,
            text,
            "check its cluster bus, on its port + 10000",
        ));
    }
    // Without cluster-require-full-coverage, clients are still redirected to a failed primary.
    let code = if failing.is_some() || lost.is_empty() {
        " (CLUSTERDOWN)"
    } else {
        ""
    };
    let can_write = if count("ok") > 0 {
        CanWrite::Partly
    } else {
        CanWrite::No
    };
    Some(Problem::new("store-cluster-down", Severity::Error, format!("{cause}{code}"), repair).with_writes(can_write))
}

fn open_slots(status: &Status) -> Option<Problem> {
    let members = || status.nodes.iter().flat_map(|node| &node.sample.members);
    let name = |id: &str| {
        let address = members().filter(|it| it.id == id).find_map(|it| it.address.as_ref());
        address.map_or(id.to_owned(), ToString::to_string)
    };
    let open = BTreeSet::from_iter(members().flat_map(|it| &it.open_slots));
    let moves = open
        .iter()
        .take(MAX_NAMED)
        .map(|it| format!("slot {} from {} to {}", it.slot, name(&it.source), name(&it.target)));
    let more = if open.len() > MAX_NAMED { " and more" } else { "" };
    let moves = Vec::from_iter(moves).join(", ");
    if open.is_empty() {
        return None;
    } else if !status.is_settled() || status.is_moving_keys() {
        let text = format!("a resharding seems to be moving {moves}{more}");
        return Some(Problem::new("store-slot-migrating", Severity::Info, text, ""));
    }
    let text = format!("the migration of {moves}{more} is unfinished, and made no progress while qd watched");
    let repair = format!(
        "unless a resharding runs, finish it with `redis-cli --cluster fix {}`",
        status.seed
    );
    Some(Problem::new("store-slot-migrating", Severity::Warn, text, repair))
}
