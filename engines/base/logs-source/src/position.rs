//! The position in a log, and the files in which the lines after it are.

use std::{
    cmp::Reverse,
    fs::{File, Metadata},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use qd_os::input::fill_at;
use rustix::fs::OFlags;

use crate::{
    Age, FileId, Fingerprint, RotatedName, file::open, file_id, is_compressed, possible_rotations, rotations_after,
};

/// The number of rotated files, newest first, in which a position is looked for. It bounds the descriptors too.
const MAX_ROTATED_FILES: usize = 16;

/// The file of a position, as of the last read.
#[derive(Debug, Clone, Copy)]
struct KnownFile {
    id: FileId,
    owner: u32,
    modified: SystemTime,
}

/// The unread end of a file.
#[derive(Debug)]
pub struct Remainder {
    /// A regular file.
    pub file: File,
    /// The offset of its first unread byte.
    pub offset: u64,
}

/// The unread parts of a log, in the order in which they were written.
#[derive(Debug)]
pub struct Unread {
    /// The file to which the log was renamed or copied, and those of later rotations. Archives are left out.
    pub rotated: Vec<Remainder>,
    /// The offset in the current file. It is `None` while a new file is empty, because the writer may still append to
    /// the old one.
    pub offset: Option<u64>,
}

/// The end of what was read of a log. It holds no descriptor, so the file can be deleted or unmounted between reads.
#[derive(Debug, Clone, Default)]
pub struct Position {
    offset: u64,
    file: Option<KnownFile>,
    fingerprint: Fingerprint,
}

impl Position {
    /// Creates a position in whichever file is read first.
    #[must_use]
    pub fn at(offset: u64) -> Self {
        Self {
            offset,
            ..Self::default()
        }
    }

    /// Returns the offset of the first unread byte.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Records that `file` has been read up to `offset`. It may be another file than before.
    pub fn advance(&mut self, file: &File, offset: u64) -> io::Result<()> {
        let info = file.metadata()?;
        if !self.is_in(file, &info) {
            self.fingerprint = Fingerprint::default();
        }
        self.offset = offset;
        self.file = Some(KnownFile {
            id: file_id(&info),
            owner: info.uid(),
            modified: info.modified()?,
        });
        self.fingerprint.advance(offset, &|bytes, at| fill_at(file, bytes, at));
        self.fingerprint.trim_padding();
        Ok(())
    }

    /// Returns whether a file is the one that was read, and has not been truncated since.
    pub(crate) fn is_in(&self, file: &File, info: &Metadata) -> bool {
        !self.is_replaced_by(info) && self.has_same_bytes(file, info)
    }

    fn is_replaced_by(&self, info: &Metadata) -> bool {
        self.file.is_some_and(|known| known.id != file_id(info))
    }

    fn has_same_bytes(&self, file: &File, info: &Metadata) -> bool {
        info.len() >= self.offset && !self.fingerprint.differs(&|bytes, at| fill_at(file, bytes, at))
    }

    /// Returns what follows the position. `current` is the file at `path` now.
    ///
    /// The directory is searched only if that file is another one, or was truncated.
    pub fn unread(&self, path: &Path, current: &File) -> io::Result<Unread> {
        let info = current.metadata()?;
        if self.is_in(current, &info) {
            return Ok(Unread {
                rotated: Vec::new(),
                offset: Some(self.offset),
            });
        }
        let rotated = self.find_rotated(path, file_id(&info)).unwrap_or_default();
        let awaits_writer = self.is_replaced_by(&info) && info.len() == 0 && !rotated.is_empty();
        Ok(Unread {
            rotated,
            offset: (!awaits_writer).then_some(0),
        })
    }

    fn find_rotated(&self, log: &Path, current: FileId) -> Option<Vec<Remainder>> {
        let known = self.file?;
        qd_os::remote::check(log).ok()?;
        let open_other = |path: &Path| known.open_rotated(path).filter(|(_, info)| file_id(info) != current);
        let (path, file) = newest_rotations(log).into_iter().find_map(|path| {
            let (file, info) = open_other(&path)?;
            // Any file starts with no bytes.
            let is_identified = file_id(&info) == known.id || !self.fingerprint.is_empty();
            (is_identified && self.has_same_bytes(&file, &info)).then_some((path, file))
        })?;
        let mut remainders = vec![Remainder {
            file,
            offset: self.offset,
        }];
        let later = rotations_after(log, |other| other == path);
        let later = later.iter().filter_map(|path| open_other(path)).take(MAX_ROTATED_FILES);
        remainders.extend(later.map(|(file, _)| Remainder { file, offset: 0 }));
        Some(remainders)
    }
}

impl KnownFile {
    /// Opens a file that may have later lines of this one.
    ///
    /// A service can write its log's directory. Links and other users' files are refused, so that it cannot lead root
    /// to them.
    fn open_rotated(&self, path: &Path) -> Option<(File, Metadata)> {
        if is_compressed(&path.to_string_lossy()) {
            return None;
        }
        let file = open(path, OFlags::NOFOLLOW).ok()?;
        let info = file.metadata().ok()?;
        // An older file may start with the same header.
        let is_recent = info.modified().ok()? >= self.modified;
        (info.is_file() && info.uid() == self.owner && is_recent).then_some((file, info))
    }
}

/// Returns the newest rotations by their names. Those that may be other logs, as `app-2.log`, come last.
fn newest_rotations(log: &Path) -> Vec<PathBuf> {
    let mut paths = possible_rotations(log);
    paths.retain(|path| !is_compressed(&path.to_string_lossy()));
    paths.sort_by_cached_key(|path| {
        let age = RotatedName::parse(&path.to_string_lossy()).age;
        (age == Age::Current, Reverse(age))
    });
    paths.truncate(MAX_ROTATED_FILES);
    paths
}
