//! Cgroup v2, v1 and hybrid layouts.

use std::{ffi::OsStr, fs, os::unix::ffi::OsStrExt, sync::Arc, time::Duration};

use qd_host_model::Sample;

use crate::fixture::{Fixture, sample_until};

const V2_MOUNT: &str = "30 1 0:26 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate\n";

fn paths(sample: &Sample) -> Vec<&str> {
    sample.cgroups.iter().map(|cgroup| &*cgroup.path).collect()
}

#[test]
fn v2_counters_and_odd_names() {
    let machine = Fixture::new();
    machine.write("proc/self/mountinfo", V2_MOUNT);
    machine.write("proc/diskstats", "253 0 dm-0 5 0 8 1 5 0 8 1 0 2 2\n");
    machine.write("sys/block/dm-0/slaves/sda", "");
    let path = "/system.slice/a:b c.service";
    for (file, content) in [
        (
            "cpu.stat",
            "usage_usec 3000000\nuser_usec 1\nnr_periods 10\nnr_throttled 4\nthrottled_usec 500000\n",
        ),
        ("cpu.max", "50000 100000\n"),
        ("memory.current", "1000\n"),
        ("memory.max", "max\n"),
        ("memory.stat", "anon 1\nfile 700\ninactive_file 200\nactive_file 100\n"),
        ("memory.events", "oom 5\noom_kill 2\noom_group_kill 0\n"),
        ("pids.current", "3\n"),
        ("pids.max", "64\n"),
        (
            "io.stat",
            "253:0 rbytes=10 wbytes=20\n8:0 rbytes=10 wbytes=20 rios=1\n8:16 \n8:32 rbytes=1 wbytes=2\n",
        ),
        (
            "io.pressure",
            "some avg10=9.00 avg60=1.00 avg300=0.00 total=5\nfull avg10=8.00 avg60=1.00 avg300=0.00 total=4\n",
        ),
    ] {
        machine.write(format!("sys/fs/cgroup{path}/{file}"), content);
    }
    machine.write(OsStr::from_bytes(b"sys/fs/cgroup/caf\xe9/pids.current"), "7\n");
    machine.process(10, b"a", 500);
    machine.write("proc/10/cgroup", format!("0::{path}\n"));
    let sample = machine.sample();

    assert_eq!(paths(&sample), ["/", "/caf\u{fffd}", "/system.slice", path]);
    assert_eq!(sample.cgroups[1].tasks, Some(7));
    let cgroup = sample.cgroup(path).unwrap();
    assert_eq!(
        (cgroup.cpu_time, cgroup.cpu_limit),
        (Some(Duration::from_secs(3)), Some(0.5))
    );
    let throttling = cgroup.throttling.unwrap();
    assert_eq!(
        (
            throttling.periods,
            throttling.throttled_periods,
            throttling.throttled_time.as_millis()
        ),
        (10, 4, 500)
    );
    assert_eq!(
        (cgroup.memory, cgroup.working_set, cgroup.memory_limit, cgroup.oom_kills),
        (Some(1000), Some(700), None, Some(2))
    );
    assert_eq!(
        (cgroup.tasks, cgroup.task_limit, cgroup.read_bytes, cgroup.write_bytes),
        (Some(3), Some(64), Some(11), Some(22))
    );
    assert_eq!(cgroup.pressure.io.unwrap().full.unwrap().avg10, 8.0);
    let info = &sample.processes[0].info;
    assert_eq!(
        (info.cgroup.as_deref(), info.unit.as_deref()),
        (Some(path), Some("a:b c.service"))
    );
    assert_eq!(
        (sample.units[0].cgroup.as_deref(), &sample.units[0].active_state),
        (Some(path), &None)
    );
}

#[test]
fn hybrid_hierarchies_are_merged() {
    let machine = Fixture::new();
    machine.write(
        "proc/self/mountinfo",
        "31 1 0:27 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n\
         32 1 0:28 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
         33 1 0:29 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
         34 33 0:29 /job /sys/fs/cgroup/memory/nested rw - cgroup cgroup rw,memory\n\
         35 1 0:30 / /sys/fs/cgroup/blkio rw - cgroup cgroup rw,blkio\n",
    );
    for (file, content) in [
        (
            "unified/job/cpu.pressure",
            "some avg10=2.00 avg60=1.00 avg300=0.00 total=5\n",
        ),
        ("cpu,cpuacct/job/cpuacct.usage", "2000000000\n"),
        (
            "cpu,cpuacct/job/cpu.stat",
            "nr_periods 9\nnr_throttled 3\nthrottled_time 1000000000\n",
        ),
        ("cpu,cpuacct/job/cpu.cfs_quota_us", "-1\n"),
        ("cpu,cpuacct/job/cpu.cfs_period_us", "100000\n"),
        ("memory/job/memory.usage_in_bytes", "900\n"),
        ("memory/job/memory.limit_in_bytes", "9223372036854771712\n"),
        (
            "memory/job/memory.stat",
            "active_file 1\ntotal_inactive_file 300\ntotal_active_file 100\n",
        ),
        (
            "memory/job/memory.oom_control",
            "oom_kill_disable 0\nunder_oom 0\noom_kill 6\n",
        ),
        ("memory/job/deep/memory.limit_in_bytes", "4096\n"),
        ("memory/nested/deep/memory.limit_in_bytes", "4096\n"),
        (
            "blkio/job/blkio.throttle.io_service_bytes_recursive",
            "8:0 Read 5\n8:0 Write 7\n8:0 Total 12\nTotal 12\n",
        ),
        ("blkio/blkio.throttle.io_service_bytes_recursive", "Total 0\n"),
    ] {
        machine.write(format!("sys/fs/cgroup/{file}"), content);
    }
    machine.process(10, b"a", 500);
    machine.write(
        "proc/10/cgroup",
        "5:freezer:/x/y/z\n4:blkio:/\n3:memory:/job/deep\nbad\n2:cpu,cpuacct:/job\n0::/job\n",
    );
    let sample = machine.sample();

    assert_eq!(paths(&sample), ["/", "/job", "/job/deep"]);
    let job = &sample.cgroups[1];
    assert_eq!((job.cpu_time, job.cpu_limit), (Some(Duration::from_secs(2)), None));
    assert_eq!(job.throttling.unwrap().throttled_time, Duration::from_secs(1));
    assert_eq!(
        (job.working_set, job.memory_limit, job.oom_kills),
        (Some(500), None, Some(6))
    );
    assert_eq!(
        (job.read_bytes, job.write_bytes, job.pressure.cpu.unwrap().some.avg10),
        (Some(5), Some(7), 2.0)
    );
    assert_eq!(
        (sample.cgroups[2].memory_limit, sample.cgroups[0].read_bytes),
        (Some(4096), None)
    );
    let info = &sample.processes[0].info;
    assert_eq!(
        (info.cgroup.as_deref(), &info.other_cgroups[..]),
        (Some("/job/deep"), &[Arc::from("/job")][..])
    );
}

#[test]
fn a_container_sees_its_cgroup_under_the_path_that_its_processes_have() {
    let machine = Fixture::new();
    machine.write(
        "proc/self/mountinfo",
        "33 1 0:29 /docker/c1 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
    );
    machine.write("sys/fs/cgroup/memory/memory.usage_in_bytes", "900\n");
    machine.process(1, b"a", 500);
    machine.write("proc/1/cgroup", "3:memory:/docker/c1\n");
    let sample = machine.sample();
    assert_eq!(
        (paths(&sample), sample.cgroups[0].memory),
        (vec!["/docker/c1"], Some(900))
    );
}

#[test]
fn work_without_a_visible_process_shows_at_once_and_a_removed_cgroup_goes() {
    let machine = Fixture::new();
    machine.write("proc/self/mountinfo", V2_MOUNT);
    let set_usage = |path: &str, micros: u64| {
        machine.write(
            format!("sys/fs/cgroup/{path}/cpu.stat"),
            format!("usage_usec {micros}\n"),
        )
    };
    for path in [".", "cron", "idle"] {
        set_usage(path, 0);
    }
    let mut sampler = machine.sampler();
    let idle = Arc::clone(sampler.sample().cgroup("/idle").unwrap());
    for second in 1..40 {
        set_usage(".", second * 1_000_000);
        set_usage("cron", second * 1_000_000);
        machine.write("sys/fs/cgroup/cron/pids.current", second.to_string());
        let sample = sampler.sample();
        let cron = sample.cgroup("/cron").unwrap();
        assert_eq!(
            (cron.cpu_time, cron.tasks),
            (Some(Duration::from_secs(second)), Some(second))
        );
        assert!(Arc::ptr_eq(&idle, sample.cgroup("/idle").unwrap()));
    }
    fs::remove_dir_all(machine.path("sys/fs/cgroup/idle")).unwrap();
    sample_until(&mut sampler, |sample| (paths(sample) == ["/", "/cron"]).then_some(()));
}
