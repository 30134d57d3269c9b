//! Executes the controller's work on a real machine: checks files, and builds, updates, pauses, saves and restores it.

use std::fs::OpenOptions;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::sync::Arc;
use std::time::{Duration, Instant};

use qd_vm::devices::mmds::{Mmds, StoreError};
use qd_vm::model::config::Level;
use qd_vm::model::controller::{Access, Host, Outcome, Work};
use qd_vm::model::snapshot::Load;
use qd_vm::model::{Fault, VmConfig};
use qd_vm::{EmulatedMachine, EngineChoice, Machine, Options, VmError};
use serde::Serialize;

use crate::backend::Backend;
use crate::instance::{ActiveMachine, SharedState};
use crate::logger::{self, Logger};
use crate::metrics::Metrics;
use crate::view::LifecycleState;

/// The names of features in the errors of an emulated guest.
pub(crate) const SNAPSHOTS: &str = "snapshots";
const UPDATES: &str = "changing a device after the start";
const BALLOON: &str = "balloon";

/// The [`Host`] implementation of one instance.
pub(crate) struct MachineHost {
    pub(crate) id: String,
    pub(crate) stage: Arc<SharedState>,
    pub(crate) logger: Logger,
    pub(crate) metrics: Metrics,
    /// The MMDS store, which outlives each run.
    pub(crate) mmds: Arc<Mmds>,
    /// Console buffer size in bytes.
    pub(crate) console: usize,
    pub(crate) seccomp: qd_vm::Seccomp,
    pub(crate) engine: EngineChoice,
    pub(crate) incoming: Option<crate::carry::IncomingMachine>,
}

fn vmm(e: VmError) -> Fault {
    Fault::Vmm(e.to_string())
}

fn drive(e: VmError) -> Fault {
    Fault::Drive(format!("Unable to patch the block device: {e}"))
}

fn network(e: VmError) -> Fault {
    Fault::Network(format!("Unable to update the net device: {e}"))
}

fn balloon(e: VmError) -> Fault {
    Fault::Balloon(e.to_string())
}

fn store(e: StoreError) -> Fault {
    match e {
        StoreError::Full => Fault::MmdsLimit(e.to_string()),
        StoreError::Missing | StoreError::Shape => Fault::Mmds(e.to_string()),
    }
}

fn answer(value: &impl Serialize) -> Result<Outcome, Fault> {
    Ok(Outcome::Answer(serde_json::to_value(value)?))
}

impl MachineHost {
    pub(crate) fn log(&mut self, level: Level, origin: &str, text: &str) {
        self.logger.log(&self.id, level, origin, text);
    }

    fn live(&self) -> Result<Arc<ActiveMachine>, Fault> {
        self.stage
            .live
            .load_full()
            .ok_or_else(|| Fault::Vmm("the microVM has stopped.".to_owned()))
    }

    /// Creates a machine and publishes it as the current one.
    fn enter(
        &mut self,
        uptime: Duration,
        make: impl FnOnce(Options) -> Result<Backend, VmError>,
    ) -> Result<Arc<ActiveMachine>, VmError> {
        let since = Instant::now().checked_sub(uptime).unwrap_or_else(Instant::now);
        // The boot time of a machine from another server is unknown.
        let first = Arc::default();
        let watched = if uptime.is_zero() {
            Arc::clone(&first)
        } else {
            Arc::default()
        };
        let options = Options {
            console: self.console,
            seccomp: self.seccomp,
            watch: Arc::clone(&self.stage).watch(&watched),
            mmds: Arc::clone(&self.mmds),
        };
        let machine = make(options)?;
        self.metrics.restart();
        Ok(self.stage.enter(ActiveMachine {
            machine,
            since,
            first,
            panic: Default::default(),
        }))
    }

    fn boot(&mut self, config: &VmConfig) -> Result<(), VmError> {
        let emulator = self.engine.emulator();
        let notice = emulator.as_ref().ok().and_then(Option::as_ref).map(ToString::to_string);
        if let Some(notice) = &notice {
            self.log(Level::Warning, "vmm", &format!("The microVM is {notice}."));
        }
        *self.stage.emulation.lock() = notice;
        let emulator = emulator.map_err(|error| VmError::Config(error.to_string()))?;
        let name = format!("{}{}", qd_vm_external::OWN_GUEST_PREFIX, self.id);
        let build = |options| {
            let machine = match emulator {
                Some(qemu) => Backend::Emulated(Box::new(EmulatedMachine::build(&qemu, &name, config, &options)?)),
                None => Machine::build(config, options)?.into(),
            };
            machine.resume().map(|()| machine)
        };
        self.enter(Duration::ZERO, build).map(drop)
    }

    /// Calls a method that only our own machine has. `feature` names it in the error for an emulated guest.
    fn on_kvm<T>(
        &self,
        feature: &str,
        fault: fn(VmError) -> Fault,
        call: impl FnOnce(&Machine) -> Result<T, VmError>,
    ) -> Result<T, Fault> {
        self.live()?.machine.kvm_for(feature).and_then(call).map_err(fault)
    }

    fn start(&mut self, config: VmConfig) -> Result<(), Fault> {
        self.log(Level::Info, "vmm", "Building the microVM.");
        if let Err(e) = self.boot(&config) {
            let why = e.to_string();
            self.log(Level::Error, "vmm", &why);
            *self.stage.last.lock() = LifecycleState::Refused(why.clone());
            self.stage.notify_and_wake();
            return Err(Fault::Start(why));
        }
        self.log(Level::Info, "vmm", "The microVM is running.");
        Ok(())
    }

    fn restore(&mut self, load: &Load) -> Result<Outcome, Fault> {
        let made = match self.incoming.take() {
            Some(vm) => self.enter(vm.uptime, |options| {
                Ok(Machine::from_image(&vm.image, vm.config, options)?.into())
            }),
            None if matches!(self.engine.emulator(), Ok(Some(_))) => Err(qd_vm::unsupported(SNAPSHOTS)),
            None => self.enter(Duration::ZERO, |options| Ok(Machine::restore(load, options)?.into())),
        };
        let live = made.map_err(|e| Fault::SnapshotLoad(e.to_string()))?;
        self.log(Level::Info, "vmm", "The microVM is restored.");
        *self.stage.emulation.lock() = None;
        let machine = live.machine.kvm_for(SNAPSHOTS).map_err(vmm)?;
        Ok(Outcome::Restored(Box::new(machine.current())))
    }
}

impl Host for MachineHost {
    fn look(&mut self, path: &str, access: Access) -> Result<(), String> {
        let file = OpenOptions::new()
            .read(true)
            .write(access == Access::Write)
            // Opening a named pipe would wait for its other end.
            .custom_flags(libc::O_NONBLOCK)
            .open(path)
            .map_err(|e| format!("{e}; check the path and its permissions"))?;
        match file.metadata() {
            Ok(m) if m.is_dir() => Err("is a directory".to_owned()),
            Ok(m) if m.file_type().is_fifo() => Err("is a named pipe".to_owned()),
            Ok(_) => Ok(()),
            Err(e) => Err(e.to_string()),
        }
    }

    fn work(&mut self, work: Work) -> Result<Outcome, Fault> {
        match work {
            Work::Logger(settings) => self.logger.update(settings).map_err(Fault::Logger)?,
            Work::Metrics(m) => {
                self.metrics.open(&m.metrics_path).map_err(Fault::Metrics)?;
                self.metrics.set_labels(&m, &self.id);
            }
            Work::Serial(serial) => {
                // The machine opens the file when it starts; a wrong path is refused now.
                serial
                    .serial_out_path
                    .as_deref()
                    .map(logger::open)
                    .transpose()
                    .map_err(Fault::Serial)?;
            }
            Work::Start(config) => self.start(*config)?,
            Work::Pause => self.live()?.machine.pause().map_err(vmm)?,
            Work::Resume => self.live()?.machine.resume().map_err(vmm)?,
            Work::CtrlAltDel => {
                if !self.live()?.machine.ctrl_alt_del() {
                    return Err(Fault::Vmm(
                        "cannot send Ctrl-Alt-Del: the guest is not reading its keyboard buffer.".to_owned(),
                    ));
                }
            }
            Work::FlushMetrics => {
                let now = self.live()?.machine.metrics();
                self.metrics.flush(Some(now));
            }
            Work::SnapshotCreate(create) => {
                let fault = |error: VmError| Fault::SnapshotCreate(error.to_string());
                self.on_kvm(SNAPSHOTS, fault, |machine| machine.snapshot(&create))?;
            }
            Work::SnapshotLoad(load) => return self.restore(&load),
            Work::DriveUpdate(update) => self.on_kvm(UPDATES, drive, |machine| machine.update_drive(&update))?,
            Work::NetworkUpdate(update) => self.on_kvm(UPDATES, network, |machine| machine.update_network(&update))?,
            Work::BalloonUpdate(update) => self.on_kvm(BALLOON, balloon, |machine| machine.update_balloon(&update))?,
            Work::BalloonStatsUpdate(update) => {
                self.on_kvm(BALLOON, balloon, |machine| machine.update_balloon_statistics(&update))?;
            }
            Work::BalloonStats => return answer(&self.on_kvm(BALLOON, balloon, Machine::balloon_statistics)?),
            Work::HintingStart(start) => self.on_kvm(BALLOON, balloon, |machine| machine.start_hinting(&start))?,
            Work::HintingStop => self.on_kvm(BALLOON, balloon, Machine::stop_hinting)?,
            Work::HintingStatus => return answer(&self.on_kvm(BALLOON, balloon, Machine::hinting)?),
            Work::GetMmds => return Ok(Outcome::Answer(self.mmds.get())),
            Work::PutMmds(document) => self.mmds.put(document).map_err(store)?,
            Work::PatchMmds(change) => self.mmds.patch(change).map_err(store)?,
        }
        Ok(Outcome::Done)
    }
}
