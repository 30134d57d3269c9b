//! Finds the file of a service that was last edited, added or removed.

use std::{collections::BTreeMap, time::Duration};

use qd_core::Timestamp;

use crate::config_files::{
    FileHistory, Lookup, MAX_TRACKED_FILES, RevertError, StoredHistory, read::placed_at, stored::MarkKind,
};

/// Changes this close together are probably the work of one command.
pub(crate) const SAME_CHANGE: Duration = Duration::from_secs(2);

/// The last change among the files of a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastChange {
    /// The file. No other takes its place if it cannot be reverted.
    pub path: String,
    /// When it joined the service's files, if that is its last change.
    pub added_at: Option<Timestamp>,
    /// The other files that were edited or removed at the same time.
    pub simultaneous: Vec<String>,
}

/// Returns whether two lists of files that have one service's name are not of two programs with that name.
pub(crate) fn is_same_service(current: &[String], had: &[String]) -> bool {
    // A service that has died, or whose only file is gone, has none.
    current.is_empty() || current.iter().any(|path| had.contains(path))
}

struct Candidate<'a> {
    path: &'a str,
    changed_at: Timestamp,
    is_added: bool,
    has_earlier: bool,
}

impl<'a> Candidate<'a> {
    fn read(path: &'a str, stored: &StoredHistory, is_new: bool) -> Option<Self> {
        let lookup = Lookup {
            skips_git: true,
            ..Lookup::default()
        };
        let history = FileHistory::read(path, stored, lookup);
        let written_at = history.changed_at?;
        let added_at = if is_new && !stored.has_change() {
            placed_at(path)
        } else {
            stored.marked_at(&MarkKind::Added)
        };
        let changed_at = added_at.map_or(written_at, |time| time.max(written_at));
        Some(Self {
            path,
            changed_at,
            is_added: changed_at.since(written_at) > SAME_CHANGE,
            has_earlier: !history.earlier.is_empty(),
        })
    }
}

impl LastChange {
    /// Finds it among the files that a service has now, and those that it `had` when a session last listed them.
    ///
    /// A change can take a file off the list, by removing it or by making it unreadable for the service.
    pub fn find(
        current: &[String],
        had: &[String],
        histories: &BTreeMap<String, StoredHistory>,
    ) -> Result<Self, RevertError> {
        if current.len() > MAX_TRACKED_FILES {
            return Err(RevertError::TooManyFiles);
        }
        let had = if is_same_service(current, had) { had } else { &[] };
        let unknown = StoredHistory::default();
        let mut candidates = Vec::new();
        for path in current.iter().chain(had.iter().filter(|path| !current.contains(path))) {
            let is_new = !had.is_empty() && !had.contains(path);
            let stored = histories.get(path).unwrap_or(&unknown);
            candidates.extend(Candidate::read(path, stored, is_new));
        }
        // `sed -i.bak` adds a file in the same instant in which it edits one.
        candidates.sort_by_key(|candidate| (candidate.changed_at, candidate.has_earlier));
        let last = candidates.pop().ok_or(RevertError::NoFiles)?;
        candidates.retain(|other| other.has_earlier && last.changed_at.since(other.changed_at) < SAME_CHANGE);
        Ok(Self {
            path: last.path.to_owned(),
            added_at: last.is_added.then_some(last.changed_at),
            simultaneous: candidates.iter().map(|other| other.path.to_owned()).collect(),
        })
    }
}
