//! Writes a merged tree to a directory.

use std::{collections::HashMap, fs::File, io, os::fd::OwnedFd, path::Path};

use rustix::{
    fs::{self, AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Timespec, Timestamps, Uid, XattrFlags},
    io::Errno,
};

use crate::{Context, Entry, EntryKind, MergedTree, Result};

/// Counts of what the user's privileges or the file system did not allow.
#[derive(Default)]
struct Losses {
    owners: usize,
    devices: usize,
    xattrs: usize,
}

/// Moves the tree into `root`, an empty private directory on the file system of its contents. Returns notices of losses.
pub(crate) fn write_tree(tree: MergedTree, root: &Path) -> Result<Vec<String>> {
    let root_dir = File::open(root).context("open", root)?;
    let (mut losses, mut first_paths, mut created) = (Losses::default(), HashMap::new(), Vec::new());
    let image_path = |entry: &Entry| Path::new("/").join(&entry.path);
    for entry in tree.entries() {
        let first_path = first_paths.get(&entry.inode).copied();
        let is_device = matches!(entry.kind, EntryKind::CharDevice { .. } | EntryKind::BlockDevice { .. });
        match create(&tree, &root_dir, entry, first_path) {
            Err(Errno::PERM) if is_device => losses.devices += 1,
            Ok(()) if first_path.is_none() => {
                first_paths.insert(entry.inode, entry.path.as_path());
                created.push(entry);
            }
            other => other.context("unpack the image's", &image_path(entry))?,
        }
    }
    // Children come first, so that a directory becomes read-only and gets its time last.
    for entry in created.into_iter().rev() {
        set_metadata(&root_dir, root, entry, &mut losses)
            .context("set the metadata of the image's", &image_path(entry))?;
    }
    let notices = [
        (losses.owners, "owners replaced by the current user"),
        (losses.devices, "devices skipped"),
        (losses.xattrs, "extended attributes skipped"),
    ];
    let notices = notices.into_iter().filter(|&(count, _)| count > 0);
    Ok(notices
        .map(|(count, text)| format!("{text}: {count} (not permitted for this user or file system)"))
        .collect())
}

/// Opens an entry's parent and returns it with the entry's name.
fn open_parent<'a>(root: &File, entry: &'a Entry) -> rustix::io::Result<(OwnedFd, &'a Path)> {
    let parent = Path::new(".").join(entry.path.parent().unwrap_or(&entry.path));
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_SYMLINKS;
    let name = entry.path.file_name().map_or(Path::new("."), Path::new);
    Ok((fs::openat2(root, parent, flags, Mode::empty(), resolve)?, name))
}

fn create(tree: &MergedTree, root: &File, entry: &Entry, first_path: Option<&Path>) -> rustix::io::Result<()> {
    let (parent, name) = open_parent(root, entry)?;
    if let Some(first_path) = first_path {
        return fs::linkat(root, first_path, &parent, name, AtFlags::empty());
    }
    let node = |kind, major, minor| fs::mknodat(&parent, name, kind, Mode::RUSR, fs::makedev(major, minor));
    match entry.kind {
        EntryKind::Directory if entry.path.as_os_str().is_empty() => Ok(()),
        EntryKind::Directory => fs::mkdirat(&parent, name, Mode::RWXU),
        EntryKind::File { .. } => {
            let contents = tree.contents_path(entry.inode).ok_or(Errno::NOENT)?;
            fs::renameat(fs::CWD, contents, &parent, name)
        }
        EntryKind::Symlink { ref target } => fs::symlinkat(target, &parent, name),
        EntryKind::CharDevice { major, minor } => node(FileType::CharacterDevice, major, minor),
        EntryKind::BlockDevice { major, minor } => node(FileType::BlockDevice, major, minor),
        EntryKind::Fifo => node(FileType::Fifo, 0, 0),
    }
}

/// Sets the owner first, because that clears setuid bits and capabilities.
fn set_metadata(root: &File, root_path: &Path, entry: &Entry, losses: &mut Losses) -> io::Result<()> {
    let (parent, name) = open_parent(root, entry)?;
    let (uid, gid, mut mode) = (
        Uid::from_raw_unchecked(entry.uid),
        Gid::from_raw_unchecked(entry.gid),
        entry.mode,
    );
    let owned = match entry.uid.max(entry.gid) {
        // The kernel takes this ID to mean "unchanged".
        u32::MAX => Err(Errno::INVAL),
        _ => fs::chownat(&parent, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW),
    };
    match owned {
        Err(Errno::PERM | Errno::INVAL) => {
            losses.owners += 1;
            // The program would run as the wrong user.
            mode &= if entry.kind == EntryKind::Directory {
                0o7777
            } else {
                0o1777
            };
        }
        other => other?,
    }
    let time = Timespec {
        tv_sec: entry.mtime,
        tv_nsec: entry.mtime_nanos.into(),
    };
    let times = Timestamps {
        last_access: time,
        last_modification: time,
    };
    fs::utimensat(&parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?;
    for (key, value) in &entry.xattrs {
        match fs::lsetxattr(root_path.join(&entry.path), &key[..], value, XattrFlags::empty()) {
            Err(Errno::PERM | Errno::ACCESS | Errno::NOTSUP) => losses.xattrs += 1,
            other => other?,
        }
    }
    if !matches!(entry.kind, EntryKind::Symlink { .. }) {
        fs::chmodat(&parent, name, Mode::from_raw_mode(mode), AtFlags::empty())?;
    }
    Ok(())
}

/// Opens a regular file below `root`, resolving symbolic links as after `chroot`.
pub(crate) fn open_in_root(root: &Path, path: &Path) -> io::Result<File> {
    let root = File::open(root)?;
    let open = |flags: OFlags| {
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        let attempt = || fs::openat2(&root, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve);
        // A rename anywhere on the system interrupts the resolution of `..`.
        let mut attempts = std::iter::repeat_with(attempt).take(1000);
        let result = attempts.find(|result| !matches!(result, Err(Errno::AGAIN)));
        result.unwrap_or(Err(Errno::AGAIN)).map(File::from)
    };
    // Opening a device has side effects, and opening a FIFO blocks.
    if !open(OFlags::PATH)?.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    Ok(open(OFlags::RDONLY)?)
}
