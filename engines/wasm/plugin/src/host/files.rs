//! The directories that a plugin sees.

use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use qd_plugin_protocol::{Files, Metadata};

use super::log::Log;

const MAX_SCANNED_ENTRIES: usize = 50_000;
const SCRATCH_PREFIX: &str = "qd-plugin-";
const SCRATCH_DIRS: [&str; 3] = ["data", "tmp", "cache"];

pub(crate) struct Dirs {
    host: Mutex<PathBuf>,
    cache: PathBuf,
    /// Holds `/data` and `/tmp`.
    scratch: tempfile::TempDir,
    /// Protects `scratch` from [`remove_abandoned`] and from systemd-tmpfiles.
    _lock: File,
}

/// Removes the scratch directories that the user's killed servers have left beside `own`.
fn remove_abandoned(own: &Path) -> io::Result<()> {
    let owner = own.metadata()?.uid();
    for entry in fs::read_dir(own.join(".."))?.flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        // A directory is locked before it gets its content.
        if name.to_string_lossy().starts_with(SCRATCH_PREFIX)
            && entry
                .metadata()
                .is_ok_and(|found| found.is_dir() && found.uid() == owner)
            && SCRATCH_DIRS.iter().all(|name| path.join(name).is_dir())
            && File::open(&path).is_ok_and(|dir| dir.try_lock().is_ok())
        {
            let _removed_by_another_plugin = fs::remove_dir_all(path);
        }
    }
    Ok(())
}

impl Dirs {
    pub(crate) fn create(host: PathBuf, cache: PathBuf, log: &Log) -> io::Result<Self> {
        let mut builder = tempfile::Builder::new();
        builder
            .prefix(SCRATCH_PREFIX)
            .permissions(Permissions::from_mode(0o700));
        let scratch = builder.tempdir()?;
        let lock = File::open(scratch.path())?;
        // Without locks, as on some network file systems, nothing is removed.
        if lock.try_lock().is_ok() {
            let _unlistable = remove_abandoned(scratch.path());
        }
        for name in SCRATCH_DIRS {
            fs::create_dir(scratch.path().join(name))?;
        }
        let created = qd_os::private::create_dir_all(&cache).map(|()| cache.clone());
        let cache = created.unwrap_or_else(|error| {
            log.warn_once(format!(
                "/cache is temporary: cannot create {}: {error}",
                cache.display()
            ));
            scratch.path().join("cache")
        });
        let host = Mutex::new(host);
        Ok(Self {
            host,
            cache,
            scratch,
            _lock: lock,
        })
    }

    pub(crate) fn host(&self) -> PathBuf {
        self.host.lock().clone()
    }

    /// Returns the guest and host paths. The order fixes the descriptors, which the guest reads only once.
    pub(crate) fn mounts(&self) -> [(&'static str, PathBuf); 4] {
        [
            ("/host", self.host()),
            ("/data", self.scratch.path().join("data")),
            ("/cache", self.cache.clone()),
            ("/tmp", self.scratch.path().join("tmp")),
        ]
    }

    /// Converts a path in a command to the host's. Plugins send both kinds, so `/tmp/a` or `/data/a` can mean either.
    /// It is the host's if it lies in the working directory, or if only the host's exists.
    pub(crate) fn translate(&self, path: &str) -> PathBuf {
        let below = |(guest, host): (&str, PathBuf)| Some(host.join(Path::new(path).strip_prefix(guest).ok()?));
        let (host, real) = (self.host(), self.host().join(path));
        let is_inside = real.starts_with(&host) && (host.parent().is_some() || real.exists());
        let mounted = self.mounts().into_iter().find_map(below);
        let mounted = mounted.filter(|mounted| !is_inside && (mounted.exists() || !real.exists()));
        mounted.unwrap_or(real).components().collect()
    }

    /// Changes `/host`, and returns its new path.
    pub(crate) fn change_host(&self, path: &str) -> io::Result<PathBuf> {
        let path = self.host().join(path);
        fs::read_dir(&path)?;
        self.host.lock().clone_from(&path);
        Ok(path)
    }

    /// Lists a directory in `/host`, without following its links.
    pub(crate) fn scan(&self, path: &str, log: &Log) -> io::Result<Files> {
        let outside = |_| io::Error::other(format!("cannot scan {path}: it is outside /host"));
        let root = self.host().canonicalize()?;
        let dir = root
            .join(Path::new(path).strip_prefix("/host").map_err(outside)?)
            .canonicalize()?;
        let guest_dir = Path::new("/host").join(dir.strip_prefix(&root).map_err(outside)?);
        let mut files = Files::default();
        for entry in fs::read_dir(&dir)?.flatten() {
            if files.paths.len() == MAX_SCANNED_ENTRIES {
                log.warn_once(format!(
                    "only {MAX_SCANNED_ENTRIES} entries of {} are listed",
                    dir.display()
                ));
                break;
            }
            (files.paths).push(guest_dir.join(entry.file_name()).to_string_lossy().into_owned());
            let metadata = entry.metadata().map(|metadata| Metadata {
                is_set: true,
                is_dir: metadata.is_dir(),
                is_file: metadata.is_file(),
                is_symlink: metadata.is_symlink(),
                len: metadata.len(),
            });
            files.metadata.push(metadata.unwrap_or_default());
        }
        Ok(files)
    }
}
