//! Finds the copies of OpenSSL that the traced processes use, and attaches the uprobes to them.

use std::{
    collections::HashMap,
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use qd_probe_loader::{LoadError, Probe};

use crate::uprobes::{Library, Uprobes};

/// Besides the executable, files with one of these in their names are searched for the functions.
const LIBRARY_NAMES: [&str; 3] = ["ssl", "libnode", "libpython"];
const RESCAN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PROCESSES_PER_SCAN: usize = 32;
const MAX_FILES: usize = 4096;
const MAX_LIBRARIES: usize = 16;

/// An executable mapping of a file.
#[derive(Debug, PartialEq)]
pub(crate) struct Mapping<'a> {
    range: &'a str,
    offset: &'a str,
    device: &'a str,
    inode: &'a str,
    path: &'a str,
}

impl<'a> Mapping<'a> {
    /// Parses a line of `/proc/PID/maps`.
    pub(crate) fn parse(line: &'a str) -> Option<Self> {
        let [range, permissions, offset, device, inode, path] = line.splitn(6, ' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let path = path.trim_start();
        (permissions.contains('x') && path.starts_with('/')).then_some(Self {
            range,
            offset,
            device,
            inode,
            path,
        })
    }

    /// Returns the offset in the file of an address, if this mapping contains it.
    pub(crate) fn file_offset(&self, address: u64) -> Option<u64> {
        let (start, end) = self.range.split_once('-')?;
        let [start, end, offset] = [start, end, self.offset].map(|hex| u64::from_str_radix(hex, 16).ok());
        (address < end?).then_some(address.checked_sub(start?)? + offset?)
    }

    /// Returns a path to the mapped file, also if it is in a container or an upgrade has replaced it.
    fn locate(&self, pid: u32) -> Option<PathBuf> {
        let (start, end) = self.range.split_once('-')?;
        let (start, end) = (start.trim_start_matches('0'), end.trim_start_matches('0'));
        let paths = [
            format!("/proc/{pid}/map_files/{start}-{end}"),
            format!("/proc/{pid}/root{}", self.path),
        ];
        paths.into_iter().map(PathBuf::from).find(|path| path.is_file())
    }
}

pub(crate) struct TlsProbes {
    /// The paths of the files with uprobes.
    pub(crate) libraries: Vec<String>,
    files: Vec<Library>,
    pub(crate) uprobes: Uprobes,
    /// The devices and inodes of the files that have been searched, and whether each has the functions.
    searched: HashMap<(String, String), bool>,
    /// The processes that the current round has yet to scan.
    unscanned: Vec<u32>,
    scanned_at: Instant,
}

impl TlsProbes {
    pub(crate) fn start(probe: &mut Probe) -> Result<Self, LoadError> {
        let mut probes = Self {
            libraries: Vec::new(),
            files: Vec::new(),
            uprobes: Uprobes::load(probe)?,
            searched: HashMap::new(),
            unscanned: Vec::new(),
            scanned_at: Instant::now(),
        };
        for pid in probe.target_pids() {
            probes.scan(pid, probe)?;
        }
        Ok(probes)
    }

    /// Attaches the uprobes again after [`Uprobes::detach`].
    pub(crate) fn resume(&mut self, probe: &mut Probe) -> Result<(), LoadError> {
        let mut files = self.files.iter();
        files.try_for_each(|file| self.uprobes.attach(file, probe).map(drop))
    }

    /// Looks at some of the processes again, since they may start other programs or load the library late.
    pub(crate) fn rescan(&mut self, probe: &mut Probe) -> Result<(), LoadError> {
        if self.scanned_at.elapsed() < RESCAN_INTERVAL {
            return Ok(());
        }
        if self.unscanned.is_empty() {
            self.unscanned = probe.target_pids();
        }
        for pid in self
            .unscanned
            .split_off(self.unscanned.len().saturating_sub(MAX_PROCESSES_PER_SCAN))
        {
            self.scan(pid, probe)?;
        }
        self.scanned_at = Instant::now();
        Ok(())
    }

    /// Attaches to the libraries of a process. Returns whether it has any that is traced.
    pub(crate) fn scan(&mut self, pid: u32, probe: &mut Probe) -> Result<bool, LoadError> {
        let (Ok(maps), Ok(executable)) = (
            fs::read(format!("/proc/{pid}/maps")),
            fs::read_link(format!("/proc/{pid}/exe")),
        ) else {
            return Ok(false);
        };
        let mut is_traced = false;
        for mapping in String::from_utf8_lossy(&maps).lines().filter_map(Mapping::parse) {
            let name = mapping.path.rsplit('/').next().unwrap_or_default();
            let is_candidate =
                executable.as_os_str() == mapping.path || LIBRARY_NAMES.iter().any(|part| name.contains(part));
            let key = (mapping.device.to_owned(), mapping.inode.to_owned());
            let is_full = self.searched.len() >= MAX_FILES || self.libraries.len() >= MAX_LIBRARIES;
            is_traced |= self.searched.get(&key) == Some(&true);
            if !is_candidate || is_full || self.searched.contains_key(&key) {
                continue;
            }
            let Some(file) = mapping.locate(pid).and_then(|path| fs::File::open(path).ok()) else {
                continue;
            };
            let library = Library::new(file);
            let has_functions = self.uprobes.attach(&library, probe)?;
            self.searched.insert(key, has_functions);
            if has_functions {
                is_traced = true;
                self.files.push(library);
                self.libraries.push(mapping.path.to_owned());
            }
        }
        Ok(is_traced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_executable_mappings_of_files_are_parsed() {
        let line = "7f1000-7f2000 r-xp 0001f000 fe:00 42        /opt/my app/libssl.so.3 (deleted)";
        let mapping = Mapping::parse(line).unwrap();
        assert_eq!(
            (mapping.inode, mapping.path),
            ("42", "/opt/my app/libssl.so.3 (deleted)")
        );
        let offsets = [0x7f0fff, 0x7f1010, 0x7f2000].map(|address| mapping.file_offset(address));
        assert_eq!(offsets, [None, Some(0x1f010), None]);
        assert_eq!(Mapping::parse(&line.replace("r-xp", "r--p")), None);
        assert_eq!(Mapping::parse("7f1000-7f2000 r-xp 00000000 00:00 0      [vdso]"), None);
    }
}
