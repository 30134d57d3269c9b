//! Copies an image from its source into the store.

use std::{
    collections::HashSet,
    io,
    path::PathBuf,
    str::FromStr,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant, UNIX_EPOCH},
};

use futures::{FutureExt, StreamExt, TryStreamExt, stream::BoxStream};
use ring::digest::{Context as Hasher, SHA256};
use tokio::io::AsyncWriteExt;

use crate::{
    Context, Credentials, Error, Image, ImageSummary, MergedTree, Platform, Progress, ProgressCallback, Result, Store,
    blocking,
    local::{self, LocalSource},
    manifest::{Descriptor, ImageMetadata, Manifest, missing_platform, parse_json, rank},
    reference::{Digest, Reference, RemoteReference},
    registry::{Endpoint, Failure, Registry, Resolution, Route, Transport, cause, check_policy, retry},
    store::{NameRecord, TempDir},
};

/// The limit on a manifest or configuration, in bytes.
pub(crate) const MAX_DOCUMENT_SIZE: u64 = 16 << 20;
const MAX_INDEX_DEPTH: usize = 4;
const MAX_DOWNLOADS: usize = 3;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The condition under which [`Store::get`] reads an image's source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum PullPolicy {
    /// If the store lacks the image, or its layout or archive has changed.
    #[default]
    Missing,
    /// On every call. Stored layers are reused.
    Always,
    /// Not at all.
    Never,
}

impl FromStr for PullPolicy {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "missing" => Ok(Self::Missing),
            "always" => Ok(Self::Always),
            "never" => Ok(Self::Never),
            _ => Err(Error::Invalid(format!(
                "invalid pull policy `{text}`: expected missing, always or never"
            ))),
        }
    }
}

/// Options of [`Store::get`].
#[derive(Clone, Default)]
pub struct PullOptions {
    /// The condition for pulling.
    pub policy: PullPolicy,
    /// Acceptable platforms, best first (default: this machine's).
    pub platforms: Vec<Platform>,
    /// Uses HTTP instead of HTTPS for the registry, but not for its mirrors.
    pub plain_http: bool,
    /// A PEM file of CAs to trust, besides the system's and those in `certs.d`.
    pub ca_file: Option<PathBuf>,
    /// A login to use instead of Docker's and Podman's. Only the host that [`registry_host`] returns receives it.
    pub credentials: Option<Credentials>,
    /// A receiver of progress, called only if layers are downloaded.
    pub progress: Option<ProgressCallback>,
}

/// Returns the registry that an image is pulled from, apart from mirrors. `None` is a local source.
pub fn registry_host(reference: &str) -> Result<Option<String>> {
    Ok(match Resolution::find(reference)?.source? {
        Reference::Remote(remote) => Some(remote.host),
        Reference::Local(_) => None,
    })
}

impl Store {
    /// Returns an image, pulling it as the policy demands. Dropping the future cancels the pull.
    ///
    /// `reference` is `[HOST/]NAME[:TAG][@DIGEST]`, `oci:DIR[:TAG]`, `oci-archive:FILE[:TAG]` or
    /// `docker-archive:FILE[:NAME]`. `registries.conf` completes a name without a host. A stored image costs a few
    /// small reads on the calling thread.
    pub async fn get(&self, reference: &str, options: &PullOptions) -> Result<Image> {
        let Resolution { candidates, source } = Resolution::find(reference)?;
        let stamp = match &source {
            Ok(Reference::Local(source)) if options.policy != PullPolicy::Never => local::stamp(source),
            _ => None,
        };
        if options.policy != PullPolicy::Always
            && let Some(image) = self.lookup_any(&candidates, &options.platforms, stamp.as_deref())?
        {
            return Ok(image);
        }
        let reference = source?;
        let name = reference.to_string();
        if options.policy == PullPolicy::Never {
            return Err(Error::NotFound(name));
        }
        check_policy(&reference).map_err(|error| Error::Pull(name.clone(), error.into()))?;
        let result = match reference {
            Reference::Remote(remote) => pull_remote(self.clone(), remote, options.clone()).boxed().await,
            Reference::Local(local) => {
                let (store, guard) = (self.clone(), CancelGuard::default());
                let cancelled = guard.0.clone();
                match blocking(move || LocalSource::open(local, &store, &cancelled)).await {
                    Ok((source, manifest)) => {
                        let source = (Source::Local(source), manifest);
                        pull(self.clone(), name.clone(), source, stamp, options).boxed().await
                    }
                    Err(error) => Err(error),
                }
            }
        };
        // After a network failure, complete layers stay for the next attempt.
        if !result.as_ref().is_err_and(is_transient) {
            let store = self.clone();
            let _repeated_by_the_next_pull = blocking(move || store.collect_garbage()).await;
        }
        result.map_err(|e| Error::Pull(name, e.into()))
    }
}

/// Stops the work on other threads when a pull is dropped.
#[derive(Default)]
struct CancelGuard(Arc<AtomicBool>);

impl Drop for CancelGuard {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

enum Source {
    Registry(Box<Registry>),
    Local(LocalSource),
}

impl Source {
    /// Logs in to a registry, and returns it with the manifest or index that the reference selects.
    async fn connect(endpoint: Endpoint, options: PullOptions) -> Result<(Self, Vec<u8>)> {
        let (digest, transport, is_mirror) = (endpoint.remote.digest.clone(), endpoint.transport, endpoint.is_mirror);
        let mut registry = blocking(move || Registry::new(endpoint, &options)).await?;
        if transport == Transport::Either {
            registry.allow_plain_http().await;
        }
        let manifest = if is_mirror {
            // The next endpoint is the better retry.
            registry.log_in().boxed().await.map_err(|failure| failure.error)?;
            let manifest = registry.manifest(digest.as_ref()).boxed().await;
            manifest.map_err(|failure| failure.error)?
        } else {
            retry(|| registry.log_in().boxed()).await?;
            retry(|| registry.manifest(digest.as_ref()).boxed()).await?
        };
        Ok((Self::Registry(registry.into()), manifest))
    }

    async fn manifest(&self, digest: &Digest) -> Result<Vec<u8>> {
        let data = match self {
            Self::Registry(registry) => retry(|| registry.manifest(Some(digest)).boxed()).await?,
            Self::Local(local) => local.read_document(local.open_blob(digest)?)?,
        };
        digest
            .verify("manifest digest", &Digest::from_data(&data))
            .map(|()| data)
    }

    /// Returns a blob's length, if it is known, and its chunks.
    async fn blob(
        &self,
        digest: &Digest,
    ) -> Result<(Option<u64>, BoxStream<'static, io::Result<bytes::Bytes>>), Failure> {
        match self {
            Self::Registry(registry) => {
                let response = registry.blob(digest).await?;
                let length = response.content_length();
                Ok((length, response.bytes_stream().map_err(io::Error::other).boxed()))
            }
            Self::Local(local) => {
                let chunks = tokio_util::io::ReaderStream::with_capacity(
                    tokio::fs::File::from(local.open_blob(digest)?),
                    1 << 20,
                );
                Ok((None, chunks.boxed()))
            }
        }
    }

    /// Downloads and verifies a blob, and then renames it to `path`. Reports the bytes received so far.
    async fn download(
        &self,
        blob: &Descriptor,
        temp: &TempDir,
        path: PathBuf,
        report: &(dyn Fn(u64) + Sync),
    ) -> Result<(), Failure> {
        let wrong_size = |size: u64| {
            let problem = if size < blob.size { "truncated" } else { "too long" };
            Error::Invalid(format!("{problem}: expected {} bytes, got {size}", blob.size))
        };
        let (length, mut chunks) = self.blob(&blob.digest).await?;
        if let Some(length) = length.filter(|&length| length != blob.size) {
            return Err(wrong_size(length).into());
        }
        let staging = temp.path.join(format!("{}.part", blob.digest.hex()));
        let mut file = tokio::fs::File::create(&staging)
            .await
            .context("write to", &temp.path)?;
        let (mut hasher, mut size) = (Hasher::new(&SHA256), 0);
        while let Some(chunk) = chunks.next().await {
            let chunk = match chunk {
                Ok(chunk) => chunk,
                // All data has arrived, and its digest decides.
                Err(_) if size == blob.size => break,
                Err(e) => {
                    return Err(Error::Unavailable(format!("interrupted after {size} bytes: {}", cause(&e))).into());
                }
            };
            size += chunk.len() as u64;
            if size > blob.size {
                break;
            }
            hasher.update(&chunk);
            file.write_all(&chunk).await.context("write to", &temp.path)?;
            report(size);
        }
        if size != blob.size {
            return Err(wrong_size(size).into());
        }
        blob.digest.verify("digest", &Digest::from_hasher(hasher))?;
        // Only `flush` reports the failure of the last write.
        file.flush().await.context("write to", &temp.path)?;
        file.sync_all().await.context("write to", &temp.path)?;
        Ok(tokio::fs::rename(&staging, &path).await.context("create", &path)?)
    }

    async fn download_layers(
        &self,
        layers: &[Descriptor],
        store: &Store,
        temp: &TempDir,
        options: &PullOptions,
    ) -> Result<()> {
        let (mut missing, mut seen) = (layers.to_vec(), HashSet::new());
        let is_stored = |layer: &Descriptor| {
            store
                .blob_path(&layer.digest)
                .metadata()
                .is_ok_and(|file| file.len() == layer.size)
        };
        missing.retain(|layer| !is_stored(layer) && seen.insert((layer.digest.clone(), layer.size)));
        let progress = Progress {
            layers: missing.len(),
            bytes: missing.iter().fold(0, |sum, layer| layer.size.saturating_add(sum)),
            ..Progress::default()
        };
        let state = Mutex::new((progress, vec![0; missing.len()], None::<Instant>));
        let report = |index: usize, size: u64, is_done: bool| {
            let (progress, sizes, reported) = &mut *state.lock().unwrap_or_else(PoisonError::into_inner);
            progress.bytes_done = progress.bytes_done + size - std::mem::replace(&mut sizes[index], size);
            progress.layers_done += usize::from(is_done);
            if is_done || reported.is_none_or(|time| time.elapsed() >= PROGRESS_INTERVAL) {
                *reported = Some(Instant::now());
                options.progress.iter().for_each(|callback| callback(*progress));
            }
        };
        let (missing, report) = (&missing, &report);
        let downloads = futures::stream::iter(0..missing.len()).map(Ok);
        let downloads = downloads.try_for_each_concurrent(MAX_DOWNLOADS, |index| async move {
            let (layer, received) = (&missing[index], |size| report(index, size, false));
            let result = retry(|| {
                self.download(layer, temp, store.blob_path(&layer.digest), &received)
                    .boxed()
            })
            .await;
            result.map_err(|e| Error::Layer(layer.digest.as_str().into(), e.into()))?;
            report(index, layer.size, true);
            Ok(())
        });
        downloads.await
    }
}

fn is_transient(error: &Error) -> bool {
    match error {
        Error::Layer(_, cause) => is_transient(cause),
        other => matches!(other, Error::Unavailable(_)),
    }
}

/// Returns whether the failure is this machine's, so that another endpoint would not help.
fn is_local(error: &Error) -> bool {
    match error {
        Error::Layer(_, cause) => is_local(cause),
        other => matches!(other, Error::Io(..)),
    }
}

/// Tries the mirrors and then the registry. Layers that one of them has delivered are kept for the next.
async fn pull_remote(store: Store, remote: RemoteReference, options: PullOptions) -> Result<Image> {
    let (name, host) = (Reference::Remote(remote.clone()).to_string(), remote.host.clone());
    let mut notices = Vec::new();
    let mut route = Route::find(&remote, &store.mirrors, &mut notices)?;
    if let Ok(registry) = &mut route.registry
        && options.plain_http
    {
        registry.transport = Transport::Http;
    }
    let attempt = |endpoint: Endpoint| {
        let (store, name, mut options) = (store.clone(), name.clone(), options.clone());
        options
            .credentials
            .take_if(|_| endpoint.is_mirror || endpoint.remote.host != host);
        async move {
            let source = Source::connect(endpoint, options.clone()).await?;
            pull(store, name, source, None, &options).boxed().await
        }
        .boxed()
    };
    let mut may_pass = false;
    for mirror in route.mirrors {
        let host = mirror.remote.host.clone();
        match attempt(mirror).await {
            Ok(image) => return Ok(image.with_notices(notices)),
            Err(error) if is_local(&error) => return Err(error),
            Err(error) => {
                may_pass |= is_transient(&error);
                // The flag does not apply to mirrors.
                let reason = error
                    .to_string()
                    .replace("--plain-http", "http:// or `insecure = true`");
                notices.push(format!("the mirror {host} failed: {reason}"));
            }
        }
    }
    let result = match route.registry {
        Ok(registry) => attempt(registry).await,
        Err(error) => Err(error),
    };
    match result {
        Ok(image) => Ok(image.with_notices(notices)),
        Err(error) if notices.is_empty() => Err(error),
        Err(error) => {
            let message = format!("{error} ({})", notices.join("; "));
            Err(if may_pass || is_transient(&error) {
                Error::Unavailable(message)
            } else {
                Error::Invalid(message)
            })
        }
    }
}

/// Stores the image that `data`, a manifest or index from `source`, describes.
async fn pull(
    store: Store,
    name: String,
    (source, data): (Source, Vec<u8>),
    stamp: Option<String>,
    options: &PullOptions,
) -> Result<Image> {
    let (guard, wanted) = (CancelGuard::default(), &options.platforms);
    let source_digest = Digest::from_data(&data);
    let (mut digest, mut manifest) = (source_digest.clone(), parse_json::<Manifest>("manifest", &data)?);
    let mut listed_platform = None;
    for _ in 0..MAX_INDEX_DEPTH {
        let entries = &manifest.manifests;
        if entries.is_empty() {
            break;
        }
        let ranked = entries
            .iter()
            .filter_map(|entry| Some((rank(entry.platform.as_ref(), false, wanted)?, entry)));
        let Some((_, entry)) = ranked.min_by_key(|&(rank, _)| rank) else {
            return Err(missing_platform(
                wanted,
                &Vec::from_iter(entries.iter().flat_map(|entry| &entry.platform)),
            ));
        };
        (digest, listed_platform) = (entry.digest.clone(), entry.platform.clone());
        manifest = parse_json("manifest", &source.manifest(&digest).await?)?;
    }
    let config = manifest
        .config
        .filter(|config| config.size <= MAX_DOCUMENT_SIZE)
        .ok_or_else(|| {
            Error::Invalid(
                "unsupported manifest: expected OCI or Docker schema 2 with a configuration up to 16 MiB".into(),
            )
        })?;
    let owned_store = store.clone();
    let temp = blocking(move || owned_store.temp_dir()).await?;
    let (path, ignore_progress) = (temp.path.join("config"), |_| ());
    let result = retry(|| source.download(&config, &temp, path.clone(), &ignore_progress).boxed()).await;
    result.map_err(|e| Error::Invalid(format!("configuration {}: {e}", config.digest.as_str())))?;
    let config = tokio::fs::read(&path).await.context("read", &path)?;
    let metadata = ImageMetadata::new(digest, manifest.layers, &config)?;
    let platform = listed_platform.or(metadata.platform.clone());
    if rank(platform.as_ref(), metadata.digest == source_digest, wanted).is_none() {
        return Err(missing_platform(wanted, &Vec::from_iter(&platform)));
    }
    source.download_layers(&metadata.layers, &store, &temp, options).await?;

    let summary = ImageSummary {
        name: name.clone(),
        digest: metadata.digest.as_str().into(),
        platform,
        size: metadata.layers.iter().map(|layer| layer.size).sum(),
        pulled: UNIX_EPOCH.elapsed().unwrap_or_default().as_secs(),
    };
    let cancelled = guard.0.clone();
    let publish = move || {
        drop(source);
        if store.open_image(name.clone(), &metadata.digest)?.is_none() {
            MergedTree::new(None).build(&store, &metadata.layers, &cancelled)?;
            store.add_image(&metadata, &temp)?;
        }
        store.add_name(
            &NameRecord {
                summary,
                source: source_digest,
                stamp,
            },
            &temp,
        )?;
        store
            .open_image(name.clone(), &metadata.digest)?
            .ok_or(Error::NotFound(name))
    };
    blocking(publish).await
}
