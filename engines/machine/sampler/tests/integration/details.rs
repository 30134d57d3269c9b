//! The readings beside a sample.

use std::time::Duration;

use qd_host_model::details::ReadOnlyCause;

use crate::fixture::Fixture;

#[test]
fn frozen_cgroups_are_found_in_both_versions_and_grouped_by_the_outermost() {
    for (mount, file, frozen, thawed) in [
        (
            "cgroup2 none rw",
            "cgroup.events",
            "populated 1\nfrozen 1\n",
            "populated 1\nfrozen 0\n",
        ),
        ("cgroup none rw,freezer", "freezer.state", "FROZEN\n", "THAWED\n"),
    ] {
        let machine = Fixture::new();
        machine.write("proc/self/mountinfo", format!("30 1 0:26 / /sys/cg rw - {mount}\n"));
        for (path, state, pids) in [
            ("a", frozen, ""),
            ("a/b", frozen, "7\n8\n"),
            ("ab", thawed, "9\n"),
            ("empty", frozen, ""),
        ] {
            machine.write(format!("sys/cg/{path}/{file}"), state);
            machine.write(format!("sys/cg/{path}/cgroup.procs"), pids);
        }
        let mut sampler = machine.sampler();
        sampler.sample();
        assert_eq!(sampler.details().frozen, [("/a".into(), vec![7, 8])].into());
        machine.write(format!("sys/cg/a/b/{file}"), thawed);
        sampler.sample();
        assert!(sampler.details().frozen.is_empty());
    }
}

#[test]
fn cgroup_events_are_dated_only_when_they_are_seen_to_rise() {
    let machine = Fixture::new();
    machine.write("proc/self/mountinfo", "30 1 0:26 / /sys/cg rw - cgroup2 none rw\n");
    for file in ["memory.current", "memory.high", "pids.current"] {
        machine.write(format!("sys/cg/a/{file}"), "4096\n");
    }
    let mut sampler = machine.sampler();
    for (count, time) in [(3, None), (5, Some(Duration::from_millis(1_000_500)))] {
        machine.write("sys/cg/a/memory.events", format!("low 0\nhigh {count}\nmax 0\n"));
        machine.write("sys/cg/a/pids.events", format!("max {count}\n"));
        sampler.sample();
        let details = sampler.details().cgroups["/a"];
        assert_eq!(details.memory_high, Some(4096));
        for events in [details.high_events, details.refused_tasks] {
            assert_eq!((events.total, events.increased_at), (count, time));
        }
    }
}

#[test]
fn a_read_only_file_system_has_a_cause_if_it_failed_or_was_remounted() {
    let remounted = ReadOnlyCause::Remounted(Duration::from_millis(1_000_500));
    for (tables, cause) in [
        (
            &["rw - ext4 /dev/a rw,errors=remount-ro,emergency_ro"][..],
            Some(ReadOnlyCause::Failed),
        ),
        (&["rw - btrfs /dev/a ro"], Some(ReadOnlyCause::Failed)),
        (&["rw - tmpfs none rw", "ro - tmpfs none ro"], Some(remounted)),
        (&["ro - ext4 /dev/a ro"], None),
        (&["rw - overlay overlay ro"], None),
    ] {
        let machine = Fixture::new();
        let mut sampler = machine.sampler();
        for table in tables {
            machine.write(
                "proc/self/mountinfo",
                format!("2 1 8:1 / {} {table}\n", machine.path("proc").display()),
            );
            sampler.sample();
        }
        assert!(sampler.sample().filesystems[0].is_read_only, "{tables:?}");
        assert_eq!(
            sampler.details().read_only.values().next(),
            cause.as_ref(),
            "{tables:?}"
        );
    }
}

#[test]
fn a_process_whose_main_thread_ended_is_read_through_another() {
    let machine = Fixture::new();
    machine.write(
        "proc/10/stat",
        "10 (app) Z 1 7 7 0 -1 0 10 0 3 0 200 50 4 1 20 0 2 0 500 0 0\n",
    );
    machine.write("proc/10/task/10/stat", "");
    machine.write("proc/10/task/11/stat", "");
    machine.process(11, b"worker", 600);
    machine.write("proc/11/statm", "2000 100 70 1 0 50 0\n");
    machine.write("proc/11/cmdline", "app\0--serve\0");
    let mut sampler = machine.sampler();
    sampler.sample();
    sampler.wait_for_workers(Duration::from_secs(60));
    let process = sampler.sample().processes.remove(0);
    let page = rustix::param::page_size() as u64;
    assert_eq!(
        (process.info.name.as_str(), process.state, process.rss),
        ("app", 'S', 100 * page)
    );
    assert_eq!(process.info.command.as_deref().unwrap(), ["app", "--serve"]);
    assert_eq!(sampler.details().anonymous_memory[&process.id], 30 * page);
}

#[test]
fn the_run_queue_delay_of_a_server_covers_its_threads() {
    let machine = Fixture::new();
    machine.process(10, b"web", 500);
    machine.link("proc/10/fd/3", "socket:[70]");
    machine.write(
        "proc/net/tcp",
        "0: 0100007F:0050 00000000:0000 0A 00000000:00000000 00:0 0 0 0 70 1\n",
    );
    machine.write("proc/pressure/cpu", "some avg10=90.00 avg60=1.00 avg300=0.00 total=5\n");
    let mut sampler = machine.sampler();
    for second in 1..=6_u64 {
        machine.write("proc/uptime", format!("100{second}.00 0.00\n"));
        for thread in [10, 11] {
            machine.write(
                format!("proc/10/task/{thread}/schedstat"),
                format!("{} {} 9\n", second * 125_000_000, second * 750_000_000),
            );
        }
        sampler.sample();
        sampler.wait_for_workers(Duration::from_secs(60));
    }
    let delays = Vec::from_iter(sampler.details().cpu_delays.values().map(|it| (it.running, it.waiting)));
    assert_eq!(delays, [(0.25, 1.5)]);
}
