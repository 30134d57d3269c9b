//! A repository's root, packages and task definitions.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::turbo::config::{Config, Definition, FILE_NAMES};
use crate::turbo::source::Source;
use crate::turbo::workspace::{LOCK_FILES, ROOT, Workspace, discover};
use crate::turbo::{Error, RunnableTask};

/// Returns the nearest directory, from the absolute `directory` upwards, whose turbo.json does not extend another.
///
/// If every turbo.json on the way is invalid or has `extends`, it returns the directory of the outermost.
pub fn find_root(directory: &Path) -> Option<PathBuf> {
    let mut outermost = None;
    for directory in directory.ancestors() {
        let Some(name) = FILE_NAMES.iter().find(|name| directory.join(name).is_file()) else {
            continue;
        };
        outermost = Some(directory.to_owned());
        let source = Source::read(directory, name).ok().flatten();
        if source.is_some_and(|source| source.parse().is_ok_and(|node| node.get("extends").is_none())) {
            break;
        }
    }
    outermost
}

/// The parsed configuration of a repository, as it was when it was opened.
pub struct Repository {
    pub(crate) root: PathBuf,
    /// The user's directory, from the root.
    pub(crate) directory: String,
    pub(crate) config: Config,
    pub(crate) workspace: Workspace,
    /// For each package, the packages whose turbo.json applies after the root's, in order.
    chains: Vec<Vec<usize>>,
}

impl Repository {
    /// Reads the repository that contains the absolute `directory`. Runs nothing.
    ///
    /// A directory below the root limits plans to its packages, as with turbo.
    pub fn open(directory: &Path) -> Result<Repository, Error> {
        let missing = || Error::new(format!("turbo.json not found in {} or above", directory.display()));
        let root = find_root(directory).ok_or_else(missing)?;
        let config = Config::read(&root, "")?.ok_or_else(missing)?;
        let mut repository = Repository {
            directory: directory
                .strip_prefix(&root)
                .map_err(|_| missing())?
                .to_string_lossy()
                .into_owned(),
            workspace: Workspace::read(&root, config.is_legacy)?,
            root,
            config,
            chains: Vec::new(),
        };
        for index in 0..repository.workspace.packages.len() {
            let mut chain = Vec::new();
            repository.extend_chain(index, &mut Vec::new(), &mut chain)?;
            repository.chains.push(chain);
        }
        let qualified = repository.config.tasks.iter().find(|(name, _)| name.contains('#'));
        if let Some((name, task)) = qualified.filter(|_| repository.workspace.is_single_package()) {
            let message = format!("invalid task `{name}`: the repository has no workspaces");
            return Err(Error::at(task.location.clone(), message));
        }
        Ok(repository)
    }

    fn extend_chain(&self, index: usize, path: &mut Vec<usize>, chain: &mut Vec<usize>) -> Result<(), Error> {
        let packages = &self.workspace.packages;
        let Some(config) = packages[index].config.as_ref().filter(|_| !chain.contains(&index)) else {
            return Ok(());
        };
        let invalid = |cause: &str| Error::at(config.extends_location.clone(), format!("invalid `extends`: {cause}"));
        let is_cycle = path.contains(&index);
        path.push(index);
        if is_cycle {
            let names: Vec<_> = path.iter().map(|index| packages[*index].name.as_str()).collect();
            return Err(invalid(&format!("cycle: {}", names.join(" -> "))));
        } else if config.extends.first().is_none_or(|first| first != ROOT) {
            return Err(invalid("a package's turbo.json must extend \"//\" first"));
        }
        for name in &config.extends[1..] {
            let parent = self
                .workspace
                .indices
                .get(name)
                .filter(|parent| packages[**parent].config.is_some());
            let parent = parent.ok_or_else(|| invalid(&format!("no package `{name}` with a turbo.json")))?;
            self.extend_chain(*parent, path, chain)?;
        }
        path.pop();
        chain.push(index);
        Ok(())
    }

    /// Returns the directory of the root turbo.json.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the root turbo.json and those of the packages.
    pub(crate) fn configs(&self) -> impl Iterator<Item = &Config> {
        let packages = self.workspace.packages.iter();
        [&self.config]
            .into_iter()
            .chain(packages.flat_map(|package| &package.config))
    }

    /// Returns a task's merged definition in a package, if it has one.
    pub(crate) fn definition(&self, index: usize, task: &str) -> Option<Definition> {
        let (packages, is_single) = (&self.workspace.packages, self.workspace.is_single_package());
        let shared = || self.config.tasks.get(task).filter(|_| index != 0 || is_single);
        let root = self
            .config
            .tasks
            .get(&format!("{}#{task}", packages[index].name))
            .or_else(shared);
        let own = self.chains[index]
            .iter()
            .filter_map(|index| packages[*index].config.as_ref()?.tasks.get(task));
        let mut merged: Option<Definition> = None;
        for entry in root.into_iter().chain(own) {
            merged.get_or_insert_default().merge(entry);
        }
        // A single package may run any script, but without the cache.
        if merged.is_none() && is_single && packages[0].script(task).is_some() {
            merged.get_or_insert_default().cache = Some(false);
        }
        merged
    }

    /// Returns the task names in all turbo.json files, without their packages.
    pub(crate) fn task_names(&self) -> BTreeSet<&str> {
        let keys = self.configs().flat_map(|config| config.tasks.keys());
        keys.map(|key| key.split_once('#').map_or(key.as_str(), |(_, task)| task))
            .collect()
    }

    /// Returns the tasks of turbo.json that run a script or depend on other tasks, sorted by name.
    pub fn tasks(&self) -> Vec<RunnableTask> {
        let describe = |name: &str| {
            let (mut packages, mut description, mut has_dependencies) = (Vec::new(), None, false);
            for (index, package) in self.workspace.packages.iter().enumerate() {
                let Some(task) = self.definition(index, name).filter(|task| !task.is_excluded) else {
                    continue;
                };
                packages.extend(package.script(name).map(|_| package.name.clone()));
                description = description.or(task.description);
                let mut others = task.depends_on.iter().chain(&task.with).flatten();
                has_dependencies |= others.any(|other| other.trim_start_matches('^') != name);
            }
            let name = name.to_owned();
            (has_dependencies || !packages.is_empty()).then_some(RunnableTask {
                name,
                packages,
                description,
            })
        };
        self.task_names().into_iter().filter_map(describe).collect()
    }

    /// Returns whether a change to a file or directory, given from the root, requires opening and planning again.
    pub fn is_plan_input(&self, path: &str) -> bool {
        let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
        let known = &self.workspace.directories;
        let is_config = name == "package.json" || FILE_NAMES.contains(&name);
        // Outputs often have a package.json too, so only the workspace patterns can identify a new package.
        let may_be_package = name == "package.json" || self.root.join(path).join("package.json").exists();
        let may_be_package = may_be_package && !path.contains("node_modules");
        ["pnpm-workspace.yaml", ".npmrc", ".yarnrc.yml", ".turbo/config.json"].contains(&path)
            || LOCK_FILES.iter().any(|(_, file)| *file == path)
            || is_config && (directory.is_empty() || known.contains(directory))
            || known
                .iter()
                .any(|known| Path::new(known).starts_with(path) && !self.root.join(known).is_dir())
            || may_be_package && discover(&self.root, &self.workspace.patterns).as_ref() != Ok(known)
    }

    /// Returns the local cache's settings in turbo.json.
    pub fn local_cache(&self) -> &crate::turbo::LocalCacheSettings {
        &self.config.local_cache
    }

    /// Returns the job limit in turbo.json, for a machine with this many processors.
    pub fn concurrency(&self, processors: usize) -> Option<usize> {
        let (number, is_percentage) = self.config.concurrency?;
        Some(if is_percentage {
            (processors.saturating_mul(number) / 100).max(1)
        } else {
            number
        })
    }
}
