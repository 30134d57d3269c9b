//! Device models for a microVM.
//!
//! The devices work on plain [`Memory`]. They do not use KVM, start threads or read a clock: the owner passes in the
//! time and decides when they run, and interrupts go to an [`Interrupt`]. All guest input (addresses, lengths, indices,
//! descriptor chains) is untrusted.

pub mod i8042;
pub mod limiter;
mod memory;
pub mod mmds;
pub mod serial;
pub mod virtio;

pub use memory::{Backing, GIB, HOLE, HOLE_END, Mapping, Memory, PAGE, allocate, allocate_on, map_shared, regions};

/// A device's edge-triggered interrupt line.
pub trait Interrupt: Send + Sync {
    /// Raises the interrupt without blocking. The implementation counts failures.
    fn raise(&self);
}

impl<F: Fn() + Send + Sync> Interrupt for F {
    fn raise(&self) {
        self();
    }
}
