//! The layout of guest physical memory.

/// The GDT for a 64-bit or PVH entry.
pub const GDT: u64 = 0x500;
/// An empty interrupt table.
pub const IDT: u64 = 0x540;
/// PVH's start information.
pub const PVH_INFO: u64 = 0x6000;
/// PVH's list of modules.
pub const PVH_MODULES: u64 = 0x6040;
/// PVH's memory map.
pub const PVH_MEMMAP: u64 = 0x6080;
/// Boot parameters.
pub const ZERO_PAGE: u64 = 0x7000;
/// The initial stack pointer for a 64-bit entry.
pub const STACK: u64 = 0x8ff0;
/// The first of three page tables that identity-map the first GiB.
pub const PML4: u64 = 0x9000;
/// The command line.
pub const CMDLINE: u64 = 0x2_0000;
/// Maximum command line length in bytes, including the NUL.
pub const CMDLINE_MAX: usize = 2048;
/// The extended BIOS data area, where conventional memory ends.
pub const EBDA: u64 = 0x9_fc00;
/// The MP table, in the first KiB of the EBDA.
pub const MPTABLE: u64 = EBDA;
/// The ACPI tables, in the BIOS ROM area.
pub const ACPI: u64 = 0xe_0000;
/// The VM generation ID: 16 random bytes that differ in each clone, in reserved memory.
pub const GENERATION: u64 = 0xf_0000;
/// The IRQ that signals a change of the generation ID.
pub const GENERATION_IRQ: u32 = 23;
/// The start of high memory (1 MiB).
pub const HIGH: u64 = 0x10_0000;
/// The local APICs.
pub const LAPIC: u64 = 0xfee0_0000;
/// The I/O APIC.
pub const IOAPIC: u64 = 0xfec0_0000;
/// Three pages that KVM needs for itself on Intel hosts, outside memory.
pub const TSS: u64 = 0xfffb_d000;
/// The page table that KVM needs for real mode.
pub const IDENTITY_MAP: u64 = 0xfffb_c000;
/// Firecracker's boot timer: a guest writes [`BOOT_COMPLETE`] here when it is ready.
pub const BOOT_TIMER: u64 = 0xc000_0000;
/// The byte that stops the boot timer.
pub const BOOT_COMPLETE: u8 = 123;
/// The I/O port of ACPI's sleep control and status registers (ACPI 6.5, 4.8.3.7).
pub const SLEEP_PORT: u16 = 0x600;
/// The sleep type of S5, soft off.
pub const SLEEP_TYPE_OFF: u8 = 5;
/// The MMIO address of the first virtio device. The others follow.
pub const DEVICES: u64 = 0xd000_0000;
/// The IRQ of the first virtio device. The others follow.
pub const FIRST_IRQ: u32 = 5;
/// The number of IRQs available to virtio devices (5 to 22).
pub const IRQS: u32 = GENERATION_IRQ - FIRST_IRQ;
