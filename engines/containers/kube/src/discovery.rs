//! The kinds and namespaces that a cluster has.

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use qd_kube_client::{Client, Error as ClientError, percent_encode};
use serde_json::Value;

use crate::Error;

/// Servers before 1.30 ignore the first type and list only the groups.
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
const GROUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONCURRENT_GROUPS: usize = 8;

/// A kind of object that can be listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resource {
    /// The plural in API paths, such as `deployments`.
    pub name: String,
    /// The kind, such as `Deployment`.
    pub kind: String,
    /// The API group; empty for the core group.
    pub group: String,
    /// The preferred version that serves it.
    pub version: String,
    /// Abbreviations such as `deploy`.
    pub short_names: Vec<String>,
    /// Whether its objects belong to namespaces.
    pub is_namespaced: bool,
}

impl Resource {
    /// Returns the one kind that is known without discovery.
    pub(crate) fn pods() -> Resource {
        let [name, kind, group, version, short] = ["pods", "Pod", "", "v1", "po"].map(str::to_owned);
        Resource {
            name,
            kind,
            group,
            version,
            short_names: vec![short],
            is_namespaced: true,
        }
    }

    /// Reads an entry of either discovery format. Returns `None` for subresources and kinds that cannot be listed.
    fn from_json(entry: &Value, group: &str, version: &str) -> Option<Resource> {
        let name = entry["resource"]
            .as_str()
            .or(entry["name"].as_str())
            .filter(|name| !name.contains('/'))?;
        array(&entry["verbs"]).iter().find(|verb| *verb == "list")?;
        Some(Resource {
            name: name.to_owned(),
            kind: entry["responseKind"]["kind"]
                .as_str()
                .or(entry["kind"].as_str())?
                .to_owned(),
            group: group.to_owned(),
            version: version.to_owned(),
            short_names: array(&entry["shortNames"])
                .iter()
                .map(|name| text(name).to_owned())
                .collect(),
            is_namespaced: entry["scope"] == "Namespaced" || entry["namespaced"] == true,
        })
    }

    /// Returns the unambiguous name: `pods` or `deployments.apps`.
    pub fn full_name(&self) -> String {
        if self.group.is_empty() {
            self.name.clone()
        } else {
            format!("{}.{}", self.name, self.group)
        }
    }

    /// Returns whether this is the kind `name` of the core, `apps` or `batch` group.
    pub fn is(&self, name: &str) -> bool {
        self.name == name && self.is_built_in()
    }

    /// Returns whether its objects select or contain pods.
    pub fn has_pods(&self) -> bool {
        let workloads = [
            "deployments",
            "statefulsets",
            "daemonsets",
            "replicasets",
            "replicationcontrollers",
            "jobs",
        ];
        workloads
            .iter()
            .chain(&["services", "nodes", "namespaces"])
            .any(|name| self.is(name))
    }

    pub(crate) fn is_built_in(&self) -> bool {
        matches!(&*self.group, "" | "apps" | "batch")
    }

    /// Returns the path of its objects in `namespace`, or in all namespaces if that is empty.
    pub(crate) fn path(&self, namespace: &str) -> String {
        let mut path = group_path(&self.group, &self.version);
        if self.is_namespaced && !namespace.is_empty() {
            path.push_str(&format!("/namespaces/{}", percent_encode(namespace)));
        }
        format!("{path}/{}", self.name)
    }
}

/// The result of discovery.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    /// The kinds, in the server's order of precedence.
    pub resources: Vec<Arc<Resource>>,
    /// The API groups whose servers did not respond.
    pub failed_groups: Vec<String>,
    /// The namespaces, or `None` if they cannot be listed.
    pub namespaces: Option<Vec<String>>,
    /// Each category, such as `all`, with one of its kinds.
    pub(crate) categories: Vec<(String, Arc<Resource>)>,
}

impl Catalog {
    /// Finds a kind by its plural, kind or short name, which may be followed by `.GROUP` or `.VERSION.GROUP`.
    pub(crate) fn resolve(&self, typed: &str) -> Result<Arc<Resource>, Error> {
        let lower = typed.to_lowercase();
        let (name, group) = lower.split_once('.').unwrap_or((&lower, ""));
        if group.is_empty() && ["pods", "pod", "po"].contains(&name) {
            return Ok(Arc::new(Resource::pods()));
        }
        let mut candidates = self.resources.iter().filter(|resource| {
            group.is_empty() || group == resource.group || group == format!("{}.{}", resource.version, resource.group)
        });
        let exact = candidates
            .clone()
            .find(|resource| resource.name == name || resource.kind.eq_ignore_ascii_case(name));
        let found =
            exact.or_else(|| candidates.find(|resource| resource.short_names.iter().any(|short| short == name)));
        found.cloned().ok_or_else(|| Error::UnknownResource {
            name: typed.to_owned(),
            failed_groups: self.failed_groups.clone(),
        })
    }

    /// Finds the kinds of a category, or else one kind by [`Catalog::resolve`].
    pub(crate) fn expand(&self, typed: &str) -> Result<Vec<Arc<Resource>>, Error> {
        let members = self.categories.iter().filter(|(category, _)| category == typed);
        match Vec::from_iter(members.map(|(_, resource)| Arc::clone(resource))) {
            members if members.is_empty() => Ok(vec![self.resolve(typed)?]),
            members => Ok(members),
        }
    }

    fn add(&mut self, group: &str, version: &str, listing: Option<&Value>) {
        let Some(listing) = listing else {
            return self.failed_groups.push(format!("{group}/{version}"));
        };
        for entry in array(&listing["resources"]) {
            let resources = &mut self.resources;
            if let Some(new) = Resource::from_json(entry, group, version).map(Arc::new)
                && !resources
                    .iter()
                    .any(|known| known.name == new.name && known.group == new.group)
            {
                let categories = array(&entry["categories"]).iter();
                (self.categories).extend(categories.map(|name| (text(name).to_owned(), Arc::clone(&new))));
                resources.push(new);
            }
        }
    }
}

/// Returns the elements of an array, or none for any other value.
pub(crate) fn array(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a string, or an empty one for any other value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn group_path(group: &str, version: &str) -> String {
    if group.is_empty() {
        format!("/api/{version}")
    } else {
        format!("/apis/{group}/{version}")
    }
}

/// Finds all kinds. An API group that fails is recorded and skipped.
pub(crate) async fn discover(client: &Client) -> Result<Catalog, ClientError> {
    let mut found = Catalog::default();
    found.add("", "v1", Some(&client.get("/api/v1").await?));
    let groups: Value = serde_json::from_slice(&client.get_bytes("/apis", AGGREGATED).await?)?;
    for group in array(&groups["items"]) {
        for version in array(&group["versions"]) {
            let listing = Some(version).filter(|version| version["freshness"] != "Stale");
            found.add(text(&group["metadata"]["name"]), text(&version["version"]), listing);
        }
    }
    let mut requests = Vec::new();
    for group in array(&groups["groups"]) {
        requests.extend(
            array(&group["versions"])
                .iter()
                .map(|version| read_group(client, group, version)),
        );
    }
    let mut responses = futures::stream::iter(requests).buffered(MAX_CONCURRENT_GROUPS);
    while let Some((group, version, listing)) = responses.next().await {
        found.add(&group, &version, listing.as_ref());
    }
    Ok(found)
}

async fn read_group(client: &Client, group: &Value, version: &Value) -> (String, String, Option<Value>) {
    let (group, version) = (text(&group["name"]), text(&version["version"]));
    let response = tokio::time::timeout(GROUP_TIMEOUT, client.get(&group_path(group, version))).await;
    (group.to_owned(), version.to_owned(), response.ok().and_then(Result::ok))
}
