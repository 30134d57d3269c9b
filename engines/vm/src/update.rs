//! Updates and queries the devices of a running machine, for the API's `PATCH` requests.

use std::fs::File;

use qd_vm_devices::limiter::Limiter;
use qd_vm_devices::virtio::Device;
use qd_vm_devices::virtio::balloon::{Balloon, Hinting, Statistics};
use qd_vm_devices::virtio::block::Block;
use qd_vm_devices::virtio::net::Net;
use qd_vm_devices::virtio::vsock::Vsock;

use crate::machine::Machine;
use crate::model::VmConfig;
use crate::model::config::{BalloonStatsUpdate, BalloonUpdate, DriveUpdate, NetworkUpdate, RateLimiter};
use crate::model::request::HintingStart;
use crate::setup::{self, Kind};
use crate::{VmError, setup::bucket};

/// Merges new rate limits into `old`. An unlimited bucket removes that limit.
fn limits(old: Limiter, new: RateLimiter) -> Limiter {
    Limiter {
        bytes: new.bandwidth.as_ref().map_or(old.bytes, bucket),
        ops: new.ops.as_ref().map_or(old.ops, bucket),
    }
}

/// Whether to raise a configuration change interrupt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Notify {
    Driver,
    Skip,
}

impl Machine {
    /// Runs `work` on the device with this kind and ID.
    fn with<D: Device + 'static, T>(
        &self,
        kind: Kind,
        id: &str,
        notify: Notify,
        work: impl FnOnce(&mut D) -> T,
    ) -> Result<T, VmError> {
        let missing = || VmError::Config(format!("device {id} not found"));
        let i = self.names.iter().position(|n| n.0 == kind && n.1 == id);
        let slot = i.and_then(|i| self.bus.slots.get(i)).ok_or_else(missing)?;
        let mut out = None;
        let ask = |device: &mut dyn Device| out = device.as_any().downcast_mut::<D>().map(work);
        match notify {
            Notify::Driver => slot.mmio.reconfigure(ask),
            Notify::Skip => slot.mmio.device(ask),
        }
        // Throttled or timed work may be able to continue now.
        slot.notify_all();
        out.ok_or_else(missing)
    }

    fn note(&self, change: impl FnOnce(&mut VmConfig)) {
        change(&mut self.current.lock());
    }

    /// Checks that each drive can be opened again by its path. A guest that resumed on another file would corrupt it.
    pub(crate) fn check_drives(&self) -> Result<(), VmError> {
        for drive in self.current().drives {
            let path = drive.path_on_host.as_deref().unwrap_or_default();
            let is_same = |block: &mut Block| qd_os::socket::is_same_file(block.file(), path.as_ref());
            if !self.with(Kind::Drive, &drive.drive_id, Notify::Skip, is_same)? {
                return Err(VmError::Config(format!(
                    "its drive {path} was moved, replaced or deleted"
                )));
            }
            setup::open("drive", path, !drive.read_only())?;
        }
        Ok(())
    }

    /// Returns what [`Machine::suspend`] would lose, or why [`Machine::from_image`] would fail.
    pub fn suspend_blocker(&self) -> Option<String> {
        let config = self.current();
        if let Err(e) = self.check_drives() {
            return Some(e.to_string());
        }
        let outputs = [
            config.vsock.map(|v| v.uds_path),
            config.serial.and_then(|s| s.serial_out_path),
        ];
        let lacks_directory = |path: &String| !std::path::Path::new(path).with_file_name(".").is_dir();
        if let Some(path) = outputs.into_iter().flatten().find(lacks_directory) {
            return Some(format!("the directory of {path} was removed"));
        }
        if self.page_fault_handler.lock().is_some() {
            return Some("its memory belongs to a page fault handler".to_owned());
        }
        if let Ok(open @ 1..) = self.with(Kind::Vsock, "vsock", Notify::Skip, |v: &mut Vsock| v.connections()) {
            return Some(format!("{open} vsock connections would be closed"));
        }
        crate::probe::host().err().map(|e| e.to_string())
    }

    /// Returns the configuration, including updates made since the start.
    pub fn current(&self) -> VmConfig {
        self.current.lock().clone()
    }

    /// Returns a duplicate of the descriptor that a drive uses, whatever its path names now. Duplicates share their
    /// offset and keep the drive locked. Fails if the drive is not found.
    pub fn drive_file(&self, id: &str) -> Result<File, VmError> {
        self.with(Kind::Drive, id, Notify::Skip, |b: &mut Block| b.file().try_clone())?
            .map_err(crate::error::system("a file descriptor"))
    }

    /// Replaces a drive's backing file or rate limits.
    /// Fails if the drive is not found or the file is unreadable, in use or not raw. The drive is unchanged.
    pub fn update_drive(&self, update: &DriveUpdate) -> Result<(), VmError> {
        let id = &update.drive_id;
        if let Some(path) = &update.path_on_host {
            let known = self.current();
            let drive = known.drives.iter().find(|d| d.drive_id == *id);
            let mut file = self.drive_file(id)?;
            // A rescan names the same file, whose descriptor holds the locks.
            if let Some(drive) = drive.filter(|_| !qd_os::socket::is_same_file(&file, path.as_ref())) {
                file = crate::drive::open(drive, path, setup::Startup::Boot)?;
            }
            let swapped = self.with(Kind::Drive, id, Notify::Driver, |b: &mut Block| b.swap(file))?;
            swapped.map_err(|why| VmError::Open {
                what: "drive",
                path: path.clone(),
                why,
            })?;
        }
        if let Some(new) = update.rate_limiter {
            self.with(Kind::Drive, id, Notify::Skip, |b: &mut Block| {
                b.limit(limits(b.limits(), new))
            })?;
        }
        self.note(|c| {
            if let Some(d) = c.drives.iter_mut().find(|d| d.drive_id == *id) {
                d.path_on_host = update.path_on_host.clone().or(d.path_on_host.take());
                d.rate_limiter = update.rate_limiter.or(d.rate_limiter);
            }
        });
        Ok(())
    }

    /// Updates a network interface's rate limits. Fails if there is no such interface.
    pub fn update_network(&self, update: &NetworkUpdate) -> Result<(), VmError> {
        let id = &update.iface_id;
        self.with(Kind::Network, id, Notify::Skip, |n: &mut Net| {
            let (rx, tx) = n.limits();
            n.limit(
                update.rx_rate_limiter.map(|new| limits(rx, new)),
                update.tx_rate_limiter.map(|new| limits(tx, new)),
            );
        })?;
        self.note(|c| {
            if let Some(n) = c.network_interfaces.iter_mut().find(|n| n.iface_id == *id) {
                n.rx_rate_limiter = update.rx_rate_limiter.or(n.rx_rate_limiter);
                n.tx_rate_limiter = update.tx_rate_limiter.or(n.tx_rate_limiter);
            }
        });
        Ok(())
    }

    fn balloon<T>(&self, notify: Notify, work: impl FnOnce(&mut Balloon) -> T) -> Result<T, VmError> {
        self.with(Kind::Balloon, "balloon", notify, work)
    }

    /// Sets the balloon's target size. Fails if there is no balloon.
    pub fn update_balloon(&self, update: &BalloonUpdate) -> Result<(), VmError> {
        self.balloon(Notify::Driver, |b| b.resize(update.amount_mib))?;
        self.note(|c| {
            if let Some(b) = &mut c.balloon {
                b.amount_mib = update.amount_mib;
            }
        });
        Ok(())
    }

    /// Sets the balloon's statistics interval. Fails if there is no balloon.
    pub fn update_balloon_statistics(&self, update: &BalloonStatsUpdate) -> Result<(), VmError> {
        self.balloon(Notify::Skip, |b| b.poll(update.stats_polling_interval_s))?;
        self.note(|c| {
            if let Some(b) = &mut c.balloon {
                b.stats_polling_interval_s = update.stats_polling_interval_s;
            }
        });
        Ok(())
    }

    /// Returns the guest's latest memory statistics. Fails if there is no balloon.
    pub fn balloon_statistics(&self) -> Result<Statistics, VmError> {
        self.balloon(Notify::Skip, |b| b.statistics())
    }

    /// Starts free page hinting. Fails if there is no balloon.
    pub fn start_hinting(&self, start: &HintingStart) -> Result<(), VmError> {
        self.balloon(Notify::Driver, |b| b.start_hinting(start.acknowledge_on_stop))
    }

    /// Stops free page hinting and lets the guest reuse the pages. Fails if there is no balloon.
    pub fn stop_hinting(&self) -> Result<(), VmError> {
        self.balloon(Notify::Driver, Balloon::stop_hinting)
    }

    /// Returns the free page hinting status. Fails if there is no balloon.
    pub fn hinting(&self) -> Result<Hinting, VmError> {
        self.balloon(Notify::Skip, |b| b.hinting())
    }
}
