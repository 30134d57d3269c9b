//! Applies layers to a tree in memory. File contents go to a flat directory, so no name in a layer reaches the disk.

use std::{
    collections::{BTreeMap, HashSet},
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, BufRead, BufReader, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use ring::digest::{Context as Hasher, SHA256};

use crate::{
    Context, Error, Result, Store, User,
    archive::{Member, invalid, read_member},
    if_exists,
    manifest::Descriptor,
    reference::Digest,
    store::TempDir,
};

const MAX_ENTRIES: usize = 5_000_000;
const MAX_DEPTH: usize = 512;
const MAX_SYMLINKS: usize = 255;
const BUFFER_SIZE: usize = 128 << 10;
const ROOT: usize = 0;

/// A file, directory or special file of an image.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The path below the root. None of its parents is a symbolic link.
    pub path: PathBuf,
    /// The type, with the data that is specific to it.
    pub kind: EntryKind,
    /// An identifier that hard links share. Each of them repeats the kind and the metadata.
    pub inode: u64,
    /// The permissions, with the setuid, setgid and sticky bits.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The modification time in seconds since 1970.
    pub mtime: i64,
    /// The fraction of the modification time.
    pub mtime_nanos: u32,
    /// The names and values of extended attributes.
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The type of an [`Entry`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of stat(2)")]
pub enum EntryKind {
    Directory,
    File { size: u64 },
    Symlink { target: PathBuf },
    CharDevice { major: u32, minor: u32 },
    BlockDevice { major: u32, minor: u32 },
    Fifo,
}

/// A reader that hashes its data and can be cancelled.
pub(crate) struct HashingReader<'a> {
    input: Box<dyn Read + 'a>,
    hasher: Hasher,
    cancelled: &'a AtomicBool,
}

impl<'a> HashingReader<'a> {
    pub(crate) fn buffered(input: Box<dyn Read + 'a>, cancelled: &'a AtomicBool) -> BufReader<Self> {
        let hasher = Hasher::new(&SHA256);
        BufReader::with_capacity(
            BUFFER_SIZE,
            Self {
                input,
                hasher,
                cancelled,
            },
        )
    }

    pub(crate) fn digest(self) -> Digest {
        Digest::from_hasher(self.hasher)
    }
}

impl Read for HashingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("cancelled"));
        }
        self.input
            .read(buffer)
            .inspect(|&count| self.hasher.update(&buffer[..count]))
    }
}

struct Node {
    entry: Entry,
    children: BTreeMap<OsString, usize>,
}

/// The files of an image after all its layers are applied. Their contents are deleted when this is dropped.
pub struct MergedTree {
    nodes: Vec<Node>,
    entries: Vec<Entry>,
    /// The number of entries read or implied so far, and so the next inode number.
    count: usize,
    /// The directory of file contents, named by inode. A tree that only verifies layers has none.
    contents: Option<TempDir>,
}

impl MergedTree {
    pub(crate) fn new(contents: Option<TempDir>) -> Self {
        let mut tree = Self {
            nodes: Vec::new(),
            entries: Vec::new(),
            count: 0,
            contents,
        };
        tree.add_implied_directory();
        tree
    }

    /// Applies and verifies an image's tar layers.
    pub(crate) fn build(mut self, store: &Store, layers: &[Descriptor], cancelled: &AtomicBool) -> Result<Self> {
        for layer in layers {
            let Some(diff_id) = &layer.diff_id else { continue };
            let path = store.blob_path(&layer.digest);
            let applied = File::open(&path).context("open", &path).and_then(|file| {
                let actual = self
                    .apply(file, cancelled)
                    .map_err(|e| Error::Io("cannot unpack".into(), e))?;
                diff_id.verify("diff_id", &actual)
            });
            applied.map_err(|e| Error::Layer(layer.digest.as_str().into(), e.into()))?;
        }
        let mut pending = Vec::from_iter(self.contents.is_some().then(|| (PathBuf::new(), ROOT)));
        while let Some((path, index)) = pending.pop() {
            let Node { entry, children } = &self.nodes[index];
            pending.extend(children.iter().rev().map(|(name, &child)| (path.join(name), child)));
            self.entries.push(Entry { path, ..entry.clone() });
        }
        Ok(self)
    }

    /// Returns the entries depth first, with siblings sorted by name. The first is the root, whose path is empty.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Opens the contents of a regular file. Fails for other kinds.
    pub fn open(&self, entry: &Entry) -> io::Result<File> {
        File::open(self.contents_path(entry.inode).ok_or(io::ErrorKind::NotFound)?)
    }

    /// Resolves `user[:group]` like [`Rootfs::resolve_user`](crate::Rootfs::resolve_user).
    pub fn resolve_user(&self, user: &str) -> Result<User> {
        crate::user::resolve(user, &|path| if_exists(self.open_path(path)))
    }

    pub(crate) fn contents_path(&self, inode: u64) -> Option<PathBuf> {
        self.contents.as_ref().map(|dir| dir.path.join(inode.to_string()))
    }

    /// Opens a regular file, following symbolic links inside the tree.
    pub(crate) fn open_path(&self, path: &Path) -> io::Result<File> {
        self.open(&self.nodes[self.find(path).ok_or(io::ErrorKind::NotFound)?].entry)
    }

    /// Applies one tar stream, which may be compressed. Returns the digest of the uncompressed stream.
    pub(crate) fn apply(&mut self, file: File, cancelled: &AtomicBool) -> io::Result<Digest> {
        // Media types are often wrong about compression.
        let mut file = BufReader::with_capacity(BUFFER_SIZE, file);
        let decoder: Box<dyn Read> = match file.fill_buf()? {
            [0x1f, 0x8b, ..] => Box::new(flate2::bufread::MultiGzDecoder::new(file)),
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
                Box::new(zstd::Decoder::with_buffer(file)?)
            }
            _ => Box::new(file),
        };
        let (mut input, mut members) = (HashingReader::buffered(decoder, cancelled), Vec::new());
        while let Some(mut member) = read_member(&mut input, self.contents_path(self.count as u64))? {
            self.check_count()?;
            member.entry.inode = self.count as u64;
            // Large metadata counts as several entries, so that the limit also bounds memory.
            let xattr_size: usize = member
                .entry
                .xattrs
                .iter()
                .map(|(name, value)| name.len() + value.len())
                .sum();
            self.count += 1 + (member.entry.path.as_os_str().len() + xattr_size) / 256;
            members.push(member);
        }
        io::copy(&mut input, &mut io::sink())?;

        // A hard link may refer to a lower file that this layer deletes.
        let lower_link = |member: &Member| self.find_link(member.hard_link.as_ref()?);
        let lower_links: Vec<Option<usize>> = members.iter().map(lower_link).collect();
        self.apply_whiteouts(&members);
        for (member, lower_link) in members.into_iter().zip(lower_links) {
            let path = member.entry.path.clone();
            if whiteout_target(&path).is_none() {
                let inserted = self.insert(member, lower_link);
                inserted.map_err(|e| invalid(format!("/{}: {e}", path.display())))?;
            }
        }
        Ok(input.into_inner().digest())
    }

    /// Resolves all of a layer's whiteouts before anything changes, so that they affect only lower layers in any order.
    fn apply_whiteouts(&mut self, members: &[Member]) {
        let entries = members.iter().map(|member| &member.entry);
        let directories = entries.clone().filter(|entry| entry.kind == EntryKind::Directory);
        let directories: HashSet<&Path> = directories.map(|entry| entry.path.as_path()).collect();
        // A directory that replaces a link has no lower contents: the link's target must stay as it is.
        let replaces_link = |path: &Path| {
            let is_link = |index: usize| matches!(self.nodes[index].entry.kind, EntryKind::Symlink { .. });
            directories.contains(path) && self.find_link(path).is_some_and(is_link)
        };
        let whiteouts = entries.filter_map(|entry| {
            let (name, parent) = (whiteout_target(&entry.path)?, entry.path.parent()?);
            Some((
                self.find(parent).filter(|_| !parent.ancestors().any(replaces_link))?,
                name,
            ))
        });
        for (directory, name) in whiteouts.collect::<Vec<_>>() {
            if name == ".wh..opq" {
                self.nodes[directory].children.clear();
            }
            self.nodes[directory].children.remove(name);
        }
    }

    fn insert(&mut self, Member { mut entry, hard_link }: Member, lower_link: Option<usize>) -> io::Result<()> {
        let (path, is_directory) = (std::mem::take(&mut entry.path), entry.kind == EntryKind::Directory);
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            self.nodes[ROOT].entry = entry;
            return is_directory
                .then_some(())
                .ok_or_else(|| invalid("the root must be a directory"));
        };
        let (mut parent, missing) = self.resolve(parent)?;
        if !self.is_directory(parent) {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        for name in missing {
            self.check_count()?;
            let directory = self.add_implied_directory();
            self.nodes[parent].children.insert(name, directory);
            parent = directory;
        }
        let index = match (hard_link, self.nodes[parent].children.get(name)) {
            (Some(target), _) => {
                let index = self
                    .find_link(&target)
                    .or(lower_link)
                    .filter(|&index| !self.is_directory(index));
                index.ok_or_else(|| invalid(format!("hard link target /{} not found", target.display())))?
            }
            (None, Some(&existing)) if is_directory && self.is_directory(existing) => {
                self.nodes[existing].entry = entry;
                existing
            }
            (None, _) => self.add_node(entry),
        };
        self.nodes[parent].children.insert(name.into(), index);
        Ok(())
    }

    fn check_count(&self) -> io::Result<()> {
        let error = || invalid(format!("too many entries or attributes (limit: {MAX_ENTRIES})"));
        (self.count < MAX_ENTRIES).then_some(()).ok_or_else(error)
    }

    fn is_directory(&self, index: usize) -> bool {
        self.nodes[index].entry.kind == EntryKind::Directory
    }

    fn add_node(&mut self, entry: Entry) -> usize {
        let children = BTreeMap::new();
        self.nodes.push(Node { entry, children });
        self.nodes.len() - 1
    }

    fn add_implied_directory(&mut self) -> usize {
        self.count += 1;
        self.add_node(Entry {
            path: PathBuf::new(),
            kind: EntryKind::Directory,
            inode: self.count as u64 - 1,
            mode: 0o755,
            uid: 0,
            gid: 0,
            mtime: 0,
            mtime_nanos: 0,
            xattrs: Vec::new(),
        })
    }

    /// Resolves a path as after `chroot`. Returns the last existing node and the missing names below it.
    fn resolve(&self, path: &Path) -> io::Result<(usize, Vec<OsString>)> {
        let (mut found, mut missing, mut links) = (Vec::new(), Vec::new(), 0);
        let mut pending: Vec<&OsStr> = path.iter().rev().collect();
        while let Some(name) = pending.pop() {
            let child = self.nodes[found.last().copied().unwrap_or(ROOT)].children.get(name);
            let child = child.filter(|_| missing.is_empty());
            match (
                name.as_bytes(),
                child.map(|&child| (child, &self.nodes[child].entry.kind)),
            ) {
                (b"/", _) => found.clear(),
                (b".", _) => {}
                (b"..", _) if missing.is_empty() => found.truncate(found.len().saturating_sub(1)),
                (b"..", _) => missing.truncate(missing.len() - 1),
                (_, Some((_, EntryKind::Symlink { target }))) => {
                    links += 1;
                    pending.extend(target.iter().rev());
                }
                (_, Some((child, _))) => found.push(child),
                (_, None) => missing.push(name.to_owned()),
            }
            if links > MAX_SYMLINKS || found.len() + missing.len() > MAX_DEPTH {
                return Err(invalid("too many levels of directories or symbolic links"));
            }
        }
        Ok((found.pop().unwrap_or(ROOT), missing))
    }

    fn find(&self, path: &Path) -> Option<usize> {
        let (index, missing) = self.resolve(path).ok()?;
        missing.is_empty().then_some(index)
    }

    /// Finds a node without following a final symbolic link.
    fn find_link(&self, path: &Path) -> Option<usize> {
        self.nodes[self.find(path.parent()?)?]
            .children
            .get(path.file_name()?)
            .copied()
    }
}

fn whiteout_target(path: &Path) -> Option<&OsStr> {
    path.file_name()?
        .as_bytes()
        .strip_prefix(b".wh.")
        .map(OsStr::from_bytes)
}
