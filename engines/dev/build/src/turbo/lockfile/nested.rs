//! The lock files of npm and bun, whose keys are places in a tree of `node_modules` directories.

use serde_json::{Map, Value};

use super::{Entry, Lockfile, declared, fields, settings};
use crate::turbo::source::{Source, child};
use crate::turbo::workspace::Workspace;

const EDGES: [&str; 3] = ["dependencies", "optionalDependencies", "peerDependencies"];
/// The edges of a linked directory, whose development dependencies are installed too.
const LINKED_EDGES: [&str; 4] = ["devDependencies", EDGES[0], EDGES[1], EDGES[2]];

/// The rules of one format.
struct Tree<'a> {
    packages: &'a Map<String, Value>,
    /// The text between a key and the name of a package that is installed below it.
    infix: &'static str,
    is_workspace: &'a dyn Fn(&Value) -> bool,
}

impl Tree<'_> {
    /// Finds packages as Node does, from the directory `key` upwards. One that is nowhere is not installed.
    fn entry<'n>(&self, key: &str, identity: String, names: impl Iterator<Item = &'n String>) -> Entry {
        let find = |name: &String| {
            let parents = key.rmatch_indices('/').map(|(end, _)| &key[..end]);
            // Without an infix, the scope of one package would join the name of another.
            let is_scope =
                |path: &str| self.infix.is_empty() && path.rsplit('/').next().is_some_and(|it| it.starts_with('@'));
            let mut directories = [key].into_iter().chain(parents).chain([""]).filter(|it| !is_scope(it));
            let name = format!("{}{name}", self.infix);
            let (key, found) = directories.find_map(|path| self.packages.get_key_value(&child(path, &name)))?;
            (!(self.is_workspace)(found)).then(|| key.clone())
        };
        Entry {
            identity,
            dependencies: names.filter_map(find).collect(),
            is_incomplete: false,
        }
    }
}

/// Parses versions 2 and 3 of package-lock.json.
pub(super) fn parse_npm(source: &Source, workspace: &Workspace) -> Option<Lockfile> {
    let document = source.parse_json().ok()?;
    let is_known = matches!(document["lockfileVersion"].as_u64(), Some(2 | 3));
    let packages = document["packages"].as_object().filter(|_| is_known)?;
    let is_workspace =
        |entry: &Value| entry["link"] == true && workspace.packages.iter().any(|it| entry["resolved"] == it.directory);
    let tree = Tree {
        packages,
        infix: "node_modules/",
        is_workspace: &is_workspace,
    };
    let mut lockfile = Lockfile {
        settings: settings(&document, "name version packages dependencies"),
        ..Lockfile::default()
    };
    for (key, value) in packages {
        let identity = ["name", "version", "resolved", "integrity"].map(|field| value[field].to_string());
        let mut entry = tree.entry(key, identity.join(" "), fields(value, &LINKED_EDGES).map(|it| it.0));
        if value["link"] == true {
            entry.dependencies.push(value["resolved"].as_str()?.to_owned());
        }
        lockfile.entries.insert(key.clone(), entry);
    }
    for package in &workspace.packages {
        let names = declared(package).chain(fields(&package.manifest, &["peerDependencies"]));
        let mut entry = tree.entry(&package.directory, String::new(), names.map(|it| it.0));
        entry.is_incomplete = !packages.contains_key(&package.directory) && !entry.dependencies.is_empty();
        lockfile.roots.push(entry);
    }
    Some(lockfile)
}

/// Parses bun.lock. Each package is a list of its `name@version`, an object with its dependencies, and checksums.
pub(super) fn parse_bun(source: &Source, workspace: &Workspace) -> Option<Lockfile> {
    let document: Value = source.decode(&source.parse().ok()?).ok()?;
    let is_known = matches!(document["lockfileVersion"].as_u64(), Some(0 | 1));
    let packages = document["packages"].as_object().filter(|_| is_known)?;
    let is_workspace = |entry: &Value| entry[0].as_str().is_some_and(|name| name.contains("@workspace:"));
    let tree = Tree {
        packages,
        infix: "",
        is_workspace: &is_workspace,
    };
    let mut lockfile = Lockfile {
        settings: settings(&document, "workspaces packages overrides catalog catalogs"),
        ..Lockfile::default()
    };
    for (key, value) in packages {
        let names = value.as_array()?.iter().flat_map(|item| fields(item, &EDGES));
        let entry = tree.entry(key, value.to_string(), names.map(|it| it.0));
        lockfile.entries.insert(key.clone(), entry);
    }
    for (index, package) in workspace.packages.iter().enumerate() {
        let names = declared(package).chain(fields(&package.manifest, &["peerDependencies"]));
        let key = if index == 0 { "" } else { &package.name };
        let mut entry = tree.entry(key, String::new(), names.map(|it| it.0));
        entry.is_incomplete = index != 0 && document["workspaces"][&package.directory]["name"] != package.name;
        lockfile.roots.push(entry);
    }
    Some(lockfile)
}
