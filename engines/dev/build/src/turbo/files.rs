//! Translates turbo's patterns into sets of files.

use std::sync::Arc;

use qd_build_graph::{FileSet, GlobMatcher, Location};

use crate::turbo::config::{DEFAULT_INPUTS, Definition, InputMode, ROOT_PREFIX, items};
use crate::turbo::source::{child, join};
use crate::turbo::workspace::{LOCK_FILES, Package};
use crate::turbo::{Error, Repository, Request};

/// Patterns from the root: those to include, and those to exclude.
pub(crate) type Patterns = (Vec<String>, Vec<String>);

/// Converts patterns that are relative to `directory`.
pub(crate) fn resolve(directory: &str, patterns: &[String], location: &Option<Location>) -> Result<Patterns, Error> {
    let (mut include, mut exclude) = Patterns::default();
    let directory = GlobMatcher::escape(directory);
    for pattern in patterns
        .iter()
        .filter(|pattern| !pattern.is_empty() && *pattern != DEFAULT_INPUTS)
    {
        let body = pattern.strip_prefix('!').unwrap_or(pattern);
        let path = body
            .strip_prefix(ROOT_PREFIX)
            .map_or_else(|| join(&directory, body), |rest| join("", rest));
        let outside = || {
            Error::at(
                location.clone(),
                format!("unsupported glob `{pattern}`: it leaves the root"),
            )
        };
        let path = path.ok_or_else(outside)?;
        if pattern.starts_with('!') {
            &mut exclude
        } else {
            &mut include
        }
        .push(if path.is_empty() { "**".to_owned() } else { path });
    }
    Ok((include, exclude))
}

pub(crate) fn matcher(include: &[String], exclude: &[String]) -> Result<GlobMatcher, Error> {
    GlobMatcher::new(include, exclude).map_err(|error| Error::new(error.to_string()))
}

/// Returns the set for some patterns, unless they include nothing.
pub(crate) fn globs((include, exclude): Patterns) -> Option<Arc<FileSet>> {
    (!include.is_empty()).then(|| Arc::new(FileSet::Globs { include, exclude }))
}

impl Repository {
    /// Returns the sets for patterns of inputs.
    ///
    /// A file that is named without wildcards counts even if an exclusion matches it. Globs never enter `.git`, so a
    /// pattern in it stands for the file or directory before its first wildcard.
    fn declared(&self, (include, exclude): Patterns) -> Result<Vec<Arc<FileSet>>, Error> {
        let (excluded, mut paths) = (matcher(&exclude, &[])?, Vec::new());
        for pattern in &include {
            let names = pattern
                .split('/')
                .take_while(|name| !name.contains(['*', '?', '[', '{', '\\']));
            let base = Vec::from_iter(names).join("/");
            let is_named = base == *pattern && excluded.is_match(&base) && self.root.join(&base).is_file();
            if is_named || base.split('/').any(|name| name == ".git") && self.root.join(&base).exists() {
                paths.push(base);
            }
        }
        let named = (!paths.is_empty()).then(|| Arc::new(FileSet::Paths(paths)));
        Ok(named.into_iter().chain(globs((include, exclude))).collect())
    }

    /// Returns the root's lock files, or its package.json if it has none.
    pub(crate) fn lock_files(&self) -> Arc<FileSet> {
        let names = LOCK_FILES
            .iter()
            .filter(|(manager, _)| *manager == self.workspace.manager);
        let mut paths: Vec<_> = names.map(|(_, name)| (*name).to_owned()).collect();
        paths.retain(|path| self.root.join(path).is_file());
        if paths.is_empty() {
            paths.push("package.json".to_owned());
        }
        Arc::new(FileSet::Paths(paths))
    }

    /// Returns the matches of `globalDependencies` and `--global-deps`.
    pub(crate) fn global_files(&self, request: &Request) -> Result<Vec<Arc<FileSet>>, Error> {
        let location = Some(Location {
            path: self.config.path.clone(),
            line: 1,
        });
        let patterns = [&self.config.global_dependencies[..], &request.global_dependencies].concat();
        self.declared(resolve("", &patterns, &location)?)
    }

    /// Returns a task's own inputs, which turbo lists in a dry run.
    pub(crate) fn inputs(&self, package: &Package, task: &Definition) -> Result<Vec<Arc<FileSet>>, Error> {
        let mut patterns = items(&task.inputs).to_vec();
        patterns.extend(patterns.is_empty().then(|| DEFAULT_INPUTS.to_owned()));
        patterns.extend(
            self.config
                .global_inputs
                .iter()
                .map(|pattern| match pattern.strip_prefix('!') {
                    Some(rest) => format!("!{ROOT_PREFIX}{rest}"),
                    None => format!("{ROOT_PREFIX}{pattern}"),
                }),
        );
        let mut sets = Vec::new();
        if !patterns.iter().any(|pattern| pattern == DEFAULT_INPUTS) {
            let config = if package.directory.is_empty() {
                Some(&self.config)
            } else {
                package.config.as_ref()
            };
            let paths = config.map(|config| config.path.clone()).into_iter();
            sets.push(Arc::new(FileSet::Paths(
                paths.chain([child(&package.directory, "package.json")]).collect(),
            )));
        }
        let deferred = task.deferred_inputs.iter().filter(|group| group.mode == InputMode::Jit);
        for patterns in deferred
            .map(|group| &group.globs[..])
            .chain([&patterns[..], items(&task.dot_env)])
        {
            let (include, exclude) = resolve(&package.directory, patterns, &task.location)?;
            if patterns.iter().any(|pattern| pattern == DEFAULT_INPUTS) {
                sets.push(Arc::new(FileSet::Sources {
                    directory: package.directory.clone(),
                    exclude: exclude.clone(),
                }));
            }
            sets.extend(self.declared((include, exclude))?);
        }
        Ok(sets)
    }
}
