//! Saves and restores the state that KVM holds for a machine.
//!
//! The order of the ioctls matters, because some of them change the state that others access.

use kvm_bindings::{
    CpuId, KVM_CLOCK_TSC_STABLE, KVM_IRQCHIP_IOAPIC, KVM_IRQCHIP_PIC_MASTER, KVM_IRQCHIP_PIC_SLAVE,
    KVM_MAX_CPUID_ENTRIES, Msrs, Xsave, kvm_clock_data, kvm_cpuid_entry2, kvm_debugregs, kvm_irqchip, kvm_lapic_state,
    kvm_mp_state, kvm_msr_entry, kvm_pit_state2, kvm_regs, kvm_sregs, kvm_vcpu_events, kvm_xcrs, kvm_xsave,
};
use kvm_ioctls::{Cap, Kvm, VcpuFd, VmFd};
use serde::{Deserialize, Serialize};

use crate::VmError;
use crate::error::kvm;

/// The local APIC's TSC deadline. It must be restored after the TSC.
const MSR_TSC_DEADLINE: u32 = 0x6e0;
/// The TSC frequency difference, in parts per million, above which the guest's TSC is scaled.
const MAX_TSC_DRIFT_PPM: u64 = 250;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Cpu {
    cpuid: Vec<kvm_cpuid_entry2>,
    mp: kvm_mp_state,
    regs: kvm_regs,
    sregs: kvm_sregs,
    xsave: kvm_xsave,
    // The XSAVE area beyond the first page, on newer processors.
    more: Vec<u32>,
    xcrs: Option<kvm_xcrs>,
    debug: kvm_debugregs,
    lapic: kvm_lapic_state,
    msrs: Vec<kvm_msr_entry>,
    events: kvm_vcpu_events,
    tsc_khz: Option<u32>,
}

/// The saved state of the interrupt controllers, timer and clock.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Chips {
    chips: Vec<kvm_irqchip>,
    pit: kvm_pit_state2,
    clock: kvm_clock_data,
}

fn wrapped<T>(made: Result<T, vmm_sys_util::fam::Error>) -> Result<T, VmError> {
    made.map_err(|e| VmError::Config(format!("a list for KVM is too long: {e:?}")))
}

/// Returns the size of this host's XSAVE area beyond the first page, in 32-bit words.
fn beyond(vm: &VmFd) -> usize {
    let all = usize::try_from(vm.check_extension_int(Cap::Xsave2)).unwrap_or(0);
    all.saturating_sub(size_of::<kvm_xsave>()).div_ceil(4)
}

/// Reads all MSRs of the list that this vCPU has.
fn read_msrs(cpu: &VcpuFd, list: &[u32]) -> Result<Vec<kvm_msr_entry>, VmError> {
    let mut rest: Vec<kvm_msr_entry> = list
        .iter()
        .map(|index| kvm_msr_entry {
            index: *index,
            ..Default::default()
        })
        .collect();
    let mut out = Vec::with_capacity(rest.len());
    while !rest.is_empty() {
        let mut some = wrapped(Msrs::from_entries(&rest))?;
        // KVM stops at the first one that it does not have.
        let n = cpu.get_msrs(&mut some).map_err(kvm("read MSRs"))?;
        out.extend(some.as_slice().iter().take(n));
        rest.drain(..(n + 1).min(rest.len()));
    }
    Ok(out)
}

fn write_msrs(cpu: &VcpuFd, list: &[kvm_msr_entry]) -> Result<(), VmError> {
    let (last, first): (Vec<_>, Vec<_>) = list.iter().partition(|m| m.index == MSR_TSC_DEADLINE);
    let mut rest: Vec<kvm_msr_entry> = first.into_iter().chain(last).copied().collect();
    while !rest.is_empty() {
        let some = wrapped(Msrs::from_entries(&rest))?;
        let n = cpu.set_msrs(&some).map_err(kvm("set MSRs"))?;
        if let Some(refused) = rest.get(n) {
            // A read-only MSR is harmless if it already has the saved value.
            let now = read_msrs(cpu, &[refused.index])?;
            if now.first().is_none_or(|m| m.data != refused.data) {
                return Err(VmError::Config(format!(
                    "KVM rejected MSR {:#x} with the saved value {:#x}: the snapshot is from a different processor or kernel",
                    refused.index, refused.data
                )));
            }
        }
        rest.drain(..(n + 1).min(rest.len()));
    }
    Ok(())
}

impl Cpu {
    /// Saves the state of a paused vCPU.
    pub(crate) fn save(host: &Kvm, vm: &VmFd, cpu: &VcpuFd) -> Result<Cpu, VmError> {
        // The local APIC's pending events are settled by the first call.
        let mp = cpu.get_mp_state().map_err(kvm("read a vCPU's run state"))?;
        let regs = cpu.get_regs().map_err(kvm("read registers"))?;
        let sregs = cpu.get_sregs().map_err(kvm("read registers"))?;
        let mut area = wrapped(Xsave::new(beyond(vm)))?;
        let (xsave, more) = if vm.check_extension_int(Cap::Xsave2) > 0 {
            #[allow(unsafe_code)]
            // SAFETY: the area has the size that KVM reported.
            unsafe { cpu.get_xsave2(&mut area) }.map_err(kvm("read the FPU"))?;
            (area.as_fam_struct_ref().xsave.region, area.as_slice().to_vec())
        } else {
            (cpu.get_xsave().map_err(kvm("read the FPU"))?.region, Vec::new())
        };
        let list = host.get_msr_index_list().map_err(kvm("list the supported MSRs"))?;
        Ok(Cpu {
            mp,
            regs,
            sregs,
            xsave: kvm_xsave {
                region: xsave,
                ..Default::default()
            },
            more,
            // A processor without XSAVE has none.
            xcrs: cpu.get_xcrs().ok(),
            debug: cpu.get_debug_regs().map_err(kvm("read debug registers"))?,
            lapic: cpu.get_lapic().map_err(kvm("read a local APIC"))?,
            tsc_khz: cpu.get_tsc_khz().ok(),
            cpuid: cpu
                .get_cpuid2(KVM_MAX_CPUID_ENTRIES)
                .map_err(kvm("read a vCPU's CPUID"))?
                .as_slice()
                .to_vec(),
            msrs: read_msrs(cpu, list.as_slice())?,
            events: cpu.get_vcpu_events().map_err(kvm("read a vCPU's events"))?,
        })
    }

    /// Restores the state into a vCPU that has not run yet.
    pub(crate) fn restore(&self, vm: &VmFd, cpu: &VcpuFd) -> Result<(), VmError> {
        let cpuid = wrapped(CpuId::from_entries(&self.cpuid))?;
        cpu.set_cpuid2(&cpuid).map_err(kvm("set CPUID"))?;
        if let (Some(then), Ok(now)) = (self.tsc_khz, cpu.get_tsc_khz())
            && u64::from(then.abs_diff(now)) * 1_000_000 > u64::from(then) * MAX_TSC_DRIFT_PPM
        {
            cpu.set_tsc_khz(then)
                .map_err(kvm("scale the TSC to the snapshot's frequency"))?;
        }
        cpu.set_mp_state(self.mp).map_err(kvm("set a vCPU's run state"))?;
        cpu.set_regs(&self.regs).map_err(kvm("set registers"))?;
        cpu.set_sregs(&self.sregs).map_err(kvm("set registers"))?;
        let mut words = self.more.clone();
        words.resize(beyond(vm), 0);
        let mut area = wrapped(Xsave::new(words.len()))?;
        area.as_mut_slice().copy_from_slice(&words);
        let head = area.as_mut_fam_struct_ptr();
        #[allow(unsafe_code)]
        // SAFETY: the pointer is to the header of an area that we own exclusively, with the size that KVM reported.
        unsafe {
            (*head).xsave.region = self.xsave.region;
            cpu.set_xsave2(&area).map_err(kvm("set the FPU"))?;
        }
        if let Some(xcrs) = &self.xcrs {
            cpu.set_xcrs(xcrs).map_err(kvm("set extended control registers"))?;
        }
        cpu.set_debug_regs(&self.debug).map_err(kvm("set debug registers"))?;
        cpu.set_lapic(&self.lapic).map_err(kvm("set a local APIC"))?;
        write_msrs(cpu, &self.msrs)?;
        cpu.set_vcpu_events(&self.events).map_err(kvm("set a vCPU's events"))?;
        // Keeps the guest's watchdog from reporting a lockup. Fails harmlessly if the guest does not use kvmclock.
        let _ = cpu.kvmclock_ctrl();
        Ok(())
    }
}

impl Chips {
    pub(crate) fn save(vm: &VmFd) -> Result<Chips, VmError> {
        let mut chips = Vec::new();
        for chip_id in [KVM_IRQCHIP_PIC_MASTER, KVM_IRQCHIP_PIC_SLAVE, KVM_IRQCHIP_IOAPIC] {
            let mut chip = kvm_irqchip {
                chip_id,
                ..Default::default()
            };
            vm.get_irqchip(&mut chip).map_err(kvm("read an interrupt controller"))?;
            chips.push(chip);
        }
        let mut clock = vm.get_clock().map_err(kvm("read the clock"))?;
        // `KVM_SET_CLOCK` rejects this flag.
        clock.flags &= !KVM_CLOCK_TSC_STABLE;
        Ok(Chips {
            chips,
            pit: vm.get_pit2().map_err(kvm("read the timer"))?,
            clock,
        })
    }

    /// Sets the guest's clock to its saved value plus the time that has passed since.
    pub(crate) fn advance_clock(&self, vm: &VmFd) -> Result<(), VmError> {
        let flags = kvm_bindings::KVM_CLOCK_REALTIME;
        if self.clock.flags & flags == 0 {
            let why =
                "`clock_realtime` is unsupported for this snapshot: its host's KVM did not report the wall-clock time";
            return Err(VmError::Config(why.to_owned()));
        }
        vm.set_clock(&kvm_clock_data { flags, ..self.clock })
            .map_err(kvm("advance the clock"))
    }

    /// Restores the state. The vCPUs must already exist.
    pub(crate) fn restore(&self, vm: &VmFd) -> Result<(), VmError> {
        vm.set_pit2(&self.pit).map_err(kvm("set the timer"))?;
        // Guest time continues from the time of the snapshot.
        let clock = kvm_clock_data {
            clock: self.clock.clock,
            ..Default::default()
        };
        vm.set_clock(&clock).map_err(kvm("set the clock"))?;
        for chip in &self.chips {
            vm.set_irqchip(chip).map_err(kvm("set an interrupt controller"))?;
        }
        Ok(())
    }
}
