//! Former names of exported items.

/// The former name of [`HolderResources`](crate::HolderResources).
#[deprecated(note = "renamed to `HolderResources`")]
pub type Handed = crate::HolderResources;

/// The former name of [`SavedSession`](crate::SavedSession).
#[deprecated(note = "renamed to `SavedSession`")]
pub type Past = crate::SavedSession;

/// The former name of [`RestorePolicy`](crate::RestorePolicy).
#[deprecated(note = "renamed to `RestorePolicy`")]
pub type Revive = crate::RestorePolicy;
