//! Opens the sources of a view, replaces rotated ones, and limits their number.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use encoding_rs::Encoding;
use qd_logs_entry::internal::source_settings;
use qd_logs_entry::{Error, Result};
use qd_logs_source::FileId;
use rustix::process::{Resource, getrlimit};

use crate::holes::HoleMap;
use crate::order::Rank;
use crate::shared::Shared;
use crate::source::{Kind, Source};
use crate::store::{Store, UnpackOptions};
use crate::view::MAX_SOURCES;

/// The number of sources that a view may have under any limit on open files.
const MIN_SOURCE_LIMIT: usize = 256;
/// The same for a view for queries, which has the process to itself.
const MIN_QUERY_SOURCE_LIMIT: usize = 1000;
/// The number of rotated and then deleted files that are kept open per name. Their disk space is not freed.
const MAX_ROTATED_FILES: usize = 4;

impl Shared {
    /// Returns the maximum number of sources. Each has an open file, and the process needs descriptors for other work too.
    pub(crate) fn source_limit(&self) -> usize {
        let open_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let least = if self.is_for_queries {
            MIN_QUERY_SOURCE_LIMIT
        } else {
            MIN_SOURCE_LIMIT
        };
        usize::try_from(open_files / 2).map_or(MAX_SOURCES, |half| half.clamp(least, MAX_SOURCES))
    }

    /// Returns the options for a store that unwraps no records.
    pub(crate) fn unpack_options(self: &Arc<Self>, encoding: Option<&'static Encoding>) -> UnpackOptions<'_> {
        let view = Arc::downgrade(self);
        let publisher = Arc::downgrade(self);
        UnpackOptions {
            directory: &self.options.spill_dir,
            limit: self.options.spill_limit,
            encoding,
            records: None,
            may_follow: !self.is_for_queries,
            redactor: self.settings.redactor().cloned(),
            fault_changed: Arc::new(move || publisher.upgrade().iter().for_each(|view| view.changed())),
            grown: Arc::new(move || {
                if let Some(view) = view.upgrade() {
                    view.scheduler.notify_growth();
                }
            }),
        }
    }

    /// Opens the file at `path`, or a stream of that name. Nothing is known about its lines until [`Source::grow`].
    pub(crate) fn open_source(
        self: &Arc<Self>,
        path: &Path,
        stream: Option<Box<dyn Read + Send>>,
        name: String,
    ) -> Result<Source> {
        self.open_source_as(path, path, stream, name)
    }

    /// As [`Shared::open_source`], with the settings that the user's rules give to `original`.
    pub(crate) fn open_source_as(
        self: &Arc<Self>,
        path: &Path,
        original: &Path,
        stream: Option<Box<dyn Read + Send>>,
        name: String,
    ) -> Result<Source> {
        let reading = source_settings(&self.options.formats, &self.options.rules, &self.options.zone, original)?;
        let mut unpacking = self.unpack_options(reading.encoding);
        // The output of these programs is always lines.
        let is_program = ["docker://", "journal://"]
            .iter()
            .any(|scheme| name.starts_with(scheme));
        unpacking.records = (reading.format.is_none() && !is_program).then(|| reading.clone());
        let store = match stream {
            Some(stream) => Store::spool(path, stream, unpacking),
            None => Store::open(path, unpacking),
        }?;
        let id = self.sources.allocate_id();
        let source = Source::file(id, name, store, reading);
        source.clock.store(self.settings.default_clock(), Ordering::Relaxed);
        Ok(source)
    }

    /// Adds a source without notifying other threads. At the limit, it replaces the oldest rotated or deleted file.
    pub(crate) fn insert(&self, mut source: Source) -> Result<u32> {
        let _edit = self.edit.lock();
        let (mut list, limit, id) = (Vec::clone(&self.sources.load()), self.source_limit(), source.id);
        let sibling = list.iter().find(|other| other.rank.log == source.rank.log);
        source.rank.log_id = sibling.map_or(id, |sibling| sibling.rank.log_id);
        if list.len() >= limit {
            let rotated = list
                .iter()
                .position(|old| old.rotated.load(Ordering::Relaxed) || old.copied.is_some())
                .or_else(|| list.iter().position(|old| old.is_obsolete(Duration::ZERO)));
            let oldest = list.remove(rotated.ok_or(Error::TooManySources(limit))?);
            self.polling.remember_closed(&oldest);
            self.forget(oldest.id);
        }
        self.settings.apply_extractors(&source);
        list.push(Arc::new(source));
        self.sources.replace(list);
        Ok(id)
    }

    /// Removes a source without publishing that.
    pub(crate) fn close(&self, source: &Source) {
        self.polling.remember_closed(source);
        {
            let _edit = self.edit.lock();
            let mut list = Vec::clone(&self.sources.load());
            list.retain(|other| other.id != source.id);
            self.sources.replace(list);
        }
        self.programs.stop(Some(source.id));
        self.forget(source.id);
    }

    /// Detects the format of a file that the following thread has found, and inserts it.
    pub(crate) fn insert_path(self: &Arc<Self>, path: &Path, name: String) -> Result<u32> {
        let source = self.open_source(path, None, name)?;
        source.grow();
        self.insert(source)
    }

    /// Inserts a copy that rotation has made of a log, of which `copied` bytes were read before. With the
    /// original's `holes`, offsets mean the same in both, whether the copy is sparse, filled or compressed.
    pub(crate) fn insert_copy(
        self: &Arc<Self>,
        path: &Path,
        copied: u64,
        holes: Option<&Arc<HoleMap>>,
        rank: Rank,
    ) -> Result<u32> {
        let mut source = self.open_source(path, None, path.display().to_string())?;
        if let (Kind::File(store), Some(holes)) = (&source.kind, holes) {
            store.load().holes.replace(Arc::clone(holes), copied);
        }
        (source.copied, source.rank) = (Some(copied), rank);
        // The next copy with this name is found through its original.
        *source.is_replaced.get_mut() = true;
        source.set_head(self.read_head(path));
        source.grow();
        self.insert(source)
    }

    /// Inserts a source and publishes it.
    pub(crate) fn add(&self, source: Source) -> Result<u32> {
        source.grow();
        self.apply_retention(&source);
        let id = self.insert(source)?;
        self.sources_added();
        Ok(id)
    }

    /// Starts the work on inserted sources, and publishes them.
    pub(crate) fn sources_added(&self) {
        self.scheduler.wake_workers();
        self.scheduler.notify_growth();
        self.changed();
    }

    /// Detects the formats that the following thread has not reached yet, so that a job sees the lines of all sources.
    pub(crate) fn finish_opening(&self) {
        let sources = self.sources.all();
        let pending = sources.iter().filter(|source| source.is_opening());
        let grown = pending.filter(|source| !self.scheduler.is_stopped() && source.grow());
        if grown.count() > 0 {
            self.sources_added();
        }
    }

    /// Opens the file that now has the path of a rotated source, as a new source, unless its lines are shown already.
    pub(crate) fn follow_rotation(self: &Arc<Self>, old: &Source) {
        let Some(path) = old.path() else { return };
        if !self.is_for_following {
            // The files are checked before the lock is taken, since they may hang.
            let mut deleted = Vec::clone(&self.sources.load());
            deleted.retain(|source| source.name == old.name && source.is_deleted());
            let _edit = self.edit.lock();
            let mut list = Vec::clone(&self.sources.load());
            let has_path = |source: &Arc<Source>| deleted.iter().any(|other| other.id == source.id);
            if list.iter().filter(|source| has_path(source)).count() > MAX_ROTATED_FILES
                && let Some(oldest) = list.iter().position(has_path)
            {
                let oldest = list.remove(oldest);
                self.polling.remember_released(&oldest);
                self.forget(oldest.id);
                self.sources.replace(list);
            }
        }
        for file in self.missed_rotations(old, &path).into_iter().chain([path]) {
            if !self.has_lines_of(&file)
                && let Err(error) = self.insert_successor(old, &file)
            {
                old.fail(format!("cannot follow the new file: {error}"));
            }
        }
    }

    fn insert_successor(self: &Arc<Self>, old: &Source, path: &Path) -> Result<u32> {
        let mut source = self.open_source(path, None, old.name.clone())?;
        source.rank.epoch = source.id;
        // The file that next gets a rotated name is found through the log's own name.
        *source.is_replaced.get_mut() = old.path().is_some_and(|log| log != path);
        if !source.is_in_place() && source.identity() != FileId::default() {
            source.set_head(self.read_head(path));
        }
        source.grow();
        self.insert(source)
    }
}
