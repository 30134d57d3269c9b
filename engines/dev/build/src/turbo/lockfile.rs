//! The part of a lock file that each package depends on.
//!
//! Every format becomes a graph of installed packages. Where a format or an edge is not understood there is no digest,
//! and the caller hashes the whole file.

mod nested;
mod pnpm;
mod yarn;

use std::collections::{BTreeSet, HashMap};
use std::{path::Path, time::SystemTime};

use ring::digest::{Context, SHA256};
use serde_json::Value;

use crate::turbo::source::Source;
use crate::turbo::workspace::{DEPENDENCY_KEYS, LOCK_FILES, Package, Workspace};

/// An installed package, or a package of the workspace.
#[derive(Default)]
struct Entry {
    /// The version, source and checksum.
    identity: String,
    /// The keys of the installed packages that it uses. Packages of the workspace are left out.
    dependencies: Vec<String>,
    /// Whether one of its dependencies has no known entry.
    is_incomplete: bool,
}

/// A parsed lock file.
#[derive(Default)]
pub(crate) struct Lockfile {
    entries: HashMap<String, Entry>,
    /// The packages of the workspace, by index.
    roots: Vec<Entry>,
    /// The rest of the file, which concerns every package.
    settings: String,
}

/// The lock file in the working tree.
pub(crate) struct CurrentLockfile {
    pub(crate) name: &'static str,
    pub(crate) modified: SystemTime,
    pub(crate) content: Lockfile,
}

impl CurrentLockfile {
    /// Returns `None` unless there are several packages, and exactly one lock file that is understood.
    pub(crate) fn read(root: &Path, workspace: &Workspace) -> Option<Self> {
        let mut names = LOCK_FILES
            .iter()
            .filter(|(manager, name)| *manager == workspace.manager && root.join(name).is_file());
        let (_, name) = names.next().filter(|_| !workspace.is_single_package())?;
        let modified = root.join(name).metadata().ok()?.modified().ok()?;
        let source = Source::read(root, name).ok()?.filter(|_| names.next().is_none())?;
        Some(Self {
            name,
            modified,
            content: Lockfile::parse(&source, workspace)?,
        })
    }
}

impl Lockfile {
    pub(crate) fn parse(source: &Source, workspace: &Workspace) -> Option<Self> {
        match source.path.as_str() {
            "package-lock.json" | "npm-shrinkwrap.json" => nested::parse_npm(source, workspace),
            "bun.lock" => nested::parse_bun(source, workspace),
            "pnpm-lock.yaml" => pnpm::parse(source, workspace),
            "yarn.lock" => yarn::parse(source, workspace),
            _ => None,
        }
    }

    /// Hashes everything that a package installs. The root's digest also covers the settings.
    pub(crate) fn digest(&self, package: usize) -> Option<String> {
        let root = self.roots.get(package)?;
        let (mut keys, mut pending) = (BTreeSet::new(), vec![root]);
        while let Some(entry) = pending.pop() {
            if entry.is_incomplete {
                return None;
            }
            for key in entry.dependencies.iter().filter(|key| keys.insert(key.as_str())) {
                pending.push(self.entries.get(key)?);
            }
        }
        let mut context = Context::new(&SHA256);
        let mut add = |text: &str| {
            context.update(&(text.len() as u64).to_le_bytes());
            context.update(text.as_bytes());
        };
        add(if package == 0 { &self.settings } else { "" });
        let installed = keys.iter().filter_map(|key| Some((*key, self.entries.get(*key)?)));
        for (key, entry) in [("", root)].into_iter().chain(installed) {
            [key, &entry.identity, &entry.dependencies.join("\n")]
                .into_iter()
                .for_each(&mut add);
        }
        Some(hex::encode(context.finish()))
    }
}

/// Returns the names and values in some tables of an object.
fn fields<'a>(object: &'a Value, tables: &'a [&str]) -> impl Iterator<Item = (&'a String, &'a Value)> {
    tables.iter().filter_map(|key| object[key].as_object()).flatten()
}

/// Returns the names and ranges of the dependencies that a package declares.
fn declared(package: &Package) -> impl Iterator<Item = (&String, &Value)> {
    fields(&package.manifest, &DEPENDENCY_KEYS)
}

/// Returns the text of a document without the keys whose effect shows in the entries.
fn settings(document: &Value, resolved: &str) -> String {
    let all = document.as_object().into_iter().flatten();
    let kept = all.filter(|(key, _)| !resolved.split(' ').any(|other| other == *key));
    kept.map(|(key, value)| format!("{key} {value}\n")).collect()
}
