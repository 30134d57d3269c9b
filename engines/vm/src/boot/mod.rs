//! Prepares guest memory for booting an x86-64 kernel.
//!
//! [`load`] writes the kernel, initrd and command line, and the tables that describe the machine: boot parameters or
//! PVH start info, memory map, MP table, ACPI tables and, for a 64-bit entry, page tables and descriptors. Image files
//! are untrusted: every field is validated before use.
//!
//! References: Linux's `Documentation/arch/x86/boot.rst` and `zero-page.rst`, Xen's PVH description, Intel's
//! MultiProcessor Specification 1.4 and the ACPI Specification 6.5.

mod acpi;
mod firmware;
mod image;
pub mod layout;
mod mptable;
mod params;

use std::fs::File;

use qd_vm_devices::Memory;
use thiserror::Error;
use vm_memory::{Bytes, GuestAddress, GuestMemoryBackend};

pub use firmware::prepare_for_qemu;
pub use image::Protocol;

/// An error loading the kernel, initrd or boot tables.
#[derive(Debug, Error)]
pub enum BootError {
    /// A file cannot be read.
    #[error("cannot read the {what}: {why}")]
    Read {
        /// The file's role: kernel or initrd.
        what: &'static str,
        /// The cause.
        why: std::io::Error,
    },
    /// The kernel image is invalid.
    #[error("invalid kernel image: {0}; use a complete vmlinux or bzImage")]
    Kernel(String),
    /// An image does not fit into guest memory.
    #[error(
        "the {what} does not fit into memory: it needs {from:#x} to {to:#x}, and memory below the MMIO gap ends at {end:#x}; raise mem_size_mib"
    )]
    Room {
        /// The image's role: kernel or initrd.
        what: &'static str,
        /// The start address it needs.
        from: u64,
        /// The end address it needs.
        to: u64,
        /// The end of memory below the MMIO gap.
        end: u64,
    },
    /// The command line is too long once device parameters are added.
    #[error("the kernel command line is too long: {0} bytes with device parameters; the limit is {max}", max = layout::CMDLINE_MAX - 1)]
    Cmdline(usize),
    /// A table cannot be written: memory is too small.
    #[error("guest memory of {0} bytes is too small to boot")]
    Small(u64),
}

/// A virtio MMIO device, as described to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MmioDevice {
    /// The base address of its registers.
    pub at: u64,
    /// The size of its register window in bytes.
    pub len: u64,
    /// The interrupt number.
    pub irq: u32,
}

/// The inputs of [`load`].
#[derive(Debug)]
pub struct Request<'a> {
    /// The kernel's file.
    pub kernel: &'a File,
    /// The initrd. An empty file counts as none.
    pub initrd: Option<&'a File>,
    /// The command line.
    pub cmdline: &'a str,
    /// vCPUs, 1 to 32.
    pub cpus: u8,
    /// virtio devices.
    pub devices: &'a [MmioDevice],
}

/// The entry point of the boot vCPU.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// The address of its first instruction.
    pub at: u64,
    /// The boot protocol.
    pub protocol: Protocol,
}

/// Writes `bytes` at an address below the MMIO gap.
fn put(memory: &Memory, at: u64, bytes: &[u8]) -> Result<(), BootError> {
    memory
        .write_slice(bytes, GuestAddress(at))
        .map_err(|_| BootError::Small(low_end(memory)))
}

/// Returns the end of memory below the MMIO gap.
fn low_end(memory: &Memory) -> u64 {
    use vm_memory::GuestMemoryRegion;
    memory.find_region(GuestAddress(0)).map_or(0, GuestMemoryRegion::len)
}

/// Adds a kernel parameter to a command line, before the `--` that begins the arguments of init.
pub fn add_parameter(cmdline: &mut String, parameter: &str) {
    let padded = format!(" {cmdline} ");
    let unquoted = |at: &usize| padded.bytes().take(*at).filter(|b| *b == b'"').count() % 2 == 0;
    match padded.match_indices(" -- ").map(|(at, _)| at).find(unquoted) {
        Some(at) => cmdline.insert_str(at, &format!("{parameter} ")),
        None => cmdline.extend([" ", parameter]),
    }
}

/// Returns whether a command line has a kernel parameter, with or without a value. The words after `--` are init's.
pub fn has_parameter(cmdline: &str, name: &str) -> bool {
    let mut is_quoted = false;
    let words = cmdline.split(move |c: char| {
        is_quoted ^= c == '"';
        c.is_ascii_whitespace() && !is_quoted
    });
    words
        .take_while(|word| *word != "--")
        .any(|word| word.trim_matches('"').split('=').next() == Some(name))
}

/// Loads the images and boot tables into guest memory.
/// Fails if a file is unreadable or invalid, or memory is too small.
pub fn load(memory: &Memory, request: &Request<'_>) -> Result<Entry, BootError> {
    let end = low_end(memory);
    if end < layout::HIGH + 4096 {
        return Err(BootError::Small(end));
    }
    let kernel = image::load(memory, request.kernel)?;
    let initrd = match request.initrd {
        Some(file) => image::initrd(memory, file, kernel.end)?,
        None => None,
    };
    let mut cmdline = request.cmdline.to_owned();
    for d in request.devices {
        let size = match d.len / 1024 {
            0 => d.len.to_string(),
            kib => format!("{kib}K"),
        };
        let parameter = format!("virtio_mmio.device={size}@{:#x}:{}", d.at, d.irq);
        add_parameter(&mut cmdline, &parameter);
    }
    let cmdline = cmdline.trim_start();
    if cmdline.len() >= layout::CMDLINE_MAX {
        return Err(BootError::Cmdline(cmdline.len()));
    }
    let mut text = cmdline.as_bytes().to_vec();
    text.push(0);
    put(memory, layout::CMDLINE, &text)?;
    put(memory, layout::MPTABLE, &mptable::table(request.cpus, 0))?;
    let rsdp = acpi::write(memory, request.cpus, request.devices)?;
    match kernel.entry.protocol {
        Protocol::Linux64 => {
            let page = params::zero_page(memory, &kernel, initrd, cmdline.len(), rsdp);
            put(memory, layout::ZERO_PAGE, &page)?;
            for (at, bytes) in params::long_mode() {
                put(memory, at, &bytes)?;
            }
        }
        Protocol::Pvh => {
            for (at, bytes) in params::pvh(memory, initrd, rsdp) {
                put(memory, at, &bytes)?;
            }
            put(memory, layout::GDT, &params::gdt_pvh())?;
        }
    }
    Ok(kernel.entry)
}

#[cfg(test)]
mod tests;
