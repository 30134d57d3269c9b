//! Chooses the Ingress or HTTPRoute that serves a URL, and its backends. It does no I/O.

use serde_json::Value;

use super::reader::name_of;
use crate::{
    ObjectName,
    discovery::{array, text},
};

/// A Service to which a route forwards.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Backend {
    pub(super) service: ObjectName,
    /// The name or number of its port.
    pub(super) port: Value,
}

/// The part of an Ingress or HTTPRoute that is in question.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Route {
    pub(super) name: ObjectName,
    pub(super) backends: Vec<Backend>,
    /// If it serves the host but not the path, the paths that it has instead.
    pub(super) other_paths: Option<Vec<String>>,
    /// The path of the rule, if the URL has just that path and it is not the root.
    pub(super) prefix: Option<String>,
}

/// The evidence that a rule serves a host, weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum HostMatch {
    /// The rule is for any host, and the URL has the address of its load balancer.
    Address,
    Wildcard,
    Exact,
}

/// The order in which the rules for one host apply, the last one first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PathMatch {
    Default,
    Prefix(usize),
    Exact,
}

/// A rule of either kind.
struct Rule<'a> {
    /// Empty for any host.
    host: &'a str,
    /// `None` for a default backend.
    path: Option<&'a str>,
    path_type: &'a str,
    backends: Vec<Backend>,
}

fn ingress_rules<'a>(ingress: &'a Value, namespace: &str) -> Vec<Rule<'a>> {
    let backends = |backend: &Value| {
        let service = &backend["service"];
        let port = service["port"].get("number").unwrap_or(&service["port"]["name"]);
        // The AWS load balancer controller takes such a backend from an annotation.
        let name = service["name"].as_str().filter(|_| port != "use-annotation");
        Vec::from_iter(name.map(|name| Backend {
            service: ObjectName::new("service", namespace, name),
            port: port.clone(),
        }))
    };
    let spec = &ingress["spec"];
    let mut rules = Vec::new();
    for rule in array(&spec["rules"]) {
        rules.extend(array(&rule["http"]["paths"]).iter().map(|entry| Rule {
            host: text(&rule["host"]),
            path: Some(text(&entry["path"])),
            path_type: text(&entry["pathType"]),
            backends: backends(&entry["backend"]),
        }));
    }
    if let Some(default) = spec.get("defaultBackend") {
        let hosts = array(&spec["rules"]).iter().map(|rule| text(&rule["host"]));
        rules.extend(hosts.chain([""]).map(|host| Rule {
            host,
            path: None,
            path_type: "",
            backends: backends(default),
        }));
    }
    rules
}

fn gateway_rules<'a>(route: &'a Value, namespace: &str) -> Vec<Rule<'a>> {
    let is_used = |backend: &&Value| backend["weight"] != 0 && matches!(text(&backend["kind"]), "" | "Service");
    let to_backend = |backend: &Value| Backend {
        service: ObjectName::new(
            "service",
            backend["namespace"].as_str().unwrap_or(namespace),
            text(&backend["name"]),
        ),
        port: backend["port"].clone(),
    };
    let hosts = match array(&route["spec"]["hostnames"]) {
        [] => vec![""],
        hosts => Vec::from_iter(hosts.iter().map(text)),
    };
    let mut rules = Vec::new();
    for rule in array(&route["spec"]["rules"]) {
        let backends = Vec::from_iter(array(&rule["backendRefs"]).iter().filter(is_used).map(to_backend));
        // The API server gives a rule without matches the prefix `/`.
        for condition in array(&rule["matches"]) {
            let needs_more = condition.get("headers").is_some() || condition.get("queryParams").is_some();
            let is_for_get = matches!(text(&condition["method"]), "" | "GET");
            rules.extend(hosts.iter().filter(|_| is_for_get && !needs_more).map(|host| Rule {
                host,
                path: Some(text(&condition["path"]["value"])),
                path_type: text(&condition["path"]["type"]),
                backends: backends.clone(),
            }));
        }
    }
    rules
}

fn rules<'a>(name: &ObjectName, object: &'a Value) -> Vec<Rule<'a>> {
    match &*name.kind {
        "ingress" => ingress_rules(object, &name.namespace),
        _ => gateway_rules(object, &name.namespace),
    }
}

/// Returns whether the load balancer of a Service or Ingress has this name or address.
pub(super) fn has_load_balancer(object: &Value, host: &str) -> bool {
    let mut addresses = array(&object["status"]["loadBalancer"]["ingress"]).iter();
    addresses.any(|address| address["ip"] == host || address["hostname"] == host)
}

impl Rule<'_> {
    fn match_host(&self, name: &ObjectName, object: &Value, host: &str, port: u16) -> Option<HostMatch> {
        let is_web_port = matches!(port, 80 | 443);
        if self.host.is_empty() {
            return (is_web_port && has_load_balancer(object, host)).then_some(HostMatch::Address);
        }
        let Some(suffix) = self.host.strip_prefix('*') else {
            // The other ports of localhost belong to the user's own machine.
            return (self.host == host && (is_web_port || host != "localhost")).then_some(HostMatch::Exact);
        };
        // The wildcard of an Ingress stands for one label, and that of a route for several.
        let labels = host.strip_suffix(suffix)?;
        (!labels.is_empty() && (name.kind != "ingress" || !labels.contains('.'))).then_some(HostMatch::Wildcard)
    }

    fn match_path(&self, path: &str) -> Option<PathMatch> {
        let Some(own) = self.path else {
            return Some(PathMatch::Default);
        };
        match self.path_type {
            "Exact" => (own == path).then_some(PathMatch::Exact),
            "Prefix" | "PathPrefix" if !own.contains(['(', '*']) => {
                let rest = path.strip_prefix(own.trim_end_matches('/'))?;
                (rest.is_empty() || rest.starts_with('/')).then_some(PathMatch::Prefix(own.len()))
            }
            // Controllers take a regular expression or a glob here. Its literal start has to match.
            _ => {
                let own = own.trim_start_matches('^');
                let end = own.find(['(', '[', '*', '.', '$', '?', '\\', '{']).unwrap_or(own.len());
                let start = own[..end].trim_end_matches('/');
                path.starts_with(start).then_some(PathMatch::Prefix(end))
            }
        }
    }
}

impl Route {
    /// Returns a route with all of its backends.
    pub(super) fn from_object(name: &ObjectName, object: &Value) -> Self {
        let mut backends = Vec::new();
        for backend in rules(name, object).into_iter().flat_map(|rule| rule.backends) {
            if !backends.contains(&backend) {
                backends.push(backend);
            }
        }
        Self {
            name: name.clone(),
            backends,
            other_paths: None,
            prefix: None,
        }
    }

    /// Returns the route for a URL among objects, each with its kind. `path` may have a query.
    pub(super) fn for_url(objects: &[(&str, Value)], host: &str, port: u16, path: &str) -> Option<Self> {
        let path = path.split('?').next().unwrap_or_default();
        let mut candidates = Vec::new();
        for (kind, object) in objects {
            let name = name_of(kind, object);
            // A canary gets only a share of the requests, or those with a header.
            let is_main = object["metadata"]["annotations"]["nginx.ingress.kubernetes.io/canary"] != "true";
            for rule in rules(&name, object) {
                if let Some(host_match) = rule.match_host(&name, object, host, port) {
                    candidates.push(((host_match, rule.match_path(path), is_main), name.clone(), rule));
                }
            }
        }
        // Of equal rules the first one applies.
        let ((_, path_match, _), name, rule) = candidates.iter().rev().max_by_key(|(order, ..)| *order)?;
        let paths = candidates.iter().filter_map(|(.., rule)| rule.path.map(str::to_owned));
        Some(Self {
            name: name.clone(),
            backends: path_match.map(|_| rule.backends.clone()).unwrap_or_default(),
            prefix: rule
                .path
                .map(|own| own.trim_end_matches('/'))
                .filter(|own| !own.is_empty() && *own == path.trim_end_matches('/'))
                .map(str::to_owned),
            other_paths: path_match.is_none().then(|| paths.collect()),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn ingress(host: &str, paths: &[[&str; 3]]) -> (&'static str, Value) {
        let entry = |[path_type, path, service]: &[&str; 3]| {
            let backend = json!({"service": {"name": service, "port": {"number": 80}}});
            json!({"pathType": path_type, "path": path, "backend": backend})
        };
        let rule = json!({"host": host, "http": {"paths": Vec::from_iter(paths.iter().map(entry))}});
        let metadata = json!({"name": "site", "namespace": "shop"});
        ("ingress", json!({"metadata": metadata, "spec": {"rules": [rule]}}))
    }

    #[test]
    fn the_most_specific_host_and_then_the_longest_path_applies() {
        let rule = json!({"matches": [{"path": {"type": "PathPrefix", "value": "/"}}],
            "backendRefs": [{"name": "old", "weight": 0}, {"name": "new"}]});
        let objects = [
            ingress("*.a.test", &[["Prefix", "/", "any"], ["Prefix", "/api/v2", "any"]]),
            ingress("www.a.test", &[["Prefix", "/", "web"], ["Prefix", "/api/", "api"]]),
            ingress(
                "b.test",
                &[["Exact", "/x", "x"], ["ImplementationSpecific", "/y(/|$)(.*)", "y"]],
            ),
            (
                "httproute",
                json!({"spec": {"hostnames": ["*.c.test"], "rules": [rule]}}),
            ),
        ];
        for (host, path, expected) in [
            ("www.a.test", "/api/v2?q=1", Some(&["api"][..])),
            ("www.a.test", "/api", Some(&["api"])),
            ("www.a.test", "/apis", Some(&["web"])),
            ("m.a.test", "/", Some(&["any"])),
            ("x.m.a.test", "/", None),
            ("b.test", "/y/1", Some(&["y"])),
            ("b.test", "/x/1", Some(&[])),
            ("x.m.c.test", "/", Some(&["new"])),
        ] {
            let route = Route::for_url(&objects, host, 80, path);
            let backends = route.as_ref().map(|route| route.backends.iter());
            let names = backends.map(|backends| Vec::from_iter(backends.map(|backend| &*backend.service.name)));
            assert_eq!(names.as_deref(), expected, "{host}{path}");
        }
    }
}
