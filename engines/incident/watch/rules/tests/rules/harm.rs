//! Severity follows harm: busy and growing processes are information until something waits or runs out.

use qd_core::Severity::{Error, Info, Warn};
use qd_host_model::{Disk, Pressure, Throttling};

use crate::machine::{MIB, Simulation, secs};

#[test]
fn an_overload_without_psi_is_a_warning_if_a_server_waits_and_it_is_not_niced() {
    for (is_niced, waiting, severity) in [(false, 0.03, Warn), (false, 0.001, Info), (true, 0.03, Info)] {
        let mut machine = Simulation::new();
        machine.spawn(101, "web", 600.0);
        let id = machine.listen(101);
        let delay = machine.details().cpu_delays.entry(id).or_default();
        (delay.running, delay.waiting) = (0.005, waiting);
        machine.load = 16.0;
        machine.run(15, |machine, _| {
            let cpu = machine.sample.cpu.as_mut().unwrap();
            cpu.running = 128;
            cpu.total.nice += u64::from(is_niced) * 16_000;
        });
        assert_eq!(machine.expect("cpu-pressure", None).severity, severity);
    }
}

#[test]
fn qds_start_up_is_no_hog() {
    for (command, age, count) in [("qd server", 3.0, 0), ("qd server", 600.0, 1), ("qd proxy run", 3.0, 1)] {
        let mut machine = Simulation::new();
        machine.spawn(100, command, age);
        machine.run(15, |machine, _| machine.spin(100, 1.0));
        assert_eq!(machine.active().len(), count, "{command} {age}");
    }
}

#[test]
fn a_hog_is_a_warning_only_while_it_starves_another_server() {
    for (nice, server, waiting, severity) in [
        (0, 101, 0.9, Warn),
        (0, 101, 0.2, Info),
        (10, 101, 0.9, Info),
        (0, 100, 0.9, Info),
    ] {
        let mut machine = Simulation::new();
        machine.spawn(100, "encoder", 600.0).nice = nice;
        machine.spawn(101, "web", 600.0);
        let id = machine.listen(server);
        let delay = machine.details().cpu_delays.entry(id).or_default();
        (delay.running, delay.waiting) = (0.05, waiting);
        machine.run(15, |machine, _| {
            machine.spin(100, 15.0);
            machine
                .sample
                .pressure
                .cpu
                .get_or_insert(Pressure::default())
                .some
                .total += secs(0.9);
        });
        let hog = machine.active().into_iter().find(|it| it.rule == "cpu-hog").unwrap();
        assert_eq!(hog.severity, severity, "{nice} {server} {waiting}");
        assert_eq!(hog.evidence.concat().contains("web[101] waits"), severity == Warn);
    }
}

#[test]
fn a_backup_that_saturates_a_disk_is_a_warning_once_a_server_waits() {
    let mut machine = Simulation::new();
    machine.sample.disks.push(Disk::default());
    machine.spawn(100, "tar", 600.0).state = 'D';
    machine.spawn(101, "db", 600.0);
    machine.spawn(102, "db worker", 600.0).ppid = 101;
    machine.listen(101);
    let work = |machine: &mut Simulation, _| {
        machine.write(100, 90 * MIB);
        machine.write(102, 8192);
        machine.sample.pressure.io.get_or_insert(Pressure::default()).some.total += secs(0.9);
        let disk = &mut machine.sample.disks[0];
        disk.writes += 90;
        disk.write_bytes += 90 * MIB;
        disk.write_time += secs(40.0);
    };
    machine.run(20, work);
    assert_eq!(machine.expect("heavy-writer", Some(100)).severity, Info);
    machine.process(102).state = 'D';
    machine.run(3, work);
    assert_eq!(machine.expect("heavy-writer", Some(100)).severity, Warn);
}

#[test]
fn a_quota_is_a_warning_for_a_server_and_not_for_a_batch_job() {
    let mut machine = Simulation::new();
    machine.spawn(100, "app", 600.0);
    machine.info(100).cgroup = Some("/app".into());
    for severity in [Info, Warn] {
        machine.run(5, |machine, _| {
            machine.spin(100, 0.2);
            let counters = machine.cgroup("/app").throttling.get_or_insert(Throttling::default());
            counters.periods += 10;
            counters.throttled_periods += 10;
        });
        assert_eq!(machine.expect("cpu-throttled", Some(100)).severity, severity);
        machine.listen(100);
    }
}

#[test]
fn growth_is_a_leak_once_it_outlasts_a_warm_up() {
    let memory: fn(&mut Simulation, u32) = |machine, _| machine.allocate(100, 5 * MIB);
    let descriptors: fn(&mut Simulation, u32) = |machine, _| *machine.process(100).fds.as_mut().unwrap() += 2;
    for (rule, grow) in [("memory-leak", memory), ("descriptor-leak", descriptors)] {
        let mut machine = Simulation::new();
        machine.spawn(100, "app", 0.0);
        for (seconds, severity) in [(290, Info), (15, Warn)] {
            machine.run(seconds, grow);
            let finding = machine.expect(rule, Some(100));
            assert_eq!(
                (finding.severity, finding.summary.contains("leak")),
                (severity, severity == Warn)
            );
        }
    }
}

#[test]
fn touching_shared_pages_is_no_growth() {
    let mut machine = Simulation::new();
    let id = machine.spawn(100, "db", 0.0).id;
    machine.details().anonymous_memory.insert(id, 4 * MIB);
    machine.run(400, |machine, _| {
        machine.process(100).rss += 5 * MIB;
        machine.sample.memory.as_mut().unwrap().available -= 5 * MIB;
    });
    machine.expect_none();
}

#[test]
fn memory_high_is_reported_unless_only_page_cache_is_dropped() {
    let mut machine = Simulation::new();
    machine.spawn(100, "app", 600.0).rss = 60 * MIB;
    machine.info(100).cgroup = Some("/app".into());
    machine.cgroup("/app").memory = Some(100 * MIB);
    let reclaim = |machine: &mut Simulation, working_set: u64| {
        machine.cgroup("/app").working_set = Some(working_set * MIB);
        let now = machine.sample.uptime;
        let details = machine.details().cgroups.entry("/app".into()).or_default();
        (details.memory_high, details.high_events.increased_at) = (Some(100 * MIB), Some(now));
    };
    machine.run(20, |machine, _| reclaim(machine, 60));
    machine.expect_none();
    machine.process(100).state = 'D';
    machine.run(20, |machine, _| reclaim(machine, 98));
    assert!(
        machine
            .expect("memory-limit", Some(100))
            .summary
            .contains("memory.high")
    );
}

#[test]
fn refused_forks_are_an_error_while_they_recur() {
    let mut machine = Simulation::new();
    machine.spawn(100, "app", 600.0);
    machine.info(100).cgroup = Some("/pod/app".into());
    for path in ["/pod", "/pod/app"] {
        (machine.cgroup(path).tasks, machine.cgroup(path).task_limit) = (Some(1), Some(4));
        machine
            .details()
            .cgroups
            .entry(path.into())
            .or_default()
            .refused_tasks
            .total = 7;
    }
    machine.wait(5);
    machine.expect_none();
    let now = machine.sample.uptime;
    for details in machine.details().cgroups.values_mut() {
        details.refused_tasks.increased_at = Some(now);
    }
    machine.wait(1);
    let finding = machine.expect("task-limit", Some(100));
    assert_eq!((finding.subject.as_str(), finding.severity), ("/pod/app", Error));
    machine.wait(16);
    assert_eq!(machine.active(), []);
}

#[test]
fn a_frozen_cgroup_names_its_server_and_is_no_blocked_process() {
    let mut machine = Simulation::new();
    machine.spawn(100, "tini", 600.0).state = 'D';
    machine.spawn(101, "web", 590.0).state = 'D';
    machine.listen(101);
    machine.details().frozen.insert("/shop".into(), vec![100, 101]);
    machine.wait(2);
    machine.expect_none();
    machine.wait(15);
    assert_eq!(machine.expect("frozen", Some(101)).summary, "shop is frozen");
}
