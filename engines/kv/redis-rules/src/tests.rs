//! The rules on written replies. Their users test the sentences.

use std::time::Duration;

use crate::{Fault, Fields, MemoryState, Observation, PauseEvidence, SlowEntry, Stall, StreamGroup, SyncObstacle};

fn info(fields: &str) -> Fields {
    Fields::from_info(&fields.replace(' ', "\n"))
}

fn one_sample(fields: &str) -> Observation {
    Observation {
        info: info(fields),
        ..Observation::default()
    }
}

/// Returns samples that are three seconds apart. `changes` replaces some of the values.
fn two_samples(fields: &str, changes: &str) -> Observation {
    Observation {
        earlier_info: Some(info(fields)),
        interval: Duration::from_secs(3),
        ..one_sample(&format!("{fields} {changes}"))
    }
}

fn memory_state(observation: &Observation) -> Option<MemoryState> {
    observation.faults().iter().find_map(|fault| match fault {
        Fault::Memory(state, _) => Some(*state),
        _ => None,
    })
}

#[test]
fn missing_replies_are_no_fault() {
    assert_eq!(Observation::default().faults(), []);
}

#[test]
fn memory_is_judged_by_its_limit_policy_and_refusals() {
    for (fields, expected) in [
        ("used_memory:89", None),
        ("used_memory:96", Some(MemoryState::NearlyFull)),
        ("used_memory:96 errorstat_OOM:count=3", Some(MemoryState::AtLimit)),
        ("used_memory:101", Some(MemoryState::Full)),
        ("used_memory:101 role:slave", None),
        (
            "used_memory:101 maxmemory_policy:allkeys-lru db0:keys=1,expires=0",
            None,
        ),
        (
            "used_memory:101 maxmemory_policy:volatile-lru db0:keys=1,expires=0",
            Some(MemoryState::Full),
        ),
    ] {
        let observation = one_sample(&format!("maxmemory:100 {fields}"));
        assert_eq!(memory_state(&observation), expected, "{fields}");
    }
}

#[test]
fn changes_between_samples_outrank_the_level_of_memory() {
    let fields = "maxmemory:100 used_memory:50 evicted_keys:1 keyspace_hits:0 keyspace_misses:0";
    let thrashing = MemoryState::Thrashing {
        evicted: 8,
        miss_percent: 25,
    };
    for (changes, expected) in [
        ("errorstat_OOM:count=1", MemoryState::Full),
        ("errorstat_OOM:count=3 maxmemory:1000000", MemoryState::RefusingSome(3)),
        ("evicted_keys:9 db0:keys=100", MemoryState::Churning(8)),
        ("evicted_keys:9 db0:keys=1000", MemoryState::Evicting),
        (
            "evicted_keys:9 maxmemory:5000000 used_memory:4000000 mem_clients_normal:3000000",
            MemoryState::Displaced(8),
        ),
        (
            "evicted_keys:9 maxmemory_policy:allkeys-lru cmdstat_brpop:calls=1 cmdstat_lpush:calls=1",
            MemoryState::EvictingQueues(8),
        ),
        (
            "evicted_keys:9 keyspace_hits:9 keyspace_misses:1",
            MemoryState::Evicting,
        ),
        ("evicted_keys:9 keyspace_hits:3 keyspace_misses:1", thrashing),
    ] {
        assert_eq!(memory_state(&two_samples(fields, changes)), Some(expected), "{changes}");
    }
}

#[test]
fn counters_since_the_start_are_no_rate() {
    let fields = "errorstat_WRONGTYPE:count=9 cmdstat_keys:calls=9000,usec=900000000";
    assert_eq!(one_sample(fields).faults(), []);
    assert_eq!(two_samples(fields, "").faults(), []);
    let reset = "errorstat_WRONGTYPE:count=1 cmdstat_keys:calls=1,usec=900000";
    assert_eq!(two_samples(fields, reset).faults(), []);
}

#[test]
fn pause_must_last_if_there_are_several_samples() {
    assert_eq!(two_samples("paused_actions:none", "paused_actions:write").faults(), []);
    let writer = || vec![Fields::from_list("flags=b cmd=set", ' ')];
    for (client_lists, is_paused) in [
        (vec![writer()], true),
        (vec![writer(), Vec::new()], false),
        (vec![writer(), Vec::new(), writer()], true),
    ] {
        let observation = Observation {
            client_lists,
            ..Observation::default()
        };
        let expected = is_paused.then_some(Fault::Paused(PauseEvidence::BlockedWrite("set")));
        assert_eq!(observation.faults(), Vec::from_iter(expected));
    }
}

#[test]
fn rejections_that_the_observer_causes_are_not_counted() {
    for (earlier, rejected) in [(0, 0), (2, 3)] {
        let fields = format!("connected_clients:10 maxclients:10 rejected_connections:{earlier}");
        let expected = Fault::ManyClients {
            count: 10,
            limit: 10,
            rejected,
        };
        assert_eq!(two_samples(&fields, "rejected_connections:5").faults(), [expected]);
    }
}

fn error_summary(observation: &Observation) -> String {
    let errors = observation.recent_errors().into_iter();
    Vec::from_iter(errors.map(|errors| format!("{} {} {}", errors.count, errors.kind.code, errors.command_names())))
        .join("|")
}

#[test]
fn errors_of_healthy_clients_are_harmless() {
    for changes in [
        "errorstat_MOVED:count=9 errorstat_ASK:count=1 cmdstat_get:rejected_calls=10",
        "errorstat_NOSCRIPT:count=9 cmdstat_evalsha:failed_calls=9 cmdstat_eval:calls=9",
        "errorstat_BUSYGROUP:count=9 cmdstat_xgroup|create:failed_calls=9",
        "errorstat_ERR:count=20 total_connections_received:10",
        "errorstat_ERR:count=9 cmdstat_cluster|slots:failed_calls=9",
        "errorstat_NOAUTH:count=9 cmdstat_ping:rejected_calls=5 cmdstat_hello:failed_calls=4",
        "errorstat_NOPERM:count=9 cmdstat_config|get:rejected_calls=9",
    ] {
        assert_eq!(two_samples("", changes).faults(), [], "{changes}");
    }
    let mut own = two_samples("", "errorstat_NOPERM:count=250 cmdstat_type:rejected_calls=250");
    assert_eq!(error_summary(&own), "250 NOPERM TYPE");
    own.own_counts = info("NOPERM:250");
    assert_eq!(error_summary(&own), "");
}

#[test]
fn harmful_errors_are_found_among_harmless_ones() {
    let noise = "errorstat_BUSYGROUP:count=50 cmdstat_xgroup|create:failed_calls=50 total_connections_received:10";
    for (changes, expected) in [
        (
            "errorstat_NOAUTH:count=9 cmdstat_ping:rejected_calls=5 cmdstat_get:rejected_calls=4",
            "4 NOAUTH GET",
        ),
        ("errorstat_ERR:count=23 cmdstat_select:failed_calls=3", "3 ERR SELECT"),
        ("errorstat_ERR:count=90", "90 ERR "),
        (
            "errorstat_WRONGTYPE:count=2 cmdstat_lpush:failed_calls=2",
            "2 WRONGTYPE LPUSH",
        ),
        (
            "errorstat_NOSCRIPT:count=9 cmdstat_evalsha:failed_calls=9",
            "9 NOSCRIPT EVALSHA",
        ),
    ] {
        assert_eq!(error_summary(&two_samples("", &format!("{noise} {changes}"))), expected);
    }
}

#[test]
fn replica_that_cannot_log_in_explains_the_login_errors() {
    let changes = "errorstat_WRONGPASS:count=3 errorstat_NOAUTH:count=9 cmdstat_replconf:rejected_calls=6";
    assert_eq!(
        two_samples("", changes).faults(),
        [Fault::ReplicaRefused { code: "WRONGPASS" }]
    );
}

#[test]
fn refused_partial_syncs_blame_the_backlog() {
    let observation = two_samples(
        "repl_backlog_size:16384 sync_full:2 uptime_in_seconds:60",
        "sync_full:3 sync_partial_err:2",
    );
    let obstacle = SyncObstacle::Backlog {
        bytes: 16384,
        refused: 2,
    };
    assert_eq!(
        observation.faults(),
        [Fault::FullSyncs {
            total: 3,
            recent: 1,
            obstacle
        }]
    );
}

#[test]
fn group_that_acknowledges_some_entries_is_not_stalled() {
    let stall = |last: &str| {
        let group = StreamGroup {
            first: info("consumers:1 pending:600 entries-read:1000"),
            last: info(&format!("consumers:1 {last}")),
            least_idle: Some(5),
            ..StreamGroup::default()
        };
        group.stall()
    };
    assert_eq!(stall("pending:650 entries-read:1050"), Some(Stall::Unacknowledged(650)));
    assert_eq!(stall("pending:650 entries-read:2000"), None);
}

#[test]
fn own_denials_and_harmless_ones_of_others_are_both_excused() {
    let denied = "cmdstat_type:rejected_calls=250 cmdstat_memory|usage:rejected_calls=250 \
                  cmdstat_client|setinfo:rejected_calls=9";
    for (changes, expected) in [
        ("errorstat_NOPERM:count=509", None),
        ("errorstat_NOPERM:count=513 cmdstat_get:rejected_calls=4", Some(4)),
    ] {
        let mut observation = two_samples("", &format!("{denied} {changes}"));
        observation.own_counts = Fields::from_list("NOPERM=500,NOPERM type=250,NOPERM memory|usage=250", ',');
        assert_eq!(observation.recent_errors().first().map(|errors| errors.count), expected);
    }
}

#[test]
fn busy_group_is_not_stalled_if_some_of_its_figures_are_unknown() {
    let stall = |last: &str, least_idle| {
        let group = StreamGroup {
            first: info("consumers:1 pending:1000 last-delivered-id:1-0"),
            last: info(&format!("consumers:1 {last}")),
            least_idle,
            ..StreamGroup::default()
        };
        group.stall()
    };
    assert_eq!(stall("pending:1000 last-delivered-id:9-0", Some(5)), None);
    assert_eq!(
        stall("pending:2000 last-delivered-id:9-0", Some(5)),
        Some(Stall::Unacknowledged(2000))
    );
    assert_eq!(stall("pending:1 lag:50 last-delivered-id:1-0", None), None);
}

#[test]
fn slow_log_is_dated_by_the_lru_clock_before_redis_6_2() {
    let now = 1_800_000_000_u64;
    let entry = |age: u64| SlowEntry {
        time: now - age,
        ..SlowEntry::default()
    };
    let observation = Observation {
        slow_log: vec![entry(10), entry(400)],
        slow_log_window: Duration::from_secs(300),
        ..one_sample(&format!("lru_clock:{}", now % (1 << 24)))
    };
    assert_eq!(Vec::from_iter(observation.recent_slow_log()), [&entry(10)]);
}

#[test]
fn own_subcommands_are_not_listed_before_redis_7() {
    let mut observation = two_samples("", "cmdstat_config:calls=4,usec=40 cmdstat_get:calls=2,usec=2");
    observation.own_counts = info("config|get:4");
    assert_eq!(Vec::from_iter(observation.commands().map(|cost| cost.name)), ["get"]);
}

#[test]
fn one_more_sync_on_an_old_primary_is_no_loop() {
    let fields = "uptime_in_seconds:9000000 connected_slaves:1 sync_full:6";
    assert_eq!(two_samples(fields, "sync_full:7").faults(), []);
    assert_eq!(two_samples(fields, "sync_full:8 connected_slaves:3").faults(), []);
    let expected = Fault::FullSyncs {
        total: 8,
        recent: 2,
        obstacle: SyncObstacle::Unknown,
    };
    assert_eq!(two_samples(fields, "sync_full:8").faults(), [expected]);
}

#[test]
fn replica_that_lags_within_the_backlog_is_no_slow_client() {
    let mut observation = one_sample(
        "client_recent_max_output_buffer:20000000 mem_clients_slaves:0 mem_total_replication_buffers:500000000",
    );
    observation.client_lists = vec![vec![Fields::from_list("flags=S omem=20000000", ' ')]];
    assert_eq!(observation.faults(), []);
    observation.client_lists[0].push(Fields::from_list("flags=N omem=18000000", ' '));
    assert!(matches!(
        observation.faults()[..],
        [Fault::SlowClient { bytes: 18_000_000, .. }]
    ));
}

#[test]
fn own_scan_does_not_hide_misses() {
    let fields = "maxmemory:100 used_memory:99 evicted_keys:1 keyspace_hits:5 keyspace_misses:5";
    let mut observation = two_samples(fields, "evicted_keys:9 keyspace_hits:10105 keyspace_misses:315");
    assert_eq!(memory_state(&observation), Some(MemoryState::Evicting));
    let own = info("keyspace_hits:10005 keyspace_misses:15").lookups_since(&info(fields));
    observation.own_counts = Fields::from_iter(own.map(|(name, count)| (name, count.to_string())));
    let expected = MemoryState::Thrashing {
        evicted: 8,
        miss_percent: 75,
    };
    assert_eq!(memory_state(&observation), Some(expected));
}
