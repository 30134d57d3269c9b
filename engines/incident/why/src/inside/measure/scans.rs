//! Finds the large file or directory through which running threads read.

use std::{collections::BTreeMap, path::Path};

use qd_inspect::{ProcessDir, fields::value};
use rustix::fs::{Dir, FileType, Mode, OFlags};

use super::{others::is_readable, procfs::Descriptors};
use crate::inside::observation::{Observation, Scan};

const MAX_FILES: usize = 12;
const MAX_COUNTED_ENTRIES: usize = 50_000;
pub(super) const MIN_FILE_BYTES: u64 = 4 << 20;

#[derive(Default)]
pub(super) struct Scans {
    /// The last path and offset, by pid and descriptor.
    offsets: BTreeMap<(u32, u32), (String, Option<u64>)>,
    files: BTreeMap<String, Scan>,
    directories: BTreeMap<String, Scan>,
}

impl Scans {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.directories.is_empty()
    }

    /// Counts the files of a process that were opened or have moved since its previous call.
    pub(super) fn add(&mut self, pid: u32, descriptors: &Descriptors, is_first: bool) {
        self.offsets
            .retain(|key, _| key.0 != pid || descriptors.targets.contains_key(&key.1));
        let process = ProcessDir::new(pid);
        for (fd, path) in descriptors.files().take(MAX_FILES) {
            let Some(file) = process.attributes(&format!("fd/{fd}")) else {
                continue;
            };
            let scans = match FileType::from_raw_mode(file.stx_mode.into()) {
                FileType::Directory => &mut self.directories,
                FileType::RegularFile if file.stx_size >= MIN_FILE_BYTES => &mut self.files,
                _ => continue,
            };
            let info = process.text(&format!("fdinfo/{fd}"));
            let state = (path.clone(), value(&info, "pos"));
            let has_moved = self.offsets.insert((pid, fd), state.clone()) != Some(state) && !is_first;
            // SQLite keeps its file open and locked, and reads it without moving the offset.
            if (has_moved || info.contains(" READ ")) && is_readable(&info) {
                let scan = scans.entry(path.clone()).or_default();
                *scan = Scan {
                    path: path.clone(),
                    size: file.stx_size,
                    rounds: scan.rounds + 1,
                };
            }
        }
    }

    pub(super) fn finish(self, pid: u32, seen: &mut Observation) {
        seen.file = self
            .files
            .into_values()
            .max_by_key(|it| it.size.saturating_mul(it.rounds.into()));
        let all = || self.directories.values();
        let rounds_under = |root: &Path| {
            all()
                .filter(|it| Path::new(&it.path).starts_with(root))
                .map(|it| it.rounds)
                .sum::<u32>()
        };
        // The walk of a tree is seen in many directories, so the result is the deepest one that contains most of them.
        let total = rounds_under(Path::new("/"));
        let mut roots = all()
            .max_by_key(|it| it.rounds)
            .into_iter()
            .flat_map(|it| Path::new(&it.path).ancestors());
        seen.directory = roots.find(|it| rounds_under(it) * 4 >= total * 3).map(|root| {
            let (path, flags) = (
                root.display().to_string(),
                OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::NOATIME,
            );
            let directory = rustix::fs::open(
                ProcessDir::new(pid).root_path(&path),
                flags | OFlags::CLOEXEC,
                Mode::empty(),
            );
            let size = directory
                .and_then(Dir::new)
                .map_or(0, |it| it.skip(2).take(MAX_COUNTED_ENTRIES).count());
            Scan {
                path,
                size: size as u64,
                rounds: rounds_under(root),
            }
        });
    }
}
