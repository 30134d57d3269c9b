//! Leaks, limits, swapping and OOM kills.

use std::sync::Arc;

use qd_core::Severity;
use qd_host_model::{OomKill, evidence::ErrorClass};

use crate::{
    machine::{MIB, Simulation, at, secs},
    outages::{self, SHOP, WEB},
};

fn limited(age: f64, limit_mib: u64) -> Simulation {
    let mut machine = Simulation::new();
    machine.spawn(100, "app", age);
    machine.info(100).cgroup = Some("/pod/app".into());
    machine.cgroup("/pod").memory_limit = Some(limit_mib * MIB);
    machine.cgroup("/pod").working_set = Some(8 * MIB);
    machine
}

fn leak(machine: &mut Simulation, bytes: u64) {
    machine.allocate(100, bytes);
    *machine.cgroup("/pod").working_set.as_mut().unwrap() += bytes;
}

fn kill(seconds: f64, pid: u32) -> OomKill {
    OomKill {
        time: at(seconds),
        pid: Some(pid),
        name: Some("app".to_owned()),
        cgroup: Some("/pod".into()),
        ..OomKill::default()
    }
}

#[test]
fn a_leak_is_one_finding_up_to_the_oom_kill() {
    let mut machine = limited(0.0, 64);
    machine.run(3, |machine, _| leak(machine, MIB));
    assert_eq!(machine.expect("memory-leak", Some(100)).since, at(0.0));
    machine.run(52, |machine, _| leak(machine, MIB));
    assert_eq!(machine.expect("memory-leak", Some(100)).severity, Severity::Error);
    machine.step(1.0, |machine| {
        machine.reap(100);
        machine.cgroup("/pod").working_set = Some(0);
        machine.sample.oom_kills.push(kill(55.5, 100));
    });
    machine.wait(500);
    assert_eq!(machine.expect("oom-kill", Some(100)).since, at(55.5));
    // The leak begins and ends as information, and again as a problem. It is listed once.
    assert_eq!(machine.detector.findings().len(), 2);
    assert_eq!(machine.events.len(), 5, "{:#?}", machine.events);
    machine.wait(101);
    assert_eq!(machine.active(), []);
}

#[test]
fn a_leak_without_a_limit_is_dated_by_its_rate() {
    let mut machine = Simulation::new();
    machine.spawn(100, "app", 100.0).rss = 210 * MIB;
    machine.run(3, |machine, _| machine.allocate(100, 2 * MIB));
    let finding = machine.expect("memory-leak", Some(100));
    assert_eq!((finding.since, finding.began_earlier), (at(-100.0), true));
}

#[test]
fn a_new_process_that_grows_linearly_is_found_in_four_seconds() {
    let mut machine = Simulation::new();
    machine.spawn(100, "app", 0.0);
    machine.run(4, |machine, _| machine.allocate(100, 10 * MIB));
    machine.expect("memory-leak", Some(100));
}

#[test]
fn leaks_in_large_steps_and_slow_leaks_take_longer() {
    let mut machine = limited(600.0, 256);
    machine.run(12, |machine, second| {
        leak(machine, if second % 4 == 0 { 8 * MIB } else { 0 })
    });
    machine.expect("memory-leak", Some(100));

    let mut machine = Simulation::new();
    machine.spawn(100, "app", 600.0);
    machine.run(600, |machine, _| machine.allocate(100, MIB / 8));
    machine.expect_none();
    machine.run(400, |machine, _| machine.allocate(100, MIB / 8));
    machine.expect("memory-leak", Some(100));
}

#[test]
fn start_ups_computations_mapped_files_and_garbage_collection_are_not_leaks() {
    let mut machine = Simulation::new();
    for pid in 100..105 {
        machine.spawn(pid, "app", if pid == 100 { 0.0 } else { 600.0 }).threads = 8;
    }
    machine.run(120, |machine, second| {
        machine.allocate(100, [200, 120, 90, 60, 50, 30].get(second as usize).unwrap_or(&0) * MIB);
        machine.allocate(104, 30 * MIB);
        machine.process(104).io.as_mut().unwrap().read_bytes += 30 * MIB;
        machine.allocate(101, 20 * MIB);
        machine.process(101).cpu_time += secs(0.7);
        machine.process(102).rss += 50 * MIB;
        machine.allocate(103, MIB * u64::from(1 + second % 3));
        if second % 10 == 0 {
            machine.process(103).rss = 8 * MIB;
        }
    });
    machine.expect_none();
}

#[test]
fn the_page_cache_does_not_count_towards_a_limit() {
    let mut machine = limited(600.0, 64);
    machine.cgroup("/pod").memory = Some(64 * MIB);
    machine.wait(10);
    machine.expect_none();
    machine.cgroup("/pod").working_set = Some(60 * MIB);
    machine.wait(3);
    // The memory is in a tmpfs, or in the kernel.
    machine.expect("memory-limit", None);
    machine.step(1.0, |machine| machine.allocate(100, 50 * MIB));
    machine.expect("memory-limit", Some(100));
}

#[test]
fn low_memory_absorbs_swapping() {
    let mut machine = Simulation::new();
    machine.spawn(100, "app", 600.0).rss = 11_000 * MIB;
    let swap = |machine: &mut Simulation, _| {
        let memory = machine.sample.memory.as_mut().unwrap();
        *memory.swapped_in.get_or_insert(0) += 10 * MIB;
        memory.swapped_out = Some(0);
    };
    machine.run(11, swap);
    machine.expect("swapping", Some(100));
    machine.sample.memory.as_mut().unwrap().available = 300 * MIB;
    machine.run(3, swap);
    machine.expect("low-memory", Some(100));
}

#[test]
fn earlier_kills_of_one_program_are_one_finding() {
    let mut machine = Simulation::new();
    machine.sample.oom_kills = vec![kill(-3000.0, 7), kill(-120.0, 8), kill(-60.0, 9)];
    machine.start();
    let finding = machine.expect("oom-kill", Some(9));
    assert_eq!((finding.since, finding.began_earlier), (at(-120.0), false));
    assert_eq!(finding.summary, "pod ran out of memory: 2 OOM kills");
}

/// Returns a kill that only the machine's counter shows.
fn counted_kill() -> OomKill {
    OomKill {
        time: at(0.0),
        is_inferred: true,
        ..OomKill::default()
    }
}

#[test]
fn a_kill_outside_this_container_is_information_and_explains_nothing() {
    for is_victim_guessed in [false, true] {
        let mut machine = outages::machine();
        machine.info(SHOP).cgroup = Some("/".into());
        machine.cgroup("/").oom_kills = Some(0);
        outages::listen(&mut machine, SHOP, "0.0.0.0:8080");
        machine.step(1.0, |machine| {
            let mut kill = counted_kill();
            if is_victim_guessed {
                kill.pid = Some(SHOP);
                kill.name = Some("shop".to_owned());
                kill.process = Some(Arc::new(machine.process(SHOP).clone()));
            }
            machine.sample.oom_kills.push(kill);
            machine.reap(SHOP);
            machine.sample.sockets = Arc::default();
            outages::log(machine, WEB, ErrorClass::Refused, "127.0.0.1:8080");
        });
        let [outage, kill] = &machine.active()[..] else {
            panic!("{:#?}", machine.active())
        };
        assert_eq!(outage.rule, "no-listener");
        assert_eq!((kill.severity, &kill.culprit), (Severity::Info, &None));
        assert_eq!(
            kill.summary,
            "An unknown process was killed for lack of memory: OOM kill"
        );
    }
}

#[test]
fn a_kill_of_an_unknown_process_is_an_error_on_the_host() {
    let mut machine = Simulation::new();
    machine.spawn(2, "kthreadd", 600.0);
    machine.info(2).is_kernel_thread = true;
    machine.step(1.0, |machine| machine.sample.oom_kills.push(counted_kill()));
    assert_eq!(machine.expect("oom-kill", None).severity, Severity::Error);
}

#[test]
fn a_computation_that_gets_little_cpu_time_is_not_a_leak() {
    let mut machine = Simulation::new();
    machine.spawn(100, "rustc", 20.0).threads = 4;
    machine.spawn(101, "sort", 20.0);
    machine.run(30, |machine, _| {
        machine.process(100).cpu_time += secs(0.2);
        machine.spin(101, 0.2);
        machine.allocate(100, 10 * MIB);
        machine.allocate(101, 10 * MIB);
    });
    machine.expect_none();
}
