//! Linkerd's annotations, mutual TLS and unsupported settings in Kubernetes manifests.

use std::path::Path;
use std::time::Duration;

use qd_proxy_policy::GrpcCode;
use qd_proxy_policy::retry::{Methods, OnError};
use qd_tree::Format;

use crate::{ClientAuth, Config, HttpRule, LoadedConfig, Route, RuleTimeouts, inline_pem, parse};

const LISTENER: &str = "listeners: [{name: stock, address: '127.0.0.1:0'}]\n";
const SERVICES: &str = "services: {'*': '127.0.0.1:1'}\n";
const SECRETS: &str =
    "secrets: {'*': {certificate: site.crt, key: site.key}, own: {certificate: own.crt, key: own.key}}\n";
const PEM: &str = "-----BEGIN CERTIFICATE-----AAAA";
const HTTPS: &str = "{name: a, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: site}]}}";

fn manifest(version: &str, kind: &str, metadata: &str, rest: &str) -> String {
    format!("---\napiVersion: {version}\nkind: {kind}\nmetadata: {{{metadata}}}\n{rest}\n")
}

fn standard(kind: &str, name: &str, spec: &str) -> String {
    manifest(
        "gateway.networking.k8s.io/v1",
        kind,
        &format!("name: {name}"),
        &format!("spec: {{{spec}}}"),
    )
}

fn service(name: &str, annotations: &str) -> String {
    let spec = "spec: {ports: [{name: web, port: 80}, {name: secure, port: 443}]}";
    manifest(
        "v1",
        "Service",
        &format!("name: {name}, annotations: {{{annotations}}}"),
        spec,
    )
}

/// Returns a route with one rule whose parent is the Service `stock`.
fn mesh_route(kind: &str, annotations: &str, rule: &str) -> String {
    let spec = format!("parentRefs: [{{name: stock, kind: Service, port: 80}}], rules: [{{{rule}}}]");
    standard(kind, &format!("r, annotations: {{{annotations}}}"), &spec)
}

fn ca_map() -> String {
    manifest("v1", "ConfigMap", "name: ca", &format!("data: {{ca.crt: '{PEM}'}}"))
}

fn policy(name: &str, target: &str, validation: &str) -> String {
    let spec =
        format!("targetRefs: [{{kind: Service, {target}}}], validation: {{hostname: {name}.test, {validation}}}");
    standard("BackendTLSPolicy", name, &spec)
}

fn load(text: &str) -> LoadedConfig {
    parse("p.yaml", text, Format::Yaml).unwrap_or_else(|error| panic!("{error}"))
}

fn load_mesh(manifests: &[String]) -> LoadedConfig {
    load(&format!("{LISTENER}{SERVICES}{}", manifests.concat()))
}

fn warnings(loaded: &LoadedConfig) -> String {
    loaded
        .warnings
        .iter()
        .map(|warning| loaded.files.render(warning))
        .collect()
}

fn first_rule(config: &Config) -> &HttpRule {
    let Route::Http(route) = &config.routes[0] else {
        panic!("not an HTTPRoute")
    };
    &route.rules[0]
}

/// Returns the request, attempt and idle timeouts in milliseconds, with 0 for none.
fn millis(timeouts: RuleTimeouts) -> [u128; 3] {
    [timeouts.request, timeouts.backend_request, timeouts.idle].map(|limit| limit.unwrap_or_default().as_millis())
}

#[test]
fn retry_annotations_have_linkerds_defaults() {
    let loaded = load_mesh(&[mesh_route(
        "HTTPRoute",
        "retry.linkerd.io/http: '429,Gateway-Error'",
        "",
    )]);
    assert_eq!(warnings(&loaded), "");
    let policy = &first_rule(&loaded.config).retry.as_ref().unwrap().policy;
    assert_eq!(policy.statuses, [429..=429, 502..=504]);
    assert_eq!((policy.attempts, policy.backoff), (1, Duration::from_millis(25)));
    assert_eq!((policy.methods, policy.on_error), (Methods::All, OnError::IfUnsent));
    assert!(policy.grpc.is_empty() && !policy.has_retry_timeout());

    let loaded = load_mesh(&[mesh_route(
        "GRPCRoute",
        "retry.linkerd.io/grpc: 'cancelled,deadline-exceeded'",
        "",
    )]);
    let Route::Grpc(route) = &loaded.config.routes[0] else {
        panic!("not a GRPCRoute")
    };
    let policy = &route.rules[0].retry.as_ref().unwrap().policy;
    assert_eq!(policy.grpc, [GrpcCode(1), GrpcCode(4)]);
    assert!(policy.statuses.is_empty());
}

#[test]
fn a_route_overrides_a_whole_group_of_its_service() {
    let stock = "retry.linkerd.io/http: 5xx, retry.linkerd.io/limit: '3', timeout.linkerd.io/request: 9s, \
                 timeout.linkerd.io/idle: 1m";
    for (annotations, rule, attempts, statuses, timeouts) in [
        ("", "", 3, 1, [9000, 0, 60_000]),
        ("retry.linkerd.io/limit: '2'", "", 2, 0, [9000, 0, 60_000]),
        ("timeout.linkerd.io/idle: 2s", "", 3, 1, [0, 0, 2000]),
        ("", "timeouts: {request: 4s}", 3, 1, [4000, 0, 0]),
        (
            "timeout.linkerd.io/request: 5s",
            "timeouts: {request: 4s}",
            3,
            1,
            [5000, 0, 0],
        ),
        ("retry.linkerd.io/timeout: 300ms", "", 1, 1, [9000, 300, 60_000]),
        ("timeout.linkerd.io/response: 1s", "", 3, 1, [4750, 1000, 0]),
    ] {
        let loaded = load_mesh(&[service("stock", stock), mesh_route("HTTPRoute", annotations, rule)]);
        let rule = first_rule(&loaded.config);
        let policy = &rule.retry.as_ref().unwrap().policy;
        let found = (policy.attempts, policy.statuses.len(), millis(rule.timeouts));
        assert_eq!(found, (attempts, statuses, timeouts), "{annotations}");
        assert_eq!(warnings(&loaded), "");
    }
}

#[test]
fn failure_accrual_of_the_parent_covers_its_backends_only() {
    let accrual = "balancer.linkerd.io/failure-accrual: unified, \
                   balancer.linkerd.io/failure-accrual-consecutive-max-failures: '2', \
                   balancer.alpha.linkerd.io/failure-accrual-success-rate-threshold: '0.5'";
    let config = load_mesh(&[
        service("stock", accrual),
        mesh_route("HTTPRoute", "", "backendRefs: [{name: v2}]"),
        standard("HTTPRoute", "s", "rules: [{backendRefs: [{name: other}]}]"),
    ])
    .config;
    let breaker = |route: usize| {
        config
            .cluster(&config.routes[route].backends()[0].name)
            .unwrap()
            .breaker
    };
    assert_eq!(breaker(0).consecutive, Some(2));
    assert_eq!(
        breaker(0).rate.map(|rate| (rate.threshold, rate.min_requests)),
        Some((0.5, 5))
    );
    assert!(breaker(0).may_eject_last() && !breaker(1).may_eject_last());
}

#[test]
fn each_parent_service_gets_a_copy_that_access_policies_cover() {
    let own = "listeners: [{name: a, address: '127.0.0.1:0', access: closed}, {name: b, address: '127.0.0.1:0'}]\n\
               services: {a: '127.0.0.1:1', b: '127.0.0.1:2'}\naccess: [{name: closed, deny: [{routes: r}]}]\n";
    let route = standard(
        "HTTPRoute",
        "r",
        "parentRefs: [{name: a, kind: Service}, {name: b, kind: Service}]",
    );
    let config = load(&format!("{own}{route}")).config;
    assert_eq!(config.routes.len(), 2);
    for route in &config.routes {
        assert_eq!(route.backends()[0].name, route.parents()[0].listener);
        let entry = &config.access[0].deny.as_ref().unwrap()[0];
        assert!(entry.routes.as_ref().unwrap().contains(route.name()));
    }
}

#[test]
fn settings_that_loaded_before_are_named_in_warnings() {
    let route = |annotations| mesh_route("HTTPRoute", annotations, "");
    for (text, expected) in [
        (
            route("retry.linkerd.io/http: 5xx, retry.linkerd.io/timeout: 1.5s"),
            "invalid `retry.linkerd.io/timeout`",
        ),
        (
            route("timeout.linkerd.io/request: '5'"),
            "invalid `timeout.linkerd.io/request`",
        ),
        (
            route("retry.linkerd.io/grpc: internal"),
            "`retry.linkerd.io/grpc` of HTTPRoute `r` is unsupported",
        ),
        (
            route("konghq.com/tags: shop"),
            "`konghq.com/tags` of HTTPRoute `r` is unsupported",
        ),
        (
            service("idle", "retry.linkerd.io/http: 5xx"),
            "annotations that apply to no route",
        ),
        (
            manifest("linkerd.io/v1alpha2", "ServiceProfile", "name: s", ""),
            "is ignored",
        ),
        (
            standard("Gateway", "g", "addresses: [], listeners: []"),
            "`addresses` of Gateway `g` is unsupported",
        ),
    ] {
        let loaded = load_mesh(&[text]);
        let warnings = warnings(&loaded);
        assert!(
            warnings.contains(expected) && warnings.contains("p.yaml:"),
            "{warnings}"
        );
        assert!(loaded.config.routes.is_empty() || first_rule(&loaded.config).retry.is_none());
    }
}

#[test]
fn client_certificates_are_set_per_port() {
    let listeners = [
        HTTPS.to_owned(),
        HTTPS.replace("443", "444"),
        HTTPS.replace("443", "445"),
    ]
    .join(", ");
    let frontend = "default: {validation: {caCertificateRefs: [{kind: ConfigMap, name: ca}]}}, perPort: [\
        {port: 444, tls: {}}, \
        {port: 445, tls: {validation: {mode: AllowInsecureFallback, caCertificateRefs: [{name: file}]}}}]";
    let gateway = standard(
        "Gateway",
        "g",
        &format!("tls: {{frontend: {{{frontend}}}}}, listeners: [{listeners}]"),
    );
    let config = load(&format!(
        "{SECRETS}caCertificates: {{file: ca.pem}}\n{gateway}{}",
        ca_map()
    ))
    .config;
    let tls = |at: usize| config.listeners[at].tls.as_ref().unwrap();
    assert_eq!(tls(0).client_ca.as_deref().and_then(inline_pem), Some(PEM));
    assert_eq!(tls(0).client_auth, Some(ClientAuth::Require));
    assert_eq!(tls(1).client_ca, None);
    assert_eq!(tls(2).client_ca.as_deref(), Some(Path::new("ca.pem")));
    assert_eq!(tls(2).client_auth, Some(ClientAuth::Request));
}

#[test]
fn a_backend_tls_policy_covers_only_its_service_and_port() {
    let backends = "[{name: app, port: 443}, {name: app, port: 80}, {name: plain, port: 443}]";
    let text = [
        format!("{SERVICES}{SECRETS}"),
        standard(
            "Gateway",
            "g",
            &format!("tls: {{backend: {{clientCertificateRef: {{name: own}}}}}}, listeners: [{HTTPS}]"),
        ),
        standard(
            "HTTPRoute",
            "r",
            &format!("parentRefs: [{{name: g}}], rules: [{{backendRefs: {backends}}}]"),
        ),
        policy("all", "name: app", "wellKnownCACertificates: System"),
        policy(
            "port",
            "name: app, sectionName: secure",
            "caCertificateRefs: [{name: ca}]",
        ),
        service("app", ""),
        ca_map(),
    ];
    let loaded = load(&text.concat());
    assert_eq!(warnings(&loaded), "");
    let config = loaded.config;
    let tls = |at: usize| {
        config
            .cluster(&first_rule(&config).backend_refs[at].name)
            .unwrap()
            .tls
            .as_ref()
    };
    let (port, all) = (tls(0).unwrap(), tls(1).unwrap());
    assert_eq!(port.server_name.as_deref(), Some("port.test"));
    assert_eq!(port.ca.as_deref().and_then(inline_pem), Some(PEM));
    assert_eq!(port.key.as_deref(), Some(Path::new("own.key")));
    assert_eq!(
        (all.server_name.as_deref(), all.ca.as_deref()),
        (Some("all.test"), None)
    );
    assert!(tls(2).is_none());
}

#[test]
fn settings_that_cannot_be_applied_stay_refused() {
    let gateway = |name, more: &str| standard("Gateway", name, &format!("listeners: [{HTTPS}], {more}"));
    let verify = "tls: {frontend: {default: {validation: {caCertificateRefs: [{name: ca}]}}}}";
    let route = |rule: &str| standard("HTTPRoute", "r", &format!("rules: [{{backendRefs: [app], {rule}}}]"));
    let system = "wellKnownCACertificates: System";
    let spiffe = format!("{system}, subjectAltNames: [{{type: URI, uri: 'spiffe://a/b'}}]");
    let server_route = "spec: {parentRefs: [{kind: Server, name: s}]}";
    for (text, expected) in [
        (gateway("g", verify), "CA certificate `ca` not found"),
        (
            gateway("g", verify) + &ca_map().replace(PEM, "/etc/ca.pem"),
            "has no PEM certificate",
        ),
        (
            gateway("g", verify) + &gateway("h", "") + &ca_map(),
            "differ in `tls.frontend`",
        ),
        (
            gateway("g", "tls: {frontend: {perPort: [{port: 1, tls: {}}]}}"),
            "no HTTPS listener on port 1",
        ),
        (
            gateway("g", "allowedListeners: {}"),
            "`allowedListeners` of Gateway `g` is unsupported",
        ),
        (
            gateway("g", "").replace("HTTPS", "UDP"),
            "`listeners.protocol: UDP` of Gateway `g` is unsupported",
        ),
        (
            route("sessionPersistence: {}"),
            "`rules.sessionPersistence` of HTTPRoute `r` is unsupported",
        ),
        (
            route("filters: [{type: ExternalAuth, externalAuth: {}}]"),
            "externalAuth` of HTTPRoute `r` is unsupported",
        ),
        (
            policy("p", "name: app", &spiffe),
            "`subjectAltNames` other than the `hostname` are unsupported",
        ),
        (
            policy("p", "name: app, sectionName: web", system),
            "port `web` not found",
        ),
        (
            policy("p", "name: app", system) + &route("").replace("name: r", "name: r, namespace: n"),
            "applies to no route",
        ),
        (
            manifest("policy.linkerd.io/v1beta3", "HTTPRoute", "name: r", server_route),
            "is unsupported",
        ),
    ] {
        let errors = parse("p.yaml", &format!("{SERVICES}{SECRETS}{text}"), Format::Yaml)
            .unwrap_err()
            .to_string();
        assert!(
            errors.contains(expected) && errors.contains("p.yaml:") && !errors.contains("unknown"),
            "{errors}"
        );
    }
}

#[test]
fn the_warning_for_a_secret_quotes_none_of_its_data() {
    let secret = "---\n{apiVersion: v1, data: {tls.key: PRIVATE}, kind: Secret, metadata: {name: site}}\n";
    let text = warnings(&load_mesh(&[secret.to_owned()]));
    assert!(text.contains("Secret `site` is ignored"), "{text}");
    assert!(!text.contains("PRIVATE"), "{text}");
}
