//! The HTTP cache. Entries age by a virtual clock.

use std::{net::TcpStream, sync::Arc, time::Duration};

use qd_core::{Timestamp, VirtualClock};
use qd_proxy::{CacheError, Options, Plan, Proxy, Purge, TapRequest, build_plan, config};

use crate::harness::*;

pub(crate) const FRESH: &str = "Cache-Control: max-age=10\r\n";

/// A proxy with one rule, in front of an origin that the test plays.
pub(crate) struct Site {
    pub(crate) origin: Origin,
    pub(crate) front: Front,
    clock: Arc<VirtualClock>,
}

fn rule_plan(origin: &Origin, rule: &str) -> Plan {
    let text = format!(
        "listeners: [{{name: in, address: '127.0.0.1:0', protocol: HTTP}}]\nclusters: [{{name: app, endpoints: ['{}']}}]\n\
         routes: [{{name: site, rules: [{{backendRefs: [app], {rule}}}]}}]",
        origin.address
    );
    let loaded = config::parse("p.yaml", &text, qd_tree::Format::Yaml).unwrap_or_else(|e| panic!("{e}"));
    build_plan(&loaded.config).unwrap()
}

fn cache_rule(settings: &str) -> String {
    format!("filters: [{{type: Cache, cache: {{{settings}}}}}]")
}

pub(crate) fn response(status: u16, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 {status} Test\r\nConnection: close\r\n{headers}Content-Length: {length}\r\n\r\n{body}")
}

pub(crate) fn cache_status(head: &str) -> &str {
    header(head, "cache-status").unwrap().strip_prefix("qd; ").unwrap()
}

impl Site {
    pub(crate) fn new(rule: &str) -> Site {
        let (origin, clock) = (
            Origin::new(),
            Arc::new(VirtualClock::at(Timestamp(1_700_000_000_000_000_000))),
        );
        let proxy = Proxy::start_by(&rule_plan(&origin, rule), Options { workers: 2 }, clock.clone()).unwrap();
        let address = proxy.address("in").unwrap();
        let front = Front { proxy, address };
        Site { origin, front, clock }
    }

    pub(crate) fn cached(settings: &str) -> Site {
        Site::new(&cache_rule(settings))
    }

    pub(crate) fn advance(&self, seconds: u64) {
        self.clock.advance(Duration::from_secs(seconds));
    }

    /// Sends a request such as `GET /a` on a new connection.
    pub(crate) fn send(&self, line: &str, headers: &str) -> Wire {
        let mut client = self.front.connect();
        let host = if headers.contains("Host:") {
            ""
        } else {
            "Host: a.test\r\n"
        };
        client.send(format!("{line} HTTP/1.1\r\n{host}{headers}\r\n"));
        client
    }

    /// Returns the origin's next connection and the request on it.
    pub(crate) fn upstream(&self) -> (Wire, String) {
        let mut upstream = self.origin.accept();
        let head = upstream.head();
        (upstream, head)
    }

    /// Sends a request that must reach the origin, and returns the client's response.
    fn miss(&self, line: &str, headers: &str, answer: &str) -> (String, String) {
        let mut client = self.send(line, headers);
        self.upstream().0.send(answer);
        client.message()
    }

    /// Sends a GET that must not reach the origin.
    pub(crate) fn hit(&self, path: &str, headers: &str) -> (String, String) {
        let message = self.send(&format!("GET {path}"), headers).message();
        assert!(!self.origin.was_asked(), "{path} reached the origin");
        message
    }

    pub(crate) fn store(&self, path: &str, headers: &str, body: &str) {
        let (head, _) = self.miss(&format!("GET {path}"), "", &response(200, headers, body));
        assert!(cache_status(&head).ends_with("stored"), "{head}");
    }

    pub(crate) fn assert_absent(&self, path: &str) {
        assert_eq!(
            status(&self.hit(path, "Cache-Control: only-if-cached\r\n").0),
            504,
            "{path}"
        );
    }

    /// Sends `count` requests for `/`, and returns once the proxy has read them all.
    fn crowd(&self, count: usize, headers: &str) -> Vec<Wire> {
        let read = || {
            self.front
                .proxy
                .snapshot()
                .connections
                .iter()
                .filter(|c| c.requests > 0)
                .map(|c| c.id)
                .collect()
        };
        let before: Vec<u64> = read();
        let clients = (0..count).map(|_| self.send("GET /", headers)).collect();
        eventually("the requests are read", || {
            read().iter().filter(|id| !before.contains(id)).count() >= count
        });
        clients
    }

    fn purge(&self, route: Option<&str>, url: Option<&str>, is_prefix: bool) -> Result<usize, CacheError> {
        let mut purge = Purge::default();
        (purge.route, purge.url, purge.is_prefix) = (route.map(Into::into), url.map(Into::into), is_prefix);
        self.front.proxy.purge(&purge)
    }
}

#[test]
fn a_fresh_entry_is_served_and_then_revalidated() {
    let site = Site::new("filters: [{type: Cache}]");
    let mut tap = site.front.proxy.tap(TapRequest::default());
    site.store(
        "/",
        &format!("{FRESH}ETag: \"v1\"\r\nX-Version: 1\r\nAge: 2\r\n"),
        "one",
    );
    site.advance(3);
    let (head, body) = site.hit("/", "");
    assert_eq!(
        (cache_status(&head), headers(&head, "age"), &*body),
        ("hit; ttl=5", vec!["5"], "one")
    );
    assert_eq!(status(&site.hit("/", "If-None-Match: \"x\", W/\"v1\"\r\n").0), 304);
    let mut client = site.send("HEAD /", "Connection: close\r\n");
    assert_eq!(
        (header(&client.head(), "content-length"), &*client.rest()),
        (Some("3"), "")
    );

    site.advance(5);
    let mut client = site.send("GET /", "If-None-Match: \"other\"\r\n");
    let (mut upstream, request) = site.upstream();
    assert_eq!(headers(&request, "if-none-match"), ["\"v1\""]);
    upstream.send("HTTP/1.1 304 Not Modified\r\nX-Version: 2\r\nContent-Length: 99\r\n\r\n");
    let (head, body) = client.message();
    assert_eq!(
        (status(&head), headers(&head, "x-version"), &*body),
        (200, vec!["2"], "one")
    );
    assert_eq!(cache_status(&site.hit("/", "").0), "hit; ttl=10");

    let mut flows = Vec::new();
    eventually("six flows", || tap.drain(&mut flows, 9) == 0 && flows.len() == 6);
    flows.sort_by_key(|flow| flow.id);
    let results: Vec<_> = flows.iter().map(|flow| flow.to_record().cache().unwrap()).collect();
    assert_eq!(results, ["miss", "hit", "hit", "hit", "revalidated", "hit"]);
    assert_eq!(flows[1].end().unwrap().response_body.data, b"one");
    let line = "route_cache_requests_total{listener=\"in\",route_name=\"site\",result=\"hit\"} 4\n";
    assert!(site.front.proxy.metrics().contains(line));
    // The connection of the 304 went back to the pool. Each worker has its own, so the same client must ask.
    client.send("GET /next HTTP/1.1\r\nHost: a.test\r\n\r\n");
    assert!(upstream.head().starts_with("GET /next "));
}

#[test]
fn single_ranges_come_from_whole_entries() {
    let site = Site::cached("");
    site.store("/", &format!("{FRESH}ETag: \"v1\"\r\n"), "0123456789");
    for (range, expected) in [
        ("bytes=2-4", (206, Some("bytes 2-4/10"), "234")),
        ("bytes=-3", (206, Some("bytes 7-9/10"), "789")),
        ("bytes=8-99999999999999999999999", (206, Some("bytes 8-9/10"), "89")),
        ("bytes=9-\r\nIf-Range: \"v1\"", (206, Some("bytes 9-9/10"), "9")),
        ("bytes=10-", (416, Some("bytes */10"), "")),
        ("bytes=-0", (416, Some("bytes */10"), "")),
        ("bytes=9-\r\nIf-Range: W/\"v1\"", (200, None, "0123456789")),
        ("bytes=0-1,3-4", (200, None, "0123456789")),
        ("bytes=4-2", (200, None, "0123456789")),
    ] {
        let (head, body) = site.hit("/", &format!("Range: {range}\r\n"));
        assert_eq!(
            (status(&head), header(&head, "content-range"), &*body),
            expected,
            "{range}"
        );
    }
}

#[test]
fn hosts_queries_and_variants_are_separate() {
    let site = Site::cached("");
    let varies = format!("{FRESH}Vary: Accept-Language\r\n");
    let requests = [
        ("/", ""),
        ("/?a", ""),
        ("/", "Host: b.test\r\n"),
        ("/", "Accept-Language: de, en\r\n"),
        ("/", "Accept-Language: \r\n"),
    ];
    for (n, (path, headers)) in requests.iter().enumerate() {
        site.miss(&format!("GET {path}"), headers, &response(200, &varies, &n.to_string()));
    }
    for (n, (path, headers)) in requests.iter().enumerate() {
        assert_eq!(site.hit(path, headers).1, n.to_string());
    }
    assert_eq!(site.hit("/", "Host: A.test:80\r\nAccept-Language: DE,en\r\n").1, "3");
}

#[test]
fn an_encoded_body_varies_without_vary() {
    let site = Site::cached("defaultTtl: 1m");
    let gzip = "Accept-Encoding: gzip\r\n";
    site.miss("GET /", gzip, &response(200, "Content-Encoding: gzip\r\n", "packed"));
    assert_eq!(site.hit("/", gzip).1, "packed");
    site.assert_absent("/");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_bypasses_the_cache() {
    let site = Site::cached("");
    let mut tap = site.front.proxy.tap(TapRequest::default());
    site.store("/", FRESH, "one");
    let request = qd_proxy::ReplayRequest {
        flow: tap.next().await.unwrap(),
        edit: None,
        to: qd_proxy::ReplayTo::Routes,
        body: 0,
    };
    let proxy = site.front.proxy.clone();
    let replay = tokio::spawn(async move { proxy.replay(request).await });
    site.upstream().0.send(response(200, FRESH, "two"));
    assert_eq!(replay.await.unwrap().unwrap().to_record().cache(), Some("bypass"));
    assert_eq!(site.hit("/", "").1, "one");
}

#[test]
fn private_responses_are_not_stored() {
    let site = Site::cached("defaultTtl: 1m");
    for (request, answer, detail) in [
        ("", "Cache-Control: private, max-age=9\r\n", "private"),
        ("", "Cache-Control: no-store\r\n", "no-store"),
        ("", "Surrogate-Control: no-store\r\n", "no-store"),
        ("", "CDN-Cache-Control: private\r\n", "private"),
        ("Private-Token: a\r\n", "", "credentials"),
        ("", "Cache-Control: public\r\nSet-Cookie: a=1\r\n", "set-cookie"),
        ("", "Vary: X-Forwarded-For\r\n", "vary"),
        ("", "Expires: soon\r\n", "no-lifetime"),
        ("", "Content-Type: text/event-stream\r\n", "event-stream"),
        ("Authorization: Bearer a\r\n", FRESH, "authorization"),
        ("Cookie: user=a\r\n", "", "credentials"),
        (
            "Cookie: user=a\r\n",
            "Cache-Control: public, max-age=0\r\nETag: \"a\"\r\n",
            "credentials",
        ),
    ] {
        let (head, _) = site.miss("GET /", request, &response(200, answer, "mine"));
        assert_eq!(cache_status(&head), format!("fwd=miss; detail={detail}"));
        site.assert_absent("/");
    }
    // The anonymous page is not given to a user either.
    site.store("/", "", "anonymous");
    assert_eq!(
        site.miss("GET /", "Cookie: user=a\r\n", &response(200, "", "mine")).1,
        "mine"
    );
    assert_eq!(site.hit("/", "").1, "anonymous");

    let site = Site::cached("defaultTtl: 1m, ignoreCookies: true, storeSetCookie: true");
    site.miss(
        "GET /",
        "Cookie: user=a\r\n",
        &response(200, "Set-Cookie: a=1\r\n", "ours"),
    );
    assert_eq!(site.hit("/", "Cookie: user=b\r\n").1, "ours");
}

#[test]
fn a_cookie_from_a_304_reaches_only_its_client() {
    let site = Site::cached("");
    site.store("/", &format!("{FRESH}ETag: \"a\"\r\n"), "one");
    let (head, body) = site.miss(
        "GET /",
        "Pragma: no-cache\r\n",
        &response(304, "Set-Cookie: s=1\r\n", ""),
    );
    assert_eq!((header(&head, "set-cookie"), &*body), (Some("s=1"), "one"));
    site.assert_absent("/");
}

#[test]
fn truncated_and_oversized_bodies_are_not_stored() {
    let site = Site::cached("maxEntrySize: 8");
    for (rest, is_whole) in [
        ("Content-Length: 5\r\n\r\nabc", false),
        ("Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n", false),
        ("\r\nabc", true),
        ("Content-Length: 9\r\n\r\nabcdefghi", true),
        (
            "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n6\r\ndefghi\r\n0\r\n\r\n",
            true,
        ),
    ] {
        let mut client = site.send("GET /", "Connection: close\r\n");
        site.upstream()
            .0
            .send(format!("HTTP/1.1 200 OK\r\nConnection: close\r\n{FRESH}{rest}"));
        client.head();
        let body = client.rest();
        assert!(
            body.contains("abc") && body.contains("defghi") == rest.contains("defghi"),
            "{body}"
        );
        assert_eq!(body.ends_with("0\r\n\r\n") || body == "abcdefghi", is_whole, "{body}");
        site.assert_absent("/");
    }
    eventually("the memory is released", || {
        site.front.proxy.snapshot().caches[0].bytes == 0
    });
}

#[test]
fn the_size_limit_covers_entries_and_fills() {
    let site = Site::cached("maxSize: 100KB");
    let body = "x".repeat(30_000);
    for path in ["/a", "/b", "/c"] {
        site.store(path, FRESH, &body);
    }
    site.hit("/a", "");
    site.store("/d", FRESH, &body);
    site.assert_absent("/b");
    assert_eq!(site.hit("/a", "").1, body);

    let start = |path: &str| {
        let mut client = site.send(&format!("GET {path}"), "");
        let (mut upstream, _) = site.upstream();
        upstream.send(format!("HTTP/1.1 200 OK\r\n{FRESH}Content-Length: 60000\r\n\r\n"));
        (client.head(), client, upstream)
    };
    let (first, second) = (start("/e"), start("/f"));
    assert_eq!(
        [cache_status(&first.0), cache_status(&second.0)],
        ["fwd=miss; stored", "fwd=miss; detail=size"]
    );
    let view = &site.front.proxy.snapshot().caches[0];
    assert!(
        (60_000..=100_000).contains(&view.bytes) && view.evictions >= 3,
        "{view:?}"
    );
}

#[test]
fn unsafe_methods_invalidate() {
    let site = Site::cached("");
    for path in ["/d/a", "/d/b", "/c", "/kept"] {
        site.store(path, FRESH, "old");
    }
    site.miss("DELETE /kept", "", &response(403, "", ""));
    site.miss("PUT /x", "", &response(200, "Location: http://b.test/kept\r\n", ""));
    site.miss(
        "POST /d/a",
        "",
        &response(201, "Location: b\r\nContent-Location: http://a.test/c\r\n", ""),
    );
    ["/d/a", "/d/b", "/c"].iter().for_each(|path| site.assert_absent(path));
    assert_eq!(site.hit("/kept", "").1, "old");
}

#[test]
fn stale_entries_replace_errors() {
    let rule = cache_rule("defaultTtl: 1s, staleIfError: 1m");
    let site = Site::new(&rule);
    site.store("/", "", "good");
    site.store("/strict", "Cache-Control: max-age=1, must-revalidate\r\n", "good");
    site.advance(2);
    let (head, body) = site.miss("GET /", "", &response(503, "", "down"));
    assert_eq!(
        (cache_status(&head), &*body),
        ("fwd=stale; fwd-status=503; ttl=-1", "good")
    );
    assert_eq!(site.miss("GET /strict", "", &response(503, "", "down")).1, "down");
    assert_eq!(site.miss("GET /", "", &response(429, "", "later")).1, "later");
    assert_eq!(site.miss("GET /", "", "").1, "good");
    let with_timeout = rule_plan(&site.origin, &format!("timeouts: {{request: 100ms}}, {rule}"));
    site.front.proxy.apply(&with_timeout).unwrap();
    let mut client = site.send("GET /", "");
    assert_eq!(cache_status(&client.message().0), "fwd=stale; detail=timeout; ttl=-1");

    let Site { origin, front, clock } = site;
    drop(origin);
    let get = || {
        let mut client = front.connect();
        client.send("GET / HTTP/1.1\r\nHost: a.test\r\n\r\n");
        client.message()
    };
    assert_eq!(get().1, "good");
    assert!(
        front
            .proxy
            .snapshot()
            .errors
            .iter()
            .any(|error| error.cause == "timeout")
    );
    clock.advance(Duration::from_secs(60));
    assert!(status(&get().0) >= 502);
}

#[test]
fn after_one_lock_timeout_no_request_waits_for_a_silent_origin() {
    let site = Site::cached("defaultTtl: 1s, staleIfError: 1m, lockTimeout: 100ms");
    site.store("/", "", "good");
    site.advance(2);
    let _silent = (site.send("GET /", ""), site.upstream());
    assert_eq!(cache_status(&site.hit("/", "").0), "fwd=stale; collapsed; ttl=-1");
    assert_eq!(cache_status(&site.hit("/", "").0), "hit; ttl=-1");
}

#[cfg(feature = "worker")]
#[test]
fn a_stale_entry_replaces_a_workers_exception() {
    let site = Site::cached("defaultTtl: 1s, staleIfError: 1m");
    let code = "export default { fetch: (request) => new Response(request.headers.get('x-text').trim()) };";
    site.front.proxy.workers().set_handler("in", "site", code).unwrap();
    assert_eq!(site.hit("/", "X-Text: good\r\n").1, "good");
    site.advance(2);
    let (head, body) = site.hit("/", "");
    assert_eq!(
        (cache_status(&head), &*body),
        ("fwd=stale; detail=worker-exception; ttl=-1", "good")
    );
}

#[test]
fn a_stale_entry_replaces_an_open_breaker() {
    let site = Site::cached("");
    let mut plan = rule_plan(&site.origin, &cache_rule("defaultTtl: 1s, staleIfError: 1m"));
    let text = "listeners: [{name: in, address: '127.0.0.1:0', backend: a}]\n\
        clusters: [{name: a, endpoints: ['127.0.0.1:1'], breaker: {consecutiveFailures: 1}}]";
    let loaded = config::parse("p.yaml", text, qd_tree::Format::Yaml).unwrap_or_else(|e| panic!("{e}"));
    (plan.clusters[0].breaker, plan.clusters[0].failfast) = (loaded.config.clusters[0].breaker, Duration::ZERO);
    site.front.proxy.apply(&plan).unwrap();
    site.store("/", "", "good");
    site.advance(2);
    site.miss("GET /other", "", &response(500, "", ""));
    let (head, body) = site.hit("/", "");
    assert_eq!(
        (cache_status(&head), &*body),
        ("fwd=stale; detail=failfast; ttl=-1", "good")
    );
}

#[test]
fn a_stale_entry_is_served_while_one_request_refreshes_it() {
    let site = Site::cached("");
    site.store("/", "Cache-Control: max-age=1, stale-while-revalidate=9\r\n", "old");
    site.advance(2);
    assert_eq!(header(&site.send("HEAD /", "").head(), "content-length"), Some("3"));
    let (mut upstream, request) = site.upstream();
    assert!(request.starts_with("GET / "));
    assert_eq!(site.hit("/", "").1, "old");
    upstream.send(response(200, FRESH, "new"));
    eventually("the entry is replaced", || site.hit("/", "").1 == "new");
}

#[test]
fn concurrent_misses_reach_the_origin_once() {
    let site = Site::cached("");
    let clients = site.crowd(100, "");
    site.upstream().0.send(response(200, FRESH, "one"));
    clients
        .into_iter()
        .for_each(|mut client| assert_eq!(client.message().1, "one"));
    assert!(!site.origin.was_asked());
}

#[test]
fn waiters_of_an_unusable_fill_go_to_the_origin_together() {
    let private = response(200, "Cache-Control: private\r\n", "mine");
    let validated = response(200, "Cache-Control: no-cache\r\nETag: \"a\"\r\n", "mine");
    for (settings, first) in [
        ("lockTimeout: 1h", Some(private.as_str())),
        ("lockTimeout: 1h", Some(&validated)),
        ("lockTimeout: 1h", Some("")),
        ("lockTimeout: 100ms", None),
    ] {
        let site = Site::cached(settings);
        let (_leader, (upstream, _)) = (site.send("GET /", ""), site.upstream());
        let clients = site.crowd(8, "");
        let mut upstream = Some(upstream);
        first.into_iter().for_each(|text| upstream.take().unwrap().send(text));
        // All arrive before any gets a response.
        let all: Vec<_> = clients.iter().map(|_| site.upstream().0).collect();
        all.into_iter()
            .for_each(|mut upstream| upstream.send(response(200, "", "own")));
        clients
            .into_iter()
            .for_each(|mut client| assert_eq!(client.message().1, "own"));
    }
}

#[test]
fn a_waiter_takes_over_a_cancelled_fill() {
    let site = Site::cached("lockTimeout: 1h");
    let (leader, _upstream) = (site.send("GET /", ""), site.upstream());
    let clients = site.crowd(8, "");
    drop(leader);
    site.upstream().0.send(response(200, FRESH, "two"));
    clients
        .into_iter()
        .for_each(|mut client| assert_eq!(client.message().1, "two"));
    assert!(!site.origin.was_asked());
}

#[test]
fn a_slow_first_client_does_not_hold_the_others() {
    let site = Site::cached("lockTimeout: 1h, maxEntrySize: 32MiB");
    let (mut slow, (mut upstream, _)) = (site.send("GET /", ""), site.upstream());
    let mut other = site.crowd(1, "").remove(0);
    // This exceeds the socket buffers.
    let body = "0123456789abcdef".repeat(1 << 20);
    upstream.send(response(200, FRESH, &body));
    assert!(other.message().1 == body && slow.message().1 == body);
}

#[test]
fn limits_and_filters_apply_to_each_hit() {
    let site = Site::new(
        "rateLimit: {total: {rate: 1/m, burst: 3}}, filters: [{type: Cache}, \
         {type: CORS, cors: {allowOrigins: ['https://*.test']}}, \
         {type: ResponseHeaderModifier, responseHeaderModifier: {add: [{name: x-a, value: b}]}}]",
    );
    site.miss("GET /", "Origin: https://a.test\r\n", &response(200, FRESH, "one"));
    let (head, _) = site.hit("/", "Origin: https://b.test\r\n");
    assert_eq!(headers(&head, "access-control-allow-origin"), ["https://b.test"]);
    assert_eq!(headers(&head, "x-a"), ["b"]);
    assert_eq!(header(&site.hit("/", "").0, "access-control-allow-origin"), None);
    assert_eq!(status(&site.hit("/", "").0), 429);
}

#[test]
fn a_purge_removes_entries_and_defeats_fills() {
    let site = Site::cached("");
    for path in ["/a", "/a?x", "/a/b", "/c"] {
        site.store(path, FRESH, "old");
    }
    assert_eq!(site.purge(None, Some("https://a.test/a"), false), Ok(0));
    assert_eq!(site.purge(None, Some("http://a.test"), false), Ok(0));
    assert_eq!(site.purge(None, Some("http://A.test:80/a"), false), Ok(1));
    assert_eq!(site.purge(None, Some("/a"), true), Ok(2));
    assert_eq!(site.purge(None, Some("a"), true), Err(CacheError::Url("a".into())));
    assert_eq!(
        site.purge(Some("shop"), None, false),
        Err(CacheError::NoRoute("shop".into()))
    );

    let (mut client, (mut upstream, _)) = (site.send("GET /a", ""), site.upstream());
    assert_eq!(site.purge(Some("site"), None, false), Ok(1));
    upstream.send(response(200, FRESH, "old"));
    assert_eq!(client.message().1, "old");
    site.assert_absent("/a");
}

#[test]
fn a_reload_keeps_entries_unless_the_route_leads_elsewhere() {
    let site = Site::cached("");
    site.store("/", FRESH, "one");
    let apply = |rule: &str| drop(site.front.proxy.apply(&rule_plan(&site.origin, rule)).unwrap());
    apply(&cache_rule(""));
    assert_eq!(site.hit("/", "").1, "one");
    // The setting helps even if it is added after the origin has failed.
    site.advance(20);
    apply(&cache_rule("staleIfError: 1h"));
    assert_eq!(site.miss("GET /", "", &response(500, "", "")).1, "one");
    apply("filters: [{type: Cache}, {type: URLRewrite, urlRewrite: {hostname: b.test}}]");
    assert_eq!(site.front.proxy.snapshot().caches[0].entries, 0);
}

#[test]
fn a_trusted_proxys_scheme_selects_a_variant() {
    let site = Site::cached("");
    let mut plan = rule_plan(&site.origin, &cache_rule(""));
    let address = TcpStream::connect(site.front.address)
        .unwrap()
        .local_addr()
        .unwrap()
        .ip();
    plan.listeners[0].trusted = vec![qd_proxy::plan::Network { address, bits: 32 }];
    // An untrusted client's value does not reach the origin, so it must not select a variant.
    site.miss("GET /", "X-Forwarded-Proto: https\r\n", &response(301, FRESH, "plain"));
    site.front.proxy.apply(&plan).unwrap();
    site.miss("GET /", "X-Forwarded-Proto: https\r\n", &response(200, FRESH, "secure"));
    assert_eq!(site.hit("/", "").1, "plain");
    assert_eq!(site.hit("/", "X-Forwarded-Proto: https\r\n").1, "secure");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn http2_clients_fill_and_hit() {
    let site = Site::cached("");
    let (mut client, body) = (crate::h2_client::connect(&site.front).await, "x".repeat(200_000));
    for expected in ["qd; fwd=miss; stored", "qd; hit; ttl=10"] {
        let request = http::Request::get("http://a.test/").body(()).unwrap();
        let (answer, _) = client.send_request(request, true).unwrap();
        if expected.contains("miss") {
            site.upstream().0.send(response(200, FRESH, &body));
        }
        let (head, mut stream) = answer.await.unwrap().into_parts();
        let mut received = Vec::new();
        while let Some(data) = stream.data().await.transpose().unwrap() {
            stream.flow_control().release_capacity(data.len()).unwrap();
            received.extend(data);
        }
        assert_eq!(head.headers["cache-status"], expected);
        assert!(received == body.as_bytes());
    }
}
