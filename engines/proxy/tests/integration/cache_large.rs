//! Large cached bodies, whose pages are lent to the client's socket.

use std::io;

use qd_proxy::{Purge, TapRequest};

use crate::{
    cache::{FRESH, Site, cache_status, response},
    harness::*,
};

const WARM_UP_HITS: usize = 17;

/// Returns text that differs by `seed` in every byte, and whose period divides no page size.
fn text(seed: u8, length: usize) -> String {
    let period: String = (0..89).map(|n| char::from(b'!' + (n + seed) % 89)).collect();
    let mut text = period.repeat(length / 89 + 1);
    text.truncate(length);
    text
}

/// Stores a body, and requests it until it is popular enough to be lent.
fn store(site: &Site, headers: &str, body: &str) {
    site.store("/", &format!("{FRESH}{headers}"), body);
    for _ in 0..WARM_UP_HITS {
        let mut client = site.send("GET /", "Connection: close\r\n");
        assert!(io::copy(&mut client.stream, &mut io::sink()).unwrap() > body.len() as u64);
    }
}

fn purge_and_wait_until_freed(site: &Site) {
    assert_eq!(site.front.proxy.purge(&Purge::default()), Ok(1));
    eventually("the memory is freed", || {
        site.front.proxy.snapshot().caches[0].bytes == 0
    });
}

#[test]
fn a_body_in_a_socket_survives_a_purge_and_a_refill() {
    // This fits in the socket buffers, and the allocator reuses it instead of unmapping it.
    const LENGTH: usize = 100_000;
    let site = Site::cached("");
    let stall = |seed| {
        store(&site, "", &text(seed, LENGTH));
        let client = site.send("GET /", "");
        client.stream.peek(&mut [0]).unwrap();
        purge_and_wait_until_freed(&site);
        (seed, client)
    };
    for (seed, mut client) in (0..8).map(stall).collect::<Vec<_>>() {
        let (head, body) = client.message();
        assert!(cache_status(&head).starts_with("hit"), "{head}");
        assert!(body == text(seed, LENGTH), "body {seed} has changed");
    }
}

#[test]
fn stalled_and_aborted_hits_do_not_affect_others() {
    let site = Site::cached("maxEntrySize: 16MiB");
    // This exceeds the socket buffers.
    let (old, new) = (text(1, 12_000_001), text(2, 300_000));
    store(&site, "", &old);
    let (mut stalled, mut aborted) = (site.send("GET /", ""), site.send("GET /", ""));
    stalled.head();
    aborted.exactly(300_000);
    drop(aborted);
    assert_eq!(site.front.proxy.purge(&Purge::default()), Ok(1));
    store(&site, "", &new);
    assert!(site.hit("/", "").1 == new && site.hit("/", "").1 == new);
    assert!(site.front.proxy.snapshot().caches[0].bytes > 12_300_000);
    assert!(stalled.exactly(old.len()) == old.as_bytes());
    purge_and_wait_until_freed(&site);
}

#[test]
fn pipelined_ranges_and_heads_are_exact_and_counted() {
    let site = Site::cached("");
    let body = text(1, 1_000_003);
    store(&site, "", &body);
    let ranges = [
        0..1_000_003,
        1..1_000_002,
        4096..69_632,
        500_001..500_002,
        900_001..1_000_003,
    ];
    let mut client = site.send("HEAD /", "");
    for range in &ranges {
        let (first, last) = (range.start, range.end - 1);
        client.send(format!(
            "GET / HTTP/1.1\r\nHost: a.test\r\nRange: bytes={first}-{last}\r\n\r\n"
        ));
    }
    let head = client.head();
    assert_eq!(header(&head, "content-length"), Some("1000003"));
    let (mut sent, mut bodies) = (head.len(), (1 + WARM_UP_HITS) * body.len());
    for range in ranges {
        let (head, part) = client.message();
        assert!(status(&head) == 206 && part == body[range], "{head}");
        sent += head.len() + part.len();
        bodies += part.len();
    }
    eventually("exact byte counts", || {
        let snapshot = site.front.proxy.snapshot();
        snapshot.totals.response_bytes == bodies as u64 && snapshot.connections.iter().any(|c| c.sent == sent as u64)
    });
}

#[test]
fn a_revalidated_body_reaches_the_client_and_a_tap() {
    let site = Site::cached("");
    let body = text(1, 500_000);
    store(&site, "ETag: \"v1\"\r\n", &body);
    site.advance(11);
    let mut tap = site.front.proxy.tap(TapRequest {
        queue: 4,
        body: body.len(),
    });
    let mut client = site.send("GET /", "");
    site.upstream().0.send(response(304, FRESH, ""));
    assert!(client.message().1 == body);
    let mut flow = None;
    eventually("a flow", || {
        flow = tap.try_next();
        flow.is_some()
    });
    assert!(flow.unwrap().end().unwrap().response_body.data[..] == *body.as_bytes());
}
