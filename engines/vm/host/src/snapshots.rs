//! Snapshots on disk. Each is a directory with the state, the memory and metadata. Snapshots taken in panes share one
//! parent directory and record their parent snapshot, so they form a tree.
//!
//! Memory is only consistent with the drives as they were, so a snapshot also holds a copy of each writable drive file.
//! A restored machine writes to a temporary copy of that: clones never share a writable file.

mod drives;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use qd_vm::model::snapshot::{Create, Load, NetworkOverride, SnapshotType, VsockOverride};
use qd_vm::model::{Action, VmConfig};
use qd_vm::{Machine, State};
use serde_json::{Value, json};

use self::drives::{DriveReference, SavedDrives};
use crate::{Instance, names};

const STATE: &str = "state";
const MEMORY: &str = "memory";
const ABOUT: &str = "about.json";

/// Metadata of a stored snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// Its name.
    pub name: String,
    /// The machine that it was taken of.
    pub vm: String,
    /// The parent snapshot.
    pub parent: Option<String>,
    /// The number of ancestors in the tree.
    pub depth: usize,
    /// When it was taken.
    pub at: SystemTime,
    /// Bytes on disk.
    pub bytes: u64,
}

fn about(dir: &Path) -> Value {
    let text = fs::read_to_string(dir.join(ABOUT)).unwrap_or_default();
    serde_json::from_str(&text).unwrap_or_default()
}

/// The request that writes a snapshot into a directory.
fn create(dir: &Path) -> Create {
    Create {
        snapshot_type: SnapshotType::Full,
        snapshot_path: dir.join(STATE).display().to_string(),
        mem_file_path: dir.join(MEMORY).display().to_string(),
    }
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn drive_file(id: &str) -> String {
    format!("drive-{id}")
}

/// The path by which an open file can be opened again.
pub(crate) fn path_of(file: &File) -> String {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd())
}

/// Checks that a snapshot has its files, and returns the paths of the read-only drives that it refers to, by ID.
pub(crate) fn check(dir: &Path) -> Result<BTreeMap<String, String>, String> {
    let about = about(dir);
    let copies = strings(&about["drives"]).map(drive_file);
    for name in [STATE, MEMORY, ABOUT].map(str::to_owned).into_iter().chain(copies) {
        let path = dir.join(name);
        path.metadata()
            .map_err(|e| format!("cannot open snapshot file {}: {e}", path.display()))?;
    }
    let invalid = || format!("invalid snapshot file {}: copy it again", dir.join(ABOUT).display());
    // Without the list of copies, the machine would write to the original drives.
    about.as_object().ok_or_else(invalid)?;
    let references: Option<Vec<DriveReference>> =
        serde_json::from_value(about["read_only_drives"].clone()).map_err(|_| invalid())?;
    let locate = |drive: DriveReference| drive.locate().map(|path| (drive.id, path));
    references.into_iter().flatten().map(locate).collect()
}

/// Restores the snapshot in `dir` into a stopped instance and resumes it. `taps` replace those of the network
/// interfaces, in order. Under another name the machine gets its own vsock socket, `PATH-NAME`.
/// Fails if the files are missing or corrupt, a drive has changed or cannot be copied, or a tap is in use.
pub fn restore(dir: &Path, taps: &[String], instance: &Instance) -> Result<(), String> {
    let references = check(dir)?;
    instance.forget();
    let (about, id) = (about(dir), instance.id());
    let interfaces = strings(&about["interfaces"]).count();
    if taps.len() > interfaces {
        return Err(format!(
            "too many taps: {} given, but {} has {interfaces} network interfaces",
            taps.len(),
            dir.display()
        ));
    }
    let socket = about["vsock"].as_str().filter(|_| about["vm"] != id);
    let overrides = strings(&about["interfaces"])
        .zip(taps)
        .map(|(iface, tap)| NetworkOverride {
            iface_id: iface.to_owned(),
            host_dev_name: tap.clone(),
        });
    let mut load = Load {
        snapshot_path: dir.join(STATE).display().to_string(),
        mem_file_path: Some(dir.join(MEMORY).display().to_string()),
        track_dirty_pages: about["track_dirty_pages"] == true,
        resume_vm: true,
        network_overrides: overrides.collect(),
        vsock_override: socket.map(|s| VsockOverride {
            uds_path: format!("{s}-{id}"),
        }),
        ..Load::default()
    };
    load.drive_overrides.extend(references);
    for drive in strings(&about["drives"]) {
        let path = dir.join(drive_file(drive));
        let failed = |e| format!("cannot copy {}: {e}", path.display());
        // Beside the original if possible, where a reflink works.
        let copy = tempfile::tempfile_in(dir)
            .or_else(|_| tempfile::tempfile())
            .map_err(failed)?;
        File::open(&path)
            .and_then(|from| qd_vm::copy_sparse(&from, &copy))
            .map_err(failed)?;
        load.drive_overrides.insert(drive.to_owned(), path_of(&copy));
        instance.scratch_drives.lock().push(copy);
    }
    instance.act(Action::SnapshotLoad(load)).map_err(|e| e.to_string())?;
    instance.set_snapshot(dir.file_name().map(|name| name.to_string_lossy().into_owned()));
    Ok(())
}

/// Writes the state, the memory and the drives of a paused machine. Returns its configuration too.
fn save_paused(dir: &Path, machine: &Machine) -> Result<(VmConfig, SavedDrives), String> {
    machine.snapshot(&create(dir)).map_err(|e| e.to_string())?;
    Ok((machine.current(), drives::save(dir, machine)?))
}

/// Pauses an instance for [`save_paused`].
fn save(dir: &Path, instance: &Instance) -> Result<(VmConfig, SavedDrives), String> {
    // The lock keeps other requests from resuming the guest or changing a drive between the memory and the drives.
    let _requests = instance.requests.lock();
    let live = instance.stage.live.load_full();
    let live = live.ok_or_else(|| format!("cannot take a snapshot: VM {} is not running", instance.id()))?;
    let machine = live
        .machine
        .kvm_for(crate::host::SNAPSHOTS)
        .map_err(|error| error.to_string())?;
    if live.machine.state() == State::Paused {
        return save_paused(dir, machine);
    }
    live.machine.pause().map_err(|e| e.to_string())?;
    instance.stage.notify_and_wake();
    let saved = save_paused(dir, machine);
    let resumed = live.machine.resume();
    instance.stage.notify_and_wake();
    resumed.map_err(|e| e.to_string()).and(saved)
}

/// Bytes in the 4 KiB pages that differ between two files, and the length of the longer one.
fn changed_bytes(a: &Path, b: &Path) -> io::Result<(u64, u64)> {
    const CHUNK: usize = 1 << 20;
    let (a, b) = (File::open(a)?, File::open(b)?);
    let (a_len, b_len) = (a.metadata()?.len(), b.metadata()?.len());
    let (common, mut changed) = (a_len.min(b_len), a_len.abs_diff(b_len));
    let (mut left, mut right) = (vec![0; CHUNK], vec![0; CHUNK]);
    for at in (0..common).step_by(CHUNK) {
        for (file, buffer) in [(&a, &mut left), (&b, &mut right)] {
            buffer.truncate(usize::try_from(common - at).unwrap_or(CHUNK));
            file.read_exact_at(buffer, at)?;
        }
        let pages = left.chunks(4096).zip(right.chunks(4096));
        changed += pages.filter(|(l, r)| l != r).map(|(l, _)| l.len() as u64).sum::<u64>();
    }
    Ok((changed, a_len.max(b_len)))
}

/// Writes a snapshot of an instance into a new directory. A running machine is paused meanwhile.
///
/// # Errors
/// The machine cannot be paused or a file cannot be written. The directory is then removed.
pub fn write(dir: &Path, instance: &Instance) -> Result<(), String> {
    let at = |e: io::Error| format!("{}: {e}", dir.display());
    if let Some(parent) = dir.parent() {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(parent)
            .map_err(at)?;
    }
    fs::DirBuilder::new().mode(0o700).create(dir).map_err(at)?;
    let done = save(dir, instance).and_then(|(config, drives)| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let text = json!({
            "vm": instance.id(), "parent": instance.snapshot(), "at": now.as_secs(),
            "vsock": config.vsock.as_ref().map(|v| &v.uds_path),
            "drives": drives.copies, "read_only_drives": drives.references,
            "interfaces": Vec::from_iter(config.network_interfaces.iter().map(|n| &n.iface_id)),
            "track_dirty_pages": config.machine_config.as_ref().is_some_and(|m| m.track_dirty_pages),
        });
        qd_os::private::write(dir.join(ABOUT), text.to_string()).map_err(at)
    });
    if done.is_err() {
        let _left = fs::remove_dir_all(dir);
    }
    done
}

/// The directory that stores the snapshots taken in panes.
#[derive(Debug, Clone)]
pub struct SnapshotStore(pub PathBuf);

impl SnapshotStore {
    /// The directory of a snapshot.
    pub fn dir(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Lists all snapshots, each after its parent.
    pub fn all(&self) -> Vec<SnapshotInfo> {
        let read = |entry: fs::DirEntry| {
            let (name, dir) = (entry.file_name().into_string().ok()?, entry.path());
            names::check(&name).ok()?;
            let about = about(&dir);
            let files = fs::read_dir(&dir).ok()?.filter_map(|f| f.ok()?.metadata().ok());
            Some(SnapshotInfo {
                vm: about["vm"].as_str()?.to_owned(),
                parent: about["parent"].as_str().map(str::to_owned),
                depth: 0,
                at: UNIX_EPOCH + Duration::from_secs(about["at"].as_u64()?),
                bytes: files.map(|m| m.blocks() * 512).sum(),
                name,
            })
        };
        let mut rest: Vec<SnapshotInfo> = fs::read_dir(&self.0)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(read)
            .collect();
        rest.sort_by(|a, b| (a.at, &a.name).cmp(&(b.at, &b.name)));
        let known: Vec<String> = rest.iter().map(|k| k.name.clone()).collect();
        // A snapshot is a root if its parent is missing or is itself.
        let roots = |k: &SnapshotInfo| k.parent.as_ref().is_none_or(|p| !known.contains(p) || *p == k.name);
        let mut out: Vec<SnapshotInfo> = Vec::new();
        while !rest.is_empty() {
            let first = rest.iter().position(roots).unwrap_or(0);
            let mut stack = vec![(rest.remove(first), 0)];
            while let Some((mut one, depth)) = stack.pop() {
                one.depth = depth;
                let children: Vec<SnapshotInfo> = rest
                    .extract_if(.., |k| k.parent.as_deref() == Some(one.name.as_str()))
                    .collect();
                stack.extend(children.into_iter().rev().map(|c| (c, depth + 1)));
                out.push(one);
            }
        }
        out
    }

    /// Takes a snapshot of an instance and returns its name.
    pub fn take(&self, instance: &Instance) -> Result<String, String> {
        let mut names = (1..100_000).map(|n| format!("{}-s{n}", instance.id()));
        let name = names.find(|n| !self.dir(n).exists()).ok_or("too many snapshots")?;
        write(&self.dir(&name), instance)?;
        instance.set_snapshot(Some(name.clone()));
        Ok(name)
    }

    /// Summarizes how much of the memory and of each drive differs between a snapshot and its parent.
    /// Fails if it has no parent, or a file cannot be read.
    pub fn diff(&self, name: &str) -> Result<String, String> {
        let about = about(&self.dir(name));
        let parent = about["parent"].as_str().filter(|p| self.dir(p).exists());
        let parent = parent.ok_or_else(|| format!("{name} has no parent to compare with"))?;
        let mut parts = Vec::new();
        for file in [MEMORY.to_owned()]
            .into_iter()
            .chain(strings(&about["drives"]).map(drive_file))
        {
            let (changed, total) = changed_bytes(&self.dir(parent).join(&file), &self.dir(name).join(&file))
                .map_err(|e| format!("cannot compare {file} of {parent} and {name}: {e}"))?;
            parts.push(format!(
                "{file} {} of {}",
                qd_core::Bytes(changed),
                qd_core::Bytes(total)
            ));
        }
        Ok(format!("changed since {parent}: {}", parts.join(", ")))
    }

    /// Deletes a snapshot. Machines restored from it keep running.
    /// Fails if the name is invalid or the directory cannot be removed.
    pub fn remove(&self, name: &str) -> Result<(), String> {
        names::check(name)?;
        fs::remove_dir_all(self.dir(name)).map_err(|e| format!("cannot delete snapshot {name}: {e}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_form_a_tree_despite_bad_metadata() {
        let dir = tempfile::tempdir().unwrap();
        let shelf = SnapshotStore(dir.path().to_owned());
        for (name, parent, at) in [
            ("c", "a", 3),
            ("a", "gone", 1),
            ("b", "c", 4),
            ("d", "a", 2),
            ("e", "f", 5),
            ("f", "e", 6),
        ] {
            fs::create_dir(shelf.dir(name)).unwrap();
            let text = json!({ "vm": "m", "parent": parent, "at": at });
            fs::write(shelf.dir(name).join(ABOUT), text.to_string()).unwrap();
        }
        fs::create_dir(shelf.dir("broken")).unwrap();
        let all: Vec<_> = shelf.all().into_iter().map(|k| (k.name, k.depth)).collect();
        let wanted = [("a", 0), ("d", 1), ("c", 1), ("b", 2), ("e", 0), ("f", 1)];
        assert_eq!(all, wanted.map(|(n, d)| (n.to_owned(), d)));
        shelf.remove("a").unwrap();
        assert!(shelf.remove("../x").is_err() && shelf.all().iter().all(|k| k.name != "a"));
    }
}
