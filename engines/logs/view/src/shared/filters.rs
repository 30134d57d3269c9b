//! The active filter set, search and preview, and the masks computed for the screen.
//!
//! Threads: only callers replace the set, the search and the preview, and add screen masks. Workers add chunk masks to
//! the matchers. Any of these and the follow thread invalidate masks.
//!
//! Locks: the set is replaced under the edit lock, and read without one. No other lock is taken under that of the
//! screen masks.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::Mutex;

use super::sources::Sources;
use crate::filter::{FilterSet, Matcher, Preview};
use crate::mask::Mask;

/// How long a filter change may spend combining cached masks before the workers take over.
const INLINE_COMBINE_TIME: Duration = Duration::from_millis(2);
/// With more screen masks than this, all are dropped.
const MAX_SCREEN_MASKS: usize = 4096;

/// The versions of the filters, the search and the preview.
pub(crate) type Versions = (u64, u32, u32);

/// Single-block masks, computed for the screen ahead of the workers.
#[derive(Default)]
struct ScreenMasks {
    /// The epoch of the filter set that they are for.
    epoch: u64,
    /// By source and block, each with the source's length when it was computed.
    masks: HashMap<(u32, u64), (u64, Mask)>,
}

#[derive(Default)]
pub(crate) struct Filters {
    set: ArcSwap<FilterSet>,
    search: ArcSwapOption<Matcher>,
    preview: ArcSwapOption<Preview>,
    /// The number of times that a source's cached masks were invalidated.
    invalidations: AtomicU64,
    screen: Mutex<ScreenMasks>,
}

impl Filters {
    pub(crate) fn set(&self) -> Arc<FilterSet> {
        self.set.load_full()
    }

    /// Replaces the set and ends the preview. The caller holds the edit lock.
    pub(super) fn replace_set(&self, mut set: FilterSet, sources: &Sources) {
        set.epoch = self.set.load().epoch + 1;
        // Combine cached masks right away, from the end, so that toggling a filter is immediate. On a large log the
        // workers do the rest.
        let until = Instant::now() + INLINE_COMBINE_TIME;
        if !set.open() {
            'sources: for source in sources.all().iter() {
                let index = source.index();
                for (n, of) in index.chunks.iter().enumerate().rev() {
                    let Some(of) = of else { continue };
                    if set.masks.get(source.id, n, of).is_some() {
                        continue;
                    }
                    if Instant::now() > until {
                        break 'sources;
                    }
                    if set
                        .enabled_matchers()
                        .all(|matcher| matcher.masks.get(source.id, n, of).is_some())
                    {
                        crate::work::combine_chunk(&set, source, n, of);
                    }
                }
            }
        }
        self.preview.store(None);
        self.set.store(Arc::new(set));
    }

    pub(crate) fn preview(&self) -> Option<Arc<Preview>> {
        self.preview.load_full()
    }

    /// Starts or ends a preview, and returns whether that changed anything.
    pub(super) fn set_preview(&self, preview: Option<Preview>) -> bool {
        if preview.is_none() && self.preview.load().is_none() {
            return false;
        }
        self.preview.store(preview.map(Arc::new));
        true
    }

    pub(crate) fn search(&self) -> Option<Arc<Matcher>> {
        self.search.load_full()
    }

    pub(super) fn set_search(&self, matcher: Option<Arc<Matcher>>) {
        self.search.store(matcher);
    }

    /// Returns the current versions. Work started for other versions is stale.
    pub(crate) fn versions(&self) -> Versions {
        (
            self.set.load().epoch,
            self.search.load().as_ref().map_or(0, |matcher| matcher.id),
            self.preview.load().as_ref().map_or(0, |p| p.matcher.id),
        )
    }

    pub(crate) fn invalidations(&self) -> u64 {
        self.invalidations.load(Ordering::Relaxed)
    }

    pub(super) fn count_invalidation(&self) {
        self.invalidations.fetch_add(1, Ordering::Relaxed);
    }

    /// Drops a source's masks from the set, the preview, the search and all their matchers.
    pub(super) fn forget_chunk_masks(&self, source: u32) {
        let set = self.set();
        set.masks.forget(source);
        if let Some(preview) = self.preview() {
            preview.set.masks.forget(source);
            preview.matcher.masks.forget(source);
        }
        set.matchers().for_each(|matcher| matcher.masks.forget(source));
        if let Some(search) = self.search() {
            search.masks.forget(source);
        }
    }

    /// Returns a block's screen mask, unless the filter set or the source's length has changed since it was stored.
    pub(super) fn screen_mask(&self, epoch: u64, source: u32, block: u64, source_len: u64) -> Option<Mask> {
        let mut screen = self.screen.lock();
        if screen.epoch != epoch || screen.masks.len() > MAX_SCREEN_MASKS {
            *screen = ScreenMasks {
                epoch,
                masks: HashMap::new(),
            };
        }
        let (stored_len, mask) = screen.masks.get(&(source, block))?;
        (*stored_len == source_len).then(|| mask.clone())
    }

    pub(super) fn put_screen_mask(&self, source: u32, block: u64, source_len: u64, mask: &Mask) {
        let mut screen = self.screen.lock();
        screen.masks.insert((source, block), (source_len, mask.clone()));
    }

    pub(super) fn clear_screen_masks(&self) {
        self.screen.lock().masks.clear();
    }
}
