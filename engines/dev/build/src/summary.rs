//! The file that `--summarize` writes: the document of a dry run, with the outcome of each task that was attempted.

use std::{
    fs, io,
    path::PathBuf,
    time::{SystemTime, UNIX_EPOCH},
};

use qd_build_graph::{ActionResult, ActionState, BuildResult, Executor, ResultSource};
use serde_json::{Value, json};

use crate::{BuildRequest, Plan, tracker::Tracker};

fn milliseconds(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// Replaces the predictions for a task by its result.
fn describe(task: &mut Value, result: &ActionResult, started: SystemTime) {
    let is_hit = result.state == ActionState::Cached;
    let is_remote = is_hit && result.source == Some(ResultSource::RemoteCache);
    task["hash"] = result.key.map(|key| key.to_string()).into();
    task["cache"] = json!({
        "local": is_hit && !is_remote,
        "remote": is_remote,
        "status": if is_hit { "HIT" } else { "MISS" },
        "timeSaved": result.saved.unwrap_or_default().as_millis() as u64,
    });
    if is_hit {
        task["cache"]["source"] = if is_remote { "REMOTE" } else { "LOCAL" }.into();
    }
    task["expandedOutputs"] = json!(result.outputs);
    task["reasons"] = result.reasons.iter().map(ToString::to_string).collect();
    task["execution"] = json!({
        "startTime": milliseconds(started),
        "endTime": milliseconds(started + result.duration.unwrap_or_default()),
        "exitCode": result.exit_code.or(result.signal.map(|signal| 128 + signal)).or(is_hit.then_some(0)),
    });
    if let Some(error) = &result.error {
        task["execution"]["error"] = json!(error);
    }
}

impl Plan {
    /// Writes the summary of a build of turbo.json tasks, and returns its path.
    pub(crate) fn write_summary(
        &mut self,
        request: &BuildRequest,
        started: SystemTime,
        result: &BuildResult,
    ) -> io::Result<PathBuf> {
        let (repository, plan) = self.turbo.as_mut().ok_or(io::ErrorKind::Unsupported)?;
        let mut options = self.options.clone();
        // The caches' contents are known from the results.
        options.force = true;
        plan.actions = self.graph.actions().to_vec();
        let document = plan.dry_run(&Executor::new(options, Tracker::new(Box::new(|_| {}))));
        let mut document = document.map_err(io::Error::other)?;
        let (mut tasks, mut states) = (Vec::new(), Vec::new());
        for outcome in result
            .actions
            .iter()
            .filter(|it| it.source.is_some() || it.state == ActionState::Failed)
        {
            if let Some((index, started)) = self.graph.index(&outcome.id).zip(outcome.started) {
                let mut task = document["tasks"][index].take();
                describe(&mut task, outcome, started);
                tasks.push(task);
                states.push(outcome.state);
            }
        }
        let count = |state| states.iter().filter(|other| **other == state).count();
        // Like turbo's, the names sort by time.
        let nanoseconds = started.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos();
        let id = format!("{nanoseconds:020}{:07}", std::process::id());
        let directory = request
            .directory
            .strip_prefix(self.graph.root())
            .unwrap_or(&request.directory);
        document["execution"] = json!({
            "command": format!("qd build {}", request.options.targets.join(" ")).trim_end(),
            "repoPath": directory.to_string_lossy(),
            "success": count(ActionState::Succeeded),
            "failed": count(ActionState::Failed),
            "cached": count(ActionState::Cached),
            "attempted": states.len(),
            "startTime": milliseconds(started),
            "endTime": milliseconds(started + result.duration),
            "exitCode": u8::from(!result.is_success()),
        });
        (document["id"], document["tasks"], document["user"]) = (json!(id), tasks.into(), json!(""));
        document["turboVersion"] = concat!("qd-", env!("CARGO_PKG_VERSION")).into();
        document["scm"] = repository.scm_summary(&request.env.iter().cloned().collect());
        let directory = self.graph.root().join(".turbo/runs");
        let path = directory.join(format!("{id}.json"));
        fs::create_dir_all(&directory)?;
        fs::write(&path, format!("{document:#}\n"))?;
        Ok(path)
    }
}
