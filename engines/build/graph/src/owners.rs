//! The record of which action created each file that an output glob matches.

use std::{
    collections::HashMap,
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
};

use parking_lot::Mutex;

use crate::{Digest, disk};

/// The number of journal records above which they are merged, and files that no longer exist are dropped.
const MAX_RECORDS: usize = 64;

/// An action's ID, and the files that it wrote with their digests.
type Record = (String, Vec<(String, Digest)>);

/// The last writer of each generated file, with a journal that survives a kill.
pub(crate) struct Owners {
    state: PathBuf,
    files: Mutex<HashMap<String, (String, Digest)>>,
    needs_compaction: bool,
}

impl Owners {
    pub(crate) fn open(state: &Path) -> Self {
        let journal = fs::read(state.join("owners")).unwrap_or_default();
        let (mut rest, mut files, mut count) = (journal.as_slice(), HashMap::new(), 0);
        while let Some((records, after)) = disk::decode::<Vec<Record>>(rest) {
            for (id, owned) in records {
                files.extend(owned.into_iter().map(|(path, digest)| (path, (id.clone(), digest))));
            }
            (rest, count) = (after, count + 1);
        }
        Self {
            state: state.to_owned(),
            files: Mutex::new(files),
            needs_compaction: count > MAX_RECORDS || !rest.is_empty(),
        }
    }

    /// Rewrites the journal if it is long or ends in a torn record.
    pub(crate) fn compact(&self, root: &Path) -> io::Result<()> {
        if !self.needs_compaction {
            return Ok(());
        }
        let (mut files, mut records) = (self.files.lock(), HashMap::<_, Vec<_>>::new());
        files.retain(|path, _| disk::resolve(root, path).symlink_metadata().is_ok());
        files
            .iter()
            .for_each(|(path, (id, digest))| records.entry(id).or_default().push((path, digest)));
        disk::write_atomic(&self.state, "owners", &disk::encode(&records)?)
    }

    /// Returns the action that wrote a file, and the digest that it left.
    pub(crate) fn get(&self, path: &str) -> Option<(String, Digest)> {
        self.files.lock().get(path).cloned()
    }

    /// Makes an action the owner of files.
    pub(crate) fn assign(&self, id: &str, mut owned: Vec<(String, Digest)>) -> io::Result<()> {
        let mut files = self.files.lock();
        owned.retain(|(path, digest)| files.get(path).is_none_or(|known| known.0 != id || known.1 != *digest));
        if owned.is_empty() {
            return Ok(());
        }
        let record = disk::encode(&vec![(id, &owned)])?;
        files.extend(owned.into_iter().map(|(path, digest)| (path, (id.to_owned(), digest))));
        fs::File::options()
            .append(true)
            .create(true)
            .open(self.state.join("owners"))?
            .write_all(&record)
    }
}
