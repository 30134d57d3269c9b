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
use qd_kit::format;
use qd_probe_profile::{Batch, CallTree, Profile};

/// A published profile. Each change makes a copy, so that readers need no lock.
#[derive(Clone, Default)]
pub(super) struct Snapshot {
    pub(super) profile: Arc<Profile>,
    /// Increases with every change.
    pub(super) version: u64,
    /// Increases when the tree is replaced, which makes the IDs of its nodes invalid.
    pub(super) generation: u64,
}

#[derive(Default)]
struct State {
    snapshot: Snapshot,
    is_busy: bool,
    /// The outcome of the last job, until the view takes it.
    outcome: Option<Result<String, String>>,
}

#[derive(Clone, Default)]
pub(super) struct ProfileStore(Arc<Mutex<State>>);

impl ProfileStore {
    pub(super) fn snapshot(&self) -> Snapshot {
        self.0.lock().snapshot.clone()
    }

    /// Adds a line of `qd probe profile --json`. The lock is not held while the tree is copied.
    pub(super) fn add_line(&self, line: &str) {
        let Ok(batch) = serde_json::from_str::<Batch>(line) else {
            return;
        };
        let mut next = self.snapshot();
        Arc::make_mut(&mut next.profile).add(&batch);
        next.version += 1;
        let mut state = self.0.lock();
        // A batch that overlaps a reset is dropped with the older samples.
        if state.snapshot.generation == next.generation {
            std::mem::swap(&mut state.snapshot, &mut next);
        }
    }

    pub(super) fn replace(&self, profile: Profile) {
        let snapshot = &mut self.0.lock().snapshot;
        snapshot.profile = Arc::new(profile);
        snapshot.version += 1;
        snapshot.generation += 1;
    }

    pub(super) fn take_outcome(&self) -> Option<Result<String, String>> {
        self.0.lock().outcome.take()
    }

    /// Starts replacing the profile with a file of folded stacks.
    pub(super) fn load(&self, path: &Path, wake: &Wake) -> Result<(), String> {
        let (store, path) = (self.clone(), path.to_owned());
        self.spawn(wake, move || {
            let tree = CallTree::from_folded_file(&path);
            store.replace(
                tree.map_err(|error| format!("cannot read {}: {error}", path.display()))?
                    .into(),
            );
            Ok(String::new())
        })
    }

    /// Starts writing folded stacks to a new file.
    pub(super) fn export(&self, profile: Arc<Profile>, path: PathBuf, wake: &Wake) -> Result<(), String> {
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
    fn spawn(&self, wake: &Wake, job: impl FnOnce() -> Result<String, String> + Send + 'static) -> Result<(), String> {
        if std::mem::replace(&mut self.0.lock().is_busy, true) {
            return Err("a file is still being read or written".to_owned());
        }
        let (store, wake) = (self.clone(), Arc::clone(wake));
        let thread = std::thread::Builder::new()
            .name("profile-file".to_owned())
            .spawn(move || {
                let outcome = job();
                let mut state = store.0.lock();
                (state.is_busy, state.outcome) = (false, Some(outcome));
                drop(state);
                wake();
            });
        thread.map(drop).map_err(|error| {
            self.0.lock().is_busy = false;
            format!("cannot start a thread: {error}")
        })
    }
}
