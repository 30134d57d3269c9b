//! Stores each host's last outcome of a command, for `--retry`.
//!
//! The file's name is a digest of the command, its input and the inventories' paths. Its lines are `OUTCOME HOST`, and
//! a host's last one counts. `unknown` is written before the command starts, so the file is right if qd is killed.

use std::{
    collections::BTreeMap,
    fs::{File, TryLockError},
    io::{self, Read, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use qd_fleet::RunInput;
use qd_os::{
    clock::{ClockFile, ClockHistory, ClockReading},
    lock::LockGuard,
    private,
};
use sha2::{Digest, Sha256};

use super::outcome::Outcome;

const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

pub(super) struct Journal {
    path: PathBuf,
    file: LockGuard,
    is_lost: AtomicBool,
    /// The outcomes before this run, or `None` while another qd runs the same command.
    pub(super) earlier: Option<BTreeMap<String, Outcome>>,
}

fn file_name(command: &str, input: Option<&RunInput>, inventories: &[PathBuf]) -> io::Result<String> {
    let mut digest = Sha256::new_with_prefix(format!("{command}\0{}\0", inventories.len()));
    for path in inventories {
        digest.update(format!("{}\0", path.canonicalize().as_ref().unwrap_or(path).display()));
    }
    match input {
        Some(RunInput::Bytes(bytes)) => digest.update(bytes.as_slice()),
        Some(RunInput::File(file, range)) => {
            let info = file.metadata()?;
            digest.update(format!(
                "{} {}.{} {range:?}",
                info.ino(),
                info.mtime(),
                info.mtime_nsec()
            ));
        }
        _ => {}
    }
    Ok(hex::encode(digest.finalize()))
}

fn remove_expired(directory: &Path, history: &ClockHistory) -> io::Result<()> {
    for entry in directory.read_dir()?.flatten() {
        let age = entry
            .metadata()
            .and_then(|info| Ok(history.file_age(info.modified()?, &info)));
        if age.is_ok_and(|age| age > MAX_AGE) {
            let _removed_by_another_run = std::fs::remove_file(entry.path());
        }
    }
    Ok(())
}

fn line(host: &str, outcome: Outcome) -> String {
    format!("{} {host}\n", outcome.as_str())
}

/// Returns the outcomes, and removes the lines that later ones have replaced. A damaged file has none.
fn compact(mut file: &File) -> io::Result<BTreeMap<String, Outcome>> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let parse = |line: &str| {
        let (outcome, host) = line.strip_suffix('\n')?.split_once(' ')?;
        Some((
            host.to_owned(),
            Outcome::ALL.into_iter().find(|it| it.as_str() == outcome)?,
        ))
    };
    let entries: Option<Vec<_>> = String::from_utf8_lossy(&bytes)
        .split_inclusive('\n')
        .map(parse)
        .collect();
    let mut outcomes = BTreeMap::new();
    outcomes.extend(entries.unwrap_or_default());
    file.set_len(0)?;
    file.write_all(String::from_iter(outcomes.iter().map(|(host, outcome)| line(host, *outcome))).as_bytes())?;
    Ok(outcomes)
}

impl Journal {
    pub(super) fn open(command: &str, input: Option<&RunInput>, inventories: &[PathBuf]) -> io::Result<Self> {
        let state = qd_os::xdg::STATE
            .find()
            .ok_or_else(|| io::Error::other("HOME is not set"))?;
        let directory = state.join("quarterdeck/fleet-runs");
        private::create_dir_all(&directory)?;
        let mut clock = ClockFile::in_directory(&state.join("quarterdeck"));
        remove_expired(&directory, clock.record(ClockReading::now()))?;
        let path = directory.join(file_name(command, input, inventories)?);
        let file = private::options().read(true).append(true).create(true).open(&path)?;
        let earlier = match file.try_lock() {
            Ok(()) => Some(compact(&file)?),
            Err(TryLockError::WouldBlock) => None,
            Err(TryLockError::Error(error)) => return Err(error),
        };
        file.lock_shared()?;
        Ok(Self {
            path,
            file: LockGuard(file),
            is_lost: false.into(),
            earlier,
        })
    }

    /// Appends an outcome. If that fails, it removes the file, since an outdated one could repeat the command.
    pub(super) fn record(&self, host: &str, outcome: Outcome) {
        if (&self.file.0).write_all(line(host, outcome).as_bytes()).is_err() {
            self.is_lost.store(true, Ordering::Relaxed);
            let _already_removed = std::fs::remove_file(&self.path);
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.is_lost.load(Ordering::Relaxed)
    }
}
