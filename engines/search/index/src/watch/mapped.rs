//! Finds files that processes have mapped shared, and so may be writing to.
//!
//! Writes through a map raise no inotify event until the map ends. Watching for opens would not help: readers raise the
//! same event, so any other search tool would flood the queue. Each request therefore scans `/proc/*/maps`, which takes
//! about a microsecond per mapping.

use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

const MAX_MAPS_BYTES: u64 = 16 << 20;

/// Returns the files under `root`, relative to it, that are mapped shared by processes whose maps are readable.
/// Read-only maps count too, as they may have been writable earlier. Returns `None` if `/proc` cannot be listed, or
/// if the scan needs more CPU time than `budget`.
pub(super) fn mapped(root: &Path, budget: Duration) -> Option<Vec<Vec<u8>>> {
    let until = thread_cpu_time() + budget;
    let (mut found, mut maps) = (Vec::new(), Vec::new());
    for process in qd_os::process::numbered_entries(Path::new("/proc")).ok()? {
        if thread_cpu_time() >= until {
            return None;
        }
        maps.clear();
        // This fails if the process has exited or belongs to another user.
        let read =
            File::open(format!("/proc/{process}/maps")).and_then(|f| f.take(MAX_MAPS_BYTES).read_to_end(&mut maps));
        if read.is_ok() {
            found.extend(shared(&maps, root.as_os_str().as_bytes()));
        }
    }
    found.sort_unstable();
    found.dedup();
    Some(found)
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// The paths below `root` in a list of maps that are shared.
fn shared<'a>(maps: &'a [u8], root: &'a [u8]) -> impl Iterator<Item = Vec<u8>> + 'a {
    let root = root.strip_suffix(b"/").unwrap_or(root);
    maps.split(|b| *b == b'\n').filter_map(move |map| {
        // Fields: addresses, permissions, offset, device, inode, and the path, which starts at the first slash.
        let rights = memchr::memchr(b' ', map).map(|i| &map[i + 1..])?;
        if rights.get(3) != Some(&b's') {
            return None;
        }
        let path = memchr::memchr(b'/', map).map(|i| &map[i..])?;
        let below = path.strip_prefix(root)?.strip_prefix(b"/")?;
        Some(unescaped(below))
    })
}

/// Decodes the `\012` escape that the kernel writes for a newline.
fn unescaped(path: &[u8]) -> Vec<u8> {
    let (mut out, mut rest) = (Vec::with_capacity(path.len()), path);
    while let Some(i) = memchr::memmem::find(rest, b"\\012") {
        out.extend_from_slice(&rest[..i]);
        out.push(b'\n');
        rest = &rest[i + 4..];
    }
    out.extend_from_slice(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::fd::AsRawFd;

    #[test]
    fn paths_below_the_root_that_are_shared() {
        let maps = b"7f00-7f01 rw-s 00000000 fe:00 7    /a tree/x y\n\
            7f01-7f02 rw-p 00000000 fe:00 8    /a tree/private\n\
            7f02-7f03 r--s 00000000 fe:00 9    /a tree/b\\012c\n\
            7f03-7f04 rw-s 00000000 fe:00 9    /a tree2/other\n\
            7f04-7f05 rw-s 00000000 00:01 9    /dev/zero (deleted)\n\
            7f05-7f06 rw-s 00000000 00:00 0\n\
            7f06-7f07 rw-p 00000000 00:00 0    [heap]\n\
            ffff\n";
        let paths = |root: &[u8]| shared(maps, root).collect::<Vec<_>>();
        assert_eq!(paths(b"/a tree"), [&b"x y"[..], b"b\nc"]);
        assert_eq!(paths(b"/").len(), 4);
        assert!(paths(b"/a").is_empty());
    }

    #[test]
    #[allow(unsafe_code)]
    fn a_map_of_this_process_is_found_as_long_as_there_is_one() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let path = root.join("file");
        std::fs::write(&path, [b'x'; 5000]).unwrap();
        let file = File::options().read(true).write(true).open(&path).unwrap();
        let budget = Duration::from_secs(60);
        assert_eq!(mapped(&root, budget), Some(Vec::new()));
        let rights = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: a new map of a file that is open, at an address of the system's choice, which is unmapped below.
        let map = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                5000,
                rights,
                libc::MAP_SHARED,
                file.as_raw_fd(),
                0,
            )
        };
        assert_ne!(map, libc::MAP_FAILED);
        drop(file);
        assert_eq!(mapped(&root, budget).unwrap(), [b"file"]);
        assert_eq!(mapped(&root, Duration::ZERO), None, "an unfinished scan has no result");
        // SAFETY: this is the mapping created above, and no references to it remain.
        unsafe { libc::munmap(map, 5000) };
        assert_eq!(mapped(&root, budget), Some(Vec::new()));
    }
}
