//! Tests of the events, totals, refusals and impacts derived from a cluster status.

use qd_core::Timestamp;

use crate::{
    Action, Alarm, Backend, CanWrite, ClusterStatus, Confirmation, ETCD_ERRORS, Entry, Epoch, EventKind, Node,
    NodeState, Observations, Peer, Progress, QuorumCheck, Region, ReplicaState, ReplicationMode, Role, Silence, Usage,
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

fn judge(backend: Backend, change: impl Fn(&mut ClusterStatus, &mut Observations)) -> (CanWrite, String) {
    let (mut status, mut seen) = (ClusterStatus { backend, ..three() }, Observations::default());
    change(&mut status, &mut seen);
    let verdict = status.verdict(&seen);
    (
        verdict.can_write,
        Vec::from_iter(verdict.problems.iter().map(|problem| &problem.rule["store-".len()..])).join(" "),
    )
}

#[test]
fn members_that_respond_without_a_leader_cannot_write() {
    assert_eq!(judge(Backend::Etcd, |_, _| {}), (CanWrite::Yes, String::new()));
    assert_eq!(
        judge(Backend::Etcd, |status, _| status.regions[0].leader = None),
        (CanWrite::No, "no-quorum".into())
    );
    assert_eq!(
        judge(Backend::TiKv, |status, _| status.regions[0].leader = None).0,
        CanWrite::Unknown
    );
    assert_eq!(
        judge(Backend::Etcd, |_, seen| seen.quorum =
            QuorumCheck::Failed("timed out".into()))
        .0,
        CanWrite::Unknown
    );
}

#[test]
fn an_unknown_member_is_neither_dead_nor_healthy() {
    for (silent, silence, can_write, rules) in [
        (1, Silence::Down, CanWrite::Yes, "member-down"),
        (2, Silence::Down, CanWrite::No, "no-quorum member-down member-down"),
        (2, Silence::Unknown, CanWrite::Yes, "unknown unknown"),
        (3, Silence::Unknown, CanWrite::Unknown, "unknown"),
    ] {
        let found = judge(Backend::Etcd, |status, seen| {
            for node in status.nodes.iter_mut().rev().take(silent) {
                node.state = NodeState::Lost("timed out".into());
                seen.nodes.entry(node.id).or_default().silence = silence;
            }
        });
        assert_eq!(found, (can_write, rules.into()));
    }
}

#[test]
fn the_quota_and_frequent_elections_warn() {
    for (size, elections, hours, rules) in [
        (79, 3, 0, ""),
        (93, 0, 0, "full"),
        (1, 7, 1, "elections"),
        (1, 7, 500, ""),
    ] {
        let found = judge(Backend::Etcd, |status, seen| {
            let node = seen.nodes.entry(1).or_default();
            (status.nodes[0].size, node.quota) = (Some(size), Some(100));
            node.elections = Some((elections, std::time::Duration::from_secs(hours * 3600)));
        });
        assert_eq!(found, (CanWrite::Yes, rules.into()));
    }
}

#[test]
fn down_peers_cost_a_region_its_quorum_and_pending_ones_do_not() {
    for (sending, can_write, rules) in [
        (
            ReplicationMode::Silent,
            CanWrite::Partly,
            "no-quorum replica-broken replica-broken",
        ),
        (ReplicationMode::Probing, CanWrite::Yes, "slow-member slow-member"),
    ] {
        let found = judge(Backend::TiKv, |status, _| {
            status.regions.extend(three().regions);
            for peer in &mut status.regions[0].peers[1..] {
                peer.progress = Some(Progress {
                    sending,
                    ..Progress::default()
                });
            }
        });
        assert_eq!(found, (can_write, rules.into()));
    }
}

#[test]
fn a_silent_replica_is_neither_current_nor_at_zero() {
    let lag = |matched| {
        let mut status = three();
        let peer = &mut status.regions[0].peers[2];
        peer.own = None;
        peer.progress = Some(Progress {
            matched,
            ..Progress::default()
        });
        status.sum(3).lag
    };
    assert_eq!([0, 20, 50].map(lag), [None, Some(30), None]);
}

#[test]
fn only_a_rise_of_real_failures_is_a_problem() {
    let reply = |code, method| format!(r#"grpc_server_handled_total{{grpc_code="{code}",grpc_method="{method}"}}"#);
    let slow = || "etcd_server_slow_apply_total".to_owned();
    for (series, totals, expected) in [
        (
            reply("InvalidArgument", "Put"),
            [4, 5],
            "Warn clients just had 1 write rejected as too large, invalid or without a login (n2)",
        ),
        (
            reply("Unavailable", "Txn"),
            [4, 4],
            "Info earlier, clients had 4 writes time out or find no leader",
        ),
        (reply("Canceled", "Watch"), [0, 90], ""),
        (reply("NotFound", "Put"), [0, 90], ""),
        (reply("PermissionDenied", "Range"), [0, 90], ""),
        (slow(), [50, 52], ""),
        (
            slow(),
            [50, 60],
            "Warn clients just had 10 requests take too long to apply (n2)",
        ),
    ] {
        let (status, mut seen) = (
            ClusterStatus {
                backend: Backend::Etcd,
                ..three()
            },
            Observations::default(),
        );
        for total in totals {
            let errors = &mut seen.nodes.entry(2).or_default().errors;
            errors.update(ETCD_ERRORS, Some(&[(series.clone(), total)]), status.at);
        }
        let verdict = status.verdict(&seen);
        let found = verdict
            .problems
            .iter()
            .map(|problem| format!("{:?} {}", problem.severity, problem.sentence));
        assert_eq!(
            (verdict.can_write, String::from_iter(found).as_str()),
            (CanWrite::Yes, expected)
        );
    }
}

#[test]
fn slow_requests_are_judged_by_their_share_of_the_load() {
    let reads = r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Range",grpc_service="etcdserverpb.KV"}"#;
    let problems = [(30, 60_000), (600, 60_000), (30, 100)].map(|(slow, requests)| {
        let (status, mut seen) = (three(), Observations::default());
        let series = [
            ("etcd_server_slow_apply_total".to_owned(), slow),
            (reads.to_owned(), requests),
        ];
        let errors = &mut seen.nodes.entry(2).or_default().errors;
        errors.update(ETCD_ERRORS, Some(&series[..0]), status.at);
        errors.update(ETCD_ERRORS, Some(&series[..]), status.at);
        status.client_problems(&seen).len()
    });
    assert_eq!(problems, [0, 1, 1]);
}

#[test]
fn tikv_refuses_writes_once_a_majority_needs_a_store_in_its_reserve() {
    for (free, is_third_down, can_write) in [
        ([26, 26, 26], false, CanWrite::Yes),
        ([20, 90, 90], false, CanWrite::Yes),
        ([20, 90, 90], true, CanWrite::No),
        ([25, 20, 90], false, CanWrite::No),
    ] {
        let found = judge(Backend::TiKv, |status, seen| {
            for (id, free) in (1..).zip(free) {
                let node = seen.nodes.entry(id).or_default();
                (node.quota, node.available, node.reserve) = (Some(500), Some(free), Some(25));
            }
            if is_third_down {
                status.nodes[2].state = NodeState::Lost("no heartbeat".into());
            }
        });
        assert_eq!(found.0, can_write, "{free:?}");
    }
}

#[test]
fn an_assumed_reserve_is_reported_as_assumed() {
    for is_assumed in [false, true] {
        let status = ClusterStatus {
            backend: Backend::TiKv,
            ..three()
        };
        let mut seen = Observations::default();
        for id in 1..=2 {
            let node = seen.nodes.entry(id).or_default();
            (node.quota, node.available, node.reserve) = (Some(500), Some(10), Some(25));
            node.is_reserve_assumed = is_assumed && id == 2;
        }
        let verdict = status.verdict(&seen);
        let is_worded_as_assumed = |start: &str| {
            let mut problems = verdict.problems.iter();
            let problem = problems.find(|problem| problem.sentence.starts_with(start));
            problem.map(|problem| problem.sentence.contains("assumed"))
        };
        assert_eq!(verdict.can_write, CanWrite::No);
        assert_eq!(
            ["disk full on", "the disk of n1", "the disk of n2"].map(is_worded_as_assumed),
            [Some(is_assumed), Some(false), Some(is_assumed)]
        );
    }
}

#[test]
fn a_backlog_stops_writes_only_if_every_member_has_it() {
    for (members, can_write) in [(1, CanWrite::Yes), (3, CanWrite::No)] {
        let found = judge(Backend::Etcd, |status, _| {
            for peer in &mut status.regions[0].peers[..members] {
                peer.own.as_mut().unwrap().commit = 6000;
            }
        });
        assert!(found.0 == can_write && found.1.starts_with("overloaded"), "{found:?}");
    }
}

#[test]
fn an_unknown_applied_index_is_no_backlog() {
    let found = judge(Backend::Etcd, |status, _| {
        let own = status.regions[0].peers[2].own.as_mut().unwrap();
        (own.commit, own.applied) = (6000, 0);
    });
    assert!(!found.1.contains("overloaded"), "{found:?}");
}

#[test]
fn a_store_with_a_hung_directory_is_not_said_to_write() {
    assert_eq!(
        judge(Backend::Embedded, |_, seen| seen.is_disk_hung = true).0,
        CanWrite::Unknown
    );
}

#[test]
fn a_missing_leader_is_named_without_the_list_of_members() {
    for (leaderless, can_write) in [(2, CanWrite::Unknown), (3, CanWrite::No)] {
        let found = judge(Backend::Etcd, |status, seen| {
            status.regions.clear();
            seen.quorum = QuorumCheck::NeedsLogin;
            for id in 1..=leaderless {
                seen.nodes.entry(id).or_default().peers_without_leader = Some(0);
            }
        });
        assert_eq!(found.0, can_write);
    }
}

#[test]
fn usage_keeps_the_largest_of_many_prefixes() {
    let mut usage = Usage::new(Vec::new(), b'/', 2);
    let small = (0..5000).map(|n| (format!("/b/{n:04}/x"), 1));
    for (key, size) in [("/a".into(), 0), ("/a/".into(), 0), ("/a/x/1".into(), 994)]
        .into_iter()
        .chain(small)
        .chain([("z".into(), 99)])
    {
        usage.add(&Entry::cut(key.into_bytes(), vec![0; size], 0, 0));
    }
    let largest = Vec::from_iter(
        usage
            .largest()
            .iter()
            .map(|it| format!("{} {} {}", it.prefix.escape_ascii(), it.keys, it.bytes)),
    );
    assert_eq!(
        largest[..4],
        ["/b/ 5000 50000", "/a/ 2 1003", "/a/x/ 1 1000", "z 1 100"]
    );
    assert_eq!((largest.len(), usage.total().keys), (1000, 5004));
}
