//! The problems of Sentinel's failovers.

use std::time::Duration;

use qd_core::{HumanDuration, Severity};
use qd_kv_view::{CanWrite, Problem};

use super::{MAX_NAMED, command, redis_cli};
use crate::redis::{
    Error, Node, NodeState, Role, Status,
    sample::{Peer, SentinelGroup},
};

/// Sentinel does not promote a replica whose link broke this many times `down-after-milliseconds` before the master.
const MAX_LINK_DOWN_FACTOR: u64 = 10;

pub(super) fn problems(status: &Status) -> Vec<Problem> {
    let problems = status
        .groups
        .iter()
        .flat_map(|group| [disagreement(status, group), failover(status, group)]);
    problems.flatten().collect()
}

/// Returns the cause and the repair if the usable Sentinels miss the quorum, or the majority that elects a leader.
fn missing_votes(status: &Status, group: &SentinelGroup) -> Option<(String, String)> {
    let is_down = |address| status.node(address).is_some_and(|node| node.state == NodeState::Down);
    let lost = Vec::from_iter(
        group
            .sentinels
            .iter()
            .filter(|it| it.fields.has_flag("s_down") || is_down(&it.address)),
    );
    let all = 1 + group.sentinels.len() as u64;
    let (usable, majority) = (all - lost.len() as u64, all / 2 + 1);
    let quorum = group.primary.fields.number("quorum")?;
    let shortfall = match (usable < quorum, usable < majority) {
        (false, false) => return None,
        (false, true) => format!("which meets the quorum of {quorum} but not the majority of {majority}"),
        (true, false) => format!("below the quorum of {quorum}"),
        (true, true) => format!("below the quorum of {quorum} and the majority of {majority}"),
    };
    let name = group.primary.fields.text("name");
    let names = Vec::from_iter(lost.iter().take(MAX_NAMED).map(|it| it.address.to_string())).join(", ");
    let more = if lost.len() > MAX_NAMED { " and more" } else { "" };
    let mut repair = if lost.is_empty() {
        "add Sentinels, or lower the quorum".to_owned()
    } else {
        // A reset also forgets the replicas, which only a live master can name again.
        format!(
            "start {names}{more}; if they are gone for good, run `SENTINEL RESET {name}` on each other Sentinel, \
             30 s apart, but only while the master is up"
        )
    };
    if usable < quorum && !lost.is_empty() {
        repair += ", and replace them";
    }
    let mut cause = format!("{usable} of {all} Sentinels are usable, {shortfall} (NOQUORUM)");
    if let Some(peer) = lost
        .iter()
        .find(|peer| status.node(&peer.address).is_some_and(responds))
    {
        cause += &format!(", although {} responds here", peer.address);
        repair = "give all Sentinels the same requirepass or sentinel-pass, and check the routes between them".into();
    }
    Some((cause, repair))
}

fn requires_login(node: &Node) -> bool {
    let is_refused = |error: &Error| error.is_login() || *error == Error::LoginWithheld;
    node.sample.has_logged_in || node.error().is_some_and(is_refused)
}

fn responds(node: &Node) -> bool {
    node.state == NodeState::Up || requires_login(node)
}

/// Returns the cause and the repair if Sentinel takes a master for down that responds to qd.
fn unreached_master(status: &Status, group: &SentinelGroup) -> Option<(String, String)> {
    let Peer { address, fields } = &group.primary;
    let master = status
        .node(address)
        .filter(|master| fields.has_flag("s_down") && responds(master))?;
    Some(if requires_login(master) {
        let name = qd_os::text::shell_quote(fields.text("name")).to_string();
        let set = redis_cli(&status.seed, &format!("SENTINEL SET {name} auth-pass PASSWORD"));
        (
            format!(
                "it takes {address} for down, which responds and requires a password, so its auth-pass is probably wrong or missing"
            ),
            format!("run {set} on each Sentinel, or else check their route to the master"),
        )
    } else {
        (
            format!("it takes {address} for down, which responds here"),
            "check Sentinel's route to the master, and the address that it monitors".into(),
        )
    })
}

/// Returns the reason why Sentinel does not promote a replica, and the repair.
fn disqualification(group: &SentinelGroup, replica: &Peer) -> Option<(String, String)> {
    let (master, Peer { address, fields }) = (&group.primary.fields, replica);
    let tolerated = master.number("down-after-milliseconds").map(|millis| {
        millis
            .saturating_mul(MAX_LINK_DOWN_FACTOR)
            .saturating_add(master.number("s-down-time").unwrap_or(0))
    });
    if fields.has_flag("s_down") || fields.has_flag("disconnected") {
        Some((
            format!("Sentinel cannot reach {address}"),
            format!("start {address}, or check its route and password"),
        ))
    } else if fields.text("slave-priority") == "0" {
        let repair = format!(
            "allow its promotion with {}",
            command(address, "config set replica-priority 100")
        );
        Some((format!("{address} has replica-priority 0"), repair))
    } else {
        let (down, _) = fields
            .number("master-link-down-time")
            .zip(tolerated)
            .filter(|(down, tolerated)| down > tolerated)?;
        let repair = if master.has_flag("s_down") {
            let promote = command(address, "replicaof no one");
            format!("give up the writes since then with {promote}, and make each Sentinel monitor that address")
        } else {
            format!("restore the link of {address}; its log has the reason, such as a wrong masterauth")
        };
        let age = HumanDuration(Duration::from_millis(down / 1000 * 1000));
        Some((
            format!("{address} is stale, since its link has been down for {age}"),
            repair,
        ))
    }
}

fn missing_candidate(group: &SentinelGroup) -> Option<(String, String)> {
    let reasons = group.replicas.iter().map(|replica| disqualification(group, replica));
    let (causes, repairs): (Vec<_>, Vec<_>) = reasons.collect::<Option<Vec<_>>>()?.into_iter().take(MAX_NAMED).unzip();
    let causes = if causes.is_empty() {
        "it knows none".into()
    } else {
        causes.join(", and ")
    };
    let repair = repairs
        .into_iter()
        .next()
        .unwrap_or_else(|| "add a replica while the master is up".into());
    Some((format!("no replica can be promoted (NOGOODSLAVE): {causes}"), repair))
}

fn tilt(status: &Status) -> Option<(String, String)> {
    let is_tilted = |node: &&Node| node.role == Some(Role::Sentinel) && node.sample.info.text("sentinel_tilt") == "1";
    let cause = format!(
        "{} is in TILT mode, after a stall or a jump of its clock",
        status.nodes.iter().find(is_tilted)?.address
    );
    Some((
        cause,
        "check that machine's clock and load; TILT ends 30 s after the last stall".into(),
    ))
}

fn failover(status: &Status, group: &SentinelGroup) -> Option<Problem> {
    let (address, name) = (&group.primary.address, group.primary.fields.text("name"));
    // Sentinels find each other and the replicas through the master, so not reaching it explains the other causes.
    let (rule, (cause, repair)) = (unreached_master(status, group).map(|found| ("store-no-failover", found)))
        .or_else(|| Some(("store-sentinel-no-quorum", missing_votes(status, group)?)))
        .or_else(|| Some(("store-no-failover", missing_candidate(group).or_else(|| tilt(status))?)))?;
    let text = format!("Sentinel cannot fail over {name}: {cause}");
    let master = status.node(address);
    let problem = if master.is_some_and(|master| master.state == NodeState::Down) {
        let text = format!("the master {address} is down, and {text}");
        Problem::new(rule, Severity::Error, text, format!("start {address}, or {repair}")).with_writes(CanWrite::Partly)
    } else if master.is_some_and(|master| responds(master) && !master.sample.to_observation().has_written())
        && group.primary.fields.has_flag("s_down")
    {
        // Libraries that request only the address still write, so the effect is unknown. This precedes qd's own lack
        // of the password.
        let text =
            format!("Sentinel cannot fail over {name}, and clients that check its flags find no master: {cause}");
        Problem::new(rule, Severity::Warn, text, repair).with_writes(CanWrite::Unknown)
    } else {
        Problem::new(rule, Severity::Warn, text, repair)
    };
    Some(problem.with_member(name, ""))
}

/// Returns whether a problem states why a master is not replaced.
pub(super) fn is_stuck(status: &Status, master: &Node) -> bool {
    let mut groups = status
        .groups
        .iter()
        .filter(|group| group.primary.address == master.address);
    groups.any(|group| failover(status, group).is_some())
}

fn disagreement(status: &Status, group: &SentinelGroup) -> Option<Problem> {
    let (address, name) = (&group.primary.address, group.primary.fields.text("name"));
    let (sentinel, other) = status.nodes.iter().find_map(|node| {
        let own = node
            .sample
            .groups
            .iter()
            .find(|own| own.primary.fields.text("name") == name)?;
        (own.primary.address != *address).then_some((&node.address, &own.primary.address))
    })?;
    if !status.is_settled() || status.is_failing_over() {
        let text = format!("the master of {name} seems to be changing between {address} and {other}");
        return Some(Problem::new("store-split-brain", Severity::Info, text, "").with_member(name, ""));
    }
    let text = format!(
        "the Sentinels disagree on the master of {name} (split brain): {} names {address}, and {sentinel} names {other}",
        status.seed
    );
    let repair = "on each Sentinel that is wrong, run SENTINEL REMOVE, then SENTINEL MONITOR with the right address, and \
                  set its auth-pass again; the writes that only the other master has are lost when it is demoted";
    Some(Problem::new("store-split-brain", Severity::Warn, text, repair).with_member(name, ""))
}
