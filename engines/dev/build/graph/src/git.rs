//! The files that git tracks or ignores, read from its index and rules without running git.

use std::{
    collections::HashMap,
    ffi::OsStr,
    fs,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use ignore::gitignore::{Gitignore, GitignoreBuilder, gitconfig_excludes_path};
use parking_lot::Mutex;
use rustc_hash::FxHashSet;

use crate::disk::{self, join, split};

/// The repository around a project. Without one, nothing is tracked and `.gitignore` files still apply.
#[derive(Default)]
pub(crate) struct Repository {
    root: PathBuf,
    /// Sorted root-relative paths.
    tracked: Vec<String>,
    /// Whether the index is in an unknown format. Every file then counts as tracked.
    is_unreadable: bool,
    /// The rules from outside the root, weakest first, each with the root's path from its directory.
    outer: Vec<(String, Arc<Gitignore>)>,
    /// Compiled rules by their text, which packages often share.
    compiled: Mutex<HashMap<Vec<u8>, Arc<Gitignore>>>,
    directories: Mutex<HashMap<String, Arc<DirectoryRules>>>,
}

/// The ignore rules for the entries of one directory.
#[derive(Default, Clone)]
pub(crate) struct DirectoryRules {
    /// The `.gitignore` files, outermost first, each with the length of the path prefix that it does not see.
    files: Vec<(usize, Arc<Gitignore>)>,
    pub(crate) is_ignored: bool,
}

impl Repository {
    pub(crate) fn open(root: &Path) -> Self {
        let mut this = Self {
            root: root.to_owned(),
            ..Self::default()
        };
        let Some(top) = root.ancestors().find(|directory| directory.join(".git").exists()) else {
            return this;
        };
        let follow = |directory: &Path, file: &str, label: &str| {
            Some(
                directory.join(
                    fs::read_to_string(directory.join(file))
                        .ok()?
                        .strip_prefix(label)?
                        .trim(),
                ),
            )
        };
        let git = follow(top, ".git", "gitdir:").unwrap_or_else(|| top.join(".git"));
        let common = follow(&git, "commondir", "").unwrap_or_else(|| git.clone());
        let relative = |base: &Path| disk::name_to_string(root.strip_prefix(base).unwrap_or(root).as_os_str());
        let config = fs::read_to_string(common.join("config"))
            .unwrap_or_default()
            .to_lowercase();
        let id_length = if config.contains("objectformat = sha256") {
            32
        } else {
            20
        };
        let prefix = join(&relative(top), "");
        // A split index keeps most of its entries in a second file.
        for entry in fs::read_dir(&git).into_iter().flatten().flatten() {
            if entry.file_name() == "index" || entry.file_name().as_bytes().starts_with(b"sharedindex.") {
                let index = fs::read(entry.path()).unwrap_or_default();
                this.is_unreadable |= parse_index(&index, id_length, &prefix, &mut this.tracked).is_none();
            }
        }
        this.tracked.sort();
        // An unrelated repository, such as one of dot files that ignores `*`, must not hide the sources.
        if top == root || !this.tracked.is_empty() {
            let global = gitconfig_excludes_path()
                .into_iter()
                .chain([common.join("info/exclude")]);
            let mut files: Vec<_> = global.map(|file| (top, file)).collect();
            for directory in root
                .ancestors()
                .skip(1)
                .take_while(|directory| directory.starts_with(top))
            {
                files.push((directory, directory.join(".gitignore")));
            }
            files.sort_by_key(|(directory, _)| *directory);
            this.outer = files
                .iter()
                .filter_map(|(base, file)| Some((relative(base), this.compile(file)?)))
                .collect();
        }
        this
    }

    fn compile(&self, file: &Path) -> Option<Arc<Gitignore>> {
        let text = file.is_file().then(|| fs::read(file))?.ok()?;
        let compile = |text: &Vec<u8>| {
            let mut builder = GitignoreBuilder::new(".");
            for line in String::from_utf8_lossy(text).trim_start_matches('\u{feff}').lines() {
                // git skips invalid patterns too, and has no alternatives.
                let _ = builder.add_line(None, &line.replace('{', "[{]").replace('}', "[}]"));
            }
            Arc::new(builder.build().unwrap_or_else(|_| Gitignore::empty()))
        };
        Some(self.compiled.lock().entry(text).or_insert_with_key(compile).clone())
    }

    /// Discards the rules, because an action may have changed them.
    pub(crate) fn invalidate(&self) {
        self.directories.lock().clear();
    }

    pub(crate) fn rules(&self, directory: &str) -> Arc<DirectoryRules> {
        if let Some(rules) = self.directories.lock().get(directory) {
            return rules.clone();
        }
        let mut rules = DirectoryRules::default();
        if !directory.is_empty() {
            let parent = self.rules(split(directory).0);
            rules = DirectoryRules {
                is_ignored: self.matches(&parent, directory, true),
                files: parent.files.clone(),
            };
        }
        if !rules.is_ignored {
            let file = self.compile(&disk::resolve(&self.root, directory).join(".gitignore"));
            rules.files.extend(file.map(|file| (join(directory, "").len(), file)));
        }
        self.directories
            .lock()
            .entry(directory.to_owned())
            .or_insert(Arc::new(rules))
            .clone()
    }

    /// Returns whether a rule ignores `path`, given the rules of its directory.
    pub(crate) fn matches(&self, rules: &DirectoryRules, path: &str, is_directory: bool) -> bool {
        let inner = rules
            .files
            .iter()
            .rev()
            .map(|(length, file)| file.matched(&path[*length..], is_directory));
        let outer = self.outer.iter().rev().filter(|(_, file)| !file.is_empty());
        let mut found = inner.chain(outer.map(|(prefix, file)| file.matched(join(prefix, path), is_directory)));
        rules.is_ignored
            || split(path).1 == "node_modules"
            || found.find(|rule| !rule.is_none()).is_some_and(|rule| rule.is_ignore())
    }

    pub(crate) fn is_tracked(&self, path: &str) -> bool {
        self.is_unreadable || self.tracked.binary_search_by(|other| other.as_str().cmp(path)).is_ok()
    }

    /// Returns [`Self::is_tracked`] for the paths within `directory`, without a search of the whole index.
    pub(crate) fn tracked_within(&self, directory: &str) -> impl Fn(&str) -> bool {
        let rest = &self.tracked[self.tracked.partition_point(|path| path.as_str() < directory)..];
        let paths = &rest[..rest.partition_point(|path| path.starts_with(directory))];
        let paths: FxHashSet<&str> = paths.iter().map(String::as_str).collect();
        move |path| self.is_unreadable || paths.contains(path)
    }

    pub(crate) fn has_tracked_below(&self, directory: &str) -> bool {
        let prefix = join(directory, "");
        let next = self.tracked.get(self.tracked.partition_point(|path| *path < prefix));
        next.is_some_and(|path| path.starts_with(&prefix)) || self.is_unreadable && !prefix.ends_with("node_modules/")
    }
}

/// Appends the paths below `prefix` in an index of version 2, 3 or 4, as gitformat-index(5) describes it.
fn parse_index(index: &[u8], id_length: usize, prefix: &str, paths: &mut Vec<String>) -> Option<()> {
    let (version, rest) = index.strip_prefix(b"DIRC")?.split_first_chunk()?;
    let (count, mut rest) = rest.split_first_chunk()?;
    let version = Some(u32::from_be_bytes(*version)).filter(|version| (2..=4).contains(version))?;
    let mut name = Vec::new();
    for _ in 0..u32::from_be_bytes(*count) {
        let is_extended = rest.get(40 + id_length)? & 0x40 != 0;
        let mut offset = 42 + id_length + if is_extended { 2 } else { 0 };
        let mut dropped = name.len();
        if version == 4 {
            dropped = usize::from(rest.get(offset)? & 0x7f);
            while rest[offset] & 0x80 != 0 {
                offset += 1;
                dropped = (dropped.checked_add(1)?.checked_mul(128)?) | usize::from(rest.get(offset)? & 0x7f);
            }
            offset += 1;
        }
        let end = offset + rest.get(offset..)?.iter().position(|&byte| byte == 0)?;
        name.truncate(name.len().checked_sub(dropped)?);
        name.extend_from_slice(&rest[offset..end]);
        rest = rest.get(if version == 4 { end + 1 } else { (end + 8) & !7 }..)?;
        let mut path = disk::name_to_string(OsStr::from_bytes(&name));
        if path.starts_with(prefix) {
            path.drain(..prefix.len());
            paths.push(path);
        }
    }
    Some(())
}
