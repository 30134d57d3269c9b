//! The verdicts on changes in progress, and on problems that others explain.

use super::*;

/// Returns the view of `a:1` or `a:2`, in which the first owns the slots up to `end`.
fn view(port: u16, end: u16, open: &str) -> Sample {
    let flag = |own: u16| if own == port { "myself," } else { "" };
    let first = format!("x a:1@11 {}master - 0 0 1 connected 0-{end} {open}", flag(1));
    let second = format!("y a:2@12 {}master - 0 0 2 connected {}-16383", flag(2), end + 1);
    cluster_node("", [&first, &second])
}

/// Returns the latest of two samples that were read two seconds apart.
fn polled(mut earlier: Sample, mut latest: Sample) -> Sample {
    let start = Instant::now();
    earlier.update_view_age(None, start);
    latest.update_view_age(Some(&earlier), start + Duration::from_secs(2));
    latest
}

fn is_quiet(status: &Status) -> bool {
    let problems = status.verdict().problems;
    problems
        .iter()
        .all(|problem| problem.severity == qd_core::Severity::Info && problem.can_write == Yes)
}

fn sentinel(master_port: u16, flags: &str) -> Sample {
    let peer = |port, fields: &str| Peer {
        address: address(port),
        fields: sample(fields).info,
    };
    let mut sentinel = sample("redis_mode:sentinel");
    sentinel.groups.push(SentinelGroup {
        primary: peer(master_port, &format!("name:m quorum:1 flags:{flags}")),
        replicas: vec![peer(9, "")],
        sentinels: Vec::new(),
    });
    sentinel
}

#[test]
fn disputed_slot_is_a_problem_only_if_the_views_stay() {
    let polls = |end: u16| {
        status([
            polled(view(1, end, ""), view(1, 98, "")),
            polled(view(2, end + 1, ""), view(2, 99, "")),
        ])
    };
    assert!(is_quiet(&polls(50)));
    assert_eq!(judge(&polls(98)), (Partly, "slot-disputed"));
    assert_reports(&polls(98), "in a loop", "SETSLOT loses the keys");
}

#[test]
fn open_slot_is_a_problem_only_without_progress() {
    let source = |earlier: &str| polled(view(1, 99, earlier), view(1, 99, "[5->-y]"));
    assert!(is_quiet(&status([source("[4->-y]"), view(2, 99, "")])));
    assert_reports(
        &status([source("[5->-y]"), view(2, 99, "")]),
        "no progress",
        "--cluster fix",
    );
    let receiving = Sample {
        members: view(2, 99, "").members,
        ..watched("cluster_state:ok", "cmdstat_restore-asking:calls=40")
    };
    assert!(is_quiet(&status([source("[5->-y]"), receiving])));
}

#[test]
fn failover_is_no_split_brain() {
    let nodes = |first: Sample| status([first, sentinel(4, ""), sample(""), sample("")]);
    assert!(is_quiet(&nodes(polled(sentinel(4, ""), sentinel(3, "")))));
    assert!(is_quiet(&nodes(sentinel(3, "failover_in_progress"))));
    assert_reports(&nodes(sentinel(3, "")), "the Sentinels disagree", "are lost");
}

#[test]
fn handover_between_two_reads_is_no_outage() {
    let replica = |port: u16| sample(&format!("role:slave master_host:a master_port:{port}"));
    assert_eq!(
        judge(&status([polled(sample(""), replica(2)), replica(1)])),
        (Unknown, "no-leader")
    );
    assert_eq!(judge(&status([replica(2), replica(1)])), (No, "no-leader"));
    assert!(is_quiet(&status([sentinel(2, ""), polled(sample(""), replica(3))])));
}

#[test]
fn missing_replica_has_its_cause_in_the_headline() {
    let primary = watched(
        "redis_version:7.0.15 total_error_replies:0 min_slaves_good_slaves:0 min-replicas-to-write:1",
        "total_error_replies:3 errorstat_NOAUTH:count=3 cmdstat_psync:calls=0,rejected_calls=3",
    );
    let first = status([primary]).verdict().problems.remove(0);
    assert_eq!(first.rule, "store-too-few-replicas");
    assert!(first.sentence.contains("no masterauth"), "{first:?}");
    assert!(first.repair.starts_with("run `CONFIG SET masterauth"), "{first:?}");
}

#[test]
fn full_server_distinguishes_new_connections_from_open_ones() {
    let full = status([Sample::failed(Error::MaxClients)]);
    assert_reports(&full, "those that are open may still work", "ss -tn sport = :1");
}

#[test]
fn refused_announcement_is_decided_only_if_another_one_works() {
    let seed = |link: &str| {
        let mut seed = view(1, 99, "");
        seed.members[1].slots = vec![(100, 199)];
        let line = format!("z a:3@13 master - {link} 200-16383");
        seed.members.extend(ClusterMember::parse(&line, &address(1)));
        seed
    };
    let refused = || Sample::failed(Error::Refused);
    let verdict = |link: &str, second: Sample| judge(&status([seed(link), second, refused()]));
    assert_eq!(
        verdict("0 0 3 connected", sample("cluster_state:ok")),
        (Partly, "wrong-address")
    );
    assert_eq!(
        verdict("7 0 3 disconnected", sample("cluster_state:ok")),
        (Partly, "member-down")
    );
    assert_eq!(verdict("0 0 3 connected", refused()), (Unknown, "unknown"));
}

#[test]
fn live_master_that_sentinel_takes_for_down_is_writable_only_if_it_gets_writes() {
    for (changes, expected) in [("", Unknown), ("rdb_changes_since_last_save:5", Yes)] {
        let nodes = status([sentinel(2, "s_down"), watched("", changes)]);
        assert_eq!(judge(&nodes), (expected, "no-failover"));
    }
}

#[test]
fn sync_loop_names_the_limit_that_closes_the_link() {
    for (peak, text) in [
        (4_100_000, "closed at 4MiB ("),
        (2_200_000, "closed at 4MiB, or after 60 s above 2MiB"),
    ] {
        let info = format!(
            "role:master\nsync_full:5\nuptime_in_seconds:10\nclient_recent_max_output_buffer:{peak}\n\
             client-output-buffer-limit:normal 0 0 0 slave 4194304 2097152 60"
        );
        assert_reports(&status([Sample::from_info(&info, &address(1))]), text, "replica SIZE");
    }
}

#[test]
fn harmless_denial_gets_no_advice_to_grant_it() {
    let mut server = watched(
        "",
        "errorstat_NOPERM:count=5 cmdstat_get:rejected_calls=4 cmdstat_config|get:rejected_calls=1",
    );
    server.denials = vec![
        sample("reason:command object:config|get username:exporter").info,
        sample("reason:command object:get username:app").info,
    ];
    assert_reports(&status([server]), "4 NOPERM errors to GET", "ACL SETUSER app ");
}

#[test]
fn rejections_without_a_password_name_both_causes() {
    let server = |mode: &str| {
        let changes = format!("rejected_connections:4 protected-mode:{mode}");
        status([watched("rejected_connections:0", &changes)])
    };
    assert_reports(&server("yes"), "reach maxclients, or protected mode", "maxclients N");
    assert_reports(&server("yes"), "(DENIED)", "requirepass");
    let problem = server("no").verdict().problems.remove(0);
    assert!(problem.sentence.ends_with("reach maxclients"), "{problem:?}");
    assert!(!problem.repair.contains("requirepass"), "{problem:?}");
}

#[test]
fn unknown_lag_of_streams_is_noted_before_redis_7() {
    for (info, is_noted) in [
        ("redis_version:6.2.14 cmdstat_xadd:calls=9", true),
        ("redis_version:6.2.14", false),
        ("redis_version:7.0.15 cmdstat_xadd:calls=9", false),
    ] {
        let server = status([sample(info)]);
        let problems = server.verdict().problems;
        let has_note = problems
            .iter()
            .any(|problem| problem.sentence.contains("unread entries"));
        assert_eq!(has_note, is_noted, "{info}");
        assert!(is_quiet(&server), "{info}");
    }
}

#[test]
fn youngest_readable_view_sets_the_time_to_settle() {
    let mut young = view(2, 99, "");
    young.view.age = Duration::from_secs(1);
    let hanging = || Sample::failed(Error::TimedOut);
    let early = status([view(1, 98, ""), young, hanging()]);
    assert_eq!(early.time_to_settle(), Duration::from_millis(500));
    assert!(status([view(1, 98, ""), view(2, 99, ""), hanging()]).is_settled());
}

#[test]
fn unreachable_announcement_behind_a_tunnel_is_only_a_note() {
    for (second, expected) in [
        (Sample::failed(Error::TimedOut), qd_core::Severity::Info),
        (view(2, 99, ""), qd_core::Severity::Warn),
    ] {
        let mut seed = view(1, 99, "");
        seed.unreachable_announcement = Some((address(9), Error::TimedOut));
        let problems = status([seed, second]).verdict().problems;
        let found = problems.iter().find(|problem| problem.rule == "store-wrong-address");
        assert_eq!(found.map(|problem| problem.severity), Some(expected));
    }
}
