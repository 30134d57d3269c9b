//! The machine's lifecycle: run, pause and stop.
//!
//! A machine is created paused. It owns its threads and joins them when dropped. A spinning guest cannot prevent that,
//! because a signal forces its vCPUs to exit.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kvm_ioctls::{VcpuFd, VmFd};
use parking_lot::Mutex;
use qd_vm_devices::Memory;
use qd_vm_devices::mmds::{self, Mmds};
use qd_vm_devices::serial::PolledOutput;
use qd_vm_devices::virtio::mmio;

use crate::console::Console;
use crate::error::system;
use crate::gate::RunState;
use crate::metrics::Latencies;
use crate::model::VmConfig;
use crate::seccomp::{self, Role};
use crate::setup::{self, Kind};
use crate::snapshot::DirtyPages;
use crate::vcpu::{self, SharedState, StopReason};
use crate::wiring::{Bus, IrqLine, Slot};
use crate::{VmError, worker};

/// A change callback, meant for waking another thread. It must be fast and must not block. It runs on seccomp-filtered
/// threads that can use only memory, locks and open descriptors.
pub type Watch = Arc<dyn Fn() + Send + Sync>;

/// Machine options that are not part of its configuration.
#[derive(Clone)]
pub struct Options {
    /// Console buffer size in bytes.
    pub console: usize,
    /// Called on new console output and when the machine stops.
    pub watch: Watch,
    /// The MMDS store. It is shared with the API, which can write it before the start.
    pub mmds: Arc<Mmds>,
    /// Whether its threads run under seccomp filters.
    pub seccomp: Seccomp,
}

/// Whether vCPU and device threads run under a seccomp filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Seccomp {
    /// They do, where the kernel supports it.
    Enabled,
    /// They do not: Firecracker's `--no-seccomp`.
    Disabled,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            console: 256 << 10,
            seccomp: Seccomp::Enabled,
            watch: Arc::new(|| ()),
            mmds: Arc::new(Mmds::new(mmds::DEFAULT_LIMIT, Box::new(setup::random))),
        }
    }
}

impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Options")
            .field("console", &self.console)
            .finish_non_exhaustive()
    }
}

/// A machine's run state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// The vCPUs are paused.
    Paused,
    /// The vCPUs are running.
    Running,
    /// The machine has stopped.
    Ended(StopReason),
}

/// Exits of all vCPUs, by kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Exits {
    /// Reads of ports.
    pub io_in: u64,
    /// Writes to ports.
    pub io_out: u64,
    /// Reads of devices' registers.
    pub mmio_read: u64,
    /// Writes to devices' registers.
    pub mmio_write: u64,
    /// Signals.
    pub interrupted: u64,
    /// Others.
    pub other: u64,
}

/// The counters of one virtio device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DriveCounts {
    /// Its name.
    pub id: String,
    /// The MMIO transport's counters.
    pub transport: mmio::Counts,
    /// The queue error, if the device needs a reset.
    pub broken: Option<String>,
}

/// Cumulative machine counters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Exits of its vCPUs.
    pub exits: Exits,
    /// Its virtio devices.
    pub devices: Vec<DriveCounts>,
    /// Bytes of console output.
    pub console: u64,
}

pub(crate) struct Threads {
    pub(crate) handles: Vec<JoinHandle<()>>,
    /// Kernel ids of the vCPUs' threads, 0 before they run.
    pub(crate) ids: Arc<Vec<AtomicI32>>,
}

/// A machine.
pub struct Machine {
    pub(crate) vm: VmFd,
    pub(crate) cpus: Vec<Arc<Mutex<VcpuFd>>>,
    pub(crate) memory: Memory,
    pub(crate) bus: Arc<Bus>,
    pub(crate) names: Vec<(Kind, String)>,
    pub(crate) console: Arc<Console>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) control: Arc<worker::Control>,
    /// Held during a pause or a resume, so that the vCPUs and the devices end in the same state.
    pub(crate) transition: Mutex<()>,
    pub(crate) threads: Mutex<Threads>,
    pub(crate) config: VmConfig,
    /// The configuration, including updates made since the start.
    pub(crate) current: Mutex<VmConfig>,
    pub(crate) mmds: Arc<Mmds>,
    pub(crate) dirty: Mutex<DirtyPages>,
    pub(crate) page_fault_handler: Mutex<Option<crate::snapshot::Handler>>,
    pub(crate) latencies: Latencies,
    // Held because KVM unregisters an irqfd when it is closed.
    pub(crate) _generation: Arc<IrqLine>,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Machine")
            .field("state", &self.state())
            .field("devices", &self.names)
            .finish_non_exhaustive()
    }
}

impl Machine {
    pub(crate) fn spawn(&self, worker: worker::Worker, filter: Seccomp) -> Result<(), VmError> {
        let restrict = move |role| {
            if filter == Seccomp::Enabled {
                // Machines still run on a kernel without seccomp.
                let _ = seccomp::restrict(role);
            }
        };
        let mut threads = self.threads.lock();
        let (ids, control) = (Arc::clone(&threads.ids), Arc::clone(&self.control));
        *self.shared.on_end.lock() = Some(Box::new(move || {
            control.want(RunState::Stop);
            kick(&ids);
        }));
        let handle = std::thread::Builder::new()
            .name("qd-vm-devices".to_owned())
            .stack_size(256 << 10)
            .spawn(move || {
                restrict(Role::Devices);
                worker.run();
            })
            .map_err(system("a thread"))?;
        threads.handles.push(handle);
        for (i, cpu) in self.cpus.iter().enumerate() {
            let (cpu, bus, memory) = (Arc::clone(cpu), Arc::clone(&self.bus), self.memory.clone());
            let (shared, ids) = (Arc::clone(&self.shared), Arc::clone(&threads.ids));
            let run = move || {
                if let Some(id) = ids.get(i) {
                    id.store(vcpu::thread_id(), Ordering::SeqCst);
                }
                restrict(Role::Vcpu);
                vcpu::run(&cpu, &bus, &memory, &shared);
                if let Some(id) = ids.get(i) {
                    id.store(0, Ordering::SeqCst);
                }
            };
            let handle = std::thread::Builder::new()
                .name(format!("qd-vcpu{i}"))
                .stack_size(256 << 10)
                .spawn(run)
                .map_err(system("a thread"))?;
            threads.handles.push(handle);
        }
        Ok(())
    }

    /// Resumes the vCPUs. Fails if the machine has stopped.
    pub fn resume(&self) -> Result<(), VmError> {
        let start = Instant::now();
        let _transition = self.transition.lock();
        self.control.want(RunState::Run);
        self.shared.gate.request(RunState::Run)?;
        Latencies::note(&self.latencies.resume, start);
        Ok(())
    }

    /// Pauses the vCPUs and devices, and waits until they are idle. Fails if the machine has stopped.
    pub fn pause(&self) -> Result<(), VmError> {
        let start = Instant::now();
        let _transition = self.transition.lock();
        self.shared.gate.request(RunState::Pause)?;
        let ids = Arc::clone(&self.threads.lock().ids);
        kick(&ids);
        if self.shared.gate.wait_until_parked(self.cpus.len()) == RunState::Stop {
            return Err(VmError::Ended);
        }
        self.control.want(RunState::Pause);
        Latencies::note(&self.latencies.pause, start);
        Ok(())
    }

    /// Stops the machine, unless it has already stopped.
    pub fn stop(&self) {
        self.shared.end(StopReason::Stopped);
        // Releases threads that wait for a page from a handler that has died.
        self.page_fault_handler.lock().take();
    }

    /// Returns the run state.
    pub fn state(&self) -> State {
        if let Some(end) = self.shared.end.lock().clone() {
            return State::Ended(end);
        }
        match self.shared.gate.wanted() {
            RunState::Run => State::Running,
            RunState::Pause | RunState::Stop => State::Paused,
        }
    }

    /// Waits up to `most` for the machine to stop.
    pub fn wait(&self, most: Duration) -> Option<StopReason> {
        let deadline = Instant::now() + most;
        let mut end = self.shared.end.lock();
        while end.is_none() {
            if self.shared.ended.wait_until(&mut end, deadline).timed_out() {
                break;
            }
        }
        end.clone()
    }

    /// Its console.
    pub const fn console(&self) -> &Arc<Console> {
        &self.console
    }

    /// Queues console input and returns the number of bytes accepted. The caller retries the rest.
    pub fn input(&self, bytes: &[u8]) -> usize {
        self.bus.serial.lock().input(bytes)
    }

    /// Offers the terminal's size to a guest that reads it from the serial port's modem lines.
    pub fn set_window_size(&self, rows: u16, columns: u16) {
        self.bus.serial.lock().set_window_size(rows, columns);
    }

    /// Returns the part of the console output since the last call that came from the guest's kernel itself.
    pub fn take_kernel_output(&self) -> PolledOutput {
        self.bus.serial.lock().take_polled_output()
    }

    /// Returns the IDs of the drives that have failed a request for lack of space on the host.
    pub fn full_drives(&self) -> Vec<String> {
        self.bus.full_drives().cloned().collect()
    }

    /// Sends Ctrl-Alt-Del. Returns false if the keyboard buffer is full.
    pub fn ctrl_alt_del(&self) -> bool {
        self.bus.keyboard.lock().ctrl_alt_del()
    }

    /// Returns the configuration that the machine was built or restored with.
    pub const fn config(&self) -> &VmConfig {
        &self.config
    }

    /// Its memory.
    pub const fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Returns the KVM VM descriptor.
    pub const fn vm(&self) -> &VmFd {
        &self.vm
    }

    /// Whether it was restored from a snapshot rather than booted.
    pub fn is_restored(&self) -> bool {
        self.latencies.load.load(Ordering::Relaxed) > 0
    }

    /// When the guest reported the end of its boot to the boot timer, if it has.
    pub fn boot_complete(&self) -> Option<Instant> {
        self.bus.boot_complete.get().copied()
    }

    /// CPU time of each vCPU thread, guest and host mode together. Empty where `/proc` is not mounted.
    pub fn vcpu_times(&self) -> Vec<Duration> {
        let time = |id: &AtomicI32| thread_time("self", id.load(Ordering::SeqCst).into());
        let ids = Arc::clone(&self.threads.lock().ids);
        ids.iter().map_while(time).collect()
    }

    /// Bytes of guest memory dirtied so far; a page counts once between two calls. `None` without `track_dirty_pages`,
    /// and while a snapshot is written.
    pub fn dirtied_bytes(&self) -> Option<u64> {
        self.config.machine_config.as_ref().filter(|m| m.track_dirty_pages)?;
        let mut dirty = self.dirty.try_lock()?;
        dirty.gather(&self.vm, &self.memory).ok()?;
        Some(dirty.total * qd_vm_devices::PAGE)
    }

    /// Returns the counters.
    pub fn counts(&self) -> Counts {
        let e = &self.shared.exits;
        let n = |a: &std::sync::atomic::AtomicU64| a.load(Ordering::Relaxed);
        let exits = Exits {
            io_in: n(&e.io_in),
            io_out: n(&e.io_out),
            mmio_read: n(&e.mmio_read),
            mmio_write: n(&e.mmio_write),
            interrupted: n(&e.interrupted),
            other: n(&e.other),
        };
        let device = |(slot, name): (&Slot, &(Kind, String))| DriveCounts {
            id: name.1.clone(),
            transport: slot.mmio.counts(),
            broken: slot.mmio.broken().map(|b| b.to_string()),
        };
        Counts {
            exits,
            devices: self.bus.slots.iter().zip(&self.names).map(device).collect(),
            console: self.console.end(),
        }
    }
}

/// Returns the CPU time of a thread of the process that has this name in `/proc`.
pub(crate) fn thread_time(process: impl std::fmt::Display, thread: i64) -> Option<Duration> {
    let text = std::fs::read_to_string(format!("/proc/{process}/task/{thread}/schedstat")).ok()?;
    text.split(' ').next()?.parse().ok().map(Duration::from_nanos)
}

/// Forces all vCPUs to exit the guest.
fn kick(ids: &[AtomicI32]) {
    let process = i32::try_from(std::process::id()).unwrap_or(0);
    for id in ids {
        let id = id.load(Ordering::SeqCst);
        if id != 0 {
            #[allow(unsafe_code)]
            // SAFETY: the call takes no pointers. If the thread has exited, the error is harmless. If its ID was reused
            // in this process, the handler finds no vCPU there.
            unsafe {
                libc::syscall(libc::SYS_tgkill, process, id, vcpu::kick_signal());
            }
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.stop();
        let mut threads = self.threads.lock();
        // A thread that starts after the stop request checks it before entering the guest.
        kick(&threads.ids);
        for handle in threads.handles.drain(..) {
            // The panic hook has already reported any panic.
            let _ = handle.join();
        }
    }
}
