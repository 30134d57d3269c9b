//! The coordination of builds that run in one checkout at the same time.
//!
//! Each build publishes its actions and their states in a file that it keeps locked. Actions that write the same files
//! never run together. A build also leaves outputs alone until all earlier builds are done with them, so each sees what
//! it would see on its own. A nested build cannot wait for that, because an earlier build waits for it.

use std::{
    collections::{BTreeMap, HashSet},
    fs,
    io::{self, Read, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use parking_lot::Mutex;
use qd_os::lock::LockGuard;
use rustix::time::ClockId;
use serde::{Deserialize, Serialize};

use crate::{
    Action, CancelToken, GlobMatcher, Graph, Operation, Outputs,
    disk::{self, TempPath},
    nesting::{Fingerprint, Parents, fingerprint},
    process::POLL_INTERVAL,
};

const LOCK_INTERVAL: Duration = Duration::from_millis(1);

/// The state of an action in a claim file. The byte after it is set by a build that rewrites outputs that are `Needed`.
#[derive(Clone, Copy)]
enum State {
    Released,
    Pending,
    /// Pending, and held up by another build.
    Blocked,
    Active,
    /// Ended, with outputs that a cacheable action has yet to read.
    Needed,
}

const STATES: [State; 5] = [
    State::Released,
    State::Pending,
    State::Blocked,
    State::Active,
    State::Needed,
];

/// The facts about an action that decide whether it conflicts with another.
#[derive(Serialize, Deserialize)]
struct Claim {
    id: String,
    fingerprint: Fingerprint,
    is_cacheable: bool,
    patterns: Vec<String>,
    #[serde(skip)]
    matcher: std::sync::OnceLock<GlobMatcher>,
}

impl Claim {
    fn new(root: &Path, action: &Action) -> Self {
        let literal = |path: &String| GlobMatcher::escape(path);
        let patterns = match (&action.operation, &action.outputs) {
            _ if action.is_persistent => Vec::new(),
            (Operation::Write { path, .. }, _) => vec![literal(path)],
            (Operation::Run(_), Outputs::Globs { include, .. }) => include.clone(),
            (Operation::Run(_), Outputs::Paths(paths)) => paths.iter().map(|path| literal(path) + "/**").collect(),
            _ => Vec::new(),
        };
        Self {
            id: action.id.clone(),
            fingerprint: fingerprint(root, action),
            is_cacheable: action.is_cacheable && !action.is_persistent && matches!(action.operation, Operation::Run(_)),
            patterns,
            matcher: std::sync::OnceLock::new(),
        }
    }

    fn matcher(&self) -> &GlobMatcher {
        self.matcher
            .get_or_init(|| GlobMatcher::new(&self.patterns, &[]).unwrap_or_default())
    }

    fn shares_outputs(&self, other: &Self) -> bool {
        !self.patterns.is_empty()
            && !other.patterns.is_empty()
            && (self.id == other.id || self.matcher().overlaps(other.matcher()))
    }

    /// Returns whether both must not run together, or one can use the other's result.
    fn excludes(&self, other: &Self) -> bool {
        self.is_cacheable && self.fingerprint == other.fingerprint || self.shares_outputs(other)
    }
}

/// The record at the start of a claim file. Two bytes for each action follow it.
#[derive(Serialize, Deserialize)]
struct Header {
    parents: Vec<Fingerprint>,
    claims: Vec<Claim>,
}

struct ClaimFile {
    file: fs::File,
    header: Header,
    /// The position of the first state.
    offset: u64,
    /// The bytes from there on, as they were last read.
    slots: Vec<u8>,
}

impl ClaimFile {
    fn open(path: &Path) -> Option<Self> {
        let (mut file, mut bytes) = (fs::File::options().read(true).write(true).open(path).ok()?, Vec::new());
        file.read_to_end(&mut bytes).ok()?;
        let (header, slots) = disk::decode(&bytes)?;
        Some(Self {
            file,
            header,
            offset: (bytes.len() - slots.len()) as u64,
            slots: slots.to_vec(),
        })
    }

    fn claims(&self) -> impl Iterator<Item = (&Claim, State)> {
        let state = |byte: &u8| STATES.get(usize::from(*byte)).copied().unwrap_or(State::Released);
        self.header.claims.iter().zip(self.slots.iter().step_by(2).map(state))
    }

    fn position(&self, index: usize) -> u64 {
        self.offset + 2 * index as u64
    }

    fn set(&self, index: usize, state: State) {
        // The byte exists, so the write needs no space.
        let _ = self.file.write_at(&[state as u8], self.position(index));
    }
}

/// The other builds, by the names of their files. The names sort by the time of the start.
#[derive(Default)]
pub(crate) struct Peers(BTreeMap<String, ClaimFile>);

impl Peers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether another build performs an action of this ID.
    pub(crate) fn is_active(&self, id: &str) -> bool {
        let mut claims = self.0.values().flat_map(ClaimFile::claims);
        claims.any(|(claim, state)| matches!(state, State::Active) && claim.id == id)
    }

    /// Reads the current states, and removes the files of killed builds. Returns whether there was such a file.
    fn refresh(&mut self, directory: &Path, own_name: &str) -> bool {
        let (mut known, mut has_killed) = (std::mem::take(&mut self.0), false);
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name == own_name {
                continue;
            }
            let peer = known.remove(&name).or_else(|| ClaimFile::open(&entry.path()));
            match peer.filter(|peer| matches!(peer.file.try_lock_shared(), Err(fs::TryLockError::WouldBlock))) {
                Some(mut peer) => {
                    let _ = peer.file.read_exact_at(&mut peer.slots, peer.offset);
                    self.0.insert(name, peer);
                }
                None => has_killed |= fs::remove_file(entry.path()).is_ok(),
            }
        }
        has_killed
    }

    /// Returns whether `blocker` waits, through the builds that it started, for one of the actions `parents`.
    fn is_deadlock(&self, blocker: &Claim, parents: &[Fingerprint]) -> bool {
        let claims = || self.0.values().flat_map(ClaimFile::claims);
        let (mut seen, mut pending) = (HashSet::new(), vec![blocker.fingerprint]);
        while let Some(next) = pending.pop() {
            if parents.contains(&next) {
                return true;
            }
            for nested in self.0.values().filter(|peer| peer.header.parents.contains(&next)) {
                for (waiting, _) in nested.claims().filter(|(_, state)| matches!(state, State::Blocked)) {
                    let holders = claims().filter(|(claim, state)| {
                        matches!(state, State::Active)
                            && waiting.excludes(claim)
                            && !nested.header.parents.contains(&claim.fingerprint)
                    });
                    pending.extend(
                        holders
                            .map(|(claim, _)| claim.fingerprint)
                            .filter(|it| seen.insert(*it)),
                    );
                }
            }
        }
        false
    }
}

/// The progress of this build's own actions.
struct Progress {
    has_ended: Vec<bool>,
    /// For each action, the number of reasons to keep its dependencies' outputs: itself, and each dependent that has one.
    demand: Vec<usize>,
}

/// A test for the IDs of the actions that are in progress.
type IsActive<'a> = &'a dyn Fn(&str) -> bool;

/// The result of an attempt to start an action.
pub(crate) enum Attempt {
    /// The action is this build's to perform.
    Granted,
    /// The same, but another build reads its outputs, so they must stay as they are.
    ReadOnly,
    /// This action of another build is in the way.
    Blocked(String),
}

/// The claims of one build. Dropping them releases all.
pub(crate) struct Claims {
    directory: PathBuf,
    name: String,
    own: ClaimFile,
    progress: Mutex<Progress>,
    peers: Mutex<Peers>,
    _path: TempPath,
}

/// Locks the checkout for a short step. Returns `None` after a cancellation, and on a file system without locks.
pub(crate) fn lock_checkout(root: &Path, cancel: &CancelToken) -> Option<LockGuard> {
    let (directory, mut pause) = (fs::File::open(root).ok()?, LOCK_INTERVAL);
    while let Err(error) = directory.try_lock() {
        if !matches!(error, fs::TryLockError::WouldBlock) || cancel.is_cancelled() {
            return None;
        }
        thread::sleep(pause);
        pause = POLL_INTERVAL.min(pause * 2);
    }
    Some(LockGuard(directory))
}

impl Claims {
    /// Publishes a build's actions. Call it with the checkout locked.
    pub(crate) fn register(state: &Path, graph: &Graph, parents: &Parents) -> io::Result<Self> {
        let (directory, mut peers) = (state.join("claims"), Peers::default());
        peers.refresh(&directory, "");
        let last = peers.0.keys().filter_map(|name| name.parse::<i64>().ok()).max();
        let ticket = disk::now(ClockId::Realtime).max(last.map_or(0, |last| last.saturating_add(1)));
        let name = format!("{ticket:020}");
        let header = Header {
            parents: parents.fingerprints(),
            claims: graph.actions().iter().map(|it| Claim::new(graph.root(), it)).collect(),
        };
        let mut demand: Vec<_> = header.claims.iter().map(|it| usize::from(it.is_cacheable)).collect();
        for &index in graph.order.iter().rev() {
            for &other in graph.dependencies(index) {
                demand[other] += usize::from(demand[index] > 0);
            }
        }
        let (record, slots) = (disk::encode(&header)?, [State::Pending as u8, 0].repeat(demand.len()));
        let mut file = fs::File::create_new(directory.join(&name))?;
        let path = TempPath(directory.join(&name));
        // Without locks, other builds take this one for killed.
        let _ = file.try_lock();
        file.write_all(&[&record[..], &slots].concat())?;
        Ok(Self {
            directory,
            name,
            own: ClaimFile {
                file,
                header,
                offset: record.len() as u64,
                slots,
            },
            progress: Mutex::new(Progress {
                has_ended: vec![false; demand.len()],
                demand,
            }),
            peers: Mutex::new(peers),
            _path: path,
        })
    }

    /// Calls `inspect` with the other builds as they were last seen.
    pub(crate) fn with_peers(&self, inspect: &dyn Fn(&Peers)) {
        inspect(&self.peers.lock());
    }

    /// Tries to start an action. With `must_write`, the result is never [`Attempt::ReadOnly`].
    ///
    /// `recover` is called if a build was killed.
    pub(crate) fn try_start(
        &self,
        root: &Path,
        index: usize,
        must_write: bool,
        cancel: &CancelToken,
        recover: &dyn Fn(IsActive<'_>),
    ) -> io::Result<Attempt> {
        let (mut peers, Header { parents, claims }) = (self.peers.lock(), &self.own.header);
        let (_lock, own) = (lock_checkout(root, cancel), &claims[index]);
        if cancel.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        } else if peers.refresh(&self.directory, &self.name) {
            let active = claims
                .iter()
                .enumerate()
                .filter(|(index, _)| self.slot(*index)[0] == State::Active as u8);
            let active: HashSet<_> = active.map(|(_, claim)| claim.id.as_str()).collect();
            recover(&|id| active.contains(id) || peers.is_active(id));
        }
        let mut readers = Vec::new();
        for (name, peer) in &peers.0 {
            let has_priority = parents.is_empty() && *name < self.name;
            for (position, (other, state)) in peer.claims().enumerate() {
                let is_blocker = match state {
                    State::Active => own.excludes(other) && !parents.contains(&other.fingerprint),
                    State::Pending | State::Blocked => has_priority && own.shares_outputs(other),
                    State::Needed if own.shares_outputs(other) => {
                        readers.push((peer, position));
                        has_priority && must_write
                    }
                    State::Needed | State::Released => false,
                };
                if is_blocker && peers.is_deadlock(other, parents) {
                    let cause = "runs a build that waits for the task that started this one";
                    return Err(io::Error::other(format!("recursive build: {} {cause}", other.id)));
                } else if is_blocker {
                    self.own.set(index, State::Blocked);
                    return Ok(Attempt::Blocked(other.id.clone()));
                }
            }
        }
        self.own.set(index, State::Active);
        if !must_write && !readers.is_empty() {
            return Ok(Attempt::ReadOnly);
        }
        for (peer, position) in readers {
            peer.file.write_all_at(&[1], peer.position(position) + 1)?;
        }
        Ok(Attempt::Granted)
    }

    fn slot(&self, index: usize) -> [u8; 2] {
        let mut slot = [0; 2];
        let _ = self.own.file.read_at(&mut slot, self.own.position(index));
        slot
    }

    /// Returns whether another build has rewritten the outputs of an action since it ended.
    pub(crate) fn is_overwritten(&self, index: usize) -> bool {
        self.slot(index)[1] != 0
    }

    /// Records the end of an action. With `skips_dependents`, those that depend on it end too.
    pub(crate) fn finish(&self, graph: &Graph, index: usize, skips_dependents: bool) {
        let Progress { has_ended, demand } = &mut *self.progress.lock();
        let mut ended = vec![index];
        while let Some(index) = ended.pop() {
            if std::mem::replace(&mut has_ended[index], true) {
                continue;
            }
            ended.extend(graph.dependents(index).iter().filter(|_| skips_dependents));
            let mut satisfied = Vec::from_iter(self.own.header.claims[index].is_cacheable.then_some(index));
            while let Some(next) = satisfied.pop() {
                demand[next] -= 1;
                if demand[next] == 0 {
                    satisfied.extend(graph.dependencies(next));
                    if has_ended[next] {
                        self.own.set(next, State::Released);
                    }
                }
            }
            let is_needed = demand[index] > 0;
            self.own
                .set(index, if is_needed { State::Needed } else { State::Released });
        }
    }
}
