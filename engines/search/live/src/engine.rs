//! The session's search engine. It runs only the newest query and publishes its progress and the visible part of the
//! results. It does no work while idle.

mod state;

use std::{
    collections::BTreeSet,
    fmt,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use qd_core::{
    Schema, Severity,
    filter::FieldType,
    supervise::{Context, Engine, ReplyTo, Request},
};
use tokio::{sync::mpsc, task::JoinError, time::MissedTickBehavior};

use self::state::EngineState;
use crate::{
    CompiledQuery, Fault, IndexUnavailable, Query, QueryError, Source,
    paging::{Page, PageRequest},
    replace::{Plan, Report},
    results::{Results, Totals},
};

const PUBLISH_INTERVAL: Duration = Duration::from_millis(33);
/// How long the previous results stay visible while a new query has no match yet.
const LINGER: Duration = Duration::from_millis(150);
/// How long a query's results may be reused to narrow an extended query. Files can change meanwhile.
const MAX_RESULT_AGE: Duration = Duration::from_secs(10);

/// Engine configuration.
#[derive(Clone)]
pub struct Config {
    /// The sources to search.
    pub sources: Vec<Arc<dyn Source>>,
    /// The directory for undo journals.
    pub state: PathBuf,
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds: Vec<&str> = self.sources.iter().map(|s| s.kind().as_str()).collect();
        f.debug_struct("Config")
            .field("sources", &kinds)
            .field("state", &self.state)
            .finish()
    }
}

/// A command to the engine.
pub enum Command {
    /// Start this query and cancel the running one.
    Search(Query),
    /// Repeat the query over all haystacks.
    Again,
    /// Stop the query and keep its results.
    Cancel,
    /// Set the visible part of the list. It is republished whenever it changes.
    Look(PageRequest),
    /// Replace the sources.
    Sources(Vec<Arc<dyn Source>>),
    /// Preview a replacement with this template.
    Plan(String),
    /// Apply the plan, except for these hunks: (file index, hunk index).
    Apply(BTreeSet<(u32, u32)>),
    /// Undo the last replacement that was made from the searched directory.
    Undo,
    /// Discard the plan.
    Leave,
}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Search(_) => "Search",
            Self::Again => "Again",
            Self::Cancel => "Cancel",
            Self::Look(_) => "Look",
            Self::Sources(_) => "Sources",
            Self::Plan(_) => "Plan",
            Self::Apply(_) => "Apply",
            Self::Undo => "Undo",
            Self::Leave => "Leave",
        })
    }
}

/// The state of the query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum State {
    /// There is no query.
    #[default]
    Idle,
    /// The query is running.
    Running,
    /// The query has completed.
    Done,
    /// The query was cancelled.
    Cancelled,
}

/// The state of a replacement.
#[derive(Debug, Clone, Default)]
pub enum Replace {
    /// No replacement is in progress.
    #[default]
    Off,
    /// A step is running, with its label.
    Working(&'static str),
    /// The preview is ready.
    Planned(Arc<Plan>),
    /// The step failed, with the error message.
    Refused(String),
    /// The replacement was applied.
    Applied(Arc<Report>),
    /// The replacement was undone.
    Undone(Arc<Report>),
}

/// The state that the engine publishes for panes.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// The query whose results are shown.
    pub query: Query,
    /// The query's generation. It changes with the result list.
    pub number: u64,
    /// The query's state.
    pub state: State,
    /// The error in the latest query, if any. The list then belongs to the previous query.
    pub error: Option<QueryError>,
    /// The results.
    pub results: Arc<Results>,
    /// The result counts.
    pub totals: Totals,
    /// Haystacks that were searched.
    pub files: u64,
    /// Bytes that were read.
    pub bytes: u64,
    /// The elapsed time.
    pub elapsed: Duration,
    /// The time to the first match.
    pub first: Option<Duration>,
    /// The number of haystacks that could not be searched.
    pub fault_count: u64,
    /// The first thousand of these errors.
    pub faults: Arc<Vec<Fault>>,
    /// The number of candidates from the index, or why it was not used. `None` if no index was queried.
    pub index: Option<Result<usize, IndexUnavailable>>,
    /// The visible part of the list.
    pub page: Option<Arc<Page>>,
    /// The state of the replacement.
    pub replace: Replace,
    /// The sources being searched.
    pub sources: Arc<Vec<Arc<dyn Source>>>,
    /// The compiled query.
    pub compiled: Option<CompiledQuery>,
}

/// A fatal engine error.
#[derive(Debug, thiserror::Error)]
pub enum LiveError {
    /// One of its threads panicked.
    #[error("a search thread failed: {0}")]
    Thread(String),
}

impl From<JoinError> for LiveError {
    fn from(e: JoinError) -> Self {
        Self::Thread(e.to_string())
    }
}

/// The search engine.
#[derive(Debug)]
pub struct LiveEngine;

fn emit_record(cx: &Context<LiveEngine>, done: &Replace) {
    let (word, report) = match done {
        Replace::Applied(r) => ("replaced", r),
        Replace::Undone(r) => ("undone", r),
        _ => return,
    };
    let severity = if report.refused.is_empty() {
        Severity::Info
    } else {
        Severity::Warn
    };
    let text = format!(
        "{word} in {} files, {} skipped",
        report.done.len(),
        report.refused.len()
    );
    cx.records().offer(cx.record(severity).body(text).finish());
}

impl Engine for LiveEngine {
    type Config = Config;
    type Command = Command;
    type Reply = Result<(), QueryError>;
    type Snapshot = View;
    type Error = LiveError;
    const KIND: &'static str = "search";

    fn schema() -> Schema {
        Schema::records()
            .with("query", FieldType::Keyword, "query text")
            .with("matches", FieldType::Number, "number of matches")
            .with("files", FieldType::Number, "number of files searched")
    }

    async fn run(config: Config, mut cx: Context<Self>) -> Result<(), LiveError> {
        let (notify, mut notified) = mpsc::unbounded_channel();
        let mut state = EngineState::new(config, notify);
        let first = state.snapshot();
        cx.publish(first);
        cx.running();
        let mut tick = tokio::time::interval(PUBLISH_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let running = state.running();
            let looking = async {
                match &mut state.looking {
                    Some((n, task)) => (*n, task.await),
                    None => std::future::pending().await,
                }
            };
            let job = async {
                match &mut state.job {
                    Some(job) => job.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                request = cx.next() => {
                    let Some(Request { command, reply }) = request else {
                        state.generations.cancel();
                        while let Some(ended) = state.threads.join_next().await {
                            ended?;
                        }
                        return Ok(());
                    };
                    answer(&mut state, command, reply);
                }
                Some(number) = notified.recv() => {
                    // The first match is shown at once.
                    if state.run_mut(number).is_none() {
                        continue;
                    }
                }
                Some(ended) = state.threads.join_next() => {
                    let (number, whole) = ended?;
                    let Some(run) = state.run_mut(number) else { continue };
                    run.ended = Some((Instant::now(), whole));
                    if whole {
                        let t = run.results.totals();
                        let record = cx.record(Severity::Debug)
                            .field("query", run.compiled.query.text.as_str())
                            .field("matches", t.matches)
                            .field("files", run.progress.files.load(Ordering::Relaxed))
                            .body("searched");
                        cx.records().offer(record.finish());
                    }
                    if state.next.as_ref().is_some_and(|r| r.token.number() == number && r.results.version() == 0) {
                        state.switch();
                    }
                }
                (number, done) = looking => {
                    state.looking = None;
                    state.publish_page(number, done?);
                }
                done = job => {
                    state.job = None;
                    let done = done?;
                    emit_record(&cx, &done);
                    state.view.replace = done;
                }
                _ = tick.tick(), if running => {
                    if state.next.as_ref().is_some_and(|r| r.elapsed() >= LINGER && r.results.version() == 0) {
                        state.switch();
                    }
                }
            }
            state.start_deferred_plan();
            state.refresh_page();
            let snapshot = state.snapshot();
            cx.publish(snapshot);
        }
    }
}

fn answer(state: &mut EngineState, command: Command, reply: ReplyTo<Result<(), QueryError>>) {
    reply.send(state.execute(command));
}
