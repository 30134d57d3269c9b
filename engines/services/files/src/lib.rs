//! Earlier versions of services' configuration files, their redacted differences, and reverting.
//!
//! A [`Tracker`] notices edits and adds each version to a [`VersionStore`]. A [`FileHistory`] has a file with its
//! earlier versions, which a [`Diff`] compares and a [`Replacement`] writes back. Everything runs with the user's own
//! rights. Every function that takes a path can block on a local disk, and none touches a network mount.

mod diff;
mod fallback;
mod history;
mod paths;
mod read;
mod redacted;
mod replace;
mod store;
mod tracker;

pub use diff::{Diff, DiffLine, Hunk, LineKind};
pub use history::{EarlierVersion, FileHistory, Lookup, Origin, time_text};
pub use paths::{MountedFile, configuration_paths, mounted_configuration};
pub use read::{FileContent, MAX_FILE_BYTES, ReadError, Version};
pub use redacted::redacted_lines;
pub use replace::{ReplaceError, Replacement};
pub use store::{VersionStore, has_secret};
pub use tracker::{Edit, Tracker};
