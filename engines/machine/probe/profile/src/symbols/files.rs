//! ELF files and their symbols, shared by all processes that map them.

use std::{
    collections::HashMap,
    fs::File,
    io,
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    rc::Rc,
    time::{Duration, Instant},
};

use blazesym::{
    helper::{ElfResolver, read_elf_build_id},
    symbolize::{
        Input, Symbolizer, TranslateFileOffset,
        source::{Elf, Source},
    },
};
use rustix::fs::{Mode, OFlags, ResolveFlags};

use super::{go::GoTable, maps::Mapping};
use crate::frame;

const MAX_FILES: usize = 256;
const MAX_NAMES_PER_FILE: usize = 2048;
/// An unused file is closed after this time, so that a deleted one frees its disk space.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A regular file, opened with `O_PATH`. Opening a device or a pipe in this way has no effect and cannot block.
pub(super) struct RegularFile {
    file: File,
    pub(super) metadata: std::fs::Metadata,
}

impl RegularFile {
    fn new(file: File) -> Option<Self> {
        let metadata = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
        Some(Self { file, metadata })
    }

    fn open(path: &Path) -> Option<Self> {
        Self::new(open_path(path).ok()?)
    }

    /// Opens a path as a process sees it. Symbolic links cannot leave the process's root directory.
    pub(super) fn open_in_root(process: &Path, path: &Path) -> Option<Self> {
        let root = open_path(&process.join("root")).ok()?;
        let (flags, resolve) = (OFlags::PATH | OFlags::CLOEXEC, ResolveFlags::IN_ROOT);
        Self::new(
            rustix::fs::openat2(root, path, flags, Mode::empty(), resolve)
                .ok()?
                .into(),
        )
    }

    /// Opens the file behind a mapping. `map_files` also has deleted files, but needs CAP_SYS_ADMIN.
    fn open_mapped(process: &Path, mapping: &Mapping) -> Option<Self> {
        let is_mapped = |file: &Self| file.metadata.ino() == mapping.inode;
        let link = process.join(format!("map_files/{:x}-{:x}", mapping.start, mapping.end));
        // On overlayfs, older kernels list the inode of the underlying file, so the link's target is compared too.
        let has_same_path = || std::fs::read_link(&link).is_ok_and(|target| target == mapping.path);
        Self::open(&link)
            .filter(|file| is_mapped(file) || has_same_path())
            .or_else(|| Self::open_in_root(process, &mapping.path).filter(is_mapped))
            .or_else(|| Self::open(&process.join("exe")).filter(is_mapped))
            // Without CAP_SYS_PTRACE, the links of another user's process cannot be followed.
            .or_else(|| {
                Self::open(&mapping.path).filter(|file| is_mapped(file) && file.metadata.dev() == mapping.device)
            })
    }

    /// Returns a path that leads to this file while it is open.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.file.as_raw_fd()).into()
    }
}

fn open_path(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// The identity of a file's contents. A file that is overwritten in place keeps its inode but gets a new ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct FileId {
    device: u64,
    inode: u64,
    size: u64,
    changed: (i64, i64),
}

struct ElfFile {
    segments: ElfResolver,
    /// The separate debug file, if one is installed, and then the file itself.
    sources: Vec<(Source<'static>, RegularFile)>,
    /// blazesym caches by path, so each file has its own symbolizer, which is dropped with it.
    symbolizer: Symbolizer,
    go: Option<GoTable>,
    names: HashMap<u64, Option<Rc<str>>>,
    used: Instant,
}

impl ElfFile {
    fn new(file: RegularFile, process: &Path) -> Option<Self> {
        let segments = ElfResolver::open(file.path()).ok()?;
        let source = |file: RegularFile| {
            let mut elf = Elf::new(file.path());
            elf.debug_syms = false;
            (Source::Elf(elf), file)
        };
        Some(Self {
            segments,
            go: GoTable::open(&file.path()),
            sources: debug_file(&file, process)
                .into_iter()
                .chain([file])
                .map(source)
                .collect(),
            symbolizer: Symbolizer::builder().enable_auto_reload(false).build(),
            names: HashMap::new(),
            used: Instant::now(),
        })
    }

    fn resolve(&self, offset: u64) -> Option<Rc<str>> {
        let address = self.segments.file_offset_to_virt_offset(offset).ok()??;
        let symbol = self.sources.iter().find_map(|(source, _)| {
            let found = self.symbolizer.symbolize_single(source, Input::VirtOffset(address));
            // blazesym extends a symbol without a size to the next one, which would name the PLT `_init`.
            let symbol = found.ok()?.into_sym().filter(|s| s.size.is_some() || s.offset == 0)?;
            let unversioned = symbol.name.split('@').next().unwrap_or_default();
            // glibc's debug files list internal aliases, such as `__GI_read` for `read`.
            Some(frame::bounded(unversioned.trim_start_matches("__GI_")).into())
        });
        symbol.or_else(|| Some(self.go.as_ref()?.name(address)?.into()))
    }
}

/// Finds the debug file with the same build ID, in the process's root directory or in ours.
fn debug_file(file: &RegularFile, process: &Path) -> Option<RegularFile> {
    let id = read_elf_build_id(&file.path()).ok()??;
    let (first, rest) = id.split_first()?;
    let rest = hex::encode(rest);
    let path = PathBuf::from(format!("/usr/lib/debug/.build-id/{first:02x}/{rest}.debug"));
    RegularFile::open_in_root(process, &path).or_else(|| RegularFile::open(&path))
}

/// The most recently used ELF files.
#[derive(Default)]
pub(super) struct FileCache {
    files: HashMap<FileId, ElfFile>,
}

impl FileCache {
    /// Opens the file of a mapping of the process whose `/proc` directory is `process`.
    pub(super) fn open(&mut self, process: &Path, mapping: &Mapping) -> Option<FileId> {
        let file = RegularFile::open_mapped(process, mapping)?;
        let id = FileId {
            device: file.metadata.dev(),
            inode: file.metadata.ino(),
            size: file.metadata.size(),
            changed: (file.metadata.mtime(), file.metadata.mtime_nsec()),
        };
        if !self.contains(id) {
            let elf = ElfFile::new(file, process)?;
            if self.files.len() >= MAX_FILES {
                let oldest = self.files.iter().min_by_key(|(_, file)| file.used).map(|(id, _)| *id)?;
                self.files.remove(&oldest);
            }
            self.files.insert(id, elf);
        }
        Some(id)
    }

    pub(super) fn contains(&self, id: FileId) -> bool {
        self.files.contains_key(&id)
    }

    /// Returns the demangled name of the function that contains a file offset.
    pub(super) fn name(&mut self, id: FileId, offset: u64, now: Instant) -> Option<Rc<str>> {
        let file = self.files.get_mut(&id)?;
        file.used = now;
        if let Some(name) = file.names.get(&offset) {
            return name.clone();
        }
        if file.names.len() >= MAX_NAMES_PER_FILE {
            file.names.clear();
        }
        let name = file.resolve(offset);
        file.names.insert(offset, name.clone());
        name
    }

    pub(super) fn close_idle(&mut self, now: Instant) {
        self.files
            .retain(|_, file| now.duration_since(file.used) < IDLE_TIMEOUT);
    }
}
