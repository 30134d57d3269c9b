//! The flight recorder: a session's recent history on disk, bounded in size and age.
//!
//! It stores engine *records* and *tapes*. A tape is a terminal's timestamped output between *keyframes* of the whole
//! screen, from which an emulator can rebuild the screen at any time. Both are committed in batches of 200 ms, which is
//! all that a killed process loses. An engine can also store its own history as an opaque *stream*, which is committed
//! every 20 seconds.
//!
//! [`Recorder`] never blocks its callers: it drops and counts what it cannot keep up with. [`Reader`] reads a live
//! recording or an incident [`bundle`]. The crate depends on no emulator or engine. See `README.md` for the design.

mod batch;
pub mod bundle;
mod expiry;
pub mod export;
pub mod files;
mod integrity;
mod matcher;
mod pack;
mod prefilter;
mod printable;
mod read;
mod record_view;
mod redact;
mod retention;
mod salvage;
mod search;
mod store;
mod stream;
mod summary;
mod tape;
mod tape_redactor;
mod trigram_index;
mod words;
mod write;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use qd_os::clock::{ClockFile, ClockReading};

pub use printable::Lines;
pub use read::{HistogramBucket, Page, Query, Reader, TrackInfo};
pub use redact::{RecordRedactor, Redaction, RuleError, SECRET_SPANS_FIELD, format_secret_spans};
pub use search::{Search, SearchOrder, SearchProgress, sort_by_time};
pub use stream::{RedactEntry, StreamFormat, StreamSegment};
pub use tape::{ScreenReplay, TapeEntry, keyframe_header, parse_keyframe};
pub use write::{CaptureHint, Recorder, Settings, Stats};

/// Returns the path of a session's recording under the state directory.
#[must_use]
pub fn recording_path(state: &Path, session: &str) -> PathBuf {
    state.join("recordings").join(format!("{session}.db"))
}

/// Lists the sessions with a recording under the state directory and their last write times, newest first.
#[must_use]
pub fn sessions(state: &Path) -> Vec<(String, SystemTime)> {
    let entries = std::fs::read_dir(state.join("recordings"))
        .into_iter()
        .flatten()
        .flatten();
    let mut found: Vec<_> = entries
        .filter_map(|entry| {
            let name = entry.file_name().to_str()?.strip_suffix(".db")?.to_owned();
            // Readers leave an empty write-ahead log behind, which does not count as a write.
            let written = |file: &PathBuf| file.metadata().ok().filter(|m| m.len() > 0)?.modified().ok();
            Some((name, store::files(&entry.path())[..2].iter().filter_map(written).max()?))
        })
        .collect();
    found.sort_by_key(|(_, written)| std::cmp::Reverse(*written));
    found
}

/// Renames a closed recording. Does nothing if `to` exists.
pub fn rename(from: &Path, to: &Path) {
    if !to.exists() {
        for (old, new) in store::files(from).iter().zip(store::files(to)) {
            let _ = std::fs::rename(old, new);
        }
    }
}

/// Deletes the recordings last written more than `age` ago, except those of the `running` sessions. A finished session
/// has no writer to enforce its age limit. Ages come from the state directory's [`ClockFile`], so a step of the clock
/// does not change them. Copies of configuration files expire with them.
pub fn sweep(state: &Path, age: Duration, running: &[String]) {
    files::sweep_copies(state, age);
    let mut clock = ClockFile::in_directory(state);
    let history = clock.record(ClockReading::now());
    let is_expired = |file: &PathBuf| {
        let metadata = file.metadata().ok().filter(|metadata| metadata.len() > 0);
        metadata.is_none_or(|metadata| {
            (metadata.modified()).is_ok_and(|written| history.file_age(written, &metadata) > age)
        })
    };
    for (name, _) in sessions(state) {
        let files = store::files(&recording_path(state, &name));
        if !running.contains(&name) && files[..2].iter().all(is_expired) {
            for file in files {
                let _ = std::fs::remove_file(file);
            }
        }
    }
}

/// The ID of one screen's tape. It is non-negative and never reused within a recording.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Track(pub i64);

/// Retention limits. Data is dropped when either one is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes on disk, the write-ahead log included.
    pub bytes: u64,
    /// Maximum age of the data.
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

/// An error while writing or reading a recording.
#[derive(Debug, thiserror::Error)]
pub enum RecorderError {
    /// A SQLite error.
    #[error("{path}{}: {source}", if store::is_damage(source) { " is damaged or not a recording" } else { "" })]
    Database {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: rusqlite::Error,
    },
    /// Another program's file.
    #[error("{0} is not a Quarterdeck recording")]
    Foreign(PathBuf),
    /// The format version is unsupported.
    #[error("{path}: unsupported recording format version {found}; this build reads version {known}")]
    Form {
        /// The file.
        path: PathBuf,
        /// The file's version.
        found: i64,
        /// The supported version.
        known: i64,
    },
    /// An I/O error.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
}
