//! The directory of images: names, lookup, removal and garbage collection.

use std::{
    collections::HashSet,
    fs::{self, File, Permissions, TryLockError},
    io::{self, Write},
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use qd_os::{lock::LockGuard, private, xdg};
use rustix::process::geteuid;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Context, Error, Image, Mirror, Platform, Result, if_exists,
    manifest::{ImageMetadata, rank},
    pin,
    reference::{Digest, Reference},
    registry::Resolution,
    remove_as_subordinate,
};

/// A stored image under one of its names.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ImageSummary {
    /// The canonical reference.
    pub name: String,
    /// The digest of the platform's manifest.
    pub digest: String,
    /// The platform, which an artifact may lack.
    pub platform: Option<Platform>,
    /// The size of the layers as downloaded, in bytes.
    pub size: u64,
    /// The time of the pull in seconds since 1970.
    pub pulled: u64,
}

/// A file below `names`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NameRecord {
    #[serde(flatten)]
    pub(crate) summary: ImageSummary,
    /// The digest that the name resolved to: the index's, or the manifest's if there is no index.
    pub(crate) source: Digest,
    /// A value that changes with a local source.
    pub(crate) stamp: Option<String>,
}

/// A directory of images that any number of processes may use at once.
#[derive(Debug, Clone)]
pub struct Store {
    dir: PathBuf,
    pub(crate) mirrors: Vec<Mirror>,
}

impl Store {
    /// Returns `$QD_IMAGE_DIR`, or else `quarterdeck/images` in the XDG data directory.
    #[must_use]
    pub fn default_dir() -> PathBuf {
        let configured = std::env::var_os("QD_IMAGE_DIR").filter(|value| !value.is_empty());
        let data = xdg::DATA.find_or_home().unwrap_or_else(|| xdg::DATA.below("/"));
        configured.map_or(data.join("quarterdeck/images"), PathBuf::from)
    }

    /// Opens a store, creating it if needed. Its contents are closed to other users, because they include setuid files.
    pub fn open(dir: &Path) -> Result<Self> {
        let dir = std::path::absolute(dir).context("open the image store", dir)?;
        let store = Self {
            dir,
            mirrors: Vec::new(),
        };
        for name in ["blobs", "images", "names", "tmp"] {
            private::create_dir_all(store.path(name)).context("open the image store", &store.dir)?;
        }
        Ok(store)
    }

    /// Sets mirrors to try before any registry, instead of those that Docker and Podman are configured with.
    #[must_use]
    pub fn with_mirrors(self, mirrors: Vec<Mirror>) -> Self {
        Self { mirrors, ..self }
    }

    /// Returns the absolute path of the store.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns a stored image for the first of `platforms` that has one (default: this machine's).
    pub fn find(&self, reference: &str, platforms: &[Platform]) -> Result<Option<Image>> {
        self.lookup_any(&Resolution::find(reference)?.candidates, platforms, None)
    }

    /// Returns the stored image for which [`Image::digest`] is `digest`, even if it has lost its name.
    pub fn find_by_digest(&self, digest: &str) -> Result<Image> {
        let image = self.open_image(digest.to_owned(), &digest.to_owned().try_into()?)?;
        image.ok_or_else(|| Error::NotFound(digest.to_owned()))
    }

    /// Lists the images by name and platform.
    pub fn list(&self) -> Result<Vec<ImageSummary>> {
        let mut images: Vec<ImageSummary> = self
            .all_records()?
            .into_iter()
            .map(|(_, record)| record.summary)
            .collect();
        images.sort_by_cached_key(|image| (image.name.clone(), image.platform.as_ref().map(ToString::to_string)));
        Ok(images)
    }

    /// Returns the files of names that cannot be read, and that [`Store::list`] therefore omits.
    pub fn damaged_names(&self) -> Result<Vec<PathBuf>> {
        let mut paths = self.name_files()?;
        paths.retain(|path| !matches!(read_json::<NameRecord>(path), Ok(Some(_))) && path.exists());
        Ok(paths)
    }

    /// Removes a name with all its platforms, or all names of the image whose digest starts with 12 or more given
    /// digits. Fails if an image in use, also by a stopped container, would lose its last name.
    /// [`Store::collect_garbage`] frees the space.
    pub fn remove(&self, reference: &str) -> Result<Vec<ImageSummary>> {
        let records = self.all_records()?;
        let is_stored = |candidate: &Reference| {
            let name = candidate.to_string();
            records
                .iter()
                .any(|(_, record)| record.summary.name == name || record.has_digest_of(candidate))
        };
        // A short name that is not stored as configured may have been pulled from Docker Hub before.
        let parsed = match Resolution::find(reference)?.candidates.into_iter().find(is_stored) {
            Some(candidate) => candidate,
            None => Reference::parse(reference)?,
        };
        let (name, id) = (
            parsed.to_string(),
            format!("sha256:{}", reference.trim_start_matches("sha256:")),
        );
        let has_name = records.iter().any(|(_, record)| record.summary.name == name);
        let has_id = |record: &NameRecord| id.len() >= "sha256:".len() + 12 && record.summary.digest.starts_with(&id);
        let (removed, kept): (Vec<_>, Vec<_>) = records.into_iter().partition(|(_, record)| {
            record.summary.name == name || !has_name && (has_id(record) || record.has_digest_of(&parsed))
        });
        if removed.is_empty() {
            return Err(Error::NotFound(name));
        }
        for (_, NameRecord { summary, .. }) in &removed {
            let is_last = kept.iter().all(|(_, other)| other.summary.digest != summary.digest);
            let dir = Digest::try_from(summary.digest.clone()).map(|digest| self.image_dir(&digest));
            let Some(dir) = dir.ok().filter(|dir| is_last && dir.is_dir()) else {
                continue;
            };
            let _lock = try_lock(&dir.join("lock"))?.ok_or_else(|| Error::InUse(summary.name.clone()))?;
            if let Some(container) = pin::find_container(&dir)? {
                return Err(Error::Pinned(summary.name.clone(), container));
            }
        }
        let remove = |(path, record): (PathBuf, NameRecord)| {
            if_exists(fs::remove_file(&path))
                .context("remove", &path)
                .map(|_| record.summary)
        };
        removed.into_iter().map(remove).collect()
    }

    /// Deletes unused images without a name, their layers, and what interrupted operations left. Returns false without
    /// doing so while a pull or unpack runs.
    pub fn collect_garbage(&self) -> Result<bool> {
        let Some(_lock) = try_lock(&self.path("lock"))? else {
            return Ok(false);
        };
        let mut named = HashSet::new();
        // Unlike a listing, this fails at a name that cannot be read now, since its image would be deleted.
        for path in self.name_files()? {
            let digest =
                read_json::<NameRecord>(&path)?.and_then(|record| Digest::try_from(record.summary.digest).ok());
            named.extend(digest.map(|digest| self.image_dir(&digest)));
        }
        // One directory that cannot be removed must not keep the others.
        let remove_all = |paths: Vec<PathBuf>| {
            let results = paths.iter().map(|path| match remove_tree(path) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !geteuid().is_root() => {
                    remove_as_subordinate(path)
                }
                other => other.context("remove", path),
            });
            Vec::from_iter(results.filter_map(Result::err))
                .into_iter()
                .next()
                .map_or(Ok(()), Err)
        };
        let _repeated_below = remove_all(children(&self.path("tmp"))?);
        let mut garbage: HashSet<PathBuf> = children(&self.path("blobs"))?.into_iter().collect();
        for dir in children(&self.path("images"))? {
            if !named.contains(&dir)
                && dir.is_dir()
                && let Some(_lock) = try_lock(&dir.join("lock"))?
                && pin::find_container(&dir)?.is_none()
            {
                let mut trash = self.path("tmp").join(dir.file_name().unwrap_or_default());
                // The remains of an earlier copy of this image could not be removed.
                if trash.exists() {
                    trash = create_unique_dir(&self.path("tmp"))?;
                }
                fs::rename(&dir, trash).context("remove", &dir)?;
            } else if let Some(image) = read_json::<ImageMetadata>(&dir.join("image.json"))? {
                for layer in &image.layers {
                    garbage.remove(&self.blob_path(&layer.digest));
                }
            }
        }
        remove_all(garbage.into_iter().chain(children(&self.path("tmp"))?).collect())?;
        for dir in children(&self.path("names"))? {
            let _kept_if_not_empty = fs::remove_dir(dir);
        }
        Ok(true)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join("v1").join(name)
    }

    pub(crate) fn blob_path(&self, digest: &Digest) -> PathBuf {
        self.path("blobs").join(digest.hex())
    }

    pub(crate) fn image_dir(&self, digest: &Digest) -> PathBuf {
        self.path("images").join(digest.hex())
    }

    fn name_dir(&self, name: &str) -> PathBuf {
        self.path("names").join(Digest::from_data(name.as_bytes()).hex())
    }

    /// Creates a temporary directory. Garbage is not collected while it exists.
    pub(crate) fn temp_dir(&self) -> Result<TempDir> {
        let path = self.path("lock");
        let lock = open_lock(&path, true).and_then(|file| file.lock_shared().map(|()| LockGuard(file)));
        let lock = lock.context("lock", &path)?;
        let mut dir = TempDir::new(&self.path("tmp"))?;
        dir.lock = Some(lock);
        Ok(dir)
    }

    fn name_files(&self) -> Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for dir in children(&self.path("names"))? {
            files.extend(children(&dir)?);
        }
        Ok(files)
    }

    /// Returns the names that can be read.
    fn all_records(&self) -> Result<Vec<(PathBuf, NameRecord)>> {
        let read = |path: PathBuf| {
            read_json::<NameRecord>(&path)
                .ok()
                .flatten()
                .map(|record| (path, record))
        };
        Ok(self.name_files()?.into_iter().filter_map(read).collect())
    }

    /// Returns the first of `candidates` that is stored.
    pub(crate) fn lookup_any(
        &self,
        candidates: &[Reference],
        wanted: &[Platform],
        stamp: Option<&str>,
    ) -> Result<Option<Image>> {
        let mut results = candidates.iter().map(|reference| self.lookup(reference, wanted, stamp));
        results.find_map(Result::transpose).transpose()
    }

    /// Finds an image. With a `stamp`, one that was read from another state of its source is ignored.
    fn lookup(&self, reference: &Reference, wanted: &[Platform], stamp: Option<&str>) -> Result<Option<Image>> {
        let name = reference.to_string();
        let mut records = records(&self.name_dir(&name))?;
        if records.is_empty() && matches!(reference, Reference::Remote(remote) if remote.digest.is_some()) {
            records = self.all_records()?;
            records.retain(|(_, record)| record.has_digest_of(reference));
        }
        let ranked = records.into_iter().filter_map(|(_, record)| {
            let is_only = name.ends_with(&record.summary.digest) || record.source.as_str() == record.summary.digest;
            let rank = rank(record.summary.platform.as_ref(), is_only, wanted)?;
            (stamp.is_none() || stamp == record.stamp.as_deref()).then_some((rank, record.summary.digest))
        });
        ranked
            .min()
            .map_or(Ok(None), |(_, digest)| self.open_image(name, &digest.try_into()?))
    }

    pub(crate) fn open_image(&self, name: String, digest: &Digest) -> Result<Option<Image>> {
        let dir = self.image_dir(digest);
        let Some(lock) = lock_image(&dir)? else { return Ok(None) };
        let metadata = read_json(&dir.join("image.json"))?;
        Ok(metadata.map(|metadata| Image::new(self.clone(), name, metadata, LockGuard(lock))))
    }

    /// Adds an image whose layers are stored and verified.
    pub(crate) fn add_image(&self, image: &ImageMetadata, temp: &TempDir) -> Result<()> {
        let (staging, dir) = (temp.path.join("image"), self.image_dir(&image.digest));
        let stage = || {
            private::create_dir_all(&staging)?;
            open_lock(&staging.join("lock"), true)?;
            write_json(&staging.join("image.json"), image)?;
            match fs::rename(&staging, &dir) {
                // Another pull was faster, or the stored file is damaged.
                Err(_) if dir.exists() => fs::rename(staging.join("image.json"), dir.join("image.json")),
                other => other,
            }
        };
        stage().context("create", &dir)
    }

    /// Publishes a name. Other platforms keep it only if they come from the same index.
    pub(crate) fn add_name(&self, record: &NameRecord, temp: &TempDir) -> Result<()> {
        let (staging, dir) = (temp.path.join("name"), self.name_dir(&record.summary.name));
        // Without this lock, two pulls of a moving tag could remove each other's record.
        let lock_path = self.path("names.lock");
        let lock = open_lock(&lock_path, true).and_then(|file| file.lock().map(|()| LockGuard(file)));
        let _lock = lock.context("lock", &lock_path)?;
        let platform = record
            .summary
            .platform
            .as_ref()
            .map(ToString::to_string)
            .unwrap_or_default();
        let path = dir.join(Digest::from_data(platform.as_bytes()).hex());
        let mut outdated = records(&dir)?;
        outdated.retain(|(other_path, other)| *other_path != path && other.source != record.source);
        let publish = || {
            private::create_dir_all(&dir)?;
            write_json(&staging, record)?;
            outdated
                .iter()
                .try_for_each(|(path, _)| if_exists(fs::remove_file(path)).map(drop))?;
            fs::rename(&staging, &path)
        };
        publish().context("create", &path)
    }
}

impl NameRecord {
    /// Returns true if `reference` pins this image by digest, in the same repository.
    fn has_digest_of(&self, reference: &Reference) -> bool {
        let Reference::Remote(remote) = reference else {
            return false;
        };
        let suffix = self
            .summary
            .name
            .strip_prefix(&format!("{}/{}", remote.host, remote.repository));
        let is_pinned = |digest: &Digest| *digest == self.source || digest.as_str() == self.summary.digest;
        suffix.is_some_and(|suffix| suffix.starts_with([':', '@'])) && remote.digest.as_ref().is_some_and(is_pinned)
    }
}

/// A private directory that is removed when dropped, even if it contains read-only directories.
pub(crate) struct TempDir {
    pub(crate) path: PathBuf,
    lock: Option<LockGuard>,
}

impl TempDir {
    pub(crate) fn new(parent: &Path) -> Result<Self> {
        create_unique_dir(parent).map(|path| Self { path, lock: None })
    }
}

fn create_unique_dir(parent: &Path) -> Result<PathBuf> {
    let mut builder = tempfile::Builder::new();
    let dir = builder
        .prefix(".qd-image-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent);
    // Drops the random name from the message.
    Ok(dir
        .map_err(|e| e.kind())
        .context("create a directory in", parent)?
        .keep())
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _left_to_garbage_collection = remove_tree(&self.path);
    }
}

fn remove_tree(path: &Path) -> io::Result<()> {
    if !fs::symlink_metadata(path)?.is_dir() {
        return fs::remove_file(path);
    }
    fs::remove_dir_all(path).or_else(|_| {
        fs::set_permissions(path, Permissions::from_mode(0o700))?;
        fs::read_dir(path)?.try_for_each(|child| remove_tree(&child?.path()))?;
        fs::remove_dir(path)
    })
}

/// Treats a file in place of a directory, and the reverse, as missing.
fn if_intact<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(e) if matches!(e.kind(), io::ErrorKind::NotADirectory | io::ErrorKind::IsADirectory) => Ok(None),
        other => if_exists(other),
    }
}

pub(crate) fn children(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = if_intact(fs::read_dir(dir)).context("read", dir)?.into_iter().flatten();
    entries.map(|entry| Ok(entry.context("read", dir)?.path())).collect()
}

fn records(dir: &Path) -> Result<Vec<(PathBuf, NameRecord)>> {
    let read = |path: PathBuf| read_json(&path).map(|record| Some((path, record?))).transpose();
    children(dir)?.into_iter().filter_map(read).collect()
}

/// Reads one of the store's files. A damaged one counts as missing, so that a pull replaces it.
fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let data = if_intact(fs::read(path)).context("read", path)?;
    Ok(data.and_then(|data| serde_json::from_slice(&data).ok()))
}

fn write_json(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let mut file = private::create(path)?;
    file.write_all(&serde_json::to_vec(value)?)?;
    file.sync_all()
}

pub(crate) fn open_lock(path: &Path, create: bool) -> io::Result<File> {
    private::options().read(true).write(true).create(create).open(path)
}

fn try_lock(path: &Path) -> Result<Option<LockGuard>> {
    let file = open_lock(path, true).context("open", path)?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Ok(None),
        other => other.context("lock", path).map(|()| Some(LockGuard(file))),
    }
}

/// Marks an image as in use until the file is closed. Returns `None` if the image has been deleted.
pub(crate) fn lock_image(dir: &Path) -> Result<Option<File>> {
    let path = dir.join("lock");
    let lock = || {
        let file = open_lock(&path, false)?;
        file.lock_shared()?;
        // The directory may have been replaced while this call waited.
        Ok((file.metadata()?.ino() == fs::metadata(&path)?.ino()).then_some(file))
    };
    if_exists(lock()).map(Option::flatten).context("lock", &path)
}
