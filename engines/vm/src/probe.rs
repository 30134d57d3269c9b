//! What the host can do: whether there is a KVM that can be used, and the sentence with the fix where there is none.

use kvm_bindings::{KVM_GUESTDBG_ENABLE, KVM_GUESTDBG_SINGLESTEP, kvm_guest_debug, kvm_regs};
use kvm_ioctls::{Cap, Kvm, VcpuExit};
use thiserror::Error;
use vm_memory::{Bytes, GuestAddress};

use crate::VmError;
use crate::error::kvm;

/// Why no machine can run here.
#[derive(Debug, Error)]
pub enum Missing {
    /// There is no device.
    #[error(
        "/dev/kvm is missing: load the kernel module (`modprobe kvm_intel` or `kvm_amd`), and turn virtualisation on in the firmware or, inside a virtual machine, nested virtualisation on its host"
    )]
    Device,
    /// It may not be opened.
    #[error("/dev/kvm may not be opened: add yourself to its group (`sudo usermod -aG kvm $USER`) and log in again")]
    Permission,
    /// It is there and cannot be used.
    #[error("/dev/kvm cannot be used: {0}")]
    Broken(std::io::Error),
    /// It speaks another version.
    #[error(
        "/dev/kvm speaks version {0} of its interface, and 12 is the only one that is spoken today: the kernel is too old"
    )]
    Version(i32),
    /// Something that machines need is not there.
    #[error("this host's KVM has no {0}: use a kernel of version 5.10 or later")]
    Capability(&'static str),
}

/// A KVM that can be used.
#[derive(Debug)]
pub struct Host {
    /// The device.
    pub kvm: Kvm,
}

const NEEDED: [(Cap, &str); 12] = [
    (Cap::Irqchip, "interrupt controllers in the kernel"),
    (Cap::Pit2, "timer in the kernel"),
    (Cap::PitState2, "timer's state"),
    (Cap::Ioeventfd, "ioeventfd"),
    (Cap::Irqfd, "irqfd"),
    (Cap::ImmediateExit, "immediate exit"),
    (Cap::UserMemory, "user memory"),
    (Cap::SetTssAddr, "task state address"),
    (Cap::ExtCpuid, "CPUID"),
    (Cap::MpState, "state of processors"),
    (Cap::VcpuEvents, "events of vCPUs"),
    (Cap::AdjustClock, "clock"),
];

/// Opens KVM and looks whether all is there that machines need.
///
/// # Errors
/// What is missing, with the fix.
pub fn host() -> Result<Host, Missing> {
    let kvm = Kvm::new().map_err(|e| match e.errno() {
        libc::ENOENT | libc::ENXIO | libc::ENODEV => Missing::Device,
        libc::EACCES | libc::EPERM => Missing::Permission,
        n => Missing::Broken(std::io::Error::from_raw_os_error(n)),
    })?;
    match kvm.get_api_version() {
        12 => {}
        n => return Err(Missing::Version(n)),
    }
    match NEEDED.iter().find(|(cap, _)| !kvm.check_extension(*cap)) {
        Some((_, name)) => Err(Missing::Capability(name)),
        None => Ok(Host { kvm }),
    }
}

impl Host {
    /// Returns whether KVM runs a guest's kernel in its instruction emulator, as some nested virtualisation does.
    /// A stock Linux kernel crashes there, because the emulator lacks `popcnt`, `int3` and others.
    ///
    /// # Errors
    /// The test guest cannot be run.
    pub fn emulates_guest_kernel(&self) -> Result<bool, VmError> {
        /// `popcnt ax, ax` and `hlt`.
        const CODE: [u8; 5] = [0xf3, 0x0f, 0xb8, 0xc0, 0xf4];
        // Declared first, so that it outlives the VM.
        let memory = qd_vm_devices::allocate(1 << 20).map_err(VmError::Config)?;
        memory
            .write_slice(&CODE, GuestAddress(0))
            .map_err(|e| VmError::Config(e.to_string()))?;
        let vm = self.kvm.create_vm().map_err(kvm("create a VM"))?;
        crate::assemble::connect(&vm, &memory, false)?;
        let mut vcpu = vm.create_vcpu(0).map_err(kvm("create a vCPU"))?;
        let mut special = vcpu.get_sregs().map_err(kvm("read registers"))?;
        (special.cs.base, special.cs.selector) = (0, 0);
        vcpu.set_sregs(&special).map_err(kvm("set registers"))?;
        vcpu.set_regs(&kvm_regs {
            rflags: 2,
            ..kvm_regs::default()
        })
        .map_err(kvm("set registers"))?;
        // The interrupt table is zeros, so an exception restarts the code. Single steps bound that.
        let step = kvm_guest_debug {
            control: KVM_GUESTDBG_ENABLE | KVM_GUESTDBG_SINGLESTEP,
            ..Default::default()
        };
        vcpu.set_guest_debug(&step).map_err(kvm("step a vCPU"))?;
        Ok(matches!(
            vcpu.run().map_err(kvm("run a vCPU"))?,
            VcpuExit::InternalError
        ))
    }
}
