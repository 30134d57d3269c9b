//! The engine: schedules checks and handles commands.

use std::{
    collections::{BTreeSet, HashSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use qd_compiler_messages::{Producer, SetState, Store};
use qd_core::{Context, Engine, Schema, supervise::Request};
use qd_search_live::{TreeChanges, TreeWatcher, replace::Replacer};
use tokio::sync::mpsc;

use crate::{
    FixKind, FixScope, LintError, Preview, Report, blocking,
    check::{CheckResult, FileList, PendingChanges, check_changes},
    ruff::Ruff,
};

/// Large or busy directories that ruff excludes by default, or that hold no sources.
const UNWATCHED: &str =
    ".hg .mypy_cache .nox .ruff_cache .tox .venv __pycache__ buck-out node_modules site-packages venv";
/// The extensions of the files whose change can end a failure of ruff. A file without one may be its program.
const INPUT_EXTENSIONS: [&str; 6] = ["ipynb", "py", "pyi", "pyw", "sh", "toml"];
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_UNLISTED_PATHS: usize = 10_000;

/// The configuration of a [`LintEngine`].
#[derive(Debug, Clone)]
pub struct LintConfig {
    /// The directory to check, as an absolute path. The findings' paths start with its canonical form.
    pub root: PathBuf,
    /// The project's own ruff: a name in `PATH`, or a path from the root. The default is `lint` of this executable.
    pub program: Option<PathBuf>,
    /// Whether to check again when files change (default: true).
    pub watch: bool,
    state_dir: PathBuf,
    store: Arc<Store>,
}

impl LintConfig {
    /// Creates a configuration that keeps its undo journals below `state_dir`.
    pub fn new(root: PathBuf, state_dir: PathBuf, store: Arc<Store>) -> Self {
        Self {
            root,
            program: None,
            watch: true,
            state_dir,
            store,
        }
    }
}

/// A command for a [`LintEngine`].
#[derive(Debug, Clone)]
pub enum LintCommand {
    /// Starts a check of all files, and replies with [`LintReply::Started`].
    Check,
    /// Replies with [`LintReply::Rule`] for a rule's code. A newer command of this kind cancels it.
    Rule(String),
    /// Replies with [`LintReply::Preview`]. A newer preview cancels it, and so does dropping the pending reply.
    Preview(FixKind, FixScope),
    /// Writes a preview, except files that changed since or have hard links. Replies with [`LintReply::Written`].
    Apply(Arc<Preview>),
    /// Undoes the project's latest `Apply`, also one of an earlier session. Replies with [`LintReply::Written`].
    Undo,
}

/// The result of a successful [`LintCommand`].
#[derive(Debug, Clone)]
pub enum LintReply {
    /// The check has been scheduled.
    Started,
    /// The rule's documentation, in Markdown.
    Rule(String),
    /// The changes, of which none has been made.
    Preview(Arc<Preview>),
    /// The files that were changed or refused. The changed ones are checked again.
    Written(Report),
}

/// The state of a [`LintEngine`]. The findings, and whether a run is active or failed, are in the store.
#[derive(Debug, Clone, Default)]
pub struct LintStatus {
    /// The number of checks that have ended, failed ones included. It increases after the store has their result.
    pub runs: u64,
    /// The number of files that ruff selects, including `pyproject.toml`. It is unknown after a failed run.
    pub files: Option<usize>,
    /// The duration of the latest check.
    pub duration: Option<Duration>,
    /// The reason why saving a file may not cause a check.
    pub watch_error: Option<String>,
}

/// Checks a project with ruff. Each check that changes the findings emits a summary and some of the new findings.
#[derive(Debug)]
pub struct LintEngine;

impl Engine for LintEngine {
    type Config = LintConfig;
    type Command = LintCommand;
    type Reply = Result<LintReply, LintError>;
    type Snapshot = LintStatus;
    type Error = io::Error;

    const KIND: &'static str = "lint";

    fn schema() -> Schema {
        Schema::records().open()
    }

    async fn run(config: LintConfig, mut cx: Context<Self>) -> io::Result<()> {
        let LintConfig {
            root,
            program,
            watch,
            state_dir,
            store,
        } = config;
        let producer = Producer {
            root: root.clone(),
            task: None,
        };
        // The first check reports a missing directory.
        let root = blocking(move || root.canonicalize().unwrap_or(root)).await;
        let journals = format!("lint/{:016x}", seahash::hash(root.as_os_str().as_encoded_bytes()));
        let replacer = Replacer::new(&state_dir.join(journals));
        let (sender, mut batches) = mpsc::channel(1);
        if watch {
            // The watches precede the first check, so that no change is missed.
            let (top, skip) = (root.clone(), |path: &Path| {
                UNWATCHED.split(' ').any(|name| path.ends_with(name))
            });
            let watcher = blocking(move || TreeWatcher::new(&top, true, Box::new(skip))).await;
            cx.thread("qd-lint-watch", move |_| {
                if let Err(error) = watcher.and_then(|watcher| forward_changes(watcher, &sender)) {
                    let _ = sender.blocking_send(Err(format!("cannot watch for changes: {error}")));
                }
            })?;
        }
        let ruff = Arc::new(Ruff { program, root });
        let mut checker = Checker::new(Arc::clone(&ruff), store, producer);
        let (mut preview, mut rule) = (None::<BoxFuture<'_, ()>>, None::<BoxFuture<'_, ()>>);
        loop {
            checker.start_if_needed();
            cx.publish(checker.status.clone());
            let Request { command, reply } = tokio::select! {
                biased;
                request = cx.next() => match request {
                    Some(request) => request,
                    None => break,
                },
                Some(batch) = batches.recv() => { checker.handle_batch(batch); continue }
                result = finish(&mut checker.running) => { checker.store_result(result, &mut cx).await; continue }
                () = finish(&mut preview) => continue,
                () = finish(&mut rule) => continue,
            };
            let (ruff, replacer) = (&*ruff, replacer.clone());
            let written = match command {
                LintCommand::Check => {
                    checker.invalidate(true, BTreeSet::new());
                    reply.send(Ok(LintReply::Started));
                    continue;
                }
                LintCommand::Rule(code) => {
                    rule = Some(Box::pin(async move {
                        reply.send(ruff.rule(code).await.map(LintReply::Rule));
                    }));
                    continue;
                }
                LintCommand::Preview(kind, scope) => {
                    preview = Some(Box::pin(async move {
                        let result = Preview::compute(ruff, kind, scope, &|| reply.is_wanted()).await;
                        reply.send(result.map(|preview| LintReply::Preview(Arc::new(preview))));
                    }));
                    continue;
                }
                LintCommand::Apply(preview) => {
                    blocking(move || replacer.apply(&preview.plan(), &BTreeSet::new())).await
                }
                LintCommand::Undo => blocking(move || replacer.undo()).await,
            };
            checker.invalidate(false, written.iter().flat_map(|report| report.done.clone()).collect());
            reply.send(written.map(LintReply::Written).map_err(LintError::from));
        }
        checker.store.set_state(&checker.producer, SetState::Stale);
        Ok(())
    }
}

/// Completes the future in a slot and empties the slot. It never completes if the slot is empty.
async fn finish<T>(slot: &mut Option<BoxFuture<'_, T>>) -> T {
    let Some(future) = slot else {
        return std::future::pending().await;
    };
    let value = future.await;
    *slot = None;
    value
}

/// Sends the watcher's batches, and a message when the limit on watches is reached, until the receiver is dropped.
fn forward_changes(mut watcher: TreeWatcher, batches: &mpsc::Sender<Result<TreeChanges, String>>) -> io::Result<()> {
    let mut has_warned = false;
    while !batches.is_closed() {
        if watcher.is_limit_reached() && !std::mem::replace(&mut has_warned, true) {
            let _ = batches.blocking_send(Err(
                "too many directories to watch: raise fs.inotify.max_user_watches".into()
            ));
        }
        if let Some(changes) = watcher.wait(STOP_POLL_INTERVAL)? {
            let _ = batches.blocking_send(Ok(changes));
        }
    }
    Ok(())
}

/// Runs one check at a time. A change to a checked file kills the running check, so its result is never stored.
struct Checker {
    ruff: Arc<Ruff>,
    store: Arc<Store>,
    producer: Producer,
    status: LintStatus,
    /// The files of the latest check, unless it failed.
    files: Option<FileList>,
    /// Changed files that ruff does not select, such as logs. Their further changes cost nothing.
    unlisted: HashSet<PathBuf>,
    /// The error of the latest check, which is recorded once however often it repeats.
    failure: Option<String>,
    pending: PendingChanges,
    running: Option<BoxFuture<'static, Result<CheckResult, LintError>>>,
    /// The changes that the running check covers.
    covered: PendingChanges,
    started: Instant,
}

impl Checker {
    fn new(ruff: Arc<Ruff>, store: Arc<Store>, producer: Producer) -> Self {
        Self {
            ruff,
            store,
            producer,
            status: LintStatus::default(),
            files: None,
            unlisted: HashSet::new(),
            failure: None,
            pending: PendingChanges {
                is_full: true,
                ..PendingChanges::default()
            },
            running: None,
            covered: PendingChanges::default(),
            started: Instant::now(),
        }
    }

    fn handle_batch(&mut self, batch: Result<TreeChanges, String>) {
        match batch {
            Ok(changes) => self.invalidate(changes.has_overflowed, changes.paths),
            Err(error) => self.status.watch_error = Some(error),
        }
    }

    fn invalidate(&mut self, is_full: bool, paths: BTreeSet<PathBuf>) {
        let is_source = self.files.as_ref().is_some_and(|files| !paths.is_disjoint(files));
        self.pending.is_full |= is_full;
        for path in paths.into_iter().filter(|path| !self.unlisted.contains(path)) {
            self.pending.add(path);
        }
        if self.pending.is_full {
            self.unlisted.clear();
        }
        if (is_source || self.pending.is_full) && self.running.take().is_some() {
            self.pending.is_full |= self.covered.is_full;
            std::mem::take(&mut self.covered.paths)
                .into_iter()
                .for_each(|path| self.pending.add(path));
        }
    }

    fn start_if_needed(&mut self) {
        if self.running.is_some() || (!self.pending.is_full && self.pending.paths.is_empty()) {
            return;
        }
        (self.covered, self.started) = (std::mem::take(&mut self.pending), Instant::now());
        let (ruff, store, producer) = (Arc::clone(&self.ruff), Arc::clone(&self.store), self.producer.clone());
        let (files, changes) = (self.files.clone(), self.covered.clone());
        self.running = Some(Box::pin(async move {
            check_changes(&ruff, files, changes, &|| store.set_state(&producer, SetState::Running)).await
        }));
    }

    async fn store_result(&mut self, result: Result<CheckResult, LintError>, cx: &mut Context<LintEngine>) {
        let (store, producer) = (Arc::clone(&self.store), self.producer.clone());
        self.files = result.as_ref().ok().map(|result| Arc::clone(&result.files));
        // What was left out during a failure was a guess.
        if self.unlisted.len() > MAX_UNLISTED_PATHS || (result.is_ok() && self.failure.take().is_some()) {
            self.unlisted.clear();
        }
        match result {
            Ok(CheckResult {
                files,
                checked,
                findings,
            }) => {
                let others: Vec<_> = self.covered.paths.difference(&files).cloned().collect();
                self.unlisted
                    .extend(blocking(|| others.into_iter().filter(|path| path.is_file()).collect::<Vec<_>>()).await);
                let change = match checked {
                    Some(paths) if paths.is_empty() => return,
                    Some(paths) => blocking(move || store.replace_files(&producer, &paths, findings)).await,
                    None => blocking(move || store.replace(&producer, findings)).await,
                };
                for record in change.records(&|severity| cx.record(severity)) {
                    cx.records().offer(record);
                }
            }
            Err(error) => {
                let row = error.to_diagnostic();
                let text = row.to_string();
                if self.failure.replace(text.clone()).as_ref() != Some(&text) {
                    cx.records()
                        .offer(cx.record(qd_core::Severity::Error).body(text).finish());
                }
                let is_other = |path: &&PathBuf| {
                    let extension = path.extension();
                    extension.is_some_and(|found| !INPUT_EXTENSIONS.iter().any(|known| found == *known))
                };
                self.unlisted
                    .extend(self.covered.paths.iter().filter(is_other).cloned());
                store.fail(&producer, row);
            }
        }
        self.status.runs += 1;
        self.status.files = self.files.as_ref().map(|files| files.len());
        self.status.duration = Some(self.started.elapsed());
    }
}
