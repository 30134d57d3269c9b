//! Finds the hosts that a pod's environment, arguments and ConfigMaps name. It does no I/O.
//!
//! These texts may hold secrets. Only a host, its port and the name of the setting leave this module.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{
    ObjectName,
    discovery::{array, text},
    findings::{ADDRESS_VARIABLES, is_telemetry_setting, text::contains_any, values_at, variable_host},
};

/// Longer lines are data, such as a bundle or a dashboard.
const MAX_LINE_BYTES: usize = 2000;

/// A host that a workload is configured to call.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Call {
    pub(super) host: String,
    pub(super) port: Option<u16>,
    /// The place of the setting, such as `variable API_URL`.
    pub(super) source: String,
    /// Whether the host has to resolve. A file may define such a name itself, as nginx's `upstream` does.
    pub(super) must_resolve: bool,
}

/// A word that may be an address.
struct Mention<'a> {
    scheme: Option<&'a str>,
    host: &'a str,
    port: Option<u16>,
    /// Whether its form or its key shows that it is one.
    is_evident: bool,
}

fn is_host(word: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-".contains(c);
    word.starts_with(|c: char| c.is_ascii_alphanumeric()) && word.chars().all(is_allowed) && word != "localhost"
}

/// Returns the possible addresses in the value of `key`. In a file, the words before an address are its key.
fn mentions<'a>(key: &str, line: &'a str) -> Vec<Mention<'a>> {
    let mut found = Vec::new();
    if line.len() > MAX_LINE_BYTES || line.trim_start().starts_with('#') || is_telemetry_setting(key) {
        return found;
    }
    let mut has_address_key = contains_any(key.rsplit('_').next().unwrap_or_default(), ADDRESS_VARIABLES);
    for word in line.split_whitespace() {
        // A password may contain any separator, so all that precedes it goes.
        let (credentials, word) = word.rsplit_once('@').unwrap_or(("", word));
        let mut follows_login = credentials.contains(':');
        for token in word.split(|c: char| "\"'`,;=()[]{}<>|".contains(c)) {
            let (scheme, rest) = token
                .split_once("://")
                .map_or((None, token), |(scheme, rest)| (Some(scheme), rest));
            let authority = rest.split(['/', '?']).next().unwrap_or_default();
            let (host, port) = authority.split_once(':').unwrap_or((authority, ""));
            let port = port.parse().ok();
            let is_evident = scheme.is_some() || std::mem::take(&mut follows_login) || has_address_key;
            if is_host(host) && (is_evident || port.is_some() || host.contains('.')) {
                found.push(Mention {
                    scheme,
                    host,
                    port,
                    is_evident,
                });
            } else if is_telemetry_setting(token) {
                return found;
            }
            has_address_key |= scheme.is_none() && contains_any(token, ADDRESS_VARIABLES);
        }
    }
    found
}

/// Returns the hosts of the URLs in a log line, and those that have a port.
pub(super) fn in_message(line: &str) -> Vec<(String, Option<u16>)> {
    let all = mentions("", line).into_iter();
    let addresses = all.filter(|mention| mention.scheme.is_some() || mention.port.is_some());
    addresses
        .map(|mention| (mention.host.to_owned(), mention.port))
        .collect()
}

/// Returns the ConfigMaps that a pod's spec uses.
pub(super) fn config_maps(spec: &Value, namespace: &str) -> BTreeSet<ObjectName> {
    let fields = [
        "containers.env.valueFrom.configMapKeyRef.name",
        "containers.envFrom.configMapRef.name",
    ];
    let names = fields.into_iter().flat_map(|field| values_at(spec, field));
    let to_object = |name: &Value| ObjectName::new("configmap", namespace, text(name));
    names.chain(mounted_config_maps(spec)).map(to_object).collect()
}

fn mounted_config_maps(spec: &Value) -> impl Iterator<Item = &Value> {
    let fields = ["volumes.configMap.name", "volumes.projected.sources.configMap.name"];
    let names = fields.into_iter().flat_map(move |field| values_at(spec, field));
    // Every pod mounts the cluster's CA.
    names.filter(|name| *name != "kube-root-ca.crt")
}

/// Returns the hosts that a pod's spec names. `maps` has the `data` of its ConfigMaps.
pub(super) fn configured(spec: &Value, namespace: &str, maps: &BTreeMap<ObjectName, Value>) -> BTreeSet<Call> {
    let entries = |name: &Value| {
        let name = ObjectName::new("configmap", namespace, text(name));
        let data = maps.get(&name).and_then(Value::as_object).into_iter().flatten();
        data.map(move |(key, value)| (key.as_str(), text(value), format!("key {key} of {name}")))
    };
    let mut variables = Vec::<(&str, &str, String)>::new();
    for name in values_at(spec, "containers.envFrom.configMapRef.name") {
        variables.extend(entries(name));
    }
    for variable in values_at(spec, "containers.env") {
        let name = text(&variable["name"]);
        let reference = &variable["valueFrom"]["configMapKeyRef"];
        variables.retain(|(key, _, source)| *key != name || source.starts_with("variable"));
        variables.push(
            match entries(&reference["name"]).find(|(key, ..)| reference["key"] == *key) {
                Some((_, value, source)) => (name, value, source),
                None => (name, text(&variable["value"]), format!("variable {name}")),
            },
        );
    }
    let mut calls = BTreeSet::new();
    for (name, value, source) in &variables {
        let prefix = name.split('_').next().unwrap_or_default();
        let is_port = |other: &str| other.starts_with(prefix) && other.ends_with("PORT");
        let has_separate_port = variables.iter().any(|(other, ..)| is_port(other));
        // A host that does not exist may be shown, so it must not be any word of a value.
        let own_host = variable_host(name, value);
        calls.extend(mentions(name, value).into_iter().map(|mention| {
            let default_port = (mention.scheme == Some("http") && !has_separate_port).then_some(80);
            Call {
                host: mention.host.to_owned(),
                port: mention.port.or(default_port).filter(|_| mention.is_evident),
                source: source.clone(),
                must_resolve: own_host.as_deref() == Some(mention.host),
            }
        }));
    }
    let mut files = Vec::new();
    for container in values_at(spec, "containers") {
        let words = array(&container["command"]).iter().chain(array(&container["args"]));
        let source = format!("the command of container {}", text(&container["name"]));
        files.push((Vec::from_iter(words.map(text)).join(" "), source));
    }
    let mounted = mounted_config_maps(spec).flat_map(entries);
    files.extend(mounted.map(|(_, content, source)| (content.to_owned(), source)));
    for (content, source) in &files {
        calls.extend(content.lines().flat_map(|line| mentions("", line)).map(|mention| Call {
            host: mention.host.to_owned(),
            // `redis:7` may be an image.
            port: mention.port.filter(|_| mention.is_evident),
            source: source.clone(),
            must_resolve: false,
        }));
    }
    calls
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hosts_are_found_in_variables_arguments_and_files_without_credentials() {
        let variable = |name: &str, value: &str| json!({"name": name, "value": value});
        let spec = json!({
            "containers": [{
                "args": ["--queue", "nats://bus:4222"],
                "envFrom": [{"configMapRef": {"name": "env"}}],
                "env": [
                    variable("DATABASE", "postgres://shop:12;x@db:5432/shop"),
                    variable("API_URL", "http://api/v1"),
                    variable("OTEL_ENDPOINT", "http://collector:4317"),
                    variable("POSTGRES_USER", "postgres"),
                ],
            }],
            "volumes": [{"configMap": {"name": "files"}}],
        });
        let map = |name: &str, data: Value| (ObjectName::new("configmap", "shop", name), data);
        let maps = BTreeMap::from([
            map("env", json!({"CACHE_HOST": "cache", "API_URL": "http://overridden"})),
            map(
                "files",
                json!({"a.conf": "# http://old\nproxy_pass http://cart;\nimage: redis:7\nmode: fast"}),
            ),
        ]);
        let calls = configured(&spec, "shop", &maps);
        let found = Vec::from_iter(calls.iter().map(|call| (&*call.host, call.port, call.must_resolve)));
        let expected = [
            ("api", Some(80), true),
            ("bus", Some(4222), false),
            ("cache", None, true),
            ("cart", None, false),
            ("db", Some(5432), false),
            ("redis", None, false),
        ];
        assert_eq!(found, expected);
    }
}
