//! The API's state machine, which decides what is allowed before and after the start.
//!
//! A [`Controller`] owns the configuration and the machine's [`Phase`]. Side effects (checking files, starting,
//! pausing, writing snapshots) go to a [`Host`]. The phase changes only after the host succeeds.

use serde::Serialize;
use serde_json::Value;

use crate::model::config::{
    Balloon, BalloonStatsUpdate, BalloonUpdate, Drive, DriveUpdate, Logger, Machine, MachineUpdate, Metrics, Mmds,
    NetworkInterface, NetworkUpdate, Serial,
};
use crate::model::cpu::CpuConfig;
use crate::model::file::CpuSource;
use crate::model::request::HintingStart;
use crate::model::snapshot::{Create, Load};
use crate::model::{Action, Fault, VmConfig};

/// The maximum number of drives, and of network interfaces.
pub const MAX_DEVICES: usize = 16;

/// The machine's state in the API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub enum Phase {
    /// Being configured.
    #[default]
    #[serde(rename = "Not started")]
    NotStarted,
    /// The vCPUs are running.
    Running,
    /// The vCPUs are paused.
    Paused,
}

/// `InstanceInfo`: the response to `GET /`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Info {
    /// The machine's name.
    pub id: String,
    /// The machine's state.
    pub state: Phase,
    /// The API's version.
    pub vmm_version: String,
    /// The application name.
    pub app_name: String,
}

/// The access that a file must allow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Read-only.
    Read,
    /// Read and write.
    Write,
}

/// A side effect for the [`Host`] to perform.
#[derive(Debug, Clone, PartialEq)]
pub enum Work {
    /// Configure the logger.
    Logger(Logger),
    /// Set the metrics output.
    Metrics(Metrics),
    /// Set the serial output.
    Serial(Serial),
    /// Build and start the machine.
    Start(Box<VmConfig>),
    /// Pause the vCPUs.
    Pause,
    /// Resume the vCPUs.
    Resume,
    /// Press Ctrl-Alt-Del.
    CtrlAltDel,
    /// Write metrics now.
    FlushMetrics,
    /// Write a snapshot; the machine is paused.
    SnapshotCreate(Create),
    /// Build a paused machine from a snapshot and return its configuration.
    SnapshotLoad(Load),
    /// Change a drive.
    DriveUpdate(DriveUpdate),
    /// Change the limits of a network device.
    NetworkUpdate(NetworkUpdate),
    /// Change the balloon's size.
    BalloonUpdate(BalloonUpdate),
    /// Change how often the balloon's statistics are taken.
    BalloonStatsUpdate(BalloonStatsUpdate),
    /// Return the balloon's statistics.
    BalloonStats,
    /// Start free page hinting.
    HintingStart(HintingStart),
    /// Stop free page hinting.
    HintingStop,
    /// Return the hinting status.
    HintingStatus,
    /// Return the MMDS document.
    GetMmds,
    /// Replace the MMDS document.
    PutMmds(Value),
    /// Patch the MMDS document.
    PatchMmds(Value),
}

/// The result of a successful request.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Outcome {
    /// No content (204).
    #[default]
    Done,
    /// A JSON response (200).
    Answer(Value),
    /// A machine was restored from a snapshot and had this configuration.
    Restored(Box<VmConfig>),
}

/// The side effects that requests need.
pub trait Host {
    /// Checks that a file can be opened. The error is the reason, without the path.
    fn look(&mut self, path: &str, access: Access) -> Result<(), String>;

    /// Performs a side effect.
    ///
    /// # Errors
    /// The operation failed and the machine is unchanged.
    fn work(&mut self, work: Work) -> Result<Outcome, Fault>;
}

/// A machine's configuration and phase.
#[derive(Debug, Clone, Default)]
pub struct Controller {
    id: String,
    cwd: std::path::PathBuf,
    config: VmConfig,
    phase: Phase,
    // Set by any boot-specific request. Loading a snapshot is then not allowed.
    configured: bool,
}

fn answer<T: Serialize>(value: &T) -> Result<Outcome, Fault> {
    Ok(Outcome::Answer(serde_json::to_value(value)?))
}

impl Controller {
    /// Creates an unconfigured controller. `id` is the machine's name.
    pub fn new(id: &str) -> Controller {
        Controller {
            id: id.to_owned(),
            ..Controller::default()
        }
    }

    /// Resolves relative paths against `cwd` instead of the process's working directory.
    #[must_use]
    pub fn with_cwd(self, cwd: std::path::PathBuf) -> Controller {
        Controller { cwd, ..self }
    }

    /// Returns the machine's state.
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the configuration.
    pub const fn config(&self) -> &VmConfig {
        &self.config
    }

    /// Returns the response to `GET /`.
    pub fn info(&self) -> Info {
        Info {
            id: self.id.clone(),
            state: self.phase,
            vmm_version: crate::model::API_VERSION.to_owned(),
            app_name: "Firecracker".to_owned(),
        }
    }

    /// The machine, as configured or by default.
    pub fn machine(&self) -> Machine {
        self.config.machine_config.clone().unwrap_or_default()
    }

    /// Applies a whole configuration, as `--config-file` does, without starting the machine.
    /// Fails like the equivalent requests.
    pub fn load(&mut self, file: VmConfig, host: &mut dyn Host) -> Result<(), Fault> {
        if !file.pmem.is_empty() {
            return Err(Fault::NotSupported("persistent memory (pmem)".to_owned()));
        }
        if file.memory_hotplug.is_some() {
            return Err(Fault::NotSupported("memory hotplug".to_owned()));
        }
        let mut actions = Vec::new();
        actions.extend(file.logger.map(Action::Logger));
        actions.extend(file.metrics.map(Action::Metrics));
        actions.extend(file.machine_config.map(|m| Action::Machine(m.to_update())));
        match file.cpu_config {
            Some(CpuSource::Inline(c)) => actions.push(Action::Cpu(c)),
            // The model does no I/O, so the caller must have inlined the template.
            Some(CpuSource::Path(p)) => return Err(Fault::Cpu(format!("the file {p} was not read"))),
            None => {}
        }
        actions.extend(file.boot_source.map(Action::BootSource));
        actions.extend(file.drives.into_iter().map(Action::Drive));
        actions.extend(file.network_interfaces.into_iter().map(Action::Network));
        actions.extend(file.vsock.map(Action::Vsock));
        actions.extend(file.balloon.map(Action::Balloon));
        actions.extend(file.mmds_config.map(Action::MmdsConfig));
        actions.extend(file.entropy.map(Action::Entropy));
        actions.extend(file.serial.map(Action::Serial));
        for action in actions {
            self.request(action, host)?;
        }
        Ok(())
    }

    /// Returns to the not-started state after the machine stops. The configuration is kept.
    pub fn ended(&mut self) {
        self.phase = Phase::NotStarted;
        self.configured = true;
    }

    /// Handles one request.
    /// Fails if the request is invalid, is not allowed in this phase, or failed. Nothing is changed.
    pub fn request(&mut self, mut action: Action, host: &mut dyn Host) -> Result<Outcome, Fault> {
        action.resolve_paths(&self.cwd);
        let started = self.phase != Phase::NotStarted;
        match action {
            Action::GetInfo => return answer(&self.info()),
            Action::GetVersion => {
                return answer(&serde_json::json!({ "firecracker_version": crate::model::API_VERSION }));
            }
            Action::GetMachine => return answer(&self.machine()),
            Action::GetConfig => {
                let mut config = self.config.clone();
                config.machine_config = Some(self.machine());
                return answer(&config);
            }
            Action::GetBalloon => return answer(self.balloon()?),
            Action::GetMmds => return host.work(Work::GetMmds),
            Action::PutMmds(value) => return host.work(Work::PutMmds(value)),
            Action::PatchMmds(value) => return host.work(Work::PatchMmds(value)),
            Action::Unsupported(what) => return Err(Fault::NotSupported(format!("{what}."))),
            _ => {}
        }
        if started {
            self.running(action, host)
        } else {
            self.configuring(action, host)
        }
    }

    fn balloon(&self) -> Result<&Balloon, Fault> {
        let missing = || Fault::Balloon("No balloon device found.".to_owned());
        self.config.balloon.as_ref().ok_or_else(missing)
    }

    fn configuring(&mut self, action: Action, host: &mut dyn Host) -> Result<Outcome, Fault> {
        match action {
            Action::Logger(l) => return self.run_and_record(host, Work::Logger(l.clone()), |c| c.logger = Some(l)),
            Action::Metrics(m) => {
                if self.config.metrics.is_some() {
                    return Err(Fault::Metrics(
                        "Cannot initialize the metrics system due to bad user input: it is already initialized."
                            .to_owned(),
                    ));
                }
                return self.run_and_record(host, Work::Metrics(m.clone()), |c| c.metrics = Some(m));
            }
            Action::Serial(s) => return self.run_and_record(host, Work::Serial(s.clone()), |c| c.serial = Some(s)),
            Action::SnapshotLoad(load) => return self.restore(load, host),
            Action::Start => return self.start(host),
            Action::BootSource(b) => {
                b.check()?;
                host.look(&b.kernel_image_path, Access::Read).map_err(|e| {
                    Fault::BootSource(format!(
                        "The kernel file cannot be opened: {}: {e}",
                        b.kernel_image_path
                    ))
                })?;
                if let Some(path) = &b.initrd_path {
                    host.look(path, Access::Read).map_err(|e| {
                        Fault::BootSource(format!(
                            "The initrd file cannot be opened due to invalid path or invalid permissions. {path}: {e}"
                        ))
                    })?;
                }
                self.config.boot_source = Some(b);
            }
            Action::Cpu(c) => self.cpu(c)?,
            Action::Machine(update) => self.set_machine(&update)?,
            Action::Drive(d) => self.drive(d, host)?,
            Action::Network(n) => self.network(n)?,
            Action::Vsock(v) => {
                v.check()?;
                self.config.vsock = Some(v);
            }
            Action::Balloon(b) => {
                self.fits(b.amount_mib, &self.machine())?;
                self.config.balloon = Some(b);
            }
            Action::MmdsConfig(m) => self.mmds(m)?,
            Action::Entropy(e) => self.config.entropy = Some(e),
            _ => return Err(Fault::BeforeStart),
        }
        self.configured = true;
        Ok(Outcome::Done)
    }

    fn run_and_record(
        &mut self,
        host: &mut dyn Host,
        work: Work,
        note: impl FnOnce(&mut VmConfig),
    ) -> Result<Outcome, Fault> {
        host.work(work)?;
        note(&mut self.config);
        Ok(Outcome::Done)
    }

    fn cpu(&mut self, c: CpuConfig) -> Result<(), Fault> {
        self.config.cpu_config = Some(CpuSource::Inline(c));
        // The latest request wins: a custom template replaces a named one.
        if let Some(m) = &mut self.config.machine_config {
            m.cpu_template = None;
        }
        Ok(())
    }

    fn set_machine(&mut self, update: &MachineUpdate) -> Result<(), Fault> {
        let machine = update.over(&self.machine());
        machine.check()?;
        if let Some(b) = &self.config.balloon
            && u64::from(b.amount_mib) > machine.mem_size_mib
        {
            return Err(Fault::Machine(
                "The memory size (MiB) is smaller than the previously set balloon device target size.".to_owned(),
            ));
        }
        if machine.cpu_template.is_some() {
            self.config.cpu_config = None;
        }
        self.config.machine_config = Some(machine);
        Ok(())
    }

    fn fits(&self, amount_mib: u32, machine: &Machine) -> Result<(), Fault> {
        if u64::from(amount_mib) > machine.mem_size_mib {
            return Err(Fault::Balloon("Amount of pages requested is too large.".to_owned()));
        }
        Ok(())
    }

    fn drive(&mut self, d: Drive, host: &mut dyn Host) -> Result<(), Fault> {
        crate::model::config::check_file_id(&d.drive_id)?;
        d.check()?;
        if let Some(path) = &d.path_on_host {
            let access = if d.read_only() { Access::Read } else { Access::Write };
            host.look(path, access).map_err(|e| {
                Fault::Drive(format!(
                    "Unable to create the virtio block device: the backing file {path} cannot be opened: {e}"
                ))
            })?;
        }
        let drives = &mut self.config.drives;
        let old = drives.iter().position(|o| o.drive_id == d.drive_id);
        let root = drives.iter().position(|o| o.is_root_device);
        if d.is_root_device && root.is_some() && root != old {
            return Err(Fault::Drive("A root block device already exists!".to_owned()));
        }
        match old {
            Some(i) => drives.splice(i..=i, [d]).for_each(drop),
            None if drives.len() == MAX_DEVICES => {
                return Err(Fault::Drive(format!("Too many drives: the limit is {MAX_DEVICES}.")));
            }
            None => drives.push(d),
        }
        // The root device is the first, so that the kernel calls it vda.
        drives.sort_by_key(|d| !d.is_root_device);
        Ok(())
    }

    fn network(&mut self, n: NetworkInterface) -> Result<(), Fault> {
        crate::model::config::check_file_id(&n.iface_id)?;
        let all = &mut self.config.network_interfaces;
        let others = || all.iter().filter(|o| o.iface_id != n.iface_id);
        if let Some(mac) = n.guest_mac
            && others().any(|o| o.guest_mac == Some(mac))
        {
            return Err(Fault::Network(format!("The MAC address is already in use: {mac}")));
        }
        if others().any(|o| o.host_dev_name == n.host_dev_name) {
            return Err(Fault::Network(format!(
                "Could not create the network device: the tap {} is already used by another interface.",
                n.host_dev_name
            )));
        }
        // `IFNAMSIZ` is 16, including the NUL.
        if n.host_dev_name.is_empty() || n.host_dev_name.len() > 15 {
            return Err(Fault::Network(format!(
                "Could not create the network device: the name of the tap must have 1 to 15 bytes: {}",
                n.host_dev_name
            )));
        }
        if n.mtu.is_some_and(|m| m < 68) {
            return Err(Fault::Network(
                "Could not create the network device: the minimum mtu is 68.".to_owned(),
            ));
        }
        match all.iter().position(|o| o.iface_id == n.iface_id) {
            Some(i) => all.splice(i..=i, [n]).for_each(drop),
            None if all.len() == MAX_DEVICES => {
                return Err(Fault::Network(format!(
                    "Too many network interfaces: the limit is {MAX_DEVICES}."
                )));
            }
            None => all.push(n),
        }
        Ok(())
    }

    fn mmds(&mut self, m: Mmds) -> Result<(), Fault> {
        m.check(&self.config.network_interfaces)?;
        self.config.mmds_config = Some(m);
        Ok(())
    }

    fn start(&mut self, host: &mut dyn Host) -> Result<Outcome, Fault> {
        if self.config.boot_source.is_none() {
            return Err(Fault::Start(
                "Cannot start microvm without kernel configuration.".to_owned(),
            ));
        }
        let mut config = self.config.clone();
        config.machine_config = Some(self.machine());
        host.work(Work::Start(Box::new(config)))?;
        self.phase = Phase::Running;
        Ok(Outcome::Done)
    }

    fn restore(&mut self, mut load: Load, host: &mut dyn Host) -> Result<Outcome, Fault> {
        if self.configured {
            return Err(Fault::SnapshotLoad(
                "Loading a microVM snapshot not allowed after configuring boot-specific resources.".to_owned(),
            ));
        }
        load.serial.clone_from(&self.config.serial);
        let resume = load.resume_vm;
        if let Outcome::Restored(config) = host.work(Work::SnapshotLoad(load))? {
            let (logger, metrics) = (self.config.logger.take(), self.config.metrics.take());
            self.config = *config;
            self.config.logger = logger;
            self.config.metrics = metrics;
        }
        self.phase = Phase::Paused;
        if resume {
            host.work(Work::Resume)?;
            self.phase = Phase::Running;
        }
        Ok(Outcome::Done)
    }

    fn running(&mut self, action: Action, host: &mut dyn Host) -> Result<Outcome, Fault> {
        match action {
            Action::Pause => {
                if self.phase == Phase::Running {
                    host.work(Work::Pause)?;
                    self.phase = Phase::Paused;
                }
                Ok(Outcome::Done)
            }
            Action::Resume => {
                if self.phase == Phase::Paused {
                    host.work(Work::Resume)?;
                    self.phase = Phase::Running;
                }
                Ok(Outcome::Done)
            }
            Action::CtrlAltDel => host.work(Work::CtrlAltDel),
            Action::FlushMetrics => host.work(Work::FlushMetrics),
            Action::SnapshotCreate(create) => {
                if self.phase != Phase::Paused {
                    return Err(Fault::SnapshotCreate(
                        "Operation not allowed: the microVM must be paused first.".to_owned(),
                    ));
                }
                host.work(Work::SnapshotCreate(create))
            }
            Action::DriveUpdate(update) => self.drive_update(update, host),
            Action::NetworkUpdate(update) => self.network_update(update, host),
            Action::BalloonUpdate(update) => {
                self.balloon()?;
                self.fits(update.amount_mib, &self.machine())?;
                let amount = update.amount_mib;
                host.work(Work::BalloonUpdate(update))?;
                if let Some(b) = &mut self.config.balloon {
                    b.amount_mib = amount;
                }
                Ok(Outcome::Done)
            }
            Action::BalloonStatsUpdate(update) => {
                let every = update.stats_polling_interval_s;
                // The statistics feature is negotiated at boot and cannot change later.
                if (self.balloon()?.stats_polling_interval_s == 0) != (every == 0) {
                    return Err(Fault::Balloon(
                        "Statistics cannot be enabled or disabled after the start.".to_owned(),
                    ));
                }
                host.work(Work::BalloonStatsUpdate(update))?;
                if let Some(b) = &mut self.config.balloon {
                    b.stats_polling_interval_s = every;
                }
                Ok(Outcome::Done)
            }
            Action::GetBalloonStats => {
                if self.balloon()?.stats_polling_interval_s == 0 {
                    return Err(Fault::Balloon("Statistics are not enabled.".to_owned()));
                }
                host.work(Work::BalloonStats)
            }
            Action::HintingStart(s) => self.hinting(Work::HintingStart(s), host),
            Action::HintingStop => self.hinting(Work::HintingStop, host),
            Action::GetHinting => self.hinting(Work::HintingStatus, host),
            _ => Err(Fault::AfterStart),
        }
    }

    fn hinting(&self, work: Work, host: &mut dyn Host) -> Result<Outcome, Fault> {
        if !self.balloon()?.free_page_hinting {
            return Err(Fault::Balloon("Free page hinting is not enabled.".to_owned()));
        }
        host.work(work)
    }

    fn drive_update(&mut self, update: DriveUpdate, host: &mut dyn Host) -> Result<Outcome, Fault> {
        let Some(i) = self.config.drives.iter().position(|d| d.drive_id == update.drive_id) else {
            return Err(Fault::Drive(format!(
                "Unable to patch the block device: no drive has the id {}. Please verify the request arguments.",
                update.drive_id
            )));
        };
        host.work(Work::DriveUpdate(update.clone()))?;
        if let Some(drive) = self.config.drives.get_mut(i) {
            drive.path_on_host = update.path_on_host.or(drive.path_on_host.take());
            drive.rate_limiter = update.rate_limiter.or(drive.rate_limiter);
        }
        Ok(Outcome::Done)
    }

    fn network_update(&mut self, update: NetworkUpdate, host: &mut dyn Host) -> Result<Outcome, Fault> {
        let all = &self.config.network_interfaces;
        let Some(i) = all.iter().position(|n| n.iface_id == update.iface_id) else {
            return Err(Fault::Network(format!(
                "Unable to update the net device: no interface has the id {}.",
                update.iface_id
            )));
        };
        host.work(Work::NetworkUpdate(update.clone()))?;
        if let Some(n) = self.config.network_interfaces.get_mut(i) {
            n.rx_rate_limiter = update.rx_rate_limiter.or(n.rx_rate_limiter);
            n.tx_rate_limiter = update.tx_rate_limiter.or(n.tx_rate_limiter);
        }
        Ok(Outcome::Done)
    }
}
