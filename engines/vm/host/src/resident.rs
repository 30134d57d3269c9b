//! Measures resident guest memory.

use vm_memory::{GuestMemoryBackend, GuestMemoryRegion, MemoryRegionAddress};

use qd_vm::devices::Memory;

const PAGE: usize = 4096;
/// Pages per `mincore` call.
const STEP: usize = 1 << 16;

/// Returns the resident size of guest memory in bytes. Takes about 10 µs per MiB.
pub(crate) fn resident(memory: &Memory) -> u64 {
    let mut pages = vec![0u8; STEP];
    let mut held = 0u64;
    for region in memory.iter() {
        let Ok(start) = region.get_host_address(MemoryRegionAddress(0)) else {
            continue;
        };
        let len = usize::try_from(region.len()).unwrap_or(0);
        let mut done = 0;
        while done < len {
            let n = (len - done).min(STEP * PAGE);
            #[allow(unsafe_code)]
            // SAFETY: the range lies within a mapping that `memory` owns and keeps for the length of this borrow; the
            // kernel writes one byte for each of its pages, of which there are `STEP` at the most, and reads none of
            // the memory.
            let failed = unsafe { libc::mincore(start.wrapping_add(done).cast(), n, pages.as_mut_ptr()) } != 0;
            if failed {
                break;
            }
            let there = pages.iter().take(n.div_ceil(PAGE)).filter(|p| **p & 1 != 0).count();
            held += u64::try_from(there * PAGE).unwrap_or(0);
            done += n;
        }
    }
    held
}
