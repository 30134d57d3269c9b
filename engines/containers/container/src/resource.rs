//! A daemon's images, volumes, networks and containers, with the users of each.

use std::collections::{BTreeMap, HashMap};

use qd_core::Timestamp;
use qd_redact::Redactor;
use serde_json::{Value, json};

use crate::{
    Endpoint,
    model::{entries, items, normalize_state, parse_time, redact_field, strings, text},
};

/// The label that Docker 23 and later give to an anonymous volume.
pub(crate) const ANONYMOUS_LABEL: &str = "com.docker.volume.anonymous";
/// The networks that a daemon creates itself. Podman's compatible API lists its `podman` as `bridge`.
const BUILT_IN_NETWORKS: [&str; 5] = ["bridge", "host", "none", "podman", "docker_gwbridge"];

/// The values of [`Resource::status`].
pub(crate) const STATUSES: [&str; 8] = [
    "in use", "parent", "built-in", "in pod", "external", "stopped", "dangling", "unused",
];

/// The kind of a [`Resource`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ResourceKind {
    /// A container, for its disk use and its removal.
    Container,
    /// An image.
    Image,
    /// A volume.
    Volume,
    /// A network.
    Network,
}

impl ResourceKind {
    /// Returns the singular noun.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Image => "image",
            Self::Volume => "volume",
            Self::Network => "network",
        }
    }
}

/// Something that a daemon stores. `None` is unknown or not applicable.
#[derive(Debug, Clone, PartialEq)]
pub struct Resource {
    /// The kind.
    pub kind: ResourceKind,
    /// The full ID, without `sha256:`. That of a volume is its name.
    pub id: String,
    /// The name. That of an image is its first tag, or else `REPOSITORY:<none>` or `<none>`.
    pub name: String,
    /// The tags of an image, in order.
    pub tags: Vec<String>,
    /// The daemon.
    pub endpoint: Endpoint,
    /// The short name of the daemon, such as `docker`.
    pub source: &'static str,
    /// The time of creation.
    pub created: Option<Timestamp>,
    /// The size in bytes: of an image with all its layers, and of a container without its image.
    pub size: Option<u64>,
    /// The names of the containers that use it, also stopped ones. A container that has not stopped uses itself.
    pub used_by: Vec<String>,
    /// The driver of a volume or a network.
    pub driver: Option<String>,
    /// The directory of a volume.
    pub mountpoint: Option<String>,
    /// The subnets of a network.
    pub subnets: Vec<String>,
    /// The labels, with secrets redacted.
    pub labels: BTreeMap<String, String>,
    /// Whether it is a volume whose name the daemon chose.
    pub is_anonymous: bool,
    /// Whether no prune removes it: a member of a Podman pod, a built-in or Swarm network, or a volume whose data is
    /// outside the daemon's storage.
    pub is_protected: bool,
    /// The image, state and project of a container, in which the list of containers searches for words.
    pub(crate) search_texts: Vec<String>,
    /// The IDs of the images that were built on this one.
    pub(crate) children: Vec<String>,
    /// Whether it is a step of a build: an image that has children and no reference.
    pub(crate) is_intermediate: bool,
}

pub(crate) fn without_algorithm(id: &str) -> &str {
    id.strip_prefix("sha256:").unwrap_or(id)
}

fn is_random_name(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns an image's tags or digests, without Docker's placeholders.
fn references(list: &Value) -> Vec<String> {
    let mut all = strings(list);
    all.retain(|reference| !reference.starts_with("<none>"));
    all.sort();
    all
}

impl Resource {
    /// Returns the first 12 digits of the ID, or the whole name of a volume.
    #[must_use]
    pub fn short_id(&self) -> &str {
        let short = self.id.get(..12).filter(|_| self.kind != ResourceKind::Volume);
        short.unwrap_or(&self.id)
    }

    /// Returns whether a container or another image depends on it.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        !self.used_by.is_empty() || !self.children.is_empty()
    }

    /// Returns whether it is a step of a build, which `docker images` hides too.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.is_intermediate && self.used_by.is_empty()
    }

    /// Returns `in use`, `parent` (of another image), `built-in`, `in pod`, `external`, `stopped`, `dangling` or
    /// `unused`.
    #[must_use]
    pub fn status(&self) -> &'static str {
        match self.kind {
            _ if !self.used_by.is_empty() => "in use",
            _ if !self.children.is_empty() => "parent",
            ResourceKind::Network if self.is_protected => "built-in",
            ResourceKind::Container if self.is_protected => "in pod",
            _ if self.is_protected => "external",
            ResourceKind::Container => "stopped",
            ResourceKind::Image if self.tags.is_empty() => "dangling",
            _ => "unused",
        }
    }

    /// Returns it as JSON, with null for unknown values. All kinds have the same fields.
    #[must_use]
    pub fn to_json(&self) -> Value {
        json!({
            "kind": self.kind.as_str(), "id": self.id, "name": self.name, "tags": self.tags, "status": self.status(),
            "source": self.source, "endpoint": self.endpoint.to_string(), "size": self.size, "used_by": self.used_by,
            "created": self.created.map(|time| time.to_string()), "driver": self.driver, "subnets": self.subnets,
            "mountpoint": self.mountpoint, "anonymous": self.is_anonymous, "labels": self.labels,
        })
    }
}

/// Parses the lists of one daemon.
pub(crate) struct ListParser<'a> {
    endpoint: &'a Endpoint,
    source: &'static str,
    redactor: Redactor,
    /// The names of containers, by the ID or name of what they use.
    users: HashMap<(ResourceKind, &'a str), Vec<&'a str>>,
}

fn container_name(summary: &Value) -> &str {
    // Legacy links add names such as `/web/db`.
    let names = items(&summary["Names"]).filter_map(|name| Some(name.as_str()?.trim_start_matches('/')));
    let name = names.min_by_key(|name| name.contains('/'));
    name.or(text(&summary["Id"])).unwrap_or("-")
}

impl<'a> ListParser<'a> {
    /// Creates a parser from the list of all containers.
    pub(crate) fn new(endpoint: &'a Endpoint, source: &'static str, containers: &'a [Value]) -> Self {
        let mut users = HashMap::<_, Vec<_>>::new();
        for summary in containers {
            let mut add = |kind, key: Option<&'a str>| {
                if let Some(key) = key {
                    users.entry((kind, key)).or_default().push(container_name(summary));
                }
            };
            add(ResourceKind::Image, text(&summary["ImageID"]).map(without_algorithm));
            items(&summary["Mounts"]).for_each(|mount| add(ResourceKind::Volume, text(&mount["Name"])));
            // A container that has never run knows only the name, or the ID as it was typed.
            for (name, network) in entries(&summary["NetworkSettings"]["Networks"]) {
                let is_default = name == "podman" && source.starts_with("podman");
                add(ResourceKind::Network, Some(if is_default { "bridge" } else { name }));
                add(ResourceKind::Network, text(&network["NetworkID"]));
            }
        }
        Self {
            endpoint,
            source,
            redactor: Redactor::configured(),
            users,
        }
    }

    /// Parses an entry of a list. Returns `None` if it has no ID.
    pub(crate) fn parse(&self, kind: ResourceKind, json: &Value) -> Option<Resource> {
        let id = text(&json[if kind == ResourceKind::Volume { "Name" } else { "Id" }])?;
        let id = without_algorithm(id);
        let name = text(&json["Name"]).unwrap_or(id);
        let keys = [
            id,
            name,
            id.get(..12).filter(|_| kind == ResourceKind::Network).unwrap_or(id),
        ];
        let users = keys.into_iter().filter_map(|key| self.users.get(&(kind, key)));
        let mut used_by = Vec::from_iter(users.flatten().map(|name| (*name).to_owned()));
        used_by.sort();
        used_by.dedup();
        let created = json.get("CreatedAt").unwrap_or(&json["Created"]);
        let seconds = created.as_i64().filter(|seconds| *seconds > 0);
        let label = |(name, value): (&String, &Value)| {
            let value = redact_field(&self.redactor, name, value.as_str().unwrap_or_default());
            (name.clone(), value)
        };
        let subnets = items(&json["IPAM"]["Config"]).filter_map(|config| text(&config["Subnet"]));
        let mut resource = Resource {
            kind,
            id: id.to_owned(),
            name: name.to_owned(),
            tags: references(&json["RepoTags"]),
            endpoint: self.endpoint.clone(),
            source: self.source,
            created: (seconds
                .and_then(|seconds| seconds.checked_mul(1_000_000_000))
                .map(Timestamp))
            .or_else(|| parse_time(created.as_str()?)),
            size: json["Size"].as_u64(),
            used_by,
            driver: text(&json["Driver"]).map(str::to_owned),
            mountpoint: text(&json["Mountpoint"]).map(str::to_owned),
            subnets: subnets.map(str::to_owned).collect(),
            labels: entries(&json["Labels"]).map(label).collect(),
            is_anonymous: false,
            is_protected: false,
            search_texts: Vec::new(),
            children: Vec::new(),
            is_intermediate: false,
        };
        let is_shared = text(&json["Scope"]).is_some_and(|scope| scope != "local");
        match kind {
            ResourceKind::Container => {
                resource.name = container_name(json).to_owned();
                let texts = [
                    &json["Image"],
                    &json["State"],
                    &json["Labels"]["com.docker.compose.project"],
                ];
                resource.search_texts = texts.into_iter().flat_map(strings).collect();
                let has_stopped = matches!(normalize_state(&json["State"]), "created" | "exited" | "dead");
                resource.used_by = Vec::from_iter((!has_stopped).then(|| resource.name.clone()));
            }
            ResourceKind::Image => {
                let digests = references(&json["RepoDigests"]);
                let repository = digests.first().and_then(|digest| digest.split('@').next());
                let untagged = repository.map_or("<none>".to_owned(), |repository| format!("{repository}:<none>"));
                resource.name = resource.tags.first().cloned().unwrap_or(untagged);
            }
            ResourceKind::Volume => {
                resource.is_anonymous = is_random_name(name);
                let has_options = entries(&json["Options"]).next().is_some();
                resource.is_protected = is_shared || has_options || json["Driver"] != "local";
            }
            ResourceKind::Network => {
                resource.is_protected = is_shared || json["ConfigOnly"] == true || BUILT_IN_NETWORKS.contains(&name);
            }
        }
        Some(resource)
    }

    /// Parses a list, and links its images to their parents.
    pub(crate) fn parse_all(&self, kind: ResourceKind, list: &[Value]) -> Vec<Resource> {
        let mut children = HashMap::<&str, Vec<String>>::new();
        for (parent, id) in list
            .iter()
            .filter_map(|one| text(&one["ParentId"]).zip(text(&one["Id"])))
        {
            let id = without_algorithm(id).to_owned();
            children.entry(without_algorithm(parent)).or_default().push(id);
        }
        let mut all = Vec::from_iter(list.iter().filter_map(|json| self.parse(kind, json)));
        for image in &mut all {
            image.children = children.remove(image.id.as_str()).unwrap_or_default();
            image.is_intermediate = !image.children.is_empty() && image.name == "<none>";
        }
        all
    }
}
