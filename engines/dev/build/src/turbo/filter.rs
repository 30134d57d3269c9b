//! The selectors of `--filter` and `--affected`.

use std::collections::BTreeSet;

use qd_build_graph::GlobMatcher;

use crate::turbo::config::FILE_NAMES;
use crate::turbo::git::{Changes, Git};
use crate::turbo::lockfile::{CurrentLockfile, Lockfile};
use crate::turbo::source::{child, join};
use crate::turbo::workspace::{LOCK_FILES, reachable};
use crate::turbo::{Error, Repository, env::is_match, files};

/// The means to find the packages that changed between revisions.
pub(crate) struct History<'a> {
    pub(crate) git: &'a Git<'a>,
    pub(crate) lockfile: Option<&'a CurrentLockfile>,
    /// The values of `--global-deps`.
    pub(crate) global_dependencies: &'a [String],
}

/// One value of `--filter`: `[!][...[^]]name{directory}[[...][range]][[^]...]`.
#[derive(Default)]
pub(crate) struct Selector {
    pub(crate) is_negated: bool,
    pub(crate) tag: Option<String>,
    name: String,
    directory: Option<String>,
    range: Option<String>,
    /// Whether a change in a dependency counts as a change in the package.
    follows_changes: bool,
    adds_dependents: bool,
    adds_dependencies: bool,
    omits_matches: bool,
}

impl Selector {
    pub(crate) fn parse(filter: &str) -> Result<Selector, Error> {
        let invalid = |cause: &str| Error::new(format!("invalid filter `{filter}`: {cause}"));
        let mut text = filter.strip_prefix('!').unwrap_or(filter);
        let mut selector = Selector {
            is_negated: filter.starts_with('!'),
            ..Selector::default()
        };
        if let Some(rest) = text.strip_suffix("...") {
            (selector.adds_dependencies, selector.omits_matches) = (true, rest.ends_with('^'));
            text = rest.trim_end_matches('^');
        }
        if let Some(rest) = text.strip_prefix("...") {
            selector.adds_dependents = true;
            selector.omits_matches |= rest.starts_with('^');
            text = rest.trim_start_matches('^');
        }
        if text.is_empty() {
            return Err(invalid("expected a package, {directory} or [git range]"));
        } else if text.starts_with('.') {
            selector.directory = Some(text.to_owned());
            return Ok(selector);
        } else if let Some(quoted) = text.strip_prefix("tag:").filter(|rest| rest.starts_with('"')) {
            let mut strings = serde_json::Deserializer::from_str(quoted).into_iter::<String>();
            selector.tag = Some(
                strings
                    .next()
                    .and_then(Result::ok)
                    .ok_or_else(|| invalid("invalid JSON string"))?,
            );
            text = &quoted[strings.byte_offset()..];
        }
        if let Some((rest, range)) = text.strip_suffix(']').and_then(|text| text.rsplit_once('[')) {
            (selector.range, selector.follows_changes) = (Some(range.to_owned()), rest.ends_with("..."));
            text = rest.trim_end_matches("...");
        }
        if let Some((rest, directory)) = text.strip_suffix('}').and_then(|text| text.split_once('{')) {
            (text, selector.directory) = (rest, Some(directory.to_owned()));
        }
        match text.strip_prefix("tag:") {
            Some(tag) => selector.tag = Some(tag.to_owned()),
            None => text.clone_into(&mut selector.name),
        }
        if selector.tag.as_deref() == Some("") || selector.directory.as_deref() == Some("") {
            return Err(invalid("empty tag or directory"));
        }
        Ok(selector)
    }

    /// Applies `...` and `^` to the matching nodes of a graph.
    pub(crate) fn expand(
        &self,
        matches: BTreeSet<usize>,
        dependencies: Closure<'_>,
        dependents: Closure<'_>,
    ) -> BTreeSet<usize> {
        let mut added = BTreeSet::new();
        if self.adds_dependents {
            added.extend(matches.iter().flat_map(|node| dependents(*node)));
        }
        if self.adds_dependencies {
            added.append(&mut matches.union(&added).flat_map(|node| dependencies(*node)).collect());
        }
        if self.omits_matches { added } else { &added | &matches }
    }
}

/// A function that returns the nodes that are reachable from a node.
type Closure<'a> = &'a dyn Fn(usize) -> BTreeSet<usize>;

/// Returns the union of the selectors' results, or `all` if each is negated, without the results of the negated ones.
pub(crate) fn combine(selectors: &[Selector], results: &[BTreeSet<usize>], all: BTreeSet<usize>) -> BTreeSet<usize> {
    let union = |is_negated: bool| {
        let chosen = selectors
            .iter()
            .zip(results)
            .filter(|(selector, _)| selector.is_negated == is_negated);
        chosen.map(|(_, result)| result.clone()).reduce(|a, b| &a | &b)
    };
    &union(false).unwrap_or(all) - &union(true).unwrap_or_default()
}

impl Repository {
    /// Returns the packages that every task depends on since turbo 2: those that the root package uses.
    pub(crate) fn global_packages(&self) -> BTreeSet<usize> {
        if self.config.is_legacy {
            BTreeSet::new()
        } else {
            self.workspace.dependencies(0)
        }
    }

    pub(crate) fn all_packages(&self) -> BTreeSet<usize> {
        (0..self.workspace.packages.len()).collect()
    }

    fn dependencies(&self, index: usize) -> BTreeSet<usize> {
        &(&self.workspace.dependencies(index) | &self.global_packages()) - &[index].into()
    }

    fn dependents(&self, index: usize) -> BTreeSet<usize> {
        if self.global_packages().contains(&index) {
            return &self.all_packages() - &[index].into();
        }
        let packages = &self.workspace.packages;
        reachable(index, &|used| {
            (0..packages.len())
                .filter(|i| packages[*i].dependencies.contains(&used))
                .collect()
        })
    }

    /// Returns the packages that a selector picks. For a tag, the caller applies `...` to tasks instead.
    pub(crate) fn select(&self, selector: &Selector, history: &History<'_>) -> Result<BTreeSet<usize>, Error> {
        let mut matches = self.locate(selector)?;
        if let Some(range) = &selector.range {
            let changed = self.changed_packages(&history.git.changed(range)?, history)?;
            let follows = |index| selector.follows_changes && !self.dependencies(index).is_disjoint(&changed);
            matches.retain(|index| changed.contains(index) || follows(*index));
        }
        if selector.tag.is_some() {
            return Ok(matches);
        }
        Ok(selector.expand(matches, &|index| self.dependencies(index), &|index| {
            self.dependents(index)
        }))
    }

    /// Returns the packages with changes on this branch and their dependents, or `None` if git cannot tell.
    pub(crate) fn affected(&self, history: &History<'_>) -> Result<Option<BTreeSet<usize>>, Error> {
        let Some(changes) = history.git.affected()? else {
            return Ok(None);
        };
        let changed = self.changed_packages(&changes, history)?;
        Ok(Some(
            changed
                .iter()
                .flat_map(|index| self.dependents(*index))
                .chain(changed.clone())
                .collect(),
        ))
    }

    /// Applies a selector's name and directory. Without a name, it is limited to the user's directory.
    fn locate(&self, selector: &Selector) -> Result<BTreeSet<usize>, Error> {
        let (packages, name) = (&self.workspace.packages, selector.name.as_str());
        let is_inferred = name.is_empty() && !self.workspace.is_single_package();
        let owner = if is_inferred {
            self.workspace.owner(&self.directory)
        } else {
            0
        };
        let base = if owner != 0 {
            &packages[owner].directory
        } else if is_inferred {
            &self.directory
        } else {
            ""
        };
        let mut matches = if owner == 0 {
            self.all_packages()
        } else {
            [owner].into()
        };
        if !name.is_empty() {
            matches.retain(|index| is_match(name, &packages[*index].name));
        }
        if matches.is_empty() && !name.contains('*') {
            if !self.config.is_legacy {
                return Err(Error::new(format!("invalid filter: package `{name}` not found")));
            }
            // turbo 1 accepts a name without its scope if that is unambiguous.
            matches = self.all_packages();
            matches.retain(|index| is_match(&format!("@*/{name}"), &packages[*index].name));
            let is_unique = matches.len() == 1;
            matches.retain(|_| is_unique);
        }
        if let Some(directory) = &selector.directory {
            let missing = || Error::new(format!("invalid filter: directory `{directory}` not found"));
            let pattern = join(&GlobMatcher::escape(base), directory).ok_or_else(missing)?;
            let fixed: Vec<_> = directory
                .split('/')
                .take_while(|part| !part.contains(['*', '?', '[', '{']))
                .collect();
            if !self.config.is_legacy && !self.root.join(base).join(fixed.join("/")).is_dir() {
                return Err(missing());
            }
            let glob = files::matcher(&[child(&pattern, "package.json")], &[])?;
            matches.retain(|index| glob.is_match(&child(&packages[*index].directory, "package.json")));
        } else if owner == 0 {
            matches.retain(|index| std::path::Path::new(&packages[*index].directory).starts_with(base));
        }
        Ok(matches)
    }

    /// Returns the packages whose part of the lock file differs, or `None` if the change may concern all.
    fn relocked_packages(&self, changes: &Changes, git: &Git<'_>, name: &str) -> Option<BTreeSet<usize>> {
        let versions = git.versions(changes, name)?;
        let parsed = versions.iter().map(|source| Lockfile::parse(source, &self.workspace));
        let versions = parsed.collect::<Option<Vec<_>>>()?;
        let mut packages = self.all_packages();
        packages.retain(|index| {
            let digests = BTreeSet::from_iter(versions.iter().map(|version| version.digest(*index)));
            digests.len() > 1 || digests.contains(&None)
        });
        (!packages.contains(&0)).then_some(packages)
    }

    fn changed_packages(&self, changes: &Changes, history: &History<'_>) -> Result<BTreeSet<usize>, Error> {
        let (config, files) = (&self.config, &changes.files);
        let name = history.lockfile.map(|lockfile| lockfile.name);
        let name = name.filter(|name| files.iter().any(|file| file == name));
        let relocked = name.and_then(|name| self.relocked_packages(changes, history.git, name));
        let patterns = [
            &config.global_dependencies[..],
            &config.global_inputs,
            history.global_dependencies,
        ]
        .concat();
        let (include, exclude) = files::resolve("", &patterns, &None)?;
        let global = files::matcher(&include, &exclude)?;
        let is_global = |file: &str| {
            let is_lock_file = LOCK_FILES.iter().any(|(_, name)| *name == file);
            let is_config = FILE_NAMES.contains(&file) || self.config.is_legacy && file == "package.json";
            let is_parsed = relocked.is_some() && name == Some(file);
            is_lock_file && !is_parsed || is_config || global.is_match(file)
        };
        let changed: BTreeSet<_> = files.iter().map(|file| self.workspace.owner(file)).collect();
        let is_everything = files.iter().any(|file| is_global(file)) || !changed.is_disjoint(&self.global_packages());
        Ok(if is_everything {
            self.all_packages()
        } else {
            &changed | &relocked.unwrap_or_default()
        })
    }
}
