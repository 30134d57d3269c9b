//! Errors and waits, joined with their causes.

use std::sync::Arc;

use qd_core::Severity;
use qd_host_model::{
    Change, ChangeKind, Edge, FindingEvent, Socket, SocketState,
    evidence::{
        Certificate, ErrorClass, ErrorMessage, ErrorPattern, FileLock, KernelError, Log, LogOrigin, Network,
        SessionState, Waits,
    },
};

use crate::machine::{Simulation, at, secs};

pub(crate) const WEB: u32 = 100;
pub(crate) const SHOP: u32 = 200;
const DAY: f64 = 86_400.0;

pub(crate) fn machine() -> Simulation {
    let mut machine = Simulation::new();
    machine.spawn(WEB, "web", 500.0);
    machine.spawn(SHOP, "shop", 500.0);
    waits(&mut machine).processes = [WEB, SHOP].map(|pid| (pid, Default::default())).into();
    machine
}

fn waits(machine: &mut Simulation) -> &mut Waits {
    Arc::make_mut(&mut machine.evidence.waits)
}

pub(crate) fn listen(machine: &mut Simulation, pid: u32, address: &str) {
    machine.listen(pid);
    let socket = &mut Arc::make_mut(&mut machine.sample.sockets)[0];
    (socket.local, socket.cookie, socket.inode) = (address.parse().ok(), pid.into(), pid.into());
}

pub(crate) fn log<'a>(machine: &'a mut Simulation, pid: u32, class: ErrorClass, address: &str) -> &'a mut Log {
    let text = "login with password=hunter2 failed\x1b[2J".to_owned();
    let example = ErrorMessage {
        text,
        class,
        address: address.parse().ok(),
        ..ErrorMessage::default()
    };
    let pattern = ErrorPattern {
        example,
        level: Some(Severity::Error),
        count: 100,
        seconds: 30,
        share: 1.0,
        since: at(-30.0),
        last: machine.sample.time,
        ..ErrorPattern::default()
    };
    machine.evidence.logs.push(Arc::new(Log {
        pids: vec![pid],
        patterns: vec![pattern],
        ..Log::default()
    }));
    Arc::make_mut(machine.evidence.logs.last_mut().unwrap())
}

#[test]
fn errors_are_quoted_redacted_from_their_start_until_they_stop() {
    let mut machine = machine();
    log(&mut machine, SHOP, ErrorClass::Other, "");
    machine.wait(1);
    let finding = machine.expect("log-errors", Some(SHOP));
    assert_eq!((finding.since, finding.began_earlier), (at(-30.0), false));
    let text = format!("{} {}", finding.summary, finding.evidence.concat());
    assert!(
        text.contains("login with") && !text.contains("hunter2") && !text.contains('\x1b'),
        "{text}"
    );
    machine.wait(20);
    assert_eq!(machine.active(), []);
}

#[test]
fn rare_brief_usual_and_clients_errors_are_no_finding() {
    let changes: [fn(&mut ErrorPattern); 4] = [
        |it| it.share = 0.01,
        |it| it.seconds = 1,
        |it| (it.share, it.usual_since) = (0.3, Some(at(-9000.0))),
        |it| it.example.is_client_fault = true,
    ];
    for change in changes {
        let mut machine = machine();
        change(&mut log(&mut machine, SHOP, ErrorClass::Other, "").patterns[0]);
        machine.wait(5);
        machine.expect_none();
    }
}

#[test]
fn a_server_that_exited_and_its_effects_are_one_row() {
    let mut machine = machine();
    listen(&mut machine, SHOP, "0.0.0.0:8080");
    machine.step(1.0, |machine| {
        machine.reap(SHOP);
        machine.sample.sockets = Arc::default();
        log(machine, WEB, ErrorClass::Status(502), "");
        log(machine, WEB, ErrorClass::Refused, "127.0.0.1:8080");
    });
    let finding = machine.expect("no-listener", Some(SHOP));
    assert!(finding.summary.starts_with("shop exited at "));
    assert!(
        finding
            .summary
            .ends_with("; nothing listens on 127.0.0.1:8080; web answers 502")
            && finding.severity == Severity::Error
    );
    let edge = finding.evidence.iter().find_map(|it| Edge::from_evidence(it)).unwrap();
    assert_eq!((edge.client_pid, edge.address.as_str()), (Some(WEB), "127.0.0.1:8080"));
}

#[test]
fn a_refused_ipv6_attempt_counts_only_if_the_program_logs_it() {
    let mut machine = machine();
    listen(&mut machine, SHOP, "127.0.0.1:8080");
    log(&mut machine, WEB, ErrorClass::Refused, "[::1]:8080").origin = LogOrigin::Calls;
    machine.wait(3);
    machine.expect_none();
    log(&mut machine, WEB, ErrorClass::Refused, "");
    machine.wait(1);
    assert!(
        machine
            .expect("no-listener", Some(SHOP))
            .summary
            .contains("only on 127.0.0.1:8080")
    );
}

#[test]
fn a_port_of_another_host_is_not_looked_up_here() {
    let mut machine = machine();
    waits(&mut machine).networks.push(Network::default());
    listen(&mut machine, SHOP, "0.0.0.0:8080");
    log(&mut machine, WEB, ErrorClass::Refused, "192.0.2.1:8080");
    machine.wait(1);
    machine.expect("connect-failure", None);
}

#[test]
fn the_holder_of_a_port_is_the_culprit() {
    let mut machine = machine();
    listen(&mut machine, SHOP, "127.0.0.1:8080");
    log(&mut machine, WEB, ErrorClass::AddressInUse, "0.0.0.0:8080");
    machine.wait(1);
    machine.expect("port-in-use", Some(SHOP));
}

#[test]
fn timeouts_and_unread_requests_lead_to_the_stopped_server() {
    let mut machine = machine();
    listen(&mut machine, SHOP, "127.0.0.1:8080");
    let request = Socket {
        state: SocketState::Established,
        receive_queue: 80,
        ..machine.sample.sockets[0].clone()
    };
    waits(&mut machine).networks.push(Network {
        stalled: vec![(request, secs(2.0)); 3],
        ..Network::default()
    });
    log(&mut machine, WEB, ErrorClass::TimedOut, "127.0.0.1:8080");
    machine.wait(1);
    machine.expect("unresponsive-server", Some(SHOP));
    machine.run(2, |machine, _| machine.process(SHOP).state = 'T');
    machine.expect("stopped-process", Some(SHOP));
}

#[test]
fn a_stuck_server_and_its_proxy_are_victims_of_a_locked_database() {
    const DATABASE: u32 = 300;
    let mut machine = machine();
    machine.spawn(DATABASE, "db", 500.0);
    listen(&mut machine, DATABASE, "127.0.0.1:5432");
    listen(&mut machine, SHOP, "127.0.0.1:8080");
    let request = Socket {
        state: SocketState::Established,
        receive_queue: 80,
        ..machine.sample.sockets[0].clone()
    };
    let query = Socket {
        state: SocketState::Established,
        local: "127.0.0.1:5".parse().ok(),
        peer: "127.0.0.1:5432".parse().ok(),
        owner: Some(machine.process(SHOP).id),
        ..Socket::default()
    };
    waits(&mut machine).networks.push(Network {
        stalled: vec![(request, secs(2.0)); 3],
        ..Network::default()
    });
    machine.spawn(DATABASE + 1, "db", 500.0);
    machine.process(DATABASE + 1).ppid = DATABASE;
    let session = Socket {
        local: query.peer,
        peer: query.local,
        owner: Some(machine.process(DATABASE + 1).id),
        ..query.clone()
    };
    Arc::make_mut(&mut machine.sample.sockets).extend([query, session]);
    waits(&mut machine).sessions.push(SessionState {
        pid: DATABASE + 1,
        activity: "UPDATE waiting".to_owned(),
        is_waiting: true,
        is_idle_in_transaction: false,
        duration: secs(9.0),
    });
    let burst = &mut log(&mut machine, WEB, ErrorClass::TimedOut, "127.0.0.1:8080").patterns[0];
    (burst.count, burst.seconds, burst.since) = (6, 1, burst.last);
    machine.wait(1);
    let finding = machine.expect("lock-wait", Some(DATABASE));
    assert!(finding.summary.contains("web has errors"), "{}", finding.summary);
    assert!(finding.advice.as_ref().unwrap().contains("`qd db pid:300`"));
}

#[test]
fn a_clients_lock_timeouts_lead_only_to_the_database_that_words_them_so() {
    const DATABASE: u32 = 300;
    const MYSQL_TIMEOUT: &str = "(1205, 'Lock wait timeout exceeded; try restarting transaction')";
    for (program, error, rule, culprit) in [
        ("mariadbd", MYSQL_TIMEOUT, "lock-wait", DATABASE),
        (
            "postgres",
            "canceling statement due to lock timeout",
            "lock-wait",
            DATABASE,
        ),
        ("postgres", MYSQL_TIMEOUT, "log-errors", SHOP),
        ("mariadbd", "database is locked", "log-errors", SHOP),
    ] {
        let mut machine = machine();
        machine.spawn(DATABASE, program, 500.0);
        listen(&mut machine, DATABASE, "127.0.0.1:7000");
        let connection = Socket {
            state: SocketState::Established,
            local: "127.0.0.1:5".parse().ok(),
            peer: "127.0.0.1:7000".parse().ok(),
            owner: Some(machine.process(SHOP).id),
            ..Socket::default()
        };
        Arc::make_mut(&mut machine.sample.sockets).push(connection);
        log(&mut machine, SHOP, ErrorClass::Locked, "").patterns[0].example.text = error.to_owned();
        machine.wait(1);
        machine.expect(rule, Some(culprit));
    }
}

#[test]
fn a_server_that_holds_abandoned_requests_explains_timeouts_without_an_address() {
    let mut machine = machine();
    listen(&mut machine, SHOP, "127.0.0.1:8080");
    let held = Socket {
        state: SocketState::CloseWait,
        ..machine.sample.sockets[0].clone()
    };
    let waiting = Socket {
        state: SocketState::Established,
        local: "127.0.0.1:5".parse().ok(),
        peer: held.local,
        owner: Some(machine.process(WEB).id),
        ..Socket::default()
    };
    Arc::make_mut(&mut machine.sample.sockets).extend([held.clone(), held, waiting]);
    log(&mut machine, WEB, ErrorClass::TimedOut, "");
    machine.wait(1);
    machine.expect("unresponsive-server", Some(SHOP));
}

#[test]
fn a_users_suspended_job_is_no_finding() {
    let mut machine = machine();
    machine.process(SHOP).state = 'T';
    waits(&mut machine).processes.get_mut(&SHOP).unwrap().has_terminal = true;
    machine.wait(10);
    machine.expect_none();
}

#[test]
fn services_that_fail_on_each_other_are_one_row() {
    let mut machine = machine();
    for (pid, own, other) in [
        (WEB, "127.0.0.1:1", "127.0.0.1:2"),
        (SHOP, "127.0.0.1:2", "127.0.0.1:1"),
    ] {
        listen(&mut machine, pid, own);
        log(&mut machine, pid, ErrorClass::Reset, other);
    }
    machine.wait(1);
    assert!(
        machine
            .expect("log-errors", None)
            .summary
            .ends_with("; shop has errors")
    );
}

#[test]
fn a_chain_of_locks_blames_its_head_and_a_cycle_is_a_deadlock() {
    let lock = |holder: u32, waiter| FileLock {
        path: format!("/{holder}"),
        holder: Some(holder),
        waiters: vec![waiter],
        duration: secs(5.0),
        ..FileLock::default()
    };
    for (waiter, rule, culprit) in [(300, "lock-wait", SHOP), (SHOP, "deadlock", WEB)] {
        let mut machine = machine();
        waits(&mut machine).locks = vec![lock(WEB, waiter), lock(SHOP, WEB)];
        machine.wait(1);
        assert_eq!(machine.expect(rule, Some(culprit)).evidence.len(), 2);
    }
}

#[test]
fn information_that_becomes_a_problem_begins_again() {
    let mut machine = machine();
    for waiters in [vec![WEB], vec![WEB, 300, 301]] {
        waits(&mut machine).locks = vec![FileLock {
            holder: Some(SHOP),
            waiters,
            duration: secs(5.0),
            ..FileLock::default()
        }];
        machine.wait(1);
    }
    assert!(
        matches!(&machine.events[..], [_, FindingEvent::Ended(_), FindingEvent::Began(it)] if it.severity == Severity::Warn)
    );
    assert_eq!(machine.detector.findings().len(), 1);
}

#[test]
fn only_the_culprits_own_changes_are_cited() {
    let mut machine = machine();
    let change = |kind, subject, summary| Change::new(at(-90.0), kind, subject, summary);
    machine.evidence.changes = Arc::new([
        change(ChangeKind::File, "/etc/shop/a.conf", "modified"),
        change(ChangeKind::File, "/etc/web/a.conf", "modified"),
        change(ChangeKind::Start, "shop", "started on 127.0.0.1:1 (pid 7)"),
    ]);
    log(&mut machine, SHOP, ErrorClass::Other, "");
    machine.wait(1);
    assert_eq!(
        machine.expect("log-errors", Some(SHOP)).evidence[1..],
        ["Related change, 1m before: /etc/shop/a.conf modified."]
    );
}

#[test]
fn a_client_that_repeats_its_servers_error_is_an_effect() {
    for class in [ErrorClass::Limit, ErrorClass::NotFound, ErrorClass::NoSpace] {
        let mut machine = machine();
        listen(&mut machine, SHOP, "127.0.0.1:8080");
        log(&mut machine, SHOP, class, "");
        log(&mut machine, WEB, class, "127.0.0.1:8080");
        machine.wait(1);
        machine.expect("log-errors", Some(SHOP));
    }
}

#[test]
fn zombies_are_blamed_on_their_parent() {
    let mut machine = machine();
    for pid in 1000..1030 {
        let child = machine.spawn(pid, "job", 9.0);
        (child.ppid, child.state) = (SHOP, 'Z');
    }
    machine.wait(4);
    machine.expect("zombies", Some(SHOP));
}

#[test]
fn the_warning_for_a_certificate_depends_on_its_lifetime() {
    for (age, lifetime, expected) in [
        (91.0, 90.0, Some(Severity::Error)),
        (87.0, 90.0, Some(Severity::Warn)),
        (60.0, 90.0, None),
        (3.0, 6.0, None),
    ] {
        let (mut machine, not_before) = (machine(), at(0.0).before(secs(age * DAY)));
        let certificate = Certificate {
            pid: WEB,
            not_before,
            not_after: not_before.after(secs(lifetime * DAY)),
            ..Certificate::default()
        };
        Arc::make_mut(&mut machine.evidence.inventory)
            .certificates
            .push(certificate);
        machine.wait(1);
        assert_eq!(
            machine.active().first().map(|it| it.severity),
            expected,
            "{age} of {lifetime}"
        );
    }
}

#[test]
fn a_kernel_error_is_quoted_with_its_time() {
    let mut machine = machine();
    let error = KernelError {
        subject: "sdb".to_owned(),
        message: "I/O error".to_owned(),
        since: at(-90.0),
        ..KernelError::default()
    };
    Arc::make_mut(&mut machine.evidence.inventory).kernel_errors.push(error);
    machine.wait(1);
    let finding = machine.expect("kernel-error", None);
    assert!(finding.since == at(-90.0) && finding.summary.ends_with("I/O error"));
}

#[test]
fn the_failed_calls_of_a_replaced_process_are_no_finding() {
    for (age_of_namesake, findings) in [(0.0, 0), (500.0, 1)] {
        let mut machine = machine();
        machine.spawn(301, "sender", age_of_namesake).ppid = 1;
        let calls = log(&mut machine, 300, ErrorClass::Refused, "127.0.0.1:6380");
        (calls.origin, calls.program) = (LogOrigin::Calls, "sender".to_owned());
        calls.pids.push(1);
        machine.wait(3);
        assert_eq!(machine.active().len(), findings);
    }
}
