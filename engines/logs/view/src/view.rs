//! A merged view of several sources, with its options and snapshots.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use jiff::tz::TimeZone;
use qd_core::follow::FollowState;
use qd_core::{Record, Severity, Timestamp, WatchCell};
use qd_logs_entry::{Error, Format, Result};
use qd_logs_source::journal::History;

use crate::SourceRule;
use crate::directory::Directory;
use crate::filter::{FilterState, PreviewState};
use crate::program::PipeState;
use crate::shared::Shared;
use crate::source::Source;

/// The maximum number of sources per view. A low limit on open files reduces it.
pub const MAX_SOURCES: usize = 2048;

/// Options for opening logs.
#[derive(Debug, Clone)]
pub struct Options {
    /// The time zone of timestamps that have none.
    pub zone: TimeZone,
    /// The user's formats; they are tried before the known ones.
    pub formats: Vec<Format>,
    /// Settings for some or all sources. Of those that apply to a source, later ones win.
    pub rules: Vec<SourceRule>,
    /// The directory for the unnamed temporary files that hold compressed, converted and piped input.
    pub spill_dir: PathBuf,
    /// The maximum size of one such file in bytes. In a view from [`View::new`], a stream drops its oldest lines to fit.
    pub spill_limit: u64,
    /// The size of the block cache in bytes.
    pub cache: usize,
    /// The interval between checks for file growth.
    pub poll: Duration,
}

impl Default for Options {
    /// The system time zone and temporary directory, a 4 GiB spill limit, a 16 MiB cache and a 250 ms poll interval.
    fn default() -> Self {
        Options {
            zone: TimeZone::system(),
            formats: Vec::new(),
            rules: Vec::new(),
            spill_dir: std::env::temp_dir(),
            spill_limit: 4 << 30,
            cache: 16 << 20,
            poll: Duration::from_millis(250),
        }
    }
}

/// The status of one source.
#[derive(Debug, Clone)]
pub struct SourceState {
    /// The source ID, as in [`crate::Pos`]. Also selects the source's colour.
    pub id: u32,
    /// The path as given, or the name of a live source.
    pub name: String,
    /// The detected formats, most frequent first.
    pub formats: Vec<String>,
    /// Lines that are indexed.
    pub lines: u64,
    /// The earliest and latest indexed timestamp, with the clock offset applied.
    pub span: Option<(Timestamp, Timestamp)>,
    /// The length in bytes, or for a live source the total number of records received.
    pub len: u64,
    /// Whether the source is fully indexed.
    pub complete: bool,
    /// Whether the path now refers to another file.
    pub rotated: bool,
    /// The number of records evicted from a live source, or of lines from a stream.
    pub dropped: u64,
    /// The clock offset in nanoseconds.
    pub clock: i64,
    /// Why the source's program or pipe has ended for good, once it has.
    pub ended: Option<String>,
    /// Messages about truncation, corruption and limits, and the program's stderr.
    pub notes: Vec<String>,
    /// The notes that describe unread or unreadable parts.
    pub omissions: Vec<String>,
    /// The notes that describe guesses, such as the order of day and month.
    pub warnings: Vec<String>,
    /// Whether timestamps were found in a sample of it.
    pub has_times: bool,
}

/// A running or finished search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SearchState {
    /// The pattern as typed.
    pub text: String,
    /// Lines that match, so far.
    pub hits: u64,
    /// Lines evaluated so far.
    pub evaluated: u64,
}

/// A snapshot of a view's state.
#[derive(Debug, Clone, Default)]
pub struct Snapshot {
    /// The sources in the order they were opened.
    pub sources: Vec<SourceState>,
    /// The entries of directories that were not opened, each with its reason.
    pub skipped: Vec<String>,
    /// Lines that are indexed in all sources.
    pub lines: u64,
    /// Lines known so far to pass the filters.
    pub rows: u64,
    /// Whether indexing is complete, so that `lines` is final.
    pub indexed: bool,
    /// Whether filtering is complete, so that `rows` is final.
    pub filtered: bool,
    /// The indexed fraction, from 0 to 1.
    pub progress: f64,
    /// The filters in the order they were added.
    pub filters: Vec<FilterState>,
    /// The preview of the filter being typed, if any.
    pub preview: Option<PreviewState>,
    /// The minimum level, if there is one.
    pub level: Option<Severity>,
    /// The search, if there is one.
    pub search: Option<SearchState>,
}

impl Snapshot {
    /// Whether any input was left out.
    pub fn is_incomplete(&self) -> bool {
        !self.skipped.is_empty() || self.sources.iter().any(|source| !source.omissions.is_empty())
    }

    /// Whether logs or parts of them were left out. Subdirectories and binary files do not count.
    pub fn has_unread_lines(&self) -> bool {
        self.skipped
            .iter()
            .any(|text| text.ends_with(crate::directory::OVERFLOW_SUFFIX))
            || self.sources.iter().any(|source| !source.omissions.is_empty())
    }

    /// Returns all omissions and warnings, each with the name of its source.
    pub fn problems(&self) -> Vec<String> {
        let of_source = |source: &SourceState| {
            let texts = source.omissions.iter().chain(&source.warnings);
            texts.map(|text| format!("{}: {text}", source.name)).collect::<Vec<_>>()
        };
        self.sources
            .iter()
            .flat_map(of_source)
            .chain(self.skipped.iter().cloned())
            .collect()
    }
}

/// Several logs merged into one sequence. Clones share the view, and its threads stop when the last is dropped.
#[derive(Debug, Clone)]
pub struct View(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
}

pub(crate) struct WeakView(std::sync::Weak<Handle>);

impl WeakView {
    pub(crate) fn upgrade(&self) -> Option<View> {
        self.0.upgrade().map(View)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.scheduler.stop();
        self.shared.programs.stop(None);
        self.shared.scheduler.wake_workers();
        self.shared.scheduler.notify_growth();
    }
}

impl View {
    /// Creates a view without sources and starts its three threads.
    pub fn new(options: Options) -> Result<View> {
        View::start_threads(Shared::new(options, false))
    }

    /// Creates a view for [`View::each`], [`View::export`], [`View::aggregate`] and [`View::sql`]. These wait for all input,
    /// and read it in one pass where they can. Nothing is indexed until one of them needs the index.
    pub fn for_queries(options: Options) -> Result<View> {
        View::start_threads(Shared::new(options, true))
    }

    /// Creates a view for a [`crate::Follower`]. It follows its sources as [`View::new`] does, but builds no index.
    pub fn for_following(options: Options) -> Result<View> {
        let mut shared = Shared::new(options, false);
        shared.is_for_following = true;
        shared.scheduler.defer_indexing();
        View::start_threads(shared)
    }

    pub(crate) fn start_threads(shared: Shared) -> Result<View> {
        let shared = Arc::new(shared);
        crate::work::start(&shared).map_err(|error| Error::Io {
            path: PathBuf::from("the logs without another thread"),
            error,
        })?;
        Ok(View(Arc::new(Handle { shared })))
    }

    /// Creates a view whose work the caller does, in an order of its choice.
    #[cfg(test)]
    pub(crate) fn without_threads() -> View {
        let shared = Arc::new(Shared::new(Options::default(), false));
        View(Arc::new(Handle { shared }))
    }

    /// Opens files and directories; `-` is standard input. It fails when one of them cannot be opened.
    pub fn open<P: AsRef<Path>>(paths: impl IntoIterator<Item = P>, options: Options) -> Result<View> {
        let view = View::new(options)?;
        for path in paths {
            view.add_path(path.as_ref())?;
        }
        Ok(view)
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.0.shared
    }

    /// Adds a file, the newest log files of a directory, or standard input (`-`), and returns the new source IDs. Log
    /// files that later appear in the directory are added too.
    pub fn add_path(&self, path: &Path) -> Result<Vec<u32>> {
        if path == Path::new("-") {
            return Ok(vec![self.add_reader("-", Box::new(std::io::stdin()))?]);
        }
        if !qd_root::files::metadata(path).is_ok_and(|info| info.is_dir) {
            let source = self.shared().open_source(path, None, path.display().to_string())?;
            return Ok(vec![self.shared().add(source)?]);
        }
        Directory::open(path, self.shared())
    }

    /// Adds the file at `path`, such as a descriptor below `/proc`, with the name and the settings of `original`.
    pub fn add_file_as(&self, path: &Path, original: &Path) -> Result<u32> {
        let name = original.display().to_string();
        let source = self.shared().open_source_as(path, original, None, name)?;
        self.shared().add(source)
    }

    /// Adds `docker://name`, `journal://unit` (`journal://` for all units), `ssh://host/path`, or a path as for
    /// [`View::add_path`]. A scheme runs the matching program until the source is removed, and again whenever it
    /// ends. A view for queries runs it once. An `ssh://` location may have ranges of hosts and wildcards.
    pub fn add_location(&self, text: &str) -> Result<Vec<u32>> {
        match qd_ssh::Url::parse(text) {
            Some(url) => self.add_remote(text, url),
            None if crate::program::is_location(text) => Ok(vec![self.add_program(text, None)?]),
            None => self.add_path(Path::new(text)),
        }
    }

    /// Adds a unit's journal, or with an empty name all of it, without the entries from before the second of `since`.
    pub fn add_journal(&self, unit: &str, since: Timestamp) -> Result<u32> {
        self.add_program(&format!("journal://{unit}"), Some(since))
    }

    /// Makes the journals of units that are added from now on start with their last 10,000 entries, as the followed
    /// journal of the whole machine always does.
    pub fn limit_journals(&self) {
        self.shared().settings.limit_journals();
    }

    /// Returns whether a journal has reached that limit, so that its earlier entries were not read.
    pub fn has_cut_journal(&self) -> bool {
        self.shared().programs.has_cut_journal()
    }

    pub(crate) fn add_program(&self, location: &str, since: Option<Timestamp>) -> Result<u32> {
        let running = PipeState::new(self.change_callback());
        // The whole journal of a machine may be gigabytes.
        let is_limited = location == "journal://" || self.shared().settings.limits_journals();
        let history = match since {
            Some(time) => History::Since(time),
            None if is_limited => History::Recent,
            None => History::All,
        };
        let reader = crate::program::start(location, history, !self.shared().is_for_queries, &running)?;
        let id = self
            .add_with_origin(location, reader, &running.origin)
            .inspect_err(|_| running.close())?;
        self.shared().programs.add(id, running);
        self.shared().scheduler.notify_growth();
        Ok(id)
    }

    /// Returns a handle that does not keep the view open.
    pub(crate) fn downgrade(&self) -> WeakView {
        WeakView(Arc::downgrade(&self.0))
    }

    /// Adds a log that is followed, like a program's output, until the other end of `reader` closes. Returns its ID.
    pub fn add_pipe(&self, name: &str, reader: Box<dyn Read + Send>) -> Result<(u32, crate::LogPipe)> {
        let (id, state) = (self.add_reader(name, reader)?, PipeState::new(self.change_callback()));
        self.shared().programs.add(id, Arc::clone(&state));
        self.shared().scheduler.notify_growth();
        Ok((id, crate::LogPipe { state }))
    }

    /// Returns the state of each program and pipe that has not ended, by source ID. A change publishes a snapshot.
    pub fn follow_states(&self) -> Vec<(u32, FollowState)> {
        self.shared().programs.follow_states()
    }

    /// Kills the programs of all sources, for a process that exits without dropping the view.
    pub fn stop_programs(&self) {
        self.shared().programs.stop(None);
    }

    fn change_callback(&self) -> qd_core::Wake {
        let weak = Arc::downgrade(self.shared());
        Arc::new(move || {
            if let Some(view) = weak.upgrade() {
                view.changed_soon();
                view.scheduler.notify_growth();
            }
        })
    }

    /// Adds a stream. Its data is spooled to an unnamed temporary file, up to the spill limit.
    pub fn add_reader(&self, name: &str, reader: Box<dyn Read + Send>) -> Result<u32> {
        let source = self
            .shared()
            .open_source(Path::new(name), Some(reader), name.to_owned())?;
        self.shared().add(source)
    }

    /// Adds a source fed with records. It retains at least the newest `capacity` records, up to 64 MiB in total and 256
    /// KiB each.
    pub fn add_live(&self, name: &str, capacity: usize) -> Result<Live> {
        let id = self.shared().sources.allocate_id();
        self.shared().add(Source::live(id, name.to_owned(), capacity))?;
        Ok(Live {
            source: self.shared().sources.get(id)?,
            view: Arc::downgrade(self.shared()),
        })
    }

    /// Removes a source.
    pub fn remove(&self, source: u32) -> Result<()> {
        let shared = self.shared();
        shared.close(&*shared.sources.get(source)?);
        shared.changed();
        Ok(())
    }

    /// Sets the offset in nanoseconds that is added to a source's timestamps to correct its clock.
    pub fn adjust_clock(&self, source: u32, nanos: i64) -> Result<()> {
        self.shared().sources.get(source)?.clock.store(nanos, Ordering::Relaxed);
        // Cached filter results may depend on times.
        self.shared().forget(source);
        self.shared().scheduler.wake_workers();
        self.shared().changed();
        Ok(())
    }

    /// Sets the clock offset of the files and programs that are added from now on, also by a rotation.
    pub fn set_default_clock(&self, nanos: i64) {
        self.shared().settings.set_default_clock(nanos);
    }

    /// Returns the current snapshot.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.shared().publisher.snapshot().load()
    }

    /// Returns the published snapshot, for change callbacks: `published().on_change(wake)`.
    pub fn published(&self) -> &WatchCell<Snapshot> {
        self.shared().publisher.snapshot()
    }
}

/// A handle for pushing records into a live source.
#[derive(Debug, Clone)]
pub struct Live {
    source: Arc<Source>,
    view: std::sync::Weak<Shared>,
}

impl Live {
    /// Returns the source ID.
    pub fn id(&self) -> u32 {
        self.source.id
    }

    /// Appends records without blocking. If the source is full, the oldest are evicted and counted.
    pub fn push(&self, records: impl IntoIterator<Item = Record>) {
        self.source.push(records);
        if let Some(view) = self.view.upgrade() {
            view.scheduler.notify_growth();
        }
    }

    /// Whether the source is still part of a view.
    pub fn is_open(&self) -> bool {
        let listed = |view: Arc<Shared>| view.sources.get(self.source.id).is_ok();
        self.view.upgrade().is_some_and(listed)
    }
}
