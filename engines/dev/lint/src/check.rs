//! Decides which files to check after a change, and isolates the files that crash ruff.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use qd_compiler_messages::Diagnostic;

use crate::{
    LintError, blocking,
    ruff::{Input, Ruff},
};

/// The limit on the paths of one command line. More changed files cause a check of the whole project.
const MAX_PATHS: usize = 400;
/// With more crashing files than this, the whole run fails.
const MAX_CRASHES: usize = 20;

/// The files that ruff selects.
pub(crate) type FileList = Arc<BTreeSet<PathBuf>>;

/// The changes since the latest completed check.
#[derive(Debug, Clone, Default)]
pub(crate) struct PendingChanges {
    pub(crate) is_full: bool,
    pub(crate) paths: BTreeSet<PathBuf>,
}

impl PendingChanges {
    pub(crate) fn add(&mut self, path: PathBuf) {
        // A configuration can extend any TOML file. ruff's list cannot represent every name.
        self.is_full |= path.extension().is_some_and(|extension| extension == "toml")
            || path.to_str().is_none_or(|name| name.contains('\n'))
            || self.paths.len() >= MAX_PATHS;
        if !self.is_full {
            self.paths.insert(path);
        }
    }
}

/// The result of a check.
pub(crate) struct CheckResult {
    pub(crate) files: FileList,
    /// The checked files, or `None` for all.
    pub(crate) checked: Option<Vec<PathBuf>>,
    pub(crate) findings: Vec<Diagnostic>,
}

/// Checks the changed files among `known`, or all files if the list has changed. Calls `on_start` before it checks any.
pub(crate) async fn check_changes(
    ruff: &Ruff,
    known: Option<FileList>,
    changes: PendingChanges,
    on_start: &(dyn Fn() + Sync),
) -> Result<CheckResult, LintError> {
    let (known, paths) = (known.filter(|_| !changes.is_full), changes.paths.clone());
    let are_known = (known.as_ref()).is_some_and(|known| paths.is_subset(known));
    let files = match &known {
        Some(known) if are_known && blocking(move || paths.iter().all(|path| path.is_file())).await => {
            Arc::clone(known)
        }
        _ => Arc::new(ruff.files().await?),
    };
    let is_partial = known.as_ref() == Some(&files);
    let checked: Option<Vec<_>> = is_partial.then(|| changes.paths.intersection(&files).cloned().collect());
    let mut findings = Vec::new();
    if checked.as_ref().is_none_or(|paths| !paths.is_empty()) {
        on_start();
        findings = check(ruff, checked.as_deref()).await?;
    }
    Ok(CheckResult {
        files,
        checked,
        findings,
    })
}

/// Checks these files, or the project. A file that crashes ruff is found by bisection and gets an error as its finding.
pub(crate) async fn check(ruff: &Ruff, paths: Option<&[PathBuf]>) -> Result<Vec<Diagnostic>, LintError> {
    let paths = match (ruff.check(paths.map_or(Input::Project, Input::Files)).await, paths) {
        (Err(LintError::Crashed(_)), Some(paths)) => paths.to_vec(),
        (Err(LintError::Crashed(_)), None) => ruff.files().await?.into_iter().collect(),
        (result, _) => return result,
    };
    let (mut batches, mut findings, mut crashes) = (paths.chunks(MAX_PATHS).collect::<Vec<_>>(), Vec::new(), 0);
    while let Some(batch) = batches.pop() {
        match (ruff.check(Input::Files(batch)).await, batch) {
            (Err(error @ LintError::Crashed(_)), [path]) if crashes < MAX_CRASHES => {
                crashes += 1;
                let path = Some(Arc::<Path>::from(path.as_path()));
                findings.push(Diagnostic {
                    path,
                    ..error.to_diagnostic()
                });
            }
            (Err(LintError::Crashed(_)), [_, _, ..]) => batches.extend(batch.chunks(batch.len().div_ceil(2))),
            (result, _) => findings.extend(result?),
        }
    }
    Ok(findings)
}
