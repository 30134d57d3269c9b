//! Translates Kubernetes Gateway API manifests into the proxy's own configuration.
//!
//! The translation moves nodes from tree to tree, so later errors still point into the manifests. The keys `services`,
//! `secrets` and `ports` supply what a cluster would: addresses, certificates and where to listen.

mod listeners;
mod routes;
mod services;

use std::collections::BTreeMap;

use qd_tree::{ConfigError, Key, Node, NodeValue, Span, Spanned};
use serde::Deserialize;

const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
const DEFAULT_NAMESPACE: &str = "default";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    api_version: String,
    kind: Spanned<String>,
    #[serde(default)]
    metadata: Metadata,
    #[serde(default = "Node::table")]
    spec: Node,
    /// The members of a `List`, which `kubectl get -o yaml` prints.
    #[serde(default)]
    items: Vec<Manifest>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    name: String,
    namespace: Option<String>,
    labels: BTreeMap<String, Node>,
    creation_timestamp: Option<String>,
}

impl Manifest {
    fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE)
    }

    /// Returns the name, preceded by the namespace unless that is the default one.
    fn full_name(&self) -> String {
        match self.namespace() {
            DEFAULT_NAMESPACE => self.metadata.name.clone(),
            namespace => format!("{namespace}/{}", self.metadata.name),
        }
    }

    fn finding(&self, message: &str) -> ConfigError {
        ConfigError::new(format!("{} `{}` {message}", self.kind, self.full_name())).at(self.kind.span)
    }
}

/// Adds the manifests to `root`, resolves the backends of all routes, and returns warnings.
pub(crate) fn translate(root: &mut Node, documents: Vec<Node>) -> Result<Vec<ConfigError>, Vec<ConfigError>> {
    let (mut errors, mut warnings) = (Vec::new(), Vec::new());
    let (mut gateways, mut routes, mut namespaces) = (Vec::new(), Vec::new(), Vec::new());
    let mut manifests = Vec::new();
    for document in &documents {
        let manifest: Manifest = qd_tree::decode(document).map_err(|error| vec![error])?;
        if manifest.kind.ends_with("List") {
            manifests.extend(manifest.items);
        } else {
            manifests.push(manifest);
        }
    }
    for manifest in manifests {
        let is_standard = manifest.api_version.starts_with(GATEWAY_GROUP);
        match manifest.kind.as_str() {
            "Gateway" if is_standard => gateways.push(manifest),
            "HTTPRoute" | "GRPCRoute" | "TCPRoute" | "TLSRoute" if is_standard => routes.push(manifest),
            "Namespace" => namespaces.push(manifest),
            // `services` and `secrets` decide what a route can reach.
            "GatewayClass" | "ReferenceGrant" => {}
            // Ignoring one of these would serve traffic without its routing or protection.
            kind if manifest.api_version.contains("gateway")
                || ["Policy", "Route", "Gateway", "Ingress"]
                    .iter()
                    .any(|end| kind.ends_with(end)) =>
            {
                errors.push(manifest.finding(&format!("of {} is unsupported", manifest.api_version)));
            }
            _ => warnings.push(manifest.finding("is ignored")),
        }
    }
    let mut services = services::Services::take_from(root).map_err(|error| vec![error])?;
    for route in items_mut(root, "routes") {
        let namespace = route
            .get("metadata")
            .and_then(|metadata| metadata.get("namespace")?.as_str());
        let namespace = namespace.unwrap_or(DEFAULT_NAMESPACE).to_owned();
        match get_mut(route, "spec") {
            Some(spec) => errors.extend(services.resolve(spec, &namespace, false)),
            None => errors.extend(services.resolve(route, &namespace, false)),
        }
    }
    let listeners = listeners::translate(root, &gateways).map_err(|error| vec![error])?;
    // Among equal matches the oldest route wins, then the first by name.
    routes.sort_by_cached_key(|route| {
        let created = route.metadata.creation_timestamp.clone();
        (
            created.is_none(),
            created,
            route.namespace().to_owned(),
            route.metadata.name.clone(),
        )
    });
    for mut route in routes {
        let namespace = route.namespace().to_owned();
        errors.extend(services.resolve(&mut route.spec, &namespace, true));
        errors.extend(routes::translate(root, &route, &listeners, &namespaces, &mut warnings).err());
    }
    services.add_clusters(root);
    if errors.is_empty() { Ok(warnings) } else { Err(errors) }
}

fn text(value: impl Into<String>, span: Option<Span>) -> Node {
    Node {
        value: NodeValue::String(value.into()),
        span,
    }
}

fn array(items: impl IntoIterator<Item = Node>) -> Node {
    Node::new(NodeValue::Array(items.into_iter().collect()))
}

fn table<const N: usize>(entries: [(&str, Node); N]) -> Node {
    let mut table = Node::table();
    for (key, value) in entries {
        set(&mut table, key, value);
    }
    table
}

fn set(table: &mut Node, key: &str, value: Node) {
    table.take(key);
    if let NodeValue::Table(entries) = &mut table.value {
        entries.push((
            Key {
                name: key.to_owned(),
                span: value.span,
            },
            value,
        ));
    }
}

fn get_mut<'a>(table: &'a mut Node, key: &str) -> Option<&'a mut Node> {
    match &mut table.value {
        NodeValue::Table(entries) => entries
            .iter_mut()
            .find(|(own, _)| own.name == key)
            .map(|(_, value)| value),
        _ => None,
    }
}

/// Returns the list under a key. It is empty if the key is missing or has another type.
fn items<'a>(table: &'a Node, key: &str) -> &'a [Node] {
    match table.get(key).map(|node| &node.value) {
        Some(NodeValue::Array(items)) => items,
        _ => &[],
    }
}

fn items_mut<'a>(table: &'a mut Node, key: &str) -> &'a mut [Node] {
    match get_mut(table, key).map(|node| &mut node.value) {
        Some(NodeValue::Array(items)) => items,
        _ => &mut [],
    }
}

/// Appends to the list under a key. A value of another type stays, so that decoding reports it.
fn push(table: &mut Node, key: &str, item: Node) {
    match get_mut(table, key).map(|node| &mut node.value) {
        Some(NodeValue::Array(items)) => items.push(item),
        None | Some(NodeValue::Null) => set(table, key, array([item])),
        Some(_) => {}
    }
}

/// Returns the `name` of each table in the list under a key.
fn names<'a>(table: &'a Node, key: &str) -> impl Iterator<Item = &'a str> {
    items(table, key).iter().filter_map(|item| item.get("name")?.as_str())
}

/// Removes a key whose value is a table, and returns its entries.
fn take_map(root: &mut Node, key: &str) -> Result<BTreeMap<String, Node>, ConfigError> {
    let Some((_, map)) = root.take(key) else {
        return Ok(BTreeMap::new());
    };
    match map.value {
        NodeValue::Table(entries) => Ok(entries.into_iter().map(|(key, value)| (key.name, value)).collect()),
        _ => Err(ConfigError::new(format!("invalid `{key}`: expected a table, found {}", map.kind())).at(map.span)),
    }
}
