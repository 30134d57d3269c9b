//! Restarts a container. One of Compose is replaced if its files have changed, since a restart keeps the old settings.

use std::fs;

use qd_host_model::Container;
use qd_inspect::files::{join, modified};
use serde_yaml_ng::Value;

use crate::{
    command::{CommandLine, has_trusted_owners, is_installed},
    plan::{Plan, Verb},
    resolve::{Machine, ManagedService},
};

/// The client of `qd container run`.
pub(crate) const OWN_CLIENT: &str = "qd container";
/// Compose as a program of its own, where it is not a plugin of `docker`.
const STANDALONE: &str = "docker-compose";

/// The command that manages one container.
pub(crate) struct ContainerClient<'a> {
    container: &'a Container,
    needs_root: bool,
    /// The path of qd, which is the client of its own containers.
    executable: String,
}

impl<'a> ContainerClient<'a> {
    /// Checks that the client reaches this container. With `DOCKER_HOST` or a context, it may reach another of that name.
    pub(crate) fn connect(container: &'a Container, machine: &Machine) -> Result<Self, String> {
        let client = Self {
            container,
            needs_root: machine.denied_clients.contains(&container.client),
            executable: machine.executable.clone(),
        };
        if container.client == OWN_CLIENT || client.current_id().as_ref() == Some(&container.id) {
            return Ok(client);
        }
        Err(format!(
            "`{}` does not reach this container; check that it is installed, and its host or context",
            container.client
        ))
    }

    /// Returns the ID of the container that now has its name.
    fn current_id(&self) -> Option<String> {
        self.command(&["container", "inspect", "--format={{.Id}}", &self.container.name])
            .query()
    }

    /// Returns whether the runtime removes the container once that has ended.
    pub(crate) fn is_auto_removed(&self) -> bool {
        let inspect = if self.container.client == OWN_CLIENT {
            &["inspect"][..]
        } else {
            &["container", "inspect"]
        };
        let json = self.command(inspect).with(&[&self.container.name]).query();
        let inspected: serde_json::Value = serde_json::from_str(&json.unwrap_or_default()).unwrap_or_default();
        inspected.get(0).unwrap_or(&inspected)["HostConfig"]["AutoRemove"] == true
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> CommandLine {
        if self.container.client == OWN_CLIENT {
            CommandLine::new(&self.executable, &["container"]).with(arguments)
        } else {
            CommandLine::with_rights(self.needs_root, self.container.client, arguments)
        }
    }

    /// Returns the Compose command with the options that started the container's project.
    ///
    /// Only Docker's Compose is supported. podman-compose lacks some options, and its `up` can replace other services.
    pub(crate) fn compose(&self) -> Option<CommandLine> {
        let container = self.container;
        let directory = container
            .project_directory
            .as_deref()
            .filter(|_| !container.is_one_off && container.client == "docker")?;
        let plugin = self.command(&["compose"]);
        let mut command = if plugin.clone().with(&["version"]).query().is_some() {
            plugin
        } else {
            is_installed(STANDALONE).then(|| CommandLine::with_rights(self.needs_root, STANDALONE, &[]))?
        };
        command = command.with(&["-p", container.project.as_deref()?]);
        let files = compose_files(container);
        if files
            .first()?
            .rsplit_once('/')
            .is_none_or(|(parent, _)| parent != directory)
        {
            command = command.with(&["--project-directory", directory]);
        }
        for file in &files {
            command = command.with(&["-f", file]);
        }
        for file in &container.compose_env_files {
            command = command.with(&["--env-file", &join(directory, file)]);
        }
        Some(command)
    }
}

fn compose_files(container: &Container) -> Vec<String> {
    let directory = container.project_directory.as_deref().unwrap_or("/");
    container
        .compose_files
        .iter()
        .map(|file| join(directory, file))
        .collect()
}

/// Returns the paths in a service's `env_file`, which is a path, a list of paths, or a list of maps.
fn env_files(compose_text: &str, service: &str) -> Vec<String> {
    let mut document: Value = serde_yaml_ng::from_str(compose_text).unwrap_or_default();
    let _unmerged = document.apply_merge();
    let value = &document["services"][service]["env_file"];
    let entries = value.as_sequence().map_or(std::slice::from_ref(value), Vec::as_slice);
    let paths = entries
        .iter()
        .filter_map(|entry| entry.as_str().or_else(|| entry["path"].as_str()));
    paths.map(str::to_owned).collect()
}

/// Returns the Compose files and env files from which a container was created.
pub(crate) fn definition_files(container: &Container) -> Vec<String> {
    let Some((directory, service)) = container.project_directory.as_ref().zip(container.service.as_ref()) else {
        return Vec::new();
    };
    let mut files = compose_files(container);
    let texts = Vec::from_iter(files.iter().filter_map(|path| fs::read_to_string(path).ok()));
    let listed = texts.iter().flat_map(|text| env_files(text, service));
    let dotenv = container.compose_env_files.is_empty().then(|| ".env".to_owned());
    let variables = listed.chain(container.compose_env_files.iter().cloned()).chain(dotenv);
    files.extend(variables.map(|path| join(directory, &path)));
    files
}

/// Returns the plan that restarts a container, or that replaces it if that is allowed and its definition is newer.
pub(crate) fn restart_plan(client: &ContainerClient<'_>, machine: &Machine, may_recreate: bool) -> Plan {
    let container = client.container;
    let mut plan = Plan::new(Verb::Restart, client.command(&["restart", &container.name]));
    let is_newer = |path: &String| fs::metadata(path).is_ok_and(|file| modified(&file) > container.created_at);
    let changed = definition_files(container)
        .into_iter()
        .find(is_newer)
        .filter(|_| may_recreate);
    // An image can set this label, and Compose would take `--remove-orphans` for an option.
    let service = container.service.as_deref().filter(|name| !name.starts_with('-'));
    let Some((file, service)) = changed.zip(service) else {
        return plan;
    };
    let Some(compose) = client.compose() else {
        plan.warnings.push(format!(
            "A restart does not apply the changes in {file}, and qd cannot run this project's Compose."
        ));
        return plan;
    };
    // Without --no-deps, Compose would also replace the services that this one needs.
    let mut up = compose.with(&["up", "-d", "--no-deps"]);
    let is_replica =
        |other: &Container| other.shares_project(container) && other.service == container.service && !other.is_one_off;
    let replicas = machine.containers.iter().filter(|other| is_replica(other)).count();
    if replicas > 1 {
        up = up.with(&["--scale", &format!("{service}={replicas}")]);
        plan.warnings
            .push(format!("This replaces all {replicas} containers of {service}."));
    }
    plan.commands = vec![up.with(&[service])];
    plan.is_recreation = true;
    if let Some(foreign) = compose_files(container)
        .into_iter()
        .find(|path| !has_trusted_owners(path))
    {
        plan.warnings.push(format!(
            "Another user controls {foreign}, which can give a container any rights. Read it first."
        ));
    }
    plan.warnings.push(format!(
        "{file} is newer than the container, and a plain restart would not apply it."
    ));
    plan.warnings
        .push("A new container keeps only the files in its volumes.".to_owned());
    plan
}

impl ManagedService {
    /// Returns the plain restart of a running container that Compose has left as it was.
    #[must_use]
    pub fn remaining_restart(&self, plan: &Plan) -> Option<Plan> {
        let container = self.service.container.as_ref();
        let container = container.filter(|container| plan.is_recreation && container.pid.is_some())?;
        // This fails if the name now belongs to a new container.
        let client = ContainerClient::connect(container, &self.machine).ok()?;
        Some(self.with_sign(restart_plan(&client, &self.machine, false)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_env_file_is_read() {
        let text = "
x-base: &base {env_file: shared.env}
services:
  one: {<<: *base}
  two: {env_file: [a.env, {path: b.env, required: false}]}
  three: {image: shop}";
        assert_eq!(env_files(text, "one"), ["shared.env"]);
        assert_eq!(env_files(text, "two"), ["a.env", "b.env"]);
        assert!(env_files(text, "three").is_empty());
        assert!(env_files("services: [", "one").is_empty());
    }
}
