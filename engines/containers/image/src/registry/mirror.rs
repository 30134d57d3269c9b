//! The servers that an image may be pulled from, as Docker's `daemon.json` and Podman's `registries.conf` define them.

use std::{fs, str::FromStr};

use reqwest::Url;

use super::{
    config::{RegistriesConfig, qualified_remote},
    ignored,
    login::config_home,
};
use crate::{
    Error, Result,
    reference::{DOCKER_HUB, RemoteReference, canonical_host},
};

/// A server with copies of a registry's images under the same names. Parses from `[http[s]://]HOST[:PORT][/PATH]`.
#[derive(Debug, Clone)]
pub struct Mirror(Url);

impl FromStr for Mirror {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        if text.contains('@') {
            return Err(Error::Invalid(
                "invalid mirror: its URL must not contain a login; use `docker login`".into(),
            ));
        }
        let scheme = if text.contains("://") { "" } else { "https://" };
        let is_valid =
            |url: &Url| matches!(url.scheme(), "http" | "https") && url.query().is_none() && url.fragment().is_none();
        let url = Url::parse(&format!("{scheme}{text}")).ok().filter(is_valid);
        url.map(Self).ok_or_else(|| {
            Error::Invalid(format!(
                "invalid mirror `{text}`: expected https://HOST[:PORT] or http://HOST[:PORT]"
            ))
        })
    }
}

impl Mirror {
    fn endpoint(&self, remote: &RemoteReference) -> Endpoint {
        Endpoint {
            remote: RemoteReference {
                host: canonical_host(self.0.authority()),
                ..remote.clone()
            },
            path: self.0.path().trim_end_matches('/').to_owned(),
            transport: if self.0.scheme() == "http" {
                Transport::Http
            } else {
                Transport::Https
            },
            is_mirror: true,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Transport {
    Https,
    Http,
    /// HTTP if the server does not use TLS.
    Either,
}

/// One place to pull an image from.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    /// The image's name on this server, which also selects the login.
    pub(crate) remote: RemoteReference,
    /// The part of the URL between the host and `/v2/`.
    pub(crate) path: String,
    pub(crate) transport: Transport,
    /// Whether another endpoint is the image's home, so that this one is given up quickly.
    pub(crate) is_mirror: bool,
}

/// The endpoints for an image.
pub(crate) struct Route {
    pub(crate) mirrors: Vec<Endpoint>,
    /// The last resort. It is an error if the configuration blocks the registry.
    pub(crate) registry: Result<Endpoint>,
}

impl Route {
    /// Reads the configuration, whose mirrors `chosen` replaces. An invalid `daemon.json` is skipped with a notice.
    pub(crate) fn find(remote: &RemoteReference, chosen: &[Mirror], notices: &mut Vec<String>) -> Result<Self> {
        let config = RegistriesConfig::load()?;
        let mut ignored = Vec::from_iter(
            config
                .helpers_file
                .clone()
                .map(|path| ("credential-helpers".to_owned(), path)),
        );
        let mut mirrors = chosen.to_vec();
        for path in [config_home(), "/etc".into()].map(|dir| dir.join("docker/daemon.json")) {
            let text = fs::read_to_string(&path).unwrap_or_default();
            if remote.host == DOCKER_HUB && mirrors.is_empty() && !text.trim().is_empty() {
                match parse_daemon_config(&text) {
                    Ok(found) => mirrors = found,
                    Err(error) => notices.push(format!("ignoring {}: {error}", path.display())),
                }
            }
            let names = ignored::in_daemon_config(&text, remote);
            ignored.extend(names.into_iter().map(|name| (name, path.clone())));
        }
        for (name, path) in ignored {
            notices.push(format!(
                "`{name}` in {} is unsupported and has no effect",
                path.display()
            ));
        }
        let mut route = Self::from_rules(remote, &config, notices);
        if !chosen.is_empty() {
            route.mirrors.clear();
        }
        route.add_mirrors(remote, &mirrors, &config, notices);
        Ok(route)
    }

    /// Adds mirrors that `registries.conf` does not name. They must not lead around one of its blocks.
    fn add_mirrors(
        &mut self,
        remote: &RemoteReference,
        mirrors: &[Mirror],
        config: &RegistriesConfig,
        notices: &mut Vec<String>,
    ) {
        if config.check_allowed(remote).is_err() {
            return;
        }
        for endpoint in mirrors.iter().map(|mirror| mirror.endpoint(remote)) {
            let is_same = |other: &Endpoint| {
                other.remote.host == endpoint.remote.host && other.remote.repository == remote.repository
            };
            if let Err(error) = config.check_allowed(&endpoint.remote) {
                notices.push(format!("ignoring a mirror: {error}"));
            } else if !endpoint.path.is_empty() || !self.mirrors.iter().any(is_same) {
                self.mirrors.push(endpoint);
            }
        }
    }

    /// Applies the image's `[[registry]]` table. As in Podman, a blocked registry keeps the mirrors of that table.
    fn from_rules(remote: &RemoteReference, config: &RegistriesConfig, notices: &mut Vec<String>) -> Self {
        let Some((rule, rest)) = config.rule_for(remote) else {
            let registry = Endpoint {
                remote: remote.clone(),
                path: String::new(),
                transport: Transport::Https,
                is_mirror: false,
            };
            return Self {
                mirrors: Vec::new(),
                registry: Ok(registry),
            };
        };
        let endpoint = |location: &str, is_insecure: bool, is_mirror: bool| -> Result<Endpoint> {
            let remote = match location.trim_end_matches('/') {
                "" => remote.clone(),
                prefix => qualified_remote(&format!("{prefix}{rest}"), &rule.file)?,
            };
            config.check_allowed(&remote)?;
            Ok(Endpoint {
                remote,
                path: String::new(),
                transport: if is_insecure {
                    Transport::Either
                } else {
                    Transport::Https
                },
                is_mirror,
            })
        };
        let is_excluded = |pull_from: &str| match remote.digest {
            Some(_) => pull_from == "tag-only",
            None => pull_from == "digest-only" || rule.mirror_by_digest_only,
        };
        let mut mirrors = Vec::new();
        for mirror in rule
            .mirror
            .iter()
            .filter(|mirror| !is_excluded(&mirror.pull_from_mirror))
        {
            match endpoint(&mirror.location, mirror.insecure, true) {
                Ok(mirror) => mirrors.push(mirror),
                Err(error) => notices.push(format!("ignoring a mirror: {error}")),
            }
        }
        let registry = config
            .check_allowed(remote)
            .and_then(|()| endpoint(&rule.location, rule.insecure, false));
        Self { mirrors, registry }
    }
}

fn parse_daemon_config(text: &str) -> Result<Vec<Mirror>> {
    let config: serde_json::Value = crate::manifest::parse_json("JSON", text.as_bytes())?;
    let invalid = || Error::Invalid("invalid registry-mirrors: expected a list of URLs".into());
    match &config["registry-mirrors"] {
        serde_json::Value::Null => Ok(Vec::new()),
        serde_json::Value::Array(urls) => urls
            .iter()
            .map(|url| url.as_str().ok_or_else(invalid)?.parse())
            .collect(),
        _ => Err(invalid()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference::Reference;

    const RULES: &str = r#"
        [[registry]]
        location = "docker.io"
        mirror = [{location = "cache.example/hub"}, {location = "nohost"}, {location = "b.closed.example"},
                  {location = "old.example", pull-from-mirror = "digest-only"}]
        [[registry]]
        prefix = "docker.io/team"
        location = "own.example:5000/copy"
        [[registry]]
        prefix = "*.closed.example"
        blocked = true
        [[registry.mirror]]
        location = "cache.example"
    "#;

    fn names(image: &str, mirrors: &[Mirror]) -> String {
        let Reference::Remote(remote) = Reference::parse(image).unwrap() else {
            panic!("{image} is local");
        };
        let mut config = RegistriesConfig::default();
        config.merge(RULES, "f".as_ref()).unwrap();
        let mut route = Route::from_rules(&remote, &config, &mut Vec::new());
        route.add_mirrors(&remote, mirrors, &config, &mut Vec::new());
        let endpoints = route.mirrors.into_iter().chain(route.registry);
        Vec::from_iter(endpoints.map(|one| format!("{}/{}", one.remote.host, one.remote.repository))).join(" ")
    }

    #[test]
    fn the_longest_prefix_selects_the_endpoints() {
        let pinned = format!("a/b@sha256:{}", "0".repeat(64));
        for (image, expected) in [
            ("alpine", "cache.example/hub/library/alpine docker.io/library/alpine"),
            (&pinned, "cache.example/hub/a/b old.example/a/b docker.io/a/b"),
            ("team/app:1", "own.example:5000/copy/app"),
            ("teams/app", "cache.example/hub/teams/app docker.io/teams/app"),
            ("docker.io:5000/app", "docker.io:5000/app"),
            ("a.closed.example/app", "cache.example/app"),
            ("closed.example/app", "closed.example/app"),
        ] {
            assert_eq!(names(image, &[]), expected);
        }
    }

    #[test]
    fn other_mirrors_do_not_lead_around_a_block() {
        let mirrors = ["open.example", "b.closed.example"].map(|host| host.parse().unwrap());
        assert_eq!(names("a.closed.example/app", &mirrors), "cache.example/app");
        assert_eq!(names("c.example/app", &mirrors), "open.example/app c.example/app");
    }

    #[test]
    fn invalid_mirrors_are_refused_without_their_password() {
        for text in ["", "ftp://m.example", "m.example?a", "https://user:hunter2@m.example"] {
            let error = text.parse::<Mirror>().unwrap_err().to_string();
            assert!(
                error.starts_with("invalid mirror") && !error.contains("hunter2"),
                "{error}"
            );
        }
        assert!(parse_daemon_config(r#"{"registry-mirrors": "https://m.example"}"#).is_err());
        assert!(parse_daemon_config(r#"{"debug": true}"#).unwrap().is_empty());
    }
}
