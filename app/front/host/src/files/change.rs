//! The diff of a file in the machine's list of changes.

use std::{sync::Arc, time::Duration};

use qd_core::Wake;
use qd_host_model::{Change, ChangeKind};
use qd_kit::{Line, line};
use qd_os::blocking::BlockingCall;
use qd_redact::Redactor;
use qd_repair::config_files::{Diff, FileHistory, Lookup, StoredHistory};
use qd_ui::Role;

use super::{FileWatch, lines::diff_lines};

/// A change is dated by the file's status change time and a version by the write, which can be slightly earlier.
const TIME_TOLERANCE: Duration = Duration::from_secs(1);

/// The difference that a change made to a file.
#[derive(Debug, Clone)]
pub(crate) struct ChangeDiff {
    pub(crate) diff: Diff,
    /// The source of the earlier version.
    pub(crate) base: String,
}

impl ChangeDiff {
    /// Returns whether a change may be one of a file's content.
    pub(crate) fn applies_to(change: &Change) -> bool {
        change.kind == ChangeKind::File && !change.subject.ends_with('/')
    }

    /// Reads the file, which blocks. Fails with the reason why there is no diff.
    pub(crate) fn read(change: &Change, stored: &StoredHistory, redactor: &Redactor) -> Result<Self, String> {
        let is_exact = stored.has_version_at(change.time);
        let lookup = Lookup {
            at: Some(if is_exact {
                change.time
            } else {
                change.time.after(TIME_TOLERANCE)
            }),
            ..Lookup::default()
        };
        let history = FileHistory::read(&change.subject, stored, lookup);
        let version = history.version.map_err(|error| error.to_string())?;
        let earlier = history.earlier.first().ok_or("no earlier version is known")?;
        if change.time.since(version.time) > TIME_TOLERANCE {
            return Err("no change of its content is known at that time".to_owned());
        }
        Ok(Self {
            diff: Diff::new(&earlier.version.bytes, &version.bytes, redactor),
            base: earlier.to_string(),
        })
    }
}

/// The reading of the diff of the change that a pane has selected.
#[derive(Default)]
pub(crate) struct ChangeDiffRequest {
    change: Option<Change>,
    call: Option<BlockingCall<Result<ChangeDiff, String>>>,
    result: Option<Result<ChangeDiff, String>>,
}

impl ChangeDiffRequest {
    /// Takes a finished reading, and starts one for another change. Returns whether there are new lines.
    pub(crate) fn poll(&mut self, selected: Option<&Change>, wake: &Wake) -> bool {
        let finished = self.call.as_ref().and_then(BlockingCall::try_take);
        let has_finished = finished.is_some();
        if has_finished {
            self.call = None;
            self.result = finished;
        }
        let selected = selected.filter(|change| ChangeDiff::applies_to(change));
        if self.call.is_some() || selected == self.change.as_ref() {
            return has_finished;
        }
        self.change = selected.cloned();
        self.result = None;
        if let Some(change) = selected.cloned() {
            let read = move || {
                let stored = FileWatch::current().map(|watch| watch.history(&change.subject));
                ChangeDiff::read(&change, &stored.unwrap_or_default(), &Redactor::configured())
            };
            let wake = Arc::clone(wake);
            match BlockingCall::start(read, move |_| wake()) {
                Ok(call) => self.call = Some(call),
                Err(error) => self.result = Some(Err(error.to_string())),
            }
        }
        true
    }

    /// Returns the lines for a change's details, which have room for this many.
    pub(crate) fn lines(&self, change: &Change, rows: usize) -> Vec<Line> {
        match self.result.as_ref().filter(|_| self.change.as_ref() == Some(change)) {
            Some(Ok(found)) => {
                let heading = line(format!("compared with {}", found.base), Role::TextInfo);
                let lines = diff_lines(&found.diff, rows.saturating_sub(1));
                [heading].into_iter().chain(lines).collect()
            }
            Some(Err(reason)) => vec![line(format!("no diff: {reason}"), Role::TextDim)],
            None => Vec::new(),
        }
    }
}
