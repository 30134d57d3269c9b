//! Plans the removal of unused resources, and removes exactly the planned ones.
//!
//! A daemon's own prune selects again when it runs, so it can remove what no preview has shown.

use std::collections::HashSet;

use bollard::query_parameters::{RemoveContainerOptions, RemoveImageOptions, RemoveVolumeOptions};
use futures::FutureExt;

use crate::{
    Client, Error, Inventory, Resource, ResourceKind,
    client::{Backend, blocking, is_valid_key},
    daemon::Daemon,
    model::text,
    resource::without_algorithm,
};

/// The resources that a prune may remove.
#[derive(Debug, Clone, Default)]
pub struct PruneScope {
    /// The kinds.
    pub kinds: Vec<ResourceKind>,
    /// Whether unused images with tags are included, and not only dangling ones.
    pub has_tagged_images: bool,
    /// Whether named volumes are included, and not only anonymous ones.
    pub has_named_volumes: bool,
}

impl PruneScope {
    /// Returns whether a resource is removed if nothing uses it.
    #[must_use]
    pub fn contains(&self, resource: &Resource) -> bool {
        let is_included = match resource.kind {
            ResourceKind::Image => self.has_tagged_images || resource.status() == "dangling",
            ResourceKind::Volume => self.has_named_volumes || resource.is_anonymous,
            _ => true,
        };
        is_included && !resource.is_protected && self.kinds.contains(&resource.kind)
    }
}

impl Inventory {
    /// Returns the selected resources that nothing else needs, and the build steps that only those need. Each image
    /// comes before its parent.
    #[must_use]
    pub fn plan_removal(&self, is_selected: &dyn Fn(&Resource) -> bool) -> Vec<Resource> {
        let is_candidate = |one: &&Resource| one.used_by.is_empty() && (one.is_intermediate || is_selected(one));
        let mut waiting = Vec::from_iter(self.resources.iter().filter(is_candidate));
        let (mut plan, mut images) = (Vec::new(), HashSet::new());
        loop {
            let count = plan.len();
            waiting.retain(|&one| {
                let is_free = (one.children.iter()).all(|child| images.contains(&(&one.endpoint, child)));
                if is_free {
                    images.extend((one.kind == ResourceKind::Image).then_some((&one.endpoint, &one.id)));
                    plan.push(one.clone());
                }
                !is_free
            });
            if plan.len() == count {
                return plan;
            }
        }
    }
}

fn changed(change: &str) -> Error {
    Error::Invalid(format!("it was kept, since {change} after the preview"))
}

/// Fails unless a planned resource is still the same and unused. `removed` has the IDs of the removed images.
fn check(planned: &Resource, current: &Resource, removed: &HashSet<&str>) -> Result<(), Error> {
    match current.used_by.first() {
        Some(_) if current.kind == ResourceKind::Container => Err(changed("it was started")),
        Some(user) => Err(changed(&format!("container {user} began to use it"))),
        None if current.children.iter().any(|child| !removed.contains(child.as_str())) => Err(Error::Invalid(
            "it was kept, since another image is built on it".to_owned(),
        )),
        None if current.tags != planned.tags => Err(changed("its tags changed")),
        None if current.labels != planned.labels => Err(changed("its labels changed")),
        None if current.created != planned.created || current.name != planned.name => Err(changed("it changed")),
        None => Ok(()),
    }
}

async fn remove_image(daemon: &Daemon, image: &Resource) -> Result<(), Error> {
    // Without `noprune`, the daemon would also remove parents that the preview lacks.
    let options = || {
        Some(RemoveImageOptions {
            noprune: true,
            ..Default::default()
        })
    };
    // Daemons refuse the ID of an image with several tags unless they are forced, so all but one are removed first.
    for tag in image.tags.iter().skip(1) {
        if !tag.split(['/', ':']).all(is_valid_key) {
            return Err(Error::Invalid(format!("invalid tag `{tag}`")));
        }
        let tagged = daemon.get(&format!("/images/{tag}/json")).boxed().await?;
        if text(&tagged["Id"]).map(without_algorithm) != Some(&image.id) {
            return Err(changed("its tags changed"));
        }
        daemon.docker.remove_image(tag, options(), None).boxed().await?;
    }
    daemon.docker.remove_image(&image.id, options(), None).boxed().await?;
    Ok(())
}

async fn remove(client: &Client, resource: &Resource) -> Result<(), Error> {
    if let Backend::Local(store) = &client.backend {
        let (store, name) = (store.clone(), resource.id.clone());
        return blocking(move || Ok(store.remove_kept_volume(&name)?)).await;
    }
    let daemon = client.docker_api()?;
    let (docker, id) = (&daemon.docker, resource.id.as_str());
    if !is_valid_key(id) {
        return Err(Error::Invalid(format!("invalid ID `{id}`")));
    }
    let request = match resource.kind {
        ResourceKind::Image => return remove_image(daemon, resource).await,
        ResourceKind::Container => docker.remove_container(id, None::<RemoveContainerOptions>).boxed(),
        ResourceKind::Network => docker.remove_network(id).boxed(),
        ResourceKind::Volume => {
            // Podman takes the name of a volume that has gone for the prefix of another's.
            if daemon.get(&format!("/volumes/{id}")).boxed().await?["Name"] != id {
                return Ok(());
            }
            docker.remove_volume(id, None::<RemoveVolumeOptions>).boxed()
        }
    };
    Ok(request.await?)
}

/// Removes the resources of [`Inventory::plan_removal`] by ID and without force, and reports each result.
///
/// Each daemon is listed again first. A resource that has changed or gained a user is kept, and one that has gone counts
/// as removed.
pub async fn remove_resources(plan: &[Resource], report: &mut (dyn FnMut(&Resource, Result<(), String>) + Send)) {
    let mut endpoints = Vec::new();
    for resource in plan {
        if !endpoints.contains(&&resource.endpoint) {
            endpoints.push(&resource.endpoint);
        }
    }
    for endpoint in endpoints {
        let own = Vec::from_iter(plan.iter().filter(|one| one.endpoint == *endpoint));
        let mut kinds = Vec::from_iter(own.iter().map(|one| one.kind));
        kinds.sort();
        kinds.dedup();
        let list = async {
            let client = Client::connect(endpoint).await?;
            Ok::<_, Error>((client.resources(&kinds).await?, client))
        };
        let (current, client) = match list.boxed().await {
            Ok(listed) => listed,
            Err(error) => {
                own.iter().for_each(|planned| report(planned, Err(error.to_string())));
                continue;
            }
        };
        let mut removed = HashSet::new();
        for planned in own {
            let found = (current.iter()).find(|one| one.kind == planned.kind && one.id == planned.id);
            let result = match found.map(|found| check(planned, found, &removed)) {
                Some(Ok(())) => remove(&client, planned).await,
                Some(refusal) => refusal,
                None => Ok(()),
            };
            // A tag that has gone says nothing about its image.
            let is_gone = |error: &Error| error.is_not_found() && planned.tags.len() < 2;
            let result = result.or_else(|error| {
                if is_gone(&error) {
                    Ok(())
                } else {
                    Err(error.to_string())
                }
            });
            removed.extend(result.is_ok().then_some(planned.id.as_str()));
            report(planned, result);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{Endpoint, resource::ListParser};

    fn inventory(containers: &[Value], kind: ResourceKind, list: &[Value]) -> Inventory {
        let endpoint = Endpoint::Unix("/docker.sock".into());
        Inventory {
            resources: ListParser::new(&endpoint, "docker", containers).parse_all(kind, list),
            ..Inventory::default()
        }
    }

    fn plan(inventory: &Inventory, is_wide: bool) -> String {
        let scope = PruneScope {
            kinds: vec![inventory.resources[0].kind],
            has_tagged_images: is_wide,
            has_named_volumes: is_wide,
        };
        let plan = inventory.plan_removal(&|one| scope.contains(one));
        Vec::from_iter(plan.iter().map(|one| format!("{:.8}", one.id))).join(" ")
    }

    fn image(id: &str, parent: &str, tags: &[&str]) -> Value {
        json!({"Id": format!("sha256:{id}"), "ParentId": parent, "RepoTags": tags})
    }

    #[test]
    fn images_are_planned_before_their_parents_and_only_if_nothing_needs_them() {
        let images = [
            image("base", "", &["base:1"]),
            image("step", "sha256:base", &["<none>:<none>"]),
            image("old", "step", &[]),
            image("shared", "", &[]),
            image("stale", "shared", &[]),
            image("app", "shared", &["app:1"]),
            image("held", "", &[]),
        ];
        let user = |id: &str| json!({"Id": "1", "State": "exited", "ImageID": format!("sha256:{id}")});
        let all = inventory(&[user("app"), user("held")], ResourceKind::Image, &images);
        assert_eq!(plan(&all, false), "old stale step");
        assert_eq!(plan(&all, true), "old stale step base");
    }

    #[test]
    fn named_volumes_need_a_choice_and_external_ones_are_never_planned() {
        let volume = |name: &str| json!({"Name": name, "Driver": "local"});
        let volumes = [
            volume(&"a".repeat(64)),
            volume("named"),
            volume("mounted"),
            json!({"Name": "nfs", "Driver": "local", "Options": {"type": "nfs"}}),
            json!({"Name": "cloud", "Driver": "ebs"}),
        ];
        let stopped = json!({"Id": "1", "State": "exited", "Mounts": [{"Name": "mounted"}]});
        let all = inventory(&[stopped], ResourceKind::Volume, &volumes);
        assert_eq!([plan(&all, false), plan(&all, true)], ["aaaaaaaa", "aaaaaaaa named"]);
    }

    #[test]
    fn networks_of_stopped_containers_and_active_containers_are_kept() {
        let networks = ["bridge", "wanted", "idle"].map(|name| json!({"Id": format!("{name}1"), "Name": name}));
        let created = json!({"Id": "1", "NetworkSettings": {"Networks": {"wanted": {"NetworkID": ""}}}});
        assert_eq!(
            plan(&inventory(&[created], ResourceKind::Network, &networks), true),
            "idle1"
        );
        let states = [
            "running",
            "paused",
            "restarting",
            "exited",
            "created",
            "stopping",
            "strange",
        ];
        let containers = states.map(|state| json!({"Id": state, "State": state}));
        assert_eq!(
            plan(&inventory(&[], ResourceKind::Container, &containers), true),
            "exited created"
        );
    }

    #[test]
    fn a_resource_that_changed_after_the_preview_is_kept() {
        let parse = |containers: &[Value], tags: &[&str]| {
            inventory(containers, ResourceKind::Image, &[image("a", "", tags)])
                .resources
                .remove(0)
        };
        let refusal = |current| check(&parse(&[], &[]), &current, &HashSet::new()).map_err(|error| error.to_string());
        assert_eq!(refusal(parse(&[], &[])), Ok(()));
        assert!(
            refusal(parse(&[], &["keep:1"]))
                .unwrap_err()
                .contains("its tags changed")
        );
        let user = json!({"Names": ["/proxy/web", "/web"], "ImageID": "sha256:a"});
        assert!(
            refusal(parse(&[user], &[]))
                .unwrap_err()
                .contains("container web began")
        );
    }
}
