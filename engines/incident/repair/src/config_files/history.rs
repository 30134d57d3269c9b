//! A file with its earlier versions, now or at a time in the past.

use std::{
    fmt,
    time::{Duration, UNIX_EPOCH},
};

use qd_core::{TimeContext, Timestamp};

use crate::config_files::{FileContent, ReadError, StoredHistory, Version, fallback, read::Stamp, stored::State};

/// An older time of day could be taken for today's.
const CLOCK_PERIOD: Duration = Duration::from_secs(20 * 3600);

/// Formats a recent time as `13:40:02`, and an older one as `2026-12-24`.
#[must_use]
pub fn time_text(time: Timestamp) -> String {
    let zone = TimeContext::local(time).zone;
    let now = Timestamp(0).after(UNIX_EPOCH.elapsed().unwrap_or_default());
    if now.since(time) < CLOCK_PERIOD {
        time.time_of_day(&zone)
    } else {
        format!("{:.10}", time.date_time(&zone))
    }
}

/// The source of an earlier version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A copy that a session kept.
    Copy,
    /// The commit with this abbreviated hash.
    Git(String),
    /// The backup at this path.
    Backup(String),
}

/// A version that differs from the one in use. It is displayed as its source: `the version of 13:40:02`.
#[derive(Debug, Clone)]
pub struct EarlierVersion {
    /// The content.
    pub version: Version,
    /// Its source.
    pub origin: Origin,
    /// The number of changes that returning to it undoes, from 1. It counts those whose content was not kept.
    pub back: usize,
}

impl EarlierVersion {
    pub(crate) fn from_backup(backup: &FileContent) -> Self {
        Self {
            version: backup.to_version(None),
            origin: Origin::Backup(backup.path.clone()),
            back: 1,
        }
    }
}

impl fmt::Display for EarlierVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::Copy => write!(f, "the version of {}", time_text(self.version.time)),
            Origin::Git(commit) => write!(f, "git commit {commit}"),
            Origin::Backup(path) => f.write_str(path.rsplit('/').next().unwrap_or(path)),
        }
    }
}

/// The options of [`FileHistory::read`].
#[derive(Debug, Clone, Copy, Default)]
pub struct Lookup {
    /// The time at which the file is wanted (default: now).
    pub at: Option<Timestamp>,
    /// Whether git is left out, which takes up to three processes for each file.
    pub skips_git: bool,
}

/// A file at one time, with the versions before that.
#[derive(Debug, Clone)]
pub struct FileHistory {
    /// The version that was in use.
    pub version: Result<Version, ReadError>,
    /// When the file last changed before that time. It is often known although the content is not.
    pub changed_at: Option<Timestamp>,
    /// The versions that differ from it, newest first. Git or a backup gives one only if no copy does.
    pub earlier: Vec<EarlierVersion>,
    /// The earlier versions whose content was not kept, newest first.
    pub(crate) missing: Vec<MissingVersion>,
}

/// An earlier version of which only the time is known.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MissingVersion {
    pub(crate) time: Timestamp,
    /// Its position, as in [`EarlierVersion::back`].
    pub(crate) back: usize,
}

impl FileHistory {
    fn without_content(error: ReadError, changed_at: Option<Timestamp>) -> Self {
        Self {
            version: Err(error),
            changed_at,
            earlier: Vec::new(),
            missing: Vec::new(),
        }
    }

    /// Reads a file, and combines it with its stored versions. A removed file has those from before its removal.
    #[must_use]
    pub fn read(path: &str, stored: &StoredHistory, lookup: Lookup) -> Self {
        let is_before = |time: &Timestamp| lookup.at.is_none_or(|at| *time <= at);
        match FileContent::read(path) {
            Ok(file) => Self::from_content(&file, stored, lookup),
            Err(ReadError::NotFound) => {
                let mut history = Self::without_content(ReadError::NotFound, stored.removed_at(path).filter(is_before));
                if history.changed_at.is_some() {
                    history.add_earlier(stored.states(None), None);
                }
                history
            }
            Err(error) => Self::without_content(error, Stamp::read(path).ok().map(Stamp::written_at).filter(is_before)),
        }
    }

    /// Does the same for a file that has been read.
    pub(crate) fn from_content(file: &FileContent, stored: &StoredHistory, lookup: Lookup) -> Self {
        let mut states = stored.states(Some(file));
        states.retain(|state| lookup.at.is_none_or(|at| state.time() <= at));
        let version = match states.pop() {
            Some(State::Present(version)) => version,
            Some(State::Removed(time)) => return Self::without_content(ReadError::NotFound, Some(time)),
            unknown => return Self::without_content(ReadError::UnknownThen, unknown.as_ref().map(State::time)),
        };
        let mut history = Self::without_content(ReadError::UnknownThen, Some(version.time));
        history.add_earlier(states, Some(&version));
        if history.earlier.is_empty() && version.bytes == file.bytes {
            history.earlier.extend(if lookup.skips_git {
                fallback::from_backup(file)
            } else {
                fallback::find(file)
            });
        }
        history.version = Ok(version);
        history
    }

    /// Numbers the states that differ from the version in use. They are given oldest first.
    fn add_earlier(&mut self, states: Vec<State>, current: Option<&Version>) {
        for state in states.into_iter().rev() {
            let back = self.earlier.len() + self.missing.len() + 1;
            match state {
                State::Present(version) if current.is_none_or(|current| current.bytes != version.bytes) => {
                    let origin = Origin::Copy;
                    self.earlier.push(EarlierVersion { version, origin, back });
                }
                State::Missing(time) => self.missing.push(MissingVersion { time, back }),
                State::Present(_) | State::Removed(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink, process::Command};

    use super::*;

    fn earlier(path: &str) -> Vec<(String, String)> {
        let history = FileHistory::read(path, &StoredHistory::default(), Lookup::default());
        let describe = |old: &EarlierVersion| (old.to_string(), String::from_utf8_lossy(&old.version.bytes).into());
        history.earlier.iter().map(describe).collect()
    }

    #[test]
    fn the_past_has_the_version_of_its_time() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/app.conf", dir.path().display());
        fs::write(&path, "c").unwrap();
        let version = |time, text: &str| Version {
            time: Timestamp(time),
            owner: 0,
            bytes: text.into(),
        };
        let at = |at: Option<i64>| {
            let lookup = Lookup {
                at: at.map(Timestamp),
                skips_git: true,
            };
            let stored = StoredHistory {
                versions: vec![version(10, "a"), version(20, "b")],
                ..StoredHistory::default()
            };
            let history = FileHistory::read(&path, &stored, lookup);
            let earlier = history.earlier.into_iter().flat_map(|old| old.version.bytes);
            history
                .version
                .map(|shown| Vec::from_iter(shown.bytes.into_iter().chain(earlier)))
        };
        assert_eq!(at(None), Ok(b"cba".to_vec()));
        assert_eq!(at(Some(25)), Ok(b"ba".to_vec()));
        assert_eq!(at(Some(5)), Err(ReadError::UnknownThen));
    }

    #[test]
    fn a_backup_counts_unless_it_is_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/app.conf", dir.path().display());
        fs::write(&path, "new").unwrap();
        fs::write(dir.path().join("other"), "other").unwrap();
        symlink("other", format!("{path}.bak")).unwrap();
        assert_eq!(earlier(&path), []);
        fs::write(format!("{path}.dpkg-old"), "old").unwrap();
        assert_eq!(earlier(&path), [("app.conf.dpkg-old".to_owned(), "old".to_owned())]);
    }

    #[test]
    fn git_gives_the_committed_version_and_runs_nothing_of_the_repository() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/app.conf", dir.path().display());
        let script = "git init -q; git config user.name a; git config user.email a@example.org
            for text in one two; do printf $text >app.conf; git add app.conf; git commit -qm $text; done
            echo '* filter=mark diff=mark' >.gitattributes
            for key in core.fsmonitor filter.mark.clean filter.mark.smudge diff.mark.textconv; do
                git config $key 'touch ran; cat'
            done";
        let status = Command::new("sh").args(["-ec", script]).current_dir(&dir).status();
        assert!(status.unwrap().success());
        assert_eq!(earlier(&path)[0].1, "one");
        fs::write(&path, "three").unwrap();
        let (source, text) = earlier(&path).remove(0);
        assert!(source.starts_with("git commit "), "{source}");
        assert_eq!(text, "two");
        assert!(!dir.path().join("ran").exists());
    }
}
