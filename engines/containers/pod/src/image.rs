//! Finds a container's program in a local file or the image store.

use std::path::{Path, PathBuf};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use k8s_openapi::api::core::v1::Container;
use qd_core::Severity;
use qd_image::{Credentials, Image, Platform, PullOptions, PullPolicy, RunConfig, Store};

use crate::{container::StartError, events::Emitter, pod::PodRun, resources::DataRef, state_dir::blocking};

/// Prefixes of the references that the image store reads from the file system.
const LOCAL_TRANSPORTS: [&str; 3] = ["oci:", "oci-archive:", "docker-archive:"];

/// A program that is ready to be compiled.
#[derive(Default)]
pub(crate) struct ResolvedImage {
    pub(crate) path: PathBuf,
    pub(crate) id: String,
    pub(crate) config: RunConfig,
    /// Keeps `path` in the image store. `None` for a local file.
    pub(crate) stored: Option<Image>,
}

/// Returns the registry that a reference names explicitly.
fn registry(reference: &str) -> Option<&str> {
    reference
        .split_once('/')
        .map(|(host, _)| host)
        .filter(|host| host.contains(['.', ':']) || *host == "localhost")
}

/// Returns whether a reference names a file. One like `v1.0/app.wasm` does only if that file exists.
async fn is_file(reference: &str, base_dir: Option<&Path>) -> bool {
    let has_extension = reference.ends_with(".wasm") || reference.ends_with(".wat");
    if reference.starts_with(['/', '.']) || has_extension && registry(reference).is_none() && !reference.contains(':') {
        return true;
    }
    let Some(path) = base_dir.filter(|_| has_extension).map(|dir| dir.join(reference)) else {
        return false;
    };
    blocking(move || path.metadata()).await.is_ok()
}

/// Returns `imagePullPolicy`, whose default is `Always` only for the tag `latest`.
fn pull_policy(container: &Container, reference: &str) -> PullPolicy {
    let name = reference.rsplit('/').next().unwrap_or(reference);
    match container.image_pull_policy.as_deref() {
        Some("Never") => PullPolicy::Never,
        Some("Always") => PullPolicy::Always,
        None | Some("") if name.ends_with(":latest") || !name.contains(':') => PullPolicy::Always,
        _ => PullPolicy::Missing,
    }
}

pub(crate) async fn resolve(
    pod: &PodRun,
    container: &Container,
    emitter: &Emitter,
) -> Result<ResolvedImage, StartError> {
    let mut reference = container.image.clone().unwrap_or_default();
    let base_dir = pod.base_dir.as_deref().ok_or_else(|| {
        StartError::new(
            "InvalidImageName",
            format!("image \"{reference}\" is a local file, which a node does not run"),
        )
    });
    if is_file(&reference, pod.base_dir.as_deref()).await {
        let path: PathBuf = base_dir?.join(&reference).components().collect();
        return Ok(ResolvedImage {
            id: format!("file://{}", path.display()),
            path,
            ..ResolvedImage::default()
        });
    }
    if let Some((transport, path)) = LOCAL_TRANSPORTS
        .iter()
        .find_map(|prefix| Some((prefix, reference.strip_prefix(prefix)?)))
    {
        reference = format!("{transport}{}", base_dir?.join(Path::new(path)).display());
    }
    let failed = |error: &dyn std::fmt::Display| StartError::new("ErrImagePull", error);
    let (policy, dir) = (pull_policy(container, &reference), pod.shared.config.image_dir.clone());
    let wanted = reference.clone();
    let lookup = blocking(move || {
        Ok(Store::open(&dir.unwrap_or_else(Store::default_dir)).and_then(|store| {
            let image = store.find(&wanted, &Platform::wasm())?;
            Ok((store, image))
        }))
    });
    let (store, present) = lookup
        .await
        .map_err(|error| failed(&error))?
        .map_err(|error| match error {
            qd_image::Error::InvalidReference { .. } => StartError::new("InvalidImageName", error),
            _ => failed(&error),
        })?;
    let is_local = LOCAL_TRANSPORTS.iter().any(|prefix| reference.starts_with(prefix));
    let image = match (present, policy) {
        (Some(image), PullPolicy::Missing | PullPolicy::Never) if !is_local => {
            let message = format!("Container image \"{reference}\" already present on machine");
            emitter.event(Severity::Info, "Pulled", &message).await;
            image
        }
        (None, PullPolicy::Never) if !is_local => {
            let message = format!("Container image \"{reference}\" is not present with pull policy of Never");
            return Err(StartError::new("ErrImageNeverPull", message));
        }
        _ => {
            emitter
                .event(Severity::Info, "Pulling", &format!("Pulling image \"{reference}\""))
                .await;
            // An alias may lead a short name away from Docker Hub, whose login must not follow it.
            let host = qd_image::registry_host(&reference).map_err(|error| failed(&error))?;
            let options = PullOptions {
                policy: PullPolicy::Always,
                platforms: Platform::wasm(),
                plain_http: pod.shared.config.plain_http,
                credentials: match host {
                    Some(host) => credentials(pod, &host).await,
                    None => None,
                },
                ..PullOptions::default()
            };
            let image = store.get(&reference, &options).await.map_err(|error| failed(&error))?;
            emitter
                .event(
                    Severity::Info,
                    "Pulled",
                    &format!("Successfully pulled image \"{reference}\""),
                )
                .await;
            image
        }
    };
    let (id, config) = (format!("{}@{}", image.name(), image.digest()), image.config().clone());
    let command = container.command.iter().flatten().next().cloned();
    let stored = Some(image.clone());
    let module = blocking(move || image.wasm(command.as_deref()).map_err(std::io::Error::other)).await;
    Ok(ResolvedImage {
        path: module.map_err(StartError::create)?.path,
        id,
        config,
        stored,
    })
}

/// Returns the first login for `host` in the pod's `imagePullSecrets`. As in the kubelet, missing ones are skipped.
async fn credentials(pod: &PodRun, host: &str) -> Option<Credentials> {
    let object = pod.object();
    for secret in object.spec.as_ref()?.image_pull_secrets.as_deref()? {
        let data = DataRef::secret(&secret.name, Some(true))
            .fetch(pod, false)
            .await
            .unwrap_or_default();
        if let Some(credentials) = data.get(".dockerconfigjson").and_then(|json| find_login(json, host)) {
            return Some(credentials);
        }
    }
    None
}

fn find_login(docker_config: &[u8], host: &str) -> Option<Credentials> {
    let config: serde_json::Value = serde_json::from_slice(docker_config).ok()?;
    let (_, login) = config["auths"].as_object()?.iter().find(|(server, _)| {
        let server = server.rsplit("://").next().and_then(|rest| rest.split('/').next());
        server == Some(host) || host == "docker.io" && server == Some("index.docker.io")
    })?;
    let pair = match login["auth"].as_str() {
        Some(auth) => String::from_utf8(BASE64_STANDARD.decode(auth).ok()?).ok()?,
        None => format!("{}:{}", login["username"].as_str()?, login["password"].as_str()?),
    };
    let (username, password) = pair.split_once(':')?;
    Some(Credentials {
        username: username.to_owned(),
        password: password.to_owned(),
    })
}
