//! Chooses how many pairs a scan requests at a time, so that responses stay within gRPC's message limit.

/// The size that responses should have.
const TARGET_BYTES: usize = 4 << 20;
/// Keys in the first page: few enough that values of etcd's maximum size fit one message.
const FIRST_PAGE: usize = 32;
const MAX_PAGE: usize = 1024;

/// The number of pairs in the next page of a scan. It follows the size of the values seen so far.
#[derive(Debug, Clone, Copy)]
pub struct PageSize(usize);

impl Default for PageSize {
    fn default() -> Self {
        Self(FIRST_PAGE)
    }
}

impl PageSize {
    /// Returns the number of pairs to request when `wanted` more are needed.
    pub fn limit(self, wanted: usize) -> usize {
        self.0.min(wanted)
    }

    /// Adapts to the sizes of a page's values.
    pub fn observe(&mut self, value_sizes: impl Iterator<Item = usize>) {
        if let Some(largest) = value_sizes.max() {
            self.0 = (TARGET_BYTES / largest.max(1)).clamp(1, MAX_PAGE.min(self.0 * 8));
        }
    }

    /// Shrinks after a response that was too large. Returns false if it cannot get smaller.
    pub fn shrink(&mut self) -> bool {
        std::mem::replace(&mut self.0, 1) > 1
    }
}
