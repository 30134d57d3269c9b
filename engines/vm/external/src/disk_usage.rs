//! Measures a disk's image, and the file system that holds it.

use std::{
    fs,
    io::Read,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::Path,
};

use crate::{
    Disk, FileSystem,
    files::{open, read},
};

/// Fills in the sizes of a disk, as far as they can be read. It takes no lock on the image.
pub(crate) fn measure(disk: &mut Disk) {
    let Ok(file) = fs::metadata(&disk.path) else { return };
    let mut length = Some(file.len());
    if file.file_type().is_block_device() {
        let (major, minor) = (rustix::fs::major(file.rdev()), rustix::fs::minor(file.rdev()));
        let sectors = read(format!("/sys/dev/block/{major}:{minor}/size")).unwrap_or_default();
        length = sectors.trim().parse::<u64>().ok().map(|count| count * 512);
    } else {
        disk.used_bytes = Some(file.blocks() * 512);
        disk.file_system = file_system(Path::new(&disk.path), file.dev());
    }
    let mut header = [0; 32];
    if disk.format.as_deref() == Some("raw") {
        disk.size_bytes = length;
    } else if open(&disk.path).and_then(|mut it| it.read_exact(&mut header)).is_ok() && header.starts_with(b"QFI\xfb") {
        disk.format.get_or_insert_with(|| "qcow2".to_owned());
        disk.size_bytes = header.last_chunk().copied().map(u64::from_be_bytes);
    }
}

/// Returns the first place at which a device is mounted for us.
fn first_mount(device: u64) -> Option<String> {
    let number = format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device));
    let mounts = read("/proc/self/mountinfo").ok()?;
    let mount = mounts.lines().find(|line| line.split(' ').nth(2) == Some(&number))?;
    Some(mount.split(' ').nth(4)?.replace("\\040", " "))
}

fn file_system(path: &Path, device: u64) -> Option<FileSystem> {
    let space = rustix::fs::statvfs(path).ok().filter(|it| it.f_blocks > 0)?;
    let resolved = path.canonicalize().ok().filter(|_| !path.starts_with("/proc"));
    let is_on_it = |path: &&Path| fs::metadata(path).is_ok_and(|it| it.dev() == device);
    let top = resolved
        .as_deref()
        .unwrap_or(path)
        .ancestors()
        .take_while(is_on_it)
        .last()?;
    let outside_jail = path.starts_with("/proc").then(|| first_mount(device)).flatten();
    Some(FileSystem {
        mount_point: outside_jail.unwrap_or_else(|| top.display().to_string()),
        available_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        device,
    })
}
