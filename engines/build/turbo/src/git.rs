//! The files that differ between commits.

use std::{path::Path, process::Command, process::Stdio};

use crate::{Environment, Error, env::variable, source::Source};

/// The `git` program in a repository's root, with the user's environment.
pub(crate) struct Git<'a> {
    pub(crate) root: &'a Path,
    pub(crate) env: &'a Environment,
}

impl Git<'_> {
    /// Runs git with fixed `options` and the given revisions, and splits its output at null bytes.
    fn run(&self, options: &str, revisions: &[&str]) -> Result<Vec<String>, Error> {
        if let Some(revision) = revisions.iter().find(|text| text.is_empty() || text.starts_with('-')) {
            return Err(Error::new(format!("invalid git revision `{revision}`")));
        }
        let mut git = Command::new("git");
        git.arg("--no-optional-locks")
            .args(options.split(' '))
            .args(revisions)
            .arg("--");
        let output = git
            .current_dir(self.root)
            .env_clear()
            .envs(self.env)
            .stdin(Stdio::null())
            .output();
        let output = output.map_err(|error| Error::new(format!("cannot run git: {error}")))?;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            let cause = errors.lines().next().unwrap_or("git failed");
            return Err(Error::new(format!("cannot list the changed files: {cause}")));
        }
        let paths = output.stdout.split(|byte| *byte == 0).filter(|path| !path.is_empty());
        Ok(paths.map(|path| String::from_utf8_lossy(path).into_owned()).collect())
    }

    fn diff(&self, revisions: &[&str]) -> Result<Vec<String>, Error> {
        self.run("diff --name-only --no-renames --relative -z", revisions)
    }

    fn uncommitted(&self) -> Result<Vec<String>, Error> {
        Ok([
            self.diff(&["HEAD"])?,
            self.run("ls-files --others --exclude-standard -z", &[])?,
        ]
        .concat())
    }

    /// Returns the changes for a filter's `[from]`, which includes uncommitted ones, or `[from...to]`.
    pub(crate) fn changed(&self, range: &str) -> Result<Vec<String>, Error> {
        if range.starts_with("..") || range.ends_with("..") {
            return Err(Error::new(format!("invalid git range `{range}`: name both ends")));
        } else if range.contains("..") {
            return self.diff(&[range]);
        }
        Ok([self.diff(&[range, "HEAD"])?, self.uncommitted()?].concat())
    }

    /// Returns the changes for `--affected`, or `None` if the checkout lacks the base or the history that leads to it.
    pub(crate) fn affected(&self) -> Result<Option<Vec<String>>, Error> {
        let exists = |revision: &str| self.run("rev-list --max-count=1", &[revision]);
        let head = variable(self.env, "TURBO_SCM_HEAD").unwrap_or("HEAD");
        exists(head)?;
        let bases = if let Some(base) = variable(self.env, "TURBO_SCM_BASE") {
            exists(base)?;
            vec![base.to_owned()]
        } else if variable(self.env, "GITHUB_ACTIONS").is_none() {
            vec!["main".to_owned(), "master".to_owned()]
        } else if let Some(branch) = variable(self.env, "GITHUB_BASE_REF") {
            vec![branch.to_owned(), format!("origin/{branch}")]
        } else {
            let event = variable(self.env, "GITHUB_EVENT_PATH").and_then(|path| Source::read(self.root, path).ok()?);
            let event = event.and_then(|source| source.parse_json().ok()).unwrap_or_default();
            event["before"].as_str().map(str::to_owned).into_iter().collect()
        };
        let committed = bases
            .iter()
            .find_map(|base| self.diff(&[&format!("{base}...{head}")]).ok());
        committed
            .map(|files| Ok([files, self.uncommitted()?].concat()))
            .transpose()
    }
}
