//! Earlier versions of services' configuration files, their redacted differences, and reverting.
//!
//! A [`Tracker`] notices edits and adds each version to a [`VersionStore`]. A [`FileHistory`] has a file with its
//! earlier versions, which a [`Diff`] compares. A [`RevertPlan`] chooses one of them, and its [`Replacement`] writes that
//! back. Everything runs with the user's own rights. Every function that takes a path can block on a local disk, and none
//! touches a network mount.

mod diff;
mod fallback;
mod history;
mod last_change;
mod paths;
mod read;
mod reader;
mod redacted;
mod replace;
mod revert;
mod store;
mod stored;
mod tracker;
mod writers;

pub use diff::{Diff, DiffLine, Hunk, LineKind};
pub use history::{EarlierVersion, FileHistory, Lookup, Origin, time_text};
pub use last_change::LastChange;
pub use paths::{MountedFile, configuration_paths, mounted_configuration};
pub use read::{FileContent, MAX_FILE_BYTES, ReadError, Version};
pub use reader::{Need, Reader};
pub use redacted::redacted_lines;
pub use replace::{ReplaceError, Replacement};
pub use revert::{Doubt, RevertError, RevertPlan, RevertRequest};
pub use store::{EditGuard, Observation, VersionStore, has_secret};
pub use stored::StoredHistory;
pub use tracker::{Edit, MAX_TRACKED_FILES, Tracker};
