//! Replaces the text of a file so that a failure leaves the old text.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc, RwLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use anyhow::Context;
use qd_search_live::replace::copy_metadata;
use ruff_linter::source_kind::{SourceError, SourceKind};
use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGXFSZ},
    iterator::Signals,
};

static NEXT_NAME: AtomicUsize = AtomicUsize::new(0);
static HAS_FAILED: AtomicBool = AtomicBool::new(false);
/// Held for reading during each replacement, and for writing to end the process on a signal.
static REPLACING: RwLock<()> = RwLock::new(());

/// Returns whether a replacement failed, which is an error even with `--exit-zero` or `--fix-only`.
pub(crate) fn has_failed() -> bool {
    HAS_FAILED.load(Ordering::Relaxed)
}

/// The only writer of source files.
pub(crate) struct SourceWriter {
    /// The canonical paths that `--watch` follows by their inodes.
    watched: Vec<PathBuf>,
}

impl SourceWriter {
    /// Installs handlers so that a signal ends the process only between replacements. Ignored signals stay ignored.
    pub(crate) fn new(watched: &[PathBuf]) -> anyhow::Result<Self> {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let ignored = mask
            .and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
            .unwrap_or(0);
        let stops = [SIGHUP, SIGINT, SIGQUIT, SIGTERM].into_iter();
        let install = || {
            // A write beyond the file size limit then fails with an error.
            signal_hook::flag::register(SIGXFSZ, Arc::default())?;
            let mut signals = Signals::new(stops.filter(|signal| ignored & (1 << (signal - 1)) == 0))?;
            std::thread::Builder::new().spawn(move || {
                for signal in signals.forever() {
                    let _idle = REPLACING.write();
                    let _ = signal_hook::low_level::emulate_default_handler(signal);
                }
            })
        };
        install().context("cannot install signal handlers")?;
        let watched = watched.iter().filter_map(|path| path.canonicalize().ok()).collect();
        Ok(Self { watched })
    }

    /// Writes Python or Markdown as it is, and a notebook as JSON.
    pub(crate) fn write_source(&self, path: &Path, source: &SourceKind) -> Result<(), SourceError> {
        let mut bytes = Vec::new();
        source.write(&mut bytes)?;
        Ok(self.write(path, &bytes)?)
    }

    /// Replaces the text of a writable file. A failure after opening it is also printed, since some modes hide errors.
    pub(crate) fn write(&self, path: &Path, new: &[u8]) -> io::Result<()> {
        let mut file = OpenOptions::new().write(true).open(path)?;
        if !file.metadata()?.is_file() {
            return file.write_all(new);
        }
        let result = path.canonicalize().and_then(|target| {
            let _replacing = REPLACING.read();
            replace(&target, &file, &fs::read(&target)?, new, self.watched.contains(&target))
        });
        result.inspect_err(|error| {
            HAS_FAILED.store(true, Ordering::Relaxed);
            let message = qd_os::text::escape_line(&format!("error: cannot write {}: {error}", path.display()));
            let _ = writeln!(io::stderr(), "{message}");
        })
    }
}

/// Replaces `old` by `new` in `file`, which is open for writing at `path`.
///
/// The text is staged beside the file and renamed. The file is overwritten instead if `keeps_inode` is set, if it has
/// hard links or is a mount point, if its owner or attributes cannot be copied, or if its directory is not writable.
fn replace(path: &Path, file: &File, old: &[u8], new: &[u8], keeps_inode: bool) -> io::Result<()> {
    if old == new {
        return Ok(());
    }
    let metadata = file.metadata()?;
    let (staged_path, mut staged) = loop {
        let number = NEXT_NAME.fetch_add(1, Ordering::Relaxed);
        let name = path.with_file_name(format!(".qd-lint-{}-{number}.tmp", std::process::id()));
        match OpenOptions::new().write(true).create_new(true).mode(0o600).open(&name) {
            Ok(staged) => break (name, staged),
            Err(error) => match error.kind() {
                io::ErrorKind::AlreadyExists => {}
                io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                    return overwrite(file, old, new);
                }
                _ => return Err(error),
            },
        }
    };
    let written = staged.write_all(new).and_then(|()| flush_remote(&staged));
    let is_renamable = written.is_ok() && !keeps_inode && metadata.nlink() <= 1;
    if is_renamable && copy_metadata(file, &metadata, &staged).is_ok() && fs::rename(&staged_path, path).is_ok() {
        return Ok(());
    }
    // The staged text remains until the end, as a copy in case of SIGKILL.
    let result = written.and_then(|()| overwrite(file, old, new));
    let _ = fs::remove_file(staged_path);
    result
}

/// Waits for a network file system to accept the data, since it reports a full disk only then.
fn flush_remote(file: &File) -> io::Result<()> {
    // ext4, XFS, Btrfs, tmpfs, overlayfs, F2FS and ZFS reserve space during the write.
    const LOCAL: [u32; 7] = [
        0xEF53,
        0x5846_5342,
        0x9123_683E,
        0x0102_1994,
        0x794C_7630,
        0xF2F5_2010,
        0x2FC1_2FC1,
    ];
    let is_local = rustix::fs::fstatfs(file).is_ok_and(|system| LOCAL.contains(&(system.f_type as u32)));
    if is_local { Ok(()) } else { file.sync_data() }
}

/// Writes the part beyond the old length first, so that a lack of space shows before any old byte is lost.
fn overwrite(file: &File, old: &[u8], new: &[u8]) -> io::Result<()> {
    let (head, tail) = new.split_at(new.len().min(old.len()));
    let write = || {
        file.write_all_at(tail, head.len() as u64)?;
        flush_remote(file)?;
        file.write_all_at(head, 0)?;
        file.set_len(new.len() as u64)
    };
    write().inspect_err(|_| {
        let _ = file.set_len(old.len() as u64);
        let _ = file.write_all_at(old, 0);
    })
}
