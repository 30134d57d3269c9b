//! The profile that a child process or a file supplies, and its export. The work is done off the session's thread.

use std::{
    fs::File,
    io::BufWriter,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use qd_core::Wake;
use qd_kit::{Refused, format};
use qd_probe_profile::{Batch, CallTree, Profile};

/// A published profile. A change copies it if the view still holds it.
#[derive(Clone, Default)]
pub(super) struct Snapshot {
    pub(super) profile: Arc<Profile>,
    /// Increases with every change.
    pub(super) version: u64,
    /// Increases when the tree is replaced, which makes the IDs of its nodes invalid.
    pub(super) generation: u64,
}

/// The state of the thread that reads or writes a file.
#[derive(Default)]
struct Job {
    is_running: bool,
    /// The message or error of the last job, until the view takes it.
    outcome: Option<Result<String, String>>,
}

#[derive(Clone, Default)]
pub(super) struct ProfileStore {
    snapshot: Arc<Mutex<Snapshot>>,
    job: Arc<Mutex<Job>>,
}

impl ProfileStore {
    /// Returns `None` during a change, after which the pane is drawn again.
    pub(super) fn snapshot(&self) -> Option<Snapshot> {
        Some(self.snapshot.try_lock()?.clone())
    }

    /// Adds a line of `qd probe profile --json`.
    pub(super) fn add_line(&self, line: &str) {
        if let Ok(batch) = serde_json::from_str::<Batch>(line) {
            let mut snapshot = self.snapshot.lock();
            Arc::make_mut(&mut snapshot.profile).add(&batch);
            snapshot.version += 1;
        }
    }

    pub(super) fn replace(&self, profile: Profile) {
        let mut snapshot = self.snapshot.lock();
        snapshot.profile = Arc::new(profile);
        snapshot.version += 1;
        snapshot.generation += 1;
    }

    pub(super) fn take_outcome(&self) -> Option<Result<String, String>> {
        self.job.lock().outcome.take()
    }

    /// Starts replacing the profile with a file of folded stacks.
    pub(super) fn load(&self, path: &Path, wake: &Wake) -> Result<(), Refused> {
        let (store, path) = (self.clone(), path.to_owned());
        self.spawn(wake, move || {
            let tree = CallTree::from_folded_file(&path);
            let tree = tree.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            store.replace(tree.into());
            Ok(String::new())
        })
    }

    /// Starts writing folded stacks to a new file.
    pub(super) fn export(&self, profile: Arc<Profile>, path: PathBuf, wake: &Wake) -> Result<(), Refused> {
        self.spawn(wake, move || {
            let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
            let written = file.and_then(|file| {
                let written = profile.tree.write_folded(BufWriter::new(file));
                written.inspect_err(|_| drop(std::fs::remove_file(&path)))
            });
            written.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
            let samples = format::plural(profile.tree.samples(), "sample");
            Ok(format!("exported {samples} to {}", path.display()))
        })
    }

    /// Runs one job at a time, so that a hung file system holds at most one thread.
    fn spawn(&self, wake: &Wake, job: impl FnOnce() -> Result<String, String> + Send + 'static) -> Result<(), Refused> {
        if std::mem::replace(&mut self.job.lock().is_running, true) {
            return Err("a file is still being read or written".into());
        }
        let (store, wake) = (self.clone(), Arc::clone(wake));
        let thread = std::thread::Builder::new()
            .name("profile-file".to_owned())
            .spawn(move || {
                let outcome = job();
                *store.job.lock() = Job {
                    is_running: false,
                    outcome: Some(outcome),
                };
                wake();
            });
        thread.map(drop).map_err(|error| {
            self.job.lock().is_running = false;
            Refused(format!("cannot start a thread: {error}"))
        })
    }
}
