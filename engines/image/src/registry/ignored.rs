//! Notices for the settings of `registries.conf` and `daemon.json` that would change a pull, but are not applied.

use toml::de::{DeTable, DeValue};

use crate::reference::{DOCKER_HUB, Reference, RemoteReference, canonical_host};

/// Returns the names of such settings in a `registries.conf`. An invalid file has none; its reader reports it.
pub(super) fn in_registries_conf(text: &str, remote: &RemoteReference) -> Vec<String> {
    let Ok(root) = DeTable::parse(text) else {
        return Vec::new();
    };
    let root = DeValue::Table(root.into_inner());
    let mut names = Vec::new();
    // The first format of the file has these tables instead of `[[registry]]`.
    for table in ["block", "insecure"] {
        let entries = strings(&root, &["registries", table, "registries"]);
        let mut hosts = entries.iter().filter_map(|entry| entry.split('/').next());
        if hosts.any(|host| canonical_host(host) == remote.host) {
            names.push(format!("[registries.{table}]"));
        }
    }
    let helpers = strings(&root, &["credential-helpers"]);
    if helpers.iter().any(|helper| *helper != "containers-auth.json") {
        names.push("credential-helpers".to_owned());
    }
    // Short names always resolve to Docker Hub here.
    if remote.host != DOCKER_HUB {
        return names;
    }
    let short_name = remote.repository.strip_prefix("library/").unwrap_or(&remote.repository);
    if let Some(alias) = find(&root, &["aliases", short_name]).and_then(DeValue::as_str) {
        let is_same = |other: &RemoteReference| other.host == remote.host && other.repository == remote.repository;
        if !matches!(Reference::parse(alias), Ok(Reference::Remote(other)) if is_same(&other)) {
            names.push(format!("aliases.{short_name}"));
        }
    }
    for (name, path) in [
        ("unqualified-search-registries", &["unqualified-search-registries"][..]),
        ("[registries.search]", &["registries", "search", "registries"][..]),
    ] {
        let hosts = strings(&root, path);
        if hosts.iter().any(|host| canonical_host(host) != DOCKER_HUB) {
            names.push(name.to_owned());
        }
    }
    names
}

/// Returns the names of such settings in Docker's `daemon.json`.
pub(super) fn in_daemon_config(text: &str, remote: &RemoteReference) -> Vec<String> {
    let config: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let mut insecure = config["insecure-registries"].as_array().into_iter().flatten();
    let is_insecure =
        insecure.any(|entry| entry.as_str().and_then(|url| url.rsplit("//").next()) == Some(remote.host.as_str()));
    let has_proxy = config["proxies"].as_object().is_some_and(|proxies| !proxies.is_empty());
    let settings = [("insecure-registries", is_insecure), ("proxies", has_proxy)];
    Vec::from_iter(
        settings
            .into_iter()
            .filter(|(_, is_set)| *is_set)
            .map(|(name, _)| name.to_owned()),
    )
}

fn find<'a>(root: &'a DeValue<'a>, path: &[&str]) -> Option<&'a DeValue<'a>> {
    path.iter()
        .try_fold(root, |table, key| Some(table.get(*key)?.get_ref()))
}

fn strings<'a>(root: &'a DeValue<'a>, path: &[&str]) -> Vec<&'a str> {
    let items = find(root, path).and_then(DeValue::as_array);
    items.map_or_else(Vec::new, |items| {
        items.iter().filter_map(|item| item.get_ref().as_str()).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remote(name: &str) -> RemoteReference {
        let Ok(Reference::Remote(remote)) = Reference::parse(name) else {
            panic!("invalid name {name}")
        };
        remote
    }

    #[test]
    fn only_the_settings_that_concern_the_image_are_named() {
        let text = r#"
            aliases = {alpine = "docker.io/library/alpine", fedora = "registry.example/fedora"}
            registries.block.registries = ["closed.example"]
        "#;
        assert!(in_registries_conf(text, &remote("alpine")).is_empty());
        assert_eq!(in_registries_conf(text, &remote("fedora:41")), ["aliases.fedora"]);
        assert_eq!(
            in_registries_conf(text, &remote("closed.example/a")),
            ["[registries.block]"]
        );
        let text = r#"{"insecure-registries": ["own.example:5000"]}"#;
        assert!(in_daemon_config(text, &remote("alpine")).is_empty());
        assert_eq!(
            in_daemon_config(text, &remote("own.example:5000/a")),
            ["insecure-registries"]
        );
    }
}
