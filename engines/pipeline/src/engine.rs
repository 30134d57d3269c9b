//! The pipeline as a supervised session engine, restarted on failure and displayed by panes.
//!
//! Each run loads the configuration and runs the pipeline until it ends or is stopped. Component logs become records. A
//! changed configuration is reloaded. If it is invalid, the old one stays active and the snapshot has the error.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use qd_core::{
    Instant, Mono, Record, Schema, Severity, SourceId, Timestamp, WatchCell,
    filter::FieldType,
    supervise::{Context, Engine, Health, ReplyTo, Request},
};
use qd_pipeline_config::{ConfigError, Files, load, load_text};
pub use qd_pipeline_config::{ConfigPath, Format, LoadOptions};
use qd_pipeline_model::{InternalEvent, LogSchema};
use tokio::{sync::broadcast::error::RecvError, task::JoinHandle, time::MissedTickBehavior};

use crate::{
    Changes, DuplicateCounts, Error, Options, Pipeline, Plan, Snapshot, State, Tap, TapEvent, TapRequest,
    facade::{explain, full_catalog, load_errors},
};

const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which configuration files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A check of the configuration's files that takes longer is reported as [`HUNG_CONFIG`].
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const HUNG_CONFIG: &str = "the file system of the configuration does not respond";

/// The path, modification time and size of each configuration file.
type Stamps = Vec<(PathBuf, Option<SystemTime>, u64)>;

/// The source of a configuration.
#[derive(Debug, Clone, PartialEq)]
pub enum Origin {
    /// Files, directories and globs, as for `qd logs run`. A change triggers a reload.
    Files(Vec<ConfigPath>),
    /// A built-in configuration.
    Text {
        /// Its name in messages.
        name: String,
        /// The text.
        text: String,
        /// Its format.
        format: Format,
    },
}

impl Origin {
    /// Returns the name to show in titles.
    pub fn name(&self) -> String {
        match self {
            Origin::Files(paths) => {
                let path = |p: &ConfigPath| match p {
                    ConfigPath::File(p, _) | ConfigPath::Dir(p) => p.display().to_string(),
                };
                paths.iter().map(path).collect::<Vec<_>>().join(" ")
            }
            Origin::Text { name, .. } => name.clone(),
        }
    }

    /// Returns the modification time and size of each file, including those in directories and glob matches.
    fn stamps(&self) -> Stamps {
        fn stamp(path: &Path, depth: usize, out: &mut Stamps) {
            let meta = std::fs::metadata(path).ok();
            if meta.as_ref().is_some_and(std::fs::Metadata::is_dir) && depth > 0 {
                let mut inside: Vec<_> = std::fs::read_dir(path)
                    .into_iter()
                    .flatten()
                    .take(10_000)
                    .filter_map(|e| Some(e.ok()?.path()))
                    .collect();
                inside.sort();
                inside.iter().for_each(|p| stamp(p, depth - 1, out));
            }
            let (changed, length) = meta.map_or((None, 0), |m| (m.modified().ok(), m.len()));
            out.push((path.to_owned(), changed, length));
        }
        let mut out = Vec::new();
        if let Origin::Files(paths) = self {
            for path in paths.iter().flat_map(ConfigPath::existing_paths) {
                stamp(&path, 3, &mut out);
            }
        }
        out
    }

    /// Reads the stamps on a blocking thread, since their file system may hang.
    fn spawn_stamps(&self) -> JoinHandle<Stamps> {
        let origin = self.clone();
        tokio::task::spawn_blocking(move || origin.stamps())
    }

    /// Loads the configuration as the engine would in `directory`, and starts nothing. Returns the checkpoint files that
    /// the pipeline would lock.
    pub fn check(&self, options: &LoadOptions, directory: Option<&Path>) -> Result<Vec<PathBuf>, Error> {
        let plan = self.plan(options, directory)?.plan;
        let files = plan
            .sources
            .iter()
            .filter_map(|(id, source)| source.config.checkpoint_file(id, &plan.globals));
        Ok(files.collect())
    }

    fn plan(&self, options: &LoadOptions, directory: Option<&Path>) -> Result<LoadedPlan, Error> {
        let loaded = match self {
            Origin::Files(paths) => load(paths, options),
            Origin::Text { name, text, format } => load_text(name, text, *format, options),
        };
        let refused = |files: &Files, errors: &[ConfigError]| {
            let places: Vec<String> = errors.iter().map(|e| files.render(e)).collect();
            Error::Config(vec![ConfigError::new(places.join("\n"))])
        };
        let catalog = full_catalog();
        let mut loaded = loaded.map_err(|e| refused(&e.files, &load_errors(&e, &catalog)))?;
        if let Some(directory) = directory {
            loaded
                .config
                .resolve_paths(directory)
                .map_err(|e| refused(&loaded.files, &[e]))?;
        }
        let plan = Plan::new(&loaded.config, &catalog).map_err(|e| refused(&loaded.files, &e))?;
        plan.check_data_dir()
            .map_err(|error| refused(&loaded.files, &[error]))?;
        let odd = loaded.warnings.iter().chain(&plan.warnings);
        Ok(LoadedPlan {
            odd: odd.map(|w| loaded.files.render(w)).collect(),
            plan,
            files: loaded.files,
        })
    }
}

struct LoadedPlan {
    plan: Plan,
    /// Rendered warnings.
    odd: Vec<String>,
    /// The source files, for rendering later errors.
    files: Files,
}

impl LoadedPlan {
    fn explained(plan: &Plan, files: &Files, error: &Error) -> Error {
        Error::Config(vec![ConfigError::new(
            explain(error, plan, files).trim_end().to_owned(),
        )])
    }
}

/// The engine's startup settings.
#[derive(Debug, Clone)]
pub struct EngineConfig {
    /// The source of the configuration.
    pub origin: Origin,
    /// The options for loading it.
    pub load: LoadOptions,
    /// The shutdown timeout. Events that sinks still hold afterwards are counted as lost.
    pub deadline: Duration,
}

/// A command to the engine.
#[derive(Debug)]
pub enum Command {
    /// Reload the configuration.
    Reload,
    /// Open a tap on passing events.
    Tap(TapRequest),
}

/// The reply to a [`Command`].
#[derive(Debug)]
pub enum Reply {
    /// The changes of a reload, or its error. After an error the old configuration stays active.
    Reloaded(Result<Changes, String>),
    /// The requested tap.
    Tap(Tap),
}

/// The engine state that panes display.
#[derive(Debug, Clone, Default)]
pub struct EngineView {
    /// The pipeline's metrics.
    pub pipeline: Arc<Snapshot>,
    /// Configuration warnings, with source locations.
    pub warnings: Vec<String>,
    /// The error of the last reload, if it failed.
    pub problem: Option<String>,
    /// Whether a reload is in progress.
    pub reloading: bool,
    /// The number of component log messages missed because the engine lagged.
    pub unheard: u64,
}

impl EngineView {
    /// Describes what an upgrade would lose of the running pipeline whose listeners have the given handover scope.
    pub fn upgrade_blocker(&self, scope: &str) -> Option<String> {
        if let Some(problem) = &self.problem {
            return Some(format!(
                "its configuration no longer loads: {}",
                problem.replace('\n', " ")
            ));
        }
        let stuck = self.pipeline.components.iter().find_map(|sink| {
            let buffer = sink.buffer.filter(|buffer| buffer.on_disk == 0)?;
            let (id, waiting) = (&sink.id, buffer.events + buffer.unfinished);
            let is_failing = sink.trouble.is_some() || (sink.errors > 0 && sink.rate_out <= 0.0);
            (is_failing && waiting > 0).then(|| format!("sink `{id}` is failing and holds {waiting} events in memory"))
        });
        stuck.or_else(|| qd_os::handover::blocker(scope))
    }
}

/// The log pipeline's engine.
#[derive(Debug)]
pub struct LogsEngine;

/// Stops the pipeline if the engine is aborted or panics.
struct StopOnDrop(Pipeline, tokio::runtime::Handle);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let pipeline = self.0.clone();
        self.1.spawn(async move { pipeline.stop_within(Duration::ZERO).await });
    }
}

/// The result of a reload, its warnings, and the stamps from before the files were read.
type ReloadOutcome = (Result<Changes, String>, Vec<String>, Option<Stamps>);

struct ReloadTask {
    task: JoinHandle<ReloadOutcome>,
    asked: Option<ReplyTo<Reply>>,
}

impl ReloadTask {
    fn begin(
        config: &EngineConfig,
        directory: Option<PathBuf>,
        pipeline: &Pipeline,
        asked: Option<ReplyTo<Reply>>,
    ) -> ReloadTask {
        let (config, pipeline) = (config.clone(), pipeline.clone());
        let task = tokio::spawn(async move {
            let stamps = config.origin.spawn_stamps().await.ok();
            match plan(config, directory).await {
                Ok(read) => {
                    let plan = read.plan.clone();
                    let result = pipeline.reload(read.plan).await;
                    (result.map_err(|e| explain(&e, &plan, &read.files)), read.odd, stamps)
                }
                Err(e) => (Err(e.to_string()), Vec::new(), stamps),
            }
        });
        ReloadTask { task, asked }
    }
}

/// Loads the plan on a blocking thread, since compiling programs is slow.
async fn plan(config: EngineConfig, directory: Option<PathBuf>) -> Result<LoadedPlan, Error> {
    let work = move || config.origin.plan(&config.load, directory.as_deref());
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(e) => Err(Error::Config(vec![ConfigError::new(format!(
            "cannot load the configuration: {e}"
        ))])),
    }
}

fn forward_log(cx: &Context<LogsEngine>, event: InternalEvent) {
    let mut record = cx.record(event.severity);
    if !event.component.is_empty() {
        record = record.field("component", event.component.to_string());
    }
    for (name, value) in &event.fields {
        record = record.field(*name, value.to_string_lossy().into_owned());
    }
    cx.records().offer(record.body(event.message).finish());
}

/// Converts a tapped event to a record for the console's filters. The record's source is the tapped output, nested
/// fields get dotted names, and `message` is the body.
pub fn record_of(tapped: &TapEvent) -> Record {
    let at = Instant {
        wall: Timestamp(tapped.time.timestamp_nanos_opt().unwrap_or(0)),
        mono: Mono::default(),
    };
    let source = SourceId::new(tapped.output.to_string());
    qd_pipeline_components::local::pane::record_of(&tapped.value, &source, at, &LogSchema::default())
}

fn health(view: &EngineView) -> Health {
    let components = &view.pipeline.components;
    if let Some(c) = components.iter().find(|c| c.state == State::Failed) {
        return Health::failing(format!("{} failed", c.id));
    }
    if let Some(problem) = &view.problem {
        return Health::degraded(format!("reload failed: {problem}"));
    }
    let lost: u64 = components.iter().map(|c| c.lost).sum();
    let full: u64 = components.iter().filter_map(|c| c.buffer).map(|b| b.dropped).sum();
    if lost + full > 0 {
        return Health::degraded(format!("{} events lost ({full} dropped by full buffers)", lost + full));
    }
    Health::healthy()
}

impl Engine for LogsEngine {
    type Config = EngineConfig;
    type Command = Command;
    type Reply = Reply;
    type Snapshot = EngineView;
    type Error = Error;
    const KIND: &'static str = "pipeline";

    fn schema() -> Schema {
        Schema::records()
            .with("component", FieldType::Keyword, "the component that logged the record")
            .open()
    }

    async fn run(config: EngineConfig, cx: Context<Self>) -> Result<(), Error> {
        LogsEngine::run_in(None, config, cx).await
    }
}

impl LogsEngine {
    /// Runs a pipeline whose relative paths start in `directory`, or else in the process's working directory.
    /// Fails if the configuration is invalid or the pipeline fails.
    pub async fn run_in(directory: Option<PathBuf>, config: EngineConfig, cx: Context<Self>) -> Result<(), Error> {
        let duplicates = WatchCell::new(DuplicateCounts::default());
        LogsEngine::run_counting(directory, config, duplicates, cx).await
    }

    /// As [`LogsEngine::run_in`], and updates `duplicates` along with the view.
    pub async fn run_counting(
        directory: Option<PathBuf>,
        config: EngineConfig,
        duplicates: WatchCell<DuplicateCounts>,
        mut cx: Context<Self>,
    ) -> Result<(), Error> {
        let mut stamps = config.origin.spawn_stamps().await.unwrap_or_default();
        let LoadedPlan {
            plan,
            odd: warnings,
            files,
        } = plan(config.clone(), directory.clone()).await?;
        let options = Options {
            shutdown_deadline: config.deadline,
            snapshot_every: SNAPSHOT_INTERVAL,
            ..Options::default()
        };
        let mut events = options.log.subscribe();
        let pipeline = match Pipeline::start(plan.clone(), options).await {
            Ok(p) => p,
            Err(e) => return Err(LoadedPlan::explained(&plan, &files, &e)),
        };
        drop((plan, files));
        let _end = StopOnDrop(pipeline.clone(), cx.runtime().clone());
        let mut view = EngineView {
            pipeline: pipeline.snapshot(),
            warnings,
            ..EngineView::default()
        };
        let warn = |cx: &Context<LogsEngine>, all: &[String]| {
            let records = all.iter().map(|w| cx.record(Severity::Warn).body(w.as_str()).finish());
            records.for_each(|r| cx.records().offer(r));
        };
        if !view.warnings.is_empty() {
            // The caller can subscribe only after starting the engine, so give it time to do so.
            let records = cx.records();
            let _ = tokio::time::timeout(Duration::from_secs(1), records.wanted()).await;
        }
        warn(&cx, &view.warnings);
        cx.publish(view.clone());
        cx.running();
        let snapshots = pipeline.snapshots();
        let mut changed = snapshots.watch();
        let ended = pipeline.clone();
        let mut ended = std::pin::pin!(async move { ended.wait().await });
        let mut look = tokio::time::interval(POLL_INTERVAL);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut reloading: Option<ReloadTask> = None;
        let mut checking: Option<JoinHandle<Stamps>> = None;
        let mut check_started = tokio::time::Instant::now();
        loop {
            let idle = reloading.is_none();
            let checked = async {
                match &mut checking {
                    Some(task) => task.await,
                    None => std::future::pending().await,
                }
            };
            let reloaded = async {
                match &mut reloading {
                    Some(r) => (&mut r.task).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                end = &mut ended => {
                    duplicates.publish(pipeline.duplicates());
                    view.pipeline = pipeline.snapshot();
                    cx.publish(view);
                    return match end {
                        Ok(_) => Ok(()),
                        Err(e) => Err(Error::Failed { component: "pipeline".to_owned(), reason: e.to_string() }),
                    };
                }
                Ok(()) = changed.changed() => {
                    duplicates.publish(pipeline.duplicates());
                    view.pipeline = snapshots.load();
                    cx.set_health(health(&view));
                    cx.publish(view.clone());
                }
                event = events.recv() => match event {
                    Ok(event) => forward_log(&cx, event),
                    Err(RecvError::Lagged(n)) => view.unheard += n,
                    Err(RecvError::Closed) => {}
                },
                result = reloaded => {
                    let asked = reloading.take().and_then(|r| r.asked);
                    let (result, odd, loaded) = result.unwrap_or_else(|e| (Err(e.to_string()), Vec::new(), None));
                    stamps = loaded.unwrap_or(stamps);
                    view.reloading = false;
                    view.problem = result.as_ref().err().cloned();
                    match &result {
                        Ok(_) => {
                            warn(&cx, &odd);
                            view.warnings = odd;
                        }
                        Err(e) => cx.records().offer(cx.record(Severity::Error).body(e.clone()).finish()),
                    }
                    view.pipeline = pipeline.snapshot();
                    cx.set_health(health(&view));
                    cx.publish(view.clone());
                    if let Some(asked) = asked {
                        asked.send(Reply::Reloaded(result));
                    }
                }
                _ = look.tick(), if idle => {
                    if checking.is_none() {
                        checking = Some(config.origin.spawn_stamps());
                        check_started = tokio::time::Instant::now();
                    } else if check_started.elapsed() >= CHECK_TIMEOUT && view.problem.is_none() {
                        view.problem = Some(HUNG_CONFIG.to_owned());
                        cx.set_health(health(&view));
                        cx.publish(view.clone());
                    }
                }
                now = checked => {
                    checking = None;
                    if view.problem.take_if(|problem| problem == HUNG_CONFIG).is_some() {
                        cx.set_health(health(&view));
                        cx.publish(view.clone());
                    }
                    if let Some(now) = now.ok().filter(|now| *now != stamps) {
                        stamps = now;
                        reloading = Some(ReloadTask::begin(&config, directory.clone(), &pipeline, None));
                        view.reloading = true;
                        cx.publish(view.clone());
                    }
                }
                request = cx.next() => match request {
                    None => {
                        pipeline.stop_within(config.deadline).await;
                        return Ok(());
                    }
                    Some(Request { command: Command::Tap(request), reply }) => reply.send(Reply::Tap(pipeline.tap(request))),
                    Some(Request { command: Command::Reload, reply }) => {
                        if reloading.is_some() {
                            reply.send(Reply::Reloaded(Err("a reload is already in progress".to_owned())));
                        } else {
                            checking = None;
                            reloading = Some(ReloadTask::begin(&config, directory.clone(), &pipeline, Some(reply)));
                            view.reloading = true;
                            cx.publish(view.clone());
                        }
                    }
                },
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamps_follow_the_matches_of_a_glob() {
        let dir = tempfile::tempdir().unwrap();
        let origin = Origin::Files(vec![ConfigPath::File(dir.path().join("*.yaml"), None)]);
        let sizes = || origin.stamps().iter().map(|stamp| stamp.2).collect::<Vec<_>>();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("a.yaml", "1");
        write("other.txt", "1");
        assert_eq!(sizes(), [1]);
        write("a.yaml", "12");
        write("b.yaml", "123");
        assert_eq!(sizes(), [2, 3]);
    }
}
