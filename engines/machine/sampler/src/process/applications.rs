//! Names the applications that run the same command, such as `node server.js` in /srv/shop and in /srv/blog.
//!
//! Only servers and supervised programs are named, and only once two have run at the same time. They then keep their
//! names while the other is down.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use qd_host_model::{Process, ProcessId, Socket, SocketState};
use qd_inspect::Dir;

use super::{Entry, names::edit_info};

const MAX_ENVIRONMENT_BYTES: usize = 64 << 10;
const MAX_NAME_BYTES: usize = 128;
/// The number of names that are remembered. Any user can create more.
const MAX_NAMES: usize = 4096;
/// The directories whose subdirectories are releases, whatever their names.
const RELEASE_PARENTS: [&str; 3] = ["releases", "versions", "deploys"];
/// The directories that hold one release, or the files that were built from it.
const RELEASE_DIRECTORIES: [&str; 6] = ["current", "blue", "green", "bin", "build", "dist"];
/// The words after which any number is that of a release.
const RELEASE_WORDS: [&str; 4] = ["release", "version", "deploy", "build"];
/// The length of an abbreviated commit, and of the shortest number that is a date or a build rather than an index.
const MIN_BUILD_ID_CHARS: usize = 7;

/// The identity of a process's application, which all its releases and instances share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// The name of its program in supervisord or pm2.
    Supervised(String),
    /// The components of its working directory, without those that name a release.
    Directory(Vec<String>),
}

fn is_version(name: &str) -> bool {
    let number = name.strip_prefix('v').unwrap_or(name);
    let is_number = number.starts_with(|first: char| first.is_ascii_digit())
        && number
            .chars()
            .all(|letter| letter.is_ascii_digit() || ".-_:TZ".contains(letter));
    let is_commit = name.len() >= MIN_BUILD_ID_CHARS && name.chars().all(|letter| letter.is_ascii_hexdigit());
    is_number || is_commit
}

/// Removes the release from `shop-1.4`, `shop_v41`, `shop-blue` or `release-41`. The number of `site-2` stays.
fn without_version(name: &str) -> &str {
    let starts_release = |index: &usize| {
        let (stem, suffix) = (&name[..*index], &name[index + 1..]);
        let is_no_index = suffix.contains(['v', '.']) || suffix.len() >= MIN_BUILD_ID_CHARS;
        let is_numbered = RELEASE_WORDS.iter().any(|word| stem.ends_with(word));
        RELEASE_DIRECTORIES.contains(&suffix) || is_version(suffix) && (is_no_index || is_numbered)
    };
    let mut separators = name.match_indices(['-', '_']).map(|(index, _)| index);
    &name[..separators.find(starts_release).unwrap_or(name.len())]
}

impl Origin {
    /// Reads it from a directory in /proc. That can block, as reading the command line can.
    pub(super) fn read(proc: &Dir, thread: u32) -> Option<Self> {
        let environment = proc.head(format!("{thread}/environ"), MAX_ENVIRONMENT_BYTES).ok();
        let supervised = environment.and_then(|bytes| Self::from_environment(&String::from_utf8_lossy(&bytes)));
        supervised.or_else(|| Some(Self::from_directory(&proc.link(format!("{thread}/cwd")).ok()?)))
    }

    fn from_environment(environment: &str) -> Option<Self> {
        let value = |name: &str| {
            let mut variables = environment.split('\0');
            variables.find_map(|variable| variable.strip_prefix(name)?.strip_prefix('='))
        };
        let name = match (value("SUPERVISOR_GROUP_NAME"), value("SUPERVISOR_PROCESS_NAME")) {
            (Some(group), Some(process)) => {
                // With `numprocs`, the group has the program's name, and each process adds its number.
                let rest = process.strip_prefix(group).unwrap_or(process);
                let is_instance = !rest.contains(char::is_alphabetic);
                if is_instance { group } else { process }
            }
            _ => value("pm_id").and(value("name"))?,
        };
        (!name.is_empty()).then(|| Self::Supervised(name.to_owned()))
    }

    fn from_directory(path: &str) -> Self {
        let mut parts = path.trim_end_matches(" (deleted)").split('/');
        let mut kept = Vec::new();
        while let Some(part) = parts.next() {
            if RELEASE_PARENTS.contains(&part) {
                parts.next();
            } else if !(part.is_empty() || RELEASE_DIRECTORIES.contains(&part) || is_version(part)) {
                kept.push(without_version(part).to_owned());
            }
        }
        Self::Directory(kept)
    }

    /// Returns the supervisor's name, or the shortest end of the directory that no other one has: `/shop-backend`.
    fn name_among(&self, all: &BTreeSet<&Self>) -> String {
        let parts = match self {
            Self::Supervised(name) => return name.clone(),
            Self::Directory(parts) if parts.is_empty() => return "/root".to_owned(),
            Self::Directory(parts) => parts,
        };
        let is_shared = |end: &[String]| {
            all.iter().filter(|other| **other != self).any(|other| match other {
                Self::Supervised(name) => end == std::slice::from_ref(name),
                Self::Directory(other) => other.ends_with(end),
            })
        };
        let start = (0..parts.len()).rev().find(|start| !is_shared(&parts[*start..]));
        format!("/{}", parts[start.unwrap_or(0)..].join("-"))
    }
}

fn parent<'a>(entries: &'a [Entry], process: &Process) -> Option<&'a Entry> {
    let index = entries.binary_search_by_key(&process.ppid, |entry| entry.process.id.pid);
    entries.get(index.ok()?)
}

/// Returns the processes that listen, and the masters of those that are workers.
fn servers(entries: &[Entry], sockets: &[Socket]) -> HashSet<ProcessId> {
    let listeners = sockets.iter().filter(|socket| socket.state == SocketState::Listen);
    let mut servers = HashSet::new();
    for owner in listeners.filter_map(|socket| socket.owner) {
        if servers.insert(owner)
            && let Ok(index) = entries.binary_search_by_key(&owner, |entry| entry.process.id)
        {
            let own = &entries[index].process;
            let master = parent(entries, own).filter(|parent| parent.process.info.name == own.info.name);
            servers.extend(master.map(|master| master.process.id));
        }
    }
    servers
}

/// Returns the positions of the processes with an origin, by a hash of their command and of what has started them.
fn groups(entries: &[Entry]) -> HashMap<u64, Vec<usize>> {
    let mut groups = HashMap::<u64, Vec<usize>>::new();
    for (index, entry) in entries.iter().enumerate() {
        let info = &entry.process.info;
        let parent = parent(entries, &entry.process).map(|parent| &parent.process.info);
        let is_fork = parent.is_some_and(|parent| parent.command == info.command);
        if entry.origin.is_some() && entry.process.state != 'Z' && !is_fork {
            // Unlike its pid, the parent's name is the same for each `runsv`, and after a restart of the supervisor.
            let mut hasher = DefaultHasher::new();
            (&info.command, &info.unit, info.container_id()).hash(&mut hasher);
            parent.map(|parent| &parent.name).hash(&mut hasher);
            groups.entry(hasher.finish()).or_default().push(index);
        }
    }
    groups
}

/// The names of the applications that share a command.
#[derive(Default)]
pub(super) struct ApplicationNames {
    /// By the key of their group.
    names: HashMap<u64, BTreeMap<Origin, Arc<str>>>,
    /// The processes that get a name if they start to listen.
    candidates: HashSet<ProcessId>,
    /// The sockets that were last searched for those.
    sockets: Arc<Vec<Socket>>,
}

impl ApplicationNames {
    /// Sets the application of each process. It does nothing unless a process has changed or has begun to listen.
    pub(super) fn update(&mut self, entries: &mut [Entry], sockets: &Arc<Vec<Socket>>, has_changed: bool) {
        let has_new_sockets = !Arc::ptr_eq(&std::mem::replace(&mut self.sockets, Arc::clone(sockets)), sockets);
        if !has_changed && (self.candidates.is_empty() || !has_new_sockets) {
            return;
        }
        let servers = servers(entries, sockets);
        if !has_changed && self.candidates.is_disjoint(&servers) {
            return;
        }
        self.candidates.clear();
        if self.names.values().map(BTreeMap::len).sum::<usize>() > MAX_NAMES {
            self.names.clear();
        }
        let mut named = HashMap::new();
        for (key, members) in groups(entries) {
            self.add_names(key, &members, entries, &servers);
            if let Some(names) = self.names.get(&key) {
                let name_of = |index: usize| Some((index, Arc::clone(names.get(entries[index].origin.as_ref()?)?)));
                named.extend(members.into_iter().filter_map(name_of));
            }
        }
        for (index, entry) in entries.iter_mut().enumerate() {
            let application = named.remove(&index);
            if entry.process.state != 'Z' && entry.process.info.application != application {
                edit_info(entry, |info| info.application = application);
            }
        }
    }

    /// Names the applications of a group, if it has or has had several services.
    fn add_names(&mut self, key: u64, members: &[usize], entries: &[Entry], servers: &HashSet<ProcessId>) {
        let members = members.iter().map(|index| &entries[*index]);
        let mut origins = BTreeSet::from_iter(members.clone().filter_map(|entry| entry.origin.as_ref()));
        if !self.names.contains_key(&key) {
            if origins.len() < 2 {
                return;
            }
            // A supervised program's helpers inherit its environment.
            let is_service = |entry: &&Entry| {
                let is_inherited = parent(entries, &entry.process).is_some_and(|parent| parent.origin == entry.origin);
                let is_supervised = matches!(entry.origin, Some(Origin::Supervised(_))) && !is_inherited;
                is_supervised || servers.contains(&entry.process.id)
            };
            let (services, others): (Vec<_>, Vec<_>) = members.partition(is_service);
            if BTreeSet::from_iter(services.iter().map(|entry| &entry.origin)).len() < 2 {
                self.candidates.extend(others.iter().map(|entry| entry.process.id));
                return;
            }
        }
        let names = self.names.entry(key).or_default();
        origins.retain(|origin| !names.contains_key(*origin));
        let all = BTreeSet::from_iter(names.keys().chain(origins.iter().copied()));
        let added = Vec::from_iter(origins.iter().map(|origin| {
            let name = origin.name_among(&all);
            let name = Arc::<str>::from(&name[..name.floor_char_boundary(MAX_NAME_BYTES)]);
            ((*origin).clone(), name)
        }));
        names.extend(added);
    }
}

#[cfg(test)]
mod tests {
    use qd_host_model::ProcessInfo;

    use super::*;

    fn entry(pid: u32, origin: Origin) -> Entry {
        let info = ProcessInfo {
            command: Some(vec!["node".to_owned(), "server.js".to_owned()]),
            ..ProcessInfo::default()
        };
        let process = Process {
            id: ProcessId { pid, start_ticks: 1 },
            info: Arc::new(info),
            ..Process::default()
        };
        Entry {
            process: Arc::new(process),
            origin: Some(origin),
            ..Entry::default()
        }
    }

    fn in_directories(paths: &[&str]) -> Vec<Entry> {
        let numbered = (1..).zip(paths);
        (numbered.map(|(pid, path)| entry(pid, Origin::from_directory(path)))).collect()
    }

    fn listeners(entries: &[Entry]) -> Arc<Vec<Socket>> {
        let listener = |entry: &Entry| Socket {
            state: SocketState::Listen,
            owner: Some(entry.process.id),
            ..Socket::default()
        };
        Arc::new(entries.iter().map(listener).collect())
    }

    fn shown(entries: &[Entry]) -> Vec<&str> {
        let names = entries.iter().map(|entry| entry.process.info.application.as_deref());
        names.map(|name| name.unwrap_or("-").trim_start_matches('/')).collect()
    }

    #[test]
    fn directories_separate_applications_and_not_their_releases() {
        for (paths, expected) in [
            (["/srv/shop", "/srv/blog/current"], ["shop", "blog"]),
            (
                ["/srv/shop/backend", "/srv/blog/backend"],
                ["shop-backend", "blog-backend"],
            ),
            (["/srv/site-1", "/srv/site-2"], ["site-1", "site-2"]),
            (["/srv/shop", "/srv/shop"], ["-", "-"]),
            (["/srv/shop/releases/v41", "/srv/shop/releases/v42"], ["-", "-"]),
            (
                ["/srv/shop/releases/oak/api (deleted)", "/srv/shop/releases/elm/api"],
                ["-", "-"],
            ),
            (["/opt/shop-1.4.0", "/opt/shop-1.5.0"], ["-", "-"]),
            (["/srv/shop/release-41", "/srv/shop/release-42"], ["-", "-"]),
            (["/srv/shop_20260101", "/srv/shop_20260102"], ["-", "-"]),
            (["/srv/shop-blue", "/srv/shop-green"], ["-", "-"]),
        ] {
            let mut entries = in_directories(&paths);
            let sockets = listeners(&entries);
            ApplicationNames::default().update(&mut entries, &sockets, true);
            assert_eq!(shown(&entries), expected, "{paths:?}");
        }
    }

    #[test]
    fn a_name_is_given_to_servers_only_and_outlasts_the_twin() {
        let (mut names, mut entries) = (ApplicationNames::default(), in_directories(&["/srv/shop", "/srv/blog"]));
        names.update(&mut entries, &Arc::default(), true);
        assert_eq!(shown(&entries), ["-", "-"]);
        let sockets = listeners(&entries);
        names.update(&mut entries, &sockets, false);
        assert_eq!(shown(&entries), ["shop", "blog"]);
        let mut restarted = [entry(9, Origin::from_directory("/srv/blog/releases/7"))];
        names.update(&mut restarted, &Arc::default(), true);
        assert_eq!(shown(&restarted), ["blog"]);
    }

    #[test]
    fn a_supervisors_name_is_that_of_the_program_and_not_of_its_instance() {
        let environments = [
            "SUPERVISOR_GROUP_NAME=shop\0SUPERVISOR_PROCESS_NAME=shop_00",
            "SUPERVISOR_GROUP_NAME=shop\0SUPERVISOR_PROCESS_NAME=01",
            "SUPERVISOR_GROUP_NAME=sites\0SUPERVISOR_PROCESS_NAME=blog",
            "name=wiki\0pm_id=3",
        ];
        let origins = environments.map(|text| Origin::from_environment(text).unwrap());
        let mut entries = Vec::from_iter((1..).zip(origins).map(|(pid, origin)| entry(pid, origin)));
        ApplicationNames::default().update(&mut entries, &Arc::default(), true);
        assert_eq!(shown(&entries), ["shop", "shop", "blog", "wiki"]);
        assert_eq!(Origin::from_environment("name=alice"), None);
    }
}
