//! The database pane and `qd db`.

use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(&[], &[]);
