//! The memory of stored bodies, whose pages can be lent to the kernel.
//!
//! After `vmsplice`, a socket refers to a body's pages until the peer has received them. That can be long after the
//! connection was closed, and nothing reports it. So a body that was lent removes its pages from the address space
//! before it is freed. The allocator then gets new pages, and the kernel frees the old ones with their last reference.

use std::{
    mem,
    ops::Range,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use rustix::{
    mm::{Advice, madvise},
    param::page_size,
};

use crate::cache::store::Reservation;

/// Fewer bytes are copied, which takes fewer system calls.
const MIN_LENT_BYTES: usize = 48 * 1024;
/// A body is copied this many times before it is lent, because replacing its pages costs about as much as ten copies.
const COPIES_BEFORE_LENDING: u64 = 16;

/// A body, which counts against the budget until its last reader is done.
#[derive(Debug)]
pub(crate) struct Body {
    pub(crate) data: Vec<u8>,
    pub(crate) reservation: Reservation,
}

impl Body {
    /// Makes the body immutable. A large one also gets a handle for lending its pages.
    pub(crate) fn freeze(mut self) -> (Bytes, Option<BodyPages>) {
        self.data.shrink_to_fit();
        self.reservation.shrink_to(self.data.len());
        if self.data.len() < MIN_LENT_BYTES {
            return (Bytes::from_owner(self), None);
        }
        let pages = BodyPages(Arc::new(LargeBody {
            body: self,
            copied_bytes: AtomicU64::new(0),
            is_lent: OnceLock::new(),
        }));
        (Bytes::from_owner(pages.clone()), Some(pages))
    }

    /// Returns the addresses of the pages that hold nothing but this body.
    fn whole_pages(&self) -> Range<usize> {
        let (Range { start, end }, size) = (self.data.as_ptr_range(), page_size());
        start.addr().next_multiple_of(size)..end.addr() / size * size
    }
}

impl AsRef<[u8]> for Body {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

#[derive(Debug)]
struct LargeBody {
    body: Body,
    copied_bytes: AtomicU64,
    /// Set by the first attempt to lend, to `false` if the pages could not be removed afterwards.
    is_lent: OnceLock<bool>,
}

impl Drop for LargeBody {
    #[allow(unsafe_code)]
    fn drop(&mut self) {
        if self.is_lent.get() != Some(&true) {
            return;
        }
        let pages = self.body.whole_pages();
        let start = self.body.data.as_mut_ptr().with_addr(pages.start);
        // SAFETY: the pages lie within the vector, which nothing borrows. To this process the call only zeroes them.
        if unsafe { madvise(start.cast(), pages.len(), Advice::LinuxDontNeed) }.is_err() {
            // Reusing the memory could change a response. It is leaked, and still counts against the budget.
            mem::forget(mem::take(&mut self.body.data));
            self.body.reservation.bytes = 0;
        }
    }
}

/// A handle to the memory of a large stored body.
#[derive(Debug, Clone)]
pub struct BodyPages(Arc<LargeBody>);

impl BodyPages {
    /// Counts bytes of this body that were copied to a socket. Only a body that is sent often is lent.
    pub fn count_copied(&self, bytes: usize) {
        if self.0.is_lent.get().is_none() {
            self.0.copied_bytes.fetch_add(bytes as u64, Relaxed);
        }
    }

    /// Returns the part of `data`, a slice of this body, that may be passed to `vmsplice`. Its pages are never written
    /// again. Returns `None` if all of `data` should be copied.
    #[allow(unsafe_code)]
    pub fn lend(&self, data: &[u8]) -> Option<Range<usize>> {
        let (pages, base) = (self.0.body.whole_pages(), data.as_ptr().addr());
        let shared = pages.start.max(base)..pages.end.min(base + data.len());
        // Locked memory and hugetlbfs pages cannot be removed page by page. `MADV_COLD` fails for exactly those.
        let is_removable = || {
            let start = self.0.body.data.as_ptr().with_addr(pages.start).cast_mut();
            // SAFETY: the page lies within the vector, and this advice does not change its content.
            unsafe { madvise(start.cast(), page_size(), Advice::LinuxCold) }.is_ok()
        };
        let is_popular = self.0.copied_bytes.load(Relaxed) >= COPIES_BEFORE_LENDING * self.0.body.data.len() as u64;
        (is_popular && shared.len() >= MIN_LENT_BYTES && *self.0.is_lent.get_or_init(is_removable))
            .then(|| shared.start - base..shared.end - base)
    }
}

impl AsRef<[u8]> for BodyPages {
    fn as_ref(&self) -> &[u8] {
        &self.0.body.data
    }
}
