//! The directory of container records.

use std::{
    fs::{self, File},
    io::ErrorKind,
    os::{fd::OwnedFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
};

use qd_os::{
    atomic::{self, Fsync},
    lock::LockGuard,
    private,
};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use crate::daemonless::{
    Container, Error, Network, State,
    error::IoContext,
    process::{Process, boot_id},
};

pub(crate) const FORMAT: u32 = 1;
pub(crate) const SHORT_ID_LENGTH: usize = 12;

/// The containers in one directory.
#[derive(Debug, Clone)]
pub struct Store {
    dir: PathBuf,
}

fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the stand-in for a container whose record cannot be read.
fn unreadable(id: &str, error: String) -> Container {
    Container {
        name: id.chars().take(SHORT_ID_LENGTH).collect(),
        state: State::Exited,
        error: Some(error),
        // Lets removal look for processes and cgroups.
        run: Some(Default::default()),
        ..Container::default()
    }
}

impl Store {
    /// Returns `$XDG_STATE_HOME/quarterdeck/containers`, or `None` if the user has no home directory.
    #[must_use]
    pub fn default_dir() -> Option<PathBuf> {
        let state = qd_os::xdg::STATE.find_or_home().filter(|dir| dir.is_absolute())?;
        Some(state.join("quarterdeck/containers"))
    }

    /// Refers to a directory, which is created when it is first needed.
    #[must_use]
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        let dir = dir.into();
        Self {
            dir: std::path::absolute(&dir).unwrap_or(dir),
        }
    }

    /// Returns the absolute path of the directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns a non-blocking inotify descriptor that becomes readable when [`Self::list`] may have changed.
    ///
    /// The death of a monitor is such a change. The later exit of its container is not reported.
    ///
    /// # Errors
    /// When the directory cannot be created or watched.
    pub fn watch(&self) -> Result<OwnedFd, Error> {
        let operation = format!("watch {}", self.dir.display());
        private::create_dir_all(&self.dir).context(&operation)?;
        let watcher = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK).context(&operation)?;
        let events = WatchFlags::MOVED_TO | WatchFlags::DELETE | WatchFlags::CLOSE_WRITE;
        inotify::add_watch(&watcher, &self.dir, events).context(&operation)?;
        Ok(watcher)
    }

    /// Returns all containers, oldest first. One whose record is unreadable is exited and has an `error`.
    ///
    /// # Errors
    /// When the directory exists but cannot be read.
    pub fn list(&self) -> Result<Vec<Container>, Error> {
        if self.dir.try_exists().is_ok_and(|exists| !exists) {
            return Ok(Vec::new());
        }
        let _lock = self.lock()?;
        self.read_all()
    }

    /// Returns one container. A full ID takes precedence over a name, and a name over a prefix.
    ///
    /// # Errors
    /// [`Error::NotFound`], or [`Error::Invalid`] for an ambiguous prefix.
    pub fn inspect(&self, key: &str) -> Result<Container, Error> {
        if is_id(key) && self.record_path(key).exists() {
            let _lock = self.lock()?;
            return self.read(key).map(|container| self.reconcile(container));
        }
        let mut containers = self.list()?;
        if let Some(index) = containers.iter().position(|container| container.name == key) {
            return Ok(containers.swap_remove(index));
        }
        containers.retain(|container| !key.is_empty() && container.id.starts_with(key));
        if containers.len() > 1 {
            let count = containers.len();
            return Err(Error::Invalid(format!(
                "ambiguous ID `{key}`: {count} containers match"
            )));
        }
        containers.pop().ok_or_else(|| Error::NotFound(key.to_owned()))
    }

    /// Returns the name for a full ID. It reads one small file and takes no lock.
    #[must_use]
    pub fn name_of(&self, id: &str) -> Option<String> {
        let container = is_id(id).then(|| self.read(id).ok())??;
        (container.format == FORMAT).then_some(container.name)
    }

    pub(crate) fn bundle(&self, id: &str) -> PathBuf {
        self.dir.join(id)
    }

    pub(crate) fn record_path(&self, id: &str) -> PathBuf {
        self.dir.join(format!("{id}.json"))
    }

    pub(crate) fn lock_path(&self, id: &str) -> PathBuf {
        self.dir.join(format!("{id}.lock"))
    }

    /// Locks the store. Every holder only reads and writes records.
    pub(crate) fn lock(&self) -> Result<LockGuard, Error> {
        let lock = File::open(&self.dir).and_then(|dir| dir.lock().map(|()| LockGuard(dir)));
        let lock = lock.context(format_args!("lock {}", self.dir.display()))?;
        // Records name programs and mounts, so root must not act on a user's, as it would after `sudo -E`.
        if !lock
            .0
            .metadata()
            .is_ok_and(|meta| meta.uid() == rustix::process::geteuid().as_raw())
        {
            return Err(Error::Invalid(format!(
                "cannot use {}: it belongs to another user; set XDG_STATE_HOME",
                self.dir.display()
            )));
        }
        Ok(lock)
    }

    /// Takes the exclusive right to start or remove an inactive container.
    pub(crate) fn claim(&self, id: &str) -> Result<(LockGuard, Container), Error> {
        let _lock = self.lock()?;
        let container = self.reconcile(self.read(id)?);
        let path = self.lock_path(id);
        let file = private::create(&path).context(format_args!("create {}", path.display()))?;
        if container.state.is_active() || file.try_lock().is_err() {
            return Err(Error::Conflict(format!("container `{}` is in use", container.name)));
        }
        Ok((LockGuard(file), container))
    }

    /// Returns whether the result of [`Self::claim`] is held. The store must be locked.
    pub(crate) fn is_claimed(&self, id: &str) -> bool {
        File::open(self.lock_path(id)).is_ok_and(|file| LockGuard(file).0.try_lock_shared().is_err())
    }

    /// Reads and reconciles every record. The store must be locked.
    pub(crate) fn read_all(&self) -> Result<Vec<Container>, Error> {
        let operation = format!("read {}", self.dir.display());
        let mut containers = Vec::new();
        for entry in fs::read_dir(&self.dir).context(&operation)? {
            let name = entry.context(&operation)?.file_name();
            let id = name.to_str().and_then(|name| name.strip_suffix(".json"));
            if let Some(id) = id.filter(|id| is_id(id)) {
                match self.read(id) {
                    Ok(container) => containers.push(self.reconcile(container)),
                    Err(Error::NotFound(_)) => {}
                    Err(error) => containers.push(Container {
                        id: id.to_owned(),
                        ..unreadable(id, error.to_string())
                    }),
                }
            }
        }
        containers.sort_by(|a, b| (a.created_at, &a.id).cmp(&(b.created_at, &b.id)));
        Ok(containers)
    }

    pub(crate) fn read(&self, id: &str) -> Result<Container, Error> {
        let path = self.record_path(id);
        let parsed = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(Error::NotFound(id.to_owned())),
            bytes => serde_json::from_slice::<Container>(&bytes.context(format_args!("read {}", path.display()))?),
        };
        let invalid = |reason: String| unreadable(id, format!("invalid record {}: {reason}", path.display()));
        let mut container = match parsed {
            Ok(container) if container.format == FORMAT => container,
            Ok(container) => invalid(format!("unsupported format {}", container.format)),
            Err(error) => invalid(error.to_string()),
        };
        container.id = id.to_owned();
        container.log_file = self.bundle(id).join(crate::daemonless::log::FILE_NAME);
        Ok(container)
    }

    /// Replaces a record. The store must be locked.
    pub(crate) fn write(&self, container: &Container) -> Result<(), Error> {
        let (path, temporary) = (self.record_path(&container.id), self.dir.join("record.tmp"));
        let operation = format!("write {}", path.display());
        let record = serde_json::to_vec(container).context(&operation)?;
        atomic::write(&path, temporary, &record, Fsync::Skip).context(&operation)
    }

    /// Changes a record and returns the result.
    pub(crate) fn update(&self, id: &str, change: &dyn Fn(&mut Container)) -> Result<Container, Error> {
        let _lock = self.lock()?;
        let mut container = self.read(id)?;
        if container.format != FORMAT {
            return Err(Error::Invalid(container.error.unwrap_or_default()));
        }
        change(&mut container);
        self.write(&container).map(|()| container)
    }

    /// Corrects a record whose monitor ended without updating it. The store must be locked.
    fn reconcile(&self, mut container: Container) -> Container {
        let Some(run) = container.run.as_ref().filter(|_| container.format == FORMAT) else {
            return container;
        };
        if self.is_claimed(&container.id) {
            return container;
        }
        let reason = if !container.state.is_active() {
            "the start was interrupted"
        } else if Process::from_container(&container).is_some() {
            if container.config.network == Network::Private {
                container.network_error = Some("pasta ended with the monitor".to_owned());
            }
            "the monitor has ended, so output is no longer logged; restart the container"
        } else {
            (container.state, container.pid) = (State::Exited, None);
            if run.boot_id == boot_id() {
                "the exit code is unknown because the monitor ended first"
            } else {
                "the host restarted while the container was running"
            }
        };
        container.error = Some(reason.to_owned());
        container
    }
}

#[cfg(test)]
mod tests {
    use std::{process::Command, time::Duration};

    use super::*;
    use crate::daemonless::{RemoveOptions, model::RunInfo};

    const FORCE: RemoveOptions = RemoveOptions {
        force: true,
        volumes: false,
    };

    fn container(id: &str, name: &str) -> Container {
        Container {
            id: format!("{id:0<64}"),
            name: name.into(),
            format: FORMAT,
            stop_signal: libc::SIGTERM,
            ..Container::default()
        }
    }

    #[test]
    fn containers_are_found_watched_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path().join("store"));
        assert_eq!(store.list().unwrap(), []);
        let watcher = store.watch().unwrap();
        let has_event = || rustix::io::read(&watcher, &mut [0; 4096]).is_ok();
        store.insert(&container("ab1", "web")).unwrap();
        store.insert(&container("ab2", "ab1")).unwrap();
        assert!(matches!(store.insert(&container("c", "web")), Err(Error::Conflict(_))));
        assert!(has_event());
        assert_eq!(store.inspect("ab10").unwrap().name, "web");
        assert_eq!(store.inspect("ab1").unwrap().name, "ab1", "a name wins over a prefix");
        assert!(matches!(store.inspect("ab"), Err(Error::Invalid(_))));
        assert!(matches!(store.inspect(""), Err(Error::NotFound(_))));
        assert_eq!(store.name_of(&container("ab1", "").id).as_deref(), Some("web"));
        assert!(!has_event(), "reading causes no event");

        fs::write(store.record_path(&container("ab2", "").id), "").unwrap();
        assert!(
            store
                .inspect("ab2")
                .unwrap()
                .error
                .unwrap()
                .starts_with("invalid record")
        );
        for key in ["web", "ab2"] {
            store.remove(key, RemoveOptions::default()).unwrap();
        }
        assert_eq!(fs::read_dir(store.dir()).unwrap().count(), 0);
    }

    #[test]
    fn a_kept_volume_is_used_by_every_container_that_may_need_it() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(dir.path(), dir.path().join("link")).unwrap();
        let store = Store::new(dir.path().join("link"));
        let (db, mut backup) = (container("a", "db"), container("b", "backup"));
        store.insert(&db).unwrap();
        let data = store.bundle(&db.id).join("upper/data");
        fs::create_dir_all(&data).unwrap();
        backup.config.add_volume(&format!("{}:/data", data.display())).unwrap();
        store.insert(&backup).unwrap();
        for volumes in [false, true] {
            let error = store.remove("db", RemoveOptions { volumes, ..FORCE }).unwrap_err();
            assert!(error.to_string().contains("in use by `backup`"), "{error}");
            assert!(data.exists());
        }
        store.remove("backup", FORCE).unwrap();
        store.remove("db", FORCE).unwrap();
    }

    #[test]
    fn a_stored_container_keeps_the_hosts_network() {
        let config: crate::daemonless::Config =
            serde_json::from_str(r#"{"image": "redis", "network": "host"}"#).unwrap();
        assert_eq!(config.network, Network::Host);
    }

    #[test]
    fn files_with_an_unreadable_record_are_deleted_only_on_request() {
        let dir = tempfile::tempdir().unwrap();
        let (store, db) = (Store::new(dir.path()), container("a", "db"));
        store.insert(&db).unwrap();
        fs::create_dir(store.bundle(&db.id).join("upper")).unwrap();
        fs::write(store.record_path(&db.id), "").unwrap();
        let error = store.remove(&db.id, FORCE).unwrap_err().to_string();
        assert!(error.contains("cannot keep the volumes"), "{error}");
        let options = RemoveOptions { volumes: true, ..FORCE };
        assert_eq!(store.remove(&db.id, options).unwrap(), None);
        assert!(!store.bundle(&db.id).exists());
    }

    #[test]
    fn a_container_whose_files_another_mounts_is_not_removed() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(dir.path(), dir.path().join("link")).unwrap();
        let store = Store::new(dir.path().join("link"));
        let (db, mut backup) = (container("a", "db"), container("b", "backup"));
        store.insert(&db).unwrap();
        let data = store.bundle(&db.id).join("upper/data");
        fs::create_dir_all(&data).unwrap();
        backup.config.add_volume(&format!("{}:/data", data.display())).unwrap();
        store.insert(&backup).unwrap();
        for volumes in [false, true] {
            let error = store.remove("db", RemoveOptions { volumes, ..FORCE }).unwrap_err();
            assert!(error.to_string().contains("in use by `backup`"), "{error}");
            assert!(data.exists());
        }
        store.remove("backup", FORCE).unwrap();
        store.remove("db", FORCE).unwrap();
    }

    #[test]
    fn an_unreadable_record_hides_no_other() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path());
        store.insert(&container("b", "web")).unwrap();
        fs::create_dir(store.record_path(&container("a", "").id)).unwrap();
        let found = Vec::from_iter(
            store
                .list()
                .unwrap()
                .into_iter()
                .map(|one| (one.name, one.error.is_some())),
        );
        assert_eq!(found, [("a00000000000".to_owned(), true), ("web".to_owned(), false)]);
    }

    #[test]
    fn a_record_without_a_monitor_follows_its_process() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::new(dir.path());
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let ticks = Process::open(child.id()).unwrap().start_ticks;
        for (id, boot_id, start_ticks) in [("a", boot_id(), ticks), ("b", boot_id(), 1), ("c", "old".into(), ticks)] {
            let record = Container {
                state: State::Running,
                pid: Some(child.id()),
                run: Some(RunInfo {
                    boot_id,
                    start_ticks,
                    ..RunInfo::default()
                }),
                ..container(id, id)
            };
            store.insert(&record).unwrap();
        }
        let states = || Vec::from_iter(store.list().unwrap().iter().map(|c| (c.state, c.exit_code)));
        assert_eq!(
            states(),
            [(State::Running, None), (State::Exited, None), (State::Exited, None)]
        );
        assert!(store.inspect("c").unwrap().error.unwrap().contains("host restarted"));
        store.remove("b", FORCE).unwrap();
        store.remove("c", FORCE).unwrap();
        assert_eq!(child.try_wait().unwrap(), None, "a reused process ID is not signalled");
        assert!(store.remove("a", RemoveOptions::default()).is_err());
        store.stop("a", Duration::from_secs(60)).unwrap();
        assert_eq!(states(), [(State::Exited, None)]);
        assert!(!child.wait().unwrap().success());
    }
}
