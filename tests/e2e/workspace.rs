//! Reads the workspace's dependency graph and sources, for the tests of its structure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

/// The names that each name depends on directly.
pub(crate) type Graph = BTreeMap<String, BTreeSet<String>>;

pub(crate) fn cargo(args: &[&str]) -> String {
    let out = Command::new(env!("CARGO"))
        .args(args)
        .args(["--offline", "--locked"])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()
        .expect("cargo runs");
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8(out.stdout).expect("text")
}

/// Returns cargo's description of the workspace and its dependencies. All tests share one run of cargo.
pub(crate) fn metadata() -> &'static serde_json::Value {
    static METADATA: LazyLock<serde_json::Value> = LazyLock::new(|| {
        // A build downloads only this platform's crates.
        let text = cargo(&["metadata", "--format-version=1", "--filter-platform=host-tuple"]);
        serde_json::from_str(&text).expect("JSON")
    });
    &METADATA
}

/// Returns the normal dependencies of every package, with the features of the whole workspace.
pub(crate) fn graph() -> Graph {
    let meta = metadata();
    let name_of: BTreeMap<&str, &str> = meta["packages"]
        .as_array()
        .expect("packages")
        .iter()
        .map(|p| (p["id"].as_str().expect("id"), p["name"].as_str().expect("name")))
        .collect();
    let mut graph = BTreeMap::new();
    for node in meta["resolve"]["nodes"].as_array().expect("nodes") {
        let name = name_of[node["id"].as_str().expect("id")].to_owned();
        let normal = |d: &&serde_json::Value| {
            d["dep_kinds"]
                .as_array()
                .expect("kinds")
                .iter()
                .any(|k| k["kind"].is_null())
        };
        let deps = node["deps"].as_array().expect("deps").iter().filter(normal);
        let set: &mut BTreeSet<String> = graph.entry(name).or_default();
        set.extend(deps.map(|d| name_of[d["pkg"].as_str().expect("pkg")].to_owned()));
    }
    graph
}

/// Returns everything that a node reaches, itself included.
pub(crate) fn reach(graph: &Graph, from: &str) -> BTreeSet<String> {
    let mut seen = BTreeSet::new();
    let mut todo = vec![from.to_owned()];
    while let Some(n) = todo.pop() {
        if seen.insert(n.clone()) {
            todo.extend(graph.get(&n).into_iter().flatten().cloned());
        }
    }
    seen
}

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .canonicalize()
        .expect("the checkout")
}

/// Returns the name and directory of each of our crates below `folder`.
pub(crate) fn crates_in(folder: &str) -> BTreeMap<String, PathBuf> {
    let meta = metadata();
    let members = meta["workspace_members"].as_array().expect("members");
    let entry = |package: &serde_json::Value| {
        let dir = Path::new(package["manifest_path"].as_str()?)
            .parent()?
            .canonicalize()
            .ok()?;
        Some((package["name"].as_str()?.to_owned(), dir))
    };
    let packages = meta["packages"].as_array().expect("packages").iter();
    let all = packages
        .filter(|package| members.contains(&package["id"]))
        .filter_map(entry);
    let found = BTreeMap::from_iter(all.filter(|(_, dir)| dir.starts_with(root().join(folder))));
    assert!(!found.is_empty(), "no crate in {folder}");
    found
}

/// Returns what a crate links when it is built alone, without the features that other crates turn on.
pub(crate) fn linked_alone(name: &str) -> BTreeSet<String> {
    let tree = cargo(&["tree", "--edges=normal", "--prefix=none", "--package", name]);
    tree.lines()
        .filter_map(|line| Some(line.split(' ').next()?.to_owned()))
        .collect()
}

/// Returns the files below `dir` with this name or extension, outside of build and hidden directories.
pub(crate) fn files_below(dir: &Path, wanted: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(dir)
        .expect("readable")
        .map(|entry| entry.expect("an entry").path())
    {
        let name = path.file_name().expect("a name").to_string_lossy();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            found.extend(files_below(&path, wanted));
        } else if name.ends_with(wanted) {
            found.push(path);
        }
    }
    found
}

/// Returns each source file below `dir` with its code, without comment lines and unit tests.
pub(crate) fn sources_below(dir: &Path) -> Vec<(PathBuf, String)> {
    let is_test = |path: &Path| {
        let mut parts = path
            .strip_prefix(dir)
            .expect("below")
            .iter()
            .map(|part| part.to_string_lossy());
        parts.any(|part| ["tests", "benches", "examples"].contains(&&*part) || part.ends_with("tests.rs"))
    };
    let read = |path: PathBuf| {
        let text = std::fs::read_to_string(&path).expect("readable");
        let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code = Vec::from_iter(lines.filter(|line| !line.trim_start().starts_with("//"))).join("\n");
        (path, code)
    };
    files_below(dir, ".rs")
        .into_iter()
        .filter(|path| !is_test(path))
        .map(read)
        .collect()
}
