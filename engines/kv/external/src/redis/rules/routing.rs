//! The problems that only a comparison of a cluster's nodes shows: disputed slots, broken links and lost redirections.

use std::collections::{BTreeMap, BTreeSet};

use qd_core::Severity;
use qd_kv_view::{CLIENT_ERRORS_RULE, CanWrite, Problem};

use super::{cluster::short_slots, counted, redis_cli};
use crate::redis::{Node, Status, response::total, sample::ClusterMember};

/// A client that refreshes its map of slots receives fewer redirections than this for one command.
const MIN_LOST_REDIRECTIONS: u64 = 3;
/// A node reopens a link within a tenth of a second.
const MAX_RECONNECT_MILLISECONDS: u64 = 3000;

pub(super) fn problems(status: &Status) -> Vec<Problem> {
    let disputed = disputed_slots(status);
    let ignored = ignored_redirections(status).filter(|_| disputed.is_none());
    Vec::from_iter(
        [disputed, broken_bus(status), wrong_announcement(status), ignored]
            .into_iter()
            .flatten(),
    )
}

fn myself(node: &Node) -> Option<&ClusterMember> {
    node.sample.members.iter().find(|member| member.has_flag("myself"))
}

fn owner(node: &Node, slot: u16) -> Option<&ClusterMember> {
    let has_slot = |member: &&ClusterMember| {
        member
            .slots
            .iter()
            .any(|(first, last)| (*first..=*last).contains(&slot))
    };
    node.sample.members.iter().find(has_slot)
}

/// A disagreement about a slot's owner, from the least harmful.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Dispute {
    /// One node serves it, and another names a different owner.
    StaleView,
    /// Several nodes serve it.
    ServedTwice,
    /// Each of its supposed owners names another.
    Loop,
}

fn dispute(nodes: &[&Node], slot: u16) -> Option<Dispute> {
    let owners = BTreeSet::from_iter(nodes.iter().filter_map(|node| Some(owner(node, slot)?.id.as_str())));
    let is_readable = |id: &&str| nodes.iter().any(|node| myself(node).is_some_and(|own| own.id == *id));
    let is_serving = |node: &&&Node| owner(node, slot).is_some_and(|owner| owner.has_flag("myself"));
    match nodes.iter().filter(is_serving).count() {
        _ if owners.len() < 2 => None,
        0 if owners.iter().all(is_readable) => Some(Dispute::Loop),
        0 | 1 => Some(Dispute::StaleView),
        _ => Some(Dispute::ServedTwice),
    }
}

fn disputed_slots(status: &Status) -> Option<Problem> {
    let nodes = Vec::from_iter(status.nodes.iter().filter(|node| myself(node).is_some()));
    let members = || nodes.iter().flat_map(|node| &node.sample.members);
    // The two ends of a migration are given the new owner one after the other.
    let open = BTreeSet::from_iter(members().flat_map(|member| &member.open_slots).map(|open| open.slot));
    // No view changes its owner between two of these.
    let bounds = members()
        .flat_map(|member| &member.slots)
        .flat_map(|(first, last)| [*first, last + 1]);
    let bounds = Vec::from_iter(BTreeSet::from_iter(bounds));
    let mut disputes = BTreeMap::<Dispute, Vec<(u16, u16)>>::new();
    for (first, end) in bounds.iter().zip(bounds.iter().skip(1)) {
        let is_moving = |dispute: &Dispute| *dispute != Dispute::Loop && open.contains(first);
        if let Some(dispute) = dispute(&nodes, *first).filter(|dispute| !is_moving(dispute)) {
            disputes.entry(dispute).or_default().push((*first, end - 1));
        }
    }
    let (dispute, ranges) = disputes.pop_last()?;
    let slot = ranges.first()?.0;
    let noun = if ranges == [(slot, slot)] { "slot" } else { "slots" };
    if !status.is_settled() {
        let text = format!(
            "the owner of {noun} {} seems to be changing, as in a resharding or a failover",
            short_slots(&ranges)
        );
        return Some(Problem::new("store-slot-disputed", Severity::Info, text, ""));
    }
    let name = |member: &ClusterMember| member.address.as_ref().map_or(member.id.clone(), ToString::to_string);
    let supposed = BTreeSet::from_iter(nodes.iter().filter_map(|node| Some(&owner(node, slot)?.id)));
    let is_supposed = |node: &&&Node| myself(node).is_some_and(|own| supposed.contains(&own.id));
    // One view for each supposed owner, preferably that of another supposed owner.
    let mut views = BTreeMap::new();
    for node in nodes.iter().filter(is_supposed).chain(&nodes) {
        let Some(owner) = owner(node, slot) else { continue };
        let owner_name = if owner.has_flag("myself") {
            "itself".into()
        } else {
            name(owner)
        };
        views
            .entry(&owner.id)
            .or_insert(format!("{} names {owner_name}", node.address));
    }
    let views = Vec::from_iter(views.into_values()).join(", and ");
    let (effect, severity, can_write) = match dispute {
        Dispute::Loop => (
            "so clients are redirected in a loop (MOVED)",
            Severity::Error,
            CanWrite::Partly,
        ),
        Dispute::ServedTwice => ("so writes to one of them will be lost", Severity::Warn, CanWrite::Yes),
        Dispute::StaleView => ("so some clients are misdirected (MOVED)", Severity::Warn, CanWrite::Yes),
    };
    let text = format!(
        "the nodes disagree on the owner of {noun} {}, {effect}: {views}",
        short_slots(&ranges)
    );
    let repair = format!(
        "make sure that no resharding runs, and run `CLUSTER COUNTKEYSINSLOT {slot}` on each primary. If only one has \
         keys, run `CLUSTER SETSLOT {slot} NODE ITS-ID` on it, then on the others. If several do, MIGRATE them to one \
         first: SETSLOT loses the keys on the others"
    );
    Some(Problem::new("store-slot-disputed", severity, text, repair).with_writes(can_write))
}

/// Returns the cause and the repair if a member that another node takes for failed responds to qd.
pub(super) fn bus_obstacle(status: &Status, member: &ClusterMember) -> Option<(String, String)> {
    let node = status
        .node(member.address.as_ref()?)
        .filter(|node| myself(node).is_some_and(|own| own.id == member.id))?;
    let port = &member.bus_port;
    Some((
        format!(
            "{} responds to clients while its cluster bus port {port} is unreachable",
            node.address
        ),
        format!("open port {port} between the nodes, or correct cluster-announce-ip and cluster-announce-bus-port"),
    ))
}

fn broken_bus(status: &Status) -> Option<Problem> {
    status.nodes.iter().find_map(|node| {
        let now = node.sample.info.number("server_time_usec").unwrap_or(0) / 1000;
        // Its own connections to this node keep a member from being marked as failed.
        let is_cut_off = |member: &ClusterMember| {
            member
                .disconnected_since
                .is_some_and(|since| now.saturating_sub(since) > MAX_RECONNECT_MILLISECONDS)
        };
        let mut unreached = node
            .sample
            .members
            .iter()
            .filter(|member| member.is_failing() || is_cut_off(member));
        let (cause, repair) = unreached.find_map(|member| bus_obstacle(status, member))?;
        let text = format!("{cause}, so {} has no link to it", node.address);
        Some(Problem::new("store-cluster-bus", Severity::Warn, text, repair))
    })
}

fn wrong_announcement(status: &Status) -> Option<Problem> {
    let (announced, error) = status.node(&status.seed)?.sample.unreachable_announcement.as_ref()?;
    let text = format!(
        "{} announces {announced}, to which its clients are redirected (MOVED), but: {error}",
        status.seed
    );
    let repair =
        "correct its cluster-announce-ip and cluster-announce-port, unless clients reach that address from elsewhere";
    let severity = if status.reaches_announced_address() {
        Severity::Warn
    } else {
        Severity::Info
    };
    Some(Problem::new("store-wrong-address", severity, text, repair))
}

/// Finds a command that one node redirects, and that then arrives at no other.
fn ignored_redirections(status: &Status) -> Option<Problem> {
    let observations = Vec::from_iter(status.nodes.iter().map(|node| (node, node.sample.to_observation())));
    let mut writers = observations.iter().filter(|(node, _)| status.is_writer(node));
    writers.all(|(_, seen)| seen.earlier_info.is_some()).then_some(())?;
    observations.iter().find_map(|(node, seen)| {
        let (command, rejected) = seen.rejected_commands().into_iter().max_by_key(|(_, count)| *count)?;
        let redirected = rejected.min(seen.new_errors("MOVED"));
        let others = observations
            .iter()
            .filter(|(other, _)| other.address != node.address && status.is_writer(other));
        let arrived = total(others.map(|(_, seen)| seen.calls(command)));
        (redirected >= MIN_LOST_REDIRECTIONS && arrived < redirected / 2).then(|| {
            let text = format!(
                "a client does not follow redirections, so it is not in cluster mode: {} sent {} to {}, and the other \
                 primaries then ran {arrived}",
                node.address,
                counted(redirected, "MOVED error"),
                command.to_uppercase()
            );
            let repair = format!(
                "use the library's cluster client, as {} does",
                redis_cli(&node.address, "-c")
            );
            Problem::new(CLIENT_ERRORS_RULE, Severity::Warn, text, repair)
        })
    })
}
