use qd_pipeline_model::{MetricValue, TagValue};
use serde_json::json;

use super::*;

const FILES: &[(&str, &str)] = &[
    (
        "proc/stat",
        "cpu  9 9 9 9 9\ncpu0 100 200 300 400 500 0\ncpu2 150 0 0 0 0 0\nbtime 1700000000\n",
    ),
    ("proc/uptime", "110.00 7.00\n"),
    ("proc/loadavg", "0.50 1.25 2.00 1/90 4242\n"),
    (
        "proc/meminfo",
        "MemTotal:  1000 kB\nMemFree: 100 kB\nBuffers: 50 kB\nSwapCached: 7 kB\nCached: 250 kB\n",
    ),
    ("proc/vmstat", "pswpin 0\n"),
    (
        "proc/diskstats",
        " 8 0 sda 1 0 2 0 3 0 4 0\n 7 0 loop0 1 0 1 0 1 0 1 0\n",
    ),
    (
        "proc/net/dev",
        "Inter-| Receive\n face |bytes\n  eth0:123456789 2 3 0 0 0 0 0 9 10 11 12\n",
    ),
    (
        "proc/net/tcp",
        " sl local rem st tx_queue rx_queue\n 0: 0:1 0:0 0A 00000000:00000001\n 1: 0:1 0:2 01 00000010:00000002\n",
    ),
    (
        "proc/7/stat",
        "7 (a) (b) S 1 7 7 0 -1 0 0 0 0 0 1500 1000 0 0 20 0 1 0 1000 8192 0",
    ),
    ("proc/7/cmdline", "a\0--b\0"),
    ("sys/fs/cgroup/cgroup.controllers", "cpu memory\n"),
    ("sys/fs/cgroup/a.slice/cpu.stat", "usage_usec 2500000\n"),
    ("sys/fs/cgroup/a.slice/b/memory.stat", "anon_thp 1\nanon 4096\n"),
    ("sys/fs/cgroup/a.slice/skip/memory.current", "1\n"),
    ("old/cpuacct/job/cpuacct.usage", "1500000000\n"),
    ("old/memory/job/memory.stat", "rss 1\ntotal_rss 8192\n"),
];

fn host(root: &std::path::Path, config: serde_json::Value) -> Host {
    for (name, text) in FILES {
        std::fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
        std::fs::write(root.join(name), text).unwrap();
    }
    Host {
        config: qd_pipeline_config::decode(&config.into()).unwrap(),
        name: "here".to_owned(),
        procfs: root.join("proc"),
        sysfs: root.join("sys"),
        usage: processes::CpuUsage::default(),
    }
}

fn values(readings: &Readings, name: &str, (tag, value): (&str, &str)) -> Vec<f64> {
    let wanted = TagValue::One(value.to_owned());
    let found = readings
        .metrics
        .iter()
        .filter(|m| m.name == name && m.tags.get(tag) == Some(&wanted));
    found
        .map(|metric| match metric.value {
            MetricValue::Counter { value } | MetricValue::Gauge { value } => value,
            _ => panic!("{metric:?}"),
        })
        .collect()
}

#[test]
fn figures_have_their_units_and_a_missing_file_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let config = json!({"disk": {"devices": {"excludes": ["loop*"]}}, "cgroups": {"groups": {"excludes": ["*/skip"]}}});
    let mut host = host(root.path(), config);
    let readings = host.read();
    let here = ("host", "here");
    for (name, tag, expected) in [
        ("cpu_seconds_total", ("cpu", "0"), [1.0, 2.0, 3.0, 4.0, 5.0].as_slice()),
        ("cpu_seconds_total", ("mode", "user"), &[1.0, 1.5]),
        ("logical_cpus", here, &[2.0]),
        ("boot_time", ("collector", "host"), &[1.7e9]),
        ("load5", here, &[1.25]),
        ("memory_used_bytes", here, &[600.0 * 1024.0]),
        ("memory_available_bytes", here, &[]),
        ("disk_written_bytes_total", here, &[2048.0]),
        ("network_receive_bytes_total", ("device", "eth0"), &[123_456_789.0]),
        ("network_transmit_packets_drop_total", here, &[12.0]),
        ("tcp_connections_total", ("state", "listen"), &[1.0]),
        ("tcp_tx_queued_bytes_total", here, &[16.0]),
        ("process_cpu_usage", ("name", "a) (b"), &[25.0]),
        ("process_runtime", ("command", "a --b"), &[100.0]),
        ("process_memory_virtual_usage", ("pid", "7"), &[8192.0]),
        ("cgroup_cpu_usage_seconds_total", ("cgroup", "a.slice"), &[2.5]),
        ("cgroup_memory_anon_bytes", ("cgroup", "a.slice/b"), &[4096.0]),
        ("cgroup_memory_current_bytes", here, &[]),
    ] {
        assert_eq!(values(&readings, name, tag), expected, "{name}");
    }
    assert!(matches!(&readings.problems[..], [problem] if problem.contains("proc/mounts")));

    let spaced = root.path().join("my disk");
    std::fs::create_dir(&spaced).unwrap();
    let mounts = format!(
        "/dev/a {0}/my\\040disk xfs rw\n/dev/b {0}/my\\040disk ext4 rw\n",
        root.path().display()
    );
    std::fs::write(root.path().join("proc/mounts"), mounts).unwrap();
    std::fs::write(root.path().join("proc/uptime"), "120.00 7.00\n").unwrap();
    let readings = host.read();
    assert_eq!(values(&readings, "process_cpu_usage", here), [0.0]);
    let total = values(
        &readings,
        "filesystem_total_bytes",
        ("mountpoint", spaced.to_str().unwrap()),
    );
    assert!(total.len() == 1 && total == values(&readings, "filesystem_total_bytes", ("device", "/dev/b")));
}

#[test]
fn the_first_version_of_cgroups_is_read() {
    let root = tempfile::tempdir().unwrap();
    let config = json!({"collectors": ["cgroups"], "cgroups": {"base_dir": root.path().join("old")}});
    let readings = host(root.path(), config).read();
    assert_eq!(
        values(&readings, "cgroup_cpu_usage_seconds_total", ("cgroup", "job")),
        [1.5]
    );
    assert_eq!(
        values(&readings, "cgroup_memory_anon_bytes", ("cgroup", "job")),
        [8192.0]
    );
    assert_eq!(readings.metrics.len(), 2);
}

#[test]
fn a_long_command_line_is_cut_between_characters() {
    let root = tempfile::tempdir().unwrap();
    let mut host = host(root.path(), json!({"collectors": ["process"]}));
    std::fs::write(root.path().join("proc/7/cmdline"), "€".repeat(5000)).unwrap();
    assert_eq!(
        values(&host.read(), "process_runtime", ("command", &"€".repeat(1365))),
        [100.0]
    );
}

#[test]
fn secrets_in_a_command_line_are_redacted() {
    let root = tempfile::tempdir().unwrap();
    let mut host = host(root.path(), json!({"collectors": ["process"]}));
    let cmdline = "app\0--password\0hunter2hunter2\0postgres://me:s3cr3tpw@db/shop\0";
    std::fs::write(root.path().join("proc/7/cmdline"), cmdline).unwrap();
    let command = format!("app --password {0} postgres://me:{0}@db/shop", qd_redact::MARKER);
    assert_eq!(values(&host.read(), "process_runtime", ("command", &command)), [100.0]);
}
