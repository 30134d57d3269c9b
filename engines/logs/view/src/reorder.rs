//! Puts a source that is newest first in time order, by copying its entries into a new store.

use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use qd_logs_entry::Result;
use qd_logs_entry::internal::{CONTINUES, EntryOrder, NONE, Reader};

use crate::block::{BLOCK, Lines};
use crate::shared::Shared;
use crate::source::{Kind, Source};
use crate::store::Store;
use crate::view::View;

/// The number of entries of a newest-first source that are sorted together. Each needs 24 bytes.
const WINDOW_ENTRIES: usize = 256 << 10;
/// An export in no order is sorted as a whole, and only up to this size in bytes.
const MAX_UNORDERED_BYTES: u64 = 64 << 20;

/// A reader of a store's header, then of its entries by time, and then of whatever is appended to it.
struct SortedEntries {
    store: Arc<Store>,
    /// A reader that has read no line.
    reader: Reader,
    order: EntryOrder,
    /// The length of the part that is sorted.
    len: u64,
    /// The blocks that have not been listed. They are taken from the end.
    blocks: Range<u64>,
    /// The offset of the earliest listed entry.
    listed_from: u64,
    /// The listed entries with their times, the next one last.
    window: Vec<(i64, Range<u64>)>,
    /// The unread part of the current entry. Absent until the header has been found.
    current: Option<Range<u64>>,
    needs_line_feed: bool,
    /// The offset of the appended bytes that have not been read.
    appended: u64,
}

impl SortedEntries {
    /// Returns the time and offset of each entry that starts in a block.
    fn starts(&self, block: u64) -> io::Result<Vec<(i64, u64)>> {
        let mut reader = self.reader.clone();
        Lines::look_back(&self.store, &mut reader, block, self.len)?;
        let lines = Lines::read(&self.store, &mut reader, block, self.len)?;
        let first_lines = lines.list.iter().filter(|line| line.format != CONTINUES);
        Ok(Vec::from_iter(
            first_lines.map(|line| (line.time, lines.store_range(line).start)),
        ))
    }

    fn header(&self) -> io::Result<Range<u64>> {
        for block in self.blocks.clone() {
            if let Some((_, start)) = self.starts(block)?.first() {
                return Ok(0..*start);
            }
        }
        Ok(0..self.len)
    }

    fn fill_window(&mut self) -> io::Result<()> {
        let is_reversed = self.order == EntryOrder::NewestFirst;
        while (self.window.len() < WINDOW_ENTRIES || !is_reversed)
            && let Some(block) = self.blocks.next_back()
        {
            for (time, start) in self.starts(block)?.into_iter().rev() {
                let end = std::mem::replace(&mut self.listed_from, start);
                self.window.push((time, start..end));
            }
        }
        // Entries with the same time are newest first too.
        let tie = |range: &Range<u64>| if is_reversed { !range.start } else { range.start };
        self.window
            .sort_unstable_by_key(|(time, range)| std::cmp::Reverse((*time, tie(range))));
        Ok(())
    }

    /// Reads from the current entry or the next one. Returns 0 after the last.
    fn read_sorted(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if std::mem::take(&mut self.needs_line_feed) {
            buf[0] = b'\n';
            return Ok(1);
        }
        let mut range = self.current.take().map_or_else(|| self.header(), Ok)?;
        if range.is_empty() {
            if self.window.is_empty() {
                self.fill_window()?;
            }
            range = self.window.pop().map_or(range, |(_, next)| next);
        }
        let wanted = (range.end - range.start).min(buf.len() as u64) as usize;
        if self.store.read_at(&mut buf[..wanted], range.start)? < wanted {
            return Err(io::Error::other("file was truncated while being read"));
        }
        range.start += wanted as u64;
        self.needs_line_feed = range.start == self.len && buf[..wanted].last().is_some_and(|last| *last != b'\n');
        self.current = Some(range);
        Ok(wanted)
    }
}

impl Read for SortedEntries {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut count = qd_os::input::fill_with(buf, |rest, _| self.read_sorted(rest))?;
        if count == 0 {
            count = self.store.read_at(buf, self.appended)?;
            self.appended += count as u64;
        }
        Ok(count)
    }
}

impl Shared {
    /// Starts to put a source in order, if all of it has arrived and it needs that. Returns whether it did.
    /// The caller holds the poll lock.
    pub(crate) fn put_in_order(self: &Arc<Self>, source: &Source) -> bool {
        let Kind::File(store) = &source.kind else { return false };
        let store = store.load();
        // Entries that have been shown or printed as they arrived must not move.
        let is_shown_on_arrival = store.is_stream() || store.is_pipe() && self.sources.all().len() == 1;
        (self.is_for_queries || !is_shown_on_arrival) && self.sort_entries(source)
    }

    /// As [`Shared::put_in_order`], also for a stream.
    fn sort_entries(self: &Arc<Self>, source: &Source) -> bool {
        let index = source.index();
        let (Kind::File(store), Some(profile)) = (&source.kind, &index.profile) else {
            return false;
        };
        if profile.order == EntryOrder::OldestFirst || index.is_unpacking || index.first_block > 0 {
            return false;
        }
        let store = store.load_full();
        let is_needed =
            profile.order == EntryOrder::NewestFirst || store.is_export() && index.len <= MAX_UNORDERED_BYTES;
        if !is_needed || source.is_reordered.swap(true, Ordering::Relaxed) {
            return false;
        }
        let entries = SortedEntries {
            reader: source.reader(&store, profile, NONE),
            store: Arc::clone(&store),
            order: profile.order,
            len: index.len,
            blocks: 0..index.len.div_ceil(BLOCK),
            listed_from: index.len,
            window: Vec::new(),
            current: None,
            needs_line_feed: false,
            appended: index.len,
        };
        match store.rewritten(Box::new(entries), self.unpack_options(None)) {
            Ok(sorted) => source.replace_store(sorted),
            Err(error) => source.fail(format!("cannot put the entries in time order: {error}")),
        }
        if profile.order == EntryOrder::NewestFirst {
            source.note("entries were newest first, and have been put in time order".to_owned());
        }
        self.forget(source.id);
        true
    }
}

impl View {
    /// Puts the sources of a command in order, and waits for that. A pane's view does so in the background.
    pub fn put_in_order(&self, cancelled: &dyn Fn() -> bool) -> Result<()> {
        let shared = self.shared();
        if !shared.is_for_queries && !shared.is_for_following {
            return Ok(());
        }
        let is_ready = |source: &Arc<Source>| {
            let is_stream = matches!(&source.kind, Kind::File(store) if store.load().is_stream());
            is_stream && !shared.is_for_queries || !source.index().is_unpacking
        };
        let wait = || self.wait_for(cancelled, |_| shared.sources.all().iter().all(is_ready));
        wait()?;
        let polling = shared.polling.lock();
        let count = shared
            .sources
            .all()
            .iter()
            .filter(|source| shared.put_in_order(source))
            .count();
        drop(polling);
        if count > 0 {
            shared.sources_added();
            wait()?;
        }
        Ok(())
    }

    /// Puts the streams that have ended in order, and waits for that. A follower calls it before it looks for its tail.
    pub(crate) fn put_ended_streams_in_order(&self) -> Result<()> {
        let shared = self.shared();
        let polling = shared.polling.lock();
        let mut sorted = Vec::clone(&shared.sources.all());
        sorted.retain(|source| shared.sort_entries(source));
        drop(polling);
        shared.sources_added();
        self.wait_for(&|| false, |_| sorted.iter().all(|source| !source.index().is_unpacking))
    }
}
