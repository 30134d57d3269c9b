//! The pane of zellij's WebAssembly plugins.

mod pane;

use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(&[pane::KIND], &[]);
