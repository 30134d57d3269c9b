//! A container's state directory, `ROOT/ID`, and its life cycle after creation.
//!
//! `state.json` is a [`Container`], and is written before any process or cgroup exists. The status is never stored:
//! it follows from the init process, the freezer, and `start.sock`, which exists until the container is started.
//! `lock` is locked during creation and deletion. Cloned processes share that lock, so it outlasts a killed `create`.

use std::{
    fs::{self, File},
    io::ErrorKind,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use libcontainer::{
    container::{ContainerStatus as Status, State},
    hooks::run_hooks,
    notify_socket::NotifySocket,
    oci_spec::runtime::{Hook, Hooks, Spec},
};
use nix::{errno::Errno, unistd::Pid};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::cgroup::Cgroup;

const FORMAT_VERSION: u32 = 1;
const STATE_FILE: &str = "state.json";
const LOCK_FILE: &str = "lock";
pub(crate) const START_SOCKET: &str = "start.sock";
/// The name that libcontainer gives its init process.
const INIT_NAME: &[u8] = b"youki:[2:INIT]\n";
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
pub(crate) struct Container {
    version: u32,
    pub(crate) id: String,
    pub(crate) bundle: PathBuf,
    pub(crate) created: String,
    /// The PID and start time of the init process. The time tells it from a later process with that PID.
    init: Option<(i32, u64)>,
    pub(crate) cgroup: Cgroup,
    /// The configuration at creation. Later changes to the bundle have no effect.
    pub(crate) spec: Spec,
    #[serde(skip)]
    pub(crate) dir: PathBuf,
}

impl Container {
    /// Reserves the ID and returns the creation lock.
    pub(crate) fn new(root: &Path, id: &str, bundle: PathBuf, spec: Spec, cgroup: Cgroup) -> Result<(Self, File)> {
        let dir = directory(root, id)?;
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(root);
        created.with_context(|| format!("cannot create the state directory {} (see --root)", root.display()))?;
        match fs::DirBuilder::new().mode(0o700).create(&dir) {
            Err(e) if e.kind() == ErrorKind::AlreadyExists => bail!("container with id {id} already exists"),
            result => result.with_context(|| format!("cannot create {}", dir.display()))?,
        }
        let container = Self {
            version: FORMAT_VERSION,
            id: id.into(),
            bundle,
            created: now(),
            init: None,
            cgroup,
            spec,
            dir,
        };
        let reserve = || {
            container.cgroup.ensure_unused()?;
            let lock = File::create(container.dir.join(LOCK_FILE))?;
            lock.lock()?;
            container.save().map(|()| lock)
        };
        let lock = reserve().inspect_err(|_| _ = fs::remove_dir_all(&container.dir))?;
        Ok((container, lock))
    }

    pub(crate) fn load(root: &Path, id: &str) -> Result<Self> {
        let dir = directory(root, id)?;
        ensure!(
            dir.join(STATE_FILE).try_exists().unwrap_or(true),
            "container {id} does not exist"
        );
        let container: Self = read_json(&dir.join(STATE_FILE))?;
        ensure!(
            container.version == FORMAT_VERSION,
            "unsupported state version {} of {id}",
            container.version
        );
        Ok(Self { dir, ..container })
    }

    fn save(&self) -> Result<()> {
        write_atomically(&self.dir.join(STATE_FILE), &serde_json::to_vec(self)?)
    }

    pub(crate) fn save_init(&mut self, pid: Pid) -> Result<()> {
        self.init = Some((
            pid.as_raw(),
            start_time(pid.as_raw()).context("the container's process has exited")?,
        ));
        self.save()
    }

    /// Returns the init process while it is alive.
    pub(crate) fn pid(&self) -> Option<i32> {
        self.init
            .filter(|&(pid, started)| start_time(pid) == Some(started))
            .map(|(pid, _)| pid)
    }

    pub(crate) fn status(&self) -> Status {
        match (self.init, self.pid()) {
            (None, _) => Status::Creating,
            (_, None) => Status::Stopped,
            _ if self.cgroup.is_frozen() => Status::Paused,
            _ if self.dir.join(START_SOCKET).exists() => Status::Created,
            _ => Status::Running,
        }
    }

    /// Returns the state that hooks receive.
    pub(crate) fn hook_state(&self, status: Status) -> State {
        let state = State::new(&self.id, status, self.pid(), self.bundle.clone());
        State {
            annotations: self.spec.annotations().clone(),
            ..state
        }
    }

    /// Runs hooks whose failure is only a warning.
    fn notify_hooks(&self, name: &str, select: fn(&Hooks) -> &Option<Vec<Hook>>, status: Status) {
        for hook in self.spec.hooks().iter().flat_map(select).flatten() {
            let state = self.hook_state(status);
            let bundle = Some(&*self.bundle).filter(|bundle| bundle.exists());
            if let Err(e) = run_hooks(Some(&vec![hook.clone()]), Some(&state), bundle, None, None) {
                crate::log::write(
                    "warning",
                    &anyhow::anyhow!(e).context(format!("{name} hook {:?}", hook.path())),
                );
            }
        }
    }

    pub(crate) fn start(&self) -> Result<()> {
        let status = self.status();
        ensure!(
            status == Status::Created,
            "cannot start a container that is {}",
            status.to_string().to_lowercase()
        );
        release(&self.dir.join(START_SOCKET))?;
        if self
            .spec
            .hooks()
            .as_ref()
            .is_some_and(|hooks| hooks.poststart().is_some())
        {
            self.wait_for_program();
        }
        self.notify_hooks("poststart", Hooks::poststart, Status::Running);
        Ok(())
    }

    /// Waits until the started init process has executed its program. Before that, only root can open its namespaces.
    pub(crate) fn wait_for_program(&self) {
        let name = |pid| fs::read(format!("/proc/{pid}/comm")).ok();
        retry(|| self.pid().and_then(name).is_none_or(|name| name != INIT_NAME));
    }

    /// Sends a signal to the init process, or to all processes in the cgroup.
    pub(crate) fn kill(&self, signal: i32, all: bool) -> Result<()> {
        // containerd recognises this message.
        ensure!(all || self.pid().is_some(), "container not running");
        for pid in if all { self.pids() } else { Vec::from_iter(self.pid()) } {
            send_signal(pid, signal).with_context(|| format!("cannot signal process {pid}"))?;
        }
        if signal == libc::SIGKILL && self.cgroup.is_frozen() {
            self.cgroup.freeze(false)?;
        }
        Ok(())
    }

    /// Returns the processes in the cgroup, or only the init process if there is no cgroup.
    pub(crate) fn pids(&self) -> Vec<i32> {
        self.cgroup.pids().unwrap_or_else(|| Vec::from_iter(self.pid()))
    }

    pub(crate) fn set_paused(&self, paused: bool) -> Result<()> {
        match (paused, self.status()) {
            (true, Status::Running | Status::Created) | (false, Status::Paused) => self.cgroup.freeze(paused),
            (true, _) => bail!("container not running"),
            (false, _) => bail!("container not paused"),
        }
    }

    pub(crate) fn update(mut self, limits: &Value) -> Result<()> {
        ensure!(self.pid().is_some(), "container not running");
        self.cgroup.update(limits)?;
        self.save()
    }

    pub(crate) fn delete(root: &Path, id: &str, force: bool) -> Result<()> {
        let dir = directory(root, id)?;
        if force && !dir.join(STATE_FILE).try_exists()? {
            return remove_directory(&dir);
        }
        let container = Self::load(root, id)?;
        let status = container.status();
        let is_idle = matches!(status, Status::Stopped | Status::Created);
        ensure!(
            force || is_idle,
            "cannot delete container {id}: it is {}; use --force",
            status.to_string().to_lowercase()
        );
        container.destroy()
    }

    /// Kills all processes, then removes the cgroup and the state.
    pub(crate) fn destroy(&self) -> Result<()> {
        let is_gone = || read_json::<Self>(&self.dir.join(STATE_FILE)).map_or(true, |now| now.created != self.created);
        let lock = File::open(self.dir.join(LOCK_FILE));
        if let Ok(lock) = &lock {
            // A process that a killed `create` has left may have yet to join the cgroup.
            retry(|| lock.try_lock().is_ok() || is_gone() || self.cgroup.remove().is_err());
        }
        // Another call may have deleted the container, and its ID may be in use again.
        if is_gone() {
            return Ok(());
        }
        self.pid().map_or(Ok(()), |pid| send_signal(pid, libc::SIGKILL))?;
        self.cgroup.remove()?;
        ensure!(
            retry(|| self.pid().is_none()),
            "timed out waiting for container {} to exit",
            self.id
        );
        remove_directory(&self.dir)?;
        self.notify_hooks("poststop", Hooks::poststop, Status::Stopped);
        Ok(())
    }
}

fn directory(root: &Path, id: &str) -> Result<PathBuf> {
    let is_valid =
        id.chars().all(|c| c.is_ascii_alphanumeric() || "_+-.".contains(c)) && !matches!(id, "" | "." | "..");
    ensure!(
        is_valid,
        "invalid container ID {id:?}: expected letters, digits and _+-."
    );
    Ok(root.join(id))
}

fn remove_directory(dir: &Path) -> Result<()> {
    match fs::remove_dir_all(dir) {
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot remove {}", dir.display())),
    }
}

/// Returns the start time in clock ticks of a process that has not exited.
fn start_time(pid: i32) -> Option<u64> {
    let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| !matches!(*state, "Z" | "X"))?;
    fields.nth(18)?.parse().ok()
}

/// Lets the process that waits on `socket` execute its program.
pub(crate) fn release(socket: &Path) -> Result<()> {
    let result = NotifySocket::new(socket).notify_container_start();
    let _ = fs::remove_file(socket);
    result.context("cannot start the container's process")
}

/// Sends any signal, including real-time ones. A process that is gone is not an error.
#[allow(unsafe_code)]
pub(crate) fn send_signal(pid: i32, signal: i32) -> nix::Result<()> {
    // SAFETY: kill takes no pointers.
    match Errno::result(unsafe { libc::kill(pid, signal) }) {
        Ok(_) | Err(Errno::ESRCH) => Ok(()),
        Err(e) => Err(e),
    }
}

/// Polls until `is_done`, and returns false on timeout.
pub(crate) fn retry(mut is_done: impl FnMut() -> bool) -> bool {
    let started = Instant::now();
    while !is_done() {
        if started.elapsed() > RETRY_TIMEOUT {
            return false;
        }
        std::thread::sleep(Duration::from_micros(200) + started.elapsed() / 16);
    }
    true
}

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    serde_json::from_slice(&bytes).with_context(|| format!("invalid {}", path.display()))
}

pub(crate) fn write_atomically(path: &Path, content: &[u8]) -> Result<()> {
    let temporary = path.with_added_extension(std::process::id().to_string());
    let written = fs::write(&temporary, content).and_then(|()| fs::rename(&temporary, path));
    written
        .inspect_err(|_| _ = fs::remove_file(&temporary))
        .with_context(|| format!("cannot write {}", path.display()))
}

pub(crate) fn now() -> String {
    chrono::Utc::now().to_rfc3339_opts(chrono::SecondsFormat::Nanos, true)
}

/// Returns whether this process lacks root's privileges on the host.
pub(crate) fn is_rootless() -> bool {
    !nix::unistd::geteuid().is_root() || libcontainer::utils::is_in_new_userns().unwrap_or(false)
}

pub(crate) fn default_root() -> PathBuf {
    let user_dir = std::env::var_os("XDG_RUNTIME_DIR").filter(|dir| !dir.is_empty() && is_rootless());
    PathBuf::from(user_dir.unwrap_or_else(|| "/run".into())).join("qd-oci")
}
