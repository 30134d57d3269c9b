//! The undo journal: a directory with each file's old text and a list of the planned changes. It is durable before the
//! first file changes, so a partial replacement can be undone too.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Write},
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use qd_os::atomic::{self, Fsync};
use serde::{Deserialize, Serialize};

use super::ReplaceError;

const LIST: &str = "journal.json";
/// The file with the directory from which the replacement was made.
const ORIGIN: &str = "origin";
/// The file that marks a journal whose undo has been attempted and reported.
const ATTEMPTED: &str = "attempted";
const MAX_JOURNALS_PER_ORIGIN: usize = 10;
const MAX_JOURNALS: usize = 100;

/// A text by its length and hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Digest {
    len: u64,
    hash: u64,
}

impl Digest {
    pub(super) fn of(text: &[u8]) -> Self {
        Self {
            len: text.len() as u64,
            hash: seahash::hash(text),
        }
    }
}

/// The planned change to one file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    /// Its path, byte by byte.
    path: Vec<u8>,
    /// The path of the new text while it is written.
    beside: Vec<u8>,
    /// The file in the journal with the old text.
    pub(super) backup: String,
    pub(super) old: Digest,
    pub(super) new: Digest,
}

impl Entry {
    pub(super) fn new(path: &Path, beside: &Path, backup: String, old: Digest, new: Digest) -> Self {
        let bytes = |p: &Path| p.as_os_str().to_owned().into_vec();
        Self {
            path: bytes(path),
            beside: bytes(beside),
            backup,
            old,
            new,
        }
    }

    pub(super) fn path(&self) -> PathBuf {
        OsString::from_vec(self.path.clone()).into()
    }

    pub(super) fn beside(&self) -> PathBuf {
        OsString::from_vec(self.beside.clone()).into()
    }
}

#[derive(Debug)]
pub(super) struct Journal {
    pub(super) dir: PathBuf,
    pub(super) entries: Vec<Entry>,
}

impl Journal {
    /// Creates a journal under `state` and removes all but the ten newest of its origin.
    pub(super) fn begin(state: &Path, origin: Option<&Path>) -> Result<Self, ReplaceError> {
        let all = state.join("replaced");
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // The names give the order, so a new one must be the highest even if the clock was set back.
        let after_newest = list(&all).iter().filter_map(|dir| sequence(dir)?.checked_add(1)).max();
        let number = since.as_nanos().max(after_newest.unwrap_or(0));
        let dir = all.join(format!("{number:020}-{}", std::process::id()));
        let made = qd_os::private::create_dir_all(&dir);
        made.map_err(|error| ReplaceError::Journal {
            path: dir.clone(),
            error,
        })?;
        let journal = Self {
            dir,
            entries: Vec::new(),
        };
        if let Some(origin) = origin {
            journal.keep(ORIGIN, origin.as_os_str().as_encoded_bytes())?;
        }
        let mut own = 0;
        for (index, dir) in list(&all).iter().rev().enumerate() {
            let is_own = read_origin(dir).as_deref() == origin;
            own += usize::from(is_own);
            if is_own && own > MAX_JOURNALS_PER_ORIGIN || index >= MAX_JOURNALS {
                let _ = fs::remove_dir_all(dir);
            }
        }
        Ok(journal)
    }

    fn failed(&self, error: io::Error) -> ReplaceError {
        ReplaceError::Journal {
            path: self.dir.clone(),
            error,
        }
    }

    pub(super) fn keep(&self, name: &str, text: &[u8]) -> Result<(), ReplaceError> {
        let write = || {
            let mut f = qd_os::private::create(self.dir.join(name))?;
            f.write_all(text)?;
            f.sync_all()
        };
        write().map_err(|e| self.failed(e))
    }

    /// Commits the journal by writing its list.
    pub(super) fn seal(&self) -> Result<(), ReplaceError> {
        let write = || {
            let text = serde_json::to_vec(&self.entries).map_err(io::Error::other)?;
            let path = self.dir.join(LIST);
            atomic::write(&path, path.with_extension("new"), &text, Fsync::FileAndDirectory)?;
            self.dir.parent().map_or(Ok(()), |p| File::open(p)?.sync_all())
        };
        write().map_err(|e| self.failed(e))
    }

    /// Returns the committed journals, the newest first and without their entries.
    pub(super) fn all(state: &Path) -> impl Iterator<Item = Self> + use<> {
        let dirs = list(&state.join("replaced")).into_iter().rev();
        dirs.filter(|dir| dir.join(LIST).is_file()).map(|dir| Self {
            dir,
            entries: Vec::new(),
        })
    }

    /// Reads the entries.
    pub(super) fn load(&mut self) -> Result<(), ReplaceError> {
        let damaged = |why: String| ReplaceError::Damaged {
            path: self.dir.clone(),
            why,
        };
        let text = fs::read(self.dir.join(LIST)).map_err(|e| damaged(e.to_string()))?;
        self.entries = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;
        Ok(())
    }

    /// Returns the directory from which the replacement was made, if that was recorded.
    pub(super) fn origin(&self) -> Option<PathBuf> {
        read_origin(&self.dir)
    }

    pub(super) fn is_attempted(&self) -> bool {
        self.dir.join(ATTEMPTED).exists()
    }

    pub(super) fn mark_attempted(&self) -> Result<(), ReplaceError> {
        self.keep(ATTEMPTED, b"")
    }

    /// Reads a file's old text and verifies its digest.
    pub(super) fn old_text(&self, e: &Entry) -> io::Result<Vec<u8>> {
        // Use only the file name, so that the path stays inside the journal.
        let name = Path::new(&e.backup).file_name().unwrap_or_default();
        let text = fs::read(self.dir.join(name))?;
        if Digest::of(&text) != e.old {
            return Err(io::Error::other("the backup in the journal is corrupt"));
        }
        Ok(text)
    }

    pub(super) fn remove(self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// Returns the number with which a journal's name starts.
fn sequence(dir: &Path) -> Option<u128> {
    dir.file_name()?.to_str()?.split_once('-')?.0.parse().ok()
}

fn read_origin(dir: &Path) -> Option<PathBuf> {
    Some(OsString::from_vec(fs::read(dir.join(ORIGIN)).ok()?).into())
}

/// The journals in a directory, the oldest first.
fn list(all: &Path) -> Vec<PathBuf> {
    let mut dirs: Vec<PathBuf> = fs::read_dir(all)
        .into_iter()
        .flatten()
        .filter_map(|e| Some(e.ok()?.path()))
        .filter(|p| p.is_dir())
        .collect();
    dirs.sort();
    dirs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_journal_is_the_newest_even_after_the_clock_was_set_back() {
        let state = tempfile::tempdir().unwrap();
        let all = state.path().join("replaced");
        for pid in 0..MAX_JOURNALS_PER_ORIGIN {
            fs::create_dir_all(all.join(format!("09000000000000000000-{pid}"))).unwrap();
        }
        let journal = Journal::begin(state.path(), None).unwrap();
        assert_eq!(list(&all).last(), Some(&journal.dir));
    }
}
