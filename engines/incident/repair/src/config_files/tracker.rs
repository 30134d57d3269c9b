//! Notices the edits of services' files. At rest that takes one `stat` for each file and poll.

use std::{
    collections::{BTreeMap, HashSet},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use qd_core::Timestamp;
use qd_diagnosis::Entity;
use qd_host_model::{ProcessId, Sample};
use qd_redact::Redactor;
use qd_services::Service;

use crate::config_files::{
    Diff, FileContent, Observation, ReadError, VersionStore, configuration_paths, read::Stamp, replace::Placement,
    store::digest, writers::Writers,
};

/// The number of files whose versions a session keeps.
pub const MAX_TRACKED_FILES: usize = 1000;
/// How often the files of a service are looked up again without a cause, and at most in a crash loop.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(300);
const MIN_LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// How often the copies in use are renewed and old ones deleted. The shortest lifetime is an hour.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(900);
/// A changed file is read once it has rested for this long, since an editor empties it before it writes.
const SETTLE_TIME: Duration = Duration::from_millis(100);
/// A file that changes this often without a pause is state that a program writes. It is then read only after each pause,
/// so that its records do not flood the recording.
const MAX_BURST: u32 = 20;
const BURST_PAUSE: Duration = Duration::from_secs(60);
/// For how long the files of a service that has disappeared are still tracked.
const SERVICE_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// An observed edit of a service's file.
#[derive(Debug, Clone)]
pub struct Edit {
    /// The names of the services that have the file.
    pub services: Vec<String>,
    /// The file.
    pub path: String,
    /// The path without symbolic links, if that is another one.
    pub target: Option<String>,
    /// When the file was written, unless it was removed. A file that was moved into place keeps its earlier time.
    pub written_at: Option<Timestamp>,
    /// The difference, or the reason why there is none.
    pub diff: Result<Diff, ReadError>,
}

#[derive(Debug)]
struct TrackedService {
    name: String,
    /// Every file that it has had, since a broken or emptied file no longer leads to those that it included.
    paths: Vec<String>,
    main: Option<ProcessId>,
    looked_up_at: Instant,
    last_seen: Instant,
    has_edit: bool,
    is_stored: bool,
    /// Whether it has files beyond the limit.
    has_untracked: bool,
}

#[derive(Debug, Default)]
struct TrackedFile {
    stamp: Option<Stamp>,
    /// The last stamp of the file while it existed.
    last_stamp: Option<Stamp>,
    /// The digest of the content that was last stored.
    digest: Option<String>,
    read_at: Option<Instant>,
    /// The number of changes since it last rested.
    burst: u32,
    /// The stamp of a change that was not read because of the throttle.
    unread: Option<Stamp>,
    /// The time of the last such change that another one has replaced.
    skipped_at: Option<Timestamp>,
    /// The path without symbolic links, when the file was last read.
    target: Option<PathBuf>,
    placement: Option<Placement>,
}

impl TrackedFile {
    fn note_unread(&mut self, stamp: Option<Stamp>) {
        if let Some(replaced) = self
            .unread
            .filter(|unread| Some(unread.modified) != stamp.map(|new| new.modified))
        {
            self.skipped_at = Some(replaced.changed);
        }
        self.unread = stamp;
    }

    fn is_throttled(&self) -> bool {
        self.burst >= MAX_BURST && self.read_at.is_some_and(|at| at.elapsed() < BURST_PAUSE)
    }

    fn count_change(&mut self) {
        // A throttled file is read again after one pause, which must not count as rest.
        let has_rested = self.read_at.is_none_or(|at| at.elapsed() > 2 * BURST_PAUSE);
        self.burst = if has_rested { 1 } else { self.burst.saturating_add(1) };
        self.read_at = Some(Instant::now());
    }
}

/// The files of the services that have been seen, also of those that have died since.
#[derive(Debug, Default)]
pub struct Tracker {
    services: BTreeMap<Entity, TrackedService>,
    files: BTreeMap<String, TrackedFile>,
    writers: Writers,
    maintained_at: Option<Instant>,
    revision: u64,
}

impl Tracker {
    /// Returns a number that increases when a file or a service's list of files changes.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns whether an edit may have given a service other files, which [`Tracker::track`] would find.
    #[must_use]
    pub fn has_edited_service(&self) -> bool {
        self.services.values().any(|service| service.has_edit)
    }

    /// Returns the files of a service.
    #[must_use]
    pub fn paths(&self, entity: &Entity) -> &[String] {
        self.services.get(entity).map_or(&[], |service| &service.paths)
    }

    /// Returns whether a service has files that are not tracked, because there are more than [`MAX_TRACKED_FILES`].
    #[must_use]
    pub fn has_untracked_files(&self, entity: &Entity) -> bool {
        self.services.get(entity).is_some_and(|service| service.has_untracked)
    }

    /// Returns whether, at the last poll, a process had written to a file and had not closed it.
    #[must_use]
    pub fn is_being_written(&self, path: &str) -> bool {
        let target = self.files.get(path).and_then(|file| file.target.as_deref());
        self.writers.has_open(target.unwrap_or(Path::new(path)))
    }

    /// Makes the next poll read a file even if it keeps changing.
    pub fn lift_throttle(&mut self, path: &str) {
        if let Some(file) = self.files.get_mut(path) {
            file.burst = file.burst.min(MAX_BURST - 1);
        }
    }

    /// Returns the last seen service with this shown or exact name.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<&Entity> {
        let named = (self.services.iter()).filter(|(entity, service)| entity.name == name || service.name == name);
        let (entity, _) = named.max_by_key(|(_, service)| service.last_seen)?;
        Some(entity)
    }

    /// Notes that these services exist, and looks up the files of those that are new, restarted or edited.
    pub fn track<'a>(&mut self, services: impl IntoIterator<Item = &'a Service>, sample: &Sample) {
        let now = Instant::now();
        for service in services {
            let main = service.main().map(|main| main.id);
            let is_current = self.services.get_mut(&service.entity).is_some_and(|known| {
                known.last_seen = now;
                let interval = if known.main == main {
                    LOOKUP_INTERVAL
                } else {
                    MIN_LOOKUP_INTERVAL
                };
                !known.has_edit && known.looked_up_at.elapsed() < interval
            });
            if !is_current {
                self.add(service, configuration_paths(service, sample));
            }
        }
        self.services.values_mut().for_each(|service| service.has_edit = false);
    }

    /// Adds files to those of a service. Beyond [`MAX_TRACKED_FILES`] in all, they are listed but not tracked.
    pub fn add(&mut self, service: &Service, paths: Vec<String>) {
        let now = Instant::now();
        let known = (self.services.entry(service.entity.clone())).or_insert_with(|| TrackedService {
            name: service.name().to_owned(),
            paths: Vec::new(),
            main: None,
            looked_up_at: now,
            last_seen: now,
            has_edit: false,
            is_stored: true,
            has_untracked: false,
        });
        known.main = service.main().map(|main| main.id);
        known.looked_up_at = now;
        known.has_untracked = false;
        for path in paths {
            if self.files.len() < MAX_TRACKED_FILES {
                self.files.entry(path.clone()).or_default();
            }
            known.has_untracked |= !self.files.contains_key(&path);
            if !known.paths.contains(&path) && known.paths.len() < MAX_TRACKED_FILES {
                known.paths.push(path);
                known.is_stored = false;
                self.revision += 1;
            }
        }
    }

    /// Checks every file, and stores new versions. Returns the edits since the last call.
    ///
    /// Without a store, as while the recorder is off, no file is opened and only the revision changes.
    pub fn poll(&mut self, store: Option<&VersionStore>, redactor: &Redactor) -> Vec<Edit> {
        self.writers.update();
        let mut changed = Vec::new();
        for (path, file) in &mut self.files {
            let stamp = Stamp::read(path).ok();
            if stamp == file.stamp {
                continue;
            }
            file.note_unread(stamp.filter(|_| file.is_throttled() || file.unread.is_some()));
            if !file.is_throttled() {
                changed.push((path.clone(), stamp));
            }
        }
        changed.retain(|(path, stamp)| stamp.is_none() || !self.is_being_written(path));
        let mut edits = Vec::new();
        if !changed.is_empty() {
            std::thread::sleep(SETTLE_TIME);
            self.writers.update();
            for (path, stamp) in changed {
                let has_settled = Stamp::read(&path).ok() == stamp;
                if has_settled && (stamp.is_none() || !self.is_being_written(&path)) {
                    edits.extend(self.take_change(&path, stamp, store, redactor));
                }
            }
            store.into_iter().for_each(VersionStore::trim);
            // A link and its target may both be tracked.
            let mut seen = HashSet::new();
            edits.retain(|edit: &Edit| seen.insert(edit.target.as_ref().unwrap_or(&edit.path).clone()));
        }
        for (entity, service) in &mut self.services {
            if let Some(store) = store.filter(|_| !service.is_stored) {
                service.is_stored = true;
                for name in HashSet::from([&entity.name, &service.name]) {
                    // The next maintenance tries again.
                    let _not_stored = store.set_paths(name, &service.paths);
                }
            }
        }
        edits
    }

    fn take_change(
        &mut self,
        path: &str,
        stamp: Option<Stamp>,
        store: Option<&VersionStore>,
        redactor: &Redactor,
    ) -> Option<Edit> {
        let content = store.map(|store| (store, FileContent::read(path)));
        match &content {
            Some((_, Err(ReadError::Changing))) => return None,
            Some((_, Ok(read))) if Some(read.stamp) != stamp => return None,
            _ => {}
        }
        let file = self.files.get_mut(path)?;
        let previous = file.last_stamp;
        let is_back = previous.is_some() && file.stamp.is_none();
        file.unread = None;
        if let Some((store, time)) = store.zip(file.skipped_at.take()) {
            store.add_missing(path, time);
        }
        file.count_change();
        file.stamp = stamp;
        file.last_stamp = stamp.or(previous);
        self.revision += 1;
        let is_written = previous.is_some_and(|old| stamp.is_none_or(|new| new.modified != old.modified));
        let target = content
            .as_ref()
            .and_then(|(_, read)| read.as_ref().ok()?.target.to_str());
        let target = target.filter(|target| *target != path).map(str::to_owned);
        let diff = match content? {
            (store, Ok(content)) => {
                let new_digest = digest(&content.bytes);
                let old_digest = file.digest.replace(new_digest.clone());
                let is_old = |version: &crate::config_files::Version| Some(digest(&version.bytes)) == old_digest;
                let old = store.history(path).versions().find(is_old);
                let observation = match previous {
                    Some(_) => Observation::Watched,
                    None => Observation::Unwatched,
                };
                store.add(&content, observation, redactor);
                self.writers.watch(&content.target);
                file.placement = Placement::new(&content);
                file.target = Some(content.target.clone());
                let is_edited = old_digest.map_or(is_written, |old| old != new_digest);
                let diff = || match old {
                    Some(old) if is_edited => Some(Diff::new(&old.bytes, &content.bytes, redactor)),
                    _ if is_back => Some(Diff::new(&[], &content.bytes, redactor)),
                    _ => None,
                };
                (is_edited || is_back).then(|| diff().ok_or(ReadError::UnknownThen))?
            }
            (store, Err(error)) if is_written => {
                match stamp {
                    Some(stamp) => store.add_missing(path, stamp.changed),
                    None if error == ReadError::NotFound => store.add_removal(path, file.placement.clone()),
                    None => {}
                }
                Err(error)
            }
            (_, Err(_)) => return None,
        };
        let mut services = Vec::new();
        for service in self.services.values_mut() {
            if service.paths.iter().any(|own| own == path) {
                service.has_edit = true;
                services.push(service.name.clone());
            }
        }
        Some(Edit {
            services,
            path: path.to_owned(),
            target,
            written_at: stamp.map(Stamp::written_at),
            diff,
        })
    }

    /// Makes the next poll treat every file as new, for a store that has not seen them.
    pub fn reset(&mut self) {
        self.files.values_mut().for_each(|file| *file = TrackedFile::default());
        self.maintained_at = None;
        self.revision += 1;
    }

    /// Renews the copies in use, and deletes those older than `max_age`. It does nothing until that is due.
    pub fn maintain(&mut self, store: &VersionStore, max_age: Duration, redactor: &Redactor) {
        if self.maintained_at.is_some_and(|at| at.elapsed() < MAINTENANCE_INTERVAL) {
            return;
        }
        self.maintained_at = Some(Instant::now());
        self.services
            .retain(|_, service| service.last_seen.elapsed() < SERVICE_RETENTION);
        let used = HashSet::<&String>::from_iter(self.services.values().flat_map(|service| &service.paths));
        self.files.retain(|path, _| used.contains(path));
        for (path, file) in &self.files {
            // This also replaces a copy that was deleted.
            if let Ok(content) = FileContent::read(path)
                && Some(content.stamp) == file.stamp
            {
                store.add(&content, Observation::Watched, redactor);
            }
        }
        for service in self.services.values_mut() {
            service.is_stored = service.paths.is_empty();
        }
        store.expire(max_age);
        store.trim();
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use qd_diagnosis::EntityKind;

    use super::*;

    #[test]
    fn each_session_reports_an_edit_once_and_remembers_the_service() {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/app.conf", dir.path().display());
        let (store, redactor) = (VersionStore::new(dir.path()), Redactor::default());
        let mut sessions = [Tracker::default(), Tracker::default()];
        fs::write(&path, "port 1\n").unwrap();
        for tracker in &mut sessions {
            tracker.add(
                &Service::new(Entity::new(EntityKind::Unit, "shop.service")),
                vec![path.clone()],
            );
            assert!(tracker.poll(Some(&store), &redactor).is_empty());
        }
        fs::write(&path, "port 22\n").unwrap();
        for tracker in &mut sessions {
            let edit = tracker.poll(Some(&store), &redactor).remove(0);
            assert_eq!(edit.services, ["shop"]);
            assert_eq!(edit.diff.unwrap().to_text(100), "@@ -1,1 +1,1 @@\n-port 1\n+port 22\n");
            assert!(tracker.poll(Some(&store), &redactor).is_empty());
        }
        assert_eq!(store.history(&path).versions.len(), 2);
        assert_eq!(store.paths("shop"), [path]);
    }

    #[test]
    fn an_edit_behind_a_link_is_reported_once_with_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let [link, target] = ["a.conf", "b.conf"].map(|name| format!("{}/{name}", root.display()));
        let (store, redactor) = (VersionStore::new(dir.path()), Redactor::default());
        fs::write(&target, "port 1\n").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        let mut tracker = Tracker::default();
        let service = Service::new(Entity::new(EntityKind::Unit, "shop.service"));
        tracker.add(&service, vec![link.clone(), target.clone()]);
        tracker.poll(Some(&store), &redactor);
        fs::write(&target, "port 22\n").unwrap();
        let edits = tracker.poll(Some(&store), &redactor).into_iter();
        assert_eq!(
            Vec::from_iter(edits.map(|edit| (edit.path, edit.target))),
            [(link, Some(target))]
        );
    }
}
