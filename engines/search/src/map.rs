//! A file as memory, for searches that need all of it in one piece.
//!
//! To read hundreds of megabytes into memory takes several times as long as to search them, since every page has to be found and
//! cleared before; a map has the pages that the system holds already. What speaks against maps is that a process dies when it
//! touches a page that the file no longer has. Here it does not: the signal is caught, the rest of the map becomes zeros, and
//! whoever searched is told. The process must be a command of its own: what it does about the signal goes for all of it.

use std::fs::File;
use std::ops::Deref;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use memmap2::{Mmap, MmapOptions, UncheckedAdvice};

/// Maps there can be at once.
const MOST: usize = 64;

/// A place among [`MAPS`] that is being taken.
const TAKEN: usize = usize::MAX;

/// Where maps are, for the handler of the signal, which may neither lock nor allocate.
static MAPS: [Place; MOST] = [const { Place::free() }; MOST];

/// The size of a page; zero until the signal is caught.
static PAGE: AtomicUsize = AtomicUsize::new(0);

/// What the signal did before.
static BEFORE: OnceLock<libc::sigaction> = OnceLock::new();

struct Place {
    /// The first byte; zero when there is no map here.
    start: AtomicUsize,
    /// Behind the last byte.
    end: AtomicUsize,
    /// A page was not there any more.
    cut: AtomicBool,
}

impl Place {
    const fn free() -> Place {
        Place {
            start: AtomicUsize::new(0),
            end: AtomicUsize::new(0),
            cut: AtomicBool::new(false),
        }
    }
}

/// The beginning of a file in memory.
pub(crate) struct Mapped {
    map: Mmap,
    place: &'static Place,
}

impl Mapped {
    /// The first `size` bytes of a file, which should have them. None when the system does not give a map, or there are too many.
    #[allow(unsafe_code)]
    pub(crate) fn new(file: &File, size: usize) -> Option<Mapped> {
        if !catches() {
            return None;
        }
        let free = |p: &&Place| p.start.compare_exchange(0, TAKEN, SeqCst, SeqCst).is_ok();
        let place = MAPS.iter().find(free)?;
        // SAFETY: others may change the file while it is mapped. What searches these bytes takes them as they come: it expects no
        // encoding of them, nor to see the same twice, and keeps to places within the slice whatever is there. Where the file has
        // become shorter, the handler below puts zeros.
        let map = match unsafe { MmapOptions::new().len(size).map(file) } {
            Ok(map) => map,
            Err(error) => {
                log::debug!("no map: {error}");
                place.start.store(0, SeqCst);
                return None;
            }
        };
        place.cut.store(false, SeqCst);
        place.end.store(map.as_ptr().addr() + map.len(), SeqCst);
        place.start.store(map.as_ptr().addr(), SeqCst);
        Some(Mapped { map, place })
    }

    /// Drops the page table entries of one of `shares` equal stretches, so that threads can share what unmapping costs.
    #[allow(unsafe_code)]
    pub(crate) fn release(&self, share: usize, shares: usize) {
        let length = self.map.len() / shares;
        let start = share % shares * length;
        // SAFETY: the stretch lies in the map, which nobody writes to: a page that is touched again comes back from the file.
        let _ = unsafe {
            self.map
                .unchecked_advise_range(UncheckedAdvice::DontNeed, start, length)
        };
    }

    /// Whether a part of the file could not be had any more, and zeros were seen instead.
    pub(crate) fn was_cut(&self) -> bool {
        self.place.cut.load(SeqCst)
    }

    /// Fails if the file [was cut](Self::was_cut).
    pub(crate) fn intact(&self) -> std::io::Result<()> {
        match self.was_cut() {
            true => Err(std::io::Error::other("it lost its end while it was searched")),
            false => Ok(()),
        }
    }
}

impl Deref for Mapped {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.map
    }
}

impl Drop for Mapped {
    fn drop(&mut self) {
        // Nobody touches the map from here on.
        self.place.end.store(0, SeqCst);
        self.place.start.store(0, SeqCst);
    }
}

/// Sees to it that the signal is caught. Says whether it is.
#[allow(unsafe_code)]
fn catches() -> bool {
    static CAUGHT: OnceLock<bool> = OnceLock::new();
    *CAUGHT.get_or_init(|| {
        // SAFETY: `sysconf` has no conditions. A `sigaction` of zeros is a valid one, with the default action and an empty mask. The
        // pointers are to values that live through the calls, and the handler is of the form that `SA_SIGINFO` asks for.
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

/// Puts zeros where a map has lost its file. It runs in the middle of anything, so it only reads atomics and asks the kernel.
#[allow(unsafe_code)]
extern "C" fn on_missing_page(signal: libc::c_int, about: *mut libc::siginfo_t, _: *mut libc::c_void) {
    // SAFETY: the kernel gives a valid `siginfo_t`, and for this signal it has an address. The pages that are replaced are those of a
    // map that is registered, from the missing one to its end, and nobody writes to them. `mmap`, `sigaction` and `raise` may be
    // called in a handler; what they leave in `errno` is put back.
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
        // It is none of ours: what was to happen before happens now.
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
        let (map, other) = (Mapped::new(&open(), size).unwrap(), Mapped::new(&open(), size).unwrap());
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
        // There are so many at once, and no more.
        let file = tempfile::tempfile().unwrap();
        file.set_len(10).unwrap();
        let all: Vec<_> = std::iter::from_fn(|| Mapped::new(&file, 10)).take(MOST + 1).collect();
        assert!(all.len() <= MOST);
        drop(all);
        assert!(Mapped::new(&file, 10).is_some());
        assert!(Mapped::new(&File::open("/").unwrap(), 10).is_none());
    }
}
