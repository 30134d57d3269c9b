//! State shared by the threads of a view, in parts that each own their locks. Changes that span parts are made here.
//!
//! # Threads
//!
//! - *Callers* use the [`crate::View`]: a pane, a command, a job, or a program that adds sources.
//! - *Workers* (`logs-index`) index and filter chunks.
//! - The *follow thread* (`logs-follow`) polls for growth, rotation and new files.
//! - *Readers* copy programs, pipes and archives into spools, and report growth and changes of status.
//!
//! # Lock order
//!
//! A thread that holds one of these locks takes only those further down.
//!
//! 1. The poll lock, in [`PollState`].
//! 2. The watched directories, in [`PollState`].
//! 3. The [`EditLock`].
//! 4. One of the extractors in [`Settings`], and the closed or the released files in [`PollState`].
//! 5. The `work` lock of a source, which is held while its file hangs.
//! 6. The publish lock, in [`Publisher`].
//! 7. Any one other lock of these parts.

mod block_cache;
mod edit_lock;
mod filters;
mod poll_state;
mod programs;
mod publisher;
mod reading;
mod scheduler;
mod settings;
mod snapshot;
mod sources;

use std::sync::Arc;

use crate::filter::{FilterSet, Matcher, Preview};
use crate::rotated_files::RotatedFiles;
use crate::tail_only::TailOnlyState;
use crate::view::Options;
use block_cache::BlockCache;
use edit_lock::EditLock;
use filters::Filters;
use poll_state::PollState;
use programs::Programs;
use publisher::Publisher;
use scheduler::Scheduler;
use settings::Settings;
use sources::Sources;

/// With more sources than this, the progress of indexing is published at intervals, since a snapshot lists them all.
const FEW_SOURCES: usize = 16;

pub(crate) struct Shared {
    pub(crate) options: Options,
    /// Whether it is for queries. It then takes more files, and does not look for new ones.
    pub(crate) is_for_queries: bool,
    /// Whether it is for a [`crate::Follower`], which closes rotated files when it has read them.
    pub(crate) is_for_following: bool,
    /// Present in a view from [`crate::View::tail_only`].
    pub(crate) tail_only: Option<TailOnlyState>,
    pub(crate) settings: Settings,
    pub(crate) sources: Sources,
    blocks: BlockCache,
    pub(crate) filters: Filters,
    pub(crate) polling: PollState,
    /// See [`crate::View::add_rotations`].
    pub(crate) rotated_files: RotatedFiles,
    pub(crate) programs: Programs,
    pub(crate) edit: EditLock,
    pub(crate) scheduler: Scheduler,
    pub(crate) publisher: Publisher,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared")
            .field("sources", &self.sources.load().len())
            .finish_non_exhaustive()
    }
}

impl Shared {
    pub(crate) fn new(options: Options, is_for_queries: bool) -> Shared {
        let mut scheduler = Scheduler::default();
        if is_for_queries {
            scheduler.defer_indexing();
        }
        Shared {
            options,
            is_for_queries,
            is_for_following: false,
            tail_only: None,
            settings: Settings::new(),
            sources: Sources::default(),
            blocks: BlockCache::new(),
            filters: Filters::default(),
            polling: PollState::default(),
            rotated_files: RotatedFiles::default(),
            programs: Programs::default(),
            edit: EditLock::new(),
            scheduler,
            publisher: Publisher::new(),
        }
    }

    /// Applies a new filter set, which ends the preview. The caller holds the edit lock.
    pub(crate) fn replace_set(&self, set: FilterSet) {
        self.filters.replace_set(set, &self.sources);
        self.scheduler.wake_workers();
        self.changed();
    }

    pub(crate) fn set_preview(&self, preview: Option<Preview>) {
        if self.filters.set_preview(preview) {
            self.scheduler.wake_workers();
            self.changed_soon();
        }
    }

    pub(crate) fn set_search(&self, matcher: Option<Arc<Matcher>>) {
        self.filters.set_search(matcher);
        self.scheduler.wake_workers();
        self.changed();
    }

    /// Makes the workers check all chunks of a source again, after they were replaced.
    pub(crate) fn refilter(&self, source: u32) {
        self.filters.count_invalidation();
        self.filters.clear_screen_masks();
        self.scheduler.clear_hint(source);
    }

    /// Drops the cached masks and blocks of a source.
    pub(crate) fn forget(&self, source: u32) {
        self.filters.count_invalidation();
        self.filters.forget_chunk_masks(source);
        self.blocks.forget(source);
        self.filters.clear_screen_masks();
        self.scheduler.clear_hint(source);
    }

    /// Publishes a new snapshot now.
    pub(crate) fn changed(&self) {
        self.publish();
    }

    /// As `changed` with few sources, and as `changed_soon` with many.
    pub(crate) fn progressed(&self) {
        if self.sources.load().len() <= FEW_SOURCES {
            self.changed();
        } else {
            self.changed_soon();
        }
    }

    /// As `changed`, but at most twenty times a second.
    pub(crate) fn changed_soon(&self) {
        self.publisher.mark_dirty();
        self.publish_if_due();
    }

    pub(crate) fn publish_if_due(&self) {
        if self.publisher.take_due_change() {
            self.publish();
        }
    }

    pub(crate) fn publish(&self) {
        self.publisher.publish(|| self.build_snapshot());
    }
}
