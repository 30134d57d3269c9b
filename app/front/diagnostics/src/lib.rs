//! The diagnostics pane: ruff's findings, and the compilers' messages from the session's builds.

mod pane;

use qd_pane::Front;

/// The front, for the list in the binary.
pub const FRONT: Front = Front::new(&[pane::KIND], &[]);
