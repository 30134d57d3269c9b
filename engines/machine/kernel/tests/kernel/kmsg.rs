//! Records of `/dev/kmsg`, and the OOM killer's lines.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use qd_core::{Clock, RealClock};
use qd_kernel::{KmsgEvent, KmsgReader, KmsgRecord, OomParser, OomVictim};

#[test]
fn a_record_has_a_header_escapes_and_a_dictionary() {
    let record =
        KmsgRecord::parse("27,5,1500000,-,caller=T9;caf\\xc3\\xa9;\\x0a\\x5cx41 \\xzz\n DEVICE=b8:0\n").unwrap();
    assert_eq!((record.level, record.facility, record.sequence), (3, 3, 5));
    assert_eq!(
        (record.uptime, record.caller.as_deref()),
        (Duration::from_millis(1500), Some("T9"))
    );
    assert_eq!(record.text, "café;\n\\x41 \\xzz");
    assert_eq!(record.properties, [("DEVICE".to_owned(), "b8:0".to_owned())]);
    assert!(!record.is_from_kernel());
    assert_eq!(KmsgRecord::parse("1,2;text"), None);
}

#[test]
fn the_reader_reports_gaps_and_dates_new_records_by_their_arrival() {
    let (kernel, device) = UnixDatagram::pair().unwrap();
    device.set_nonblocking(true).unwrap();
    let mut reader = KmsgReader::from_fd(device.into());
    let start = RealClock::new().now().wall;
    assert_eq!(reader.read().unwrap(), None);
    for record in ["6,7,0,-;first\n", "6,11,18000000000000,-;second\n"] {
        kernel.send(record.as_bytes()).unwrap();
    }
    let events = Vec::from_iter(std::iter::from_fn(|| reader.read().unwrap()));
    let [
        KmsgEvent::Record(first),
        KmsgEvent::Gap { lost: 3 },
        KmsgEvent::Record(second),
    ] = &events[..]
    else {
        panic!("{events:?}");
    };
    assert_eq!((&*first.text, &*second.text), ("first", "second"));
    assert!(start <= first.time && second.time <= RealClock::new().now().wall);
}

fn victims(lines: &[&str]) -> Vec<OomVictim> {
    let mut parser = OomParser::default();
    lines.iter().filter_map(|line| parser.push(line)).collect()
}

const SUMMARY: &str = "oom-kill:constraint=CONSTRAINT_MEMCG,nodemask=(null),cpuset=/,mems_allowed=0,oom_memcg=/a,\
    task_memcg=/a/b,task=my (app),pid=42,uid=33";

fn killed(pid: u32) -> String {
    format!(
        "Memory cgroup out of memory: Killed process {pid} (my (app)) total-vm:9000kB, anon-rss:100kB, file-rss:20kB, \
         shmem-rss:3kB, UID:33 pgtables:44kB oom_score_adj:0"
    )
}

#[test]
fn a_victim_has_both_cgroups() {
    let expected = OomVictim {
        pid: 42,
        name: "my (app)".to_owned(),
        uid: Some(33),
        rss: Some(123 << 10),
        is_cgroup_limit: true,
        limit_cgroup: Some("/a".to_owned()),
        task_cgroup: Some("/a/b".to_owned()),
    };
    assert_eq!(victims(&[SUMMARY, &killed(42)]), [expected]);
}

#[test]
fn cgroups_carry_over_only_within_a_group_kill() {
    let limited = &victims(&[SUMMARY, &killed(42), &killed(43)])[1];
    assert_eq!(
        (limited.is_cgroup_limit, &limited.limit_cgroup, &limited.task_cgroup),
        (true, &None, &None)
    );
    let group = "Tasks in /a are going to be killed due to memory.oom.group set";
    let member = &victims(&[SUMMARY, &killed(42), group, &killed(43)])[1];
    assert_eq!(
        (member.limit_cgroup.as_deref(), &member.task_cgroup),
        (Some("/a"), &None)
    );
}

#[test]
fn old_kernels_and_global_kills_are_read() {
    let old = victims(&[
        "Task in /docker/x killed as a result of limit of /docker",
        "Memory cgroup out of memory: Kill process 7 (sh) score 990 or sacrifice child",
        "Killed process 8 (java), UID 1000, total-vm:500kB, anon-rss:400kB, file-rss:4kB",
        "Out of memory: Killed process 9 (db) total-vm:5kB, anon-rss:4kB, file-rss:0kB, shmem-rss:0kB",
        "audit: name=\"Killed process 1 (init) total-vm:1kB\"",
    ]);
    let facts = Vec::from_iter(
        old.iter()
            .map(|v| (v.pid, &*v.name, v.uid, v.rss, v.limit_cgroup.as_deref())),
    );
    assert_eq!(
        facts,
        [
            (8, "java", Some(1000), Some(404 << 10), Some("/docker")),
            (9, "db", None, Some(4096), None)
        ]
    );
}
