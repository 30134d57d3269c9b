//! Shrinks the resident set of a long-running process after its start-up.
//!
//! Start-up touches the relocation table and code all over the executable, and the kernel maps the neighbours of each
//! page too. That is some 30 MB, of which an idle process uses little. Unmapped pages stay in the page cache until the
//! kernel needs the memory, so using one again normally costs only a minor fault.

use std::{ops::Range, time::Duration};

use rustix::mm::{Advice, madvise};

/// The time after which a process has finished starting.
pub(crate) const STARTUP_TIME: Duration = Duration::from_secs(3);

/// Shrinks this process's resident set in a few seconds, on a thread that then exits.
pub fn release_startup_memory_later() {
    let release = || {
        std::thread::sleep(STARTUP_TIME);
        release_startup_memory();
    };
    // Without a thread, the pages only stay mapped.
    let _detached = std::thread::Builder::new().name("qd-release".into()).spawn(release);
}

/// Unmaps the unmodified pages of the executable, and releases free heap memory.
#[allow(unsafe_code, reason = "madvise takes an address")]
pub(crate) fn release_startup_memory() {
    let smaps = std::fs::read("/proc/self/smaps").unwrap_or_default();
    for range in clean_mappings(
        &String::from_utf8_lossy(&smaps),
        release_startup_memory as fn() as usize,
    ) {
        let start = std::ptr::without_provenance_mut(range.start);
        // SAFETY: the range is a read-only mapping of the running executable, which is never unmapped, and has no
        // private copies of pages. The next access therefore reads the same bytes from the file.
        let _still_mapped = unsafe { madvise(start, range.len(), Advice::LinuxDontNeed) };
    }
    drop(smaps);
    super::heap::trim();
}

struct Mapping<'a> {
    range: Range<usize>,
    /// The device and inode.
    file: [&'a str; 2],
    is_clean: bool,
}

/// Returns the read-only, unmodified mappings of the file that is mapped at `address`.
fn clean_mappings(smaps: &str, address: usize) -> Vec<Range<usize>> {
    let mut mappings: Vec<Mapping<'_>> = Vec::new();
    let parse_range = |text: &str| {
        let (start, end) = text.split_once('-')?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    };
    let (mut is_read_only, mut has_copies) = (false, true);
    for line in smaps.lines() {
        let words = Vec::from_iter(line.split_ascii_whitespace().take(5));
        if let [range, permissions, _offset, device, inode] = words[..]
            && let Some(range) = parse_range(range)
        {
            (is_read_only, has_copies) = (["r--p", "r-xp"].contains(&permissions) && inode != "0", true);
            mappings.push(Mapping {
                range,
                file: [device, inode],
                is_clean: false,
            });
        }
        // Relocated data is read-only too, but consists of private copies, in memory or in swap.
        match (&words[..], mappings.last_mut()) {
            (["Anonymous:", size, _], _) => has_copies = *size != "0",
            (["Swap:", "0", _], Some(mapping)) => mapping.is_clean = is_read_only && !has_copies,
            _ => {}
        }
    }
    let own = mappings
        .iter()
        .find(|mapping| mapping.range.contains(&address))
        .map(|mapping| mapping.file);
    let clean = mappings
        .into_iter()
        .filter(|mapping| mapping.is_clean && Some(mapping.file) == own);
    clean.map(|mapping| mapping.range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmodified_read_only_pages_of_the_executable_are_released() {
        let mapping = |head: &str, anonymous: u32, swap: u32| {
            format!("{head}\nRss: 8 kB\nAnonymous: {anonymous} kB\nSwap: {swap} kB\n")
        };
        let smaps = [
            mapping("1000-2000 r--p 00000000 fe:00 7 /opt/my qd", 0, 0),
            mapping("2000-3000 r-xp 00001000 fe:00 7 /opt/my qd", 0, 0),
            mapping("3000-4000 r--p 00002000 fe:00 7 /opt/my qd", 4, 0),
            mapping("4000-5000 r--p 00003000 fe:00 7 /opt/my qd", 0, 4),
            mapping("5000-6000 rw-p 00004000 fe:00 7 /opt/my qd", 0, 0),
            mapping("6000-7000 r--p 00000000 fe:00 8 /var/log/syslog", 0, 0),
            mapping("7000-8000 r-xp 00000000 00:00 0", 0, 0),
        ]
        .concat();
        assert_eq!(clean_mappings(&smaps, 0x2800), [0x1000..0x2000, 0x2000..0x3000]);
        assert!(clean_mappings(&smaps, 0x7800).is_empty());
    }
}
