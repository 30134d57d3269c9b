//! The address space of one process between two execs.

use std::{
    path::{Path, PathBuf},
    rc::Rc,
    time::{Duration, Instant},
};

use qd_os::process::{Field, Stat};
use rustix::time::{ClockId, clock_gettime};

use super::{
    files::{FileCache, FileId},
    maps::Mapping,
    perf_map::PerfMap,
};

/// The memory map is read again after this time, since libraries can be unloaded and others loaded in their place.
const MAPS_MAX_AGE: Duration = Duration::from_secs(1);
const PERF_MAP_MAX_AGE: Duration = Duration::from_millis(100);
/// Reading a large memory map may take at most one part in this many of the time.
const MAPS_COST_FACTOR: u32 = 20;
const MAX_MAPPINGS: usize = 8192;

/// The identity of an address space. It changes when the process execs or its PID is reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct ImageId {
    /// The PID in our namespace; 0 for a process outside it.
    pub(crate) pid: u32,
    /// The kernel's `self_exec_id`, which counts execs.
    pub(crate) execs: u32,
    /// The start time in nanoseconds since boot.
    pub(crate) started: u64,
    /// The values of `startcode`, `endcode` and `startstack` in `/proc/PID/stat`.
    pub(crate) layout: [u64; 3],
}

enum FileState {
    Unopened,
    Open(FileId),
    Unreadable,
}

struct Region {
    mapping: Mapping,
    /// The frame for addresses without a symbol: `[libc.so.6]`.
    placeholder: Rc<str>,
    file: FileState,
}

/// A resolved address.
pub(super) struct Location {
    pub(super) symbol: Option<Rc<str>>,
    pub(super) placeholder: Rc<str>,
    pub(super) is_in_c_library: bool,
}

pub(super) struct Process {
    id: ImageId,
    /// The `/proc` directory from which the memory map was read.
    dir: PathBuf,
    regions: Vec<Region>,
    maps_read: Option<Instant>,
    maps_cost: Duration,
    perf_map: PerfMap,
    perf_map_read: Option<Instant>,
    pub(super) used: Instant,
}

impl Process {
    pub(super) fn new(id: ImageId, now: Instant) -> Self {
        Self {
            id,
            dir: PathBuf::new(),
            regions: Vec::new(),
            maps_read: None,
            maps_cost: Duration::ZERO,
            perf_map: PerfMap::default(),
            perf_map_read: None,
            used: now,
        }
    }

    /// Reads the memory map if it is old or lacks the sampled instruction. A failure keeps the previous map.
    pub(super) fn refresh(&mut self, tid: u32, instruction: u64, now: Instant) {
        self.used = now;
        let is_known = self.regions.is_empty() || self.find(instruction).is_some();
        let max_age = if is_known { MAPS_MAX_AGE } else { Duration::ZERO };
        let max_age = max_age.max(self.maps_cost * MAPS_COST_FACTOR);
        if self.maps_read.is_some_and(|read| now.duration_since(read) < max_age) {
            return;
        }
        let cpu_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let before = cpu_time();
        // The directory of a main thread that has exited is empty, while those of the other threads are not.
        let mut dirs = [self.id.pid, tid]
            .into_iter()
            .map(|id| PathBuf::from(format!("/proc/{id}")));
        if let Some((mappings, dir)) = dirs.find_map(|dir| Some((read_maps(&dir, self.id)?, dir))) {
            let regions = mappings.into_iter().map(|mapping| self.region(mapping)).collect();
            (self.regions, self.dir) = (regions, dir);
        }
        // The cost of a small map is negligible, and a starting process changes it quickly.
        self.maps_cost = cpu_time()
            .saturating_sub(before)
            .saturating_sub(Duration::from_millis(1));
        self.maps_read = Some(now);
    }

    /// Creates a region, which keeps its open file if the mapping is unchanged.
    fn region(&self, mapping: Mapping) -> Region {
        let old = self.find(mapping.start).map(|index| &self.regions[index]);
        let file = match old.filter(|old| old.mapping == mapping).map(|old| &old.file) {
            Some(FileState::Open(id)) => FileState::Open(*id),
            _ if mapping.inode == 0 => FileState::Unreadable,
            _ => FileState::Unopened,
        };
        Region {
            placeholder: format!("[{}]", mapping.name()).into(),
            mapping,
            file,
        }
    }

    fn find(&self, address: u64) -> Option<usize> {
        let index = self.regions.partition_point(|region| region.mapping.end <= address);
        (self.regions.get(index)?.mapping.start <= address).then_some(index)
    }

    /// Resolves an address. Returns `None` unless it is in executable memory.
    pub(super) fn locate(&mut self, address: u64, files: &mut FileCache, now: Instant) -> Option<Location> {
        let index = self.find(address)?;
        let Region { mapping, file, .. } = &mut self.regions[index];
        if matches!(file, FileState::Unopened) || matches!(file, FileState::Open(id) if !files.contains(*id)) {
            *file = files
                .open(&self.dir, mapping)
                .map_or(FileState::Unreadable, FileState::Open);
        }
        let symbol = match file {
            FileState::Open(id) => files.name(*id, (address - mapping.start).wrapping_add(mapping.offset), now),
            _ => self.jit_name(address, now),
        };
        let region = &self.regions[index];
        Some(Location {
            symbol,
            placeholder: Rc::clone(&region.placeholder),
            is_in_c_library: region.mapping.is_c_library(),
        })
    }

    fn jit_name(&mut self, address: u64, now: Instant) -> Option<Rc<str>> {
        if self
            .perf_map_read
            .is_none_or(|read| now.duration_since(read) >= PERF_MAP_MAX_AGE)
        {
            let uptime = Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
            // Some file systems round timestamps down to a second.
            let age = (uptime + Duration::from_secs(1)).saturating_sub(Duration::from_nanos(self.id.started));
            self.perf_map.update(&self.dir, age);
            self.perf_map_read = Some(now);
        }
        self.perf_map.name(address)
    }

    pub(super) fn has_c_library(&self) -> bool {
        self.regions.iter().any(|region| region.mapping.is_c_library())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.regions.len() * 256 + self.perf_map.memory_bytes()
    }
}

/// Reads the executable mappings, unless the process has exited or has replaced the address space `id`.
fn read_maps(dir: &Path, id: ImageId) -> Option<Vec<Mapping>> {
    let maps = std::fs::read(dir.join("maps")).ok()?;
    let lines = maps.split(|byte| *byte == b'\n');
    let mappings: Vec<_> = lines.filter_map(Mapping::parse).take(MAX_MAPPINGS).collect();
    // This is read second, so that it reveals an exec before or during the first read.
    let stat = std::fs::read(dir.join("stat")).ok()?;
    let stat = Stat::parse(&stat)?;
    let fields = [Field::CodeStart, Field::CodeEnd, Field::StackStart];
    let layout: Vec<u64> = fields.into_iter().filter_map(|field| stat.get(field)).collect();
    // CAP_PERFMON can read another user's map, but the layout is then hidden. The end of the code still identifies it.
    let is_same = if layout == [1, 1, 0] {
        mappings
            .iter()
            .any(|mapping| (mapping.start..=mapping.end).contains(&id.layout[1]))
    } else {
        layout == id.layout
    };
    (is_same && !mappings.is_empty()).then_some(mappings)
}
