//! Builds a machine from a configuration or a snapshot.

use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use kvm_bindings::{KVM_MEM_LOG_DIRTY_PAGES, KVM_PIT_SPEAKER_DUMMY, kvm_pit_config, kvm_userspace_memory_region};
use kvm_ioctls::{VcpuFd, VmFd};
use parking_lot::Mutex;
use qd_vm_devices::i8042::{self, I8042};
use qd_vm_devices::serial::{self, Serial};
use qd_vm_devices::virtio::block::Block;
use qd_vm_devices::virtio::mmio::{self, Mmio};
use qd_vm_devices::{Backing, Memory, allocate_on};
use vm_memory::{Address, Bytes, GuestAddress, GuestMemoryBackend, GuestMemoryRegion};

use crate::boot::{MmioDevice, Request, layout};
use crate::console::Console;
use crate::error::kvm;
use crate::machine::{Machine, Options, Threads};
use crate::model::config::{HugePages, Machine as MachineConfig, RateLimiter};
use crate::model::file::CpuSource;
use crate::model::{VmConfig, cpu::CpuConfig};
use crate::output_file::OutputFile;
use crate::setup::{self, Kind, NamedDevice};
use crate::vcpu::{self, SharedState};
use crate::wiring::{Bus, IrqLine, Slot};
use crate::{VmError, cpu, probe, worker};

/// A machine without vCPUs and threads.
pub(crate) struct Parts {
    pub(crate) vm: VmFd,
    pub(crate) memory: Memory,
    pub(crate) bus: Bus,
    names: Vec<(Kind, String)>,
    console: Arc<Console>,
    copy: Option<OutputFile>,
    /// The interrupt that signals a new generation ID.
    pub(crate) generation: Arc<IrqLine>,
}

/// Bytes of the host's memory and swap.
fn host_memory() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let of = |name: &str| {
        let line = text.lines().find_map(|l| l.strip_prefix(name))?;
        line.trim_start_matches(':')
            .trim()
            .strip_suffix(" kB")?
            .parse::<u64>()
            .ok()
    };
    Some((of("MemTotal")? + of("SwapTotal").unwrap_or(0)) << 10)
}

/// Returns the size of guest memory. Fails if the host has less.
pub(crate) fn memory_bytes(machine: &MachineConfig) -> Result<u64, VmError> {
    let mib = machine.mem_size_mib;
    let failed = |why: String| VmError::Memory { mib, why };
    let bytes = mib
        .checked_mul(1 << 20)
        .ok_or_else(|| failed("the size exceeds the address space".to_owned()))?;
    if let Some(all) = host_memory()
        && bytes > all
    {
        return Err(failed(format!(
            "the host has {} MiB including swap; lower mem_size_mib",
            all >> 20
        )));
    }
    Ok(bytes)
}

pub(crate) fn open_initrd(path: &str) -> Result<std::fs::File, VmError> {
    let file = setup::open("initrd", path, false)?;
    crate::truncation::check("initrd", path, &file).map(|()| file)
}

pub(crate) fn memory(machine: &MachineConfig) -> Result<Memory, VmError> {
    let (mib, bytes) = (machine.mem_size_mib, memory_bytes(machine)?);
    let failed = |why: String| VmError::Memory { mib, why };
    let (backing, hint) = match machine.huge_pages {
        HugePages::None => (Backing::Pages, String::new()),
        HugePages::Transparent => (Backing::Transparent, String::new()),
        HugePages::TwoMiB => (
            Backing::Huge,
            format!(
                "; reserve 2 MiB huge pages with `{}sysctl vm.nr_hugepages=N`",
                qd_root::sudo_prefix()
            ),
        ),
    };
    allocate_on(bytes, backing).map_err(|e| failed(e + hint.as_str()))
}

/// Registers guest memory with KVM.
pub(crate) fn connect(vm: &VmFd, memory: &Memory, dirty: bool) -> Result<(), VmError> {
    for (slot, region) in memory.iter().enumerate() {
        let failed = |why: String| VmError::Memory {
            mib: region.len() >> 20,
            why,
        };
        let host = region
            .get_host_address(vm_memory::MemoryRegionAddress(0))
            .map_err(|e| failed(e.to_string()))?;
        let region = kvm_userspace_memory_region {
            slot: u32::try_from(slot).map_err(|e| failed(e.to_string()))?,
            flags: if dirty { KVM_MEM_LOG_DIRTY_PAGES } else { 0 },
            guest_phys_addr: region.start_addr().raw_value(),
            memory_size: region.len(),
            userspace_addr: u64::try_from(host.addr()).map_err(|e| failed(e.to_string()))?,
        };
        #[allow(unsafe_code)]
        // SAFETY: the range is a mapping of exactly this length that `memory` owns. A machine drops its `VmFd` and
        // vCPUs before its memory, and the kernel keeps no reference to the range after them.
        unsafe { vm.set_user_memory_region(region) }.map_err(kvm("register guest memory"))?;
    }
    Ok(())
}

/// Where the UART's output goes. Bytes above a configured rate are dropped and counted, as in Firecracker.
fn serial_output(config: &VmConfig, console: Arc<Console>, dropped: Arc<AtomicU64>) -> impl FnMut(u8) + Send + use<> {
    let bandwidth = config.serial.as_ref().and_then(|s| s.rate_limiter);
    let mut limiter = setup::limiter(Some(RateLimiter { bandwidth, ops: None }));
    let start = Instant::now();
    move |byte| {
        let now = || u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        if limiter.is_unlimited() || limiter.take(1, now()).is_ok() {
            console.put(byte);
        } else {
            dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Parts {
    /// Creates the KVM VM and attaches memory and devices.
    pub(crate) fn new(
        host: &probe::Host,
        config: &VmConfig,
        devices: Vec<NamedDevice>,
        memory: Memory,
        options: &Options,
    ) -> Result<Parts, VmError> {
        vcpu::install_kick()?;
        let vm = host.kvm.create_vm().map_err(kvm("create a VM"))?;
        let tss = usize::try_from(layout::TSS).map_err(|e| VmError::Config(e.to_string()))?;
        vm.set_identity_map_address(layout::IDENTITY_MAP)
            .map_err(kvm("set the identity map address"))?;
        vm.set_tss_address(tss).map_err(kvm("set the TSS address"))?;
        // Before the in-kernel devices: they start SRCU grace periods, which a new memory slot would have to wait for.
        let dirty = config.machine_config.as_ref().is_some_and(|m| m.track_dirty_pages);
        connect(&vm, &memory, dirty)?;
        vm.create_irq_chip().map_err(kvm("create the interrupt controllers"))?;
        let pit = kvm_pit_config {
            flags: KVM_PIT_SPEAKER_DUMMY,
            ..Default::default()
        };
        vm.create_pit2(pit).map_err(kvm("create the timer"))?;

        let console = Console::new(options.console, Arc::clone(&options.watch));
        let copy = OutputFile::open(config.serial.as_ref(), &console)?;
        let serial_dropped = Arc::default();
        let output = serial_output(config, Arc::clone(&console), Arc::clone(&serial_dropped));
        let serial = Serial::new(IrqLine::new(&vm, serial::IRQ)?, Box::new(output));
        let mut bus = Bus {
            serial: Arc::new(Mutex::new(serial)),
            keyboard: Arc::new(Mutex::new(I8042::new(IrqLine::new(&vm, i8042::IRQ)?))),
            slots: Vec::new(),
            no_space: Vec::new(),
            serial_dropped,
            boot_complete: OnceLock::new(),
            watch: Arc::clone(&options.watch),
        };
        let (mut names, mut irq) = (Vec::new(), layout::FIRST_IRQ);
        let mut at = layout::DEVICES;
        for mut named in devices {
            if let Some(block) = named.device.as_any().downcast_mut::<Block>() {
                bus.no_space.push((named.id.clone(), block.no_space_flag()));
            }
            let place = MmioDevice {
                at,
                len: mmio::SIZE,
                irq,
            };
            let mmio = Arc::new(Mmio::new(named.device, IrqLine::new(&vm, irq)?));
            bus.slots.push(Slot::new(&vm, mmio, place)?);
            names.push((named.kind, named.id));
            (at, irq) = (at + mmio::SIZE, irq + 1);
        }
        Ok(Parts {
            generation: IrqLine::new(&vm, layout::GENERATION_IRQ)?,
            vm,
            memory,
            bus,
            names,
            console,
            copy,
        })
    }

    /// Writes a new random generation ID. The guest kernel reseeds its RNG when notified of the change.
    pub(crate) fn generate(&self) {
        let mut id = [0; 16];
        setup::random(&mut id);
        // This can fail only if memory is too small to boot anyway.
        let _ = self.memory.write_slice(&id, GuestAddress(layout::GENERATION));
    }

    /// Starts the threads of a machine that is complete. It stays paused.
    pub(crate) fn start(
        self,
        cpus: Vec<VcpuFd>,
        config: VmConfig,
        options: Options,
        start: Instant,
    ) -> Result<Machine, VmError> {
        let ids: Arc<Vec<AtomicI32>> = Arc::new(cpus.iter().map(|_| AtomicI32::new(0)).collect());
        let (bus, control) = (Arc::new(self.bus), Arc::new(worker::Control::new()?));
        let worker = worker::Worker::new(
            Arc::clone(&bus),
            self.memory.clone(),
            Arc::clone(&control),
            self.copy,
            start,
        )?;
        let machine = Machine {
            _generation: self.generation,
            vm: self.vm,
            cpus: cpus.into_iter().map(|c| Arc::new(Mutex::new(c))).collect(),
            memory: self.memory,
            bus,
            names: self.names,
            console: self.console,
            shared: Arc::new(SharedState::new(options.watch)),
            control,
            transition: Mutex::default(),
            threads: Mutex::new(Threads {
                handles: Vec::new(),
                ids,
            }),
            current: Mutex::new(config.clone()),
            config,
            mmds: options.mmds,
            dirty: Mutex::default(),
            page_fault_handler: Mutex::default(),
            latencies: crate::metrics::Latencies::default(),
        };
        machine.spawn(worker, options.seccomp)?;
        Ok(machine)
    }
}

impl Machine {
    /// Builds a machine, paused before its first instruction.
    ///
    /// # Errors
    /// KVM is unavailable, a file is unreadable or invalid, or the configuration is unsupported.
    pub fn build(config: &VmConfig, options: Options) -> Result<Machine, VmError> {
        let start = Instant::now();
        let host = probe::host()?;
        let source = config.boot_source.as_ref().ok_or(VmError::NoKernel)?;
        let machine = config.machine_config.clone().unwrap_or_default();
        machine.check().map_err(|e| VmError::Config(e.to_string()))?;
        let named = cpu::named(&host.kvm, machine.cpu_template)?;
        let template: Option<&CpuConfig> = match &config.cpu_config {
            Some(CpuSource::Inline(c)) => Some(c),
            Some(CpuSource::Path(p)) => return Err(VmError::Config(format!("the CPU template {p} was not read"))),
            None => named.as_ref(),
        };
        cpu::capabilities(&host.kvm, template)?;
        let kernel = setup::open("kernel", &source.kernel_image_path, false)?;
        let initrd = source.initrd_path.as_deref().map(open_initrd).transpose()?;
        let devices = setup::devices(config, &options.mmds, setup::Startup::Boot)?;
        let parts = Parts::new(&host, config, devices, memory(&machine)?, &options)?;

        let places: Vec<MmioDevice> = parts.bus.slots.iter().map(|s| s.place).collect();
        let cmdline = setup::command_line(config, source.args());
        let request = Request {
            kernel: &kernel,
            initrd: initrd.as_ref(),
            cmdline: &cmdline,
            cpus: machine.vcpu_count,
            devices: &places,
        };
        let entry = crate::boot::load(&parts.memory, &request)?;
        parts.generate();

        let mut cpus = Vec::new();
        for id in 0..machine.vcpu_count {
            let fd = parts.vm.create_vcpu(u64::from(id)).map_err(kvm("create a vCPU"))?;
            let cpuid = cpu::cpuid(&host.kvm, id, machine.vcpu_count, machine.smt, template)?;
            fd.set_cpuid2(&cpuid).map_err(kvm("set CPUID"))?;
            cpu::set_msrs(&fd, template)?;
            cpu::set_lapic(&fd)?;
            if id == 0 {
                cpu::set_entry(&fd, entry)?;
            }
            cpus.push(fd);
        }
        parts.start(cpus, config.clone(), options, start)
    }
}
