//! Reads a service's files for the pane, and redacts them. It blocks, and no exact content leaves it.

use std::{cmp::Reverse, collections::HashSet, os::unix::fs::MetadataExt as _};

use qd_core::Timestamp;
use qd_diagnosis::{Entity, EntityKind};
use qd_host_model::details::SampleDetails;
use qd_redact::Redactor;
use qd_repair::config_files::{Diff, FileHistory, Lookup, Origin, ReadError, configuration_paths, redacted_lines};
use qd_services::{SelectError, Service, select};

use super::{FileWatch, watch::Machine};

/// Git is asked only about this many of the newest files, since it takes several processes for each.
const MAX_GIT_LOOKUPS: usize = 8;
/// A pane searches its files on the session's thread. The oldest files beyond this size are only listed.
const MAX_LISTING_BYTES: usize = 2 << 20;

/// The service and the time that a pane shows.
#[derive(Debug, Clone)]
pub(super) struct ListingRequest {
    pub(super) name: String,
    /// A further file that the user has named.
    pub(super) extra_file: Option<String>,
    /// The services that the name has selected before. They stay selected when they die.
    pub(super) entities: Vec<Entity>,
    pub(super) at: Option<Timestamp>,
}

/// The difference from one earlier version to the one that is shown.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) diff: Diff,
    pub(super) origin: Origin,
    /// The source of the earlier version, in words.
    pub(super) base: String,
    /// The number of changes since then.
    pub(super) back: usize,
}

#[derive(Debug)]
pub(super) struct ListedFile {
    pub(super) path: String,
    pub(super) changed_at: Option<Timestamp>,
    pub(super) lines: Result<Vec<String>, ReadError>,
    /// One for each earlier version, newest first.
    pub(super) comparisons: Vec<Comparison>,
}

/// A service's files, the most recently changed first.
#[derive(Debug)]
pub(super) struct Listing {
    pub(super) entities: Vec<Entity>,
    /// The service's name on the screen.
    pub(super) name: String,
    pub(super) files: Vec<ListedFile>,
    /// Whether the versions of some of them are not kept, because there are too many.
    pub(super) has_untracked: bool,
}

impl Listing {
    pub(super) fn read(watch: &FileWatch, machine: &Machine, request: &ListingRequest) -> Result<Self, SelectError> {
        let services = resolve(watch, machine, request)?;
        let mut paths = Vec::new();
        let mut has_untracked = false;
        for service in &services {
            let mut own = configuration_paths(service, &machine.state.sample);
            let is_unknown = own.is_empty() && watch.tracker.lock().paths(&service.entity).is_empty();
            if let Some(store) = watch.store().filter(|_| is_unknown && service.processes.is_empty()) {
                own = store.paths(&service.entity.name);
            }
            own.extend(request.extra_file.clone());
            let mut tracker = watch.tracker.lock();
            tracker.add(service, own);
            paths.extend_from_slice(tracker.paths(&service.entity));
            has_untracked |= tracker.has_untracked_files(&service.entity);
        }
        let mut seen = HashSet::new();
        paths.retain(|path| seen.insert(path.clone()));
        paths.sort_by_cached_key(|path| Reverse(modified_seconds(path)));

        let redactor = Redactor::configured();
        let mut total = 0;
        let mut files = Vec::new();
        for (index, path) in paths.into_iter().enumerate() {
            let lookup = Lookup {
                at: request.at,
                skips_git: index >= MAX_GIT_LOOKUPS,
            };
            let mut history = FileHistory::read(&path, &watch.history(&path), lookup);
            total += history.version.as_ref().map_or(0, |version| version.bytes.len());
            if total > MAX_LISTING_BYTES {
                history.version = Err(ReadError::TooMany);
                history.earlier.clear();
            }
            files.push(ListedFile::new(path, &history, &redactor));
        }
        files.sort_by_key(|file| Reverse(file.changed_at));
        let shown = services.first().filter(|_| services.len() == 1);
        Ok(Self {
            name: shown.map_or(request.name.as_str(), Service::name).to_owned(),
            entities: services.into_iter().map(|service| service.entity).collect(),
            files,
            has_untracked,
        })
    }
}

fn modified_seconds(path: &str) -> Option<i64> {
    let is_local = qd_os::remote::RemoteMount::containing(path.as_ref()).is_none();
    is_local.then(|| Some(std::fs::metadata(path).ok()?.mtime())).flatten()
}

/// Returns the services that a name means. A service that has died comes before a running one with a similar name.
fn resolve(watch: &FileWatch, machine: &Machine, request: &ListingRequest) -> Result<Vec<Service>, SelectError> {
    let finder = machine.finder();
    if !request.entities.is_empty() {
        return Ok(request.entities.iter().map(|entity| finder.service(entity)).collect());
    }
    let all = finder.read_all(&SampleDetails::default());
    let selected = match select(&request.name, all.iter()) {
        Err(SelectError::NotFound(_)) => Vec::new(),
        selected => selected?,
    };
    let name = request.name.trim_start_matches("container:");
    let is_exact = |service: &&Service| service.is_used() && (service.name() == name || service.entity.name == name);
    let tracked = watch.tracker.lock().find(name).cloned();
    if let Some(entity) = tracked.filter(|_| !selected.iter().any(is_exact)) {
        return Ok(vec![finder.service(&entity)]);
    } else if !selected.is_empty() {
        return Ok(selected.into_iter().cloned().collect());
    }
    let is_stored = watch.store().is_some_and(|store| !store.paths(name).is_empty());
    if is_stored || request.extra_file.is_some() {
        return Ok(vec![Service::new(Entity::new(EntityKind::Program, name))]);
    }
    Err(SelectError::NotFound(request.name.clone()))
}

impl ListedFile {
    fn new(path: String, history: &FileHistory, redactor: &Redactor) -> Self {
        let current = history.version.as_ref().map_or(&[][..], |version| &version.bytes);
        let comparisons = Vec::from_iter(history.earlier.iter().map(|earlier| Comparison {
            diff: Diff::new(&earlier.version.bytes, current, redactor),
            origin: earlier.origin.clone(),
            base: earlier.to_string(),
            back: earlier.back,
        }));
        let lines = history.version.as_ref().map_err(|error| *error).map(|version| {
            let earlier = Vec::from_iter(history.earlier.iter().map(|old| old.version.bytes.as_slice()));
            redacted_lines(&version.bytes, &earlier, redactor)
        });
        Self {
            path,
            changed_at: history.changed_at,
            lines,
            comparisons,
        }
    }

    pub(super) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or(&self.path)
    }
}
