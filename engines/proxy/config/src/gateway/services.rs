//! Resolves `backendRefs` to clusters, through the map `services`.

use std::collections::{BTreeMap, BTreeSet};

use qd_tree::{ConfigError, Node, NodeValue};

use super::{array, get_mut, items_mut, names, push, set, table, take_map, text};

/// The key of `services` that stands for every other service.
const ANY_SERVICE: &str = "*";

pub(super) struct Services {
    addresses: BTreeMap<String, Node>,
    clusters: BTreeSet<String>,
    used: BTreeSet<String>,
}

impl Services {
    pub(super) fn take_from(root: &mut Node) -> Result<Services, ConfigError> {
        Ok(Services {
            addresses: take_map(root, "services")?,
            clusters: names(root, "clusters").map(str::to_owned).collect(),
            used: BTreeSet::new(),
        })
    }

    /// Replaces each reference in a route by the name of a cluster. Returns an error for each unknown service of a
    /// manifest. The check of the whole configuration reports those of other routes.
    pub(super) fn resolve(&mut self, route: &mut Node, namespace: &str, is_manifest: bool) -> Vec<ConfigError> {
        let mut errors = Vec::new();
        for rule in items_mut(route, "rules") {
            for backend in items_mut(rule, "backendRefs") {
                errors.extend(self.resolve_backend(backend, namespace).err());
            }
            for filter in items_mut(rule, "filters") {
                if let Some(backend) = get_mut(filter, "requestMirror").and_then(|mirror| get_mut(mirror, "backendRef"))
                {
                    errors.extend(self.resolve_backend(backend, namespace).err());
                }
            }
        }
        errors.retain(|_| is_manifest);
        errors
    }

    fn resolve_backend(&mut self, backend: &mut Node, route_namespace: &str) -> Result<(), ConfigError> {
        if backend.as_str().is_some() {
            *backend = table([("name", backend.clone())]);
        }
        let [_, _, namespace, port] =
            ["group", "kind", "namespace", "port"].map(|key| backend.take(key).map(|(_, value)| value));
        let Some((name, span)) = backend
            .get("name")
            .and_then(|name| Some((name.as_str()?.to_owned(), name.span)))
        else {
            return Ok(());
        };
        let namespace = namespace.as_ref().and_then(Node::as_str).unwrap_or(route_namespace);
        let port = match port.map(|port| port.value) {
            Some(NodeValue::Int(port)) => format!(":{port}"),
            _ => String::new(),
        };
        let candidates = [
            format!("{name}.{namespace}{port}"),
            format!("{name}.{namespace}"),
            format!("{name}{port}"),
            name.clone(),
            ANY_SERVICE.to_owned(),
        ];
        let is_known = |key: &String| self.addresses.contains_key(key) || self.clusters.contains(key);
        let Some(cluster) = candidates.into_iter().find(is_known) else {
            let message = format!(
                "service `{name}` has no address; add `services: {{ {name}: \"127.0.0.1:3000\" }}` to the configuration"
            );
            return Err(ConfigError::new(message).at(span));
        };
        set(backend, "name", text(&cluster, span));
        self.used.insert(cluster);
        Ok(())
    }

    /// Adds a cluster for each service that a route uses.
    pub(super) fn add_clusters(self, root: &mut Node) {
        for (name, addresses) in self.addresses.into_iter().filter(|(name, _)| self.used.contains(name)) {
            let name = text(name, addresses.span);
            let endpoints = if matches!(addresses.value, NodeValue::Array(_)) {
                addresses
            } else {
                array([addresses])
            };
            push(root, "clusters", table([("name", name), ("endpoints", endpoints)]));
        }
    }
}
