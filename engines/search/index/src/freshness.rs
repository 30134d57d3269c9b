//! Finds the files changed since the last index update, through the watcher or by checking every file.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use crate::cancel::CancelToken;
use crate::error::Error;
use crate::segment::Entry;
use crate::store::Index;
use crate::tree;

/// tmpfs and ramfs, where writes through a memory map do not update timestamps.
const MEMORY_FILE_SYSTEMS: [u64; 2] = [0x0102_1994, 0x8584_58F6];

/// Changes since the last index update.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Changes {
    /// Files that are new or may have changed.
    pub(crate) dirty: Vec<Vec<u8>>,
    /// Deleted files and directories. Dirty paths under them have been recreated.
    pub(crate) gone: Vec<Vec<u8>>,
}

/// A pending request to the watcher, if there is one.
pub(crate) type MaybePending = Option<crate::client::PendingRequest>;

pub(crate) fn ask(index: &Index) -> MaybePending {
    crate::client::ask(&index.place, index.manifest.generation)
}

/// Returns the changes under `dir`. The inner error is the reason why they cannot be determined.
pub(crate) fn changes(
    index: &Index,
    dir: &[u8],
    asked: MaybePending,
    wanted: CancelToken<'_>,
) -> Result<Result<Changes, &'static str>, Error> {
    let reported = asked.and_then(|pending| pending.answer(wanted));
    wanted.check()?;
    if let Some(changes) = reported {
        return Ok(changes);
    }
    let root = &index.place.root;
    let system = rustix::fs::statfs(root).map_err(crate::error::at(root, "cannot stat"))?;
    #[allow(clippy::cast_sign_loss, clippy::unnecessary_cast)]
    if MEMORY_FILE_SYSTEMS.contains(&(system.f_type as u64)) {
        return Ok(Err(
            "no watcher is running, and timestamps on an in-memory file system are unreliable",
        ));
    }
    sweep(index, dir, wanted)
}

/// Checks the stamp of every file under `dir`. The inner error is the reason why that is impossible.
pub(crate) fn sweep(
    index: &Index,
    dir: &[u8],
    wanted: CancelToken<'_>,
) -> Result<Result<Changes, &'static str>, Error> {
    let place = &index.place;
    let tree = tree::gather(&place.root, dir, index.manifest.device, place.own.as_deref(), wanted)?;
    if !tree.trouble.is_empty() {
        return Ok(Err("a directory in the tree cannot be read"));
    }
    let entries = index.entries_in_segments(wanted)?;
    let entries = entries.iter().map(|e| &e.2).filter(|e| tree::is_in(&e.path, dir));
    compare(entries, &tree.files, wanted).map(Ok)
}

/// Compares the current `files` with the indexed `entries`.
pub(crate) fn compare<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    files: &[(Vec<u8>, crate::stamp::Stamp)],
    wanted: CancelToken<'_>,
) -> Result<Changes, Error> {
    let mut known: HashMap<&[u8], &Entry> = HashMap::with_capacity(files.len());
    for (number, entry) in entries.enumerate() {
        if number.is_multiple_of(1024) {
            wanted.check()?;
        }
        known.insert(&entry.path, entry);
    }
    let mut changes = Changes::default();
    for (number, (path, stamp)) in files.iter().enumerate() {
        if number.is_multiple_of(1024) {
            wanted.check()?;
        }
        let same = known.remove(&path[..]).is_some_and(|e| e.stamp == *stamp && !e.unsure);
        if !same {
            changes.dirty.push(path.clone());
        }
    }
    changes.gone = known.into_keys().map(<[u8]>::to_vec).collect();
    Ok(changes)
}
