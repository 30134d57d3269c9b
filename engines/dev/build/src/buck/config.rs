//! Root discovery, `.buckconfig` files and cells.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use qd_build_graph::Location;

use crate::buck::{
    Error,
    files::{join, parent, read_text},
};

/// The deepest chain of `<file:…>` includes or `$(config …)` references.
const MAX_DEPTH: usize = 16;

/// The end of a warning for a setting that qd does not apply.
pub(crate) const NO_EFFECT: &str = "is unsupported and has no effect";

/// The sections that buck2 or its prelude reads, with the keys that qd applies. Other sections are the project's own.
const BUCK2_SECTIONS: &[(&str, &[&str])] = &[
    ("build", &["execution_platforms", "threads"]),
    ("build_report", &[]),
    ("buildfile", &["name", "name_v2"]),
    ("client", &[]),
    ("cxx", &[]),
    ("http", &[]),
    ("log", &[]),
    ("parser", &["target_platform_detector_spec"]),
    ("project", &["ignore"]),
    ("python", &[]),
    ("rust", &[]),
    ("test", &[]),
    ("ui", &[]),
    (
        "buck2_re_client",
        &[
            "action_cache_address",
            "address",
            "capabilities",
            "cas_address",
            "engine_address",
            "http_headers",
            "instance_name",
            "tls",
            "tls_ca_certs",
            "tls_client_cert",
        ],
    ),
];

/// The settings that change what build files mean. Ignoring one could build something else than buck2 does.
const REFUSED_KEYS: [(&str, &str); 2] = [("buildfile", "includes"), ("buildfile", "package_includes")];

/// Returns whether buck2 would apply a key that qd does not. All sections named `buck2…` are its own.
fn is_ignored(section: &str, key: &str) -> bool {
    let known = BUCK2_SECTIONS.iter().find(|(name, _)| *name == section);
    known.map_or_else(|| section.starts_with("buck2"), |(_, applied)| !applied.contains(&key))
}

/// Values by section and key.
pub(crate) type Sections = BTreeMap<String, BTreeMap<String, String>>;

/// Returns the outermost directory with a `.buckconfig` at or above `start`. The search ends at a `.buckroot`.
pub fn find_root(start: &Path) -> Option<PathBuf> {
    let mut root = None;
    for directory in start.ancestors() {
        if directory.join(".buckconfig").is_file() {
            root = Some(directory.to_owned());
        }
        if directory.join(".buckroot").exists() {
            break;
        }
    }
    root
}

/// The place that sets a value, from the most shared to the most personal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    /// A file of the project.
    Project,
    /// `.buckconfig.local`.
    Local,
    /// A file outside the project, through an include or a link.
    Outside,
    /// A `-c` flag.
    CommandLine,
}

impl Origin {
    fn from_file(root: &Path, path: &str) -> Self {
        match (root.join(path).canonicalize(), root.canonicalize()) {
            (Ok(file), Ok(root)) if file == root.join(".buckconfig.local") => Self::Local,
            (Ok(file), Ok(root)) if file.starts_with(&root) => Self::Project,
            _ => Self::Outside,
        }
    }
}

/// A directory tree with its own configuration.
#[derive(Default)]
pub(crate) struct Cell {
    pub(crate) directory: String,
    pub(crate) sections: Sections,
    /// By `section.key`, the origins of the value and of those that it refers to.
    origins: BTreeMap<String, BTreeSet<Origin>>,
}

impl Cell {
    /// Returns the distinct origins of a value's parts.
    pub(crate) fn origins(&self, section: &str, key: &str) -> impl Iterator<Item = Origin> {
        self.origins
            .get(&format!("{section}.{key}"))
            .cloned()
            .into_iter()
            .flatten()
    }

    fn set(&mut self, section: &str, key: &str, value: &str, origin: Origin) {
        let values = self.sections.entry(section.into()).or_default();
        values.insert(key.into(), value.into());
        self.origins.insert(format!("{section}.{key}"), [origin].into());
    }

    pub(crate) fn get(&self, section: &str, key: &str) -> Option<&str> {
        self.sections.get(section)?.get(key).map(String::as_str)
    }

    /// Returns the items of a comma-separated value.
    pub(crate) fn list(&self, section: &str, key: &str) -> impl Iterator<Item = &str> {
        self.get(section, key)
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
    }

    /// Returns the names and paths in `[cells]`, or in the older `[repositories]`.
    fn declared_cells(&self) -> impl Iterator<Item = (&String, &String)> {
        ["cells", "repositories"]
            .into_iter()
            .filter_map(|section| self.sections.get(section))
            .flatten()
    }
}

/// The cells of a project.
pub(crate) struct Config {
    pub(crate) cells: BTreeMap<String, Cell>,
    pub(crate) root_cell: String,
    /// Every file that was looked for.
    pub(crate) files: BTreeSet<String>,
    /// Each `section.key` that a build file has read, which is therefore not without effect.
    pub(crate) read_keys: RefCell<BTreeSet<String>>,
}

impl Config {
    pub(crate) fn load(root: &Path, overrides: &[String]) -> Result<Self, Error> {
        let mut config = Self {
            cells: BTreeMap::new(),
            root_cell: "root".into(),
            files: BTreeSet::new(),
            read_keys: RefCell::default(),
        };
        let mut directories = BTreeMap::new();
        for (name, path) in config.read_cell(root, "", "", overrides)?.declared_cells() {
            let outside = || {
                Error::new(format!(
                    "invalid cell `{name}` in .buckconfig: {path} is outside the project"
                ))
            };
            let directory = Some(join("", path))
                .filter(|path| !crate::buck::files::is_outside(path))
                .ok_or_else(outside)?;
            if !directories.contains_key(&directory) || name == "root" {
                directories.insert(directory, name.clone());
            }
        }
        config.root_cell = directories.entry(String::new()).or_insert("root".into()).clone();
        for (directory, name) in directories {
            let cell = config.read_cell(root, &name, &directory, overrides)?;
            config.cells.insert(name, cell);
        }
        config.cells.entry("prelude".into()).or_insert(Cell {
            directory: "<prelude>".into(),
            ..Cell::default()
        });
        Ok(config)
    }

    pub(crate) fn root(&self) -> &Cell {
        &self.cells[&self.root_cell]
    }

    /// Returns a warning for each setting of buck2 that neither qd nor a build file has used.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut names = BTreeSet::new();
        for (section, values) in self.cells.values().flat_map(|cell| &cell.sections) {
            let ignored = values.keys().filter(|key| is_ignored(section, key));
            names.extend(ignored.map(|key| format!("{section}.{key}")));
        }
        let read_keys = self.read_keys.borrow();
        let unread = names.difference(&read_keys);
        unread
            .map(|name| format!("`{name}` in .buckconfig {NO_EFFECT}"))
            .collect()
    }

    /// Returns the limit of `build.threads`, where 0 means the default.
    pub(crate) fn threads(&self) -> Result<Option<usize>, Error> {
        let threads = self.root().get("build", "threads").map(str::parse).transpose();
        let threads = threads.map_err(|_| Error::new("invalid build.threads: expected an integer"))?;
        Ok(threads.filter(|threads| *threads > 0))
    }

    /// Returns the pattern that a name in `[alias]` stands for, or else the name. `directory` selects the cell.
    pub(crate) fn resolve_alias(&self, name: &str, directory: &str) -> String {
        let cell = self.owner(directory).0;
        let target = |name: &str| self.cells.get(cell)?.get("alias", name);
        let chain = std::iter::successors(target(name), |name| target(name));
        chain.take(MAX_DEPTH).last().unwrap_or(name).to_owned()
    }

    /// Returns the name of the cell that files in the cell `from` mean by `alias`. It may not exist.
    pub(crate) fn cell_name<'a>(&'a self, alias: &'a str, from: &'a str) -> &'a str {
        let mut name = if alias.is_empty() { from } else { alias };
        for cell in self.cells.get(from).into_iter().chain([self.root()]) {
            name = cell
                .get("cell_aliases", name)
                .or(cell.get("repository_aliases", name))
                .unwrap_or(name);
            let declared = cell.declared_cells().find(|entry| entry.0 == name);
            let directory = declared.map(|(_, path)| join(&cell.directory, path));
            let found = self
                .cells
                .iter()
                .find(|(_, cell)| Some(&cell.directory) == directory.as_ref());
            name = found.map_or(name, |(name, _)| name);
        }
        if name == "config" && !self.cells.contains_key(name) {
            name = "prelude";
        }
        name
    }

    /// Returns whether buck2 would download a cell.
    pub(crate) fn is_external(&self, name: &str) -> bool {
        name != "prelude" && self.root().get("external_cells", name).is_some()
    }

    /// Returns the cell that files in the cell `from` mean by `alias`.
    pub(crate) fn resolve(&self, alias: &str, from: &str) -> Result<(&str, &Cell), Error> {
        let name = self.cell_name(alias, from);
        if self.is_external(name) {
            return Err(Error::new(format!(
                "unsupported external cell `{name}`: check it out as an ordinary cell"
            )));
        }
        let unknown = || Error::new(format!("unknown cell `{alias}`: add it to [cells] in .buckconfig"));
        self.cells
            .get_key_value(name)
            .map(|(name, cell)| (name.as_str(), cell))
            .ok_or_else(unknown)
    }

    /// Returns the innermost cell that contains a path, and the rest of the path.
    pub(crate) fn owner<'a>(&self, path: &'a str) -> (&str, &'a str) {
        let rest = |cell: &Cell| Path::new(path).strip_prefix(&cell.directory).ok()?.to_str();
        let owners = self
            .cells
            .iter()
            .filter_map(|(name, cell)| Some((name.as_str(), rest(cell)?)));
        owners
            .min_by_key(|(_, rest)| rest.len())
            .unwrap_or((&self.root_cell, path))
    }

    fn read_cell(&mut self, root: &Path, name: &str, directory: &str, overrides: &[String]) -> Result<Cell, Error> {
        let extra = join(directory, ".buckconfig.d");
        let entries = fs::read_dir(root.join(&extra))
            .into_iter()
            .flatten()
            .flatten()
            .filter(|e| e.path().is_file());
        let extra: BTreeSet<_> = entries
            .map(|entry| join(&extra, &entry.file_name().to_string_lossy()))
            .collect();
        let mut raw = Cell::default();
        for path in extra
            .into_iter()
            .chain([".buckconfig", ".buckconfig.local"].map(|file| join(directory, file)))
        {
            self.read_file(root, &path, &mut raw, &mut None, 0)?;
        }
        for text in overrides {
            let invalid = || {
                Error::new(format!(
                    "invalid configuration value `{text}`: expected section.key=value"
                ))
            };
            let (key, value) = text.split_once('=').ok_or_else(invalid)?;
            let (cell, key) = key.split_once("//").unwrap_or((name, key));
            let (section, key) = key.split_once('.').ok_or_else(invalid)?;
            if cell == name || (cell.is_empty() && directory.is_empty()) {
                raw.set(section, key, value, Origin::CommandLine);
                let section = raw.sections.entry(section.into()).or_default();
                section.retain(|name, _| name != key || !value.is_empty());
            }
        }
        let file = join(directory, ".buckconfig");
        let is_set = |(section, key): &&(&str, &str)| raw.get(section, key).is_some_and(|value| !value.is_empty());
        if let Some((section, key)) = REFUSED_KEYS.iter().find(is_set) {
            let fix = "load its symbols in each build file";
            return Err(Error::new(format!("`{section}.{key}` in {file} is unsupported: {fix}")));
        }
        let (mut sections, mut origins) = (raw.sections.clone(), BTreeMap::new());
        for (section, values) in &mut sections {
            for (key, value) in values {
                let origins = origins.entry(format!("{section}.{key}")).or_default();
                let invalid = || Error::new(format!("invalid `{key}` in {file}: unknown or cyclic $(config …)"));
                *value = expand(&raw, section, key, origins, 0).ok_or_else(invalid)?;
            }
        }
        Ok(Cell {
            directory: directory.into(),
            sections,
            origins,
        })
    }

    /// Adds the values of a file, and returns whether it exists.
    fn read_file(
        &mut self,
        root: &Path,
        path: &str,
        cell: &mut Cell,
        section: &mut Option<String>,
        depth: usize,
    ) -> Result<bool, Error> {
        self.files.insert(path.into());
        let text = match read_text(&root.join(path)) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(false),
            result => result.map_err(|error| Error::new(format!("cannot read {path}: {error}")))?,
        };
        let origin = Origin::from_file(root, path);
        let mut lines = text.lines().map(str::trim).zip(1..);
        while let Some((line, number)) = lines.next() {
            let error = |message: String| {
                Error::at(
                    Location {
                        path: path.into(),
                        line: number,
                    },
                    message,
                )
            };
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            }
            let mut line = line.to_owned();
            while line.ends_with('\\') {
                line.pop();
                line.push_str(lines.next().map_or("", |(line, _)| line));
            }
            let include = line.strip_suffix('>').and_then(|line| line.split_once("file:"));
            if let Some((marker @ ("<" | "<?"), file)) = include {
                if depth == MAX_DEPTH {
                    return Err(error(format!("cannot include {file}: cycle of includes")));
                }
                if !self.read_file(root, &join(parent(path), file), cell, section, depth + 1)? && marker == "<" {
                    return Err(error(format!("cannot include {file}: not found")));
                }
            } else if let Some((name, _)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
                *section = Some(name.trim().into());
            } else if let (Some(section), Some((key, value))) = (&section, line.split_once('=')) {
                cell.set(section, key.trim(), value.trim(), origin);
            } else {
                return Err(error(
                    "invalid line: expected `[section]`, or `key = value` in a section".into(),
                ));
            }
        }
        Ok(true)
    }
}

/// Returns a value with each `$(config section.key)` replaced, and adds the origins of its parts to `origins`.
fn expand(cell: &Cell, section: &str, key: &str, origins: &mut BTreeSet<Origin>, depth: usize) -> Option<String> {
    origins.extend(cell.origins(section, key));
    let mut parts = cell.get(section, key)?.split("$(config ");
    let mut result = parts.next()?.to_owned();
    for part in parts {
        let (reference, rest) = part.split_once(')').filter(|_| depth < MAX_DEPTH)?;
        let (section, key) = reference.trim().split_once('.')?;
        result = result + &expand(cell, section, key, origins, depth + 1)? + rest;
    }
    Some(result)
}
