//! `/tmp/perf-PID.map`, in which JIT compilers list their functions as `START SIZE NAME`.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{Read, Seek, SeekFrom},
    os::unix::fs::MetadataExt,
    path::Path,
    rc::Rc,
    time::Duration,
};

use super::files::RegularFile;
use crate::frame;

/// The amount that one update reads. A larger file takes several updates.
const MAX_READ_BYTES: u64 = 8 << 20;
const MAX_MEMORY_BYTES: usize = 32 << 20;
/// The estimated memory of an entry besides its name.
const ENTRY_BYTES: usize = 64;

/// The functions of one process. A later entry replaces those that it overlaps, since JIT compilers reuse memory.
#[derive(Default)]
pub(super) struct PerfMap {
    /// The end address and frame name, by start address.
    functions: BTreeMap<u64, (u64, Rc<str>)>,
    inode: u64,
    position: u64,
    bytes: usize,
}

impl PerfMap {
    /// Reads the lines that were appended since the last call. `age` is the time since the process started.
    pub(super) fn update(&mut self, process: &Path, age: Duration) -> Option<()> {
        let status = std::fs::read(process.join("status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let values = |key| {
            Some(
                status
                    .lines()
                    .find_map(|line| line.strip_prefix(key))?
                    .split_whitespace(),
            )
        };
        // The file is named after the PID in the process's own namespace.
        let pid: u32 = values("NStgid:")
            .or_else(|| values("Tgid:"))?
            .next_back()?
            .parse()
            .ok()?;
        let found = RegularFile::open_in_root(process, Path::new(&format!("/tmp/perf-{pid}.map")))?;
        let (metadata, owner) = (&found.metadata, found.metadata.uid());
        let is_trusted = owner == 0 || values("Uid:")?.any(|uid| uid.parse() == Ok(owner));
        // An older file was left by another process with the same PID.
        let is_stale = metadata
            .modified()
            .ok()?
            .elapsed()
            .is_ok_and(|unchanged| unchanged > age);
        if !is_trusted || is_stale {
            return None;
        }
        if metadata.ino() != self.inode || metadata.len() < self.position {
            *self = Self {
                inode: metadata.ino(),
                ..Self::default()
            };
        }
        let (mut file, mut bytes) = (File::open(found.path()).ok()?, Vec::new());
        file.seek(SeekFrom::Start(self.position)).ok()?;
        file.take(MAX_READ_BYTES).read_to_end(&mut bytes).ok()?;
        let complete = bytes.iter().rposition(|byte| *byte == b'\n')? + 1;
        self.position += complete as u64;
        for line in String::from_utf8_lossy(&bytes[..complete]).lines() {
            self.insert(line);
        }
        Some(())
    }

    fn insert(&mut self, line: &str) -> Option<()> {
        let mut fields = line.splitn(3, ' ');
        let mut hex = || u64::from_str_radix(fields.next()?.trim_start_matches("0x"), 16).ok();
        let start = hex()?;
        let end = start.checked_add(hex().filter(|size| *size > 0)?)?;
        let name = format!("{}{}", frame::bounded(fields.next()?), frame::JIT_SUFFIX);
        while let Some((&old_start, (old_end, old_name))) = self.functions.range(..end).next_back()
            && *old_end > start
        {
            self.bytes -= old_name.len() + ENTRY_BYTES;
            self.functions.remove(&old_start);
        }
        if self.bytes < MAX_MEMORY_BYTES {
            self.bytes += name.len() + ENTRY_BYTES;
            self.functions.insert(start, (end, name.into()));
        }
        Some(())
    }

    pub(super) fn name(&self, address: u64) -> Option<Rc<str>> {
        let (_, (end, name)) = self.functions.range(..=address).next_back()?;
        (address < *end).then(|| Rc::clone(name))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.functions.is_empty()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_entries_replace_those_that_they_overlap() {
        let mut map = PerfMap::default();
        let lines = "100 20 old\n0x120 0x10 LazyCompile:*kept a.js:1\nnonsense\nf0 18 new\nffffffffffffffff 2 wraps";
        for line in lines.lines() {
            map.insert(line);
        }
        let name = |address| map.name(address).map(|name| name.to_string());
        assert_eq!(name(0x100).unwrap(), "new_[j]");
        assert_eq!(name(0x110), None);
        assert_eq!(name(0x12f).unwrap(), "LazyCompile:*kept a.js:1_[j]");
        assert_eq!(name(0x130), None);
    }
}
