//! The hop that is blamed for a request's time. Process 1 is `proxy`, 2 is `shop` and 3 is `db`.

use std::time::Duration;

use qd_core::{TimeContext, Timestamp};
use qd_diagnosis::{
    Endpoint, Entity, EntityKind,
    timing::{Exchange, LocalServer, Reply, Side, Traffic},
};

const SHOP: &str = "127.0.0.1:2";
const DB: &str = "127.0.0.1:3";
const REMOTE: &str = "192.0.2.1:443";
const IN_SHOP: &str = "shop is slow: requests spend 5s of 5s in it";

fn call(pid: u32, address: &str, start: u64, end: u64) -> Exchange {
    let [start, end] = [start, end].map(|it| Duration::from_millis(it + 60_000));
    let address = address.parse().unwrap();
    Exchange {
        pid,
        thread: pid,
        side: Side::Call,
        endpoint: Endpoint::Tcp(address, None),
        link: address.port().into(),
        expects_reply: true,
        start,
        end,
        count: 1,
        busy: end - start,
        ..Exchange::default()
    }
}

fn with(mut exchange: Exchange, change: impl FnOnce(&mut Exchange)) -> Exchange {
    change(&mut exchange);
    exchange
}

fn serve(pid: u32, start: u64, end: u64) -> Exchange {
    with(call(pid, &format!("127.0.0.1:{pid}"), start, end), |it| {
        it.side = Side::Serve
    })
}

/// Returns the headline for a request that the proxy passes to the shop for five seconds.
fn behind_proxy(mut exchanges: Vec<Exchange>) -> String {
    exchanges.extend([serve(1, 0, 5000), call(1, SHOP, 0, 5000)]);
    exchanges.sort_by_key(|it| it.start);
    let mut traffic = Traffic {
        exchanges: &exchanges,
        ..Traffic::default()
    };
    traffic.services = (1..)
        .zip(["proxy", "shop", "db"].map(|it| Entity::new(EntityKind::Unit, it)))
        .collect();
    let endpoints = [SHOP, DB].map(|it| Endpoint::Tcp(it.parse().unwrap(), None));
    for (pid, endpoint) in (2..).zip(&endpoints) {
        let service = traffic.services.get(&pid).cloned();
        traffic.servers.insert(
            endpoint,
            LocalServer {
                service,
                backlog: (pid == 2).into(),
            },
        );
    }
    let trace = traffic.blame(&[&serve(1, 0, 5000)]).unwrap();
    let total: Duration = trace.hops().iter().map(|(_, time)| *time).sum();
    assert!(total.abs_diff(Duration::from_secs(5)).as_millis() < 1, "{trace:?}");
    let (condition, clock) = (traffic.describe(&trace), TimeContext::utc(Timestamp(0)));
    [condition.summary, condition.reason.unwrap()]
        .map(|it| it.render(&trace.culprit().name, &clock))
        .join(": ")
}

fn behind_shop(exchanges: impl IntoIterator<Item = Exchange>) -> String {
    behind_proxy(exchanges.into_iter().chain([serve(2, 0, 5000)]).collect())
}

#[test]
fn the_last_hop_that_does_not_wait_is_blamed() {
    assert_eq!(behind_shop([call(2, DB, 50, 90)]), IN_SHOP);
    assert_eq!(
        behind_shop([call(2, DB, 50, 4950), serve(3, 50, 4950)]),
        "db is slow: requests spend 4.9s of 5s in it"
    );
    let deeper = [call(2, DB, 50, 4950), serve(3, 50, 4950), call(3, REMOTE, 100, 4100)];
    assert_eq!(behind_shop(deeper), "192.0.2.1:443 is slow: db waits 4s for it");
}

#[test]
fn the_server_before_a_fallback_is_blamed() {
    for (side, expected) in [
        (Side::Call, "The name server 192.0.2.1:53 does not answer"),
        (Side::Connect, "Connections to 192.0.2.1:53 get no answer"),
    ] {
        let first = with(call(2, "192.0.2.1:53", 0, 4990), |it| {
            (it.side, it.reply) = (side, Reply::Unanswered)
        });
        assert_eq!(
            behind_shop([first, call(2, "192.0.2.2:53", 4980, 4990)]),
            format!("{expected}: shop waits 5s for it")
        );
    }
}

#[test]
fn the_network_is_blamed_only_if_its_counters_explain_the_time() {
    for (retransmits, rtt, expected) in [
        (4, 1, "has packet loss"),
        (0, 3000, "has a high latency"),
        (1, 100, "443 is slow"),
    ] {
        let found = behind_shop([with(call(2, REMOTE, 0, 4000), |it| {
            (it.retransmits, it.rtt) = (retransmits, Some(Duration::from_millis(rtt)))
        })]);
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn many_fast_calls_are_the_fault_of_their_caller() {
    let sums = (0..50).map(|n| with(call(2, DB, n * 100, n * 100 + 60), |it| it.count = 8));
    assert_eq!(
        behind_shop(sums),
        "shop makes 400 calls to db per request (N+1 queries): the round trips take 3s of 5s"
    );
}

#[test]
fn background_calls_take_no_blame() {
    assert_eq!(
        behind_shop((0..6).map(|n| call(2, DB, n * 900, n * 900 + 900))),
        IN_SHOP
    );
    assert_eq!(
        behind_shop([with(call(2, REMOTE, 10, 5000), |it| it.reply = Reply::Open)]),
        IN_SHOP
    );
    let metric = with(call(2, REMOTE, 10, 5000), |it| {
        (it.reply, it.expects_reply) = (Reply::Unanswered, false)
    });
    assert_eq!(behind_shop([metric]), IN_SHOP);
    let other_request = |start| {
        [
            with(serve(2, start, start + 2000), |it| it.link = 9),
            call(2, REMOTE, start, start + 2000),
        ]
    };
    assert_eq!(behind_shop([100, 2500].map(other_request).concat()), IN_SHOP);
}

#[test]
fn a_queue_is_blamed_unless_its_workers_wait() {
    let mut all = Vec::from_iter([7, 8].map(|id| with(serve(2, 0, 4900), |it| (it.thread, it.link) = (id, id))));
    all.push(with(serve(2, 4900, 5000), |it| it.queued = Duration::from_millis(4900)));
    assert_eq!(
        behind_proxy(all.clone()),
        "All 2 workers of shop are busy: requests wait 4.9s of 5s in its queue"
    );
    all.extend([7, 8].map(|id| with(call(2, REMOTE, 0, 4800), |it| it.thread = id)));
    assert_eq!(behind_proxy(all), "192.0.2.1:443 is slow: shop waits 4.8s for it");
}

#[test]
fn workers_that_hung_earlier_show_by_their_calls() {
    let stuck = with(call(2, REMOTE, 0, 9000), |it| (it.thread, it.reply) = (0, Reply::Open));
    assert_eq!(
        behind_proxy(vec![stuck; 2]),
        "192.0.2.1:443 does not answer: shop waits at least 9s for it"
    );
}

#[test]
fn a_polled_request_with_an_unknown_queue_time_does_not_explain_a_queue() {
    let queued = |it, seconds| with(it, |it| it.queued = Duration::from_secs(seconds));
    let others = [
        serve(2, 0, 3900),
        queued(serve(2, 2000, 3500), 1),
        call(2, REMOTE, 2000, 3500),
    ];
    let mut all = Vec::from(others.map(|it| with(it, |it| (it.thread, it.link) = (0, it.link + 9))));
    all.push(queued(serve(2, 4000, 5000), 4));
    assert_eq!(behind_proxy(all), "192.0.2.1:443 is slow: shop waits 1.5s for it");
}
