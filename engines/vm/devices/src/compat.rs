//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use std::fs::File;

use crate::limiter::Limiter;
use crate::virtio::queue::{Buffer, skip_bytes};
use crate::virtio::tap::Tap;
#[deprecated(note = "renamed to `PortEffect`")]
pub type Asked = crate::i8042::PortEffect;
#[deprecated(note = "renamed to `QueueError`")]
pub type Broken = crate::virtio::queue::QueueError;
#[deprecated(note = "renamed to `RestoreError`")]
pub type Refused = crate::virtio::mmio::RestoreError;
#[deprecated(note = "renamed to `FollowUp`")]
pub type Next = crate::virtio::mmio::FollowUp;
#[deprecated(note = "renamed to `skip_bytes`")]
pub fn behind(buffers: &[Buffer], skip: usize) -> Vec<Buffer> {
    skip_bytes(buffers, skip)
}

impl Limiter {
    #[deprecated(note = "renamed to `is_unlimited`")]
    pub const fn is_open(&self) -> bool {
        self.is_unlimited()
    }
}

impl Tap {
    #[deprecated(note = "renamed to `from_file`")]
    pub const fn of(file: File) -> Tap {
        Tap::from_file(file)
    }
}
