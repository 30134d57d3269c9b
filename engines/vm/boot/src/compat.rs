//! Deprecated aliases of renamed items.

/// The former name of [`crate::MmioDevice`].
#[deprecated(note = "renamed to `MmioDevice`")]
pub type Announced = crate::MmioDevice;
