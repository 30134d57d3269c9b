//! Rates between two samples.

use std::{sync::Arc, time::Duration};

use qd_host_model::{
    Cgroup, Cpu, CpuTimes, Disk, Interface, Interval, Machine, Pressure, PressureLine, Process, ProcessId, Sample,
    Throttling,
};

fn at(seconds: u64) -> Sample {
    Sample {
        uptime: Duration::from_secs(seconds),
        ..Sample::default()
    }
}

fn process(pid: u32, start_ticks: u64, cpu_millis: u64) -> Arc<Process> {
    Arc::new(Process {
        id: ProcessId { pid, start_ticks },
        cpu_time: Duration::from_millis(cpu_millis),
        ..Process::default()
    })
}

#[test]
fn rates_need_an_older_sample_of_the_same_boot() {
    let (old, new, mut rebooted) = (at(10), at(12), at(10));
    rebooted.machine = Arc::new(Machine {
        boot_id: "other".to_owned(),
        ..Machine::default()
    });
    let seconds = [Some(&old), None, Some(&new), Some(&rebooted)].map(|old| Interval::new(old, &new).seconds());
    assert_eq!(seconds, [Some(2.0), None, None, None]);
}

#[test]
fn a_process_counts_from_zero_only_if_it_started_in_the_interval() {
    let (mut old, mut new) = (at(10), at(12));
    old.processes = vec![process(1, 0, 5000), process(2, 0, 9000), process(4, 0, 700)];
    new.processes = vec![
        process(1, 0, 8000),
        // The pid was reused.
        process(2, 1100, 500),
        // The earlier sample missed it.
        process(3, 0, 60_000),
        // Its counter went back.
        process(4, 0, 100),
    ];
    let interval = Interval::new(Some(&old), &new);
    let cpu = Vec::from_iter(new.processes.iter().map(|process| interval.process_cpu(process)));
    assert_eq!(cpu, [Some(150.0), Some(25.0), None, None]);
}

#[test]
fn cpu_shares_count_iowait_and_steal_as_not_busy() {
    let (mut old, mut new) = (at(1), at(2));
    old.cpu = Some(Cpu::default());
    let total = CpuTimes {
        user: 40,
        system: 10,
        idle: 100,
        iowait: 30,
        steal: 20,
        ..CpuTimes::default()
    };
    new.cpu = Some(Cpu {
        total,
        ..Cpu::default()
    });
    let interval = Interval::new(Some(&old), &new);
    assert_eq!(interval.cpu_percent(CpuTimes::busy), Some(25.0));
    assert_eq!(interval.cpu_percent(|times| times.steal), Some(10.0));
    old.cpu.clone_from(&new.cpu);
    assert_eq!(Interval::new(Some(&old), &new).cpu_percent(CpuTimes::busy), None);
}

#[test]
fn pressure_and_throttling_are_shares_of_the_interval() {
    let sample = |seconds, stalled_millis, periods, throttled_periods| {
        let mut sample = at(seconds);
        let some = PressureLine {
            total: Duration::from_millis(stalled_millis),
            ..PressureLine::default()
        };
        sample.pressure.io = Some(Pressure { some, full: None });
        sample.cgroups = vec![Arc::new(Cgroup {
            path: "/a".into(),
            throttling: Some(Throttling {
                periods,
                throttled_periods,
                ..Throttling::default()
            }),
            ..Cgroup::default()
        })];
        sample
    };
    let (old, new) = (sample(10, 100, 100, 5), sample(12, 600, 120, 20));
    let interval = Interval::new(Some(&old), &new);
    assert_eq!(interval.pressure(|pressure| pressure.io), Some(25.0));
    assert_eq!(interval.pressure(|pressure| pressure.cpu), None);
    assert_eq!(interval.cgroup_throttled(&new.cgroups[0]), Some(75.0));
    assert_eq!(interval.cgroup_cpu(&new.cgroups[0]), None);
}

#[test]
fn disk_latency_is_unknown_without_requests_and_totals_skip_stacked_disks() {
    let disk = |name: &str, writes: u64| Disk {
        name: name.to_owned(),
        writes,
        write_bytes: writes * 4096,
        write_time: Duration::from_millis(writes * 5),
        busy_time: Duration::from_millis(writes),
        is_stacked: name == "dm-0",
        ..Disk::default()
    };
    let (mut old, mut new) = (at(10), at(12));
    old.disks = vec![disk("dm-0", 0), disk("sda", 0), disk("sdb", 7)];
    new.disks = vec![disk("dm-0", 200), disk("sda", 200), disk("sdb", 7)];
    let interval = Interval::new(Some(&old), &new);
    assert_eq!(interval.disk_latency(&new.disks[1]), Some(Duration::from_millis(5)));
    assert_eq!(interval.disk_latency(&new.disks[2]), None);
    assert_eq!(interval.disk_busy(&new.disks[1]), Some(10.0));
    assert_eq!(interval.trend_point().disk_write, Some(409_600.0));
}

#[test]
fn network_totals_count_devices_or_else_virtual_interfaces() {
    let total = |names: &[&str]| {
        let sample = |seconds: u64| {
            let interface = |name: &&str| Interface {
                name: (*name).to_owned(),
                is_virtual: !name.starts_with("eth"),
                rx_bytes: seconds * 100,
                ..Interface::default()
            };
            Sample {
                interfaces: names.iter().map(interface).collect(),
                ..at(seconds)
            }
        };
        Interval::new(Some(&sample(1)), &sample(2)).trend_point().network_in
    };
    assert_eq!(total(&["eth0", "eth1", "lo", "veth0"]), Some(200.0));
    assert_eq!(total(&["lo", "veth0"]), Some(100.0));
    assert_eq!(total(&["lo"]), None);
}
