//! The verdicts on written samples, and the client against scripted servers.

mod causes;

use std::{
    io::{Read, Write},
    net::TcpListener,
    time::{Duration, Instant},
};

use qd_kv_view::CanWrite::{self, No, Partly, Unknown, Yes};

use crate::redis::{
    history::Snapshot,
    sample::{ClusterMember, Peer, Sample, SentinelGroup},
    *,
};

fn address(port: u16) -> Address {
    Address::Tcp("a".into(), port)
}

fn sample(info: &str) -> Sample {
    let mut sample = Sample::from_info(&format!("role:master {info}").replace(' ', "\n"), &address(1));
    sample.ping = Some(Ok(Duration::ZERO));
    sample.view.age = topology::SETTLE_TIME;
    sample
}

/// Returns the status of nodes on the ports from 1.
fn status(samples: impl IntoIterator<Item = Sample>) -> Status {
    Status::new(&address(1), (1..).map(address).zip(samples).collect(), &[])
}

fn judge(status: &Status) -> (CanWrite, &'static str) {
    let verdict = status.verdict();
    (
        verdict.can_write,
        verdict
            .problems
            .first()
            .map_or("", |it| it.rule.trim_start_matches("store-")),
    )
}

#[track_caller]
fn assert_reports(status: &Status, sentence: &str, repair: &str) {
    let problems = status.verdict().problems;
    assert!(
        problems
            .iter()
            .any(|it| it.sentence.contains(sentence) && it.repair.contains(repair)),
        "{problems:?}"
    );
}

#[test]
fn sentinel_quorum_and_majority_are_distinguished() {
    let peer = |port, fields| Peer {
        address: address(port),
        fields: sample(fields).info,
    };
    for (fields, last_lost, text) in [
        ("name:m quorum:2", 5, "meets the quorum of 2 but not the majority of 4"),
        ("name:m quorum:6", 3, "below the quorum of 6 ("),
    ] {
        let mut sentinel = sample("redis_mode:sentinel");
        sentinel.groups.push(SentinelGroup {
            primary: peer(2, fields),
            replicas: Vec::new(),
            sentinels: Vec::from_iter(
                (3..8).map(|port| peer(port, if port <= last_lost { "flags:s_down" } else { "" })),
            ),
        });
        assert_reports(&status([sentinel, sample("")]), text, "SENTINEL RESET m");
    }
}

#[test]
fn sync_loop_needs_frequent_syncs_or_a_filling_buffer() {
    for (count, uptime, peak, text, repair) in [
        (1, 60, 200_000, "is in a full sync", "wait"),
        (32, 9_000_000, 0, "is in a full sync", "wait"),
        (32, 60, 0, "repeats full syncs", "both logs"),
        (32, 9_000_000, 200_000, "closed at 256KiB", "a:1 config set"),
    ] {
        let info = format!(
            "role:master\nsync_full:{count}\nuptime_in_seconds:{uptime}\nclient_recent_max_output_buffer:{peak}\n\
             client-output-buffer-limit:normal 0 0 0 slave 262144 0 0"
        );
        let replica = sample("role:slave master_host:a master_port:1 master_sync_in_progress:1");
        assert_reports(&status([Sample::from_info(&info, &address(1)), replica]), text, repair);
    }
}

#[test]
fn advice_names_where_to_find_the_cause() {
    let unsaved = status([sample("rdb_last_bgsave_status:err dir:/data")]);
    assert_reports(
        &unsaved,
        "failed to save",
        "/data, or find the cause with `qd why 1` on its machine",
    );
    assert_reports(&status([Sample::failed(Error::MaxClients)]), "maxclients", "`qd why 1`");
}

#[test]
fn single_server_is_judged_by_its_info() {
    for (info, expected) in [
        ("used_memory:89 maxmemory:100", (Yes, "")),
        ("used_memory:93 maxmemory:100", (Yes, "nearly-full")),
        ("used_memory:101 maxmemory:100", (No, "full")),
        ("used_memory:101 maxmemory:100 mem_not_counted_for_evict:50", (Yes, "")),
        (
            "used_memory:2 maxmemory:1 maxmemory_policy:volatile-lru db0:keys=1,expires=0",
            (No, "full"),
        ),
        (
            "used_memory:2 maxmemory:1 maxmemory_policy:allkeys-lru db0:keys=1,expires=0 evicted_keys:1",
            (Yes, "evicting"),
        ),
        ("loading:1", (No, "loading")),
        ("rdb_last_bgsave_status:err", (Yes, "save-failed")),
        ("aof_last_write_status:err", (No, "save-failed")),
        ("min_slaves_good_slaves:0", (No, "too-few-replicas")),
        ("min_slaves_good_slaves:1", (Unknown, "unknown")),
        ("min_slaves_good_slaves:1 min-replicas-to-write:1", (Yes, "")),
        ("connected_clients:9 maxclients:10", (Yes, "max-clients")),
        (
            "connected_slaves:0 repl_backlog_active:1 sync_full:1",
            (Yes, "replica-broken"),
        ),
        ("connected_slaves:0 repl_backlog_active:1 sync_full:0", (Yes, "")),
        ("master_failover_state:waiting-for-sync", (No, "paused")),
        ("paused_actions:write", (No, "paused")),
        ("client_recent_max_output_buffer:99000000", (Yes, "slow-client")),
        ("latest_fork_usec:900000", (Yes, "slow-fork")),
        ("aof_delayed_fsync:2", (Yes, "slow-disk")),
        ("cluster_enabled:1", (Unknown, "unknown")),
    ] {
        assert_eq!(judge(&status([sample(info)])), expected, "{info}");
    }
}

#[test]
fn unreadable_server_is_neither_healthy_nor_dead() {
    for error in [
        Error::TimedOut,
        Error::NeedsLogin,
        Error::Protocol,
        Error::Unavailable("INFO".into()),
    ] {
        let status = status([Sample::failed(error)]);
        assert_eq!(judge(&status), (Unknown, "unknown"));
        assert_eq!(
            (status.nodes[0].state, status.nodes[0].keys),
            (NodeState::Unknown, None)
        );
    }
}

#[test]
fn primary_is_down_only_if_its_replica_agrees() {
    let replica = |link| {
        sample(&format!(
            "role:slave master_host:a master_port:2 master_link_status:{link}"
        ))
    };
    assert_eq!(
        judge(&status([replica("up"), Sample::failed(Error::Refused)])),
        (Unknown, "unknown")
    );
    assert_eq!(
        judge(&status([replica("down"), Sample::failed(Error::Refused)])),
        (No, "member-down")
    );
    assert_eq!(judge(&status([replica("down"), sample("")])), (Yes, "replica-broken"));
}

#[test]
fn cluster_is_judged_by_its_slots_and_primaries() {
    let node = |info: &str, flags: &str, slots: &str| {
        let lines = [
            "x a:1@11 master - 0 0 1 connected 0-99",
            &format!("y a:2@12 {flags} - 0 0 2 connected {slots}"),
        ];
        let members = lines
            .map(|line| ClusterMember::parse(line, &address(1)).unwrap())
            .into();
        Sample {
            members,
            ..sample(&format!("cluster_state:{info}"))
        }
    };
    let both = |info, slots| judge(&status([node(info, "master", slots), node(info, "master", slots)]));
    assert_eq!(both("ok", "100-16383"), (Yes, ""));
    assert_eq!(both("ok", "100-16383 [5-<-x]"), (Yes, "slot-migrating"));
    for (slots, route) in [("100-16383 [5-<-x]", "a:1 to a:2"), ("100-16383 [5->-z]", "a:2 to z")] {
        let open = status([node("ok", "master", slots), node("ok", "master", slots)]);
        assert_reports(&open, &format!("of slot 5 from {route} is"), "--cluster fix");
    }
    assert_eq!(both("ok", "101-16383"), (Partly, "cluster-down"));
    assert_eq!(both("fail", "100-16382"), (No, "cluster-down"));
    assert_eq!(both("ok loading:1", "100-16383"), (No, "loading"));
    let one = status(["ok", "ok loading:1"].map(|info| node(info, "master", "100-16383")));
    assert_eq!(judge(&one), (Partly, "loading"));
    assert_eq!(
        judge(&status(["master,fail?", "master"].map(|flags| node(
            "ok",
            flags,
            "100-16383"
        )))),
        (Yes, "")
    );
    let lost = status([node("fail", "master,fail", "100-16383"), Sample::failed(Error::Refused)]);
    assert_eq!(
        lost.verdict().problems[0].sentence,
        "slots 100-16383 have lost their primary a:2, which has no working replica (CLUSTERDOWN)"
    );
}

fn cluster_node(info: &str, lines: [&str; 2]) -> Sample {
    Sample {
        members: lines
            .map(|line| ClusterMember::parse(line, &address(1)).unwrap())
            .into(),
        ..sample(&format!("cluster_state:ok {info}"))
    }
}

#[test]
fn slots_of_a_primary_without_an_address_are_lost() {
    let lines = [
        "x a:1@11 master - 0 0 1 connected 0-99",
        "y :0@0 master,noaddr - 0 0 2 disconnected 100-16383",
    ];
    let status = status([cluster_node("", lines)]);
    assert_eq!(judge(&status), (Partly, "cluster-down"));
    assert_reports(&status, "100-16383 have lost their primary y", "nodes.conf");
}

/// Returns a sample that was also read three seconds earlier, before `changes`.
fn watched(info: &str, changes: &str) -> Sample {
    let (mut latest, start) = (sample(&format!("{info} {changes}")), Instant::now());
    for (seconds, info) in [(0, sample(info).info), (3, latest.info.clone())] {
        latest.history.push(Snapshot {
            at: start + Duration::from_secs(seconds),
            info,
            own_counts: Default::default(),
            stream_groups: Vec::new(),
        });
    }
    latest
}

#[test]
fn rising_counter_is_a_problem_and_an_old_total_a_note() {
    let info = "redis_version:7.0.15 total_error_replies:3 maxmemory:9000000 used_memory:1000000 errorstat_OOM:count=3";
    let severity = |status: &Status| status.verdict().problems[0].severity;
    let old = status([watched(info, "")]);
    assert_eq!(
        (judge(&old), severity(&old)),
        ((Yes, "earlier-errors"), qd_core::Severity::Info)
    );
    let rising = status([watched(info, "errorstat_OOM:count=6")]);
    assert_eq!(
        (judge(&rising), severity(&rising)),
        ((Yes, "full"), qd_core::Severity::Warn)
    );
    assert_reports(&rising, "refused 3 writes in 3 s", "maxmemory");
}

#[test]
fn errors_are_unknown_without_errorstats() {
    for info in [
        "redis_version:6.0.16",
        "redis_version:7.4.1 total_error_replies:500 errorstat_ERRORSTATS_DISABLED:count=1",
    ] {
        let status = status([watched(info, "")]);
        assert_eq!((judge(&status), status.activity().errors), ((Yes, "unknown"), None));
        assert!(!status.verdict().summary.contains("errors"));
    }
}

#[test]
fn writes_to_a_replica_fail_the_verdict_only_if_the_primary_gets_none() {
    let replica = || {
        watched(
            "role:slave master_host:a master_port:2 slave_read_only:1",
            "errorstat_READONLY:count=2",
        )
    };
    for (changes, expected) in [("", No), ("rdb_changes_since_last_save:5", Yes)] {
        assert_eq!(
            judge(&status([replica(), watched("", changes)])),
            (expected, "read-only")
        );
    }
    assert_reports(&status([replica(), watched("", "")]), "READONLY", "a promotion loses");
}

#[test]
fn slot_that_each_node_gives_to_the_other_cannot_be_written() {
    let view = |flags: [&str; 2], end: u16| {
        let first = format!("x a:1@11 {}master - 0 0 1 connected 0-{end}", flags[0]);
        let second = format!("y a:2@12 {}master - 0 0 2 connected {}-16383", flags[1], end + 1);
        cluster_node("", [&first, &second])
    };
    let views = |first, second| status([view(["myself,", ""], first), view(["", "myself,"], second)]);
    assert_eq!(judge(&views(99, 99)), (Yes, ""));
    assert_eq!(judge(&views(98, 99)), (Partly, "slot-disputed"));
    assert_reports(
        &views(98, 99),
        "slot 99, so clients are redirected in a loop",
        "SETSLOT 99",
    );
    assert_reports(&views(99, 98), "writes to one of them will be lost", "SETSLOT 99");
}

#[test]
fn dead_master_without_a_candidate_gets_no_advice_to_fail_over() {
    let peer = |port, fields| Peer {
        address: address(port),
        fields: sample(fields).info,
    };
    for (fields, cause) in [
        ("master-link-down-time:16000", Some("a:3 is stale")),
        ("slave-priority:0", Some("a:3 has replica-priority 0")),
        ("master-link-down-time:14000", None),
    ] {
        let mut sentinel = sample("redis_mode:sentinel");
        sentinel.groups.push(SentinelGroup {
            primary: peer(
                2,
                "name:m quorum:1 flags:s_down down-after-milliseconds:1000 s-down-time:5000",
            ),
            replicas: vec![peer(3, fields)],
            sentinels: Vec::new(),
        });
        let replica = sample("role:slave master_host:a master_port:2 master_link_status:down");
        let verdict = status([sentinel, Sample::failed(Error::Refused), replica]).verdict();
        assert_eq!(verdict.can_write, No);
        assert!(
            verdict.problems[0].sentence.contains(cause.unwrap_or("is down")),
            "{verdict:?}"
        );
        assert_eq!(
            verdict
                .problems
                .iter()
                .any(|problem| problem.repair.contains("failover")),
            cause.is_none()
        );
    }
}

#[test]
fn nonsense_is_an_error_and_gets_no_password() {
    for response in [
        "HTTP/1.1 400 Bad\r\n",
        "+OK POP3\r\n",
        &"*1\r\n".repeat(500),
        "*9223372036854775807\r\n?\r\n",
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = Client::new(Config::parse(&format!(":hunter2@{}", listener.local_addr().unwrap())).unwrap());
        std::thread::scope(|scope| {
            let poll = scope.spawn(|| client.poll());
            let (mut stream, mut received) = (listener.accept().unwrap().0, String::new());
            // The client's check for TLS then fails at once.
            drop(listener);
            stream.write_all(response.as_bytes()).unwrap();
            stream.read_to_string(&mut received).unwrap();
            assert_eq!(received, "*1\r\n$4\r\nPING\r\n");
            assert_eq!(poll.join().unwrap().seed_error(), Some(&Error::Protocol));
        });
    }
}

#[test]
fn read_only_client_sends_no_change() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let client = Client::new(Config::parse(&listener.local_addr().unwrap().to_string()).unwrap());
    let plan = client.plan_node(&client.config.address, &NodeChange::Save).unwrap();
    assert_eq!(client.apply(&plan), Err(Error::ReadOnly));
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
}
