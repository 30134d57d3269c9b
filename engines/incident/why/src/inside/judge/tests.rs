use qd_core::{TimeContext, Timestamp};
use qd_diagnosis::{Entity, EntityKind};
use qd_probe_profile::Stack;

use super::*;
use crate::inside::{
    observation::{JvmState, KernelLimit, Scan, StorageWait},
    servers::LimitKind,
};

const ROUNDS: u32 = 60;

/// Returns three seconds of single-threaded workers, each with one client.
fn workers(activities: &[Activity], queued: u32) -> Observation {
    let thread = |(activity, pid): (&Activity, u32)| Thread {
        pid,
        tid: pid,
        name: "app".into(),
        is_worker: true,
        cpu: if *activity == Activity::Running { 0.5 } else { 0.0 },
        serving: [(activity.clone(), ROUNDS)].into(),
        ..Thread::default()
    };
    Observation {
        seconds: 3.0,
        rounds: ROUNDS,
        active_rounds: ROUNDS,
        threads: activities.iter().zip(10..).map(thread).collect(),
        connections: vec![
            Connections {
                queued,
                clients: activities.len() as u32,
                ..Connections::default()
            };
            ROUNDS as usize
        ],
        ..Observation::default()
    }
}

fn backup() -> OtherProcess {
    OtherProcess {
        pid: 99,
        name: "tar".into(),
        service: "backup".into(),
        ..OtherProcess::default()
    }
}

fn limit(file: &str, value: f64, used: f64) -> KernelLimit {
    KernelLimit {
        file: file.into(),
        value,
        used,
        hits: 30,
    }
}

/// Returns the strength and headline of each suspect, for a server whose pool has two workers.
fn verdict(seen: &Observation) -> String {
    let service = Service {
        entity: Entity::new(EntityKind::Unit, "shop.service"),
        ..Service::default()
    };
    let limits = [Limit {
        kind: LimitKind::Workers,
        name: "workers",
        value: Some(2),
        file: None,
    }];
    let lines = suspects(&service, seen, &limits).into_iter().map(|it| {
        let parts = [it.condition.summary].into_iter().chain(it.condition.reason);
        let parts = Vec::from_iter(parts.map(|it| it.render("", &TimeContext::local(Timestamp::default()))));
        format!("{:?} {}", it.claim.strength, parts.join(": "))
    });
    Vec::from_iter(lines).join("\n")
}

#[track_caller]
fn assert_verdict(seen: &Observation, part: &str) {
    let verdict = verdict(seen);
    assert!(verdict.contains(part) && !verdict.contains('\n'), "{verdict}");
}

#[test]
fn idle_workers_and_background_threads_are_no_cause() {
    let mut seen = workers(
        &[Activity::Idle, Activity::Client, Activity::Sleep, Activity::Peer(None)],
        0,
    );
    seen.threads.iter_mut().for_each(|it| it.is_worker = false);
    seen.threads[0]
        .background
        .insert(Activity::FileLock("/run/accept".into()), ROUNDS);
    seen.cgroup.memory = Some(limit("memory.max", 1e8, 0.0));
    (seen.cpu_competitor, seen.tracer) = (Some((backup(), 2.0)), Some(backup()));
    seen.connections[0].queued = 9;
    assert_eq!(verdict(&seen), "");
}

#[test]
fn a_full_pool_names_the_value_that_matches_its_size() {
    let seen = workers(&[Activity::Sleep, Activity::Sleep], 9);
    assert_verdict(
        &seen,
        "Likely all 2 workers of shop are busy (workers = 2): 9 requests queue while they are sleeping",
    );
    assert_verdict(
        &workers(&[Activity::Client], 1),
        "(workers): 1 request queues while it is held by slow",
    );
    assert_verdict(&workers(&[Activity::Peer(None)], 1), "Symptom");
}

#[test]
fn one_sleeping_thread_explains_one_client() {
    let mut seen = workers(&[Activity::Sleep], 0);
    seen.threads[0].is_worker = false;
    assert_verdict(&seen, "Possible shop is sleeping");
}

#[test]
fn a_service_that_completes_requests_has_no_deadlock() {
    let mut seen = workers(&[Activity::Mutex, Activity::Mutex], 0);
    assert_verdict(&seen, "deadlock");
    seen.closed_clients = 1;
    assert!(!verdict(&seen).contains("deadlock"));
}

#[test]
fn time_in_the_run_queue_does_not_hide_short_disk_waits() {
    let mut seen = workers(&[Activity::Running], 0);
    seen.threads[0].serving = [
        (Activity::Running, 48),
        (Activity::Storage(StorageWait::Sync, None), 12),
    ]
    .into();
    for (cpu, part) in [(0.2, "in fsync"), (2.4, "busy on the CPU")] {
        seen.threads[0].cpu = cpu;
        assert_verdict(&seen, part);
    }
}

#[test]
fn a_proxy_queues_only_when_it_has_all_connections_to_its_server() {
    let limits = [Limit {
        kind: LimitKind::PeerConnections,
        name: "maxconn",
        value: Some(2),
        file: None,
    }];
    for (clients, to_one_peer, count) in [(14, 5, 1), (14, 1, 0), (14, 14, 0), (3, 2, 0)] {
        let mut seen = workers(&[Activity::Idle], 0);
        seen.connections.fill(Connections {
            clients,
            to_one_peer,
            ..Connections::default()
        });
        assert_eq!(suspects(&Service::default(), &seen, &limits).len(), count);
    }
}

#[test]
fn a_limit_outranks_the_queue_that_it_causes() {
    let mut seen = workers(&[Activity::Running], 9);
    seen.cgroup.cpu = Some(limit("cpu.max", 0.15, 2.5));
    assert_verdict(&seen, "Confirmed shop is throttled by its CPU quota of 15 %");
    let mut seen = workers(&[Activity::Paging], 9);
    seen.swapped_bytes = 1 << 30;
    assert_verdict(&seen, "probably swapping");
    seen.cgroup.memory = Some(limit("memory.high", 1e8, 0.0));
    assert_verdict(&seen, "(MemoryHigh, memory.high)");
    seen.cgroup.tasks = Some(limit("pids.max", 8.0, 8.0));
    assert_verdict(&seen, "task limit of 8");
}

#[test]
fn unseen_load_does_not_hide_the_work_but_a_visible_competitor_is_named() {
    let mut seen = workers(&[Activity::Running], 0);
    seen.profile = vec![Stack {
        frames: ["app", "main", "[libpcre2-8.so]"].map(String::from).into(),
        count: 40,
    }];
    assert_verdict(
        &seen,
        "Likely shop is busy on the CPU: 100 % of that is in regular expression",
    );
    seen.directory = Some(Scan {
        path: "/cache".into(),
        size: 50_000,
        rounds: 9,
    });
    assert_verdict(&seen, "scans the directory /cache");
    (seen.cpu_competitor, seen.threads[0].nice) = (Some((backup(), 1.5)), 19);
    assert_verdict(&seen, "starved of CPU (nice 19): backup (tar[99]) uses 150 %");
}

#[test]
fn a_full_heap_is_a_cause_only_with_long_pauses() {
    let mut seen = workers(&[Activity::Running], 1);
    for (pause_time, part) in [
        (0.1, "busy on the CPU"),
        (
            2.7,
            "garbage collection: its heap's old generation is 99 % used (-Xmx1g)",
        ),
    ] {
        seen.jvm = Some(JvmState {
            pause_time,
            old_used: 99,
            old_capacity: 100,
            options: "-Xmx2g -Xmx1g".into(),
            ..JvmState::default()
        });
        assert_verdict(&seen, part);
    }
}

#[test]
fn a_lock_names_its_holder_but_no_session_id() {
    let mut seen = workers(&[Activity::Sleep, Activity::FileLock("/s/sess_abc".into())], 0);
    for (pid, part) in [
        (99, "/s/sess_*: backup (tar[99]) holds it"),
        (10, "its worker 10 holds it while sleeping"),
    ] {
        seen.blockers
            .insert("/s/sess_abc".into(), OtherProcess { pid, ..backup() });
        assert_verdict(&seen, part);
    }
}

#[test]
fn a_disk_wait_is_explained_by_a_reached_limit_or_a_competitor() {
    let mut seen = workers(&[Activity::Storage(StorageWait::Sync, Some("/db".into()))], 0);
    seen.disk_competitor = Some((backup(), 1e8));
    for (used, part) in [
        (1.0, "fsync on /db: backup (tar[99]) probably saturates"),
        (9.0, "I/O limit of 10 IOPS"),
    ] {
        seen.cgroup.io = Some(("wiops", limit("io.max", 10.0, used)));
        assert_verdict(&seen, part);
    }
}

#[test]
fn a_traced_process_that_makes_progress_is_not_suspended() {
    let mut seen = workers(&[Activity::Stopped], 1);
    assert_verdict(&seen, "shop is suspended: a signal");
    (seen.tracer, seen.threads[0].cpu) = (Some(backup()), 0.1);
    assert_verdict(&seen, "shop is traced by backup");
}
