//! The files in a node's directory that identify its store. Builds without store identities ignore them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use qd_kv_model::{CodecError, NodeId, Reader, Writer};
use qd_os::atomic::{self, Fsync};
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

use crate::multi_raft::{Lineage, StoreMark};
use crate::store::StoreError;

const IDENTITY: &str = "identity";
const MARKS: &str = "peers.seq";
/// Exists until a founder has started once, so that an interrupted first start can be completed.
const FOUNDING: &str = "founding";
const FORMAT: u8 = 1;

pub(super) fn file_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::File {
        what,
        path: path.to_owned(),
        source,
    }
}

fn with_checksum(content: Writer) -> Vec<u8> {
    let (content, mut w) = (content.finish(), Writer::default());
    w.byte(FORMAT).bytes(&content).num(crc32c::crc32c(&content).into());
    w.finish()
}

/// Decodes the content if its checksum matches. Bytes after it are ignored.
fn decode<T>(bytes: &[u8], read: impl FnOnce(&mut Reader<'_>) -> Result<T, CodecError>) -> Option<T> {
    let mut r = Reader::new("identity file", bytes);
    let (format, content, sum) = (r.byte().ok()?, r.bytes().ok()?, r.num().ok()?);
    let is_valid = format == FORMAT && sum == u64::from(crc32c::crc32c(content));
    is_valid.then(|| read(&mut Reader::new("identity", content)).ok())?
}

fn remove(path: &Path) -> Result<(), StoreError> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(file_error("remove", path)(error)),
        _ => Ok(()),
    }
}

fn replace(path: &Path, content: &[u8]) -> Result<(), StoreError> {
    atomic::write(path, path.with_extension("new"), content, Fsync::FileAndDirectory).map_err(file_error("write", path))
}

/// The properties of `raft.seq` that cp, tar and rsync cannot preserve. That file changes with every commit, so even
/// an incremental restore replaces it.
#[derive(Debug, Clone, Copy, Default)]
struct FileOrigin {
    inode: u64,
    /// Nanoseconds since 1970, or 0 if the file system has no birth times.
    birth: u64,
}

impl FileOrigin {
    fn from_dir(dir: &Path) -> Self {
        let path = dir.join("raft.seq");
        let birth = statx(CWD, &path, AtFlags::empty(), StatxFlags::BTIME)
            .ok()
            .filter(|found| found.stx_mask & StatxFlags::BTIME.bits() != 0)
            .map(|found| i128::from(found.stx_btime.tv_sec) * 1_000_000_000 + i128::from(found.stx_btime.tv_nsec));
        Self {
            inode: path.metadata().map_or(0, |found| found.ino()),
            birth: birth.unwrap_or(0) as u64,
        }
    }

    /// Prefers the birth time, because inodes are reused, and some file systems renumber them at each mount.
    const fn matches(self, other: Self) -> bool {
        if self.birth != 0 && other.birth != 0 {
            self.birth == other.birth
        } else {
            self.inode == other.inode
        }
    }
}

/// The content of the identity file.
pub(super) struct SavedIdentity {
    pub(super) lineage: Lineage,
    /// Whether the store was admitted with these very files, rather than those that they were copied from.
    pub(super) is_admitted: bool,
}

impl SavedIdentity {
    pub(super) fn load(dir: &Path) -> Result<Option<Self>, StoreError> {
        let path = dir.join(IDENTITY);
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(file_error("read", &path))?,
        };
        let saved = decode(&bytes, |r| {
            let (inode, birth) = (r.num()?, r.num()?);
            Ok(Self {
                is_admitted: r.byte()? != 0 && FileOrigin { inode, birth }.matches(FileOrigin::from_dir(dir)),
                lineage: Lineage::read(r)?,
            })
        });
        let what = "checksum mismatch".to_owned();
        saved.map(Some).ok_or(StoreError::Damaged { path, what })
    }

    pub(super) fn save(&self, dir: &Path) -> Result<(), StoreError> {
        let (origin, mut w) = (FileOrigin::from_dir(dir), Writer::default());
        w.num(origin.inode).num(origin.birth).byte(self.is_admitted.into());
        self.lineage.write(&mut w);
        replace(&dir.join(IDENTITY), &with_checksum(w))
    }

    pub(super) fn remove(dir: &Path) -> Result<(), StoreError> {
        remove(&dir.join(IDENTITY))
    }
}

/// The marks of the other stores. They are lower bounds, so a lost or torn write never refuses a valid store.
#[derive(Debug)]
pub(super) struct MarksFile(File);

impl MarksFile {
    pub(super) fn load(dir: &Path) -> BTreeMap<NodeId, StoreMark> {
        let bytes = std::fs::read(dir.join(MARKS)).unwrap_or_default();
        let marks = decode(&bytes, |r| {
            (0..r.count()?).map(|_| Ok((r.num()?, StoreMark::read(r)?))).collect()
        });
        marks.unwrap_or_default()
    }

    pub(super) fn open(dir: &Path) -> Result<Self, StoreError> {
        let path = dir.join(MARKS);
        let file = qd_os::private::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path);
        file.map(Self).map_err(file_error("open", &path))
    }

    pub(super) fn write(&self, marks: &BTreeMap<NodeId, StoreMark>) {
        let mut w = Writer::default();
        w.num(marks.len() as u64);
        marks.iter().for_each(|(node, mark)| mark.write(w.num(*node)));
        let _ = self.0.write_all_at(&with_checksum(w), 0);
    }

    pub(super) fn sync(&self) {
        let _ = self.0.sync_data();
    }

    pub(super) fn remove(dir: &Path) -> Result<(), StoreError> {
        remove(&dir.join(MARKS))
    }
}

/// Returns whether a node's directory has a database. One that cannot be read is not taken for empty.
pub fn has_store(dir: &Path) -> bool {
    ["kv.db", "raft.db"]
        .iter()
        .any(|name| dir.join(name).try_exists().unwrap_or(true))
}

pub(super) fn start_founding(dir: &Path) -> Result<(), StoreError> {
    qd_os::private::create_dir_all(dir).map_err(file_error("create the directory", dir))?;
    replace(&dir.join(FOUNDING), b"")
}

pub(super) fn is_founding(dir: &Path) -> bool {
    dir.join(FOUNDING).exists()
}

pub(super) fn finish_founding(dir: &Path) -> Result<(), StoreError> {
    remove(&dir.join(FOUNDING))
}
