//! Limits a view to the ends of its logs until the rest is requested.
//!
//! Reading a large log fills the page cache, which on a small server evicts the database. A view that nobody looks at
//! therefore indexes only the last chunks of each file, and leaves the large archives of a directory closed.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use qd_logs_entry::Result;
use qd_logs_source::{FileId, is_compressed};

use crate::index::CHUNK_BLOCKS;
use crate::row::Pos;
use crate::shared::Shared;
use crate::source::Source;
use crate::view::{Options, View};

/// The size up to which a directory's archive is unpacked without a request.
const MAX_EAGER_ARCHIVE_BYTES: u64 = 256 << 10;

/// The state of a view from [`View::tail_only`].
#[derive(Debug, Default)]
pub(crate) struct TailOnlyState {
    is_requested: AtomicBool,
    /// Whether a directory has archives that are not open yet.
    has_closed_archives: AtomicBool,
}

pub(crate) fn is_large_archive(path: &Path) -> bool {
    is_compressed(&path.to_string_lossy())
        && qd_root::files::metadata(path).is_ok_and(|meta| meta.len > MAX_EAGER_ARCHIVE_BYTES)
}

impl Shared {
    /// Returns whether only the ends of files may be read.
    pub(crate) fn is_tail_only(&self) -> bool {
        (self.tail_only.as_ref()).is_some_and(|state| !state.is_requested.load(Ordering::Acquire))
    }

    pub(crate) fn has_closed_archives(&self) -> bool {
        (self.tail_only.as_ref()).is_some_and(|state| state.has_closed_archives.load(Ordering::Acquire))
    }

    pub(crate) fn set_closed_archives(&self, are_closed: bool) {
        if let Some(state) = &self.tail_only {
            state.has_closed_archives.store(are_closed, Ordering::Release);
        }
    }

    /// Returns whether a file in a directory is to stay closed for now.
    pub(crate) fn postpones(&self, path: &Path) -> bool {
        self.is_tail_only() && is_large_archive(path)
    }
}

impl View {
    /// Creates a view as [`View::new`] does, but it indexes only the last 256 KiB to 4.25 MiB of each file, and what is
    /// appended. Its counts, filters and histogram cover that part, and its snapshot is not `indexed`.
    ///
    /// The rest is read after [`View::index_all`], which searches, previews, queries, exports and jumps to a line number
    /// or a fraction call themselves.
    pub fn tail_only(options: Options) -> Result<View> {
        let mut shared = Shared::new(options, false);
        shared.tail_only = Some(TailOnlyState::default());
        View::start_threads(shared)
    }

    /// Returns whether earlier lines are left unread until [`View::index_all`] is called.
    pub fn has_postponed_lines(&self) -> bool {
        let shared = self.shared();
        let has_unread_starts = || shared.sources.all().iter().any(|source| source.index().tail_start > 0);
        let has_unrequested_rotations =
            !shared.rotated_files.are_requested() && shared.closed_rotations_end().is_some();
        has_unrequested_rotations || shared.is_tail_only() && (shared.has_closed_archives() || has_unread_starts())
    }

    /// Returns whether there are archives or rotated files that are not among the sources until [`View::index_all`] is called.
    pub fn has_closed_archives(&self) -> bool {
        self.shared().has_closed_archives() || self.shared().closed_rotations_end().is_some()
    }

    /// Returns whether a line is before the part that a view from [`View::tail_only`] indexes by itself.
    pub fn is_before_tail(&self, pos: Pos) -> bool {
        let source = self.shared().sources.get(pos.source);
        source.is_ok_and(|source| pos.block / CHUNK_BLOCKS < source.index().tail_start as u64)
    }

    /// Starts to index all lines, in a view from [`View::tail_only`]. It does not block.
    pub fn index_all(&self) {
        self.index_without_rotations();
        if self.shared().tail_only.is_some() {
            self.shared().request_rotations();
        }
    }

    /// As [`View::index_all`], but the files from [`View::add_rotations`] that are closed stay so.
    pub fn index_without_rotations(&self) {
        let shared = self.shared();
        if let Some(state) = &shared.tail_only
            && !state.is_requested.swap(true, Ordering::AcqRel)
        {
            shared.sources_added();
        }
    }

    /// Calls [`View::index_all`], and blocks until the archives of a view from [`View::tail_only`] are unpacked.
    pub fn wait_for_archives(&self, cancelled: &dyn Fn() -> bool) -> Result<()> {
        let shared = self.shared();
        if shared.tail_only.is_none() {
            return Ok(());
        }
        self.index_all();
        let is_unpacking = |source: &Source| source.index().is_unpacking && source.identity() != FileId::default();
        self.wait_for(cancelled, |_| {
            let is_opening = shared.has_closed_archives() || shared.is_opening_rotations();
            !is_opening && !shared.sources.all().iter().any(|source| is_unpacking(source))
        })
    }

    /// Blocks until what was postponed is indexed, so that a query sees all lines with their numbers.
    pub(crate) fn wait_for_postponed(&self, cancelled: &dyn Fn() -> bool) -> Result<()> {
        let shared = self.shared();
        if shared.tail_only.is_none() {
            return Ok(());
        }
        self.wait_for_archives(cancelled)?;
        let is_indexed = |source: &Source| {
            let index = source.index();
            index.chunks.iter().take(index.tail_start).all(Option::is_some)
        };
        self.wait_for(cancelled, |_| {
            shared.sources.all().iter().all(|source| is_indexed(source))
        })
    }
}
