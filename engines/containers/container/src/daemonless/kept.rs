//! The volumes that remain after their container's removal.
//!
//! While a container exists, its volumes are directories of its root. The removal moves them to `volumes/NAME-ID`.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::{
        fs::{FileTypeExt, MetadataExt},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::SystemTime,
};

use rustix::mount::UnmountFlags;

use crate::daemonless::{
    Container, Error, Mount, Store,
    error::IoContext,
    process::{create_mount_namespace, is_rootless},
    rootfs, rootless,
    store::{FORMAT, SHORT_ID_LENGTH},
    volume,
};

/// The volumes of one removed container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptVolume {
    /// The container's name and short ID, such as `db-0123456789ab`.
    pub name: String,
    /// The directory that has each volume at its path in the container.
    pub dir: PathBuf,
    /// The time of the container's removal.
    pub kept_at: Option<SystemTime>,
    /// The names of the containers that may need the directory, such as those that mount it.
    pub used_by: Vec<String>,
}

impl Store {
    /// Lists the volumes of removed containers.
    ///
    /// # Errors
    /// When their directory exists but cannot be read.
    pub fn kept_volumes(&self) -> Result<Vec<KeptVolume>, Error> {
        let parent = self.volumes_dir();
        let operation = format!("read {}", parent.display());
        let entries = match fs::read_dir(&parent) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.context(&operation)?,
        };
        let (containers, mut volumes) = (self.list()?, Vec::new());
        for entry in entries {
            let entry = entry.context(&operation)?;
            // The sources of mounts are canonical.
            let dir = entry.path().canonicalize().context(&operation)?;
            // A removal that has failed or still runs leaves its container with a part of its data here.
            let is_user =
                |container: &&Container| self.kept_dir(container) == entry.path() || may_mount(container, &dir);
            let used_by = containers
                .iter()
                .filter(is_user)
                .map(|container| container.name.clone())
                .collect();
            volumes.push(KeptVolume {
                name: entry.file_name().to_string_lossy().into_owned(),
                dir: entry.path(),
                kept_at: entry.metadata().and_then(|metadata| metadata.modified()).ok(),
                used_by,
            });
        }
        Ok(volumes)
    }

    /// Deletes one of [`Self::kept_volumes`], if it exists.
    ///
    /// # Errors
    /// When a file cannot be removed.
    pub fn remove_kept_volume(&self, name: &str) -> Result<(), Error> {
        let found = self.kept_volumes()?.into_iter().find(|volume| volume.name == name);
        found.map_or(Ok(()), |volume| rootfs::remove_tree(&volume.dir))
    }

    /// Fails if another container, running or not, mounts any of this container's files.
    pub(crate) fn check_not_mounted(&self, container: &Container) -> Result<(), Error> {
        let dir = self
            .dir()
            .canonicalize()
            .context(format_args!("read {}", self.dir().display()))?;
        let mut others = self.list()?;
        others.retain(|other| other.id != container.id);
        let users = users(&others, &dir.join(&container.id));
        if users.is_empty() {
            return Ok(());
        }
        Err(Error::Conflict(format!(
            "cannot remove container `{}`: its files are in use by `{}`; remove the containers that mount them first",
            container.name,
            users.join("`, `")
        )))
    }

    /// Moves the volumes out of a claimed container. Returns their new directory, unless all are empty.
    pub(crate) fn keep_volumes(&self, container: &Container) -> Result<Option<PathBuf>, Error> {
        let failure = |reason: &str| {
            Error::run(format!(
                "cannot keep the volumes: {reason}; `qd container rm -v {}` deletes them",
                container.name
            ))
        };
        let has_files = rootfs::writable_layer(&self.bundle(&container.id)).exists();
        if has_files && container.format != FORMAT {
            return Err(failure("the container's record is unreadable"));
        }
        if has_files && container.started_at.is_some() && !container.config.volumes.is_empty() {
            // Only a process with one thread can enter the container's user namespace.
            let mut command = Command::new("/proc/self/exe");
            command.arg0("qd").args(["container", "monitor", "--state-dir"]);
            command.arg(self.dir()).args(["--keep-volumes", &container.id]);
            let output = command.stdin(Stdio::null()).output().context("keep the volumes")?;
            if !output.status.success() {
                return Err(failure(&rootless::child_error(&output)));
            }
        }
        Ok(Some(self.kept_dir(container)).filter(|dir| dir.exists()))
    }

    /// Moves a container's volumes to [`Self::kept_volumes`]. Repeating it after a failure is safe.
    ///
    /// Only `qd container monitor --keep-volumes` calls this, for a container that its parent has claimed.
    ///
    /// # Errors
    /// When the container's root cannot be mounted, or a file cannot be copied or moved.
    pub fn move_volumes(&self, id: &str) -> Result<(), Error> {
        let container = self.inspect(id)?;
        let (bundle, kept) = (self.bundle(&container.id), self.kept_dir(&container));
        std::env::set_current_dir(&bundle).context(format_args!("enter {}", bundle.display()))?;
        let _image = qd_image::Rootfs::lock(&container.image_root)?;
        let is_rootless = is_rootless();
        if is_rootless {
            rootless::enter_namespace(&container)?;
        }
        create_mount_namespace()?;
        rootfs::prepare(&container, is_rootless)?;
        let (root, layer) = (bundle.join("rootfs"), rootfs::writable_layer(&bundle));
        let is_overlay = layer != root;
        let mut paths = volume::resolve_all(&container.config, &root)?;
        paths.dedup_by(|path, earlier| path.starts_with(earlier));
        // A directory that the layer lacks was never changed.
        paths.retain(|path| layer.join(path).exists() && !is_empty_dir(&root.join(path)));
        if is_overlay {
            for path in &paths {
                walk(&root.join(path), copy_up)
                    .context(format_args!("copy the image's files in /{}", path.display()))?;
            }
            rustix::mount::unmount(&root, UnmountFlags::DETACH).context("unmount the container's overlay")?;
        }
        for path in &paths {
            let (destination, operation) = (kept.join(path), format!("move the volume /{}", path.display()));
            qd_os::private::create_dir_all(destination.parent().unwrap_or(&kept)).context(&operation)?;
            fs::rename(layer.join(path), &destination).context(&operation)?;
            if is_overlay {
                walk(&destination, remove_whiteout).context(&operation)?;
            }
        }
        Ok(())
    }

    fn volumes_dir(&self) -> PathBuf {
        self.dir().join("volumes")
    }

    fn kept_dir(&self, container: &Container) -> PathBuf {
        let name = format!("{}-{:.SHORT_ID_LENGTH$}", container.name, container.id);
        self.volumes_dir().join(name)
    }
}

/// Returns the names of the containers that mount a canonical directory or a part of it.
///
/// Unlike [`may_mount`], it ignores parents: one container that mounts `/` must not block every removal.
fn users(containers: &[Container], dir: &Path) -> Vec<String> {
    let is_user = |container: &&Container| {
        container
            .config
            .mounts
            .iter()
            .any(|mount| mount.source.starts_with(dir))
    };
    containers
        .iter()
        .filter(is_user)
        .map(|container| container.name.clone())
        .collect()
}

/// Returns whether a container mounts a directory, a part of it or a parent. An unreadable record may hide a mount.
fn may_mount(container: &Container, dir: &Path) -> bool {
    let overlaps = |mount: &Mount| mount.source.starts_with(dir) || dir.starts_with(&mount.source);
    container.format != FORMAT || container.config.mounts.iter().any(overlaps)
}

fn is_empty_dir(path: &Path) -> bool {
    fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_none())
}

/// Visits `root` and everything below it, without following symbolic links.
fn walk(root: &Path, visit: fn(&Path, &fs::Metadata) -> io::Result<()>) -> io::Result<()> {
    let mut pending = vec![root.to_owned()];
    while let Some(path) = pending.pop() {
        let metadata = path.symlink_metadata()?;
        visit(&path, &metadata)?;
        if metadata.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
        }
    }
    Ok(())
}

/// Makes overlayfs copy a file of the image to the writable layer, without changing it.
fn copy_up(path: &Path, metadata: &fs::Metadata) -> io::Result<()> {
    if metadata.is_file() {
        File::options().write(true).open(path).map(drop)
    } else {
        std::os::unix::fs::lchown(path, None, None)
    }
}

/// Removes the device with which overlayfs marks a deleted file of the image.
fn remove_whiteout(path: &Path, metadata: &fs::Metadata) -> io::Result<()> {
    if metadata.file_type().is_char_device() && metadata.rdev() == 0 {
        fs::remove_file(path)?;
    }
    Ok(())
}
