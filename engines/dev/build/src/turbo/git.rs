//! The files that differ between commits.

use std::{ffi::OsString, path::Path, process::Command, process::Stdio};

use crate::turbo::{Environment, Error, env::variable, source::Source};

const DIFF: &str = "diff --name-only --no-renames --relative -z";
const SUBMODULE_MODE: &str = "160000";
/// Settings that keep git from starting a file system monitor or hook, and from using an embedded bare repository.
const RESTRICTIONS: [&str; 3] = [
    "core.fsmonitor=",
    "core.hooksPath=/dev/null",
    "safe.bareRepository=explicit",
];

/// The files that differ between two states of the repository.
pub(crate) struct Changes {
    pub(crate) files: Vec<String>,
    /// The revision or range that was compared.
    range: String,
    /// Whether the later state is the working tree.
    is_uncommitted: bool,
}

/// The `git` program in a repository's root, with the user's environment.
pub(crate) struct Git<'a> {
    root: &'a Path,
    env: &'a Environment,
    /// For a dry run, the settings that turn off the programs in the repository's configuration.
    overrides: Option<Vec<String>>,
}

impl<'a> Git<'a> {
    /// Prepares to run git. With `is_dry`, it starts no program that the repository names, and fetches nothing.
    pub(crate) fn open(root: &'a Path, env: &'a Environment, is_dry: bool) -> Result<Self, Error> {
        let overrides = is_dry.then(|| RESTRICTIONS.map(str::to_owned).into());
        let mut git = Git { root, env, overrides };
        if is_dry {
            for key in git.run("config --list --name-only -z", &[])? {
                if key.starts_with("filter.") && key.contains('=') {
                    return Err(Error::new(format!(
                        "cannot turn off the git setting `{key}` for a dry run"
                    )));
                } else if key.starts_with("filter.") {
                    git.overrides.get_or_insert_default().push(format!("{key}="));
                }
            }
        }
        Ok(git)
    }

    /// Returns `PATH` without the directories in which the repository could supply its own `git`.
    fn foreign_path(&self) -> OsString {
        let directories = std::env::split_paths(variable(self.env, "PATH").unwrap_or_default());
        let foreign = directories.filter(|path| path.is_absolute() && !path.starts_with(self.root));
        let path = std::env::join_paths(foreign).ok().filter(|path| !path.is_empty());
        path.unwrap_or_else(|| "/usr/bin:/bin".into())
    }

    /// Runs git with fixed `options` and the given revisions, and splits its output at null bytes.
    fn run(&self, options: &str, revisions: &[&str]) -> Result<Vec<String>, Error> {
        if let Some(revision) = revisions.iter().find(|text| text.is_empty() || text.starts_with('-')) {
            return Err(Error::new(format!("invalid git revision `{revision}`")));
        }
        let mut git = Command::new("git");
        git.current_dir(self.root).env_clear().envs(self.env);
        if let Some(overrides) = &self.overrides {
            git.args(overrides.iter().flat_map(|setting| ["-c", setting.as_str()]));
            // A partial clone fetches through the helpers that its configuration names.
            git.env("GIT_NO_LAZY_FETCH", "1").env("GIT_ALLOW_PROTOCOL", "none");
            git.env("PATH", self.foreign_path());
        }
        git.arg("--no-optional-locks").args(options.split(' ')).args(revisions);
        let output = git.arg("--").stdin(Stdio::null()).output();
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
        self.run(DIFF, revisions)
    }

    /// Returns the tracked files and submodules that differ from `HEAD`.
    fn modified(&self) -> Result<Vec<String>, Error> {
        if self.overrides.is_none() {
            return self.diff(&["HEAD"]);
        }
        // git would inspect each submodule with that submodule's own filters.
        let mut paths = self.run(&format!("{DIFF} --ignore-submodules=dirty"), &["HEAD"])?;
        let root = self.root.canonicalize().unwrap_or_else(|_| self.root.to_owned());
        let mut env = self.env.clone();
        env.insert("PATH".into(), self.foreign_path());
        for entry in self.run("ls-files --stage -z", &[])? {
            let Some((_, path)) = entry.split_once('\t').filter(|_| entry.starts_with(SUBMODULE_MODE)) else {
                continue;
            };
            let inner = root.join(path);
            if inner != root && inner.join(".git").exists() && inner.canonicalize().is_ok_and(|real| real == inner) {
                let changes = Git::open(&inner, &env, true).and_then(|git| git.modified());
                paths.extend((changes != Ok(Vec::new())).then(|| path.to_owned()));
            }
        }
        Ok(paths)
    }

    fn uncommitted(&self) -> Result<Vec<String>, Error> {
        Ok([
            self.modified()?,
            self.run("ls-files --others --exclude-standard -z", &[])?,
        ]
        .concat())
    }

    /// Returns the changes for a filter's `[from]`, which includes uncommitted ones, or `[from...to]`.
    pub(crate) fn changed(&self, range: &str) -> Result<Changes, Error> {
        if range.starts_with("..") || range.ends_with("..") {
            return Err(Error::new(format!("invalid git range `{range}`: name both ends")));
        }
        let is_uncommitted = !range.contains("..");
        let files = if is_uncommitted {
            [self.diff(&[range, "HEAD"])?, self.uncommitted()?].concat()
        } else {
            self.diff(&[range])?
        };
        Ok(Changes {
            files,
            range: range.to_owned(),
            is_uncommitted,
        })
    }

    /// Returns the output of a command that prints one line.
    pub(crate) fn line(&self, options: &str, revisions: &[&str]) -> Option<String> {
        Some(self.run(options, revisions).ok()?.first()?.trim_end().to_owned())
    }

    /// Returns the versions of a file in the commits that were compared, and in the working tree if that was.
    pub(crate) fn versions(&self, changes: &Changes, path: &str) -> Option<Vec<Source>> {
        let range = changes.range.as_str();
        let revisions = match (range.split_once("..."), range.split_once("..")) {
            (Some((from, to)), _) => [self.line("merge-base", &[from, to])?, to.to_owned()],
            (_, Some((from, to))) => [from, to].map(str::to_owned),
            _ => [range, "HEAD"].map(str::to_owned),
        };
        let show = |revision: &String| {
            let text = self
                .run("show --no-textconv", &[&format!("{revision}:./{path}")])
                .ok()?;
            let (path, text) = (path.to_owned(), text.join("\0"));
            Some(Source { path, text })
        };
        let current = changes.is_uncommitted.then(|| Source::read(self.root, path).ok()?);
        // The working tree stands for `HEAD`.
        let committed = revisions
            .iter()
            .filter(|it| !changes.is_uncommitted || *it != "HEAD" || **it == revisions[0]);
        committed.map(show).chain(current).collect()
    }

    /// Returns the changes for `--affected`, or `None` if the checkout lacks the base or the history that leads to it.
    pub(crate) fn affected(&self) -> Result<Option<Changes>, Error> {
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
        let mut ranges = bases.iter().map(|base| format!("{base}...{head}"));
        let Some((files, range)) = ranges.find_map(|range| Some((self.diff(&[&range]).ok()?, range))) else {
            return Ok(None);
        };
        Ok(Some(Changes {
            files: [files, self.uncommitted()?].concat(),
            range,
            is_uncommitted: true,
        }))
    }
}
