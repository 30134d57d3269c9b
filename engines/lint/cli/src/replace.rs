//! Replaces the text of a file so that a failure leaves the old text.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
};

use qd_search_live::replace::copy_metadata;

static NEXT_NAME: AtomicUsize = AtomicUsize::new(0);

/// Replaces `old` by `new` in `file`, which is open for writing at `path`.
///
/// The text is staged beside the file and renamed. The file is overwritten instead if `keeps_inode` is set, if it has
/// hard links or is a mount point, if its owner or attributes cannot be copied, or if its directory is not writable.
pub(crate) fn replace(path: &Path, file: &File, old: &[u8], new: &[u8], keeps_inode: bool) -> io::Result<()> {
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
