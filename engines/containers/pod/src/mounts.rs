//! Maps a container's `volumeMounts` to preopened directories.

use std::{
    fs, io,
    os::fd::OwnedFd,
    path::{Component, Path, PathBuf},
};

use k8s_openapi::api::core::v1::Container;
use rustix::{
    fs::{Mode, OFlags},
    io::Errno,
};

use crate::{ResourceError, environment::Environment, pod::PodRun, validate::is_contained};

/// A directory that a guest can use.
#[derive(Debug, Clone)]
pub(crate) struct Mount {
    pub(crate) guest_path: PathBuf,
    pub(crate) is_read_only: bool,
    pub(crate) is_host_path: bool,
    /// A directory that guests cannot replace.
    root: PathBuf,
    /// The volume below `root`, and whether to create it.
    volume: (PathBuf, bool),
    sub_path: PathBuf,
    /// Whether the runner writes the volume's files.
    is_projected: bool,
}

impl Mount {
    /// Opens the directory. Symbolic links below the root are refused, because a guest may have created them.
    pub(crate) fn open(&self) -> io::Result<OwnedFd> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let mut path = self.root.clone();
        let failed = |path: &Path, errno| match errno {
            Errno::NOTDIR | Errno::LOOP => io::Error::other(format!("{} is a file or a symbolic link", path.display())),
            _ => io::Error::other(format!("cannot open {}: {}", path.display(), io::Error::from(errno))),
        };
        let mut dir = rustix::fs::open(&path, flags, Mode::empty()).map_err(|errno| failed(&path, errno))?;
        for (relative, should_create) in [(&self.volume.0, self.volume.1), (&self.sub_path, true)] {
            for name in relative
                .components()
                .filter(|part| matches!(part, Component::Normal(_)))
            {
                path.push(name);
                if should_create {
                    let _reported_by_open = rustix::fs::mkdirat(&dir, name.as_os_str(), Mode::from_raw_mode(0o755));
                }
                let next = rustix::fs::openat(&dir, name.as_os_str(), flags | OFlags::NOFOLLOW, Mode::empty());
                dir = next.map_err(|errno| failed(&path, errno))?;
            }
        }
        Ok(dir)
    }
}

/// Splits a host path into the outermost allowed directory that contains it and the rest.
pub(crate) fn split_host_path(path: &str, allowed: &[PathBuf]) -> Option<(PathBuf, PathBuf)> {
    let split = |prefix: &PathBuf| Some((prefix.clone(), Path::new(path).strip_prefix(prefix).ok()?.to_owned()));
    allowed
        .iter()
        .filter(|prefix| prefix.is_absolute())
        .filter_map(split)
        .min()
}

/// Returns a container's mounts, without any I/O.
pub(crate) fn resolve(pod: &PodRun, container: &Container, env: &mut Environment) -> Result<Vec<Mount>, ResourceError> {
    let object = pod.object();
    let mut mounts = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let mut volumes = object.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let Some(volume) = volumes.find(|volume| volume.name == mount.name) else {
            continue;
        };
        let sub_path = match mount
            .sub_path_expr
            .as_deref()
            .filter(|expression| !expression.is_empty())
        {
            Some(expression) => env.expand(expression)?,
            None => mount.sub_path.clone().unwrap_or_default(),
        };
        if !is_contained(&sub_path) || mount.sub_path_expr.is_some() && sub_path.contains("$(") {
            let expected = "expected defined variables and a relative path without `..`";
            return Err(ResourceError(format!(
                "invalid subPathExpr of volume \"{}\": {expected}",
                mount.name
            )));
        }
        let (root, relative, should_create) = match &volume.host_path {
            Some(source) => {
                let split = split_host_path(&source.path, &pod.shared.config.allowed_host_paths);
                let (root, rest) =
                    split.ok_or_else(|| ResourceError(format!("hostPath {} is not allowed", source.path)))?;
                (root, rest, source.type_.as_deref() == Some("DirectoryOrCreate"))
            }
            None => (pod.dir.clone(), Path::new("volumes").join(&volume.name), true),
        };
        let is_projected = crate::volumes::is_projected(volume);
        mounts.push(Mount {
            guest_path: Path::new("/").join(&mount.mount_path).components().collect(),
            is_read_only: is_projected || mount.read_only == Some(true),
            is_host_path: volume.host_path.is_some(),
            root,
            volume: (relative, should_create),
            sub_path: sub_path.into(),
            is_projected,
        });
    }
    Ok(mounts)
}

/// Adapts mounts to WASI, which has only directories and no working directory. Blocks.
///
/// A single projected file is copied to a directory below `scratch`, which is mounted as the file's parent. The working
/// directory is also mounted as `.`, against which C libraries resolve relative paths.
pub(crate) fn adapt(mounts: Vec<Mount>, scratch: &Path, working_dir: Option<&str>) -> io::Result<Vec<Mount>> {
    let source = |mount: &Mount| mount.root.join(&mount.volume.0).join(&mount.sub_path);
    let (files, mut mounts): (Vec<_>, Vec<_>) = mounts
        .into_iter()
        .partition(|mount| mount.is_projected && source(mount).is_file());
    let directories = mounts.len();
    for file in files {
        let parent = file.guest_path.parent().unwrap_or(Path::new("/"));
        if let Some(outer) = mounts
            .iter()
            .take(directories)
            .find(|mount| parent.starts_with(&mount.guest_path))
        {
            let (file, outer) = (file.guest_path.display(), outer.guest_path.display());
            return Err(io::Error::other(format!(
                "unsupported mount of the file {file} inside the volume at {outer}"
            )));
        }
        let dir = scratch.join(parent.strip_prefix("/").unwrap_or(parent));
        qd_os::private::create_dir_all(&dir)?;
        fs::copy(source(&file), dir.join(file.guest_path.file_name().unwrap_or_default()))?;
        if !mounts.iter().any(|mount| mount.guest_path == parent) {
            let (volume, sub_path) = Default::default();
            mounts.push(Mount {
                guest_path: parent.to_owned(),
                root: dir,
                volume,
                sub_path,
                ..file
            });
        }
    }
    let Some(dir) = working_dir.map(Path::new).filter(|dir| dir.parent().is_some()) else {
        return Ok(mounts);
    };
    if mounts.iter().any(|mount| mount.guest_path.parent().is_none()) {
        return Err(io::Error::other(
            "unsupported workingDir: it must be / when a volume is mounted at /",
        ));
    }
    let within = mounts
        .iter()
        .filter_map(|mount| Some((mount, dir.strip_prefix(&mount.guest_path).ok()?)));
    if let Some((mount, rest)) = within.max_by_key(|(mount, _)| &mount.guest_path) {
        mounts.push(Mount {
            guest_path: ".".into(),
            sub_path: mount.sub_path.join(rest),
            ..mount.clone()
        });
    }
    Ok(mounts)
}
