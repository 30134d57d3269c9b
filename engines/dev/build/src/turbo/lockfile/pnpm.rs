//! pnpm-lock.yaml, versions 5, 6 and 9.

use qd_tree::{FileId, Format};
use serde_json::Value;

use super::{Entry, Lockfile, declared, fields, settings};
use crate::turbo::source::Source;
use crate::turbo::workspace::{DEPENDENCY_KEYS, Workspace};

/// The keys whose effect shows in the entries. A patch's hash is part of its package's key.
const RESOLVED_KEYS: &str = "importers packages snapshots catalogs overrides patchedDependencies time \
    packageExtensionsChecksum pnpmfileChecksum";

pub(super) fn parse(source: &Source, workspace: &Workspace) -> Option<Lockfile> {
    // An earlier document locks pnpm itself and its plugins.
    let nodes = qd_tree::parse_documents(&source.text, Format::Yaml, FileId(0)).ok()?;
    let documents = nodes.iter().map(|node| source.decode(node).ok());
    let mut documents: Vec<Value> = documents.collect::<Option<_>>()?;
    let document = documents.pop()?;
    let version = document["lockfileVersion"].to_string();
    let (prefix, separator, table) = match version.trim_matches('"').split('.').next()? {
        "5" => ("/", '/', "packages"),
        "6" => ("/", '@', "packages"),
        "9" => ("", '@', "snapshots"),
        _ => return None,
    };
    let entry = |value: &Value, mut identity: String| {
        let mut entry = Entry::default();
        for (name, version) in fields(value, &DEPENDENCY_KEYS) {
            let version = version.get("version").unwrap_or(version).as_str().unwrap_or_default();
            identity.extend([" ", name, " ", version]);
            // The version of an alias, or of a package from outside the registry, can be the whole key.
            let mut keys = [format!("{prefix}{name}{separator}{version}"), version.to_owned()].into_iter();
            match keys.find(|key| document[table].get(key).is_some()) {
                Some(key) => entry.dependencies.push(key),
                None => entry.is_incomplete |= !version.starts_with("link:"),
            }
        }
        Entry { identity, ..entry }
    };
    let mut lockfile = Lockfile {
        settings: settings(&document, RESOLVED_KEYS) + &Value::from(documents).to_string(),
        ..Lockfile::default()
    };
    for (key, value) in document[table].as_object().into_iter().flatten() {
        // A snapshot's key adds its peers and its patch, in parentheses.
        let packages = &document["packages"];
        let package = packages.get(key).or_else(|| packages.get(key.split('(').next()?));
        let resolution = package.and_then(|package| package.get("resolution"));
        let mut entry = entry(value, resolution.map(Value::to_string).unwrap_or_default());
        entry.is_incomplete |= resolution.is_none();
        lockfile.entries.insert(key.clone(), entry);
    }
    for (index, package) in workspace.packages.iter().enumerate() {
        let importer = &document["importers"][if index == 0 { "." } else { &package.directory }];
        let mut entry = entry(importer, String::new());
        entry.is_incomplete |= importer.is_null() && declared(package).next().is_some();
        lockfile.roots.push(entry);
    }
    Some(lockfile)
}
