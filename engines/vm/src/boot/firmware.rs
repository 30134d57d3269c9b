//! The firmware with which QEMU's emulator enters a kernel that [`crate::boot::load`] has placed in memory.
//!
//! QEMU cannot be given initial registers, so a few instructions set the ones that KVM gets from its caller.

use qd_vm_devices::Memory;

use crate::boot::{BootError, Entry, Protocol, layout, mptable, put};

/// The smallest firmware that QEMU accepts. It also appears at 0xf0000, so a larger one would hide the ACPI tables.
const FIRMWARE_BYTES: usize = 64 << 10;
/// Offsets in the firmware: the operands of `lgdt` and `lidt`, the code, and the processor's first instruction.
const GDT_POINTER: u16 = 0x100;
const IDT_POINTER: u16 = 0x108;
const CODE: u16 = 0x110;
const RESET_VECTOR: u16 = 0xfff0;
/// The offset of the last byte of the five descriptors.
const GDT_LIMIT: u16 = 39;
/// The pin of QEMU's I/O APIC that the timer is wired to, as on a PC.
const TIMER_PIN: u8 = 2;

const EAX: u8 = 0;
const ECX: u8 = 1;
const EDX: u8 = 2;
const EBX: u8 = 3;
const ESP: u8 = 4;
const EBP: u8 = 5;
const ESI: u8 = 6;

/// Encodes a 32-bit operand. All addresses are below 4 GiB.
fn dword(value: u64) -> [u8; 4] {
    (value as u32).to_le_bytes()
}

/// Encodes `mov REGISTER, VALUE` for 16-bit mode.
fn set(register: u8, value: u64) -> Vec<u8> {
    [&[0x66, 0xb8 + register][..], &dword(value)].concat()
}

/// Encodes `mov eax, VALUE` and `mov crNUMBER, eax`.
fn set_control(number: u8, value: u64) -> Vec<u8> {
    [set(EAX, value), vec![0x0f, 0x22, 0xc0 | (number << 3)]].concat()
}

/// Encodes `mov dword [ADDRESS], VALUE`. The emulator does not check the limits of segments.
fn store(address: u64, value: u64) -> Vec<u8> {
    [[0x67, 0x66, 0xc7, 0x05], dword(address), dword(value)].concat()
}

/// Encodes `mov al, VALUE` and `out PORT, al`.
fn output(port: u8, value: u8) -> Vec<u8> {
    vec![0xb0, value, 0xe6, port]
}

fn code(entry: Entry) -> Vec<u8> {
    // Long mode needs PAE in CR4, LME in EFER and paging in CR0. PVH needs only protected mode.
    let (cr4, efer, cr0) = match entry.protocol {
        Protocol::Linux64 => (0x20, 0x100, 0x8000_0011),
        Protocol::Pvh => (0, 0, 0x11),
    };
    [
        // Mask both PICs. A kernel with ACPI never programs them, and would get the timer as exception 0.
        output(0x21, 0xff),
        output(0xa1, 0xff),
        // Let the timer count down once, so that it does not keep waking QEMU.
        [output(0x43, 0x30), output(0x40, 1), output(0x40, 0)].concat(),
        // Enable the local APIC, with the PIC on LINT0 and NMI on LINT1.
        store(layout::LAPIC + 0xf0, 0x1ff),
        store(layout::LAPIC + 0x350, 0x700),
        store(layout::LAPIC + 0x360, 0x400),
        // lgdt cs:[GDT_POINTER] and lidt cs:[IDT_POINTER]
        [&[0x2e, 0x0f, 0x01, 0x16][..], &GDT_POINTER.to_le_bytes()].concat(),
        [&[0x2e, 0x0f, 0x01, 0x1e][..], &IDT_POINTER.to_le_bytes()].concat(),
        set_control(4, cr4),
        set_control(3, layout::PML4),
        set(ECX, 0xc000_0080),
        set(EDX, 0),
        set(EAX, efer),
        // wrmsr
        vec![0x0f, 0x30],
        set_control(0, cr0),
        set(EAX, 0x18),
        // mov ds, ax; likewise es, ss, fs and gs
        vec![0x8e, 0xd8, 0x8e, 0xc0, 0x8e, 0xd0, 0x8e, 0xe0, 0x8e, 0xe8],
        set(ESP, layout::STACK),
        set(EBP, layout::STACK),
        set(ESI, layout::ZERO_PAGE),
        set(EBX, layout::PVH_INFO),
        // jmp far 0x10:ENTRY
        [&[0x66, 0xea][..], &dword(entry.at), &[0x10, 0]].concat(),
    ]
    .concat()
}

/// Adapts loaded memory to QEMU's `microvm` machine, and returns the firmware that enters the kernel.
/// Fails if memory is too small.
pub fn prepare_for_qemu(memory: &Memory, entry: Entry, cpus: u8) -> Result<Vec<u8>, BootError> {
    put(memory, layout::MPTABLE, &mptable::table(cpus, TIMER_PIN))?;
    let mut firmware = vec![0; FIRMWARE_BYTES];
    // The pointer to the interrupt table stays zero, so an early exception is a triple fault.
    for (offset, bytes) in [
        (
            GDT_POINTER,
            [&GDT_LIMIT.to_le_bytes()[..], &dword(layout::GDT)].concat(),
        ),
        (CODE, code(entry)),
        // jmp far 0xf000:CODE, into the copy below 1 MiB, because the page tables map only the first GiB.
        (RESET_VECTOR, [&[0xea][..], &CODE.to_le_bytes(), &[0, 0xf0]].concat()),
    ] {
        firmware[usize::from(offset)..][..bytes.len()].copy_from_slice(&bytes);
    }
    Ok(firmware)
}
