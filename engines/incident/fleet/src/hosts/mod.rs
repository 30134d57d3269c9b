//! Chooses the hosts of a fleet from arguments, files and inventories.

mod config;
mod ini;
mod inventory;
mod list;
mod patterns;
mod subscripts;
#[cfg(test)]
mod tests;
mod variables;

use std::{
    collections::HashMap,
    io::Read,
    path::{Path, PathBuf},
};

pub use config::AnsibleContext;
use inventory::Inventory;
use qd_ssh::{Destination, ranges};

/// The largest file of hosts or variables.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The reason why hosts cannot be chosen.
#[derive(Debug, thiserror::Error)]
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
    /// A regular expression or a subscript cannot be used.
    #[error("invalid pattern `{0}`: {1}")]
    Invalid(String, String),
    /// A limit leaves no host.
    #[error("cannot limit the hosts to `{0}`: it matches none of them")]
    UnusedLimit(String),
    /// The default user's name cannot be passed to ssh.
    #[error("invalid user {0:?}: expected a login name")]
    User(String),
    /// A pattern has more than one plausible meaning.
    #[error("the pattern `{0}` is ambiguous: {1}")]
    Ambiguous(String, &'static str),
    /// The pattern that should name the hosts is empty.
    #[error("the host pattern is empty, as from an unset variable: name hosts, or `all` for a whole inventory")]
    EmptyPattern,
    /// An inventory comes without a pattern. An unset variable without quotes leaves none.
    #[error("no host is selected: name hosts or groups of the inventory, or `all` for every host")]
    NoPattern,
    /// An exclusion is empty.
    #[error("the exclusion is empty, as from an unset variable: name hosts, or leave it out")]
    EmptyExclusion,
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
    let opened = qd_os::remote::check(path).and_then(|()| std::fs::File::open(path));
    let read = opened.and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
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
pub struct Target {
    /// Its name in all output.
    pub name: String,
    /// The way to it, or why an inventory's host cannot be reached with ssh.
    pub destination: std::result::Result<Destination, String>,
    /// The reason why nothing may run there through sudo: the inventory names another user than root for that.
    pub sudo_refusal: Option<String>,
    /// The hosts with which it is compared have the same group.
    pub group: String,
}

/// The ways in which a user names hosts.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// Names with ranges, patterns or groups. `!` before one excludes its hosts, and `&` keeps only those.
    pub patterns: Vec<String>,
    /// Files with more patterns, separated by lines, commas or unambiguous blanks. `#` starts a comment.
    pub files: Vec<PathBuf>,
    /// Ansible inventories. With one, the patterns choose among its hosts.
    pub inventories: Vec<PathBuf>,
    /// The context in which Ansible's defaults for the inventories' hosts are found. Without it, none apply.
    pub ansible: Option<AnsibleContext>,
    /// A second pattern that the hosts must match too.
    pub limit: Option<String>,
    /// The user for hosts that have none in their names or in the inventory.
    pub user: Option<String>,
}

impl Selection {
    /// Returns the patterns in a file of hosts.
    pub fn read_file(path: &Path) -> Result<Vec<String>> {
        list::read(path)
    }

    /// Leaves out all hosts that a pattern names. Set the inventories first: only with one is `:` a separator.
    pub fn exclude(&mut self, pattern: &str) -> Result<()> {
        self.patterns
            .extend(patterns::negate(pattern, !self.inventories.is_empty())?);
        Ok(())
    }

    /// Returns whether a pattern adds hosts, rather than only removing some. It reads the files.
    pub fn names_hosts(&self) -> bool {
        let listed = self
            .files
            .iter()
            .flat_map(|path| Self::read_file(path).unwrap_or_default());
        let mut all = self.patterns.iter().cloned().chain(listed);
        all.any(|pattern| patterns::adds_hosts(&pattern))
    }

    /// Returns the hosts in the order in which they were named, and warnings. It reads files and may run
    /// `ansible-inventory`.
    pub fn resolve(&self) -> Result<(Vec<Target>, Vec<String>)> {
        let mut patterns = self.patterns.clone();
        for path in &self.files {
            patterns.extend(Self::read_file(path)?);
        }
        let inventory =
            (!self.inventories.is_empty()).then(|| Inventory::load(&self.inventories, self.ansible.as_ref()));
        let mut inventory = inventory.transpose()?;
        if let Some(user) = &self.user {
            Destination::from_parts(Some(user), "host", None).map_err(|_| SelectionError::User(user.clone()))?;
            if let Some(inventory) = &mut inventory {
                let (text, origin) = (user.clone(), "--user".to_owned());
                inventory
                    .defaults
                    .insert("ansible_user", config::Setting { text, origin });
            }
        }
        // An empty pattern has an error of its own.
        let is_only_narrowed = patterns.iter().all(|pattern| patterns::only_narrows(pattern));
        if inventory.is_some() && is_only_narrowed {
            return Err(SelectionError::NoPattern);
        }
        let mut names = patterns::select(&patterns, inventory.as_ref())?;
        if let Some(limit) = &self.limit {
            patterns::limit(&mut names, limit, inventory.as_ref())?;
        }
        let groups = group_names(&names, inventory.as_ref());
        let target = |(name, group): (String, String)| {
            if let Some(inventory) = &mut inventory {
                return Ok(inventory.target(name, group));
            }
            let named = Destination::parse(&name)?;
            let user = named.user().or(self.user.as_deref());
            Ok(Target {
                name,
                destination: Ok(Destination::from_parts(user, named.host(), named.port())?),
                sudo_refusal: None,
                group,
            })
        };
        let targets = names.into_iter().zip(groups).map(target).collect::<Result<Vec<_>>>()?;
        let mut warnings = Vec::from_iter(inventory.into_iter().flat_map(|inventory| inventory.warnings));
        warnings.extend(self.user_warning(&targets));
        Ok((targets, warnings))
    }

    /// Returns the reason why a host is refused for a vault that cannot be decrypted, if one is.
    pub fn vault_refusal(&self) -> Option<String> {
        // This spares the plugins and scripts of other inventories, which may be slow.
        let has_variables = |path: &PathBuf| {
            ["group_vars", "host_vars"]
                .iter()
                .any(|name| path.with_file_name(name).is_dir())
        };
        self.inventories.iter().any(has_variables).then_some(())?;
        let (targets, _) = self.resolve().ok()?;
        let mut reasons = targets.into_iter().filter_map(|target| target.destination.err());
        reasons.find(|reason| reason.starts_with(inventory::VAULT_REFUSAL))
    }

    /// Names the hosts whose user in the inventory overrides the default one.
    fn user_warning(&self, targets: &[Target]) -> Option<String> {
        let user = self.user.as_deref().filter(|_| !self.inventories.is_empty())?;
        let has_other = |target: &&Target| target.destination.as_ref().is_ok_and(|it| it.user() != Some(user));
        let hosts = ranges::fold(targets.iter().filter(has_other).map(|target| target.name.as_str()));
        (!hosts.is_empty()).then(|| format!("{hosts}: the inventory's user overrides --user {user}, as in Ansible"))
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern == name || qd_ssh::is_pattern(pattern) && qd_ssh::matches_pattern(pattern, name)
}

/// Returns a name with `*` for each of its numbers.
fn shape(name: &str) -> String {
    let mut shape = Vec::from_iter(name.chars().map(|c| if c.is_ascii_digit() { '*' } else { c }));
    shape.dedup_by(|a, b| (*a, *b) == ('*', '*'));
    String::from_iter(shape)
}

/// Returns each host's group: its smallest one in the inventory that has other chosen hosts, or else the hosts whose
/// names differ only in numbers, or else all.
fn group_names(names: &[String], inventory: Option<&Inventory>) -> Vec<String> {
    let candidates = |name: &String| {
        let own = inventory.map(|inventory| inventory.groups_of(name)).unwrap_or_default();
        let own = own.into_iter().filter(|group| !["all", "ungrouped"].contains(group));
        Vec::from_iter(own.map(|group| (false, group.to_owned())).chain([(true, shape(name))]))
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
