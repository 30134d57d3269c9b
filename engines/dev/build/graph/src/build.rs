//! The steps of one action: hash, look up, run, check and store.

mod claim;
mod preview;
mod remote;

use std::{
    cell::Cell,
    collections::{BTreeMap, HashSet},
    io::{self, ErrorKind, Write},
    os::unix::process::ExitStatusExt,
    path::Path,
    process::ExitStatus,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Instant, SystemTime},
};

use parking_lot::Mutex;

use crate::{
    Action, ActionResult, ActionState, CancelToken, Command, Digest, Event, FileKind, Graph, Observer, Operation,
    Reason, RemoteCache, RemoteError, ResultSource, RunOptions, archive,
    claims::Claims,
    disk::{self, TempPath},
    files::{File, Listing, Workspace},
    hash,
    incremental::tsc,
    key::Key,
    nesting::Parents,
    outputs::{self, OutputArea, RestoreOutcome, UncleanError},
    owners::Owners,
    process::{Launch, LogBuffer, Watchdog},
    store::{Entry, Store},
};

/// The shared state of one build or dry run.
pub(crate) struct Build<'a> {
    pub(crate) graph: &'a Graph,
    options: &'a RunOptions,
    observer: &'a dyn Observer,
    pub(crate) cancel: CancelToken,
    pub(crate) workspace: Workspace,
    pub(crate) owners: Owners,
    pub(crate) store: Store,
    /// `None` in a dry run, and if the state directory is not writable.
    pub(crate) claims: Option<Claims>,
    parents: Parents,
    /// The IDs of the actions that failed, and of those that ran although a dependency did.
    tainted: Mutex<HashSet<&'a str>>,
    /// For each action that succeeded, the digest and the inputs that its dependents inherit.
    results: Vec<OnceLock<(Digest, Listing)>>,
    /// For each restored action, a file among its outputs that a clean build may not have. Its dependents can read that
    /// file although their keys do not cover it.
    leftovers: Vec<OnceLock<String>>,
    is_remote_cache_down: AtomicBool,
    is_remote_executor_down: AtomicBool,
    reported: Mutex<HashSet<&'static str>>,
}

impl<'a> Build<'a> {
    pub(crate) fn new(
        graph: &'a Graph,
        options: &'a RunOptions,
        observer: &'a dyn Observer,
        cancel: CancelToken,
    ) -> Self {
        let workspace = Workspace::open(graph.root(), cancel.clone());
        Self {
            graph,
            options,
            observer,
            cancel,
            owners: Owners::open(&workspace.state),
            workspace,
            store: Store::new(&graph.root().join(&options.cache_directory), options),
            claims: None,
            parents: Parents::parse(&options.parents),
            tainted: Mutex::default(),
            results: vec![OnceLock::new(); graph.actions().len()],
            leftovers: vec![OnceLock::new(); graph.actions().len()],
            is_remote_cache_down: AtomicBool::new(false),
            is_remote_executor_down: AtomicBool::new(false),
            reported: Mutex::default(),
        }
    }

    fn warn(&self, id: Option<&str>, message: &str) {
        self.observer.on_event(Event::Warning { id, message });
    }

    /// Warns of the first failure of an operation on a directory.
    pub(crate) fn warn_once(&self, operation: &'static str, directory: &Path, result: io::Result<()>) {
        if let Err(error) = result
            && self.reported.lock().insert(operation)
        {
            self.warn(None, &format!("cannot {operation} {}: {error}", directory.display()));
        }
    }

    pub(crate) fn check_state(&self, result: io::Result<()>) {
        self.warn_once("write the build state in", &self.workspace.state, result);
    }

    /// Turns a remote's error into a warning and `None`, or into a failure if the build is remote only.
    fn tolerate<T>(&self, id: &str, is_down: &AtomicBool, result: Result<T, RemoteError>) -> io::Result<Option<T>> {
        match result {
            Ok(value) => return Ok(Some(value)),
            Err(_) if self.cancel.is_cancelled() => {}
            Err(error) if self.options.remote_only => return Err(io::Error::other(error)),
            Err(RemoteError::Unavailable(_)) if is_down.swap(true, Ordering::Relaxed) => {}
            Err(RemoteError::Unavailable(cause)) => self.warn(None, &format!("{cause}; building locally")),
            Err(error) => self.warn(Some(id), &error.to_string()),
        }
        Ok(None)
    }

    fn remote_cache(&self) -> Option<&dyn RemoteCache> {
        self.options
            .remote_cache
            .as_deref()
            .filter(|_| !self.is_remote_cache_down.load(Ordering::Relaxed))
    }

    fn area(&self, index: usize) -> OutputArea<'_> {
        OutputArea {
            workspace: &self.workspace,
            owners: &self.owners,
            graph: self.graph,
            index,
        }
    }

    /// Returns the key, unless an inherited result is unknown.
    fn key(&self, index: usize, inputs: &Listing) -> Option<Key> {
        let action = &self.graph.actions()[index];
        let mut dependencies = BTreeMap::new();
        for &other in self.graph.dependencies(index).iter().filter(|_| action.inherits_keys) {
            dependencies.insert(self.graph.actions()[other].id.as_str(), self.results[other].get()?.0);
        }
        Some(Key::new(action, inputs, &dependencies))
    }

    fn is_cacheable(&self, action: &Action) -> bool {
        action.is_cacheable && !self.tainted.lock().contains(action.id.as_str())
    }

    pub(crate) fn launch(&self, action: &Action, key: Digest) -> io::Result<Launch> {
        Ok(Launch {
            id: action.id.clone(),
            key,
            root: self.graph.root().to_owned(),
            parents: self.parents.for_action(self.graph.root(), action)?,
            control: self.options.control.clone(),
        })
    }

    /// Returns the reason not to look into the caches.
    fn bypass(&self, action: &Action) -> Option<Reason> {
        if action.is_persistent || !self.is_cacheable(action) {
            return Some(Reason::NotCacheable);
        }
        self.options.force.then_some(Reason::Forced)
    }

    /// Performs an action. For a persistent command, it only computes the key and returns the state `Running`.
    /// It calls `before_wait` before it waits for a command, a server or another build.
    pub(crate) fn perform(&self, index: usize, before_wait: &dyn Fn()) -> ActionResult {
        let (action, mut started) = (&self.graph.actions()[index], Instant::now());
        let mut result = ActionResult {
            id: action.id.clone(),
            started: Some(SystemTime::now()),
            ..ActionResult::default()
        };
        let is_tainted = |id: &String| self.tainted.lock().contains(id.as_str());
        if action.dependencies.iter().any(is_tainted) {
            self.tainted.lock().insert(&action.id);
        }
        let outcome = self.claim(index, before_wait).and_then(|()| {
            (started, result.started) = (Instant::now(), Some(SystemTime::now()));
            self.try_perform(index, &mut result, before_wait)
        });
        if let Err(error) = outcome {
            result.fail(&error, &self.cancel);
            self.tainted.lock().insert(&action.id);
            self.results[index].get_or_init(Default::default);
        }
        result.duration = Some(started.elapsed());
        result
    }

    fn try_perform(&self, index: usize, result: &mut ActionResult, before_wait: &dyn Fn()) -> io::Result<()> {
        let (action, area) = (&self.graph.actions()[index], self.area(index));
        let inputs = area.inputs()?;
        let key = self
            .key(index, &inputs)
            .ok_or_else(|| io::Error::other("a dependency has no result"))?;
        (result.key, result.state) = (Some(key.digest), ActionState::Succeeded);
        let entry = match &action.operation {
            Operation::None => Entry::default(),
            Operation::Write {
                path,
                content,
                is_executable,
            } => {
                if self.is_written(action)? {
                    self.report_hit(result, ResultSource::LocalCache, &[]);
                } else {
                    (result.reasons, result.source) = (
                        key.explain(&self.workspace.state, &action.id),
                        Some(ResultSource::Local),
                    );
                    self.observer.on_event(Event::Started {
                        id: &action.id,
                        key: key.digest,
                        reasons: &result.reasons,
                    });
                    area.create_parents(path)?;
                    let location = self.workspace.resolve(path);
                    disk::remove_all(&location)
                        .and_then(|()| outputs::create_file(&location, *is_executable)?.write_all(content))
                        .map_err(disk::context("write", path))?;
                    self.workspace.invalidate();
                }
                Entry::default()
            }
            Operation::Run(_) if action.is_persistent => {
                (result.state, result.reasons) = (ActionState::Running, vec![Reason::NotCacheable]);
                return Ok(());
            }
            Operation::Run(command) => {
                if self.remote_cache().is_some() {
                    before_wait();
                }
                match self.restore(&area, &key, &inputs, result)? {
                    Some(entry) => entry,
                    None => {
                        before_wait();
                        self.run(&area, command, key.digest, &inputs, result)?
                    }
                }
            }
        };
        if result.source.is_some() {
            self.check_state(key.record(&self.workspace.state, &action.id));
        }
        if self.options.lists_outputs {
            result.outputs = entry.files.iter().map(|file| file.path.clone()).collect();
        }
        let is_inherited = self
            .graph
            .dependents(index)
            .iter()
            .any(|&other| self.graph.actions()[other].inherits_keys);
        let digest = Entry {
            key: key.digest,
            ..entry
        }
        .result_digest();
        self.results[index].get_or_init(|| (digest, if is_inherited { inputs } else { Listing::default() }));
        Ok(())
    }

    /// Returns whether the file of an [`Operation::Write`] is already correct.
    fn is_written(&self, action: &Action) -> io::Result<bool> {
        let Operation::Write {
            path,
            content,
            is_executable,
        } = &action.operation
        else {
            return Ok(false);
        };
        let kind = if *is_executable {
            FileKind::Executable
        } else {
            FileKind::Regular
        };
        Ok(self
            .workspace
            .file(path, false)?
            .is_some_and(|file| file.kind == kind && file.digest == hash::digest(content)))
    }

    fn report_hit(&self, result: &mut ActionResult, source: ResultSource, log: &[u8]) {
        (result.state, result.source, result.reasons) = (ActionState::Cached, Some(source), Vec::new());
        self.observer.on_event(Event::Restored {
            id: &result.id,
            key: result.key.unwrap_or_default(),
            source,
        });
        log.chunks(64 << 10)
            .for_each(|bytes| self.observer.on_event(Event::Log { id: &result.id, bytes }));
    }

    /// Restores the action from the local or the remote cache. After a miss, `result` has the reasons.
    fn restore(
        &self,
        area: &OutputArea<'_>,
        key: &Key,
        inputs: &Listing,
        result: &mut ActionResult,
    ) -> io::Result<Option<Entry>> {
        let action = &self.graph.actions()[area.index];
        if let Some(reason) = self
            .bypass(action)
            .or_else(|| area.check_no_links().err().map(|_| Reason::NotCacheable))
        {
            result.reasons.push(reason);
            return Ok(None);
        }
        let mut apply = |entry: io::Result<Option<Entry>>, blobs: &Path, source| {
            let restored =
                entry.and_then(|entry| entry.map(|it| Ok((area.restore(&it, blobs, inputs)?, it))).transpose());
            match restored {
                Ok(None) => {}
                Ok(Some((RestoreOutcome::Restored { leftover }, entry))) => {
                    if let Some(path) = leftover {
                        self.leftovers[area.index].get_or_init(|| path);
                    }
                    result.saved = Some(entry.duration);
                    self.report_hit(result, source, &entry.log);
                    return Some(entry);
                }
                Ok(Some((RestoreOutcome::Conflict(reason), _))) => result.reasons = vec![reason],
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    result.reasons = vec![Reason::CorruptEntry(error.to_string())];
                    let place = if source == ResultSource::RemoteCache {
                        "remote "
                    } else {
                        ""
                    };
                    self.warn(Some(&action.id), &format!("corrupt {place}cache entry: {error}"));
                }
                Err(error) => self.warn_once("restore outputs from", &self.store.directory, Err(error)),
            }
            None
        };
        let (local, state) = (self.store.directory.join("blobs"), &self.workspace.state);
        if self.options.reads_local_cache
            && !self.options.remote_only
            && let Some(entry) = apply(self.store.get(&key.digest, true), &local, ResultSource::LocalCache)
        {
            return Ok(Some(entry));
        }
        if let Some(remote) = self.remote_cache()
            && let Ok(staging) = TempPath::directory(state)
            && let download = staging.0.join("archive")
            && let response = remote.get(&key.digest, &download, &self.cancel)
            && self.tolerate(&action.id, &self.is_remote_cache_down, response)? == Some(true)
        {
            let entry = archive::unpack(&download, &key.digest, self.options.max_cache_size, &staging.0);
            let entry = entry.map_err(|it| {
                if it.raw_os_error().is_some() {
                    it
                } else {
                    disk::corrupt(it.to_string())
                }
            });
            if let Some(entry) = apply(entry.map(Some), &staging.0, ResultSource::RemoteCache) {
                self.store_locally(&entry);
                return Ok(Some(entry));
            }
        }
        if result.reasons.is_empty() {
            result.reasons = key.explain(state, &action.id);
        }
        Ok(None)
    }

    fn store_locally(&self, entry: &Entry) {
        if self.options.writes_local_cache && !self.options.no_cache && !self.options.remote_only {
            self.warn_once(
                "write to the cache",
                &self.store.directory,
                self.store.put(entry, &self.workspace),
            );
        }
    }

    fn run(
        &self,
        area: &OutputArea<'_>,
        command: &Command,
        key: Digest,
        inputs: &Listing,
        result: &mut ActionResult,
    ) -> io::Result<Entry> {
        let action = &self.graph.actions()[area.index];
        let id = action.id.as_str();
        if self.cancel.is_cancelled() {
            return Err(ErrorKind::Interrupted.into());
        }
        // A server's action cache may still have the result, so the start is reported only after its miss.
        let (is_started, reasons) = (Cell::new(false), &result.reasons);
        let start = || {
            if !is_started.replace(true) {
                self.observer.on_event(Event::Started { id, key, reasons });
            }
        };
        if self.remote_executor(action).is_none() {
            start();
        }
        let guard = area
            .prepare(inputs, &result.reasons)
            .inspect_err(|_| self.workspace.invalidate())?;
        let barrier = disk::timestamp_barrier();
        let (started, mut log) = (Instant::now(), LogBuffer::default());
        let mut on_output = |bytes: &[u8]| {
            log.push(bytes);
            self.observer.on_event(Event::Log { id, bytes });
        };
        // The watchdog lives until the outputs have an owner.
        let mut watchdog = None;
        let outcome = self
            .run_remotely(area, command, inputs, key, &start, &mut on_output)
            .transpose()
            .unwrap_or_else(|| {
                start();
                let watchdog = watchdog.insert(Watchdog::spawn(guard.open_marker())?);
                Ok((
                    watchdog.run(command, &self.launch(action, key)?, &self.cancel, &mut on_output)?,
                    ResultSource::Local,
                ))
            });
        let duration = started.elapsed();
        self.workspace.invalidate();
        let collected = area.collect(guard, inputs);
        drop(watchdog);
        let (status, source) = outcome?;
        result.source = Some(source);
        result.set_status(status, &self.cancel)?;
        if source == ResultSource::RemoteCache {
            (result.state, result.reasons) = (ActionState::Cached, Vec::new());
        }
        let (entry, cleanness) = collected?;
        let entry = Entry {
            key,
            duration,
            log: log.finish(),
            ..entry
        };
        if let Some(path) = action
            .output_paths()
            .iter()
            .find(|path| self.workspace.resolve(path).symlink_metadata().is_err())
        {
            return Err(io::Error::other(format!(
                "output {path} not found after the command succeeded"
            )));
        }
        if !self.is_cacheable(action) || self.options.no_cache {
            return Ok(entry);
        }
        if let Err(error) = area
            .check_no_links()
            .and_then(|()| area.check_no_linked_directories(&entry))
            .and_then(|()| self.check_inputs(area, inputs, barrier))
            .and_then(|()| self.check_claims(area.index))
            .and_then(|()| cleanness.map_err(io::Error::other))
            .and_then(|()| self.check_dependencies(area.index).map_err(io::Error::other))
        {
            if !self.cancel.is_cancelled() {
                self.warn(Some(id), &format!("result not cached: {error}"));
            }
            return Ok(entry);
        }
        self.store_locally(&entry);
        if action.max_upload_size.is_some_and(|limit| entry.size() >= limit) {
            return Ok(entry);
        }
        if source == ResultSource::Local {
            self.store_in_action_cache(action, command, inputs, &entry)?;
        }
        if let Some(remote) = self.remote_cache() {
            let archive = TempPath::new(&self.workspace.state);
            let packed = archive::pack(&entry, &self.workspace, &archive.0);
            let packed = packed.map_err(|error| RemoteError::Failed(format!("cannot pack the outputs: {error}")));
            let response = packed.and_then(|()| remote.put(&key, &archive.0, duration, &self.cancel));
            self.tolerate(id, &self.is_remote_cache_down, response)?;
        }
        Ok(entry)
    }

    /// Fails if the command may have read a leftover among the restored outputs of a dependency.
    fn check_dependencies(&self, index: usize) -> Result<(), UncleanError> {
        if !self.graph.actions()[index].inherits_keys {
            return Ok(());
        }
        let ancestors = self.graph.ancestors(index).into_iter();
        let leftover = ancestors.filter_map(|other| self.leftovers[other].get()).min();
        leftover.map_or(Ok(()), |path| Err(UncleanError::Leftover(path.clone())))
    }

    /// Fails if an input differs from its digest in the key, or was written after the time `barrier`.
    fn check_inputs(&self, area: &OutputArea<'_>, before: &Listing, barrier: i64) -> io::Result<()> {
        let compare = |old: &File, new: Option<&File>| {
            // A command may rewrite its own output with the same content.
            let may_rewrite = area.contains(&old.path) || tsc::has_state_name(&old.path);
            let is_untouched = |new: &File| new.stamp == old.stamp || new.stamp.ctime <= barrier || may_rewrite;
            match new {
                Some(new) if new.has_same_content(old) && is_untouched(new) => Ok(()),
                _ => Err(io::Error::other(format!("{} changed while the action ran", old.path))),
            }
        };
        for (path, time) in &self.graph.actions()[area.index].settings_files {
            if self
                .workspace
                .resolve(path)
                .metadata()
                .and_then(|it| it.modified())
                .ok()
                != Some(*time)
            {
                return Err(io::Error::other(format!("{path} changed while the build ran")));
            }
        }
        let after = area.inputs()?;
        before.iter().try_for_each(|old| compare(old, after.get(&old.path)))?;
        if let Some(new) = after.iter().find(|new| before.get(&new.path).is_none()) {
            return Err(io::Error::other(format!("{} was added while the action ran", new.path)));
        }
        // A command also reads the sources of its dependencies, which its key covers through theirs.
        let mut seen = HashSet::new();
        let ancestors = self.graph.actions()[area.index]
            .inherits_keys
            .then(|| self.graph.ancestors(area.index));
        for other in ancestors.into_iter().flatten() {
            let Some((_, inputs)) = self.results[other].get() else {
                continue;
            };
            let other = self.area(other);
            for old in inputs
                .iter()
                .filter(|old| seen.insert((&old.path, old.digest)) && !area.contains(&old.path))
            {
                compare(old, other.rehash_input(old)?.as_deref())?;
            }
        }
        Ok(())
    }
}

impl ActionResult {
    /// Records how a command ended. Fails unless it succeeded of its own accord.
    pub(crate) fn set_status(&mut self, status: ExitStatus, cancel: &CancelToken) -> io::Result<()> {
        (self.exit_code, self.signal, self.state) = (status.code(), status.signal(), ActionState::Succeeded);
        match status.code() {
            // A command that handles its stop signal can exit with 0 before its work is done.
            _ if cancel.is_cancelled() => Err(ErrorKind::Interrupted.into()),
            Some(0) => Ok(()),
            Some(code) => Err(io::Error::other(format!("exited with code {code}"))),
            None => Err(io::Error::other(format!("ended by {status}"))),
        }
    }

    pub(crate) fn fail(&mut self, error: &io::Error, cancel: &CancelToken) {
        (self.state, self.error) = if cancel.is_cancelled() {
            (ActionState::Cancelled, Some("the build stopped".to_owned()))
        } else {
            (ActionState::Failed, Some(error.to_string()))
        };
    }
}
