//! Lists and measures what daemons store.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use futures::{FutureExt, future::join_all};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    Client, Endpoint, Error, Resource, ResourceKind,
    client::{Backend, blocking},
    daemon::{Daemon, REQUEST_TIMEOUT},
    discovery, local,
    model::{items, text},
    resource::{ANONYMOUS_LABEL, ListParser, without_algorithm},
};

/// The wait before asking again while Docker measures for another client.
const BUSY_DELAY: Duration = Duration::from_millis(250);
/// The minor version of Docker's API from which anonymous volumes have a label.
const LABELLED_VOLUMES_VERSION: u32 = 42;

/// The disk use of one kind of data in one daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskUsage {
    /// `images`, `containers`, `volumes` or `build cache`.
    pub kind: &'static str,
    /// The daemon.
    pub endpoint: Endpoint,
    /// The short name of the daemon.
    pub source: &'static str,
    /// The number of items.
    pub total: u64,
    /// The number of items that are in use.
    pub active: u64,
    /// The size in bytes.
    pub size: u64,
    /// The bytes of the unused items, without layers that several images share.
    pub reclaimable: u64,
}

impl DiskUsage {
    /// Returns it as JSON.
    #[must_use]
    pub fn to_json(&self) -> Value {
        json!({
            "kind": self.kind, "source": self.source, "endpoint": self.endpoint.to_string(), "total": self.total,
            "active": self.active, "size": self.size, "reclaimable_bytes": self.reclaimable,
        })
    }
}

/// The resources of several daemons.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    /// The resources, ordered by kind and name.
    pub resources: Vec<Resource>,
    /// The disk use, after [`Inventory::measure`].
    pub disk: Vec<DiskUsage>,
    /// The daemons whose resources are listed. If there is none, `errors` has the reason.
    pub endpoints: Vec<Endpoint>,
    /// The reasons why resources are missing.
    pub errors: Vec<String>,
    /// The runtimes that have no such lists.
    pub notices: Vec<String>,
    /// The reasons why sizes are missing.
    pub size_errors: Vec<String>,
}

fn unsupported() -> Error {
    Error::Rejected {
        status: 501,
        message: "not supported by this runtime".to_owned(),
    }
}

/// Reads a list, which is the response or its `field`. Null is an empty list, but any other value is an error.
async fn get_list(daemon: &Daemon, path: &str, field: Option<&str>) -> Result<Vec<Value>, Error> {
    let mut response = daemon.get(path).boxed().await?;
    let list = match field {
        Some(field) => response.get_mut(field).map(Value::take),
        None => Some(response),
    };
    match list {
        Some(Value::Array(list)) => Ok(list),
        Some(Value::Null) => Ok(Vec::new()),
        _ => Err(Error::protocol(format!("{path} is not a list"))),
    }
}

/// Corrects the guess from a volume's name, if the daemon records which volumes are anonymous.
async fn confirm_anonymous(daemon: &Daemon, volumes: &mut [Resource]) -> Result<(), Error> {
    if daemon.is_podman {
        let own = get_list(daemon, "/libpod/volumes/json", None).await?;
        for volume in volumes {
            volume.is_anonymous &= (own.iter()).any(|one| one["Name"] == volume.id && one["Anonymous"] == true);
        }
        return Ok(());
    }
    let about = daemon.get("/version").boxed().await?;
    let minor = text(&about["ApiVersion"]).and_then(|version| version.strip_prefix("1.")?.parse::<u32>().ok());
    let has_labels = minor.is_none_or(|minor| minor >= LABELLED_VOLUMES_VERSION);
    for volume in volumes {
        volume.is_anonymous &= volume.labels.contains_key(ANONYMOUS_LABEL) || !has_labels && volume.labels.is_empty();
    }
    Ok(())
}

/// Protects the members of pods, as `podman container prune` does. Only Podman's own API reports them.
async fn protect_pod_members(daemon: &Daemon, containers: &mut [Resource]) -> Result<(), Error> {
    let own = get_list(daemon, "/libpod/containers/json?all=true", None).await?;
    let loose = own.iter().filter(|one| text(&one["Pod"]).is_none());
    let loose = HashSet::<_>::from_iter(loose.filter_map(|one| text(&one["Id"])));
    for container in containers {
        container.is_protected = !loose.contains(container.id.as_str());
    }
    Ok(())
}

impl Client {
    /// Returns the daemon, for a request that other runtimes lack.
    pub(crate) fn docker_api(&self) -> Result<&Daemon, Error> {
        let Backend::Daemon(daemon) = &self.backend else {
            return Err(unsupported());
        };
        Ok(daemon)
    }

    pub(crate) async fn resources(&self, kinds: &[ResourceKind]) -> Result<Vec<Resource>, Error> {
        if let Backend::Local(store) = &self.backend {
            let (store, endpoint) = (store.clone(), self.endpoint.clone());
            let mut volumes = blocking(move || local::volumes(&store, &endpoint)).await?;
            volumes.retain(|volume| kinds.contains(&volume.kind));
            return Ok(volumes);
        }
        let (daemon, mut lists) = (self.docker_api()?, Vec::new());
        for kind in kinds {
            let (path, field) = match kind {
                ResourceKind::Container => continue,
                ResourceKind::Image => ("/images/json?all=true", None),
                ResourceKind::Volume => ("/volumes", Some("Volumes")),
                ResourceKind::Network => ("/networks", None),
            };
            lists.push((*kind, get_list(daemon, path, field).await?));
        }
        // This list is read last, so that a resource that is created with its container does not appear unused.
        let containers = get_list(daemon, "/containers/json?all=true", None).await?;
        let (parser, mut all) = (ListParser::new(&self.endpoint, self.source, &containers), Vec::new());
        if kinds.contains(&ResourceKind::Container) {
            all = parser.parse_all(ResourceKind::Container, &containers);
            if daemon.is_podman {
                protect_pod_members(daemon, &mut all).await?;
            }
        }
        for (kind, list) in lists {
            let mut parsed = parser.parse_all(kind, &list);
            if parsed.iter().any(|one| one.is_anonymous) {
                confirm_anonymous(daemon, &mut parsed).await?;
            }
            all.append(&mut parsed);
        }
        Ok(all)
    }

    async fn disk_report(&self) -> Result<Value, Error> {
        let (daemon, deadline) = (self.docker_api()?, Instant::now() + REQUEST_TIMEOUT);
        loop {
            match daemon.get("/system/df").boxed().await {
                Err(Error::Rejected { message, .. })
                    if message.contains("already running") && Instant::now() < deadline =>
                {
                    sleep(BUSY_DELAY).await;
                }
                Ok(report) if report.get("Images").is_none() => return Err(Error::protocol("no disk usage")),
                result => return result,
            }
        }
    }
}

/// Sums the response to `/system/df`. Daemons send -1 for a size that they do not know.
fn summarize(report: &Value, endpoint: &Endpoint, source: &'static str) -> [DiskUsage; 4] {
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    // `describe` returns whether an item is in use, its size, and the part of that which it shares.
    let sum = |kind, field: &str, describe: &dyn Fn(&Value) -> (bool, u64, u64)| {
        let mut usage = DiskUsage {
            kind,
            endpoint: endpoint.clone(),
            source,
            total: 0,
            active: 0,
            size: 0,
            reclaimable: 0,
        };
        for (is_active, size, shared) in items(&report[field]).map(describe) {
            let freed = if is_active { 0 } else { size.saturating_sub(shared) };
            (usage.total, usage.active) = (usage.total + 1, usage.active + u64::from(is_active));
            usage.size = usage.size.saturating_add(size);
            usage.reclaimable = usage.reclaimable.saturating_add(freed);
        }
        usage
    };
    let mut images = sum("images", "Images", &|image| {
        let [users, size, shared] = ["Containers", "Size", "SharedSize"].map(|name| number(&image[name]));
        (users > 0, size, shared)
    });
    // Podman 4 sends zero.
    images.size = report["LayersSize"]
        .as_u64()
        .filter(|size| *size > 0)
        .unwrap_or(images.size);
    let containers = sum("containers", "Containers", &|container| {
        let is_active = matches!(text(&container["State"]), Some("running" | "paused" | "restarting"));
        (is_active, number(&container["SizeRw"]), 0)
    });
    let volumes = sum("volumes", "Volumes", &|volume| {
        let usage = &volume["UsageData"];
        (number(&usage["RefCount"]) > 0, number(&usage["Size"]), 0)
    });
    let cache = sum("build cache", "BuildCache", &|record| {
        let size = if record["Shared"] == true {
            0
        } else {
            number(&record["Size"])
        };
        (record["InUse"] == true, size, 0)
    });
    [images, containers, volumes, cache]
}

fn describe(endpoint: &Endpoint, error: &Error) -> String {
    match error {
        Error::Connect { .. } => error.to_string(),
        Error::Rejected { status: 501, .. } => format!("{endpoint}: {}", unsupported()),
        _ => format!("{endpoint}: {error}"),
    }
}

impl Inventory {
    /// Returns the endpoints that a setting selects, as for [`ClientSet::connect`](crate::ClientSet::connect).
    pub async fn select_endpoints(setting: Option<String>) -> Result<Vec<Endpoint>, Error> {
        let discovery::Selection {
            mut endpoints,
            is_explicit,
            ..
        } = blocking(move || discovery::select(setting.as_deref())).await?;
        // Docker's own containerd is discovered too, and is not worth a notice.
        if !is_explicit && endpoints.iter().any(|one| matches!(one, Endpoint::Unix(_))) {
            endpoints.retain(|one| !matches!(one, Endpoint::Cri(_)));
        }
        Ok(endpoints)
    }

    /// Lists the resources of some kinds. Only images have sizes. A local store has only the volumes of removed containers.
    pub async fn load(endpoints: &[Endpoint], kinds: &[ResourceKind]) -> Self {
        let (mut inventory, mut daemons) = (Self::default(), Vec::new());
        for endpoint in endpoints {
            if !matches!(endpoint, Endpoint::Local(_)) && !daemons.contains(endpoint) {
                daemons.push(endpoint.clone());
            }
        }
        let mut requests = Vec::new();
        for endpoint in &daemons {
            let request = async move {
                match endpoint {
                    Endpoint::Cri(_) => Err(unsupported()),
                    _ => Client::connect(endpoint).await?.resources(kinds).await,
                }
            };
            requests.push(request.boxed());
        }
        for (endpoint, result) in daemons.iter().zip(join_all(requests).await) {
            match result {
                Ok(mut resources) => {
                    inventory.resources.append(&mut resources);
                    inventory.endpoints.push(endpoint.clone());
                }
                Err(error @ Error::Rejected { status: 501, .. }) => inventory.notices.push(describe(endpoint, &error)),
                Err(error) => inventory.errors.push(describe(endpoint, &error)),
            }
        }
        if kinds.contains(&ResourceKind::Volume) {
            inventory.add_local_volumes(endpoints).await;
        }
        if inventory.endpoints.is_empty() {
            inventory.errors.append(&mut inventory.notices);
        }
        let has_local_list = kinds == [ResourceKind::Volume] && !inventory.endpoints.is_empty();
        if daemons.is_empty() && !has_local_list {
            let advice = "no connection to Docker or Podman; `qd image ls` lists the images of local containers";
            inventory.errors.push(advice.to_owned());
        }
        (inventory.resources).sort_by_cached_key(|one| (one.kind, one.name.clone(), one.source, one.id.clone()));
        inventory
    }

    /// Adds the local stores that have volumes. An empty one must not hide that no daemon was reached.
    async fn add_local_volumes(&mut self, endpoints: &[Endpoint]) {
        for endpoint in endpoints.iter().filter(|one| matches!(one, Endpoint::Local(_))) {
            let request = async {
                Client::connect(endpoint)
                    .await?
                    .resources(&[ResourceKind::Volume])
                    .await
            };
            match request.boxed().await {
                Ok(volumes) if volumes.is_empty() => {}
                Ok(mut volumes) => {
                    self.resources.append(&mut volumes);
                    self.endpoints.push(endpoint.clone());
                }
                Err(error) => self.errors.push(describe(endpoint, &error)),
            }
        }
    }

    /// Adds the disk use, and the sizes of volumes and containers. The daemons walk their files for this.
    pub async fn measure(&mut self) {
        for endpoint in self.endpoints.iter().filter(|one| !matches!(one, Endpoint::Local(_))) {
            let request = async {
                let client = Client::connect(endpoint).await?;
                Ok::<_, Error>((client.disk_report().await?, client.source))
            };
            let (report, source) = match request.boxed().await {
                Ok(response) => response,
                Err(error) => {
                    let cause = describe(endpoint, &error);
                    self.size_errors.push(format!("cannot measure the disk use: {cause}"));
                    continue;
                }
            };
            self.disk.extend(summarize(&report, endpoint, source));
            let mut sizes = HashMap::new();
            for volume in items(&report["Volumes"]) {
                let key = (ResourceKind::Volume, text(&volume["Name"]).unwrap_or_default());
                sizes.insert(key, volume["UsageData"]["Size"].as_u64());
            }
            for container in items(&report["Containers"]) {
                let id = without_algorithm(text(&container["Id"]).unwrap_or_default());
                // A size of zero is omitted.
                let size = container.get("SizeRw").map_or(Some(0), Value::as_u64);
                sizes.insert((ResourceKind::Container, id), size);
            }
            for resource in self.resources.iter_mut().filter(|one| one.endpoint == *endpoint) {
                let size = sizes.get(&(resource.kind, resource.id.as_str())).copied().flatten();
                resource.size = size.or(resource.size);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_layers_and_unknown_sizes_are_not_reclaimable() {
        let report = json!({
            "LayersSize": 130,
            "Images": [{"Containers": 2, "Size": 100, "SharedSize": 100}, {"Containers": 0, "Size": 130, "SharedSize": 100}],
            "Containers": [{"State": "paused", "SizeRw": 5}, {"State": "exited", "SizeRw": 7}, {"State": "created"}],
            "Volumes": [{"UsageData": {"RefCount": 0, "Size": -1}}, {"UsageData": {"RefCount": 0, "Size": 9}}],
            "BuildCache": [{"InUse": true, "Size": 3}, {"Size": 4}, {"Shared": true, "Size": 50}],
        });
        let rows = summarize(&report, &Endpoint::Unix("/a".into()), "docker");
        assert_eq!(
            rows.map(|row| [row.total, row.active, row.size, row.reclaimable]),
            [[2, 1, 130, 30], [3, 1, 12, 7], [2, 0, 9, 9], [3, 1, 7, 4]]
        );
    }
}
