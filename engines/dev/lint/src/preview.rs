//! Computes the new text of files and its difference from the old, without writing.

use std::{
    collections::{BTreeSet, HashSet},
    fmt::Write,
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::StreamExt;
use qd_compiler_messages::{Diagnostic, Edit, Position};
use qd_search_live::replace::{FilePlan, Hunk, Plan, Stamp};

use crate::{
    LintError, blocking,
    check::check,
    ruff::{Input, Ruff},
};

const MAX_FILE_BYTES: u64 = 32 << 20;
/// The limit on the old and new texts of one preview.
const MAX_PREVIEW_BYTES: usize = 256 << 20;
const MAX_CHILDREN: usize = 8;
/// After this time a file's diff is no longer minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(200);
const CONTEXT_LINES: usize = 3;
const CHANGED: LintError = LintError::Unfixable("the file changed since it was checked");

/// The kind of change to preview.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FixKind {
    /// Safe fixes only, even if the project sets `unsafe-fixes`.
    Safe,
    /// Safe and unsafe fixes.
    Unsafe,
    /// Formatting.
    Format,
}

/// The extent of a change.
#[derive(Debug, Clone)]
pub enum FixScope {
    /// One finding from the store. Formatting, and any fix in a notebook, extends to its whole file.
    Finding(Arc<Diagnostic>),
    /// A file, by its absolute path.
    File(PathBuf),
    /// All files of the project.
    Project,
}

/// The change to one file.
#[derive(Debug, Clone)]
pub struct FileDiff {
    /// The file, as an absolute path.
    pub path: PathBuf,
    /// The hunks of a unified diff: lines that start with `@@`, a space, `-` or `+`. Control bytes are not escaped.
    pub diff: String,
}

/// Changes that [`LintCommand::Apply`](crate::LintCommand::Apply) can make.
#[derive(Debug, Default)]
pub struct Preview {
    /// The files that would change, ordered by path. It is empty if there is nothing to change.
    pub files: Vec<FileDiff>,
    /// The files that cannot be changed, each with the reason.
    pub skipped: Vec<(PathBuf, String)>,
    plans: Vec<FilePlan>,
}

impl Preview {
    pub(crate) fn plan(&self) -> Plan {
        let (template, files, skipped) = (String::new(), self.plans.clone(), Vec::new());
        Plan {
            template,
            files,
            skipped,
        }
    }

    /// Computes the changes. It stops early, with a partial result, once `is_wanted` returns false.
    pub(crate) async fn compute(
        ruff: &Ruff,
        kind: FixKind,
        scope: FixScope,
        is_wanted: &(dyn Fn() -> bool + Sync),
    ) -> Result<Self, LintError> {
        let (file, finding) = match scope {
            FixScope::Finding(found) => {
                let path = found
                    .path
                    .as_deref()
                    .ok_or(LintError::Unfixable("the finding has no file"))?;
                match (&found.fix, kind) {
                    (None, FixKind::Safe | FixKind::Unsafe) => {
                        return Err(LintError::Unfixable("ruff has no fix for it"));
                    }
                    (Some(fix), FixKind::Safe) if !fix.is_safe => {
                        return Err(LintError::Unfixable("its fix is unsafe"));
                    }
                    _ => {}
                }
                let is_single = kind != FixKind::Format && found.cell.is_none();
                (Some(vec![path.to_owned()]), is_single.then_some(found))
            }
            FixScope::File(path) => (Some(vec![path]), None),
            FixScope::Project => (None, None),
        };
        let mut preview = Self::default();
        let paths = match file {
            Some(file) if finding.is_some() || kind == FixKind::Format => file.into_iter().collect(),
            file => preview.candidates(ruff, kind, file.as_deref()).await?,
        };
        let children = std::thread::available_parallelism().map_or(1, |count| count.get().min(MAX_CHILDREN));
        let finding = finding.as_deref();
        let changes =
            futures::stream::iter(paths).map(|path| async move { (change(ruff, kind, &path, finding).await, path) });
        let (mut changes, mut targets, mut bytes) = (changes.buffered(children), HashSet::new(), 0);
        while let Some((result, path)) = changes.next().await.filter(|_| is_wanted()) {
            match result {
                // Symbolic links can lead to one file twice.
                Ok(Some((plan, diff))) if targets.insert(plan.path.clone()) => {
                    bytes += plan
                        .hunks
                        .iter()
                        .map(|hunk| hunk.old.len() + hunk.new.len())
                        .sum::<usize>();
                    preview.plans.push(plan);
                    preview.files.push(FileDiff { path, diff });
                }
                Ok(_) => {}
                Err(error) => preview.skipped.push((path, error.to_string())),
            }
            if bytes > MAX_PREVIEW_BYTES {
                return Err(LintError::Unfixable("the changes exceed 256 MiB; use qd lint instead"));
            }
        }
        Ok(preview)
    }

    /// Lists the files that may change, and adds those that ruff cannot process to `skipped`.
    async fn candidates(
        &mut self,
        ruff: &Ruff,
        kind: FixKind,
        file: Option<&[PathBuf]>,
    ) -> Result<BTreeSet<PathBuf>, LintError> {
        if kind == FixKind::Format {
            let flags = "format --check --no-cache --force-exclude --output-format json-lines";
            return match ruff.findings(flags, Input::Project).await {
                Ok(findings) => Ok(findings
                    .iter()
                    .filter_map(|found| Some(found.path.as_deref()?.to_owned()))
                    .collect()),
                // A file crashed ruff, or this version cannot list unformatted files as JSON.
                Err(_) => ruff.files().await,
            };
        }
        let (mut paths, mut failed) = (BTreeSet::new(), HashSet::new());
        for found in check(ruff, file).await? {
            let Some(path) = found.path else { continue };
            if found.fix.is_some_and(|fix| fix.is_safe || kind == FixKind::Unsafe) {
                paths.insert(path.to_path_buf());
            } else if found.severity == qd_compiler_messages::Severity::Error && failed.insert(Arc::clone(&path)) {
                self.skipped.push((path.to_path_buf(), found.message));
            }
        }
        self.skipped.retain(|(path, _)| !paths.contains(path));
        Ok(paths)
    }
}

/// Returns the plan and the diff for one file, or `None` if it would stay the same.
async fn change(
    ruff: &Ruff,
    kind: FixKind,
    path: &Path,
    finding: Option<&Diagnostic>,
) -> Result<Option<(FilePlan, String)>, LintError> {
    let name = path.to_owned();
    let (target, metadata, old) = blocking(move || {
        // The stamp precedes the text, so a write in between makes the journal refuse the file.
        let (target, metadata) = (name.canonicalize()?, name.metadata()?);
        if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
            return Err(LintError::Unfixable("not a regular file of at most 32 MiB"));
        }
        Ok((target, metadata, fs::read_to_string(name)?))
    })
    .await?;
    let input = Input::Text(path, &old);
    let new = if let Some(wanted) = finding {
        // The edits are valid only if the present text gives the same finding.
        let is_same = |found: &Diagnostic| {
            (found.range, &found.message, &found.fix) == (wanted.range, &wanted.message, &wanted.fix)
        };
        let fix = ruff
            .check(input)
            .await?
            .into_iter()
            .find(is_same)
            .and_then(|found| found.fix);
        fix.and_then(|fix| apply_edits(&old, fix.edits)).ok_or(CHANGED)?
    } else {
        let command = match kind {
            FixKind::Safe => "check --fix-only --exit-zero --no-unsafe-fixes",
            FixKind::Unsafe => "check --fix-only --exit-zero --unsafe-fixes",
            FixKind::Format => "format",
        };
        ruff.text(&format!("{command} --no-cache --force-exclude"), input)
            .await?
    };
    if new == old {
        return Ok(None);
    }
    // ruff succeeds and prints nothing for some files that it does not handle, such as a notebook in another language.
    if new.is_empty()
        && !path
            .extension()
            .is_some_and(|name| name == "py" || name == "pyi" || name == "pyw")
    {
        return Err(LintError::Unfixable("ruff returned no text"));
    }
    if metadata.permissions().readonly() {
        return Err(LintError::Unfixable("the file is read-only"));
    }
    Ok(Some(
        blocking(move || {
            let diff = unified_diff(&old, &new);
            let (old, new) = (old.into_bytes(), new.into_bytes());
            let plan = FilePlan {
                path: target,
                title: String::new(),
                stamp: Stamp::of(&metadata),
                hunks: vec![Hunk {
                    line: 1,
                    at: 0,
                    old,
                    new,
                }],
            };
            (plan, diff)
        })
        .await,
    ))
}

/// Returns the byte offset of a position. ruff ends lines at LF, CRLF and CR, and does not count a byte order mark.
fn offset(text: &str, position: Position) -> Option<usize> {
    let ends = text
        .match_indices(['\n', '\r'])
        .filter(|(at, _)| !text[*at..].starts_with("\r\n"));
    let first = if text.starts_with('\u{feff}') {
        '\u{feff}'.len_utf8()
    } else {
        0
    };
    let start = std::iter::once(first)
        .chain(ends.map(|(at, _)| at + 1))
        .nth(position.line.checked_sub(1)? as usize)?;
    let characters = text[start..].char_indices().map(|(at, _)| start + at);
    characters
        .chain([text.len()])
        .nth(position.column.checked_sub(1)? as usize)
}

/// Returns the edited text, or `None` if the edits overlap or lie outside it.
fn apply_edits(text: &str, mut edits: Vec<Edit>) -> Option<String> {
    edits.sort_by_key(|edit| (edit.start, edit.end));
    let (mut new, mut copied) = (String::new(), 0);
    for edit in edits {
        new.push_str(text.get(copied..offset(text, edit.start)?)?);
        new.push_str(&edit.content);
        copied = offset(text, edit.end)?;
    }
    Some(new + text.get(copied..)?)
}

fn unified_diff(old: &str, new: &str) -> String {
    let [old, new] = [old, new].map(|text| text.split_inclusive('\n').collect::<Vec<_>>());
    let deadline = Some(Instant::now() + DIFF_TIMEOUT);
    let operations = similar::capture_diff_slices_deadline(similar::Algorithm::Myers, &old, &new, deadline);
    let mut diff = String::new();
    for hunk in similar::group_diff_ops(operations, CONTEXT_LINES) {
        let span = |range: fn(&similar::DiffOp) -> std::ops::Range<usize>| {
            let start = hunk.first().map_or(0, |operation| range(operation).start);
            let count: usize = hunk.iter().map(|operation| range(operation).len()).sum();
            format!("{},{count}", start + usize::from(count > 0))
        };
        let _ = writeln!(
            diff,
            "@@ -{} +{} @@",
            span(similar::DiffOp::old_range),
            span(similar::DiffOp::new_range)
        );
        for line in hunk.iter().flat_map(|operation| operation.iter_changes(&old, &new)) {
            let _ = writeln!(diff, "{}{}", line.tag(), line.value().trim_end_matches(['\r', '\n']));
        }
    }
    diff
}
