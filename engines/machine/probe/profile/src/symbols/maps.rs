//! The executable mappings of a process, from `/proc/PID/maps`.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt, path::PathBuf};

use crate::frame::ANONYMOUS;

/// An executable mapping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Mapping {
    pub(super) start: u64,
    pub(super) end: u64,
    /// The file offset of `start`.
    pub(super) offset: u64,
    /// The device of the file's file system.
    pub(super) device: u64,
    /// The file's inode number; 0 for anonymous memory.
    pub(super) inode: u64,
    /// The path without ` (deleted)`, or a name such as `[vdso]`. It is empty for anonymous memory.
    pub(super) path: PathBuf,
}

impl Mapping {
    /// Parses a line. Returns `None` unless it describes executable memory.
    pub(super) fn parse(line: &[u8]) -> Option<Self> {
        let mut fields = line.splitn(6, |byte| *byte == b' ');
        let mut next = || str::from_utf8(fields.next()?).ok();
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let (start, end) = next()?.split_once('-')?;
        next().filter(|permissions| permissions.contains('x'))?;
        let (offset, (major, minor), inode) = (next()?, next()?.split_once(':')?, next()?);
        let path = fields.next().unwrap_or_default().trim_ascii_start();
        Some(Self {
            start: hex(start)?,
            end: hex(end)?,
            offset: hex(offset)?,
            device: rustix::fs::makedev(hex(major)? as u32, hex(minor)? as u32),
            inode: inode.parse().ok()?,
            path: OsStr::from_bytes(path.strip_suffix(b" (deleted)").unwrap_or(path)).into(),
        })
    }

    /// Returns the file's name, `vdso` for `[vdso]`, or `anonymous`.
    pub(super) fn name(&self) -> String {
        let name = self.path.file_name().map_or(ANONYMOUS.into(), OsStr::to_string_lossy);
        let special = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
        special.unwrap_or(&name).to_owned()
    }

    /// Returns whether the code is in anonymous memory, or in a memory file, which some JIT compilers map twice.
    pub(super) fn is_generated(&self) -> bool {
        let path = self.path.as_os_str().as_bytes();
        let prefixes = ["[anon:", "/memfd:doublemapper", "/memfd:vmem", "/dev/zero"];
        path.is_empty() || prefixes.iter().any(|prefix| path.starts_with(prefix.as_bytes()))
    }

    /// Returns whether the file is glibc, musl or their dynamic loader, which start threads and programs.
    pub(super) fn is_c_library(&self) -> bool {
        let name = self.path.file_name().unwrap_or_default().as_bytes();
        [
            "libc.",
            "libc-2.",
            "libpthread.",
            "libpthread-2.",
            "ld-linux",
            "ld-musl",
            "ld-2.",
        ]
        .iter()
        .any(|prefix| name.starts_with(prefix.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_executable_lines_are_parsed() {
        let line = b"55d0-55f0 r-xp 00002000 fe:00 131   /opt/my app/a b (deleted)";
        let mapping = Mapping::parse(line).unwrap();
        assert_eq!(
            (mapping.start, mapping.end, mapping.offset, mapping.inode),
            (0x55d0, 0x55f0, 0x2000, 131)
        );
        assert_eq!(mapping.name(), "a b");
        let name = |line: &str| Mapping::parse(line.as_bytes()).map(|mapping| mapping.name());
        assert_eq!(name("10-20 rwxp 00000000 00:00 0 ").unwrap(), "anonymous");
        assert_eq!(name("10-20 r-xp 00000000 00:00 0    [vdso]").unwrap(), "vdso");
        assert_eq!(name("10-20 rw-p 00000000 00:00 0    [stack]"), None);
        assert_eq!(name(""), None);
    }
}
