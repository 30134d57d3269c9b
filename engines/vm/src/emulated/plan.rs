//! Translates a configuration into QEMU's arguments and the open files that they refer to.
//!
//! Our own loader fills the guest's memory, so both engines boot the same kernels with the same tables. QEMU gets
//! descriptors and never a user's path, which it could read as options or a URL. It also shares the locks on them.

use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::os::fd::AsRawFd;

use qd_os::descriptors::memory_file;
use qd_vm_devices::virtio::tap::Tap;

use super::unsupported;
use crate::boot::{MmioDevice, Request, add_parameter, has_parameter};
use crate::error::system;
use crate::model::VmConfig;
use crate::model::config::{CacheType, CpuTemplate, Drive, HugePages, Mac, Machine, NetworkInterface, RateLimiter};
use crate::setup::{self, Startup};
use crate::{VmError, assemble, drive, truncation};

/// The virtio transports of QEMU's `microvm` machine without its ACPI tables.
const TRANSPORTS: usize = 8;
const FIRST_TRANSPORT: u64 = 0xfeb0_0000;
const TRANSPORT_BYTES: u64 = 512;
const FIRST_IRQ: u32 = 5;
const SECTOR_BYTES: u64 = 512;

/// QEMU's description of a guest.
pub(super) struct Plan {
    /// Options, each with its value.
    pub(super) options: Vec<(&'static str, String)>,
    /// The guest's memory.
    pub(super) memory: File,
    files: Vec<File>,
    taps: Vec<Tap>,
    devices: Vec<MmioDevice>,
}

/// Returns the path by which QEMU opens a descriptor that it has inherited.
pub(super) fn inherited_path(descriptor: &impl AsRawFd) -> String {
    format!("/proc/self/fd/{}", descriptor.as_raw_fd())
}

/// Escapes text for the value of one of QEMU's options.
pub(super) fn escape(text: &str) -> String {
    text.replace(',', ",,")
}

/// Returns the names of the settings that an emulated guest cannot have.
fn unsupported_settings(config: &VmConfig, machine: &Machine) -> Vec<&'static str> {
    let serial_limit = config.serial.as_ref().map(|serial| RateLimiter {
        bandwidth: serial.rate_limiter,
        ops: None,
    });
    let interfaces = config.network_interfaces.iter();
    let mut limits = (config.drives.iter().map(|drive| drive.rate_limiter))
        .chain(interfaces.flat_map(|interface| [interface.rx_rate_limiter, interface.tx_rate_limiter]))
        .chain(config.entropy.iter().map(|entropy| entropy.rate_limiter))
        .chain([serial_limit]);
    let has_template = machine.cpu_template.is_some_and(|name| name != CpuTemplate::None);
    let settings = [
        ("vsock", config.vsock.is_some()),
        ("balloon", config.balloon.is_some()),
        ("mmds-config", config.mmds_config.is_some()),
        (
            "rate_limiter",
            limits.any(|limit| !setup::limiter(limit).is_unlimited()),
        ),
        ("cpu-config", config.cpu_config.is_some()),
        ("cpu_template", has_template),
        ("smt", machine.smt),
        ("huge_pages", machine.huge_pages != HugePages::None),
    ];
    Vec::from_iter(settings.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)))
}

/// Returns the frequency of the host's time stamp counter, which Linux reports doubled, in MHz, as BogoMIPS.
fn tsc_khz(cpuinfo: &str) -> Option<u64> {
    let (_, value) = cpuinfo
        .lines()
        .find(|line| line.starts_with("bogomips"))?
        .split_once(':')?;
    Some((value.trim().parse::<f64>().ok()? * 500.0) as u64).filter(|khz| *khz > 0)
}

/// Adds the parameters that replace KVM's clock. Linux's own measurements fail on a busy host, and it then hangs.
fn add_clock_parameters(cmdline: &mut String) {
    let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let frequency = tsc_khz(&cpuinfo).map(|khz| format!("tsc_early_khz={khz}"));
    for parameter in ["no_timer_check", "tsc=reliable"]
        .into_iter()
        .chain(frequency.as_deref())
    {
        if !has_parameter(cmdline, parameter.split('=').next().unwrap_or_default()) {
            add_parameter(cmdline, parameter);
        }
    }
}

impl Plan {
    /// Opens and locks the guest's files, and loads its kernel.
    pub(super) fn new(config: &VmConfig) -> Result<Self, VmError> {
        let machine = config.machine_config.clone().unwrap_or_default();
        machine.check().map_err(|error| VmError::Config(error.to_string()))?;
        let settings = unsupported_settings(config, &machine);
        if !settings.is_empty() {
            return Err(unsupported(&settings.join(", ")));
        }
        let mut plan = Self {
            options: Vec::new(),
            memory: memory_file(b"").map_err(system("the guest's memory"))?,
            files: Vec::new(),
            taps: Vec::new(),
            devices: Vec::new(),
        };
        for (index, drive) in config.drives.iter().enumerate() {
            plan.add_drive(index, drive)?;
        }
        for interface in &config.network_interfaces {
            plan.add_interface(interface)?;
        }
        if config.entropy.is_some() {
            plan.add_device("virtio-rng-device")?;
        }
        plan.load(config, &machine)?;
        Ok(plan)
    }

    /// Returns the descriptors that QEMU must inherit.
    pub(super) fn descriptors(&self) -> impl Iterator<Item = i32> {
        let files = self.files.iter().chain([&self.memory]).map(AsRawFd::as_raw_fd);
        files.chain(self.taps.iter().map(Tap::fd))
    }

    fn add_device(&mut self, device: &str) -> Result<(), VmError> {
        let index = self.devices.len();
        if index == TRANSPORTS {
            return Err(unsupported(&format!(
                "more than {TRANSPORTS} devices (drives, network interfaces and entropy)"
            )));
        }
        self.options
            .push(("-device", format!("{device},bus=virtio-mmio-bus.{index}")));
        self.devices.push(MmioDevice {
            at: FIRST_TRANSPORT + index as u64 * TRANSPORT_BYTES,
            len: TRANSPORT_BYTES,
            irq: FIRST_IRQ + index as u32,
        });
        Ok(())
    }

    /// Adds a drive that QEMU's monitor calls `driveINDEX`.
    fn add_drive(&mut self, index: usize, drive: &Drive) -> Result<(), VmError> {
        let path = drive.path_on_host.as_deref().unwrap_or_default();
        let mut file = drive::open(drive, path, Startup::Boot)?;
        truncation::check("drive", path, &file)?;
        // QEMU would round up, and a write to that sector would lengthen the file.
        let size = file.seek(SeekFrom::End(0)).map_err(system("a drive"))? / SECTOR_BYTES * SECTOR_BYTES;
        let read_only = if drive.read_only() { "on" } else { "off" };
        let cache = match drive.cache_type {
            CacheType::Unsafe => "unsafe",
            CacheType::Writeback => "writeback",
        };
        // QEMU's own locks would conflict with ours. By default, it would pause the guest when the host's disk is full.
        let backend = format!(
            "id=drive{index},if=none,format=raw,file={},file.locking=off,size={size},readonly={read_only},\
             cache={cache},werror=report",
            inherited_path(&file)
        );
        self.options.push(("-drive", backend));
        self.files.push(file);
        self.add_device(&format!(
            "virtio-blk-device,drive=drive{index},serial={}",
            escape(&drive.drive_id)
        ))
    }

    fn add_interface(&mut self, interface: &NetworkInterface) -> Result<(), VmError> {
        let (index, tap) = (self.taps.len(), Tap::open(&interface.host_dev_name)?);
        // QEMU's default is the same for all guests.
        let mac = interface.guest_mac.unwrap_or_else(|| {
            let mut local = [2, 0, 0, 0, 0, 0];
            setup::random(&mut local[1..]);
            Mac(local)
        });
        let mtu = interface.mtu.map(|mtu| format!(",host_mtu={mtu}")).unwrap_or_default();
        self.options
            .push(("-netdev", format!("tap,id=net{index},fd={}", tap.fd())));
        self.taps.push(tap);
        self.add_device(&format!("virtio-net-device,netdev=net{index},mac={mac}{mtu}"))
    }

    fn load(&mut self, config: &VmConfig, machine: &Machine) -> Result<(), VmError> {
        let source = config.boot_source.as_ref().ok_or(VmError::NoKernel)?;
        let kernel = setup::open("kernel", &source.kernel_image_path, false)?;
        let initrd = source.initrd_path.as_deref().map(assemble::open_initrd).transpose()?;
        let (mib, bytes) = (machine.mem_size_mib, assemble::memory_bytes(machine)?);
        self.memory.set_len(bytes).map_err(system("the guest's memory"))?;
        let memory = qd_vm_devices::map_shared(bytes, &self.memory).map_err(|why| VmError::Memory { mib, why })?;
        let mut cmdline = setup::command_line(config, source.args());
        add_clock_parameters(&mut cmdline);
        let request = Request {
            kernel: &kernel,
            initrd: initrd.as_ref(),
            cmdline: &cmdline,
            cpus: machine.vcpu_count,
            devices: &self.devices,
        };
        let entry = crate::boot::load(&memory, &request)?;
        let firmware = crate::boot::prepare_for_qemu(&memory, entry, machine.vcpu_count)?;
        let firmware = memory_file(&firmware).map_err(system("the firmware"))?;
        let memory_path = inherited_path(&self.memory);
        self.options.extend([
            ("-bios", inherited_path(&firmware)),
            ("-smp", format!("{0},sockets=1,cores={0}", machine.vcpu_count)),
            ("-m", format!("{mib}M")),
            (
                "-object",
                format!("memory-backend-file,id=ram,size={mib}M,share=on,mem-path={memory_path}"),
            ),
        ]);
        self.files.push(firmware);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn settings_without_effect_are_refused_by_name() {
        let limit = |size: u64| json!({"rate_limiter": {"ops": {"size": size, "refill_time": 100}}});
        for (config, expected) in [
            (json!({"entropy": limit(0)}), &[][..]),
            (json!({"entropy": limit(5)}), &["rate_limiter"]),
            (
                json!({"serial": {"rate_limiter": {"size": 1, "refill_time": 1}}}),
                &["rate_limiter"],
            ),
            (
                json!({"vsock": {"guest_cid": 3, "uds_path": "v"}, "balloon": {"amount_mib": 0, "deflate_on_oom": true}}),
                &["vsock", "balloon"],
            ),
        ] {
            let config: VmConfig = serde_json::from_value(config).unwrap();
            assert_eq!(unsupported_settings(&config, &Machine::default()), expected);
        }
    }

    #[test]
    fn the_counter_runs_at_half_the_bogomips() {
        assert_eq!(tsc_khz("cpu MHz\t\t: 800.0\nbogomips\t: 5200.00\n"), Some(2_600_000));
        assert_eq!(tsc_khz("bogomips\t: 0.00\n"), None);
    }
}
