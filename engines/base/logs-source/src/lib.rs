//! The sources of logs, for the viewer, the diagnosis, traffic and the kernel's log.
//!
//! The crate decides which bytes are new, and leaves it to its users to decode and parse them. Any call may block on a
//! file system.

mod file;
mod fingerprint;
mod follower;
pub mod journal;
mod names;
mod position;
mod rotations;

pub use crate::{
    file::{FileId, PathStatus, file_id, open_for_user},
    fingerprint::{Fingerprint, HEAD_BYTES},
    follower::{FileEvent, FileFollower},
    names::{Age, RotatedName, is_compressed, is_rotation_of, unrotated, without_compression},
    position::{Position, Remainder, Unread},
    rotations::{possible_rotations, rotations, rotations_after},
};
