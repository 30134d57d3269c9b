//! Restrictions that would not be enforced, which must not load.

use qd_proxy_policy::Strategy;
use qd_tree::Format;

use crate::parse;

const SITE: &str = "listeners: [{name: a, address: '127.0.0.1:0'}, {name: b, address: '127.0.0.1:0'}]\n\
                    services: {app: '127.0.0.1:1'}\n";
const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const LINKERD: &str = "policy.linkerd.io/v1beta3";
const ISTIO: &str = "security.istio.io/v1";

fn manifest(version: &str, kind: &str, annotations: &str, spec: &str) -> String {
    format!(
        "---\n{{apiVersion: {version}, kind: {kind}, metadata: {{name: app, annotations: {{{annotations}}}}}, spec: {{{spec}}}}}\n"
    )
}

fn pods(annotations: &str) -> String {
    manifest(
        "apps/v1",
        "Deployment",
        "",
        &format!("template: {{metadata: {{annotations: {{{annotations}}}}}}}"),
    )
}

fn assert_refused(text: &str, expected: &str) {
    let errors = parse("p.yaml", text, Format::Yaml).err().map(|error| error.to_string());
    let is_named = errors
        .as_ref()
        .is_some_and(|text| text.contains(expected) && text.contains("p.yaml:"));
    assert!(is_named, "{text}\n{errors:?}");
}

#[test]
fn manifests_that_restrict_clients_are_refused() {
    let deny = "config.linkerd.io/default-inbound-policy: deny";
    for text in [
        manifest(LINKERD, "Server", "", ""),
        manifest(LINKERD, "Server", "", "accessPolicy: all-authenticated"),
        manifest(LINKERD, "ServerAuthorization", "", ""),
        manifest(LINKERD, "EgressNetwork", "", "trafficPolicy: Deny"),
        manifest(ISTIO, "PeerAuthentication", "", "mtls: {mode: STRICT}"),
        manifest(ISTIO, "PeerAuthentication", "", "portLevelMtls: {'80': {mode: STRICT}}"),
        manifest(ISTIO, "RequestAuthentication", "", ""),
        manifest("networking.istio.io/v1", "DestinationRule", "", ""),
        manifest("traefik.io/v1alpha1", "Middleware", "", ""),
        manifest("example.com/v1", "IPAllowList", "", ""),
        manifest("v1", "Service", "", "loadBalancerSourceRanges: [10.0.0.0/8]"),
        manifest(
            "v1",
            "Service",
            "service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8",
            "",
        ),
        manifest("v1", "Namespace", deny, ""),
        manifest(GATEWAY_API, "HTTPRoute", "konghq.com/plugins: auth", ""),
        pods(deny),
    ] {
        assert_refused(&format!("{SITE}{text}"), "would not be enforced");
    }
}

#[test]
fn manifests_that_restrict_no_client_load() {
    for text in [
        manifest(LINKERD, "Server", "", "accessPolicy: all-unauthenticated"),
        manifest(ISTIO, "PeerAuthentication", "", "mtls: {mode: PERMISSIVE}"),
        manifest("monitoring.coreos.com/v1", "ServiceMonitor", "", ""),
        manifest(
            "v1",
            "Service",
            "example.com/author: ann",
            "loadBalancerSourceRanges: []",
        ),
        pods("config.linkerd.io/default-inbound-policy: audit, vault.hashicorp.com/auth-path: a"),
    ] {
        parse("p.yaml", &format!("{SITE}{text}"), Format::Yaml).unwrap_or_else(|error| panic!("{error}"));
    }
}

#[test]
fn an_annotation_is_refused_only_if_its_value_restricts() {
    for (name, open, restricting) in [
        ("auth-type", "none", "oidc"),
        ("auth-tls-verify-client", "'off'", "'on'"),
        ("enable-global-auth", "false", "true"),
        ("disable-auth", "'true'", "'false'"),
        ("plugins", "''", "key-auth"),
        ("inbound-cidrs", "'0.0.0.0/0, ::/0'", "10.0.0.0/8"),
        ("allowlist", "''", "none"),
        ("denylist-source-ranges", "''", "0.0.0.0/0"),
    ] {
        let annotation = |value| format!("example.com/{name}: {value}");
        let text = |value| format!("{SITE}{}", manifest("v1", "Service", &annotation(value), ""));
        parse("p.yaml", &text(open), Format::Yaml).unwrap_or_else(|error| panic!("{error}"));
        assert_refused(&text(restricting), "would not be enforced");
    }
}

#[test]
fn manifests_that_would_protect_nothing_are_refused() {
    let tls_policy =
        "targetRefs: [{kind: Service, name: app}], validation: {hostname: a.test, wellKnownCACertificates: System}";
    let plain_gateway = "listeners: [{name: web, port: 80, protocol: HTTP}], \
                         tls: {frontend: {default: {validation: {caCertificateRefs: [{name: ca}]}}}}";
    for (kind, spec, expected) in [
        ("BackendTLSPolicy", tls_policy, "applies to no route"),
        ("Gateway", plain_gateway, "would not verify clients"),
        (
            "HTTPRoute",
            "parentRefs: [{kind: Server, name: s}]",
            "`parentRefs.kind: Server`",
        ),
        (
            "HTTPRoute",
            "parentRefs: [{name: g, sectionName: internal}]",
            "listener `internal` not found",
        ),
    ] {
        assert_refused(&format!("{SITE}{}", manifest(GATEWAY_API, kind, "", spec)), expected);
    }
}

#[test]
fn policies_that_would_restrict_nothing_are_refused() {
    let certificates = "certificates: [{certificate: a, key: b}]";
    let required = format!("access: p, tls: {{clientAuth: require, {certificates}}}");
    for (listener, rule, policy, expected) in [
        ("", "", "allow: []", "is unused"),
        ("access: p", "", "", "neither `allow` nor `deny`"),
        ("access: p", "", "deny: [{networks: []}]", "empty list in `deny`"),
        ("", "access: p", "deny: [{routes: other}]", "does not apply to"),
        ("mode: transparent", "access: p", "allow: []", "is not enforced"),
        (required.as_str(), "", "allow: []", "needs `clientCa`"),
    ] {
        let text = format!(
            "listeners: [{{name: a, address: 80, {listener}}}]\nclusters: [{{name: c, endpoints: ['h:1']}}]\n\
             routes: [{{name: r, rules: [{{backendRefs: [c], {rule}}}]}}, {{name: other, rules: [{{backendRefs: [c]}}]}}]\n\
             access: [{{name: p, {policy}}}]"
        );
        assert_refused(&text, expected);
    }
}

#[test]
fn session_affinity_hashes_the_client_address() {
    let service = manifest("v1", "Service", "", "sessionAffinity: ClientIP");
    let route = manifest(GATEWAY_API, "HTTPRoute", "", "rules: [{backendRefs: [{name: app}]}]");
    let config = parse("p.yaml", &format!("{SITE}{service}{route}"), Format::Yaml)
        .unwrap()
        .config;
    assert_eq!(config.clusters[0].balance.strategy.value, Strategy::ConsistentHash);
}
