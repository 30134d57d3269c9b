//! Slow requests, and those that are held on purpose.

use std::sync::Arc;

use qd_diagnosis::{
    Endpoint,
    timing::{Exchange, Side, Timings},
};

use crate::machine::{Simulation, secs};

/// Returns a server that has answered four requests after `seconds` each, and `fast` others at once.
fn server(seconds: f64, fast: u32, is_proxy: bool) -> Simulation {
    let exchange = |thread, side, address: &str| Exchange {
        pid: 100,
        thread,
        side,
        endpoint: Endpoint::Tcp(address.parse().unwrap(), None),
        link: thread * 2 + u32::from(side == Side::Call),
        end: secs(seconds),
        count: 1,
        busy: secs(seconds),
        ..Exchange::default()
    };
    let mut exchanges = Vec::from_iter((1..=5).map(|id| exchange(id, Side::Serve, "127.0.0.1:80")));
    (exchanges[4].count, exchanges[4].busy) = (fast, secs(0.01));
    exchanges.extend(
        (1..5)
            .filter(|_| is_proxy)
            .map(|id| exchange(id, Side::Call, "192.0.2.1:443")),
    );
    let mut machine = Simulation::new();
    machine.spawn(100, "shop", 600.0);
    machine.listen(100);
    machine.evidence.timings = Arc::new(Timings {
        now: secs(seconds),
        is_representative: true,
        exchanges,
        ..Timings::default()
    });
    machine.wait(4);
    machine
}

#[test]
fn a_slow_remote_server_is_named_with_its_caller() {
    let finding = server(3.0, 4, true).expect("slow-dependency", None);
    assert_eq!(finding.summary, "192.0.2.1:443 is slow: shop waits 3s for it");
}

#[test]
fn long_polls_and_rare_slow_requests_are_no_finding() {
    server(30.0, 1, true).expect_none();
    server(3.0, 1, false).expect_none();
    server(3.0, 100, true).expect_none();
}

#[test]
fn slowness_is_the_harm_of_a_known_cause() {
    let mut machine = server(3.0, 1, false);
    machine.run(8, |machine, _| machine.spin(100, 1.0));
    let finding = machine.expect("cpu-hog", Some(100));
    assert!(finding.summary.ends_with("; requests take 3s"), "{}", finding.summary);
}
