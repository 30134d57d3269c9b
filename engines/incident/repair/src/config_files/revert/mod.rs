//! Chooses the version that undoes exactly a file's last change, or else gives the reason why there is none.

#[cfg(test)]
mod tests;

use std::time::Duration;

use qd_core::Timestamp;

use crate::config_files::{
    EarlierVersion, FileContent, FileHistory, Lookup, MAX_TRACKED_FILES, Origin, ReadError, ReplaceError, Replacement,
    StoredHistory, Version, fallback,
    stored::{MAX_WRITE_STEP, MarkKind, State},
    time_text,
};

/// Two people who work on one outage may decide to revert this far apart.
const RECENT_REVERT: Duration = Duration::from_secs(300);
/// An older backup may lack any number of later changes.
const MAX_BACKUP_AGE: Duration = Duration::from_secs(24 * 3600);

/// The reason why nothing is reverted.
#[derive(Debug, thiserror::Error)]
pub enum RevertError {
    /// The service has no known file.
    #[error("no configuration file was found; name one with --file")]
    NoFiles,
    /// The last change may be in a file that is not listed.
    #[error("it has more than {MAX_TRACKED_FILES} files, so its last change is unknown; name the file with --file")]
    TooManyFiles,
    /// The file did not exist before its last change, or was not one of the service's.
    #[error("the last change ({}) added this file, and qd removes no file", time_text(*.0))]
    Added(Timestamp),
    /// The last change undid a removal.
    #[error("it was already restored at {} after its removal, and qd removes no file", time_text(*.0))]
    Restored(Timestamp),
    /// Neither a copy, git nor a backup differs from the file.
    #[error("no earlier version is known")]
    NoEarlierVersion,
    /// The wanted version was seen at this time, but its content is not available.
    #[error(
        "the version of {} was not kept, and qd does not skip it. A version with a secret lasts only as long as the \
         session that saw it",
        time_text(*.0)
    )]
    MissingVersion(Timestamp),
    /// There are fewer versions than the request goes back.
    #[error("invalid --back {back}: expected 1-{count}")]
    TooFarBack {
        /// The requested number of changes.
        back: usize,
        /// The known number.
        count: usize,
    },
    /// The file is gone, and no session saw how it was placed.
    #[error(
        "it was removed, and its owner and mode are unknown; create an empty file with the right ones, then revert that"
    )]
    UnknownPlacement,
    /// A removed link would lead nowhere.
    #[error("it was a link, and the file that it led to is gone too")]
    NoLinkTarget,
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The file must not be written.
    #[error(transparent)]
    Replace(#[from] ReplaceError),
}

/// A reason why a plan may do something else than undo the last change. A user must decide, and `--yes` does not.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    /// The last change, at this time, was itself a revert.
    #[error("it was already reverted at {}, and reverting again brings back what that undid", time_text(*.0))]
    RecentRevert(Timestamp),
    /// A process still has the file open.
    #[error("it is still being written, and its writer would overwrite the revert")]
    BeingWritten,
    /// The version is a backup from long before.
    #[error("the only earlier version is an old backup, {path} of {}", time_text(*.time))]
    OldBackup {
        /// The backup.
        path: String,
        /// When it was written.
        time: Timestamp,
    },
    /// The previous version, of this time, is missing. The one from git or a backup may be another.
    #[error("the previous version, of {}, was not kept, and this one may be older", time_text(*.0))]
    MissingVersion(Timestamp),
    /// The file may have changed several times since the copy of this time.
    #[error("no session watched it after the version of {}, so this may undo several changes", time_text(*.0))]
    Unwatched(Timestamp),
    /// The version of this time looks like a step of writing the current one.
    #[error("the version of {} may be only the first part of a file that was being written", time_text(*.0))]
    Partial(Timestamp),
}

/// The user's choices.
#[derive(Debug, Clone, Default)]
pub struct RevertRequest {
    /// The number of changes to undo, if the user has named the version in that way.
    pub back: Option<usize>,
    /// The backup to return to, if the user has named one.
    pub backup: Option<FileContent>,
    /// Whether the user means to undo a recent revert.
    pub undoes_revert: bool,
    /// The present time.
    pub now: Timestamp,
}

/// A revert that is ready to be shown and applied.
#[derive(Debug)]
pub struct RevertPlan {
    /// The file as it is, unless it was removed.
    pub current: Option<FileContent>,
    /// The version to return to.
    pub earlier: EarlierVersion,
    /// The write that does so.
    pub replacement: Replacement,
    /// The reasons to ask a user first, the most serious first.
    pub doubts: Vec<Doubt>,
    /// Since when the file has had content that this undoes. A process that started earlier did not start with it.
    pub undone_since: Timestamp,
}

impl RevertPlan {
    /// Reads a file, and plans its revert.
    pub fn new(path: &str, stored: &StoredHistory, request: &RevertRequest) -> Result<Self, RevertError> {
        match FileContent::read(path) {
            Ok(file) => Self::for_edit(file, stored, request),
            Err(ReadError::NotFound) => Self::for_removal(path, stored, request),
            Err(error) => Err(error.into()),
        }
    }

    /// Plans giving a file the content that it had when it was read `before`, which need not be stored.
    pub fn from_content(before: &FileContent) -> Result<Self, RevertError> {
        let file = FileContent::read(&before.path)?;
        let earlier = EarlierVersion {
            version: before.to_version(None),
            origin: Origin::Copy,
            back: 1,
        };
        Ok(Self {
            replacement: Replacement::new(&file, &earlier.version)?,
            undone_since: file.stamp.written_at(),
            current: Some(file),
            earlier,
            doubts: Vec::new(),
        })
    }

    fn for_edit(file: FileContent, stored: &StoredHistory, request: &RevertRequest) -> Result<Self, RevertError> {
        let states = stored.states(Some(&file));
        let history = FileHistory::from_content(&file, stored, Lookup::default());
        let current = history.version.clone()?;
        let is_named = request.back.is_some() || request.backup.is_some();
        if let [.., before, State::Removed(_), _] = &states[..]
            && before.bytes() == Some(&file.bytes[..])
            && !is_named
        {
            return Err(RevertError::Restored(current.time));
        }
        let earlier = select(&history, request)?;
        let mut doubts = Vec::from_iter(stored.is_being_written.then_some(Doubt::BeingWritten));
        if request.backup.is_none() {
            let is_recent = |time: &Timestamp| request.now.since(*time) < RECENT_REVERT && !request.undoes_revert;
            let changed_at = Some(current.time).filter(is_recent);
            doubts.extend(
                changed_at
                    .filter(|_| is_revert(&file, &states, stored))
                    .map(Doubt::RecentRevert),
            );
            doubts.extend(doubt_about_source(&earlier, &history, request.now));
        }
        if !is_named && earlier.origin == Origin::Copy {
            let is_confirmed = || fallback::find(&file).is_some_and(|own| own.version.bytes == earlier.version.bytes);
            if stored.is_unwatched(&current) && !is_confirmed() {
                doubts.push(Doubt::Unwatched(earlier.version.time));
            }
            doubts.extend(may_be_partial(&states).then_some(Doubt::Partial(earlier.version.time)));
        }
        Ok(Self {
            replacement: Replacement::new(&file, &earlier.version)?,
            undone_since: undone_since(&states, &current, &earlier),
            current: Some(file),
            earlier,
            doubts,
        })
    }

    fn for_removal(path: &str, stored: &StoredHistory, request: &RevertRequest) -> Result<Self, RevertError> {
        let history = FileHistory::read(path, stored, Lookup::default());
        let removed_at = history.changed_at.ok_or(ReadError::NotFound)?;
        let placement = stored.placement().ok_or(RevertError::UnknownPlacement)?;
        let mut earlier = select(&history, request)?;
        let replacement = Replacement::for_removed(placement, &earlier.version)?;
        if replacement.link_destination().is_some() {
            // Only the link is restored, so its target's content is what the service gets.
            let target = FileContent::read(&placement.target.to_string_lossy());
            earlier.version.bytes = target.map_err(|_| RevertError::NoLinkTarget)?.bytes;
        }
        Ok(Self {
            current: None,
            earlier,
            replacement,
            doubts: Vec::new(),
            undone_since: removed_at,
        })
    }
}

/// Returns the requested version. Another never takes the place of one that is missing.
fn select(history: &FileHistory, request: &RevertRequest) -> Result<EarlierVersion, RevertError> {
    if let Some(backup) = &request.backup {
        return Ok(EarlierVersion::from_backup(backup));
    }
    let back = request.back.unwrap_or(1);
    if let Some(earlier) = history.earlier.iter().find(|earlier| earlier.back == back) {
        return Ok(earlier.clone());
    } else if let Some(missing) = history.missing.iter().find(|missing| missing.back == back) {
        return Err(RevertError::MissingVersion(missing.time));
    }
    Err(match history.earlier.last() {
        Some(oldest) => RevertError::TooFarBack {
            back,
            count: oldest.back,
        },
        None => RevertError::NoEarlierVersion,
    })
}

/// Returns the doubt about a version that is not from a copy.
fn doubt_about_source(earlier: &EarlierVersion, history: &FileHistory, now: Timestamp) -> Option<Doubt> {
    let time = earlier.version.time;
    match &earlier.origin {
        Origin::Copy => None,
        Origin::Backup(path) if now.since(time) > MAX_BACKUP_AGE => Some(Doubt::OldBackup {
            path: path.clone(),
            time,
        }),
        _ => history
            .missing
            .first()
            .map(|missing| Doubt::MissingVersion(missing.time)),
    }
}

/// Returns whether a file's last change was a revert. That of another account has no mark here, and is known by content.
fn is_revert(file: &FileContent, states: &[State], stored: &StoredHistory) -> bool {
    let mut is_revert = false;
    for (index, state) in states.iter().enumerate() {
        let is_known = state.bytes().is_some() && states[..index].iter().any(|old| old.bytes() == state.bytes());
        // Repeating an edit after its revert is no revert.
        is_revert = stored.has_mark(MarkKind::Reverted, state.time()) || is_known && !is_revert;
    }
    // If the first copy is the bad version already, the one before it is only in git or a backup.
    let is_from_fallback = |bad: &Version| {
        let before = FileContent {
            bytes: bad.bytes.clone(),
            ..file.clone()
        };
        fallback::find(&before).is_some_and(|old| old.version.bytes == file.bytes && old.version.time < bad.time)
    };
    is_revert || matches!(states, [State::Present(bad), _] if is_from_fallback(bad))
}

/// Returns whether the last states look like `head > app.conf; body >> app.conf`: cut short, and soon continued.
fn may_be_partial(states: &[State]) -> bool {
    let is_continued = |pair: &&[State]| {
        let is_start = (pair[0].bytes().zip(pair[1].bytes())).is_some_and(|(start, whole)| whole.starts_with(start));
        is_start && pair[1].time().since(pair[0].time()) < MAX_WRITE_STEP
    };
    let steps = states.windows(2).rev().take_while(is_continued).count();
    let lines = |state: &State| state.bytes().map(|bytes| memchr::memchr_iter(b'\n', bytes).count());
    match &states[..states.len() - steps] {
        _ if steps == 0 => false,
        [.., before, first] => first.bytes().is_some_and(<[u8]>::is_empty) || lines(first) < lines(before),
        [first] => first.bytes().is_some_and(<[u8]>::is_empty),
        [] => false,
    }
}

/// Returns the first time at which the file had its current content, or any other since the version returned to.
fn undone_since(states: &[State], current: &Version, earlier: &EarlierVersion) -> Timestamp {
    let is_undone = |state: &&State| state.time() > earlier.version.time || state.bytes() == Some(&current.bytes[..]);
    states.iter().find(is_undone).map_or(current.time, State::time)
}
