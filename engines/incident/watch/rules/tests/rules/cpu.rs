//! CPU hogs, throttling, pressure and steal.

use std::sync::Arc;

use qd_host_model::{Pressure, Throttling};

use crate::machine::{SCRIPT, Simulation, at, secs};

fn stall(machine: &mut Simulation, share: f64, average: f32) {
    let line = &mut machine.sample.pressure.cpu.get_or_insert(Pressure::default()).some;
    line.total += secs(share);
    line.avg10 = average;
}

fn throttle(machine: &mut Simulation, path: &str, periods: u64) {
    let cgroup = machine.cgroup(path);
    cgroup.cpu_limit = Some(0.2);
    let counters = cgroup.throttling.get_or_insert(Throttling::default());
    counters.periods += 10;
    counters.throttled_periods += periods;
}

#[test]
fn an_old_hog_is_found_at_once_and_dated_by_its_cpu_time() {
    let mut machine = Simulation::new();
    machine.spawn(100, "yes", 600.0).cpu_time = secs(598.0);
    machine.step(0.25, |machine| machine.spin(100, 0.25));
    let finding = machine.expect("cpu-hog", Some(100));
    assert_eq!((finding.since, finding.began_earlier), (at(-600.0), true));
}

#[test]
fn a_service_that_starts_to_spin_is_found_in_three_seconds() {
    let mut machine = Simulation::new();
    machine.spawn(100, "server", 600.0).threads = 20;
    machine.wait(5);
    machine.run(2, |machine, _| machine.process(100).cpu_time += secs(0.99));
    machine.expect_none();
    machine.run(1, |machine, _| machine.process(100).cpu_time += secs(0.99));
    let finding = machine.expect("cpu-hog", Some(100));
    assert_eq!((finding.since, finding.began_earlier), (at(5.0), false));
}

#[test]
fn bursts_and_busy_servers_are_not_hogs() {
    let mut machine = Simulation::new();
    machine.load = 8.0;
    machine.spawn(100, "database", 600.0).threads = 60;
    machine.spawn(101, "job", 600.0);
    (110..118).for_each(|pid| machine.spawn(pid, "worker", 600.0).nice = 0);
    machine.run(60, |machine, second| {
        machine.process(100).cpu_time += secs(3.0);
        machine.spin(101, if second % 6 < 2 { 1.0 } else { 0.0 });
        for pid in 110..118 {
            machine.spin(pid, 0.5);
            machine.process(pid).state = if (pid + second / 3) % 2 == 0 { 'R' } else { 'S' };
        }
    });
    machine.expect_none();
}

#[test]
fn a_compiler_is_a_hog_only_after_ten_minutes() {
    let mut machine = Simulation::new();
    machine.spawn(100, "rustc", 0.0);
    machine.run(599, |machine, _| machine.spin(100, 1.0));
    machine.expect_none();
    machine.run(2, |machine, _| machine.spin(100, 1.0));
    machine.expect("cpu-hog", Some(100));
}

#[test]
fn hogs_that_share_the_cpus_are_one_finding_with_their_pressure() {
    let mut machine = Simulation::new();
    Arc::make_mut(&mut machine.sample.machine).cpus = 2;
    machine.load = 2.0;
    stall(&mut machine, 0.0, 90.0);
    (100..108).for_each(|pid| machine.spawn(pid, "yes", 0.0).nice = 0);
    machine.run(20, |machine, _| {
        (100..108).for_each(|pid| machine.spin(pid, if pid == 103 { 0.26 } else { 0.24 }));
        stall(machine, 1.0, 90.0);
    });
    let finding = machine.expect("cpu-hog", Some(103));
    assert!(finding.summary.contains("8 processes"), "{finding:?}");
    assert!(finding.evidence.iter().any(|line| line.contains("wait for a CPU")));
    assert_eq!(machine.events.len(), 1);
}

#[test]
fn short_lived_children_count_for_their_parent() {
    let mut machine = Simulation::new();
    machine.run(4, |machine, _| machine.process(SCRIPT).children_cpu_time += secs(0.9));
    machine.expect("cpu-hog", Some(SCRIPT));

    let mut machine = Simulation::new();
    machine.run(8, |machine, second| {
        if second % 2 == 0 {
            machine.spawn(100 + second, "gzip", 1.0).cpu_time = secs(1.0);
        } else {
            machine.spin(99 + second, 1.0);
            machine.reap(99 + second);
        }
    });
    machine.expect("cpu-hog", Some(SCRIPT));
}

#[test]
fn the_parent_of_a_hog_is_not_blamed_when_it_ends() {
    let mut machine = Simulation::new();
    machine.spawn(100, "yes", 0.0);
    machine.run(20, |machine, _| {
        machine.spin(100, 1.0);
        machine.process(SCRIPT).children_cpu_time += secs(0.01);
    });
    machine.step(1.0, |machine| machine.reap(100));
    machine.wait(10);
    assert_eq!((machine.active().len(), machine.events.len()), (0, 2));
}

#[test]
fn throttling_names_the_busy_process_of_the_innermost_cgroup() {
    let mut machine = Simulation::new();
    for (pid, cgroup) in [(100, "/pod/app"), (101, "/pod/app"), (102, "/pod/application")] {
        machine.spawn(pid, &format!("server {pid}"), 600.0);
        machine.info(pid).cgroup = Some(cgroup.into());
    }
    throttle(&mut machine, "/pod", 0);
    throttle(&mut machine, "/pod/app", 0);
    machine.run(3, |machine, _| {
        machine.process(100).cpu_time += secs(0.01);
        machine.spin(101, 0.19);
        machine.process(102).cpu_time += secs(0.1);
        throttle(machine, "/pod", 10);
        throttle(machine, "/pod/app", 10);
    });
    assert_eq!(machine.expect("cpu-throttled", Some(101)).subject, "/pod/app");
}

#[test]
fn occasional_throttling_is_normal() {
    let mut machine = Simulation::new();
    machine.run(60, |machine, second| {
        throttle(machine, "/app", if second % 9 == 0 { 8 } else { 1 })
    });
    machine.expect_none();
}

#[test]
fn pressure_needs_ten_seconds_unless_its_average_is_already_high() {
    for (average, seconds) in [(5.0, 11), (50.0, 3)] {
        let mut machine = Simulation::new();
        stall(&mut machine, 0.0, average);
        machine.run(seconds - 1, |machine, _| stall(machine, 0.5, average));
        machine.expect_none();
        machine.run(1, |machine, _| stall(machine, 0.5, average));
        machine.expect("cpu-pressure", None);
    }
}

#[test]
fn steal_has_no_culprit() {
    let mut machine = Simulation::new();
    machine.run(20, |machine, _| machine.sample.cpu.as_mut().unwrap().total.steal += 80);
    machine.expect_none();
    machine.run(10, |machine, _| machine.sample.cpu.as_mut().unwrap().total.steal += 800);
    machine.expect("cpu-steal", None);
}

#[test]
fn the_victims_of_a_saturated_machine_are_not_hogs() {
    let saturated = |shares: &[(u32, f64)]| {
        let mut machine = Simulation::new();
        Arc::make_mut(&mut machine.sample.machine).cpus = 1;
        machine.load = 1.0;
        for (pid, _) in shares {
            machine.spawn(*pid, &format!("job {pid}"), 600.0);
        }
        machine.run(10, |machine, _| {
            shares.iter().for_each(|(pid, share)| machine.spin(*pid, *share));
        });
        machine
    };
    saturated(&[(100, 0.26)]).expect_none();
    saturated(&[(100, 0.34), (101, 0.66)]).expect("cpu-hog", Some(101));
    let sampler = Simulation::new().sample.machine.sampler_pid;
    saturated(&[(100, 0.5), (sampler, 0.5)]).expect("cpu-hog", Some(100));
    assert_eq!(saturated(&[(100, 0.33), (101, 0.33), (102, 0.33)]).active().len(), 3);
}

#[test]
fn findings_name_the_container() {
    for (digit, name) in [("a", "container web"), ("b", "container bbbbbbbbbbbb")] {
        let path = format!("/system.slice/docker-{}.scope", digit.repeat(64));
        let mut machine = Simulation::new();
        machine.spawn(100, "yes", 600.0).cpu_time = secs(598.0);
        machine.info(100).cgroup = Some(path.as_str().into());
        machine.step(0.25, |machine| machine.spin(100, 0.25));
        let summary = &machine.expect("cpu-hog", Some(100)).summary;
        assert!(summary.starts_with(&format!("{name} uses")), "{summary}");

        let mut machine = Simulation::new();
        machine.spawn(100, "server", 600.0);
        machine.info(100).cgroup = Some(path.as_str().into());
        machine.run(10, |machine, _| {
            machine.spin(100, 0.2);
            throttle(machine, &path, 10);
        });
        let summary = &machine.expect("cpu-throttled", Some(100)).summary;
        assert_eq!(*summary, format!("{name} is CPU-throttled in 100 % of periods"));
    }
}
