//! A stored image, and the forms in which it is used.

use std::{
    fs::{self, File},
    io::{self, BufRead},
    os::fd::{AsFd, BorrowedFd},
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
};

use qd_os::{lock::LockGuard, private};

use crate::{
    Context, Error, MergedTree, Platform, Result, RunConfig, Store, User, if_exists,
    manifest::ImageMetadata,
    merge::HashingReader,
    reference::Digest,
    store::{TempDir, lock_image, open_lock},
    unpack::{open_in_root, write_tree},
};

/// A verified image in a [`Store`]. It cannot be removed while a clone of this value exists.
#[derive(Debug, Clone)]
pub struct Image {
    store: Store,
    name: String,
    metadata: Arc<ImageMetadata>,
    notices: Vec<String>,
    _lock: Arc<LockGuard>,
}

/// A WebAssembly module or component. The file exists as long as its [`Image`] does.
#[derive(Debug, Clone)]
pub struct WasmModule {
    /// The file, which must not be modified.
    pub path: PathBuf,
    /// The file's digest, `sha256:HEX`.
    pub digest: String,
}

impl Image {
    pub(crate) fn new(store: Store, name: String, metadata: ImageMetadata, lock: LockGuard) -> Self {
        let (metadata, _lock) = (Arc::new(metadata), Arc::new(lock));
        Self {
            store,
            name,
            metadata,
            notices: Vec::new(),
            _lock,
        }
    }

    pub(crate) fn with_notices(self, notices: Vec<String>) -> Self {
        Self { notices, ..self }
    }

    /// Returns the mirrors that failed and the configuration that was ignored, if this value came from a pull.
    #[must_use]
    pub fn notices(&self) -> &[String] {
        &self.notices
    }

    /// Returns the store that holds the image.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the canonical reference, such as `docker.io/library/alpine:latest`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the digest of the platform's manifest, `sha256:HEX`.
    #[must_use]
    pub fn digest(&self) -> &str {
        self.metadata.digest.as_str()
    }

    /// Returns the platform, which an artifact may lack. It can differ from this machine's if the name has no other.
    #[must_use]
    pub fn platform(&self) -> Option<&Platform> {
        self.metadata.platform.as_ref()
    }

    /// Returns a warning if the image is neither for this machine nor WebAssembly.
    #[must_use]
    pub fn platform_warning(&self) -> Option<String> {
        let host = Platform::host();
        let platform = self
            .platform()
            .filter(|own| own.architecture != "wasm" && !own.matches(&host))?;
        Some(format!("the image is for {platform}, but this machine is {host}"))
    }

    /// Returns a warning if the image has a health check, which qd never runs.
    #[must_use]
    pub fn health_check_warning(&self) -> Option<String> {
        let warning = "the image's HEALTHCHECK is unsupported and has no effect";
        self.metadata.has_health_check.then(|| warning.to_owned())
    }

    /// Returns the defaults for the image's process.
    #[must_use]
    pub fn config(&self) -> &RunConfig {
        &self.metadata.config
    }

    /// Applies the layers in a temporary directory. The result is the same with and without root, and is not cached.
    pub fn merge(&self) -> Result<MergedTree> {
        self.merge_in(self.store.temp_dir()?, &AtomicBool::new(false))
    }

    fn merge_in(&self, contents: TempDir, cancelled: &AtomicBool) -> Result<MergedTree> {
        let layers = &self.metadata.layers;
        if !layers.is_empty() && layers.iter().all(|layer| layer.diff_id.is_none()) {
            return Err(Error::Invalid(format!(
                "{} is a WebAssembly module without a file system",
                self.name
            )));
        }
        MergedTree::new(Some(contents)).build(&self.store, layers, cancelled)
    }

    /// Writes the image's files to a new or empty directory, all at once or not at all. Returns notices of losses.
    /// Setting `cancelled` stops the reading of layers.
    pub fn unpack(&self, destination: &Path, cancelled: &AtomicBool) -> Result<Vec<String>> {
        let path: PathBuf = std::path::absolute(destination)
            .context("unpack to", destination)?
            .components()
            .collect();
        if if_exists(fs::read_dir(&path))
            .context("unpack to", destination)?
            .is_some_and(|dir| dir.count() > 0)
        {
            return Err(io::ErrorKind::DirectoryNotEmpty).context("unpack to", destination);
        }
        // The rename would leave the user's shell in a deleted directory.
        if fs::canonicalize(&path).is_ok_and(|path| std::env::current_dir().is_ok_and(|dir| dir == path)) {
            return Err(Error::Invalid(
                "cannot unpack to the working directory: name a new directory".into(),
            ));
        }
        let parent = path.parent().unwrap_or(&path);
        let (tree, staging) = (self.merge_in(TempDir::new(parent)?, cancelled)?, TempDir::new(parent)?);
        let notices = write_tree(tree, &staging.path)?;
        fs::rename(&staging.path, &path)
            .context("unpack to", destination)
            .map(|()| notices)
    }

    /// Returns the flattened root directory. The first call unpacks it, and blocks until that is done.
    pub fn rootfs(&self) -> Result<Rootfs> {
        // Owners depend on who unpacks, so users and user namespaces do not share a tree.
        let mut maps = fs::read("/proc/self/uid_map").unwrap_or_default();
        let gid_map = fs::read("/proc/self/gid_map").unwrap_or_default();
        if gid_map != maps {
            maps.extend(gid_map);
        }
        let name = format!(
            "unpacked-{}-{:.8}",
            rustix::process::geteuid().as_raw(),
            Digest::from_data(&maps).hex()
        );
        let dir = self.store.image_dir(&self.metadata.digest).join(name);
        let mut notices = Vec::new();
        self.create_once(&dir, &mut |staging| {
            let root = staging.join("rootfs");
            private::create_dir_all(&root).context("create", &root)?;
            notices = write_tree(self.merge()?, &root)?;
            // After a power failure, the cache must not hold empty files.
            rustix::fs::syncfs(File::open(staging).context("open", staging)?).context("write", staging)
        })?;
        Rootfs::lock(&dir.join("rootfs")).map(|rootfs| Rootfs { notices, ..rootfs })
    }

    /// Returns the image's WebAssembly layer, or else the file that `command` or the entrypoint names. The first call
    /// for a file blocks while it is extracted.
    pub fn wasm(&self, command: Option<&str>) -> Result<WasmModule> {
        let failure = |reason: &str| Error::Invalid(format!("cannot run {} as WebAssembly: {reason}", self.name));
        let mut modules = self.metadata.layers.iter().filter(|layer| layer.is_wasm());
        match (modules.next(), modules.next()) {
            (Some(_), Some(_)) => return Err(failure("it has several modules")),
            (Some(layer), None) => {
                let (path, digest) = (self.store.blob_path(&layer.digest), layer.digest.as_str().into());
                return Ok(WasmModule { path, digest });
            }
            _ => {}
        }
        let config = self.config();
        let command = command.or(config.entrypoint.first().or(config.cmd.first()).map(String::as_str));
        let command = command.ok_or_else(|| failure("it has no WebAssembly layer and no entrypoint"))?;
        let name = format!("wasm-{}", Digest::from_data(command.as_bytes()).hex());
        let dir = self.store.image_dir(&self.metadata.digest).join(name);
        self.create_once(&dir, &mut |staging| {
            let (tree, cancelled) = (self.merge()?, AtomicBool::new(false));
            let search_path = config.env.iter().filter_map(|variable| variable.strip_prefix("PATH="));
            let mut dirs = [&config.working_dir, "/"]
                .into_iter()
                .chain(search_path.flat_map(|path| path.split(':')));
            let file = dirs.find_map(|dir| tree.open_path(&Path::new(dir).join(command)).ok());
            let file = file.ok_or_else(|| failure(&format!("`{command}` not found in the image")))?;
            let mut input = HashingReader::buffered(Box::new(file), &cancelled);
            if !input
                .fill_buf()
                .context("read", Path::new(command))?
                .starts_with(b"\0asm")
            {
                return Err(failure(&format!("`{command}` is not a WebAssembly file")));
            }
            let write = || {
                let mut module = private::create(staging.join("module.wasm"))?;
                io::copy(&mut input, &mut module).and_then(|_| module.sync_all())?;
                std::os::unix::fs::symlink(input.into_inner().digest().as_str(), staging.join("digest"))
            };
            write().context("write", staging)
        })?;
        let digest = fs::read_link(dir.join("digest")).context("read", &dir)?;
        let (path, digest) = (dir.join("module.wasm"), digest.to_string_lossy().into_owned());
        Ok(WasmModule { path, digest })
    }

    /// Creates a cached directory by renaming one that `fill` has filled. Concurrent callers wait for the first.
    fn create_once(&self, dir: &Path, fill: &mut dyn FnMut(&Path) -> Result<()>) -> Result<()> {
        if dir.exists() {
            return Ok(());
        }
        let path = dir.with_file_name("unpack.lock");
        let lock = open_lock(&path, true).and_then(|file| file.lock().map(|()| LockGuard(file)));
        let _lock = lock.context("lock", &path)?;
        if dir.exists() {
            return Ok(());
        }
        let staging = self.store.temp_dir()?;
        fill(&staging.path)?;
        fs::rename(&staging.path, dir).context("create", dir)
    }
}

/// An image's flattened root directory, which must not be modified. The image cannot be removed while this value, or a
/// copy of its descriptor in any process, is open.
#[derive(Debug)]
pub struct Rootfs {
    path: PathBuf,
    lock: File,
    notices: Vec<String>,
}

impl Rootfs {
    /// Locks a directory that [`Rootfs::path`] returned, from any process. Fails if the image has been removed.
    pub fn lock(path: &Path) -> Result<Self> {
        let lock = path
            .ancestors()
            .nth(2)
            .map(lock_image)
            .transpose()?
            .flatten()
            .filter(|_| path.is_dir());
        let lock = lock.ok_or(io::ErrorKind::NotFound).context("lock the image at", path)?;
        let (path, notices) = (path.to_owned(), Vec::new());
        Ok(Self { path, lock, notices })
    }

    /// Returns the absolute path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the losses of unpacking without root. They are reported once: a cached directory has none.
    #[must_use]
    pub fn notices(&self) -> &[String] {
        &self.notices
    }

    /// Resolves `user[:group]`, by name or number, with the image's `/etc/passwd` and `/etc/group`. Empty means root.
    pub fn resolve_user(&self, user: &str) -> Result<User> {
        crate::user::resolve(user, &|path| if_exists(open_in_root(&self.path, path)))
    }
}

impl AsFd for Rootfs {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.lock.as_fd()
    }
}
