//! Checks that the host has a usable KVM. Errors include the fix.

use kvm_bindings::{KVM_GUESTDBG_ENABLE, KVM_GUESTDBG_SINGLESTEP, kvm_guest_debug, kvm_regs};
use kvm_ioctls::{Cap, Kvm, VcpuExit};
use thiserror::Error;
use vm_memory::{Bytes, GuestAddress};

use crate::VmError;
use crate::error::kvm;

/// The reason why KVM is unavailable.
#[derive(Debug, Error)]
pub enum ProbeError {
    /// `/dev/kvm` does not exist.
    #[error(
        "/dev/kvm not found: load the kernel module (`modprobe kvm_intel` or `kvm_amd`), and turn virtualisation on in the firmware or, inside a virtual machine, nested virtualisation on its host"
    )]
    Device,
    /// Access to `/dev/kvm` is denied.
    #[error("cannot open /dev/kvm: permission denied; {}", denial_remedy())]
    Permission,
    /// `/dev/kvm` cannot be opened for another reason.
    #[error("cannot open /dev/kvm: {0}")]
    Broken(std::io::Error),
    /// The KVM API version is unsupported.
    #[error("/dev/kvm has unsupported API version {0} (expected 12): the kernel is too old")]
    Version(i32),
    /// A required capability is missing.
    #[error("this host's KVM lacks {0}: use Linux 5.10 or later")]
    Capability(&'static str),
}

fn denial_remedy() -> &'static str {
    if qd_root::is_root() {
        "a container needs `--device /dev/kvm`"
    } else {
        "add yourself to its group (`sudo usermod -aG kvm $USER`) and log in again"
    }
}

/// A usable KVM handle.
#[derive(Debug)]
pub struct Host {
    /// The device.
    pub kvm: Kvm,
}

const NEEDED: [(Cap, &str); 12] = [
    (Cap::Irqchip, "KVM_CAP_IRQCHIP"),
    (Cap::Pit2, "KVM_CAP_PIT2"),
    (Cap::PitState2, "KVM_CAP_PIT_STATE2"),
    (Cap::Ioeventfd, "KVM_CAP_IOEVENTFD"),
    (Cap::Irqfd, "KVM_CAP_IRQFD"),
    (Cap::ImmediateExit, "KVM_CAP_IMMEDIATE_EXIT"),
    (Cap::UserMemory, "KVM_CAP_USER_MEMORY"),
    (Cap::SetTssAddr, "KVM_CAP_SET_TSS_ADDR"),
    (Cap::ExtCpuid, "KVM_CAP_EXT_CPUID"),
    (Cap::MpState, "KVM_CAP_MP_STATE"),
    (Cap::VcpuEvents, "KVM_CAP_VCPU_EVENTS"),
    (Cap::AdjustClock, "KVM_CAP_ADJUST_CLOCK"),
];

/// Opens KVM and checks the required capabilities. Fails if KVM is missing, inaccessible or too old.
pub fn host() -> Result<Host, ProbeError> {
    let kvm = Kvm::new().map_err(|e| match e.errno() {
        libc::ENOENT | libc::ENXIO | libc::ENODEV => ProbeError::Device,
        libc::EACCES | libc::EPERM => ProbeError::Permission,
        n => ProbeError::Broken(std::io::Error::from_raw_os_error(n)),
    })?;
    match kvm.get_api_version() {
        12 => {}
        n => return Err(ProbeError::Version(n)),
    }
    match NEEDED.iter().find(|(cap, _)| !kvm.check_extension(*cap)) {
        Some((_, name)) => Err(ProbeError::Capability(name)),
        None => Ok(Host { kvm }),
    }
}

impl Host {
    /// Returns whether KVM runs a guest's kernel in its instruction emulator, as some nested virtualisation does.
    /// A stock Linux kernel crashes there, because the emulator lacks `popcnt`, `int3` and others.
    /// Fails if the test guest cannot be run.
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
