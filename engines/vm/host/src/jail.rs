//! A machine as a process of its own that sees nothing but its files: what Firecracker's jailer does.
//!
//! The process that asks ([`Jail::run`]) makes the directory and the control group, starts this program again as the first
//! process of its own process namespace, waits for it, and cleans up. That one ([`Jail::enter`]) takes namespaces of its own,
//! puts the machine's files into the directory at their own paths, makes it its root, and gives up being root. What a jail that
//! was killed has left, the next one takes away.

use std::ffi::CString;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use qd_vm::model::VmConfig;

/// Where control groups are.
const CGROUPS: &str = "/sys/fs/cgroup";
/// Marks a directory as a jail, and names the process that owns it.
const PID_FILE: &str = "qd-jail.pid";
/// Devices that a machine opens.
const DEVICES: [&str; 3] = ["/dev/kvm", "/dev/net/tun", "/dev/urandom"];

/// Why there is no jail.
#[derive(Debug, thiserror::Error)]
pub enum JailError {
    /// Only root can make one.
    #[error("a jail needs root: sudo qd vm jail …")]
    NotRoot,
    /// It would keep nothing in.
    #[error("the machine must run as somebody else than root: --uid and --gid")]
    StillRoot,
    /// Another one has the name.
    #[error("a jail named {0} is in use: --id gives this one another name")]
    Taken(String),
    /// Something of the host refused.
    #[error("{what}: {why}")]
    Host {
        /// What was tried, on what.
        what: String,
        /// What the host said.
        why: io::Error,
    },
}

fn host(what: impl Into<String>) -> impl FnOnce(io::Error) -> JailError {
    let what = what.into();
    move |why| JailError::Host { what, why }
}

/// Calls that have no safe form: their answer is 0, or the error.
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

/// A jail to be.
#[derive(Debug, Clone)]
pub struct Jail {
    /// The machine's name.
    pub id: String,
    /// The directory that jails are in.
    pub base: PathBuf,
    /// Who the machine runs as.
    pub uid: u32,
    /// Its group.
    pub gid: u32,
    /// A network namespace to be in: `/run/netns/NAME`.
    pub netns: Option<PathBuf>,
    /// Limits of its control group: a file's name and what is written there.
    pub limits: Vec<(String, String)>,
}

/// What of a jail is on the host, taken away when this is dropped.
#[derive(Debug)]
struct Traces(PathBuf, Option<PathBuf>);

impl Drop for Traces {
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

    /// Takes away jails whose process is gone.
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
                drop(Traces(old.dir(), Some(old.group())));
            }
        }
    }

    /// Makes the jail and runs `command` as its first process. `wait` waits for it, and may tell it of signals.
    ///
    /// # Errors
    /// Not root, a name that is taken, and what the host refuses.
    pub fn run<T>(&self, mut command: Command, wait: impl FnOnce(&mut Child) -> T) -> Result<T, JailError> {
        if !rustix::process::geteuid().is_root() {
            return Err(JailError::NotRoot);
        }
        if self.uid == 0 || self.gid == 0 {
            return Err(JailError::StillRoot);
        }
        self.sweep();
        let dir = self.dir();
        let at = || format!("the jail {}", dir.display());
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(&self.base)
            .map_err(host(at()))?;
        match fs::DirBuilder::new().mode(0o711).create(&dir) {
            Err(e) if e.kind() == io::ErrorKind::AlreadyExists => return Err(JailError::Taken(self.id.clone())),
            made => made.map_err(host(at()))?,
        }
        let mut traces = Traces(dir.clone(), None);
        fs::write(dir.join(PID_FILE), std::process::id().to_string()).map_err(host(at()))?;
        let root = self.root();
        fs::DirBuilder::new().mode(0o700).create(&root).map_err(host(at()))?;
        std::os::unix::fs::chown(&root, Some(self.uid), Some(self.gid)).map_err(host(at()))?;
        if !self.limits.is_empty() {
            let group = self.group();
            fs::create_dir(&group).map_err(host(format!("the control group {}", group.display())))?;
            traces.1 = Some(group.clone());
            for (file, value) in &self.limits {
                let path = group.join(file);
                fs::write(&path, value).map_err(host(format!("{} = {value}", path.display())))?;
            }
        }
        #[allow(unsafe_code)]
        // SAFETY: the call takes a number and touches no memory; it concerns children that are started after it.
        check(unsafe { libc::unshare(libc::CLONE_NEWPID) }).map_err(host("a process namespace"))?;
        let mut child = command.spawn().map_err(host("starting this program again"))?;
        let done = wait(&mut child);
        // Whoever waited has seen its end, or it must not outlive us.
        let _ended = child.kill();
        let _reaped = child.wait();
        drop(traces);
        Ok(done)
    }

    /// Goes into the jail for good. It must be called before there are threads.
    ///
    /// # Errors
    /// What the host refuses.
    pub fn enter(&self, config: &VmConfig) -> Result<(), JailError> {
        if !self.limits.is_empty() {
            let procs = self.group().join("cgroup.procs");
            fs::write(&procs, "0").map_err(host(procs.display().to_string()))?;
        }
        if let Some(netns) = &self.netns {
            let what = format!("the network namespace {}", netns.display());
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
        check(unsafe { libc::unshare(spaces) }).map_err(host("namespaces"))?;
        let root = self.root();
        mount(None, Path::new("/"), libc::MS_REC | libc::MS_PRIVATE).map_err(host("mounts of its own"))?;
        mount(Some(&root), &root, libc::MS_BIND | libc::MS_REC).map_err(host(root.display().to_string()))?;
        self.furnish(&root, config)?;
        self.pivot(&root)?;
        self.drop_root()
    }

    /// Puts the machine's files and devices into the root, at their own paths.
    fn furnish(&self, root: &Path, config: &VmConfig) -> Result<(), JailError> {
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
            let what = || format!("the device {}", to.display());
            parents(&to).map_err(host(what()))?;
            let name = text(&to).map_err(host(what()))?;
            #[allow(unsafe_code)]
            // SAFETY: the name is a string with an ending zero that lives as long as the call.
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
            let what = || format!("{path} in the jail");
            let full = fs::canonicalize(from).map_err(host(what()))?;
            let to = within(&std::path::absolute(from).map_err(host(what()))?);
            parents(&to).map_err(host(what()))?;
            fs::File::create(&to).map_err(host(what()))?;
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

    /// Makes the directory the root, and lets go of the old one.
    fn pivot(&self, root: &Path) -> Result<(), JailError> {
        let what = || format!("{} as root", root.display());
        std::env::set_current_dir(root).map_err(host(what()))?;
        #[allow(unsafe_code)]
        // SAFETY: both names are constant strings with an ending zero. The old root comes to lie over the new one, and is taken
        // off by the call after it.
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

    /// Gives up being root for good, and ends when who started it does.
    fn drop_root(&self) -> Result<(), JailError> {
        #[allow(unsafe_code)]
        // SAFETY: the calls take numbers, and a list of no groups that is not read. This is the only thread, so that it is the
        // whole process whose rights change.
        let dropped = unsafe {
            check(libc::setgroups(0, std::ptr::null()))
                .and_then(|()| check(libc::setresgid(self.gid, self.gid, self.gid)))
                .and_then(|()| check(libc::setresuid(self.uid, self.uid, self.uid)))
                .and_then(|()| check(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)))
                .and_then(|()| check(libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL, 0, 0, 0)))
        };
        dropped.map_err(host("giving up root"))
    }
}

/// Mounts one place at another, or changes how a place is mounted.
fn mount(from: Option<&Path>, to: &Path, flags: libc::c_ulong) -> io::Result<()> {
    let from = from.map(text).transpose()?;
    let to = text(to)?;
    let from = from.as_ref().map_or(std::ptr::null(), |f| f.as_ptr());
    #[allow(unsafe_code)]
    // SAFETY: the names are strings with an ending zero that live as long as the call, or null, which the kernel takes for
    // none; so are the kind of file system and its options.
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
}
