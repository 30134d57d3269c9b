//! The cached part of an initramfs.
//!
//! The cache directory holds `HASH.root`, which is a line of JSON and cpio entries, and `HASH.cpio`, which is a whole
//! initramfs. The format version is part of the hash. The least recently used files are removed beyond the limits.

use std::{
    collections::HashMap,
    fs::{self, File},
    io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    time::SystemTime,
};

use qd_image::{Entry, EntryKind, Image, MergedTree, RunConfig};
use qd_os::atomic::{Fsync, StagedFile, unique_path};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::image::{Error, Launch, cpio, launch::Account};

pub(crate) const INIT: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/init"));
const VERSION: u32 = 1;
/// The size limit of an image's files.
pub(crate) const MAX_MIB: u64 = 2048;
const MAX_CACHE_BYTES: u64 = 4 << 30;
const MAX_CACHE_FILES: usize = 32;
const MAX_SUMMARY_BYTES: u64 = 1 << 20;
const PAGE_SIZE: u64 = 4096;

#[derive(Debug, Serialize, Deserialize)]
struct Summary {
    version: u32,
    account: Account,
    /// The guest memory that the unpacked files take.
    unpacked_bytes: u64,
}

/// An image's files as cpio entries, with the user that runs its command.
#[derive(Debug)]
pub struct RootArchive {
    dir: PathBuf,
    key: String,
    file: File,
    /// The offset of the first entry in `file`.
    start: u64,
    summary: Summary,
    config: RunConfig,
}

impl RootArchive {
    /// Opens the archive in the cache `dir`, and builds it first if necessary. `user` is `USER[:GROUP]` and replaces
    /// the image's. Blocks.
    pub fn open(dir: &Path, image: &Image, user: Option<&str>) -> Result<RootArchive, Error> {
        if INIT.is_empty() {
            return Err(Error::NoInit);
        }
        let user = user.unwrap_or(&image.config().user);
        let key = hash(format!("{VERSION} {} {user}", image.digest()).as_bytes());
        let path = dir.join(format!("{key}.root"));
        let (file, start, summary) = match read_summary(&path) {
            Ok(cached) => cached,
            Err(_) => {
                build(dir, &path, &image.merge()?, user)?;
                read_summary(&path).map_err(cache_error(dir))?
            }
        };
        // The time only orders evictions.
        let _read_only = file.set_modified(SystemTime::now());
        Ok(RootArchive {
            dir: dir.to_owned(),
            key,
            file,
            start,
            summary,
            config: image.config().clone(),
        })
    }

    /// Returns the guest memory that unpacking needs besides the kernel's own, in MiB. The kernel keeps the archive
    /// until it is done, and lets the files take half of the rest.
    pub fn memory_mib(&self) -> u64 {
        let archive_bytes = self
            .file
            .metadata()
            .map_or(self.summary.unpacked_bytes, |meta| meta.len());
        ((archive_bytes + 2 * self.summary.unpacked_bytes) * 17 / 16).div_ceil(1 << 20)
    }

    /// Writes a whole initramfs to an unnamed file. Blocks.
    pub fn temporary_initrd(&self, launch: &Launch) -> Result<File, Error> {
        let launch = launch.encode(&self.config, &self.summary.account)?;
        let file = tempfile::tempfile_in(&self.dir).map_err(cache_error(&self.dir))?;
        self.write_initrd(&file, &launch).map_err(cache_error(&self.dir))?;
        Ok(file)
    }

    /// Writes a whole initramfs into the cache, for a machine that outlives this process. Blocks.
    pub fn cached_initrd(&self, launch: &Launch) -> Result<PathBuf, Error> {
        let launch = launch.encode(&self.config, &self.summary.account)?;
        let path = self
            .dir
            .join(hash(&[self.key.as_bytes(), INIT, &launch].concat()) + ".cpio");
        if File::open(&path)
            .and_then(|file| file.set_modified(SystemTime::now()))
            .is_err()
        {
            publish(&self.dir, &path, |file| self.write_initrd(file, &launch))?;
        }
        Ok(path)
    }

    fn write_initrd(&self, mut out: &File, launch: &[u8]) -> io::Result<()> {
        let mut entries = &self.file;
        entries.seek(SeekFrom::Start(self.start))?;
        io::copy(&mut entries, &mut out)?;
        let mut rest = Vec::new();
        cpio::write_bytes(&mut rest, "launch", cpio::FILE | 0o600, launch)?;
        cpio::write_bytes(&mut rest, "init", cpio::FILE | 0o700, INIT)?;
        cpio::write_bytes(&mut rest, "TRAILER!!!", 0, b"")?;
        out.write_all(&rest)
    }
}

fn hash(bytes: &[u8]) -> String {
    hex::encode(&Sha256::digest(bytes)[..16])
}

fn cache_error(dir: &Path) -> impl Fn(io::Error) -> Error {
    |source| Error::Cache {
        dir: dir.to_owned(),
        source,
    }
}

fn read_summary(path: &Path) -> io::Result<(File, u64, Summary)> {
    let (file, mut line) = (File::open(path)?, Vec::new());
    BufReader::new((&file).take(MAX_SUMMARY_BYTES)).read_until(b'\n', &mut line)?;
    Ok((file, line.len() as u64, serde_json::from_slice(&line)?))
}

/// Creates `path` atomically, and evicts other files to keep the cache within its limits.
fn publish(dir: &Path, path: &Path, write: impl FnOnce(&File) -> io::Result<()>) -> Result<(), Error> {
    let create = || {
        qd_os::private::create_dir_all(dir)?;
        let staged = StagedFile::create(unique_path(path))?;
        write(staged.file())?;
        staged.commit(path, Fsync::File)?;
        evict(dir, path)
    };
    create().map_err(cache_error(dir))
}

fn evict(dir: &Path, keep: &Path) -> io::Result<()> {
    let describe = |entry: fs::DirEntry| {
        let meta = entry.metadata().ok()?;
        Some((meta.modified().ok()?, meta.len(), entry.path()))
    };
    let mut files: Vec<_> = fs::read_dir(dir)?.flatten().filter_map(describe).collect();
    files.sort();
    let mut total = 0;
    for (index, (_, size, path)) in files.iter().rev().enumerate() {
        total += size;
        if path != keep && (total > MAX_CACHE_BYTES || index >= MAX_CACHE_FILES) {
            // Another process may have been faster.
            let _gone = fs::remove_file(path);
        }
    }
    Ok(())
}

fn build(dir: &Path, path: &Path, tree: &MergedTree, user: &str) -> Result<(), Error> {
    let user = tree.resolve_user(user)?;
    let mut link_counts: HashMap<u64, u32> = HashMap::new();
    let mut unpacked_bytes = 0;
    for entry in tree.entries() {
        let count = link_counts.entry(entry.inode).or_default();
        *count += 1;
        unpacked_bytes += match entry.kind {
            EntryKind::File { size } if *count == 1 => size.max(1).next_multiple_of(PAGE_SIZE),
            // tmpfs allows one inode for each page.
            _ => PAGE_SIZE,
        };
    }
    if unpacked_bytes > MAX_MIB << 20 {
        return Err(Error::TooLarge(unpacked_bytes.div_ceil(1 << 20)));
    }
    let account = Account {
        uid: user.uid,
        gid: user.gid,
        groups: user.additional_gids,
        home: user.home,
    };
    let summary = Summary {
        version: VERSION,
        account,
        unpacked_bytes,
    };
    publish(dir, path, |file| {
        let mut out = BufWriter::with_capacity(1 << 20, file);
        writeln!(out, "{}", serde_json::to_string(&summary)?)?;
        write_tree(&mut out, tree, &link_counts)?;
        out.flush()
    })
}

fn write_tree(out: &mut dyn Write, tree: &MergedTree, link_counts: &HashMap<u64, u32>) -> io::Result<()> {
    // The kernel opens the console before it starts the init.
    cpio::write_bytes(out, "dev", cpio::DIRECTORY | 0o755, b"")?;
    let console = cpio::Header {
        mode: cpio::CHAR_DEVICE | 0o600,
        device: (5, 1),
        ..cpio::Header::default()
    };
    cpio::write(out, b"dev/console", &console, &mut io::empty())?;
    let (mut inodes, mut capabilities) = (HashMap::new(), Vec::new());
    for entry in tree.entries() {
        let path = Path::new("image").join(&entry.path);
        let name = path.as_os_str().as_bytes();
        let name = name.strip_suffix(b"/").unwrap_or(name);
        let next_inode = inodes.len() as u32 + 1;
        let inode = *inodes.entry(entry.inode).or_insert(next_inode);
        let is_linked = link_counts.get(&entry.inode).is_some_and(|count| *count > 1);
        let mut header = cpio::Header {
            inode,
            is_linked,
            ..header(entry)
        };
        let mut contents: Box<dyn Read> = Box::new(io::empty());
        match &entry.kind {
            // Only the first of several hard links has the contents.
            EntryKind::File { size } if inode == next_inode => {
                header.size = (*size).try_into().map_err(io::Error::other)?;
                contents = Box::new(tree.open(entry)?);
            }
            EntryKind::Symlink { target } => {
                header.size = target.as_os_str().len().try_into().map_err(io::Error::other)?;
                contents = Box::new(target.as_os_str().as_bytes());
            }
            _ => {}
        }
        cpio::write(out, name, &header, &mut contents)?;
        if let Some((_, value)) = entry.xattrs.iter().find(|(key, _)| key == b"security.capability") {
            capabilities.extend([name, format!("\0{}\0", value.len()).as_bytes(), value].concat());
        }
    }
    capabilities.push(0);
    cpio::write_bytes(out, "capabilities", cpio::FILE | 0o600, &capabilities)
}

fn header(entry: &Entry) -> cpio::Header {
    let (file_type, device) = match entry.kind {
        EntryKind::Directory => (cpio::DIRECTORY, (0, 0)),
        EntryKind::File { .. } => (cpio::FILE, (0, 0)),
        EntryKind::Symlink { .. } => (cpio::SYMLINK, (0, 0)),
        EntryKind::CharDevice { major, minor } => (cpio::CHAR_DEVICE, (major, minor)),
        EntryKind::BlockDevice { major, minor } => (cpio::BLOCK_DEVICE, (major, minor)),
        EntryKind::Fifo => (cpio::FIFO, (0, 0)),
    };
    let mtime = entry.mtime.max(0).try_into().unwrap_or(u32::MAX);
    cpio::Header {
        mode: file_type | entry.mode,
        uid: entry.uid,
        gid: entry.gid,
        mtime,
        device,
        ..cpio::Header::default()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_oldest_files_are_evicted_but_never_the_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["new", "old", "large", "recent"];
        for (age, (name, size)) in (0..).zip(names.iter().zip([1, 1, MAX_CACHE_BYTES - 1, 1])) {
            let file = File::create(dir.path().join(name)).unwrap();
            file.set_len(size).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(age))
                .unwrap();
        }
        evict(dir.path(), &dir.path().join("new")).unwrap();
        assert_eq!(
            names.map(|name| dir.path().join(name).exists()),
            [true, false, true, true]
        );
    }
}
