//! Counts a view's entries. Its snapshot counts lines, of which an entry may have several.

use crate::view::View;

/// The numbers of entries among the lines that are indexed and evaluated so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EntryCounts {
    /// The entries of all sources.
    pub total: u64,
    /// Those that pass the filters.
    pub passing: u64,
    /// Those that the previewed filter matches.
    pub preview_matched: u64,
    /// Those that would pass the previewed filter and the others.
    pub preview_passing: u64,
}

impl View {
    /// Returns the current numbers of entries, without reading the logs.
    pub fn entry_counts(&self) -> EntryCounts {
        let (shared, mut counts) = (self.shared(), EntryCounts::default());
        if let Some(preview) = shared.filters.preview() {
            counts.preview_matched = preview.matcher.masks.matched_entries();
            counts.preview_passing = preview.set.masks.matched_entries();
        }
        for source in shared.sources.all().iter() {
            let index = source.index();
            counts.total += index.chunks.iter().flatten().map(|chunk| chunk.entries).sum::<u64>();
        }
        let set = shared.filters.set();
        counts.passing = if set.open() {
            counts.total
        } else {
            set.masks.matched_entries()
        };
        counts
    }

    /// Returns the number of entries that a filter has matched so far, whatever the other filters.
    pub fn matched_entries(&self, filter: u32) -> Option<u64> {
        let set = self.shared().filters.set();
        let found = set.matchers().find(|matcher| matcher.id == filter)?;
        Some(found.masks.matched_entries())
    }
}
