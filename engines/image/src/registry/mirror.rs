//! The servers that an image may be pulled from, as Docker's `daemon.json` and Podman's `registries.conf` define them.

use std::{
    fs,
    path::{Path, PathBuf},
    str::FromStr,
};

use reqwest::Url;
use toml::de::{DeTable, DeValue};

use super::{
    ignored,
    login::{config_home, variable},
};
use crate::{
    Error, Result,
    reference::{DOCKER_HUB, Reference, RemoteReference, canonical_host},
    store::children,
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

/// A `[[registry]]` table.
struct Rule {
    file: PathBuf,
    prefix: String,
    registry: Location,
    is_blocked: bool,
    mirrors: Vec<Location>,
}

/// A replacement for the prefix of a [`Rule`]. An empty one leaves the name as it is.
struct Location {
    name: String,
    is_insecure: bool,
    /// `digest-only`, `tag-only`, or anything else for both.
    pull_from: String,
}

impl Route {
    /// Reads the configuration, whose mirrors `chosen` replaces. An invalid file is skipped with a notice.
    pub(crate) fn find(remote: &RemoteReference, chosen: &[Mirror], notices: &mut Vec<String>) -> Self {
        let mut read = |path: &Path, parse: &mut dyn FnMut(&str) -> Result<()>| {
            let text = fs::read_to_string(path).unwrap_or_default();
            if !text.trim().is_empty()
                && let Err(error) = parse(&text)
            {
                notices.push(format!("ignoring {}: {error}", path.display()));
            }
        };
        let (mut rules, mut mirrors) = (Vec::new(), chosen.to_vec());
        for path in registries_files() {
            read(&path, &mut |text| parse_rules(text, &path).map(|new| rules.extend(new)));
        }
        for dir in [config_home(), "/etc".into()] {
            if remote.host == DOCKER_HUB && mirrors.is_empty() {
                let path = dir.join("docker/daemon.json");
                read(&path, &mut |text| parse_daemon_config(text).map(|new| mirrors = new));
            }
        }
        notices.extend(ignored_settings(remote));
        let mut route = Self::from_rules(remote, &rules, notices);
        if !chosen.is_empty() {
            route.mirrors.clear();
        }
        for endpoint in mirrors.iter().map(|mirror| mirror.endpoint(remote)) {
            let is_same = |other: &Endpoint| {
                other.remote.host == endpoint.remote.host && other.remote.repository == remote.repository
            };
            if !endpoint.path.is_empty() || !route.mirrors.iter().any(is_same) {
                route.mirrors.push(endpoint);
            }
        }
        route
    }

    /// Applies the rule with the longest matching prefix, and of those the last.
    fn from_rules(remote: &RemoteReference, rules: &[Rule], notices: &mut Vec<String>) -> Self {
        let name = Reference::Remote(remote.clone()).to_string();
        let matching = rules.iter().filter_map(|rule| Some((rule, rule.strip_prefix(&name)?)));
        let Some((rule, rest)) = matching.max_by_key(|(rule, _)| rule.prefix.len()) else {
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
        let file = rule.file.display();
        let endpoint = |location: &Location, is_mirror| {
            let renamed = match location.name.as_str() {
                "" => name.clone(),
                prefix => format!("{prefix}{rest}"),
            };
            // A first component that is not a host would turn the name into one on Docker Hub.
            let has_host = |remote: &RemoteReference| {
                renamed
                    .split_once('/')
                    .is_some_and(|(host, _)| canonical_host(host) == remote.host)
            };
            match Reference::parse(&renamed) {
                Ok(Reference::Remote(remote)) if has_host(&remote) => Ok(Endpoint {
                    remote,
                    path: String::new(),
                    transport: if location.is_insecure {
                        Transport::Either
                    } else {
                        Transport::Https
                    },
                    is_mirror,
                }),
                _ => Err(Error::Invalid(format!(
                    "invalid location for `{}` in {file}: expected HOST[:PORT][/NAMESPACE]",
                    rule.prefix
                ))),
            }
        };
        let excluded = if remote.digest.is_some() {
            "tag-only"
        } else {
            "digest-only"
        };
        let mut mirrors = Vec::new();
        for location in rule.mirrors.iter().filter(|mirror| mirror.pull_from != excluded) {
            match endpoint(location, true) {
                Ok(mirror) => mirrors.push(mirror),
                Err(error) => notices.push(format!("ignoring a mirror: {error}")),
            }
        }
        let registry = if rule.is_blocked {
            Err(Error::Invalid(format!("{} is blocked in {file}", rule.prefix)))
        } else {
            endpoint(&rule.registry, false)
        };
        Self { mirrors, registry }
    }
}

impl Rule {
    /// Returns the rest of a canonical name that this rule applies to.
    fn strip_prefix<'a>(&self, name: &'a str) -> Option<&'a str> {
        if let Some(domain) = self.prefix.strip_prefix('*') {
            let (host, rest) = name.split_at(name.find([':', '/'])?);
            return host.ends_with(domain).then_some(rest);
        }
        // After a host alone, a colon starts a port, and so another registry's name.
        let separators: &[char] = if self.prefix.contains('/') {
            &['/', ':', '@']
        } else {
            &['/']
        };
        let rest = name.strip_prefix(&self.prefix)?;
        (rest.is_empty() || rest.starts_with(separators)).then_some(rest)
    }
}

/// Returns a notice for each setting that Podman or Docker would apply to this image, and qd does not.
fn ignored_settings(remote: &RemoteReference) -> Vec<String> {
    let mut notices = Vec::new();
    let mut check = |path: PathBuf, find: fn(&str, &RemoteReference) -> Vec<String>| {
        for name in find(&fs::read_to_string(&path).unwrap_or_default(), remote) {
            notices.push(format!(
                "`{name}` in {} is unsupported and has no effect",
                path.display()
            ));
        }
    };
    for path in registries_files() {
        check(path, ignored::in_registries_conf);
    }
    for dir in [config_home(), "/etc".into()] {
        check(dir.join("docker/daemon.json"), ignored::in_daemon_config);
    }
    notices
}

/// Returns `registries.conf` and its drop-in files, in the order in which they override each other.
fn registries_files() -> Vec<PathBuf> {
    let [system, user] = [PathBuf::from("/etc"), config_home()].map(|dir| dir.join("containers/registries.conf"));
    let bases = if user.exists() { vec![user] } else { vec![system, user] };
    let mut files = vec![variable("CONTAINERS_REGISTRIES_CONF").unwrap_or_else(|| bases[0].clone())];
    for base in bases {
        let mut drop_ins = children(&base.with_added_extension("d")).unwrap_or_default();
        drop_ins.retain(|path| path.extension() == Some("conf".as_ref()));
        drop_ins.sort();
        files.extend(drop_ins);
    }
    files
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

fn parse_rules(text: &str, file: &Path) -> Result<Vec<Rule>> {
    fn tables<'a>(parent: &'a DeValue<'a>, key: &str) -> Vec<&'a DeValue<'a>> {
        let array = parent.get(key).and_then(|value| value.get_ref().as_array());
        array.map_or_else(Vec::new, |array| array.iter().map(|item| item.get_ref()).collect())
    }
    let root = DeTable::parse(text).map_err(|error| {
        let line = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = line.filter(|byte| *byte == b'\n').count() + 1;
        Error::Invalid(format!("invalid TOML in line {line}: {}", error.message().trim()))
    })?;
    let root = DeValue::Table(root.into_inner());
    let is_set =
        |table: &DeValue<'_>, key: &str| table.get(key).and_then(|value| value.get_ref().as_bool()) == Some(true);
    let string = |table: &DeValue<'_>, key: &str| {
        let text = table.get(key).and_then(|value| value.get_ref().as_str());
        text.unwrap_or_default().trim_end_matches('/').to_owned()
    };
    let mut rules = Vec::new();
    for table in tables(&root, "registry") {
        let location = |entry: &DeValue<'_>| Location {
            name: string(entry, "location"),
            is_insecure: is_set(entry, "insecure"),
            pull_from: if is_set(table, "mirror-by-digest-only") {
                "digest-only".into()
            } else {
                string(entry, "pull-from-mirror")
            },
        };
        let prefix = Some(string(table, "prefix")).filter(|prefix| !prefix.is_empty());
        rules.push(Rule {
            file: file.to_owned(),
            prefix: prefix.unwrap_or_else(|| string(table, "location")),
            registry: location(table),
            is_blocked: is_set(table, "blocked"),
            mirrors: tables(table, "mirror").into_iter().map(location).collect(),
        });
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: &str = r#"
        [[registry]]
        location = "docker.io"
        mirror = [{location = "cache.example/hub"}, {location = "nohost"},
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

    fn names(image: &str) -> String {
        let Reference::Remote(remote) = Reference::parse(image).unwrap() else {
            panic!("{image} is local");
        };
        let rules = parse_rules(RULES, Path::new("f")).unwrap();
        let route = Route::from_rules(&remote, &rules, &mut Vec::new());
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
            assert_eq!(names(image), expected);
        }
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
