//! The state of a build and of each of its tasks.

use std::{
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use qd_build_graph::{Action, ActionResult, ActionState, InputMode, Operation, ResultSource};
use qd_core::HumanDuration;

use crate::Target;

/// The limit on the tasks that a line of the summary names.
const MAX_NAMED_TASKS: usize = 8;

/// The stage of the latest build.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// No build was requested.
    #[default]
    Idle,
    /// The build files are being read.
    Planning,
    /// Tasks are being run.
    Running,
    /// The build ran to its end, or could not be planned. Persistent tasks may still run.
    Ended,
    /// The build was stopped.
    Cancelled,
}

impl Phase {
    /// Returns whether a build is in progress.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Planning | Self::Running)
    }
}

/// An action with its progress.
#[derive(Clone, Default)]
pub struct Task {
    /// The action, without its inputs and environment.
    pub action: Action,
    /// The outcome as far as it is known.
    pub result: ActionResult,
    /// The start of its command.
    pub started: Option<Instant>,
    /// Whether the latest build includes it. Otherwise its result, if any, is from an earlier one.
    pub is_selected: bool,
    /// The first and the latest lines of the log, with `omitted` bytes between them.
    pub(crate) head: String,
    pub(crate) tail: String,
    pub(crate) omitted: usize,
}

impl Task {
    /// Returns false for an action that only passes changes on, such as that of a package without the script.
    pub fn is_listed(&self) -> bool {
        !matches!(self.action.operation, Operation::None) || self.result.state == ActionState::Failed
    }

    /// Returns whether it runs with an open standard input.
    pub fn accepts_input(&self) -> bool {
        self.result.state == ActionState::Running
            && matches!(&self.action.operation, Operation::Run(command) if command.input != InputMode::Closed)
    }

    /// Returns the output as lines without escape sequences. A marker replaces the middle of a long one.
    pub fn log(&self) -> String {
        match self.omitted {
            0 => format!("{}{}", self.head, self.tail),
            omitted => format!("{}[{omitted} bytes omitted]\n{}", self.head, self.tail),
        }
    }

    /// Returns the time that it took, or that it has been running.
    pub fn elapsed(&self) -> Option<Duration> {
        let started = self.started.filter(|_| self.result.state == ActionState::Running);
        started.map(|started| started.elapsed()).or(self.result.duration)
    }

    /// Returns why it ran or did not, in one line that names at most `limit` differences.
    pub fn why(&self, limit: usize) -> String {
        let result = &self.result;
        let shown = Vec::from_iter(result.reasons.iter().take(limit).map(ToString::to_string)).join(", ");
        match (result.state, result.source) {
            (ActionState::Cached, Some(ResultSource::RemoteCache)) => "remote cache hit".to_owned(),
            (ActionState::Cached, _) => "cache hit".to_owned(),
            _ if result.reasons.is_empty() => result.error.clone().unwrap_or_default(),
            _ if result.reasons.len() > limit => format!("{shown}, and more"),
            _ => shown,
        }
    }

    pub(crate) fn append(&mut self, lines: &str, capacity: usize) {
        for line in lines.split_inclusive('\n') {
            let is_head = self.omitted == 0 && self.tail.is_empty() && self.head.len() + line.len() <= capacity / 2;
            if is_head { &mut self.head } else { &mut self.tail }.push_str(line);
        }
        if self.tail.len() > capacity / 2 {
            let start = self.tail.ceil_char_boundary(self.tail.len() - capacity / 4);
            let line_end = self.tail[start..].trim_end().find('\n');
            let cut = start + line_end.map_or(0, |end| end + 1);
            (self.tail, self.omitted) = (self.tail[cut..].to_owned(), self.omitted + cut);
        }
    }
}

/// The numbers of the latest build's tasks.
#[derive(Debug, Clone, Copy, Default, serde::Serialize)]
pub struct Counts {
    /// All of them.
    pub total: usize,
    /// Those that have not started.
    pub pending: usize,
    /// Those in progress.
    pub running: usize,
    /// Those that succeeded, including the cached ones.
    pub successful: usize,
    /// Those restored from a cache.
    pub cached: usize,
    /// Those that failed.
    pub failed: usize,
    /// Those skipped or cancelled.
    pub stopped: usize,
}

/// The graph with its states, logs and reasons.
#[derive(Clone, Default)]
pub struct BuildSnapshot {
    /// The project's root.
    pub root: PathBuf,
    /// The requested tasks or targets.
    pub requested: Vec<String>,
    /// The number of builds that have started.
    pub builds: u64,
    /// The stage of the latest build.
    pub phase: Phase,
    /// The reason why it could not be planned.
    pub error: Option<String>,
    /// The actions, in the order of the graph.
    pub tasks: Vec<Arc<Task>>,
    /// The listed tasks of the chain of dependencies that took longest, first task first.
    pub critical_path: Vec<Arc<Task>>,
    /// The distinct warnings.
    pub warnings: Vec<String>,
    /// The time that the tasks took together, once they have ended.
    pub duration: Option<Duration>,
    /// The file that `--summarize` wrote.
    pub summary_file: Option<PathBuf>,
    /// Whether a change starts the next build.
    pub is_watching: bool,
    /// The names that can be built, once the engine has listed them.
    pub targets: Option<Arc<Result<Vec<Target>, String>>>,
}

impl BuildSnapshot {
    /// Returns the listed tasks of the latest build.
    pub fn selected(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.iter().filter(|task| task.is_selected && task.is_listed())
    }

    /// Returns those of them that failed.
    pub fn failed(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.selected().filter(|task| task.result.state == ActionState::Failed)
    }

    /// Returns whether a build, a persistent task or the watcher is active.
    pub fn is_busy(&self) -> bool {
        self.phase.is_active() || self.is_watching || self.counts().running > 0
    }

    /// Counts the tasks of the latest build.
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for task in self.selected() {
            counts.total += 1;
            counts.cached += usize::from(task.result.state == ActionState::Cached);
            *match task.result.state {
                ActionState::Pending => &mut counts.pending,
                ActionState::Running => &mut counts.running,
                ActionState::Succeeded | ActionState::Cached => &mut counts.successful,
                ActionState::Failed => &mut counts.failed,
                ActionState::Skipped | ActionState::Cancelled => &mut counts.stopped,
            } += 1;
        }
        counts
    }

    /// Returns whether the build has ended, and each task succeeded or is persistent and still runs.
    pub fn is_success(&self) -> bool {
        let counts = self.counts();
        self.phase == Phase::Ended && self.error.is_none() && counts.successful + counts.running == counts.total
    }

    /// Returns one line such as `3/8 done, 2 running, 1 cached`.
    pub fn progress(&self) -> String {
        let counts = self.counts();
        let mut text = format!("{}/{} done", counts.successful + counts.failed, counts.total);
        let parts = [counts.failed, counts.running, counts.cached, counts.stopped];
        let parts = parts.iter().zip(["failed", "running", "cached", "stopped"]);
        text.extend(
            parts
                .filter(|(count, _)| **count > 0)
                .map(|(count, name)| format!(", {count} {name}")),
        );
        text
    }

    /// Returns the closing lines of a planned build. They quote build files unescaped.
    pub fn summary(&self) -> String {
        let (counts, mut text) = (self.counts(), String::new());
        let mut add = |label: &str, value: String| text += &format!("{label:>8}: {value}\n");
        let parts = [
            (counts.failed, "failed"),
            (counts.stopped, "stopped"),
            (counts.running, "still running"),
        ];
        let parts = parts.iter().filter(|(count, _)| *count > 0);
        let rest = String::from_iter(parts.map(|(count, name)| format!(", {count} {name}")));
        add(
            "Tasks",
            format!("{} successful{rest}, {} total", counts.successful, counts.total),
        );
        add("Cached", format!("{} cached, {} total", counts.cached, counts.total));
        add("Time", HumanDuration(self.duration.unwrap_or_default()).to_string());
        if counts.cached < counts.total && !self.critical_path.is_empty() {
            let step = |task: &Arc<Task>| {
                format!(
                    "{} ({})",
                    task.action.id,
                    HumanDuration(task.result.duration.unwrap_or_default())
                )
            };
            let mut steps = Vec::from_iter(self.critical_path.iter().map(step));
            if let Some(extra @ 2..) = steps.len().checked_sub(MAX_NAMED_TASKS) {
                steps.splice(
                    MAX_NAMED_TASKS / 2..MAX_NAMED_TASKS / 2 + extra,
                    [format!("{extra} more")],
                );
            }
            add("Critical", steps.join(" > "));
        }
        self.summary_file
            .iter()
            .for_each(|path| add("Summary", path.display().to_string()));
        self.warnings.iter().for_each(|warning| add("Warning", warning.clone()));
        for task in self.failed() {
            add(
                "Failed",
                format!(
                    "{}: {}",
                    task.action.id,
                    task.result.error.as_deref().unwrap_or("failed")
                ),
            );
        }
        text
    }
}
