//! A private view of the machine, in which a test can write without changing anything.
//!
//! Each local file system is an overlay whose upper layer is in memory, and all else is read-only.

use std::{
    ffi::CString,
    fs::{self, File, Permissions},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{MetadataExt, PermissionsExt, chown, chroot},
    },
    path::{Path, PathBuf},
};

use qd_inspect::{ProcessDir, mounts::Mount};
use rustix::{
    fs::{Access, Mode, OFlags, StatVfsMountFlags, access},
    mount::{self, MountFlags, MountPropagationFlags},
    thread::UnshareFlags,
};
use serde::{Deserialize, Serialize};

use crate::startup::{Account, Bind, UnitDirectory, UnitView};

/// The mount point of the upper layers. Every kernel has it and no test needs it, so no directory must be created.
pub(super) const SCRATCH: &str = "/proc/fs";
const SCRATCH_OPTIONS: &std::ffi::CStr = c"mode=700,size=256m";
/// A socket does not connect through an overlay. A test must still look up users and hosts.
const NAME_SERVICE_DIRECTORIES: [&str; 5] = [
    "/run/nscd",
    "/run/nslcd",
    "/run/systemd/resolve",
    "/run/systemd/userdb",
    "/var/lib/sss/pipes",
];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct MountPoint {
    path: PathBuf,
    has_overlay: bool,
}

/// The layout of the view.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Sandbox {
    /// The mount points with their parents first.
    mounts: Vec<MountPoint>,
    /// The directories that get an overlay although they are no mount points.
    overlays: Vec<PathBuf>,
    /// The logs that are replaced by empty files. An overlay would copy each of them when the test opens it.
    logs: Vec<PathBuf>,
    unit: UnitView,
}

fn holds_local_files(mount: &Mount) -> bool {
    let is_kernels = mount.point.starts_with("/proc") || mount.point.starts_with("/sys");
    let is_local = mount.source.starts_with("/dev/") || ["tmpfs", "overlay", "rootfs", "zfs"].contains(&&*mount.kind);
    is_local && !is_kernels && !mount.needs_fuse && !mount.is_read_only
}

/// Returns the directory that needs an overlay so that this user can write at a path.
///
/// In a user namespace, an overlay cannot copy another user's directory. So it starts at the first one that this user owns.
fn writable_directory(path: &Path, uid: u32) -> Option<PathBuf> {
    let existing = path.ancestors().find_map(|part| fs::canonicalize(part).ok())?;
    let directories = || existing.ancestors().filter(|part| part.is_dir());
    let own = directories().filter(|part| part.metadata().is_ok_and(|metadata| metadata.uid() == uid));
    let shared = || {
        directories()
            .next()
            .filter(|part| access(*part, Access::WRITE_OK).is_ok())
    };
    own.last().or_else(shared).map(Path::to_owned)
}

/// Returns the flags that a copy of a mount keeps. A user namespace may not clear them.
fn kept_flags(path: &Path) -> io::Result<MountFlags> {
    let flags = rustix::fs::statvfs(path)?.f_flag;
    let pairs = [
        (StatVfsMountFlags::NOSUID, MountFlags::NOSUID),
        (StatVfsMountFlags::NODEV, MountFlags::NODEV),
        (StatVfsMountFlags::NOEXEC, MountFlags::NOEXEC),
    ];
    let kept = pairs.into_iter().filter(|(flag, _)| flags.contains(*flag));
    Ok(kept.map(|(_, flag)| flag).collect())
}

pub(super) fn make_read_only(mount_point: &Path) -> io::Result<()> {
    let flags = kept_flags(mount_point)? | MountFlags::BIND | MountFlags::RDONLY;
    Ok(mount::mount_remount(mount_point, flags, "")?)
}

/// Gives a new file the owner and mode of another.
fn copy_rights(original: &Path, copy: &Path) -> io::Result<()> {
    let metadata = original.metadata()?;
    if crate::own_uid() == 0 {
        chown(copy, Some(metadata.uid()), Some(metadata.gid()))?;
    }
    fs::set_permissions(copy, metadata.permissions())
}

/// The view while it is built, below [`SCRATCH`].
struct View {
    root: PathBuf,
    /// The number of layers and files so far, which names the next one.
    count: usize,
}

impl View {
    fn create() -> io::Result<Self> {
        mount::mount("tmpfs", SCRATCH, "tmpfs", MountFlags::empty(), SCRATCH_OPTIONS)?;
        let root = Path::new(SCRATCH).join("root");
        fs::create_dir(&root)?;
        Ok(Self { root, count: 0 })
    }

    fn target(&self, path: &Path) -> PathBuf {
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    fn new_path(&mut self) -> PathBuf {
        self.count += 1;
        Path::new(SCRATCH).join(self.count.to_string())
    }

    fn overlay(&mut self, directory: &Path) -> io::Result<()> {
        // A descriptor's path needs no escaping among the options.
        let lower = rustix::fs::open(
            directory,
            OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC,
            Mode::empty(),
        )?;
        let (upper, work) = (self.new_path(), self.new_path());
        fs::create_dir(&upper)?;
        fs::create_dir(&work)?;
        copy_rights(directory, &upper)?;
        let options = CString::new(format!(
            "lowerdir=/proc/self/fd/{},upperdir={},workdir={},index=off",
            lower.as_raw_fd(),
            upper.display(),
            work.display()
        ))?;
        let flags = kept_flags(directory)?;
        Ok(mount::mount(
            "overlay",
            self.target(directory),
            "overlay",
            flags,
            options.as_c_str(),
        )?)
    }

    /// Shows a path read-only. One that cannot be reached is left out, since the test could not reach it either.
    fn bind(&self, path: &Path) -> io::Result<()> {
        let target = self.target(path);
        if kept_flags(path).is_err() || !target.exists() {
            return Ok(());
        }
        mount::mount_bind_recursive(path, &target)?;
        make_read_only(&target)
    }

    fn replace_by_empty_file(&mut self, path: &Path) -> io::Result<()> {
        let empty = self.new_path();
        File::create(&empty)?;
        copy_rights(path, &empty)?;
        Ok(mount::mount_bind(&empty, self.target(path))?)
    }

    /// Makes it the root of this process. Unlike a plain chroot, this keeps the paths that AppArmor's rules name.
    fn enter(self) -> io::Result<()> {
        std::env::set_current_dir(&self.root)?;
        mount::mount_move(".", "/")?;
        chroot(".")?;
        std::env::set_current_dir("/")
    }
}

/// Creates namespaces. This process enters them, except that a PID namespace is only for its children.
#[allow(unsafe_code)]
pub(super) fn unshare(namespaces: UnshareFlags) -> io::Result<()> {
    // SAFETY: without FILES, every descriptor stays valid.
    Ok(unsafe { rustix::thread::unshare_unsafe(namespaces - UnshareFlags::FILES) }?)
}

fn unshare_mounts(others: UnshareFlags) -> io::Result<()> {
    let (uid, gid) = (crate::own_uid(), rustix::process::getegid().as_raw());
    let mut namespaces = UnshareFlags::NEWNS | others;
    namespaces.set(UnshareFlags::NEWUSER, uid != 0);
    unshare(namespaces)?;
    if uid != 0 {
        let own = ProcessDir::own();
        fs::write(own.path("setgroups"), "deny")?;
        fs::write(own.path("uid_map"), format!("{uid} {uid} 1"))?;
        fs::write(own.path("gid_map"), format!("{gid} {gid} 1"))?;
    }
    Ok(mount::mount_change(
        "/",
        MountPropagationFlags::PRIVATE | MountPropagationFlags::REC,
    )?)
}

fn create_directory(directory: &UnitDirectory, account: &Account) -> io::Result<()> {
    fs::create_dir_all(&directory.path)?;
    chown(&directory.path, Some(account.uid), Some(account.gid))?;
    fs::set_permissions(&directory.path, Permissions::from_mode(directory.mode))
}

/// Mounts one path of the view on another, which it creates as systemd does.
fn bind_in_view(source: &Path, destination: &Path) -> io::Result<()> {
    if source.metadata()?.is_dir() {
        fs::create_dir_all(destination)?;
    } else if !destination.exists() {
        destination.parent().map_or(Ok(()), fs::create_dir_all)?;
        File::create(destination)?;
    }
    Ok(mount::mount_bind_recursive(source, destination)?)
}

impl Sandbox {
    /// Plans the view. `paths` are those at which the test may write, which matter only without root.
    pub(super) fn plan(paths: &[PathBuf], logs: Vec<PathBuf>, unit: UnitView) -> Self {
        let uid = crate::own_uid();
        let mut table = qd_inspect::mounts::parse(&ProcessDir::own().read("mountinfo").unwrap_or_default());
        // Touching an automount point would mount it.
        table.retain(|mount| mount.is_visible && mount.kind != "autofs" && qd_os::mounts::responds(&mount.point));
        let layout = |mount: &Mount| MountPoint {
            path: mount.point.clone(),
            has_overlay: uid == 0 && holds_local_files(mount),
        };
        let mut mounts = Vec::from_iter(table.iter().map(layout));
        mounts.sort();
        let wanted = paths.iter().filter(|path| uid != 0 && qd_os::mounts::responds(path));
        let mut overlays = Vec::from_iter(wanted.filter_map(|path| writable_directory(path, uid)));
        overlays.sort();
        overlays.dedup();
        Self {
            mounts,
            overlays,
            logs,
            unit,
        }
    }

    /// Moves this process into the view, and creates further `namespaces`.
    pub(super) fn enter(&self, account: &Account, namespaces: UnshareFlags) -> io::Result<()> {
        unshare_mounts(namespaces)?;
        let mut view = View::create()?;
        for MountPoint { path, has_overlay } in &self.mounts {
            if !has_overlay || view.overlay(path).is_err() {
                view.bind(path)?;
            }
        }
        // Whatever fails from here on stays as it is in the view, which the verdict allows for.
        for directory in &self.overlays {
            let _read_only = view.overlay(directory);
        }
        for directory in NAME_SERVICE_DIRECTORIES {
            view.bind(Path::new(directory))?;
        }
        for log in &self.logs {
            let _copied = view.replace_by_empty_file(log);
        }
        view.enter()?;
        self.apply_unit(account);
        Ok(())
    }

    /// Changes the entered view as systemd would. A path that is missing is left out.
    fn apply_unit(&self, account: &Account) {
        let unit = &self.unit;
        for directory in unit.directories.iter().filter(|own| !Path::new(&own.path).exists()) {
            let _missing = create_directory(directory, account);
        }
        for Bind { source, destination } in &unit.binds {
            let _missing = bind_in_view(Path::new(source), Path::new(destination));
        }
        let writable = Vec::from_iter(unit.writable.iter().flat_map(fs::canonicalize));
        // A mount of its own keeps its flags when its parent becomes read-only.
        for path in writable.iter().filter(|_| self.has_protection()) {
            let _missing = mount::mount_bind_recursive(path, path);
        }
        for protected in unit.read_only.iter().map(Path::new) {
            if protected != Path::new("/") {
                let _missing = mount::mount_bind_recursive(protected, protected);
            }
            let points = self.mounts.iter().map(|point| point.path.as_path());
            let below =
                points.filter(|path| path.starts_with(protected) && !writable.iter().any(|own| path.starts_with(own)));
            for path in below.chain([protected]) {
                let _missing = make_read_only(path);
            }
        }
        // systemd keeps a hidden directory if the unit mounts something in it.
        let has_exception = |hidden: &&String| writable.iter().any(|path| path.starts_with(hidden));
        for path in unit.hidden.iter().filter(|hidden| !has_exception(hidden)) {
            let _no_directory = mount::mount("tmpfs", path, "tmpfs", MountFlags::RDONLY, c"mode=0");
        }
    }

    /// Returns the logs that start empty.
    pub(super) fn emptied_logs(&self) -> &[PathBuf] {
        &self.logs
    }

    /// Returns whether the unit itself makes paths read-only, so that the real start may fail on those too.
    pub(super) fn has_protection(&self) -> bool {
        !self.unit.read_only.is_empty()
    }
}
