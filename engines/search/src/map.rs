//! Memory-mapped files that survive truncation.
//!
//! Reading hundreds of megabytes takes several times as long as searching them, because every page must be allocated
//! and cleared. A map reuses the page cache, but truncating the file raises `SIGBUS`. This module catches the signal,
//! replaces the rest of the map with zeros and reports an error. The handler is process-wide, so only standalone
//! commands may use this.

use std::fs::File;
use std::ops::Deref;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use memmap2::{Mmap, MmapOptions, UncheckedAdvice};

const MAX_MAPS: usize = 64;

/// Marks a slot of [`MAPS`] that is being claimed.
const TAKEN: usize = usize::MAX;

/// The active maps, for the signal handler, which can neither lock nor allocate.
static MAPS: [Slot; MAX_MAPS] = [const { Slot::free() }; MAX_MAPS];

/// The page size, or 0 until the handler is installed.
static PAGE: AtomicUsize = AtomicUsize::new(0);

/// The previous `SIGBUS` action.
static BEFORE: OnceLock<libc::sigaction> = OnceLock::new();

struct Slot {
    /// The start address, or 0 for a free slot.
    start: AtomicUsize,
    /// The end address (exclusive).
    end: AtomicUsize,
    /// Set when the file was truncated under the map.
    cut: AtomicBool,
}

impl Slot {
    const fn free() -> Slot {
        Slot {
            start: AtomicUsize::new(0),
            end: AtomicUsize::new(0),
            cut: AtomicBool::new(false),
        }
    }
}

pub(crate) struct MappedFile {
    map: Mmap,
    place: &'static Slot,
}

impl MappedFile {
    /// Maps the first `size` bytes of a file. Returns `None` if mapping fails or all slots are in use.
    #[allow(unsafe_code)]
    pub(crate) fn new(file: &File, size: usize) -> Option<MappedFile> {
        if !catches() {
            return None;
        }
        let free = |p: &&Slot| p.start.compare_exchange(0, TAKEN, SeqCst, SeqCst).is_ok();
        let place = MAPS.iter().find(free)?;
        // SAFETY: other processes may change the file while it is mapped. The searcher assumes neither an encoding nor
        // stable contents, and stays within the slice. If the file shrinks, the handler below substitutes zeros.
        let map = match unsafe { MmapOptions::new().len(size).map(file) } {
            Ok(map) => map,
            Err(error) => {
                log::debug!("mmap failed: {error}");
                place.start.store(0, SeqCst);
                return None;
            }
        };
        place.cut.store(false, SeqCst);
        place.end.store(map.as_ptr().addr() + map.len(), SeqCst);
        place.start.store(map.as_ptr().addr(), SeqCst);
        Some(MappedFile { map, place })
    }

    /// Drops the page table entries of one of `shares` equal stretches, so that threads can share what unmapping costs.
    #[allow(unsafe_code)]
    pub(crate) fn release(&self, share: usize, shares: usize) {
        let length = self.map.len() / shares;
        let start = share % shares * length;
        // SAFETY: the range is inside the map, which is read-only, so discarded pages are reloaded from the file.
        let _ = unsafe {
            self.map
                .unchecked_advise_range(UncheckedAdvice::DontNeed, start, length)
        };
    }

    /// Returns whether the file was truncated and zeros were read instead.
    pub(crate) fn was_cut(&self) -> bool {
        self.place.cut.load(SeqCst)
    }

    /// Fails if the file [was cut](Self::was_cut).
    pub(crate) fn intact(&self) -> std::io::Result<()> {
        match self.was_cut() {
            true => Err(std::io::Error::other("the file was truncated during the search")),
            false => Ok(()),
        }
    }
}

impl Deref for MappedFile {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.map
    }
}

impl Drop for MappedFile {
    fn drop(&mut self) {
        // The map is no longer accessed.
        self.place.end.store(0, SeqCst);
        self.place.start.store(0, SeqCst);
    }
}

/// Installs the `SIGBUS` handler once. Returns whether it is installed.
#[allow(unsafe_code)]
fn catches() -> bool {
    static CAUGHT: OnceLock<bool> = OnceLock::new();
    *CAUGHT.get_or_init(|| {
        // SAFETY: `sysconf` has no conditions. A `sigaction` of zeros is a valid one, with the default action and an
        // empty mask. The pointers are to values that live through the calls, and the handler is of the form that
        // `SA_SIGINFO` asks for.
        unsafe {
            let page = libc::sysconf(libc::_SC_PAGESIZE);
            let mut before: libc::sigaction = std::mem::zeroed();
            if page <= 0 || libc::sigaction(libc::SIGBUS, std::ptr::null(), &mut before) != 0 {
                return false;
            }
            PAGE.store(page as usize, SeqCst);
            let _ = BEFORE.set(before);
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = on_missing_page as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            libc::sigaction(libc::SIGBUS, &action, std::ptr::null_mut()) == 0
        }
    })
}

/// Maps zeros over the truncated part of a file. As a signal handler, it uses only atomics and system calls.
#[allow(unsafe_code)]
extern "C" fn on_missing_page(signal: libc::c_int, about: *mut libc::siginfo_t, _: *mut libc::c_void) {
    // SAFETY: the kernel passes a valid `siginfo_t`, which has an address for this signal. The replaced pages belong to
    // a registered read-only map, from the faulting page to its end. `mmap`, `sigaction` and `raise` may be called in a
    // handler, and `errno` is restored.
    unsafe {
        let errno = *libc::__errno_location();
        let at = (*about).si_addr().addr();
        for place in &MAPS {
            let (start, end) = (place.start.load(SeqCst), place.end.load(SeqCst));
            if start == 0 || at < start || at >= end {
                continue;
            }
            let page = at & !(PAGE.load(SeqCst) - 1);
            let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED;
            let zeros = std::ptr::without_provenance_mut(page);
            if libc::mmap(zeros, end - page, libc::PROT_READ, flags, -1, 0) != libc::MAP_FAILED {
                place.cut.store(true, SeqCst);
                *libc::__errno_location() = errno;
                return;
            }
        }
        // The fault is not in our maps, so restore the previous action and raise it again.
        let none: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, BEFORE.get().unwrap_or(&none), std::ptr::null_mut());
        libc::raise(signal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_cut_ends_in_zeros() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let size = 40 * PAGE.load(SeqCst).max(1 << 16);
        std::fs::write(&path, vec![b'x'; size]).unwrap();
        let open = || File::open(&path).unwrap();
        let (map, other) = (
            MappedFile::new(&open(), size).unwrap(),
            MappedFile::new(&open(), size).unwrap(),
        );
        assert!(map.iter().all(|b| *b == b'x') && !map.was_cut());
        File::options().write(true).open(&path).unwrap().set_len(10).unwrap();
        // On several threads, as they may come to it.
        std::thread::scope(|scope| {
            for n in 1..5 {
                let map = &map;
                scope.spawn(move || assert_eq!(map[size / n - 1], 0));
            }
        });
        assert!(map.was_cut() && !other.was_cut());
        assert_eq!(&map[..11], b"xxxxxxxxxx\0");
        drop(map);
        assert_eq!(other[size - 1], 0);
        assert!(other.was_cut());
        // The number of concurrent maps is limited.
        let file = tempfile::tempfile().unwrap();
        file.set_len(10).unwrap();
        let all: Vec<_> = std::iter::from_fn(|| MappedFile::new(&file, 10))
            .take(MAX_MAPS + 1)
            .collect();
        assert!(all.len() <= MAX_MAPS);
        drop(all);
        assert!(MappedFile::new(&file, 10).is_some());
        assert!(MappedFile::new(&File::open("/").unwrap(), 10).is_none());
    }
}
