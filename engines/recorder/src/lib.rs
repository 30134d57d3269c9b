//! The flight recorder: what happened in a session's last hours, on disk, bounded in size and age.
//!
//! Two things are kept. *Records* are what engines say. A *tape* is what a terminal was given to show: pieces of output with
//! their times, between pictures of the whole screen, so that the screen of any moment can be made again by whoever has the
//! emulator. Both are gathered for 400 ms, packed, and committed; a process that is killed loses no more than that.
//!
//! [`Recorder`] takes what happens and never waits: what is too much is left out and counted. [`Reader`] reads a recorder's
//! file while it is written, or an incident bundle ([`bundle`]), which has the same form. Nothing here knows a screen, an
//! emulator or an engine.

mod batch;
pub mod bundle;
pub mod export;
mod integrity;
mod pack;
mod printable;
mod read;
mod redact;
mod salvage;
mod sieve;
mod store;
mod summary;
mod tape;
mod tape_redactor;
mod words;
mod write;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

pub use printable::Lines;
pub use read::{Page, Query, Reader, Tally, TrackInfo};
pub use redact::{RecordRedactor, Redaction, RuleError};
pub use tape::{Moment, Piece, picture_header, picture_size};
pub use write::{Recorder, Settings, Stats, Wants};

/// Where the recording of a session is, below the directory of states.
#[must_use]
pub fn place(state: &Path, session: &str) -> PathBuf {
    state.join("recordings").join(format!("{session}.db"))
}

/// The sessions that have a recording below the directory of states, with when each was last written; the newest first.
#[must_use]
pub fn sessions(state: &Path) -> Vec<(String, SystemTime)> {
    let entries = std::fs::read_dir(state.join("recordings"))
        .into_iter()
        .flatten()
        .flatten();
    let mut found: Vec<_> = entries
        .filter_map(|entry| {
            let name = entry.file_name().to_str()?.strip_suffix(".db")?.to_owned();
            // A reader leaves an empty log behind, which is no sign of life.
            let written = |file: &PathBuf| file.metadata().ok().filter(|m| m.len() > 0)?.modified().ok();
            Some((name, store::files(&entry.path())[..2].iter().filter_map(written).max()?))
        })
        .collect();
    found.sort_by_key(|(_, written)| std::cmp::Reverse(*written));
    found
}

/// Gives a closed recording another path, unless there is one: neither of the two is lost.
pub fn rename(from: &Path, to: &Path) {
    if !to.exists() {
        for (old, new) in store::files(from).iter().zip(store::files(to)) {
            let _ = std::fs::rename(old, new);
        }
    }
}

/// Deletes the recordings in which everything is older than `age`, but for those of the sessions in `running`: a session
/// that has ended has no writer to hold its age limit.
pub fn sweep(state: &Path, age: Duration, running: &[String]) {
    for (name, written) in sessions(state) {
        if !running.contains(&name) && written.elapsed().is_ok_and(|idle| idle > age) {
            for file in store::files(&place(state, &name)) {
                let _ = std::fs::remove_file(file);
            }
        }
    }
}

/// The tape of one screen. The number is not negative, and no other screen of the recording has had it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Track(pub i64);

/// What is kept at the most; whatever is reached first counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes on disk, the write-ahead log included.
    pub bytes: u64,
    /// Time since it happened.
    pub age: Duration,
}

impl Default for Limits {
    /// 512 MiB and 24 hours.
    fn default() -> Self {
        Self {
            bytes: 512 << 20,
            age: Duration::from_secs(24 * 3600),
        }
    }
}

/// Why a recording cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum RecorderError {
    /// The database said no.
    #[error("{path}{}: {source}", if store::is_damage(source) { " is damaged or not a recording" } else { "" })]
    Database {
        /// The file.
        path: PathBuf,
        /// Why.
        source: rusqlite::Error,
    },
    /// Another program's file.
    #[error("{0} is no recording of this program")]
    Foreign(PathBuf),
    /// A recording of another form.
    #[error("{path} is a recording of form {found}; this program reads form {known}")]
    Form {
        /// The file.
        path: PathBuf,
        /// Its form.
        found: i64,
        /// What can be read here.
        known: i64,
    },
    /// A file or a directory.
    #[error("{path}: {source}")]
    Io {
        /// Which.
        path: PathBuf,
        /// Why.
        source: std::io::Error,
    },
}
