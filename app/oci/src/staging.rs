//! Makes bind sources reachable for a container whose root user may not enter their directories.
//!
//! libcontainer opens a source by its path, after it has entered the user namespace. Such sources are therefore first
//! bound to an open directory, in a temporary mount namespace that no other process sees.

use std::{
    env,
    fs::{self, File},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::MetadataExt,
    },
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use libcontainer::{
    oci_spec::runtime::{LinuxIdMapping, LinuxNamespaceType, Mount, Spec},
    rootfs::utils::is_bind,
    syscall::{
        linux::{MOVE_MOUNT_F_EMPTY_PATH, MOVE_MOUNT_T_EMPTY_PATH},
        syscall::create_syscall,
    },
};
use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, setns, unshare},
    unistd,
};

use crate::{mounts::has_option, spec, state::is_rootless};

/// A mount point that every user may enter. It stops propagating to the host, so it is one that hooks do not mount in.
const PARENT: &str = "/dev/shm";

/// The temporary mount namespace. Dropping the guard returns to the original one.
pub(crate) struct StagingGuard {
    namespace: File,
    cwd: PathBuf,
    dir: PathBuf,
}

impl Drop for StagingGuard {
    fn drop(&mut self) {
        let _ = setns(&self.namespace, CloneFlags::CLONE_NEWNS);
        let _ = env::set_current_dir(&self.cwd);
        let _ = fs::remove_dir(&self.dir);
    }
}

/// Replaces the unreachable sources in `config`. The guard must live until the container's mounts exist.
pub(crate) fn stage_sources(config: &mut Spec) -> Result<Option<StagingGuard>> {
    let linux = spec::linux(config)?;
    let mut namespaces = linux.namespaces().iter().flatten();
    if is_rootless() || !namespaces.any(|namespace| namespace.typ() == LinuxNamespaceType::User) {
        return Ok(None);
    }
    let (uid, gid) = (host_root(linux.uid_mappings()), host_root(linux.gid_mappings()));
    let mounts = config.mounts_mut().iter_mut().flatten().filter(|entry| is_bind(entry));
    // libcontainer reports a missing source.
    let resolved = mounts.filter_map(|entry| Some((fs::canonicalize(entry.source().as_ref()?).ok()?, entry)));
    let (mut staged, open): (Vec<_>, Vec<_>) = resolved.partition(|(source, _)| !is_reachable(source, uid, gid));
    if staged.is_empty() {
        return Ok(None);
    }
    let parent = fs::canonicalize(PARENT).with_context(|| format!("cannot open {PARENT}"))?;
    // A recursive bind of a parent would otherwise include the staged mounts, without their restrictions.
    staged.extend(open.into_iter().filter(|(source, _)| parent.starts_with(source)));
    let guard = stage(&parent, staged).with_context(|| format!("cannot prepare the bind mounts in {PARENT}"))?;
    Ok(Some(guard))
}

fn stage(parent: &Path, mounts: Vec<(PathBuf, &mut Mount)>) -> Result<StagingGuard> {
    let guard = StagingGuard {
        namespace: File::open("/proc/self/ns/mnt")?,
        cwd: env::current_dir()?,
        dir: unistd::mkdtemp(&parent.join("qd-oci-XXXXXX"))?,
    };
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(None::<&str>, parent, None::<&str>, MsFlags::MS_SLAVE, None::<&str>)?;
    let syscall = create_syscall();
    let clone = |(source, entry): &(PathBuf, &mut Mount)| {
        let recursive = if has_option(entry, "rbind") {
            libc::AT_RECURSIVE
        } else {
            0
        };
        let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | recursive.cast_unsigned();
        let tree = syscall.open_tree(libc::AT_FDCWD, source.to_str(), flags);
        tree.with_context(|| format!("cannot open {}", source.display()))
    };
    let trees = mounts.iter().map(clone).collect::<Result<Vec<OwnedFd>>>()?;
    mount(
        Some("tmpfs"),
        &guard.dir,
        Some("tmpfs"),
        MsFlags::empty(),
        Some("mode=711"),
    )?;
    for (index, ((source, entry), tree)) in mounts.into_iter().zip(trees).enumerate() {
        let path = guard.dir.join(index.to_string());
        if source.is_dir() {
            fs::create_dir(&path)?;
        } else {
            fs::write(&path, "")?;
        }
        let flags = MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH;
        syscall.move_mount(tree.as_fd(), None, File::open(&path)?.as_fd(), None, flags)?;
        entry.set_source(Some(path));
    }
    Ok(guard)
}

/// Returns the host's ID for the container's ID 0.
fn host_root(mappings: &Option<Vec<LinuxIdMapping>>) -> Option<u32> {
    let root = mappings.iter().flatten().find(|mapping| mapping.container_id() == 0);
    root.map(LinuxIdMapping::host_id)
}

/// Returns whether the modes of all directories above `source` let this user and group pass.
fn is_reachable(source: &Path, uid: Option<u32>, gid: Option<u32>) -> bool {
    let is_searchable = |dir: fs::Metadata| {
        let bit = match (Some(dir.uid()) == uid, Some(dir.gid()) == gid) {
            (true, _) => 0o100,
            (false, true) => 0o010,
            (false, false) => 0o001,
        };
        dir.mode() & bit != 0
    };
    let mut parents = source.ancestors().skip(1);
    parents.all(|dir| fs::metadata(dir).is_ok_and(is_searchable))
}
