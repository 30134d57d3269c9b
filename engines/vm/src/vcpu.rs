//! The vCPU thread, which runs the guest and handles its port and MMIO accesses.
//!
//! To stop a thread, set [`RunState`] and send a signal. The handler sets `immediate_exit` on the thread's vCPU, so a
//! signal that arrives just before guest entry is not lost. The thread locks its vCPU descriptor while it runs. Take
//! that lock to read the registers of a paused machine.

use std::cell::Cell;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kvm_ioctls::{VcpuExit, VcpuFd};
use parking_lot::{Condvar, Mutex};
use qd_vm_devices::Memory;
use vm_memory::{Bytes, GuestAddress};

use crate::gate::{Gate, RunState};
use crate::wiring::Bus;

/// The reason why a machine stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopReason {
    /// The guest requested a reset (i8042, `reboot`), which is how Firecracker guests shut down.
    Reset,
    /// The guest entered ACPI S5 (`poweroff`).
    PowerOff,
    /// Its owner stopped it.
    Stopped,
    /// A triple fault.
    TripleFault {
        /// The address of the instruction, where it is known.
        rip: u64,
    },
    /// A KVM internal error.
    Internal {
        /// KVM's suberror code. 1 means that it could not emulate an instruction.
        suberror: u32,
        /// The address of the instruction.
        rip: u64,
        /// Its bytes, as far as they can be read.
        code: Vec<u8>,
    },
    /// VM entry failed.
    FailedEntry {
        /// The hardware failure code.
        reason: u64,
    },
    /// `KVM_RUN` failed or returned an unknown exit reason.
    Failed(String),
}

impl std::fmt::Display for StopReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            StopReason::Reset => write!(f, "the guest reset the machine"),
            StopReason::PowerOff => write!(f, "the guest powered off"),
            StopReason::Stopped => write!(f, "stopped"),
            StopReason::TripleFault { rip } => write!(f, "triple fault: the guest's processor shut down at {rip:#x}"),
            StopReason::Internal { suberror, rip, code } => {
                write!(f, "KVM internal error (suberror {suberror}) at {rip:#x}")?;
                if !code.is_empty() {
                    write!(f, ", instruction bytes")?;
                    code.iter().try_for_each(|b| write!(f, " {b:02x}"))?;
                }
                Ok(())
            }
            StopReason::FailedEntry { reason } => write!(f, "VM entry failed with hardware reason {reason:#x}"),
            StopReason::Failed(why) => write!(f, "{why}"),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ExitCounts {
    pub(crate) io_in: AtomicU64,
    pub(crate) io_out: AtomicU64,
    pub(crate) mmio_read: AtomicU64,
    pub(crate) mmio_write: AtomicU64,
    pub(crate) interrupted: AtomicU64,
    pub(crate) other: AtomicU64,
}

pub(crate) struct SharedState {
    pub(crate) gate: Gate,
    pub(crate) end: Mutex<Option<StopReason>>,
    pub(crate) ended: Condvar,
    pub(crate) exits: ExitCounts,
    pub(crate) watch: crate::machine::Watch,
    pub(crate) on_end: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl SharedState {
    pub(crate) fn new(watch: crate::machine::Watch) -> SharedState {
        SharedState {
            gate: Gate::new(),
            end: Mutex::new(None),
            ended: Condvar::new(),
            exits: ExitCounts::default(),
            watch,
            on_end: Mutex::new(None),
        }
    }

    /// Stops the machine. The first reason wins.
    pub(crate) fn end(&self, how: StopReason) {
        self.end.lock().get_or_insert(how);
        let _already_stopped = self.gate.request(RunState::Stop);
        self.ended.notify_all();
        let then = self.on_end.lock().take();
        if let Some(then) = then {
            then();
        }
        (self.watch)();
    }
}

thread_local! {
    // The run area of the vCPU that this thread runs, for the signal handler.
    static RUNNING: Cell<*mut kvm_bindings::kvm_run> = const { Cell::new(ptr::null_mut()) };
}

/// The signal that takes a vCPU's thread out of the guest.
pub(crate) fn kick_signal() -> libc::c_int {
    vmm_sys_util::signal::SIGRTMIN() + 7
}

extern "C" fn on_kick(_: libc::c_int, _: *mut libc::siginfo_t, _: *mut libc::c_void) {
    let run = RUNNING.with(Cell::get);
    if !run.is_null() {
        #[allow(unsafe_code)]
        // SAFETY: this thread sets the pointer to the run area of a vCPU that it holds, and clears it before releasing
        // the vCPU. Userspace may write this byte at any time. The handler runs on the same thread, so it cannot race
        // with another write.
        unsafe {
            ptr::write_volatile(ptr::addr_of_mut!((*run).immediate_exit), 1);
        }
    }
}

pub(crate) fn thread_id() -> i32 {
    #[allow(unsafe_code)]
    // SAFETY: the call takes nothing and cannot fail.
    unsafe {
        libc::gettid()
    }
}

pub(crate) fn install_kick() -> Result<(), crate::VmError> {
    vmm_sys_util::signal::register_signal_handler(kick_signal(), on_kick).map_err(|e| crate::VmError::System {
        what: "a signal handler",
        why: e.into(),
    })
}

/// Clears the handler's pointer however the thread leaves.
struct RunAreaGuard;

impl RunAreaGuard {
    fn set(cpu: &mut VcpuFd) -> RunAreaGuard {
        let run: *mut kvm_bindings::kvm_run = cpu.get_kvm_run();
        RUNNING.with(|r| r.set(run));
        RunAreaGuard
    }
}

impl Drop for RunAreaGuard {
    fn drop(&mut self) {
        RUNNING.with(|r| r.set(ptr::null_mut()));
    }
}

pub(crate) fn run(cpu: &Mutex<VcpuFd>, bus: &Bus, memory: &Memory, shared: &Arc<SharedState>) {
    while shared.gate.pass() {
        let mut cpu = cpu.lock();
        let running = RunAreaGuard::set(&mut cpu);
        let how = enter(&mut cpu, bus, memory, shared);
        drop(running);
        drop(cpu);
        if let Some(how) = how {
            shared.end(how);
        }
    }
}

/// Runs the guest until it stops or another state is requested.
fn enter(cpu: &mut VcpuFd, bus: &Bus, memory: &Memory, shared: &SharedState) -> Option<StopReason> {
    let exits = &shared.exits;
    let count = |n: &AtomicU64| n.fetch_add(1, Ordering::Relaxed);
    loop {
        // Clear the flag before reading the requested state, so that a later signal is not lost.
        cpu.set_kvm_immediate_exit(0);
        let leaving = shared.gate.wanted() != RunState::Run;
        if leaving {
            // Enter once more to complete any pending I/O, so that the registers are at an instruction boundary.
            cpu.set_kvm_immediate_exit(1);
        }
        let exit = match cpu.run() {
            Ok(exit) => exit,
            Err(e) if [libc::EINTR, libc::EAGAIN].contains(&e.errno()) => {
                if leaving {
                    return None;
                }
                count(&exits.interrupted);
                continue;
            }
            Err(e) => {
                let why = std::io::Error::from_raw_os_error(e.errno());
                return Some(StopReason::Failed(format!("KVM failed to run the guest: {why}")));
            }
        };
        match exit {
            VcpuExit::IoOut(port, data) => {
                count(&exits.io_out);
                if let Some(end) = bus.port_write(port, data) {
                    return Some(end);
                }
            }
            VcpuExit::IoIn(port, data) => {
                count(&exits.io_in);
                bus.port_read(port, data);
            }
            VcpuExit::MmioRead(at, data) => {
                count(&exits.mmio_read);
                bus.read(at, data);
            }
            VcpuExit::MmioWrite(at, data) => {
                count(&exits.mmio_write);
                bus.write(at, data, memory);
            }
            VcpuExit::Intr | VcpuExit::Hlt | VcpuExit::IrqWindowOpen | VcpuExit::SetTpr | VcpuExit::TprAccess => {
                count(&exits.interrupted);
            }
            VcpuExit::Shutdown => {
                return Some(StopReason::TripleFault {
                    rip: cpu.get_regs().map_or(0, |r| r.rip),
                });
            }
            VcpuExit::SystemEvent(_, _) => return Some(StopReason::Reset),
            VcpuExit::FailEntry(reason, _) => return Some(StopReason::FailedEntry { reason }),
            VcpuExit::InternalError => return Some(internal(cpu, memory)),
            other => {
                count(&exits.other);
                return Some(StopReason::Failed(format!("unexpected KVM exit reason: {other:?}")));
            }
        }
    }
}

fn internal(cpu: &mut VcpuFd, memory: &Memory) -> StopReason {
    let run = cpu.get_kvm_run();
    #[allow(unsafe_code)]
    // SAFETY: the exit reason is an internal error, so this is the member of the union that the kernel has written.
    let suberror = unsafe { run.__bindgen_anon_1.internal.suberror };
    let rip = cpu.get_regs().map_or(0, |r| r.rip);
    let mut code = vec![0; 15];
    let mut n = 0;
    // An instruction may span two pages.
    while let Some(byte) = code.get_mut(n) {
        let at = cpu
            .translate_gva(rip.wrapping_add(u64::try_from(n).unwrap_or(0)))
            .ok()
            .filter(|t| t.valid != 0);
        let Some(at) = at else { break };
        if memory
            .read_slice(std::slice::from_mut(byte), GuestAddress(at.physical_address))
            .is_err()
        {
            break;
        }
        n += 1;
    }
    code.truncate(n);
    StopReason::Internal { suberror, rip, code }
}
