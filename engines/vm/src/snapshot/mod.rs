//! Saves a paused machine to two files and restores machines from them.
//!
//! The state file holds KVM and device state, with a version and a checksum. The memory file holds the regions in
//! order, as in Firecracker. Both are complete before either is renamed into place, so a machine restored from older
//! files keeps using those. A diff snapshot has only the pages written since the last snapshot. They go into a copy of
//! the existing memory file, or else into a new sparse file.

mod file;
mod memory;
mod suspend;
mod uffd;

use std::time::Instant;

use qd_vm_devices::virtio::mmio;
use qd_vm_devices::{Interrupt, i8042, serial};
use serde::{Deserialize, Serialize};
use vm_memory::{GuestMemoryBackend, GuestMemoryRegion};

use crate::assemble::Parts;
use crate::error::kvm;
use crate::machine::{Machine, Options, State};
use crate::metrics::Latencies;
use crate::model::VmConfig;
use crate::model::config::HugePages;
use crate::model::snapshot::{BackendType, Create, Load, SnapshotType};
use crate::state::{Chips, Cpu};
use crate::{VmError, probe, setup};

pub(crate) use memory::DirtyPages;
pub use memory::copy_sparse;
pub use suspend::MachineImage;
pub(crate) use uffd::Handler;

#[derive(Debug, Serialize, Deserialize)]
struct SavedState {
    /// The configuration, as JSON.
    config: String,
    /// Bytes of memory.
    memory: u64,
    cpus: Vec<Cpu>,
    chips: Chips,
    serial: serial::State,
    keyboard: i8042::State,
    /// The devices in their order, by name.
    devices: Vec<(String, mmio::State)>,
}

impl SavedState {
    /// Creates the vCPUs and gives them and the devices their state. `path` names the state file in errors.
    fn apply(&self, parts: &Parts, path: &str) -> Result<Vec<kvm_ioctls::VcpuFd>, VmError> {
        let mut cpus = Vec::new();
        for id in 0..self.cpus.len() {
            let id = u64::try_from(id).unwrap_or(u64::MAX);
            cpus.push(parts.vm.create_vcpu(id).map_err(kvm("create a vCPU"))?);
        }
        for (fd, state) in cpus.iter().zip(&self.cpus) {
            state.restore(&parts.vm, fd)?;
        }
        self.chips.restore(&parts.vm)?;
        parts.bus.serial.lock().restore(&self.serial);
        parts.bus.keyboard.lock().restore(&self.keyboard);
        if self.devices.len() != parts.bus.slots.len() {
            return Err(file::damaged(
                path,
                "the saved devices do not match the saved configuration",
            ));
        }
        for (slot, (name, state)) in parts.bus.slots.iter().zip(&self.devices) {
            slot.mmio
                .restore(state, &parts.memory, 0)
                .map_err(|e| file::damaged(path, &format!("device {name}: {e}")))?;
        }
        Ok(cpus)
    }
}

fn failed(what: &'static str, path: &str) -> impl Fn(std::io::Error) -> VmError {
    move |why| VmError::Snapshot {
        what,
        path: path.to_owned(),
        why: why.to_string(),
    }
}

impl Machine {
    /// Writes a snapshot. The machine must be paused and can be resumed afterwards.
    ///
    /// # Errors
    /// It is not paused, a diff is requested without dirty page tracking, or the files cannot be written. Existing
    /// files are unchanged.
    pub fn snapshot(&self, create: &Create) -> Result<(), VmError> {
        let start = Instant::now();
        if self.state() != State::Paused {
            return Err(VmError::Config(
                "cannot take a snapshot: the VM must be paused first".to_owned(),
            ));
        }
        let tracked = self
            .current
            .lock()
            .machine_config
            .as_ref()
            .is_some_and(|m| m.track_dirty_pages);
        let mut dirty = self.dirty.lock();
        if tracked {
            dirty.gather(&self.vm, &self.memory)?;
        }
        let pages = match create.snapshot_type {
            SnapshotType::Full => None,
            SnapshotType::Diff if tracked => Some(&*dirty),
            SnapshotType::Diff => {
                return Err(VmError::Config(
                    "a diff snapshot needs `track_dirty_pages` in the machine's configuration".to_owned(),
                ));
            }
        };
        let saved = file::bytes(&self.saved()?)?;
        let memory = memory::write(&self.memory, pages, &create.mem_file_path)
            .map_err(failed("memory file", &create.mem_file_path))?;
        let state = file::PendingFile::create(&create.snapshot_path)
            .and_then(|mut f| f.write(&saved).map(|()| f))
            .map_err(failed("state file", &create.snapshot_path))?;
        memory.finish().map_err(failed("memory file", &create.mem_file_path))?;
        state.finish().map_err(failed("state file", &create.snapshot_path))?;
        dirty.clear();
        let place = match create.snapshot_type {
            SnapshotType::Full => &self.latencies.full,
            SnapshotType::Diff => &self.latencies.diff,
        };
        Latencies::note(place, start);
        Ok(())
    }

    fn saved(&self) -> Result<SavedState, VmError> {
        let host = probe::host()?;
        let mut cpus = Vec::new();
        for cpu in &self.cpus {
            cpus.push(Cpu::save(&host.kvm, &self.vm, &cpu.lock())?);
        }
        let config = serde_json::to_string(&*self.current.lock()).map_err(|e| VmError::Config(e.to_string()))?;
        let device = |(slot, name): (&crate::wiring::Slot, &(setup::Kind, String))| (name.1.clone(), slot.mmio.save());
        Ok(SavedState {
            config,
            memory: self.memory.iter().map(GuestMemoryRegion::len).sum(),
            cpus,
            chips: Chips::save(&self.vm)?,
            serial: self.bus.serial.lock().save(),
            keyboard: self.bus.keyboard.lock().save(),
            devices: self.bus.slots.iter().zip(&self.names).map(device).collect(),
        })
    }

    /// Builds a paused machine from a snapshot, ignoring `resume_vm`. [`Machine::config`] returns its configuration.
    ///
    /// # Errors
    /// The files are corrupt or of another version, a device's file, tap or socket cannot be opened, this host's
    /// processor is incompatible with the snapshot, or the snapshot or its memory backend does not support an option.
    pub fn restore(load: &Load, options: Options) -> Result<Machine, VmError> {
        let start = Instant::now();
        let saved: SavedState = file::read(&load.snapshot_path)?;
        let mut config = configured(&saved, load)?;
        let machine = config.machine_config.get_or_insert_default();
        machine.huge_pages = load.huge_pages.unwrap_or(machine.huge_pages);
        machine.check().map_err(|e| VmError::Config(e.to_string()))?;
        let pages = machine.huge_pages;
        let backend = load.memory().map_err(|e| VmError::Config(e.to_string()))?;
        let host = probe::host()?;
        let devices = setup::devices(&config, &options.mmds, setup::Startup::Restore)?;
        let (memory, handler) = match backend.backend_type {
            BackendType::File if load.huge_pages == Some(HugePages::TwoMiB) => {
                return Err(VmError::Config(
                    "`huge_pages: 2M` needs the Uffd memory backend".to_owned(),
                ));
            }
            BackendType::File => (memory::open(&backend.backend_path, saved.memory)?, None),
            BackendType::Uffd => uffd::open(&backend.backend_path, saved.memory, pages).map(|(m, h)| (m, Some(h)))?,
        };
        if pages == HugePages::Transparent {
            advise_huge_pages(&memory);
        }
        let parts = Parts::new(&host, &config, devices, memory, &options)?;
        let cpus = saved.apply(&parts, &load.snapshot_path)?;
        if load.clock_realtime {
            saved.chips.advance_clock(&parts.vm)?;
        }
        parts.generate();
        parts.generation.raise();
        let machine = parts.start(cpus, config, options, start)?;
        *machine.page_fault_handler.lock() = handler;
        Latencies::note(&machine.latencies.load, start);
        Ok(machine)
    }
}

/// Asks for transparent huge pages, which a host may have turned off.
#[allow(unsafe_code)]
fn advise_huge_pages(memory: &qd_vm_devices::Memory) {
    for region in memory.iter() {
        // SAFETY: the range is a mapping that `memory` owns, and this advice does not change its contents.
        unsafe { libc::madvise(region.as_ptr().cast(), region.size(), libc::MADV_HUGEPAGE) };
    }
}

/// Returns the format version of a state file, as Firecracker prints one. Without a file, returns the one that is
/// written. Fails if the file cannot be read or is not a state file.
pub fn snapshot_version(path: Option<&str>) -> Result<String, VmError> {
    Ok(format!("v{}.0.0", path.map_or(Ok(file::VERSION), file::version)?))
}

/// Returns the saved configuration with the request's overrides applied.
fn configured(saved: &SavedState, load: &Load) -> Result<VmConfig, VmError> {
    let mut config = VmConfig::read(&saved.config).map_err(|e| file::damaged(&load.snapshot_path, &e.to_string()))?;
    for change in &load.network_overrides {
        let known = config
            .network_interfaces
            .iter_mut()
            .find(|n| n.iface_id == change.iface_id);
        let Some(n) = known else {
            return Err(VmError::Config(format!(
                "cannot override the tap: the snapshot has no network interface {}",
                change.iface_id
            )));
        };
        n.host_dev_name.clone_from(&change.host_dev_name);
    }
    for drive in &mut config.drives {
        if let Some(path) = load.drive_overrides.get(&drive.drive_id) {
            drive.path_on_host = Some(path.clone());
        }
    }
    config.serial.clone_from(&load.serial);
    match (&load.vsock_override, &mut config.vsock) {
        (Some(change), Some(v)) => v.uds_path.clone_from(&change.uds_path),
        (Some(_), None) => {
            return Err(VmError::Config(
                "cannot override the vsock socket: the snapshot has no vsock device".to_owned(),
            ));
        }
        _ => {}
    }
    if let Some(m) = &mut config.machine_config {
        m.track_dirty_pages = load.dirty();
    }
    Ok(config)
}
