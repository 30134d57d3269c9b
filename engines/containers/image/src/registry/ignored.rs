//! Notices for the settings of `daemon.json` that would change Docker's pull, but are not applied.

use crate::reference::RemoteReference;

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference::Reference;

    fn remote(name: &str) -> RemoteReference {
        let Ok(Reference::Remote(remote)) = Reference::parse(name) else {
            panic!("invalid name {name}")
        };
        remote
    }

    #[test]
    fn only_the_settings_that_concern_the_image_are_named() {
        let text = r#"{"insecure-registries": ["own.example:5000"]}"#;
        assert!(in_daemon_config(text, &remote("alpine")).is_empty());
        assert_eq!(
            in_daemon_config(text, &remote("own.example:5000/a")),
            ["insecure-registries"]
        );
    }
}
