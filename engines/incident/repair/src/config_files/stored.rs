//! The copies and marks of one file, and the sequence of states that they describe.

use std::{fs, path::Path, time::Duration};

use qd_core::Timestamp;
use serde::{Deserialize, Serialize};

use crate::config_files::{FileContent, Version, read::removed_by, replace::Placement};

/// A script that writes a file in several steps, closing it each time, takes at most this long for one step.
pub(crate) const MAX_WRITE_STEP: Duration = Duration::from_secs(60);

/// The meaning of a [`Mark`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MarkKind {
    /// The file got content that is not on the disk. A session may have it in memory.
    Missing,
    /// The file was removed.
    Removed(Option<Placement>),
    /// The file became one of a service's files.
    Added,
    /// A revert wrote the version of this time.
    Reverted,
    /// Nothing watched the file before the version of this time.
    Unwatched,
    /// The version of this time is open in an editor that qd has started.
    Editing,
}

impl MarkKind {
    fn as_str(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Removed(_) => "removed",
            Self::Added => "added",
            Self::Reverted => "reverted",
            Self::Unwatched => "unwatched",
            Self::Editing => "editing",
        }
    }
}

/// A fact about a file's past that its copies do not show.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    pub(crate) time: Timestamp,
    pub(crate) kind: MarkKind,
}

impl Mark {
    /// Reads a file of the store, if it is a mark.
    pub(crate) fn read(file: &Path) -> Option<Self> {
        let (time, kind) = file.file_name()?.to_str()?.split_once('.')?;
        let kind = match kind {
            "missing" => MarkKind::Missing,
            "removed" => MarkKind::Removed(serde_json::from_slice(&fs::read(file).ok()?).ok()),
            "added" => MarkKind::Added,
            "reverted" => MarkKind::Reverted,
            "unwatched" => MarkKind::Unwatched,
            "editing" => MarkKind::Editing,
            _ => return None,
        };
        let time = Timestamp(time.parse().ok()?);
        Some(Self { time, kind })
    }

    pub(crate) fn file_name(&self) -> String {
        format!("{}.{}", self.time.0, self.kind.as_str())
    }

    /// Returns the content of its file. Most are empty, so that a full disk still takes them.
    pub(crate) fn content(&self) -> Vec<u8> {
        match &self.kind {
            MarkKind::Removed(Some(placement)) => serde_json::to_vec(placement).unwrap_or_default(),
            _ => Vec::new(),
        }
    }
}

/// A file's state from some time on.
#[derive(Debug, Clone)]
pub(crate) enum State {
    Present(Version),
    /// The file existed, but its content is not stored.
    Missing(Timestamp),
    Removed(Timestamp),
}

impl State {
    pub(crate) fn time(&self) -> Timestamp {
        match self {
            Self::Present(version) => version.time,
            Self::Missing(time) | Self::Removed(time) => *time,
        }
    }

    pub(crate) fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Present(version) => Some(&version.bytes),
            _ => None,
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Present(own), Self::Present(other)) => own.bytes == other.bytes,
            (Self::Missing(own), Self::Missing(other)) => own == other,
            (Self::Removed(_), Self::Removed(_)) => true,
            _ => false,
        }
    }
}

/// Returns whether a file was only emptied on the way to its next content, as by `: > app.conf; render >> app.conf`.
fn is_emptied_for_writing(before: &State, state: &State, after: &State) -> bool {
    let is_brief = after.time().since(state.time()) < MAX_WRITE_STEP;
    // If the old content came back, the emptying was a change of its own, which was undone.
    state.bytes().is_some_and(<[u8]>::is_empty) && is_brief && after.bytes().is_some() && !before.is_same(after)
}

/// All that one or more stores know about a file, in any order.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StoredHistory {
    pub(crate) versions: Vec<Version>,
    pub(crate) marks: Vec<Mark>,
    /// Whether a process has written to the file and has not closed it.
    pub is_being_written: bool,
}

impl StoredHistory {
    /// Adds what another store knows about the same file.
    pub fn merge(&mut self, other: Self) {
        self.versions.extend(other.versions);
        self.marks.extend(other.marks);
        self.is_being_written |= other.is_being_written;
    }

    /// Returns the versions whose content it has, oldest first.
    pub fn versions(&self) -> impl Iterator<Item = Version> + use<> {
        self.states(None).into_iter().filter_map(|state| match state {
            State::Present(version) => Some(version),
            State::Missing(_) | State::Removed(_) => None,
        })
    }

    /// Returns whether it has a change of the file, and not only one version.
    #[must_use]
    pub fn has_change(&self) -> bool {
        self.states(None).len() > 1
    }

    /// Returns whether the file got a stored version at exactly this time.
    #[must_use]
    pub fn has_version_at(&self, time: Timestamp) -> bool {
        self.versions.iter().any(|version| version.time == time)
    }

    pub(crate) fn has_mark(&self, kind: MarkKind, time: Timestamp) -> bool {
        self.marks.contains(&Mark { time, kind })
    }

    /// Returns the time of the newest mark of a kind.
    pub(crate) fn marked_at(&self, kind: &MarkKind) -> Option<Timestamp> {
        let marks = self.marks.iter().filter(|mark| mark.kind == *kind);
        marks.map(|mark| mark.time).max()
    }

    /// Returns the file's states, oldest first, up to its `current` content. No two neighbours are equal.
    pub(crate) fn states(&self, current: Option<&FileContent>) -> Vec<State> {
        let new = current.and_then(|file| self.new_version(file));
        let versions = Vec::from_iter(self.versions.iter().cloned().chain(new));
        let marked = self.marks.iter().filter_map(|mark| match mark.kind {
            MarkKind::Missing if versions.iter().all(|version| version.time != mark.time) => {
                Some(State::Missing(mark.time))
            }
            MarkKind::Removed(_) => Some(State::Removed(mark.time)),
            _ => None,
        });
        let mut all = Vec::from_iter(marked);
        all.extend(versions.into_iter().map(State::Present));
        all.sort_by_key(State::time);
        all.dedup_by(|later, earlier| later.is_same(earlier));
        let mut states = Vec::new();
        for next in all {
            if matches!(&states[..], [.., before, state] if is_emptied_for_writing(before, state, &next)) {
                states.pop();
            }
            states.push(next);
        }
        states
    }

    /// Returns a file's content as its next version, unless that is the newest one already.
    pub(crate) fn new_version(&self, file: &FileContent) -> Option<Version> {
        match self.states(None).pop() {
            Some(State::Present(newest)) if newest.bytes == file.bytes => None,
            // Another process has seen this content, and has kept it in memory.
            Some(State::Missing(time)) if [file.stamp.changed, file.stamp.written_at()].contains(&time) => {
                Some(Version {
                    time,
                    ..file.to_version(None)
                })
            }
            newest => Some(file.to_version(newest.as_ref().map(State::time))),
        }
    }

    /// Returns whether the file may have had unknown versions directly before its `current` one.
    pub(crate) fn is_unwatched(&self, current: &Version) -> bool {
        match self.states(None).pop() {
            Some(newest) if newest.time() < current.time => !self.has_mark(MarkKind::Editing, newest.time()),
            _ => self.has_mark(MarkKind::Unwatched, current.time),
        }
    }

    /// Returns when a file that does not exist was removed, if it is known to have existed.
    ///
    /// If nothing saw the removal, this is the latest possible time.
    pub(crate) fn removed_at(&self, path: &str) -> Option<Timestamp> {
        match self.states(None).pop()? {
            State::Removed(time) => Some(time),
            newest => Some(removed_by(Path::new(path))?.max(newest.time())),
        }
    }

    /// Returns how the file was placed before its removal, if a session saw that removal.
    pub(crate) fn placement(&self) -> Option<&Placement> {
        let newest = self.states(None).pop()?.time();
        self.marks.iter().find_map(|mark| match &mark.kind {
            MarkKind::Removed(placement) if mark.time >= newest => placement.as_ref(),
            _ => None,
        })
    }
}
