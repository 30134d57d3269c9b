//! yarn.lock of yarn 1 and of its successors. Both list blocks under the `name@range` patterns that they satisfy.

use std::collections::HashMap;

use super::{Entry, Lockfile, declared, fields};
use crate::turbo::source::Source;
use crate::turbo::workspace::{Workspace, catalog_range};

const IDENTITY_FIELDS: [&str; 6] = ["version", "resolved", "resolution", "integrity", "checksum", "uid"];

#[derive(Default)]
struct Block<'a> {
    patterns: Vec<&'a str>,
    fields: Vec<(&'a str, &'a str)>,
    dependencies: Vec<(&'a str, &'a str)>,
}

impl Block<'_> {
    /// Returns the fields that tell this package from all others.
    fn key(&self) -> String {
        let fields = self.fields.iter().filter(|(name, _)| IDENTITY_FIELDS.contains(name));
        let name = self.patterns.first().map_or("", |pattern| package_name(pattern));
        fields.fold(name.to_owned(), |key, (_, value)| key + " " + value)
    }

    fn is_workspace(&self) -> bool {
        let mut fields = self.fields.iter();
        fields
            .any(|(name, value)| *name == "resolution" && value[package_name(value).len()..].starts_with("@workspace:"))
    }
}

/// Returns the name at the start of `name@range`.
fn package_name(pattern: &str) -> &str {
    let end = pattern.match_indices('@').find(|(at, _)| *at > 0);
    end.map_or(pattern, |(at, _)| &pattern[..at])
}

/// Splits `key value` or `key: value`, either of which can be in quotes.
fn pair(line: &str) -> (&str, &str) {
    let (key, value) = line.split_once(' ').unwrap_or((line, ""));
    (key.trim_end_matches(':').trim_matches('"'), value.trim_matches('"'))
}

/// Returns `None` for text that yarn does not write, such as the markers of a merge conflict.
fn blocks(text: &str) -> Option<Vec<Block<'_>>> {
    let (mut blocks, mut section) = (Vec::<Block<'_>>::new(), "");
    for line in text.lines().map(str::trim_end) {
        let content = line.trim_start_matches(' ');
        match line.len() - content.len() {
            _ if content.is_empty() || content.starts_with('#') => {}
            // YAML puts a long key between `?` and a line with the colon.
            0 if content == ":" => {}
            0 => {
                let key = content.strip_prefix("? ").or(content.strip_suffix(':'))?;
                blocks.push(Block {
                    patterns: key.split(", ").map(|pattern| pattern.trim_matches('"')).collect(),
                    ..Block::default()
                });
            }
            2 => {
                section = pair(content).0;
                blocks.last_mut()?.fields.push(pair(content));
            }
            4 if matches!(section, "dependencies" | "optionalDependencies") => {
                blocks.last_mut()?.dependencies.push(pair(content));
            }
            4 | 6 if matches!(section, "peerDependencies" | "bin") || section.ends_with("Meta") => {}
            _ => return None,
        }
    }
    Some(blocks)
}

pub(super) fn parse(source: &Source, workspace: &Workspace) -> Option<Lockfile> {
    let blocks = blocks(&source.text)?;
    let metadata = blocks.iter().find(|block| block.patterns == ["__metadata"]);
    let keys = Vec::from_iter(blocks.iter().map(Block::key));
    let (mut by_pattern, mut by_name) = (HashMap::new(), HashMap::<_, Vec<_>>::new());
    for (index, block) in blocks.iter().enumerate() {
        for &pattern in &block.patterns {
            if by_pattern.insert(pattern, index).is_some() {
                return None;
            }
            by_name.entry(package_name(pattern)).or_default().push(index);
        }
    }
    let resolutions = Vec::from_iter(fields(&workspace.packages[0].manifest, &["resolutions"]));
    let entry = |dependencies: &[(&str, &str)]| {
        let mut entry = Entry::default();
        for &(name, range) in dependencies {
            let catalog = range.strip_prefix("catalog:");
            let range = catalog
                .and_then(|it| catalog_range(&workspace.settings, it, name))
                .unwrap_or(range);
            let mut patterns = [format!("{name}@{range}"), format!("{name}@npm:{range}")].into_iter();
            let exact = patterns.find_map(|pattern| by_pattern.get(pattern.as_str()).copied());
            // yarn 1 lists the replaced pattern too. Its successors do not, so any version of the package may be meant.
            let mut is_replaced = false;
            for (path, target) in resolutions.iter().filter(|_| metadata.is_some()) {
                if format!("/{path}@").contains(&format!("/{name}@")) {
                    entry.identity += &format!("{path} {target}\n");
                    is_replaced = true;
                }
            }
            let is_bound = ["patch:", "file:", "link:", "portal:"]
                .iter()
                .any(|it| range.starts_with(it));
            let found = match (exact, by_name.get(name)) {
                (Some(index), _) if !is_replaced => vec![index],
                (_, Some(all)) if is_replaced || is_bound && metadata.is_some() => all.clone(),
                _ => {
                    entry.is_incomplete |= !workspace.indices.contains_key(name);
                    continue;
                }
            };
            let installed = found.into_iter().filter(|index| !blocks[*index].is_workspace());
            entry.dependencies.extend(installed.map(|index| keys[index].clone()));
        }
        entry.dependencies.dedup();
        entry
    };
    let mut lockfile = Lockfile {
        settings: format!("{:?}", metadata.map(|block| &block.fields)),
        ..Lockfile::default()
    };
    for (key, block) in keys.iter().zip(&blocks) {
        let own = entry(&block.dependencies);
        // yarn 1 can repeat a package under other patterns.
        let merged = lockfile.entries.entry(key.clone()).or_default();
        merged.identity += &own.identity;
        merged.dependencies.extend(own.dependencies);
        merged.is_incomplete |= own.is_incomplete;
    }
    for package in &workspace.packages {
        let ranges = declared(package).map(|(name, range)| (name.as_str(), range.as_str().unwrap_or_default()));
        lockfile.roots.push(entry(&Vec::from_iter(ranges)));
    }
    Some(lockfile)
}
