//! Tests of the events, totals, refusals and impacts derived from a cluster status.

use qd_core::Timestamp;
use qd_kv_view::{
    Action, Alarm, ClusterStatus, Confirmation, Epoch, EventKind, Node, NodeState, Peer, Region, ReplicaState, Role,
    Verb, Writes,
};

/// Three nodes with one region, which node 1 leads.
fn three() -> ClusterStatus {
    let node = |id: u64| Node {
        id,
        name: format!("n{id}"),
        ..Node::default()
    };
    let peer = |id: u64| Peer {
        id: 100 + id,
        node: id,
        role: Role::Voter,
        own: Some(ReplicaState {
            term: 2,
            leader: Some(101),
            commit: 50,
            applied: 50 - (id - 1) * 10,
            log: None,
        }),
        progress: None,
    };
    ClusterStatus {
        name: "lab".to_owned(),
        at: Timestamp(1),
        nodes: (1..=3).map(node).collect(),
        regions: vec![Region {
            id: 7,
            epoch: Epoch::default(),
            leader: Some(101),
            term: 2,
            peers: (1..=3).map(peer).collect(),
            ..Region::default()
        }],
        ..ClusterStatus::default()
    }
}

#[test]
fn a_killed_leader_is_an_election_on_the_timeline() {
    let first = three();
    let mut second = three();
    assert_eq!(
        second.follow(&ClusterStatus::default()),
        [],
        "the first status has no events"
    );
    second.nodes[0].state = NodeState::Lost("connection refused".to_owned());
    second.regions[0].leader = None;
    let texts = |p: &ClusterStatus| p.timeline.iter().map(|e| e.text.clone()).collect::<Vec<_>>();
    assert_eq!(second.follow(&first).len(), 2);
    assert_eq!(texts(&second), ["n1 is unreachable: connection refused", "no leader"]);
    let mut third = second.clone();
    third.timeline = Default::default();
    third.nodes[0].state = NodeState::Lost("connection timed out".to_owned());
    (third.regions[0].leader, third.regions[0].term) = (Some(102), 3);
    third.alarms.push(Alarm {
        node: 2,
        name: "NOSPACE".to_owned(),
    });
    let kinds: Vec<EventKind> = third.follow(&second).iter().map(|e| e.kind).collect();
    assert_eq!(kinds, [EventKind::Leader, EventKind::Alarm]);
    assert_eq!(texts(&third)[2..], ["n2 is the leader in term 3", "n2: alarm NOSPACE"]);
}

#[test]
fn lag_is_against_the_newest_commit_anybody_knows() {
    let status = three();
    let sum = status.sum(3);
    assert_eq!(
        (sum.commit, sum.applied, sum.lag, sum.leads),
        (Some(50), Some(30), Some(20), 0)
    );
    assert_eq!(status.sum(1).leads, 1);
}

#[test]
fn losing_the_majority_needs_the_cluster_name() {
    let mut status = three();
    let kill = |node| Action::Kill { node };
    assert_eq!(status.impact(&kill(1)).danger, Confirmation::Ask);
    assert!(status.impact(&kill(1)).what.contains("another leader"));
    status.nodes[2].state = NodeState::Stopped;
    assert_eq!(status.impact(&kill(1)).danger, Confirmation::Name("lab".to_owned()));
    assert_eq!(status.refusal(&kill(3)).as_deref(), Some("the node is not running"));
}

#[test]
fn invalid_actions_have_a_reason() {
    let mut status = three();
    let lead = |to| Action::TransferLeader { region: 7, to };
    assert_eq!(status.refusal(&lead(101)).as_deref(), Some("n1 is already the leader"));
    assert_eq!(status.refusal(&lead(102)), None);
    assert!(status.refusal(&lead(9)).is_some());
    status.cannot.insert(Verb::TransferLeader, "because".to_owned());
    assert_eq!(status.refusal(&lead(102)).as_deref(), Some("because"));
    status.writes = Writes::Off;
    assert!(status.refuses(Verb::Put).is_some_and(|w| w.contains("read-only")));
    assert_eq!(status.refuses(Verb::Get), None);
}
