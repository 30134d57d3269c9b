//! Chooses the hosts of a fleet from arguments, files and inventories.

mod ini;
mod inventory;
#[cfg(test)]
mod tests;
mod variables;

use std::{
    collections::{HashMap, HashSet},
    io::Read,
    path::{Path, PathBuf},
};

use inventory::Inventory;
use qd_ssh::{Destination, Url, ranges};

/// The largest file of hosts or variables.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The reason why hosts cannot be chosen.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SelectionError {
    /// A name or range is invalid.
    #[error(transparent)]
    Name(#[from] qd_ssh::Error),
    /// A file cannot be used.
    #[error("{place}: {reason}")]
    File {
        /// The file, and the line if it is known.
        place: String,
        /// The cause.
        reason: String,
    },
    /// A pattern matches nothing in the inventory.
    #[error("no host or group `{0}` in the inventory")]
    Unknown(String),
    /// A pattern has a form of Ansible's that is not supported.
    #[error("the pattern `{0}` is unsupported: {1}")]
    Unsupported(String, &'static str),
    /// An exclusion removes nothing, so it is probably mistyped.
    #[error("cannot exclude `{0}`: it matches none of the hosts")]
    UnusedExclusion(String),
    /// No host is left.
    #[error("no host is selected: name some, such as web{{1..40}}, or use --file or --inventory")]
    Empty,
    /// There are too many.
    #[error("more than {} hosts are selected", ranges::MAX_HOSTS)]
    TooMany,
}

type Result<T> = std::result::Result<T, SelectionError>;

fn invalid(path: &Path, line: Option<usize>, reason: impl ToString) -> SelectionError {
    SelectionError::File {
        place: path.display().to_string() + &line.map_or_else(String::new, |line| format!(":{line}")),
        reason: reason.to_string(),
    }
}

/// Reads a text file, without a byte order mark.
fn read_text(path: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    if read.map_err(|error| invalid(path, None, format!("cannot read it: {error}")))? as u64 > MAX_FILE_BYTES {
        return Err(invalid(path, None, "it is larger than 16 MiB"));
    }
    if bytes.contains(&0) {
        return Err(invalid(path, None, "invalid text: expected UTF-8"));
    }
    // A comment may be in any encoding. A name with a replaced character is refused later.
    let text = String::from_utf8_lossy(&bytes);
    Ok(text
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n"))
}

/// A host of a fleet.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Target {
    /// Its name in all output.
    pub name: String,
    /// The way to it, or why an inventory's host cannot be reached with ssh.
    pub destination: std::result::Result<Destination, String>,
    /// The hosts with which it is compared have the same group.
    pub group: String,
}

/// The ways in which a user names hosts.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Selection {
    /// Names with ranges, patterns or groups. `!` before one excludes its hosts, and `&` keeps only those.
    pub patterns: Vec<String>,
    /// Files with more patterns, separated by blanks or lines. `#` starts a comment.
    pub files: Vec<PathBuf>,
    /// Ansible inventories. With one, the patterns choose among its hosts.
    pub inventories: Vec<PathBuf>,
}

impl Selection {
    /// Returns the patterns in a file of hosts.
    pub fn read_file(path: &Path) -> Result<Vec<String>> {
        let (text, mut patterns) = (read_text(path)?, Vec::new());
        for (index, line) in text.lines().enumerate() {
            for word in line.split('#').next().unwrap_or_default().split_whitespace() {
                let bare = word
                    .trim_start_matches(['!', '&', '@'])
                    .trim_start_matches(qd_ssh::SCHEME);
                let check = |name: &String| Destination::parse(&name.replace(['*', '?'], "x")).map(drop);
                let checked = ranges::expand(bare).and_then(|names| names.iter().try_for_each(check));
                checked.map_err(|error| invalid(path, Some(index + 1), error))?;
                // ssh would take a port in a second column for an address.
                if word.bytes().all(|byte| byte.is_ascii_digit()) {
                    return Err(invalid(
                        path,
                        Some(index + 1),
                        format!("invalid host `{word}`: write a port as HOST:PORT"),
                    ));
                } else if word.contains('\u{fffd}') {
                    return Err(invalid(path, Some(index + 1), "invalid text: expected UTF-8"));
                }
                patterns.push(word.to_owned());
            }
        }
        if patterns.is_empty() {
            return Err(invalid(path, None, "it names no host"));
        }
        Ok(patterns)
    }

    /// Returns the hosts in the order in which they were named, and warnings. It reads files and may run
    /// `ansible-inventory`.
    pub fn resolve(&self) -> Result<(Vec<Target>, Vec<String>)> {
        let mut patterns = self.patterns.clone();
        for path in &self.files {
            patterns.extend(Self::read_file(path)?);
        }
        let inventory = (!self.inventories.is_empty()).then(|| Inventory::load(&self.inventories));
        let mut inventory = inventory.transpose()?;
        let names = select(&patterns, inventory.as_ref())?;
        let groups = group_names(&names, inventory.as_ref());
        let target = |(name, group): (String, String)| {
            let destination = match &mut inventory {
                Some(inventory) => inventory.destination(&name),
                None => Ok(Destination::parse(&name)?),
            };
            Ok(Target {
                name,
                destination,
                group,
            })
        };
        let targets = names.into_iter().zip(groups).map(target).collect::<Result<_>>()?;
        Ok((
            targets,
            inventory
                .map(|inventory| Vec::from_iter(inventory.warnings))
                .unwrap_or_default(),
        ))
    }
}

fn select(patterns: &[String], inventory: Option<&Inventory>) -> Result<Vec<String>> {
    let mut terms = Vec::new();
    for pattern in patterns {
        let pattern = Url::parse(pattern)
            .filter(|url| url.path.len() <= 1)
            .map_or(pattern.as_str(), |url| url.hosts);
        for term in ranges::split(pattern, ',')
            .flat_map(|term| ranges::split(term, ' '))
            .filter(|term| !term.is_empty())
        {
            match inventory {
                // Ansible also separates with colons, which are part of an IPv6 address.
                Some(inventory) if !inventory.has_host(term.trim_start_matches(['!', '&'])) => {
                    terms.extend(ranges::split(term, ':'))
                }
                _ => terms.push(term),
            }
        }
    }
    let (narrowing, mut adding): (Vec<_>, Vec<_>) = terms.into_iter().partition(|term| term.starts_with(['!', '&']));
    adding.extend((adding.is_empty() && inventory.is_some()).then_some("all"));
    let (mut names, mut seen) = (Vec::new(), HashSet::new());
    for term in adding {
        let found = inventory.map_or_else(|| Ok(qd_ssh::expand_hosts(term)?), |inventory| inventory.find(term))?;
        names.extend(found.into_iter().filter(|name| seen.insert(name.clone())));
        if names.len() > ranges::MAX_HOSTS {
            return Err(SelectionError::TooMany);
        }
    }
    let all = names.clone();
    for term in narrowing {
        let (is_exclusion, pattern) = (term.starts_with('!'), &term[1..]);
        let found: HashSet<String> = match inventory {
            Some(inventory) => inventory.find(term)?.into_iter().collect(),
            None => {
                let patterns = ranges::expand(pattern)?;
                let is_match = |name: &&String| {
                    // `!web1` also excludes `ops@web1:22`.
                    let host = Destination::parse(name)
                        .map(|it| it.host().to_owned())
                        .unwrap_or_default();
                    patterns
                        .iter()
                        .any(|pattern| [name, &host].iter().any(|text| matches(pattern, text)))
                };
                all.iter().filter(is_match).cloned().collect()
            }
        };
        if is_exclusion && found.is_empty() && inventory.is_none() {
            return Err(SelectionError::UnusedExclusion(pattern.to_owned()));
        }
        names.retain(|name| found.contains(name) != is_exclusion);
    }
    Some(names)
        .filter(|names| !names.is_empty())
        .ok_or(SelectionError::Empty)
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern == name || qd_ssh::is_pattern(pattern) && qd_ssh::matches_pattern(pattern, name)
}

/// Returns each host's group: its smallest one in the inventory that has other chosen hosts, or else the hosts whose
/// names differ only in numbers, or else all.
fn group_names(names: &[String], inventory: Option<&Inventory>) -> Vec<String> {
    let candidates = |name: &String| {
        let mut shape = Vec::from_iter(name.chars().map(|c| if c.is_ascii_digit() { '*' } else { c }));
        shape.dedup_by(|a, b| (*a, *b) == ('*', '*'));
        let own = inventory.map(|inventory| inventory.groups_of(name)).unwrap_or_default();
        let own = own.into_iter().filter(|group| !["all", "ungrouped"].contains(group));
        Vec::from_iter(
            own.map(|group| (false, group.to_owned()))
                .chain([(true, String::from_iter(shape))]),
        )
    };
    let (all, mut sizes) = (Vec::from_iter(names.iter().map(candidates)), HashMap::new());
    all.iter()
        .flatten()
        .for_each(|group| *sizes.entry(group).or_insert(0_usize) += 1);
    let choose = |groups: &Vec<(bool, String)>| {
        let shared = groups.iter().filter(|group| sizes[group] > 1);
        let best = shared.min_by_key(|group| (group.0, sizes[group], &group.1));
        best.map_or_else(|| ALL.to_owned(), |(_, name)| name.clone())
    };
    all.iter().map(choose).collect()
}

/// The group of a host that is like no other. It is compared with the whole fleet.
pub(crate) const ALL: &str = "all";
