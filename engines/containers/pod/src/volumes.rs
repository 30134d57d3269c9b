//! Writes and refreshes the files of ConfigMap, Secret, downward API and projected volumes, and measures `emptyDir`s.

use std::{
    collections::{BTreeMap, HashMap},
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use k8s_openapi::api::core::v1::{DownwardAPIVolumeFile, KeyToPath, ServiceAccountTokenProjection, Volume};
use qd_core::{Bytes, Timestamp, kube_quantity::parse_millis};
use qd_os::atomic::{self, Fsync};

use crate::{
    ResourceError, TokenRequest, environment,
    pod::PodRun,
    quantity,
    resources::{DataRef, with_timeout},
    state_dir::blocking,
    validate::is_contained,
};

/// The ConfigMap that the API server adds to every pod's token volume.
const ROOT_CA: &str = "kube-root-ca.crt";

/// File contents by relative path.
type Contents = BTreeMap<String, Vec<u8>>;

pub(crate) fn is_projected(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
}

/// The projected volumes of one pod.
#[derive(Default)]
pub(crate) struct Projector {
    /// Tokens and their renewal times, by audience and validity.
    tokens: HashMap<(Option<String>, u64), (String, Timestamp)>,
}

impl Projector {
    /// Brings all volumes that a container mounts up to date, and returns the first error.
    pub(crate) async fn sync(&mut self, pod: &PodRun) -> Result<(), ResourceError> {
        let object = pod.object();
        let mounts = Vec::from_iter(
            crate::pod::containers(&object).flat_map(|container| container.volume_mounts.iter().flatten()),
        );
        let mut result = Ok(());
        for volume in object
            .spec
            .as_ref()
            .and_then(|spec| spec.volumes.as_deref())
            .unwrap_or_default()
        {
            if is_projected(volume) && mounts.iter().any(|mount| mount.name == volume.name) {
                let failed = |error| {
                    ResourceError(format!(
                        "MountVolume.SetUp failed for volume \"{}\": {error}",
                        volume.name
                    ))
                };
                result = result.and(self.sync_volume(pod, volume).await.map_err(failed));
            }
        }
        result
    }

    async fn sync_volume(&mut self, pod: &PodRun, volume: &Volume) -> Result<(), ResourceError> {
        let mut files = Contents::new();
        if let Some(map) = &volume.config_map {
            add_data(
                pod,
                DataRef::config_map(&map.name, map.optional),
                map.items.as_deref(),
                &mut files,
            )
            .await?;
        }
        if let Some(secret) = &volume.secret {
            let reference = DataRef::secret(secret.secret_name.as_deref().unwrap_or_default(), secret.optional);
            add_data(pod, reference, secret.items.as_deref(), &mut files).await?;
        }
        add_fields(
            pod,
            volume.downward_api.as_ref().and_then(|api| api.items.as_deref()),
            &mut files,
        )?;
        let mut is_standalone = false;
        for source in volume
            .projected
            .as_ref()
            .and_then(|projected| projected.sources.as_deref())
            .unwrap_or_default()
        {
            if let Some(projection) = &source.service_account_token {
                let token = self.token(pod, projection).await?;
                is_standalone = token.is_none();
                files.extend(token.map(|token| (projection.path.clone(), token.into_bytes())));
            }
            if let Some(map) = &source.config_map {
                let optional = if is_standalone && map.name == ROOT_CA {
                    Some(true)
                } else {
                    map.optional
                };
                add_data(
                    pod,
                    DataRef::config_map(&map.name, optional),
                    map.items.as_deref(),
                    &mut files,
                )
                .await?;
            }
            if let Some(secret) = &source.secret {
                add_data(
                    pod,
                    DataRef::secret(&secret.name, secret.optional),
                    secret.items.as_deref(),
                    &mut files,
                )
                .await?;
            }
            add_fields(
                pod,
                source.downward_api.as_ref().and_then(|api| api.items.as_deref()),
                &mut files,
            )?;
        }
        let dir = pod.dir.join("volumes").join(&volume.name);
        blocking(move || write(&dir, &files))
            .await
            .map_err(|error| ResourceError(error.to_string()))
    }

    async fn token(
        &mut self,
        pod: &PodRun,
        source: &ServiceAccountTokenProjection,
    ) -> Result<Option<String>, ResourceError> {
        let seconds = source.expiration_seconds.unwrap_or(3600).unsigned_abs();
        let (key, now) = ((source.audience.clone(), seconds), pod.emitter.clock.now().wall);
        if self.tokens.get(&key).is_none_or(|(_, renewal)| *renewal <= now) {
            let (object, expiration) = (pod.object(), Duration::from_secs(seconds));
            let audience = source.audience.as_deref().filter(|audience| !audience.is_empty());
            let token = with_timeout(pod.shared.config.resources.token(TokenRequest {
                pod: &object,
                audience,
                expiration,
            }));
            let Some(token) = token.await? else { return Ok(None) };
            pod.secrets.add(token.as_bytes());
            self.tokens.insert(key.clone(), (token, now.after(expiration / 2)));
        }
        Ok(self.tokens.get(&key).map(|(token, _)| token.clone()))
    }
}

async fn add_data(
    pod: &PodRun,
    source: DataRef<'_>,
    items: Option<&[KeyToPath]>,
    files: &mut Contents,
) -> Result<(), ResourceError> {
    let data = source.fetch(pod, true).await?;
    match items {
        None | Some([]) => files.extend(data),
        Some(items) => {
            for item in items {
                files.extend(source.select(&data, &item.key)?.map(|value| (item.path.clone(), value)));
            }
        }
    }
    Ok(())
}

fn add_fields(
    pod: &PodRun,
    items: Option<&[DownwardAPIVolumeFile]>,
    files: &mut Contents,
) -> Result<(), ResourceError> {
    for item in items.unwrap_or_default() {
        let value = environment::downward(pod, "", item.field_ref.as_ref(), item.resource_field_ref.as_ref())?;
        files.insert(item.path.clone(), value);
    }
    Ok(())
}

/// Makes `dir` hold exactly these files. Each is replaced atomically.
fn write(dir: &Path, files: &Contents) -> io::Result<()> {
    qd_os::private::create_dir_all(dir)?;
    let mut wanted = std::collections::HashSet::new();
    for (name, content) in files {
        if !is_contained(name) {
            return Err(io::Error::other(format!("invalid path `{name}`: it leaves the volume")));
        }
        let path = dir.join(name);
        if fs::read(&path).ok().as_ref() != Some(content) {
            path.parent().map_or(Ok(()), qd_os::private::create_dir_all)?;
            // No volume's name has an underscore.
            atomic::write(&path, dir.with_file_name("_next"), content, Fsync::Skip)?;
        }
        wanted.insert(path);
    }
    walk(dir)
        .filter(|(path, metadata)| !metadata.is_dir() && !wanted.contains(path))
        .try_for_each(|(path, _)| fs::remove_file(path))
}

/// Lists everything below `dir` without following symbolic links.
fn walk(dir: &Path) -> impl Iterator<Item = (PathBuf, fs::Metadata)> {
    let mut open = Vec::from_iter(fs::read_dir(dir));
    std::iter::from_fn(move || {
        loop {
            let Some(Ok(entry)) = open.last_mut()?.next() else {
                open.pop();
                continue;
            };
            let Ok(metadata) = entry.metadata() else { continue };
            if metadata.is_dir() {
                open.extend(fs::read_dir(entry.path()));
            }
            return Some((entry.path(), metadata));
        }
    })
}

/// Waits until an `emptyDir` exceeds its `sizeLimit`, and returns the eviction message.
pub(crate) async fn wait_for_overflow(pod: &PodRun) -> String {
    let object = pod.object();
    let limit = |volume: &Volume| {
        let limit = parse_millis(&volume.empty_dir.as_ref()?.size_limit.as_ref()?.0).filter(|limit| *limit > 0)?;
        Some((volume.name.clone(), quantity::units(limit)))
    };
    let limits = Vec::from_iter(
        object
            .spec
            .iter()
            .flat_map(|spec| spec.volumes.iter().flatten())
            .filter_map(limit),
    );
    while !limits.is_empty() {
        tokio::time::sleep(pod.shared.config.backoff / 5).await;
        for (name, limit) in &limits {
            let dir = pod.dir.join("volumes").join(name);
            let used = blocking(move || Ok(walk(&dir).map(|(_, metadata)| metadata.blocks() * 512).sum::<u64>())).await;
            if used.is_ok_and(|used| used > *limit) {
                return format!(
                    "Usage of EmptyDir volume \"{name}\" exceeds the limit of {}",
                    Bytes(*limit)
                );
            }
        }
    }
    std::future::pending().await
}
