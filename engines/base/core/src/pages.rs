//! Page-aligned buffers for file reads.
//!
//! The system allocator places large buffers 16 bytes after a page boundary. AMD processors copy at about a quarter of
//! their speed when the destination's page offset is 1 to 31 bytes greater than the source's. One thread read a cached
//! file at 2.2 GB/s into such a buffer and at 8 GB/s into an aligned one (EPYC, Linux 6.18).

use std::ops::{Deref, DerefMut};

/// The alignment in bytes. It is harmless on systems with larger pages.
pub const PAGE: usize = 4096;

/// A page-aligned byte buffer. Sequential reads into it run at full speed if they start at a file offset that is a
/// multiple of [`PAGE`].
#[derive(Debug, Default)]
pub struct PageBuffer {
    bytes: Vec<u8>,
    /// Padding before the first page boundary.
    lead: usize,
}

impl PageBuffer {
    /// Allocates `len` zeroed bytes.
    #[must_use]
    pub fn new(len: usize) -> Self {
        let bytes = vec![0; len + PAGE];
        // `align_offset` is allowed to fail, in which case the buffer is unaligned.
        let lead = Some(bytes.as_ptr().align_offset(PAGE)).filter(|lead| *lead < PAGE);
        Self {
            bytes,
            lead: lead.unwrap_or(0),
        }
    }

    /// Grows the buffer to at least `len` bytes, keeping its contents and zeroing the rest.
    pub fn grow(&mut self, len: usize) {
        let have = self.len();
        if len > have {
            // Double the size to amortize repeated growth.
            let mut larger = Self::new(len.max(have.saturating_mul(2)));
            larger[..have].copy_from_slice(self);
            *self = larger;
        }
    }
}

impl Clone for PageBuffer {
    fn clone(&self) -> Self {
        let mut copy = Self::default();
        copy.grow(self.len());
        copy.copy_from_slice(self);
        copy
    }
}

impl Deref for PageBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        let end = self.bytes.len().saturating_sub(PAGE - self.lead);
        self.bytes.get(self.lead..end).unwrap_or_default()
    }
}

impl DerefMut for PageBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        let end = self.bytes.len().saturating_sub(PAGE - self.lead);
        self.bytes.get_mut(self.lead..end).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_begins_with_a_page_and_keeps_what_it_has() {
        let mut b = PageBuffer::default();
        assert!(b.is_empty() && b.clone().is_empty());
        let mut len = 0;
        for n in [1, 5, 4096, 4097, 300_000, 3] {
            b.grow(n);
            len = len.max(n);
            assert!(b.len() >= len);
            assert_eq!(b.as_ptr().addr() % PAGE, 0);
            b[n - 1] = n as u8 | 1;
        }
        for n in [5, 4096, 4097, 300_000, 3] {
            assert_eq!(b[n - 1], n as u8 | 1);
        }
        assert_eq!(*b.clone(), *b);
        assert_eq!(PageBuffer::new(7).len(), 7);
    }
}
