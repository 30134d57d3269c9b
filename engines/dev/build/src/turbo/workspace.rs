//! The package manager, its packages and their dependencies on each other.

use std::collections::{BTreeMap, BTreeSet};
use std::{fs, path::Path};

use qd_tree::Node;
use serde_json::Value;

use crate::turbo::source::{Source, child, join};
use crate::turbo::{Error, config::Config, files::matcher, semver};

/// The name of the root package, whose index is 0.
pub(crate) const ROOT: &str = "//";

/// Each package manager's lock files, in the order in which they identify it.
pub(crate) const LOCK_FILES: [(&str, &str); 6] = [
    ("pnpm", "pnpm-lock.yaml"),
    ("yarn", "yarn.lock"),
    ("bun", "bun.lock"),
    ("bun", "bun.lockb"),
    ("npm", "package-lock.json"),
    ("npm", "npm-shrinkwrap.json"),
];

/// The keys of package.json that declare dependencies. For a name in several, the first counts.
pub(crate) const DEPENDENCY_KEYS: [&str; 3] = ["dependencies", "devDependencies", "optionalDependencies"];

pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) directory: String,
    pub(crate) manifest: Value,
    /// The package's turbo.json. The root's is in the repository instead.
    pub(crate) config: Option<Config>,
    /// The indices of the packages that this one depends on directly.
    pub(crate) dependencies: BTreeSet<usize>,
}

impl Package {
    pub(crate) fn script(&self, task: &str) -> Option<&str> {
        self.manifest["scripts"][task].as_str().filter(|text| !text.is_empty())
    }
}

pub(crate) struct Workspace {
    /// The package manager's program.
    pub(crate) manager: &'static str,
    /// The workspace patterns. A single-package repository has none.
    pub(crate) patterns: Vec<String>,
    /// The directories that the patterns matched, including those of packages without a name.
    pub(crate) directories: BTreeSet<String>,
    pub(crate) packages: Vec<Package>,
    pub(crate) indices: BTreeMap<String, usize>,
    /// The content of pnpm-workspace.yaml or .yarnrc.yml.
    pub(crate) settings: Node,
}

impl Workspace {
    pub(crate) fn read(root: &Path, is_legacy: bool) -> Result<Workspace, Error> {
        let source = Source::read(root, "package.json")?;
        let source = source.ok_or_else(|| Error::new(format!("package.json not found in {}", root.display())))?;
        let manifest = source.parse_json()?;
        let (manager, major) = package_manager(root, &source, &manifest)?;
        let settings = match manager {
            "pnpm" => Source::read(root, "pnpm-workspace.yaml")?,
            "yarn" if major > 1 => Source::read(root, ".yarnrc.yml")?,
            _ => None,
        };
        let tree = settings.as_ref().map_or(Ok(Node::table()), Source::parse)?;
        let patterns: Option<Vec<String>> = match (&settings, tree.get("packages")) {
            (Some(settings), Some(packages)) if manager == "pnpm" => settings.decode(packages)?,
            _ if manager == "pnpm" => None,
            _ => {
                let list = &manifest["workspaces"];
                let list = if list.is_object() { &list["packages"] } else { list };
                let invalid = |error| source.error(None, format!("invalid `workspaces`: {error}"));
                serde_json::from_value(list.clone()).map_err(invalid)?
            }
        };
        let patterns = patterns.unwrap_or_default();
        let mut workspace = Workspace {
            manager,
            directories: discover(root, &patterns)?,
            patterns,
            packages: Vec::new(),
            indices: BTreeMap::new(),
            settings: Node::table(),
        };
        workspace.add(ROOT.to_owned(), String::new(), manifest, None);
        for directory in workspace.directories.clone() {
            let Some(source) = Source::read(root, &child(&directory, "package.json"))? else {
                continue;
            };
            let manifest = source.parse_json()?;
            let Some(name) = manifest["name"].as_str().filter(|name| !name.is_empty()) else {
                continue;
            };
            if let Some(&other) = workspace.indices.get(name) {
                let other = &workspace.packages[other].directory;
                return Err(source.error(None, format!("the package name `{name}` is already in use in {other}")));
            }
            let config = Config::read(root, &directory)?;
            workspace.add(name.to_owned(), directory, manifest, config);
        }
        let links_plain_ranges = links_plain_ranges(root, manager, major, &tree, is_legacy)?;
        for index in 0..workspace.packages.len() {
            let (package, mut seen) = (&workspace.packages[index], BTreeSet::new());
            let declared = DEPENDENCY_KEYS
                .iter()
                .filter_map(|key| package.manifest[key].as_object());
            let declared = declared.flatten().filter(|(name, _)| is_legacy || seen.insert(*name));
            let found = declared.filter_map(|(name, range)| {
                let range = range.as_str()?;
                let listed = range
                    .strip_prefix("catalog:")
                    .filter(|_| manager == "pnpm" && !is_legacy);
                let range = listed
                    .and_then(|list| catalog_range(&tree, list, name))
                    .unwrap_or(range);
                let is_linked = links_plain_ranges || range.starts_with("workspace:");
                is_linked.then(|| workspace.resolve(package, name, range, is_legacy))?
            });
            workspace.packages[index].dependencies = found.collect();
        }
        workspace.settings = tree;
        Ok(workspace)
    }

    fn add(&mut self, name: String, directory: String, manifest: Value, config: Option<Config>) {
        self.indices.insert(name.clone(), self.packages.len());
        self.packages.push(Package {
            name,
            directory,
            manifest,
            config,
            dependencies: BTreeSet::new(),
        });
    }

    /// Returns the package that a dependency refers to, unless it comes from a registry.
    fn resolve(&self, from: &Package, name: &str, range: &str, is_legacy: bool) -> Option<usize> {
        let (protocol, rest) = range.split_once(':').unwrap_or(("", range));
        if protocol == "workspace" && rest.starts_with('.') {
            let directory = join(&from.directory, rest)?;
            return (1..self.packages.len()).find(|index| self.packages[*index].directory == directory);
        }
        let alias = rest.rsplit_once('@').filter(|(alias, _)| !alias.is_empty());
        let name = alias
            .filter(|_| protocol == "workspace")
            .map_or(name, |(alias, _)| alias);
        let index = *self.indices.get(name)?;
        let is_internal = match protocol {
            "workspace" => true,
            "file" | "link" => join(&from.directory, rest).is_some(),
            "npm" if alias.is_some() => is_legacy,
            // An invalid range or version counts as a match.
            "npm" | "" => {
                let version = self.packages[index].manifest["version"].as_str().unwrap_or_default();
                rest == "*" || semver::satisfies(version, rest).unwrap_or(true)
            }
            _ => false,
        };
        is_internal.then_some(index)
    }

    pub(crate) fn is_single_package(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Returns the innermost package that contains a path.
    pub(crate) fn owner(&self, path: &str) -> usize {
        let contains = |package: &Package| Path::new(path).starts_with(&package.directory);
        self.packages.iter().rposition(contains).unwrap_or(0)
    }

    /// Returns the direct and indirect dependencies of a package.
    pub(crate) fn dependencies(&self, index: usize) -> BTreeSet<usize> {
        reachable(index, &|index| {
            self.packages[index].dependencies.iter().copied().collect()
        })
    }
}

/// Returns the nodes that edges lead to from `start`, without `start`.
pub(crate) fn reachable(start: usize, edges: &dyn Fn(usize) -> Vec<usize>) -> BTreeSet<usize> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(node) = pending.pop() {
        pending.extend(
            edges(node)
                .into_iter()
                .filter(|next| *next != start && found.insert(*next)),
        );
    }
    found
}

/// Returns the declared package manager and its major version, or else those that the files suggest.
fn package_manager(root: &Path, source: &Source, manifest: &Value) -> Result<(&'static str, u32), Error> {
    let engine = &manifest["devEngines"]["packageManager"];
    let engine = engine.get(0).unwrap_or(engine);
    let declared = manifest["packageManager"]
        .as_str()
        .map(|text| text.split_once('@').unwrap_or((text, "")));
    let declared = declared.or_else(|| Some((engine["name"].as_str()?, engine["version"].as_str().unwrap_or(""))));
    let Some((name, version)) = declared else {
        let mut files = [("pnpm", "pnpm-workspace.yaml")].iter().chain(&LOCK_FILES);
        let name = files
            .find(|(_, file)| root.join(file).exists())
            .map_or("npm", |found| found.0);
        let lock = Source::read(root, "pnpm-lock.yaml").ok().flatten();
        let is_old = lock.is_some_and(|lock| lock.text.get(..20).is_some_and(|start| start.contains(['5', '6'])));
        return Ok((name, if is_old { 8 } else { u32::MAX }));
    };
    let major = version
        .split(|c: char| !c.is_ascii_digit())
        .find_map(|number| number.parse().ok());
    match LOCK_FILES.iter().find(|(known, _)| *known == name) {
        Some((name, _)) => Ok((name, major.unwrap_or(u32::MAX))),
        None => Err(source.error(None, format!("unsupported package manager `{name}`"))),
    }
}

/// Returns whether a range without `workspace:` can refer to a package of the workspace.
fn links_plain_ranges(root: &Path, manager: &str, major: u32, tree: &Node, is_legacy: bool) -> Result<bool, Error> {
    let setting = |key| tree.get(key).map(|node| node.value != qd_tree::NodeValue::Bool(false));
    let default = manager != "pnpm" || major < 9;
    let configured = match manager {
        "yarn" if !is_legacy => setting("enableTransparentWorkspaces"),
        "pnpm" if !is_legacy || default => {
            let npmrc = Source::read(root, ".npmrc")?
                .map(|source| source.text)
                .unwrap_or_default();
            let mut lines = npmrc.lines().filter_map(|line| line.split_once('='));
            let line = lines.rfind(|(key, _)| key.trim() == "link-workspace-packages");
            setting("linkWorkspacePackages").or(line.map(|(_, value)| !value.contains("false")))
        }
        _ => None,
    };
    Ok(configured.unwrap_or(default))
}

pub(crate) fn catalog_range<'a>(tree: &'a Node, catalog: &str, name: &str) -> Option<&'a str> {
    let catalog = if catalog.is_empty() { "default" } else { catalog };
    let default = tree.get("catalog").filter(|_| catalog == "default");
    default
        .or_else(|| tree.get("catalogs")?.get(catalog))?
        .get(name)?
        .as_str()
}

/// Returns the directories below the root that match the workspace patterns and have a package.json.
pub(crate) fn discover(root: &Path, patterns: &[String]) -> Result<BTreeSet<String>, Error> {
    let (mut found, mut excluded) = (BTreeSet::new(), Vec::new());
    for pattern in patterns {
        let outside = || Error::new(format!("unsupported workspace pattern `{pattern}`: it leaves the root"));
        let path = join("", pattern.trim_start_matches('!')).ok_or_else(outside)?;
        if pattern.starts_with('!') {
            excluded.push(path);
            continue;
        }
        let mut directories = vec![String::new()];
        for part in path.split('/') {
            if !part.contains(['*', '?', '[', '{', '\\']) {
                directories = directories.iter().map(|directory| child(directory, part)).collect();
                continue;
            }
            let glob = matcher(&[part.to_owned()], &[])?;
            let mut pending = std::mem::take(&mut directories);
            while let Some(directory) = pending.pop() {
                for entry in fs::read_dir(root.join(&directory)).into_iter().flatten().flatten() {
                    let (Ok(name), Ok(kind)) = (entry.file_name().into_string(), entry.file_type()) else {
                        continue;
                    };
                    let is_skipped = ["node_modules", "bower_components", ".git"].contains(&name.as_str());
                    if is_skipped || kind.is_file() || !glob.is_match(&name) {
                        continue;
                    }
                    let target = if part == "**" && kind.is_dir() {
                        &mut pending
                    } else {
                        &mut directories
                    };
                    target.push(child(&directory, &name));
                }
                directories.extend((part == "**").then_some(directory));
            }
        }
        found.extend(directories);
    }
    let allowed = matcher(&["**".to_owned()], &excluded)?;
    found.retain(|directory| {
        let file = child(directory, "package.json");
        !directory.is_empty() && root.join(&file).is_file() && allowed.is_match(&file)
    });
    Ok(found)
}
