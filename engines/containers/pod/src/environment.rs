//! A container's environment and arguments, and the downward API.

use std::collections::BTreeMap;

use indexmap::IndexMap;
use k8s_openapi::api::core::v1::{Container, EnvVarSource, ObjectFieldSelector, Pod, ResourceFieldSelector};
use qd_core::kube_quantity::parse_millis;
use qd_image::RunConfig;

use crate::{ResourceError, pod::PodRun, quantity, resources::DataRef};

/// Limits the environment and the arguments, since each `$(VAR)` can double a value.
const MAX_EXPANDED_BYTES: usize = 4 << 20;

/// Environment variables in the order of their first definition.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    pub(crate) variables: IndexMap<String, String>,
    expanded_bytes: usize,
}

impl Environment {
    /// Resolves `envFrom` and `env`. Later definitions override earlier ones.
    pub(crate) async fn resolve(pod: &PodRun, container: &Container) -> Result<Self, ResourceError> {
        let mut env = Self::default();
        for source in container.env_from.iter().flatten() {
            let map = source
                .config_map_ref
                .iter()
                .map(|map| DataRef::config_map(&map.name, map.optional));
            let secret = source
                .secret_ref
                .as_ref()
                .map(|secret| DataRef::secret(&secret.name, secret.optional));
            let Some(reference) = map.chain(secret).next() else {
                continue;
            };
            for (key, value) in reference.fetch(pod, false).await? {
                env.set(format!("{}{key}", source.prefix.as_deref().unwrap_or_default()), value)?;
            }
        }
        for variable in container.env.iter().flatten() {
            let value = match &variable.value_from {
                Some(source) => value_from(pod, container, source).await?,
                None => Some(env.expand(variable.value.as_deref().unwrap_or_default())?.into_bytes()),
            };
            if let Some(value) = value {
                env.set(variable.name.clone(), value)?;
            }
        }
        Ok(env)
    }

    fn set(&mut self, name: String, value: Vec<u8>) -> Result<(), ResourceError> {
        let Some(value) = String::from_utf8(value).ok().filter(|value| !value.contains('\0')) else {
            return Err(ResourceError(format!(
                "invalid value of variable {name}: expected UTF-8 without NUL bytes"
            )));
        };
        self.count(name.len() + value.len())?;
        self.variables.insert(name, value);
        Ok(())
    }

    fn count(&mut self, bytes: usize) -> Result<(), ResourceError> {
        self.expanded_bytes += bytes;
        if self.expanded_bytes > MAX_EXPANDED_BYTES {
            return Err(ResourceError(
                "the variables and their expansions exceed 4 MiB".to_owned(),
            ));
        }
        Ok(())
    }

    /// Adds a variable that the manifest may override and cannot refer to.
    pub(crate) fn set_default(&mut self, name: &str, value: &str) {
        self.variables
            .entry(name.to_owned())
            .or_insert_with(|| value.to_owned());
    }

    /// Replaces `$(NAME)` as the kubelet does: an unknown name stays as written, and `$$` becomes `$`.
    pub(crate) fn expand(&mut self, mut text: &str) -> Result<String, ResourceError> {
        let mut result = String::new();
        // Searching for `)` after the last one would take quadratic time.
        let tail = text.rsplit(')').next().map_or(0, str::len);
        while let Some((before, after)) = text.split_once('$') {
            result += before;
            let reference = after.strip_prefix('(').filter(|rest| rest.len() > tail);
            text = if let Some((name, rest)) = reference.and_then(|rest| rest.split_once(')')) {
                self.count(self.variables.get(name).map_or(0, String::len))?;
                result += self.variables.get(name).unwrap_or(&format!("$({name})"));
                rest
            } else {
                result.push('$');
                after.strip_prefix('$').unwrap_or(after)
            };
        }
        Ok(result + text)
    }

    /// Returns `argv`. Without a command in the container or the image, `argv[0]` is the container's name.
    pub(crate) fn arguments(&mut self, container: &Container, image: &RunConfig) -> Result<Vec<String>, ResourceError> {
        let mut expand = |words: &Option<Vec<String>>| words.iter().flatten().map(|word| self.expand(word)).collect();
        let (command, args): (Result<Vec<_>, _>, Result<Vec<_>, _>) =
            (expand(&container.command), expand(&container.args));
        let (mut command, mut args) = (command?, args?);
        if command.is_empty() {
            command.clone_from(&image.entrypoint);
            let names_program = !image.cmd.is_empty() && args.first().is_none_or(|word| word.ends_with(".wasm"));
            if command.is_empty() && !names_program {
                command.push(container.name.clone());
            }
            if args.is_empty() {
                args.clone_from(&image.cmd);
            }
        }
        Ok([command, args].concat())
    }
}

async fn value_from(
    pod: &PodRun,
    container: &Container,
    source: &EnvVarSource,
) -> Result<Option<Vec<u8>>, ResourceError> {
    let (reference, key) = match (&source.config_map_key_ref, &source.secret_key_ref) {
        (Some(map), _) => (DataRef::config_map(&map.name, map.optional), &map.key),
        (_, Some(secret)) => (DataRef::secret(&secret.name, secret.optional), &secret.key),
        _ => {
            return downward(
                pod,
                &container.name,
                source.field_ref.as_ref(),
                source.resource_field_ref.as_ref(),
            )
            .map(Some);
        }
    };
    reference.select(&reference.fetch(pod, false).await?, key)
}

/// Returns a value of the downward API. `container` is the default for a resource's `containerName`.
pub(crate) fn downward(
    pod: &PodRun,
    container: &str,
    field_ref: Option<&ObjectFieldSelector>,
    resource_ref: Option<&ResourceFieldSelector>,
) -> Result<Vec<u8>, ResourceError> {
    let (object, config) = (pod.object(), &pod.shared.config);
    let Some(selector) = resource_ref else {
        let value = field_ref.and_then(|selector| field(&object, &config.node_ip.to_string(), &selector.field_path));
        return value
            .map(String::into_bytes)
            .ok_or_else(|| ResourceError("expected fieldRef or resourceFieldRef".to_owned()));
    };
    let name = selector
        .container_name
        .as_deref()
        .filter(|name| !name.is_empty())
        .unwrap_or(container);
    let container = crate::pod::containers(&object).find(|container| container.name == name);
    let container =
        container.ok_or_else(|| ResourceError(format!("container \"{name}\" of resourceFieldRef not found")))?;
    let (kind, resource) = selector.resource.split_once('.').unwrap_or_default();
    let limit = quantity::limit(container, resource);
    let request = || parse_millis(&container.resources.as_ref()?.requests.as_ref()?.get(resource)?.0);
    let millis = match (kind, resource) {
        ("requests", _) => request().or(limit).unwrap_or(0),
        (_, "memory") => limit.unwrap_or(u128::from(config.default_memory_limit) * 1000),
        // A guest has one thread.
        _ => limit.unwrap_or(1000),
    };
    let divisor = selector
        .divisor
        .as_ref()
        .and_then(|divisor| parse_millis(&divisor.0))
        .filter(|divisor| *divisor > 0);
    Ok(millis.div_ceil(divisor.unwrap_or(1000)).to_string().into_bytes())
}

/// Returns the value of a `fieldPath`, or `None` if the downward API does not have it.
pub(crate) fn field(pod: &Pod, ip: &str, path: &str) -> Option<String> {
    let (metadata, spec) = (&pod.metadata, pod.spec.as_ref()?);
    let lines = |map: &Option<BTreeMap<String, String>>| {
        let line = |(key, value): (&String, &String)| format!("{key}={}", serde_json::Value::from(value.as_str()));
        Some(Vec::from_iter(map.iter().flatten().map(line)).join("\n"))
    };
    let value = match (path, path.strip_suffix("']").and_then(|path| path.split_once("['"))) {
        (_, Some(("metadata.labels", key))) => metadata.labels.as_ref().and_then(|map| map.get(key).cloned()),
        (_, Some(("metadata.annotations", key))) => metadata.annotations.as_ref().and_then(|map| map.get(key).cloned()),
        ("metadata.labels", _) => lines(&metadata.labels),
        ("metadata.annotations", _) => lines(&metadata.annotations),
        ("metadata.name", _) => metadata.name.clone(),
        ("metadata.namespace", _) => metadata.namespace.clone(),
        ("metadata.uid", _) => metadata.uid.clone(),
        ("spec.nodeName", _) => spec.node_name.clone(),
        ("spec.serviceAccountName", _) => spec.service_account_name.clone().or(Some("default".to_owned())),
        ("status.hostIP" | "status.hostIPs" | "status.podIP" | "status.podIPs", _) => Some(ip.to_owned()),
        _ => return None,
    };
    Some(value.unwrap_or_default())
}
