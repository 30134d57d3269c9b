//! The proxy's cache in the pane and on the command line.

use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};

use crate::{
    harness::{House, until},
    proxy::{ask, json, open},
};

/// Starts an origin without cache headers, whose body counts its requests. Returns its address and status.
fn origin() -> (SocketAddr, Arc<AtomicU16>) {
    let (listener, status) = (
        TcpListener::bind("127.0.0.1:0").expect("a port"),
        Arc::new(AtomicU16::new(200)),
    );
    let (address, shared) = (listener.local_addr().expect("it is bound"), Arc::clone(&status));
    std::thread::spawn(move || {
        // The proxy also connects without a request, if a client is slow to send one.
        let has_request = |stream: &TcpStream| {
            BufReader::new(stream)
                .lines()
                .map_while(Result::ok)
                .any(|l| l.is_empty())
        };
        for (n, mut stream) in (1..).zip(listener.incoming().flatten().filter(has_request)) {
            let status = shared.load(Ordering::SeqCst);
            let _ = write!(
                stream,
                "HTTP/1.1 {status} Test\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{n:02}"
            );
        }
    });
    (address, status)
}

/// Returns the number of the origin's response.
fn version(at: SocketAddr, path: &str) -> u32 {
    let (status, text) = ask(at, "GET", path, "");
    assert_eq!(status, 200, "{text}");
    text[text.len() - 2..].parse().expect("a number")
}

#[test]
fn hits_are_shown_filtered_and_purged() {
    let (house, (to, _)) = (House::new(), origin());
    let (t, at) = open(
        &house,
        &format!("to \"{to}\"; cache-ttl \"1h\"; compress #true"),
        100,
        30,
    );
    assert_eq!(["/a", "/a", "/a", "/b/1"].map(|path| version(at, path)), [1, 1, 1, 2]);
    t.wait_text("4 requests");
    t.wait_text("cache 50% hits");
    t.send("/cache:hit\r");
    t.wait_text("[cache:hit] 2/4");
    let stat = json(&house.ok(&["proxy", "stat", "--json"]));
    assert_eq!(
        (&stat["caches"][0]["entries"], &stat["caches"][0]["hit_rate"]),
        (&2.into(), &0.5.into())
    );
    assert!(
        house
            .ok(&["proxy", "stat"])
            .contains("cache default on main: hit rate 50.0%")
    );

    t.send("P");
    t.wait_text("purge: http://localhost/a");
    t.send("\r");
    t.wait_text("entries purged: 1");
    assert_eq!([version(at, "/a"), version(at, "/b/1")], [3, 2]);
    assert_eq!(
        house.ok(&["proxy", "purge", "/b/", "--prefix"]).trim(),
        "entries purged: 1"
    );
    assert_eq!(
        json(&house.ok(&["proxy", "purge", "--route", "default", "--json"]))["purged"],
        1
    );
    assert!(
        house
            .fails(&["proxy", "purge", "--route", "shop"], 2)
            .contains("route `shop` not found")
    );
    assert!(house.fails(&["proxy", "purge", "b"], 2).contains("invalid URL `b`"));
    house.fails(&["proxy", "purge"], 2);
    let forward = ["proxy", "--listen", "127.0.0.1:0", "--mode", "forward", "--cache"];
    assert!(house.fails(&forward, 2).contains("need a reverse proxy"));
}

#[test]
fn a_key_puts_a_cache_in_front_of_a_failing_origin() {
    let (house, (to, status)) = (House::new(), origin());
    let (t, at) = open(&house, &format!("to \"{to}\""), 80, 24);
    assert_eq!(version(at, "/page"), 1);
    t.wait_text("/page");
    t.send("C");
    t.wait_text("cache default: ttl 10s stale-if-error 1h");
    t.send("\x15stale-if-error 1h\r");
    t.wait_text("the cache of route default is on");
    assert_eq!(version(at, "/page"), 2);
    status.store(503, Ordering::SeqCst);
    assert_eq!(version(at, "/page"), 2);
    t.wait("a stale flow", |screen| {
        screen
            .contents()
            .lines()
            .any(|l| l.contains("/page") && l.contains("stale"))
    });
    t.send("C\x15off\r");
    until("the cache is off", || {
        (ask(at, "GET", "/page", "").0 == 503).then_some(())
    });
}
