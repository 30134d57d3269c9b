//! Descriptors, tasks, tables and sockets.

use std::sync::Arc;

use qd_host_model::{Socket, SocketState, TcpCounters, Usage};

use crate::machine::{SCRIPT, Simulation, at};

fn listener(machine: &mut Simulation) -> &mut Socket {
    let owner = Some(machine.process(SCRIPT).id);
    let sockets = Arc::make_mut(&mut machine.sample.sockets);
    sockets.resize_with(1, || Socket {
        state: SocketState::Listen,
        local: "127.0.0.1:80".parse().ok(),
        send_queue: 5,
        drops: Some(0),
        owner,
        ..Socket::default()
    });
    &mut sockets[0]
}

fn tcp(machine: &mut Simulation) -> &mut TcpCounters {
    machine.sample.tcp.get_or_insert_default()
}

#[test]
fn a_descriptor_leak_becomes_the_limit_finding_and_keeps_its_start() {
    let mut machine = Simulation::new();
    machine.spawn(100, "app", 0.0);
    machine.info(100).fd_limit = Some(64);
    let leak = |machine: &mut Simulation, _| *machine.process(100).fds.as_mut().unwrap() += 2;
    machine.run(3, leak);
    machine.expect("descriptor-leak", Some(100));
    machine.run(27, leak);
    let listed = machine.detector.findings();
    assert_eq!(
        Vec::from_iter(listed.iter().map(|finding| finding.rule.as_str())),
        ["descriptor-limit"]
    );
    machine.wait(30);
    assert_eq!(machine.expect("descriptor-limit", Some(100)).since, at(0.0));
}

#[test]
fn connections_that_come_and_go_are_not_a_leak() {
    let mut machine = Simulation::new();
    machine.spawn(100, "server", 600.0);
    machine.spawn(101, "sandbox", 600.0);
    machine.info(101).fd_limit = Some(0);
    let counts = [100, 104, 113, 120, 118, 400, 400, 380, 382, 384, 386, 90];
    machine.run(240, |machine, second| {
        machine.process(100).fds = Some(counts[second as usize % counts.len()])
    });
    machine.expect_none();
}

#[test]
fn a_task_limit_names_the_process_with_the_children() {
    let mut machine = Simulation::new();
    for pid in 100..120 {
        machine.spawn(pid, "app", 60.0).ppid = if pid == 100 { 1 } else { 100 };
        machine.info(pid).cgroup = Some("/app".into());
    }
    for (path, tasks) in [("/app", 20), ("/single", 1)] {
        (machine.cgroup(path).tasks, machine.cgroup(path).task_limit) = (Some(tasks), Some(tasks));
    }
    machine.wait(3);
    machine.expect("task-limit", Some(100));
}

#[test]
fn a_full_kernel_table_is_found() {
    let mut machine = Simulation::new();
    machine.sample.tables.files = Some(Usage { used: 50, limit: 100 });
    machine.sample.tables.conntrack = Some(Usage { used: 99, limit: 100 });
    machine.wait(3);
    assert_eq!(machine.expect("kernel-table", None).subject, "conntrack");
}

#[test]
fn a_full_listen_queue_is_found_even_while_no_client_retries() {
    let mut machine = Simulation::new();
    (listener(&mut machine).receive_queue, listener(&mut machine).drops) = (6, Some(40));
    machine.start();
    assert_eq!(machine.expect("listen-overflow", Some(SCRIPT)).subject, "127.0.0.1:80");
}

#[test]
fn drops_of_a_listener_need_the_overflow_counter() {
    let mut machine = Simulation::new();
    listener(&mut machine).drops = Some(500);
    tcp(&mut machine).listen_overflows = Some(500);
    machine.run(10, |machine, second| {
        listener(machine).drops = Some(500 + second);
        listener(machine).receive_queue = if second == 5 { 5 } else { 0 };
    });
    machine.expect_none();
    machine.step(1.0, |machine| {
        listener(machine).drops = Some(512);
        tcp(machine).listen_overflows = Some(503);
    });
    machine.expect("listen-overflow", Some(SCRIPT));
}

#[test]
fn retransmits_need_a_share_and_a_rate() {
    let mut machine = Simulation::new();
    let mut send = |sent: u64, again: u64| {
        machine.run(12, |machine, _| {
            tcp(machine).segments_sent += sent;
            tcp(machine).retransmitted += again;
        });
        Vec::from_iter(machine.active().iter().map(|finding| finding.rule.clone()))
    };
    assert!(send(2, 2).is_empty() && send(100_000, 500).is_empty());
    assert_eq!(send(1000, 200), ["tcp-retransmits"]);
}

#[test]
fn a_waiting_connection_is_an_overflow_only_if_the_backlog_is_known() {
    let mut machine = Simulation::new();
    let socket = listener(&mut machine);
    (socket.receive_queue, socket.send_queue, socket.drops) = (1, 0, None);
    machine.wait(10);
    machine.expect_none();
    listener(&mut machine).drops = Some(0);
    machine.wait(3);
    machine.expect("listen-overflow", Some(SCRIPT));
}
