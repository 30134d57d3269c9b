//! Runs a machine in an isolated process, like Firecracker's jailer.
//!
//! The parent ([`Jail::run`]) creates the directory and cgroup, re-executes this program as PID 1 of a new PID
//! namespace, waits for it and cleans up. The child ([`Jail::enter`]) unshares more namespaces, bind-mounts the
//! machine's files at their original paths, pivots its root and drops privileges. Each new jail removes stale ones.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use qd_vm::model::VmConfig;

const CGROUPS: &str = "/sys/fs/cgroup";
/// Marks a directory as a jail, and names the process that owns it.
const PID_FILE: &str = "qd-jail.pid";
/// Devices that a machine opens.
const DEVICES: [&str; 3] = ["/dev/kvm", "/dev/net/tun", "/dev/urandom"];

/// An error setting up a jail.
#[derive(Debug, thiserror::Error)]
pub enum JailError {
    /// The caller is not root.
    #[error("a jail needs root: sudo qd vm jail …")]
    NotRoot,
    /// The target user or group is root.
    #[error("a jailed VM cannot run as root: set --uid and --gid to non-zero IDs")]
    StillRoot,
    /// The name is already in use.
    #[error("jail name {0} is already in use: choose another with --id")]
    Taken(String),
    /// A system call failed.
    #[error("{what}: {why}")]
    Host {
        /// The operation or its object.
        what: String,
        /// The cause.
        why: io::Error,
    },
}

fn host(what: impl Into<String>) -> impl FnOnce(io::Error) -> JailError {
    let what = what.into();
    move |why| JailError::Host { what, why }
}

/// Converts a libc return value to a result.
fn check(result: libc::c_int) -> io::Result<()> {
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

fn text(path: &Path) -> io::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

/// Jail configuration.
#[derive(Debug, Clone)]
pub struct Jail {
    /// The machine's name.
    pub id: String,
    /// The directory that jails are in.
    pub base: PathBuf,
    /// The user ID that the machine runs as.
    pub uid: u32,
    /// The group ID that the machine runs as.
    pub gid: u32,
    /// A network namespace to join, such as `/run/netns/NAME`.
    pub netns: Option<PathBuf>,
    /// Cgroup limits, as pairs of file name and value.
    pub limits: Vec<(String, String)>,
}

/// Removes a jail's directory and cgroup when dropped.
#[derive(Debug)]
struct CleanupGuard(PathBuf, Option<PathBuf>);

impl Drop for CleanupGuard {
    fn drop(&mut self) {
        if let Some(group) = &self.1 {
            // It is empty: its processes have ended.
            let _left = fs::remove_dir(group);
        }
        let _left = fs::remove_dir_all(&self.0);
    }
}

impl Jail {
    fn dir(&self) -> PathBuf {
        self.base.join(&self.id)
    }

    /// The directory that is the machine's root.
    pub fn root(&self) -> PathBuf {
        self.dir().join("root")
    }

    fn group(&self) -> PathBuf {
        Path::new(CGROUPS).join(format!("qd-{}", self.id))
    }

    /// Removes jails whose process has exited.
    fn sweep(&self) {
        for entry in fs::read_dir(&self.base).into_iter().flatten().flatten() {
            // The base directory is the user's choice: whatever has no PID file of ours is not ours to delete.
            let pid = fs::read_to_string(entry.path().join(PID_FILE))
                .ok()
                .and_then(|p| p.parse::<u32>().ok());
            let stale = pid.is_some_and(|pid| !Path::new(&format!("/proc/{pid}")).exists());
            if stale && let Some(id) = entry.file_name().to_str() {
                let old = Jail {
                    id: id.to_owned(),
                    ..self.clone()
                };
                drop(CleanupGuard(old.dir(), Some(old.group())));
            }
        }
    }

    /// Creates the jail and runs `command` as its first process. `wait` waits for it and may forward signals.
    /// Fails if the caller is not root, the name is in use, or a system call fails.
    pub fn run<T>(&self, mut command: Command, wait: impl FnOnce(&mut Child) -> T) -> Result<T, JailError> {
        if !rustix::process::geteuid().is_root() {
            return Err(JailError::NotRoot);
        }
        if self.uid == 0 || self.gid == 0 {
            return Err(JailError::StillRoot);
        }
        self.sweep();
        let dir = self.dir();
        let at = || format!("cannot create jail {}", dir.display());
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(&self.base)
            .map_err(host(at()))?;
        match fs::DirBuilder::new().mode(0o711).create(&dir) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => return Err(JailError::Taken(self.id.clone())),
            made => made.map_err(host(at()))?,
        }
        let mut traces = CleanupGuard(dir.clone(), None);
        fs::write(dir.join(PID_FILE), std::process::id().to_string()).map_err(host(at()))?;
        let root = self.root();
        fs::DirBuilder::new().mode(0o700).create(&root).map_err(host(at()))?;
        std::os::unix::fs::chown(&root, Some(self.uid), Some(self.gid)).map_err(host(at()))?;
        if !self.limits.is_empty() {
            let group = self.group();
            fs::create_dir(&group).map_err(host(format!("cannot create cgroup {}", group.display())))?;
            traces.1 = Some(group.clone());
            for (file, value) in &self.limits {
                let path = group.join(file);
                fs::write(&path, value).map_err(host(format!("cannot set {} to {value}", path.display())))?;
            }
        }
        #[allow(unsafe_code)]
        // SAFETY: the call takes a number and touches no memory; it concerns children that are started after it.
        check(unsafe { libc::unshare(libc::CLONE_NEWPID) }).map_err(host("cannot create a PID namespace"))?;
        let mut child = command.spawn().map_err(host("cannot start the jailed process"))?;
        let done = wait(&mut child);
        // The child must not outlive this process, even if `wait` returned early.
        let _ended = child.kill();
        let _reaped = child.wait();
        drop(traces);
        Ok(done)
    }

    /// Enters the jail permanently. Must be called before any thread is started.
    pub fn enter(&self, config: &VmConfig) -> Result<(), JailError> {
        if !self.limits.is_empty() {
            let procs = self.group().join("cgroup.procs");
            fs::write(&procs, "0").map_err(host(procs.display().to_string()))?;
        }
        if let Some(netns) = &self.netns {
            let what = format!("cannot join network namespace {}", netns.display());
            let file = fs::File::open(netns).map_err(host(what.clone()))?;
            #[allow(unsafe_code)]
            // SAFETY: the descriptor is open for the length of the call, which touches no memory.
            check(unsafe { libc::setns(std::os::fd::AsRawFd::as_raw_fd(&file), libc::CLONE_NEWNET) })
                .map_err(host(what))?;
        }
        let mut spaces = libc::CLONE_NEWNS | libc::CLONE_NEWIPC | libc::CLONE_NEWUTS;
        if self.netns.is_none() && config.network_interfaces.is_empty() {
            spaces |= libc::CLONE_NEWNET;
        }
        #[allow(unsafe_code)]
        // SAFETY: the call takes a number and touches no memory.
        check(unsafe { libc::unshare(spaces) }).map_err(host("cannot create namespaces"))?;
        let root = self.root();
        mount(None, Path::new("/"), libc::MS_REC | libc::MS_PRIVATE).map_err(host("cannot make mounts private"))?;
        mount(Some(&root), &root, libc::MS_BIND | libc::MS_REC).map_err(host(root.display().to_string()))?;
        self.populate_root(&root, config)?;
        self.pivot(&root)?;
        self.drop_root()
    }

    /// Puts the machine's files and devices into the root, at their own paths.
    fn populate_root(&self, root: &Path, config: &VmConfig) -> Result<(), JailError> {
        let within = |path: &Path| root.join(path.strip_prefix("/").unwrap_or(path));
        let parents = |path: &Path| match path.parent() {
            Some(parent) => fs::create_dir_all(parent),
            None => Ok(()),
        };
        for device in DEVICES.map(Path::new) {
            let Ok(there) = fs::metadata(device) else { continue };
            if !there.file_type().is_char_device() {
                continue;
            }
            let to = within(device);
            let what = || format!("cannot create device {}", to.display());
            parents(&to).map_err(host(what()))?;
            let name = text(&to).map_err(host(what()))?;
            #[allow(unsafe_code)]
            // SAFETY: the name is NUL-terminated and outlives the call.
            check(unsafe { libc::mknod(name.as_ptr(), libc::S_IFCHR | 0o600, there.rdev()) }).map_err(host(what()))?;
            std::os::unix::fs::chown(&to, Some(self.uid), Some(self.gid)).map_err(host(what()))?;
        }
        let boot = config.boot_source.as_ref();
        let kernel = boot.map(|b| (b.kernel_image_path.as_str(), true));
        let initrd = boot.and_then(|b| b.initrd_path.as_deref()).map(|p| (p, true));
        let drives = config
            .drives
            .iter()
            .filter_map(|d| Some((d.path_on_host.as_deref()?, d.read_only())));
        for (path, read_only) in kernel.into_iter().chain(initrd).chain(drives) {
            let from = Path::new(path);
            let what = || format!("cannot mount {path} in the jail");
            let full = fs::canonicalize(from).map_err(host(what()))?;
            let to = within(&std::path::absolute(from).map_err(host(what()))?);
            parents(&to).map_err(host(what()))?;
            create_mount_point(&to).map_err(host(what()))?;
            mount(Some(&full), &to, libc::MS_BIND).map_err(host(what()))?;
            if read_only {
                mount(None, &to, libc::MS_BIND | libc::MS_REMOUNT | libc::MS_RDONLY).map_err(host(what()))?;
            }
        }
        for dir in ["run", "tmp"] {
            let to = root.join(dir);
            fs::create_dir_all(&to).map_err(host(to.display().to_string()))?;
            fs::set_permissions(&to, fs::Permissions::from_mode(0o700)).map_err(host(to.display().to_string()))?;
            std::os::unix::fs::chown(&to, Some(self.uid), Some(self.gid)).map_err(host(to.display().to_string()))?;
        }
        Ok(())
    }

    /// Makes the directory the root and detaches the old one.
    fn pivot(&self, root: &Path) -> Result<(), JailError> {
        let what = || format!("cannot change the root directory to {}", root.display());
        std::env::set_current_dir(root).map_err(host(what()))?;
        #[allow(unsafe_code)]
        // SAFETY: both names are NUL-terminated constants. The old root is stacked on the new one, and the second call
        // unmounts it.
        check(unsafe {
            let done = libc::syscall(libc::SYS_pivot_root, c".".as_ptr(), c".".as_ptr());
            if done == 0 {
                libc::umount2(c".".as_ptr(), libc::MNT_DETACH)
            } else {
                -1
            }
        })
        .map_err(host(what()))?;
        std::env::set_current_dir("/").map_err(host(what()))
    }

    /// Drops root privileges permanently, and arranges to be killed when the parent exits.
    fn drop_root(&self) -> Result<(), JailError> {
        #[allow(unsafe_code)]
        // SAFETY: the calls take only integers and an empty group list that is not read. This is the only thread, so
        // the change applies to the whole process.
        let dropped = unsafe {
            check(libc::setgroups(0, std::ptr::null()))
                .and_then(|()| check(libc::setresgid(self.gid, self.gid, self.gid)))
                .and_then(|()| check(libc::setresuid(self.uid, self.uid, self.uid)))
                .and_then(|()| check(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)))
                .and_then(|()| check(libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL, 0, 0, 0)))
        };
        dropped.map_err(host("cannot drop root privileges"))
    }
}

/// Creates an empty file, unless one exists. For a path that the configuration repeats, that is the user's own file.
fn create_mount_point(path: &Path) -> io::Result<()> {
    match fs::File::create_new(path) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => Err(e),
        _ => Ok(()),
    }
}

/// Creates a bind mount or changes a mount's flags.
fn mount(from: Option<&Path>, to: &Path, flags: libc::c_ulong) -> io::Result<()> {
    let from = from.map(text).transpose()?;
    let to = text(to)?;
    let from = from.as_ref().map_or(std::ptr::null(), |f| f.as_ptr());
    #[allow(unsafe_code)]
    // SAFETY: each pointer is either a NUL-terminated string that outlives the call, or null where the kernel allows
    // it.
    check(unsafe { libc::mount(from, to.as_ptr(), std::ptr::null(), flags, std::ptr::null()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stale_jails_are_swept() {
        let base = tempfile::tempdir().unwrap();
        let cases = [
            ("stale", PID_FILE, u32::MAX),
            ("live", PID_FILE, std::process::id()),
            ("unrelated", "pid", u32::MAX),
        ];
        for (name, file, pid) in cases {
            fs::create_dir(base.path().join(name)).unwrap();
            fs::write(base.path().join(name).join(file), pid.to_string()).unwrap();
        }
        let jail = Jail {
            id: "new".to_owned(),
            base: base.path().to_owned(),
            uid: 1,
            gid: 1,
            netns: None,
            limits: Vec::new(),
        };
        jail.sweep();
        assert_eq!(
            cases.map(|(name, ..)| base.path().join(name).exists()),
            [false, true, true]
        );
    }

    #[test]
    fn a_repeated_mount_point_is_not_truncated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("disk");
        create_mount_point(&path).unwrap();
        fs::write(&path, "data").unwrap();
        create_mount_point(&path).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"data");
    }
}
