//! Valid configuration files, and the errors for invalid ones.

use std::time::Duration;

use qd_proxy_policy::{GrpcCode, Strategy};
use qd_tree::Format;

use crate::{
    Address, Bind, Config, Filter, HashOn, LoadedConfig, Matcher, Mode, PathMatch, Protocol, Route, ShortConfig,
    UpstreamProtocol, parse,
};

fn read(text: &str) -> LoadedConfig {
    parse("proxy.yaml", text, Format::Yaml).unwrap_or_else(|failed| panic!("{failed}"))
}

/// Returns the rendered errors, with positions.
fn wrong(text: &str) -> String {
    parse("proxy.yaml", text, Format::Yaml)
        .expect_err("it is wrong")
        .to_string()
}

const WHOLE: &str = r#"
admin: { address: 127.0.0.1:4191 }
maxInFlight: 5000
listeners:
  - name: web
    address: "0.0.0.0:8443"
    protocol: HTTPS
    hostname: "*.example.com"
    tls:
      certificates: [{ certificate: /etc/web.pem, key: /etc/web.key }]
      clientCa: /etc/clients.pem
      clientAuth: request
    proxyProtocolFrom: [10.0.0.0/8]
    limits: { headerBytes: 32KiB, bodyBytes: 10MB }
    timeouts: { idle: 2m }
    access: staff
  - name: db
    address: 5433
    protocol: TCP
    mode: opaque
clusters:
  - name: api
    endpoints:
      - 10.0.0.1:3000
      - { address: "api.internal:3000", weight: 3 }
      - unix:/run/api.sock
    balance: { strategy: consistentHash, hashOn: { header: X-User } }
    protocol: http2
    tls: { ca: /etc/ca.pem, serverName: api.internal }
    healthCheck: { path: /healthz, interval: 5s }
    breaker: { consecutiveFailures: 3, successRate: { threshold: 0.9 }, backoff: { min: 500ms } }
    queue: { capacity: 10, failfast: 1s }
    timeouts: { connect: 250ms }
  - name: db
    endpoints: [127.0.0.1:5432]
routes:
  - name: shop
    parentRefs: [web]
    hostnames: [shop.example.com]
    rules:
      - matches:
          - path: { type: PathPrefix, value: /api/ }
            method: GET
            headers: [{ name: X-Version, value: "2" }]
            queryParams: [{ name: q, type: RegularExpression, value: "a.*" }]
        filters:
          - type: URLRewrite
            urlRewrite: { path: { type: ReplacePrefixMatch, replacePrefixMatch: /v2 } }
          - type: RequestHeaderModifier
            requestHeaderModifier: { set: [{ name: X-Via, value: qd }], remove: [cookie] }
        backendRefs: [{ name: api, weight: 9 }, { name: db, weight: 1 }]
        timeouts: { request: 10s, backendRequest: 2s }
        retry: { attempts: 2, codes: [503, 500-502], grpcCodes: [unavailable, 8], backoff: 20ms, budget: { ratio: 0.1 } }
        rateLimit: { total: 100/s, perClient: { rate: 30/m, burst: 5 } }
  - apiVersion: gateway.networking.k8s.io/v1
    kind: GRPCRoute
    metadata: { name: echo, namespace: default }
    spec:
      parentRefs: [{ name: gateway, sectionName: web }]
      rules:
        - matches: [{ method: { service: echo.Echo, method: Say } }]
          backendRefs: [{ name: api }]
  - kind: TCPRoute
    name: postgres
    parentRefs: [db]
    rules: [{ backendRefs: [db] }]
access:
  - name: staff
    allow: [{ networks: 10.0.0.0/8 }, { identities: ["*.ops.example"], routes: [shop] }]
    deny: [{ networks: [10.6.6.6/32] }]
"#;

#[test]
fn a_whole_file_is_read() {
    let loaded = read(WHOLE);
    assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
    let c = loaded.config;
    assert_eq!(c.max_in_flight, 5000);
    let web = c.listener("web").unwrap();
    assert_eq!(
        (web.protocol.value, web.limits.header_bytes),
        (Protocol::Https, 32 << 10)
    );
    assert_eq!(web.limits.body_bytes, Some(10_000_000));
    assert_eq!(web.timeouts.idle, Duration::from_secs(120));
    assert_eq!(c.listener("db").unwrap().address.to_string(), "127.0.0.1:5433");
    let api = c.cluster("api").unwrap();
    assert_eq!(api.endpoints[1].weight, 3);
    assert_eq!(api.endpoints[2].address.value, Address::Unix("/run/api.sock".into()));
    assert!(matches!(&api.balance.hash_on, Some(HashOn::Header(h)) if h.as_str() == "x-user"));
    assert_eq!(
        (api.balance.strategy.value, api.protocol),
        (Strategy::ConsistentHash, UpstreamProtocol::Http2)
    );
    assert_eq!(
        (api.breaker.consecutive, api.breaker.backoff.min),
        (Some(3), Duration::from_millis(500))
    );
    assert_eq!(api.breaker.rate.unwrap().min_requests, 5);
    assert_eq!(api.health_check.as_ref().unwrap().health().unhealthy, 3);
    let Route::Http(shop) = &c.routes[0] else {
        panic!("it is an HTTP route")
    };
    let rule = &shop.rules[0];
    assert_eq!(rule.matches[0].path, PathMatch::Prefix("/api".to_owned()));
    assert!(matches!(&rule.matches[0].query_params[0].1, Matcher::Regex { text, .. } if text == "a.*"));
    assert!(matches!(&rule.filters[1].value, Filter::RequestHeader(edit) if edit.remove[0].as_str() == "cookie"));
    let retry = rule.retry.as_ref().unwrap();
    assert_eq!(retry.policy.statuses, [503..=503, 500..=502]);
    assert_eq!(retry.policy.grpc, [GrpcCode(14), GrpcCode(8)]);
    assert_eq!((retry.budget.ratio, retry.budget.min_per_second), (0.1, 10));
    assert_eq!(rule.rate_limit.per_client.unwrap().0.per_second, 0.5);
    assert_eq!(rule.rate_limit.total.unwrap().0.burst, 100);
    assert_eq!(rule.timeouts.timeouts().per_try, Some(Duration::from_secs(2)));
    // One of ten goes to the second.
    let to = |n| rule.backend(n).unwrap().name.value.clone();
    assert_eq!(
        (to(8), to(9), to(10)),
        ("api".to_owned(), "db".to_owned(), "api".to_owned())
    );
    let Route::Grpc(echo) = &c.routes[1] else {
        panic!("it is a gRPC route")
    };
    assert_eq!(
        (echo.name.as_str(), echo.parent_refs[0].listener.as_str()),
        ("echo", "web")
    );
    assert_eq!(c.access("staff").unwrap().policy().rules().len(), 3);
}

#[test]
fn unknown_keys_are_refused_with_their_place_and_the_closest_one() {
    let message = wrong("listeners:\n  - name: a\n    adress: 127.0.0.1:80\n    address: 127.0.0.1:80\nclustres: []\n");
    assert!(
        message.contains("unknown key `adress`") && message.contains("did you mean `address`?"),
        "{message}"
    );
    assert!(message.contains("proxy.yaml:3:5 (listeners.0.adress)"), "{message}");
    assert!(
        message.contains("did you mean `clusters`?") && message.contains("proxy.yaml:5:1"),
        "{message}"
    );
    let message =
        wrong("routes:\n  - name: r\n    rules:\n      - filters:\n          - {type: URLRewrit, urlRewrite: {}}\n");
    assert!(
        message.contains("did you mean `URLRewrite`?") && message.contains("proxy.yaml:5:20"),
        "{message}"
    );
    let message =
        wrong("clusters:\n  - name: a\n    endpoints: ['1.2.3.4:80']\n    breaker: { backoff: { mni: 1s } }\n");
    assert!(
        message.contains("did you mean `min`?") && message.contains("proxy.yaml:4:27"),
        "{message}"
    );
}

/// Each case has one mistake, with the expected message and position.
#[test]
fn mistakes_are_named_at_their_place() {
    let base = "listeners: [{name: l, address: 8080}]\nclusters: [{name: c, endpoints: ['1.2.3.4:80']}]\n";
    let rule = |rule: &str| format!("{base}routes:\n- name: r\n  rules:\n  - {rule}\n");
    let cases: Vec<(String, &str, &str)> = vec![
        (rule("{backendRefs: [d]}"), "cluster `d` not found", "6:20"),
        (rule("{backendRefs: []}"), "needs `backendRefs`", "6:5"),
        (
            rule("{backendRefs: [c], matches: [{path: {value: api}}]}"),
            "must begin with `/`",
            "6:41",
        ),
        (
            rule("{backendRefs: [c], matches: [{path: {value: /a/../b}}]}"),
            "write `/b`",
            "6:41",
        ),
        (
            rule("{backendRefs: [c], matches: [{path: {type: RegularExpression, value: 'a)(b'}}]}"),
            "invalid regular expression",
            "6:41",
        ),
        (
            rule("{backendRefs: [c], matches: [{headers: [{name: 'a b', value: x}]}]}"),
            "invalid header name",
            "6:45",
        ),
        (
            rule("{backendRefs: [c], matches: [{method: get}]}"),
            "expected upper case",
            "6:43",
        ),
        (
            rule("{backendRefs: [c], timeouts: {request: 5}}"),
            "a duration needs a unit",
            "6:44",
        ),
        (
            rule("{backendRefs: [c], retry: {codes: [200]}}"),
            "invalid status `200`",
            "6:40",
        ),
        (
            rule("{backendRefs: [c], rateLimit: {total: 5/d}}"),
            "expected a rate",
            "6:43",
        ),
        (
            rule("{backendRefs: [c], filters: [{type: RequestRedirect, requestRedirect: {}}]}"),
            "cannot have `backendRefs`",
            "6:5",
        ),
        (
            rule("{filters: [{type: RequestRedirect, requestRedirect: {statusCode: 200}}]}"),
            "invalid redirect status 200",
            "6:70",
        ),
        (
            rule("{filters: [{type: RequestRedirect, urlRewrite: {}}]}"),
            "needs the key `requestRedirect`",
            "6:16",
        ),
        (
            rule("{backendRefs: [c], filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [Te]}}]}"),
            "hop-by-hop or framing header",
            "6:87",
        ),
        (
            rule(
                "{backendRefs: [c], matches: [{path: {type: Exact, value: /a}}], filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}]}",
            ),
            "needs a `PathPrefix` path",
            "6:79",
        ),
        (
            format!("{base}routes: [{{name: r, parentRefs: [x], rules: []}}]"),
            "listener `x` not found",
            "3:33",
        ),
        (
            format!("{base}routes: [{{name: r, kind: TCPRoute, parentRefs: [l], rules: []}}]"),
            "exactly one rule",
            "3:17",
        ),
        (
            format!("{base}admin: {{address: '8080'}}"),
            "duplicate listen address",
            "3:18",
        ),
        (
            "listeners: [{name: a, address: example.com:80}]".to_owned(),
            "is a hostname",
            "1:32",
        ),
        (
            "listeners: [{name: a, address: 80}, {name: a, address: 81}]".to_owned(),
            "duplicate listener `a`",
            "1:44",
        ),
        (
            "listeners: [{name: a, address: 80, protocol: HTTPS}]".to_owned(),
            "HTTPS needs `tls`",
            "1:46",
        ),
        (
            "listeners: [{name: a, address: 80, mode: intercept}]".to_owned(),
            "needs `intercept`",
            "1:42",
        ),
        (
            "listeners: [{name: a, address: 80, access: x}]".to_owned(),
            "access policy `x` not found",
            "1:44",
        ),
        (
            "clusters: [{name: a, endpoints: ['h:80', 'h:80']}]".to_owned(),
            "duplicate endpoint",
            "1:42",
        ),
        (
            "clusters: [{name: a, endpoints: [{address: 'h'}]}]".to_owned(),
            "has no port",
            "1:44",
        ),
        (
            "clusters: [{name: a, balance: {strategy: consistentHash}}]".to_owned(),
            "must be set together",
            "1:42",
        ),
        (
            "clusters: [{name: a, breaker: {backoff: {min: 2s, max: 1s}}}]".to_owned(),
            "is longer than",
            "1:31",
        ),
        (
            "access: [{name: a, allow: [{networks: 10.0.0.0/40}]}]".to_owned(),
            "invalid IP",
            "1:39",
        ),
        (
            "access: [{name: a, allow: [{identities: ['a*']}]}]".to_owned(),
            "invalid identity",
            "1:42",
        ),
        ("maxInFlight: lots".to_owned(), "expected usize", "1:14"),
        ("listeners: [".to_owned(), "", "1:"),
    ];
    let missed: Vec<String> = cases
        .into_iter()
        .map(|(text, words, place)| (wrong(&text), words, place))
        .filter(|(message, words, place)| !message.contains(words) || !message.contains(&format!("proxy.yaml:{place}")))
        .map(|(message, words, place)| format!("{message}should contain “{words}” at {place}"))
        .collect();
    assert!(missed.is_empty(), "{}", missed.join("\n\n"));
}

#[test]
fn what_is_probably_not_meant_is_a_warning() {
    let loaded = read("listeners: [{name: f, address: '*:8080', mode: forward}]\nclusters: [{name: c}]\n");
    let message: Vec<&str> = loaded.warnings.iter().map(|w| w.message.as_str()).collect();
    assert!(message.iter().any(|w| w.contains("is an open proxy")), "{message:?}");
    assert!(message.iter().any(|w| w.contains("has no endpoints")), "{message:?}");
    assert!(
        message.iter().any(|w| w.contains("cluster `c` is unused")),
        "{message:?}"
    );
    assert_eq!(read("").config, Config::default());
}

#[test]
fn options_are_equivalent_to_a_file() {
    let short = ShortConfig {
        listen: vec!["8080".to_owned()],
        to: vec!["127.0.0.1:3000,localhost:3001".to_owned()],
        ..ShortConfig::default()
    };
    let file = read(
        "listeners: [{name: main, address: '127.0.0.1:8080', backend: to}]\n\
         clusters: [{name: to, endpoints: ['127.0.0.1:3000', 'localhost:3001']}]\n\
         routes: [{name: default, rules: [{backendRefs: [to]}]}]\n",
    );
    assert_eq!(short.config().unwrap(), file.config);
    let tcp = ShortConfig {
        listen: vec!["[::1]:0".to_owned()],
        to: vec!["tcp://db:5432".to_owned()],
        ..ShortConfig::default()
    };
    let config = tcp.config().unwrap();
    assert_eq!((config.listeners[0].mode.value, config.routes.len()), (Mode::Opaque, 0));
    let tls = ShortConfig {
        listen: vec!["0".to_owned()],
        to: vec!["https://example.com/".to_owned()],
        balance: Some("round-robin".to_owned()),
        ..ShortConfig::default()
    };
    let cluster = &tls.config().unwrap().clusters[0];
    assert!(cluster.tls.is_some() && cluster.endpoints[0].address.to_string() == "example.com:443");
    assert_eq!(cluster.balance.strategy.value, Strategy::RoundRobin);
    let forward = ShortConfig {
        listen: vec!["3128".to_owned()],
        mode: Mode::Forward,
        ..ShortConfig::default()
    };
    let config = forward.config().unwrap();
    assert_eq!(
        config.listeners[0].address.value,
        "127.0.0.1:3128".parse::<Bind>().unwrap()
    );
    assert!(config.clusters.is_empty());
}

#[test]
fn invalid_options_are_explained() {
    let message = |listen: &str, to: &str| {
        let short = ShortConfig {
            listen: vec![listen.to_owned()].into_iter().filter(|l| !l.is_empty()).collect(),
            to: vec![to.to_owned()],
            ..ShortConfig::default()
        };
        short.config().unwrap_err().to_string()
    };
    assert!(message("", "a:1").contains("add --listen"));
    assert!(message("80", "").contains("add --to"));
    assert!(message("80", "a").contains("`a` has no port"));
    assert!(message("80", "http://a:1,https://b:1").contains("must use the same scheme"));
    assert!(message("80", "a:1,a:1").contains("is given twice"));
    assert!(message("a.example:80", "a:1").contains("is a hostname"));
}

#[test]
fn files_are_read_by_their_names() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("p.toml");
    std::fs::write(
        &path,
        "[[listeners]]\nname = 'in'\naddress = '127.0.0.1:80'\n[[clusters]]\nname = 'a'\nendpoints = ['1.2.3.4:80']\n",
    )
    .unwrap();
    assert_eq!(crate::load(&path).unwrap().config.clusters.len(), 1);
    let message = crate::load(&dir.path().join("none.yaml")).unwrap_err().to_string();
    assert!(
        message.contains("cannot read") && message.contains("none.yaml"),
        "{message}"
    );
}

#[test]
fn a_directory_without_manifests_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("p.yaml");
    std::fs::create_dir(dir.path().join("k8s")).unwrap();
    std::fs::write(
        &path,
        "listeners: [{name: a, address: '127.0.0.1:80'}]\nmanifests: [k8s]\n",
    )
    .unwrap();
    let error = crate::load(&path).unwrap_err().to_string();
    assert!(
        error.contains("`k8s` has no YAML or JSON file") && error.contains("p.yaml:2:"),
        "{error}"
    );
}

#[test]
fn an_unexpanded_variable_is_refused_as_a_header_value() {
    let header = "{name: x-token, value: 'Bearer ${TOKEN}'}";
    for rule in [
        format!("matches: [{{headers: [{header}]}}]"),
        format!("filters: [{{type: RequestHeaderModifier, requestHeaderModifier: {{set: [{header}]}}}}]"),
    ] {
        let yaml = format!("routes: [{{name: shop, rules: [{{{rule}}}]}}]");
        let error = crate::parse("p.yaml", &yaml, qd_tree::Format::Yaml).unwrap_err();
        assert!(error.to_string().contains("`TOKEN` is not expanded"), "{error}");
    }
}
