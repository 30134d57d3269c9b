//! Mount tables, as in /proc/PID/mountinfo.

use std::{
    collections::{HashMap, HashSet},
    ffi::OsString,
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
};

use crate::{fields::lossy, kernel::PROCFS};

/// A line of a mount table.
#[derive(Debug, Clone, PartialEq)]
pub struct Mount {
    /// The kernel's ID of it.
    pub id: u64,
    parent: u64,
    /// The device number of its files.
    pub device: u64,
    /// The directory of the file system that is mounted.
    pub root: PathBuf,
    /// The mount point.
    pub point: PathBuf,
    /// The type of the file system, such as `ext4`.
    pub kind: String,
    /// The device or server.
    pub source: String,
    /// The options of the file system, as opposed to those of this mount.
    pub options: String,
    /// Whether writes are refused.
    pub is_read_only: bool,
    /// Whether the file system refuses writes although it is mounted for them.
    pub has_failed: bool,
    /// Whether its path leads to it, and not into a mount that covers it.
    pub is_visible: bool,
    /// Whether it, or a mount on the way to it, is served by a FUSE daemon.
    pub needs_fuse: bool,
}

impl Mount {
    /// Returns whether the file system has an option.
    pub fn has_option(&self, name: &str) -> bool {
        has_option(&self.options, name)
    }

    /// Returns whether this is /proc with the option `hidepid`.
    pub fn hides_processes(&self) -> bool {
        let is_procfs = self.is_visible && self.kind == "proc" && self.point == Path::new(PROCFS);
        is_procfs && self.options.contains("hidepid=")
    }

    /// Returns whether the text of an fstab mounts it for writing at boot.
    pub fn is_writable_in(&self, fstab: &str) -> bool {
        fstab
            .lines()
            .any(|line| match Vec::from_iter(line.split_ascii_whitespace())[..] {
                [source, point, _, options, ..] if !source.starts_with('#') => {
                    self.point == Path::new(&OsString::from_vec(unescape(point.as_bytes())))
                        && !["ro", "noauto", "bind"].iter().any(|name| has_option(options, name))
                }
                _ => false,
            })
    }
}

fn has_option(options: &str, name: &str) -> bool {
    options.split(',').any(|option| option == name)
}

/// Parses a mountinfo file, skipping invalid lines.
pub fn parse(text: &[u8]) -> Vec<Mount> {
    let mut mounts: Vec<Mount> = text.split(|byte| *byte == b'\n').filter_map(parse_line).collect();
    let by_id: HashMap<u64, &Mount> = mounts.iter().map(|mount| (mount.id, mount)).collect();
    // A mount on top of `/` covers nothing, because path lookup starts below it.
    let attached = mounts.iter().filter(|mount| mount.point != Path::new("/"));
    let attached: HashSet<(u64, &Path)> = attached.map(|mount| (mount.parent, &*mount.point)).collect();
    let is_below_sibling = |mount: &Mount| {
        mount
            .point
            .ancestors()
            .skip(1)
            .any(|path| attached.contains(&(mount.parent, path)))
    };
    let classify = |mount: &Mount| {
        const MAX_DEPTH: usize = 64;
        let chain = || std::iter::successors(Some(mount), |mount| by_id.get(&mount.parent).copied()).take(MAX_DEPTH);
        let is_visible = !attached.contains(&(mount.id, &*mount.point)) && !chain().any(is_below_sibling);
        (
            is_visible,
            chain().any(|mount| mount.kind.starts_with("fuse") || mount.kind == "virtiofs"),
        )
    };
    let classes: Vec<_> = mounts.iter().map(classify).collect();
    for (mount, class) in mounts.iter_mut().zip(classes) {
        (mount.is_visible, mount.needs_fuse) = class;
    }
    mounts
}

fn parse_line(line: &[u8]) -> Option<Mount> {
    let mut words = line.split(|byte| *byte == b' ');
    let mut text = || str::from_utf8(words.next()?).ok();
    let (id, parent) = (text()?.parse().ok()?, text()?.parse().ok()?);
    let (major, minor) = text()?.split_once(':')?;
    let mut path = || Some(PathBuf::from(OsString::from_vec(unescape(words.next()?))));
    let (root, point) = (path()?, path()?);
    let mount_options = words.next()?;
    let mut words = words
        .skip_while(|word| *word != b"-")
        .skip(1)
        .map(|word| lossy(unescape(word)));
    let (kind, source, options) = (words.next()?, words.next()?, words.next().unwrap_or_default());
    let is_mounted_writable = !mount_options.starts_with(b"ro");
    // Recent kernels keep `rw` after an error in ext4 and add an option. Otherwise only the superblock becomes `ro`.
    let has_failed = is_mounted_writable
        && (has_option(&options, "emergency_ro")
            || has_option(&options, "shutdown")
            || has_option(&options, "ro") && source.starts_with("/dev/"));
    Some(Mount {
        id,
        parent,
        device: rustix::fs::makedev(major.parse().ok()?, minor.parse().ok()?),
        root,
        point,
        is_read_only: !is_mounted_writable || has_failed || has_option(&options, "ro"),
        has_failed,
        kind,
        source,
        options,
        is_visible: true,
        needs_fuse: false,
    })
}

/// Decodes octal escapes such as `\040`.
fn unescape(mut word: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(word.len());
    loop {
        word = match word {
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', rest @ ..] => {
                bytes.push(((a - b'0') << 6) | ((b - b'0') << 3) | (c - b'0'));
                rest
            }
            [byte, rest @ ..] => {
                bytes.push(*byte);
                rest
            }
            [] => return bytes,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fstab_shows_whether_a_mount_is_meant_to_be_writable() {
        let mounts = parse(br"2 1 8:1 / /my\040data ro - ext4 /dev/sda1 ro");
        for (fstab, is_writable) in [
            (r"UUID=1 /my\040data/ ext4 errors=remount-ro 0 1", true),
            (r"UUID=1 /my\040data ext4 noatime,ro 0 1", false),
            (r"#UUID=1 /my\040data ext4 defaults", false),
            ("UUID=1 / ext4 defaults\nbad", false),
        ] {
            assert_eq!(mounts[0].is_writable_in(fstab), is_writable, "{fstab}");
        }
    }
}
