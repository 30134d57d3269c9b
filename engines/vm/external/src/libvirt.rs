//! Lists the domains of one libvirt from its files, or through virsh if they cannot be read.

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use crate::{
    Error, Guest, Inventory, Manager, Problem, Snapshot, State,
    depth::Depth,
    domain,
    exit::LastExit,
    files::{self, FileCache},
    model::{PANIC_DEVICE, StorageFault},
    process::Process,
    virsh::Virsh,
};

/// The age at which virsh's list is read again although no directory has changed.
const MAX_LISTING_AGE: Duration = Duration::from_secs(60);
/// The time for which a failed start or a crash is a problem.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(3600);

/// The result of virsh. libvirt replaces a file at each change, which updates its directory's time.
#[derive(Debug)]
struct Listing {
    read_at: Instant,
    directory_times: [Option<SystemTime>; 3],
    domains: Result<Vec<Guest>, Error>,
}

#[derive(Debug)]
pub(crate) struct Libvirt {
    pub(crate) manager: Manager,
    virsh: Virsh,
    config_dir: PathBuf,
    status_dir: PathBuf,
    snapshot_dir: PathBuf,
    log_dir: PathBuf,
    domains: FileCache<Guest>,
    snapshots: FileCache<Option<Snapshot>>,
    exits: FileCache<Option<LastExit>>,
    listing: Option<Listing>,
}

impl Libvirt {
    fn new(manager: Manager, uri: String, [config_dir, status_dir, snapshot_dir, log_dir]: [PathBuf; 4]) -> Self {
        Self {
            manager,
            virsh: Virsh(uri),
            config_dir,
            status_dir,
            snapshot_dir,
            log_dir,
            domains: FileCache::default(),
            snapshots: FileCache::default(),
            exits: FileCache::default(),
            listing: None,
        }
    }

    pub(crate) fn system(root: &Path) -> Self {
        let mut uri = "qemu:///system".to_owned();
        if root != Path::new("/") {
            uri += &format!("?socket={}/run/libvirt/libvirt-sock", root.display());
        }
        let dirs = [
            "etc/libvirt/qemu",
            "run/libvirt/qemu",
            "var/lib/libvirt/qemu/snapshot",
            "var/log/libvirt/qemu",
        ];
        Self::new(Manager::Libvirt, uri, dirs.map(|it| root.join(it)))
    }

    /// Returns the user's session, if its files are below `root`. Root has none.
    pub(crate) fn session(root: &Path) -> Option<Self> {
        let own = |base: PathBuf| base.join("libvirt/qemu");
        let (config, cache) = (own(qd_os::xdg::CONFIG.find()?), own(qd_os::xdg::CACHE.find()?));
        let runtime = qd_os::xdg::runtime_dir().map_or_else(|| cache.clone(), own);
        let dirs = [
            config.clone(),
            runtime.join("run"),
            config.join("snapshot"),
            cache.join("log"),
        ];
        (config.starts_with(root) && !rustix::process::geteuid().is_root())
            .then(|| Self::new(Manager::Session, "qemu:///session".to_owned(), dirs))
    }

    pub(crate) fn invalidate(&mut self) {
        self.listing = None;
    }

    /// Adds the domains to `inventory`, and removes their processes from `processes`.
    pub(crate) fn scan(&mut self, depth: Depth<'_>, processes: &mut Vec<Process>, inventory: &mut Inventory) {
        let domains = self.read_files(&mut inventory.warnings).or_else(|error| {
            inventory.is_restricted |= error.kind() == io::ErrorKind::PermissionDenied;
            match depth {
                Depth::Managers(permit) if permit("libvirt") => self.read_through_virsh(),
                _ => Ok(Vec::new()),
            }
        });
        let warn = |error: &Error| {
            inventory
                .warnings
                .push(format!("cannot list libvirt's domains: {error}"))
        };
        let daemon = self.read_pid("driver");
        for mut guest in domains.inspect_err(warn).unwrap_or_default() {
            guest.manager = self.manager;
            guest.id = format!(
                "{}:{}",
                self.manager.as_str(),
                guest.uuid.as_deref().unwrap_or_default()
            );
            guest.access.virsh = Some(self.virsh.clone());
            let log = self.log_dir.join(format!("{}.log", guest.name));
            guest.manager_log = log.try_exists().unwrap_or(true).then(|| log.display().to_string());
            guest.access.daemon = daemon;
            if guest.state == State::ShutOff {
                self.read_exit(&mut guest, &log);
            } else {
                let status = std::fs::metadata(self.status_dir.join(format!("{}.xml", guest.name)));
                guest.access.changed_at = status.ok().as_ref().map(qd_inspect::files::modified);
                self.find_process(&mut guest, processes);
            }
            for disk in guest.disks.iter_mut().flatten().filter(|it| !it.path.starts_with('/')) {
                if let Some(path) = self.volume_path(&disk.path) {
                    disk.path = path;
                }
            }
            inventory.guests.push(guest);
        }
    }

    /// Adds the end of the last run or start to a domain that is off.
    fn read_exit(&mut self, guest: &mut Guest, log: &Path) {
        guest.access.save_file = Some(self.snapshot_dir.with_file_name(format!("save/{}.save", guest.name)));
        let Ok(Some(exit)) = self
            .exits
            .get(log, || Ok(LastExit::parse(&files::tail(files::open(log)?)?)))
        else {
            return;
        };
        let has_failed = exit.reason == "failed";
        match exit.error.as_ref().filter(|_| has_failed) {
            Some(error) => guest.set_state(State::ShutOff, &format!("failed: {error}")),
            None => guest.set_state(State::ShutOff, &exit.reason),
        }
        guest.problem = exit.has_panicked.then(|| Problem::Panicked(PANIC_DEVICE.to_owned()));
        let is_recent = files::modified(log).is_some_and(|at| at.elapsed().unwrap_or_default() < MAX_FAILURE_AGE);
        if has_failed && is_recent {
            // The checks add the cause.
            guest.problem = Some(Problem::StartFailed(String::new()));
        }
        guest.storage_fault = exit
            .locked_image
            .clone()
            .map(|image| StorageFault::Lock { image, holder: None });
        (guest.access.exit, guest.access.is_exit_recent) = (Some(exit), is_recent);
    }

    fn volume_path(&self, location: &str) -> Option<String> {
        let (pool, volume) = location.split_once(':')?;
        let xml = files::read(self.config_dir.with_file_name(format!("storage/{pool}.xml"))).ok()?;
        Some(format!("{}/{volume}", domain::parse_pool(&xml)?))
    }

    fn read_pid(&self, name: &str) -> Option<u32> {
        files::read(self.status_dir.join(format!("{name}.pid")))
            .ok()?
            .trim()
            .parse()
            .ok()
    }

    fn find_process(&self, guest: &mut Guest, processes: &mut Vec<Process>) {
        let recorded = guest.pid.take();
        let pid = recorded.or_else(|| self.read_pid(&guest.name));
        let is_its = |it: &Process| it.flag("-uuid") == guest.uuid.as_deref() && pid.is_none_or(|pid| pid == it.pid);
        let listed = processes
            .iter()
            .position(is_its)
            .map(|index| processes.swap_remove(index));
        if let Some(process) = listed.or_else(|| Process::read(pid?).filter(is_its)) {
            guest.set_process(process);
        }
        // A status file outlives the guest's process and the daemon that updates it.
        let has_daemon = || {
            self.read_pid("driver")
                .and_then(qd_os::process::Stat::read)
                .is_some_and(|it| it.is_active())
        };
        if recorded.is_some() && guest.pid.is_none() {
            guest.set_state(
                State::Unknown,
                "libvirt lists it as active, but its process was not found",
            );
        } else if recorded.is_some() && !has_daemon() {
            let reason = format!("libvirt's daemon does not run; the guest was {}", guest.state.as_str());
            guest.set_state(State::Unknown, &reason);
        }
    }

    fn read_directory(&mut self, directory: &Path, warnings: &mut Vec<String>) -> io::Result<Vec<Guest>> {
        let mut guests = Vec::new();
        for path in files::list(directory, "xml")? {
            let parse = || domain::parse(&files::read(&path)?).ok_or_else(|| io::Error::other("invalid domain XML"));
            match self.domains.get(&path, parse) {
                Ok(guest) => guests.push(guest),
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => return Err(error),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => warnings.push(format!("cannot read {}: {error}", path.display())),
            }
        }
        // A copy of a definition has the same UUID.
        guests.sort_by(|a, b| a.uuid.cmp(&b.uuid));
        guests.dedup_by(|a, b| a.uuid == b.uuid);
        Ok(guests)
    }

    fn read_files(&mut self, warnings: &mut Vec<String>) -> io::Result<Vec<Guest>> {
        self.domains.start_scan();
        self.snapshots.start_scan();
        self.exits.start_scan();
        let mut guests = self.read_directory(&self.status_dir.clone(), warnings)?;
        for mut defined in self.read_directory(&self.config_dir.clone(), warnings)? {
            if let Some(active) = guests.iter_mut().find(|it| it.uuid == defined.uuid) {
                active.persistent = Some(true);
                continue;
            }
            if self.status_dir.join(format!("{}.xml", defined.name)).exists() {
                defined.set_state(State::Unknown, "its status file cannot be read");
            }
            defined.persistent = Some(true);
            guests.push(defined);
        }
        for guest in &mut guests {
            guest.persistent.get_or_insert(false);
            guest.autostart = self
                .config_dir
                .join(format!("autostart/{}.xml", guest.name))
                .try_exists()
                .ok();
            let read = |path: &PathBuf| {
                self.snapshots
                    .get(path, || Ok(domain::parse_snapshot(&files::read(path)?)))
                    .ok()?
            };
            let paths = files::list(&self.snapshot_dir.join(&guest.name), "xml").ok();
            guest.snapshots = paths.map(|paths| paths.iter().filter_map(read).collect());
            guest.snapshots.iter_mut().for_each(|all| all.sort());
        }
        Ok(guests)
    }

    fn read_through_virsh(&mut self) -> Result<Vec<Guest>, Error> {
        let directory_times =
            [&self.status_dir, &self.config_dir, &self.config_dir.join("autostart")].map(files::modified);
        self.listing
            .take_if(|it| it.directory_times != directory_times || it.read_at.elapsed() > MAX_LISTING_AGE);
        let read = || Listing {
            directory_times,
            domains: self.virsh.domains(),
            read_at: Instant::now(),
        };
        self.listing.get_or_insert_with(read).domains.clone()
    }
}
