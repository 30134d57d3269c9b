//! The record of which action created each file that an output glob matches.

use std::{
    collections::HashMap,
    fs,
    io::{self, Read, Seek, SeekFrom, Write},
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
    /// The length of the journal's part that was read.
    length: Mutex<u64>,
    needs_compaction: bool,
}

impl Owners {
    pub(crate) fn open(state: &Path) -> Self {
        let mut owners = Self {
            state: state.to_owned(),
            files: Mutex::default(),
            length: Mutex::default(),
            needs_compaction: false,
        };
        let (count, is_torn) = owners.read();
        owners.needs_compaction = count > MAX_RECORDS || is_torn;
        owners
    }

    /// Applies the unread records. Returns their number, and whether an incomplete one follows.
    fn read(&self) -> (usize, bool) {
        let (mut files, mut length, mut journal) = (self.files.lock(), self.length.lock(), Vec::new());
        let _ = fs::File::open(self.state.join("owners")).and_then(|mut file| {
            file.seek(SeekFrom::Start(*length))?;
            file.read_to_end(&mut journal)
        });
        let (mut rest, mut count) = (journal.as_slice(), 0);
        while let Some((records, after)) = disk::decode::<Vec<Record>>(rest) {
            for (id, owned) in records {
                files.extend(owned.into_iter().map(|(path, digest)| (path, (id.clone(), digest))));
            }
            (rest, count) = (after, count + 1);
        }
        *length += (journal.len() - rest.len()) as u64;
        (count, !rest.is_empty())
    }

    /// Reads what other builds have appended. Returns whether there was anything.
    pub(crate) fn refresh(&self) -> bool {
        self.read().0 > 0
    }

    /// Rewrites the journal if it is long or ends in a torn record. No other build may be running.
    pub(crate) fn compact(&self, root: &Path) -> io::Result<()> {
        if !self.needs_compaction {
            return Ok(());
        }
        let (mut files, mut records) = (self.files.lock(), HashMap::<_, Vec<_>>::new());
        files.retain(|path, _| disk::resolve(root, path).symlink_metadata().is_ok());
        files
            .iter()
            .for_each(|(path, (id, digest))| records.entry(id).or_default().push((path, digest)));
        let journal = disk::encode(&records)?;
        disk::write_atomic(&self.state, "owners", &journal)?;
        *self.length.lock() = journal.len() as u64;
        Ok(())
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
        let mut journal = fs::File::options()
            .append(true)
            .create(true)
            .open(self.state.join("owners"))?;
        journal.write_all(&record)?;
        let (mut length, end) = (self.length.lock(), journal.stream_position()?);
        if *length + record.len() as u64 == end {
            *length = end;
        }
        Ok(())
    }
}
