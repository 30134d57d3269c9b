//! A machine: built, run, paused, ended.
//!
//! A machine is made paused and stays so until it is resumed. It owns its threads and joins them when it is dropped; a
//! guest that spins does not keep it, since a signal takes its vCPUs out of the guest.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use kvm_ioctls::{VcpuFd, VmFd};
use parking_lot::Mutex;
use qd_vm_devices::Memory;
use qd_vm_devices::mmds::{self, Mmds};
use qd_vm_devices::virtio::{Device, mmio};
use qd_vm_model::VmConfig;

use crate::console::Console;
use crate::error::system;
use crate::metrics::Latencies;
use crate::seccomp::{self, Role};
use crate::setup::{self, Kind};
use crate::snapshot::Dirty;
use crate::vcpu::{self, End, Shared, Wanted};
use crate::wiring::{Bus, Line, Slot};
use crate::{VmError, worker};

/// Called when something has changed. It must be quick and must not block, and is called from threads that may use memory,
/// locks and open descriptors only: waking somebody is what it is for.
pub type Watch = Arc<dyn Fn() + Send + Sync>;

/// What a machine is built with besides its configuration.
#[derive(Clone)]
pub struct Options {
    /// Bytes of the console that are kept.
    pub console: usize,
    /// Called when the console has something new, and when the machine ends.
    pub watch: Watch,
    /// What guests are told by MMDS. Whoever writes it (the API) shares it with the machine, before its start too.
    pub mmds: Arc<Mmds>,
    /// Whether its threads are filtered.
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

/// Where a machine is in its life.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// Its vCPUs stand still.
    Paused,
    /// Its vCPUs run.
    Running,
    /// It is over.
    Ended(End),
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

/// The numbers of one virtio device.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DriveCounts {
    /// Its name.
    pub id: String,
    /// What its transport counted.
    pub transport: mmio::Counts,
    /// Why its queue is broken, if it needs a reset.
    pub broken: Option<String>,
}

/// A machine's numbers since it was made.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Exits of its vCPUs.
    pub exits: Exits,
    /// Its virtio devices.
    pub devices: Vec<DriveCounts>,
    /// Bytes the guest has said on its console.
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
    pub(crate) shared: Arc<Shared>,
    pub(crate) control: Arc<worker::Control>,
    pub(crate) threads: Mutex<Threads>,
    pub(crate) config: VmConfig,
    /// The configuration with what was changed since.
    pub(crate) current: Mutex<VmConfig>,
    pub(crate) mmds: Arc<Mmds>,
    pub(crate) dirty: Mutex<Dirty>,
    pub(crate) page_fault_handler: Mutex<Option<crate::snapshot::Handler>>,
    pub(crate) latencies: Latencies,
    // Kept, because KVM forgets a line whose event is closed.
    pub(crate) _generation: Arc<Line>,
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
                // A kernel without filters runs machines all the same.
                let _ = seccomp::restrict(role);
            }
        };
        let mut threads = self.threads.lock();
        let (ids, control) = (Arc::clone(&threads.ids), Arc::clone(&self.control));
        *self.shared.on_end.lock() = Some(Box::new(move || {
            control.want(Wanted::Stop);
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

    /// Lets its vCPUs run.
    ///
    /// # Errors
    /// It has ended.
    pub fn resume(&self) -> Result<(), VmError> {
        let start = Instant::now();
        let mut wanted = self.shared.wanted.lock();
        if *wanted == Wanted::Stop {
            return Err(VmError::Ended);
        }
        self.control.want(Wanted::Run);
        *wanted = Wanted::Run;
        self.shared.changed.notify_all();
        Latencies::note(&self.latencies.resume, start);
        Ok(())
    }

    /// Lets its vCPUs and devices stand still, and waits until they do.
    ///
    /// # Errors
    /// It has ended.
    pub fn pause(&self) -> Result<(), VmError> {
        let start = Instant::now();
        {
            let mut wanted = self.shared.wanted.lock();
            if *wanted == Wanted::Stop {
                return Err(VmError::Ended);
            }
            *wanted = Wanted::Pause;
        }
        let ids = Arc::clone(&self.threads.lock().ids);
        kick(&ids);
        let mut resting = self.shared.resting.lock();
        while *resting < self.cpus.len() {
            if *self.shared.wanted.lock() == Wanted::Stop {
                return Err(VmError::Ended);
            }
            // An end while we wait is heard at the next look.
            self.shared.rested.wait_for(&mut resting, Duration::from_millis(5));
        }
        drop(resting);
        self.control.want(Wanted::Pause);
        Latencies::note(&self.latencies.pause, start);
        Ok(())
    }

    /// Ends it, if it has not ended by itself.
    pub fn stop(&self) {
        self.shared.end(End::Stopped);
        // Releases threads that wait for a page from a handler that has died.
        self.page_fault_handler.lock().take();
    }

    /// Where it is in its life.
    pub fn state(&self) -> State {
        if let Some(end) = self.shared.end.lock().clone() {
            return State::Ended(end);
        }
        match *self.shared.wanted.lock() {
            Wanted::Run => State::Running,
            Wanted::Pause | Wanted::Stop => State::Paused,
        }
    }

    /// Waits until it ends, or as long as this.
    pub fn wait(&self, most: Duration) -> Option<End> {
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

    /// Input for its console: how many of the bytes were taken. The others have to be given again later.
    pub fn input(&self, bytes: &[u8]) -> usize {
        self.bus.serial.lock().input(bytes)
    }

    /// Presses Ctrl-Alt-Del: whether there was room for it.
    pub fn ctrl_alt_del(&self) -> bool {
        self.bus.keyboard.lock().ctrl_alt_del()
    }

    /// Changes one of its virtio devices by its name, and tells the driver to read its configuration again; `None` where
    /// there is no such device.
    pub fn change<T>(&self, id: &str, change: impl FnOnce(&mut dyn Device) -> T) -> Option<T> {
        let i = self.names.iter().position(|n| n.1 == id)?;
        let slot = self.bus.slots.get(i)?;
        let mut out = None;
        slot.mmio.reconfigure(|device| out = Some(change(device)));
        // What waited for its rate may go on.
        slot.notify_all();
        out
    }

    /// What it was built from; a machine of a snapshot: what the snapshot was made with.
    pub const fn config(&self) -> &VmConfig {
        &self.config
    }

    /// What its guest is told by MMDS.
    pub const fn mmds(&self) -> &Arc<Mmds> {
        &self.mmds
    }

    /// Its memory.
    pub const fn memory(&self) -> &Memory {
        &self.memory
    }

    /// KVM's handle of it.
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
        let time = |id: &AtomicI32| {
            let text =
                std::fs::read_to_string(format!("/proc/self/task/{}/schedstat", id.load(Ordering::SeqCst))).ok()?;
            text.split(' ').next()?.parse().ok().map(Duration::from_nanos)
        };
        let ids = Arc::clone(&self.threads.lock().ids);
        ids.iter().map_while(time).collect()
    }

    /// Bytes of guest memory dirtied so far; a page counts once between two calls. `None` without `track_dirty_pages`, and
    /// while a snapshot is written.
    pub fn dirtied_bytes(&self) -> Option<u64> {
        self.config.machine_config.as_ref().filter(|m| m.track_dirty_pages)?;
        let mut dirty = self.dirty.try_lock()?;
        dirty.gather(&self.vm, &self.memory).ok()?;
        Some(dirty.total * qd_vm_devices::PAGE)
    }

    /// Its numbers.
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

/// Takes all vCPUs out of the guest.
fn kick(ids: &[AtomicI32]) {
    let process = i32::try_from(std::process::id()).unwrap_or(0);
    for id in ids {
        let id = id.load(Ordering::SeqCst);
        if id != 0 {
            #[allow(unsafe_code)]
            // SAFETY: the call has no memory in it. A thread that has ended meanwhile is an error that nobody minds; if its
            // number were given to another thread of this process, the handler would find no vCPU there.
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
        // A thread that began after the end was said looks at the word before it enters the guest.
        kick(&threads.ids);
        for handle in threads.handles.drain(..) {
            // A thread that panicked has said so by itself.
            let _ = handle.join();
        }
    }
}
