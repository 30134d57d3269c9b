//! Drops the oldest lines of one source, and decides when it is obsolete.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{ChunkStatus, Kind, Source};
use crate::index::{CHUNK, CHUNK_BLOCKS, Chunk};
use crate::{Error, Result};

/// The time without growth after which an obsolete file is closed. Last night's lines outlast a rotation.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

impl Source {
    /// Drops the chunks of a stream that end before its last `retained` bytes. Returns whether there were any.
    pub(crate) fn drop_oldest(&self, retained: u64) -> bool {
        let Kind::File(store) = &self.kind else { return false };
        let store = store.load();
        if !store.is_stream() {
            return false;
        }
        let mut work = self.work.lock();
        let first = (work.index.first_block / CHUNK_BLOCKS) as usize;
        let wanted = (work.index.len.saturating_sub(retained) / CHUNK) as usize;
        let mut end = first;
        // Only the lines of an indexed chunk can be counted.
        while end < wanted && work.todo.get(end) == Some(&ChunkStatus::Done) {
            let chunk = work.index.chunks[end].replace(Chunk::evicted());
            work.index.dropped += chunk.map_or(0, |chunk| chunk.lines);
            end += 1;
        }
        if end > first {
            work.index.first_block = end as u64 * CHUNK_BLOCKS;
            self.publish(&mut work, true);
        }
        drop(work);
        // One more chunk stays, because reading a block looks back. The writer waits if indexing falls behind.
        let start = end as u64 * CHUNK;
        store.release_with_position(start.saturating_sub(CHUNK), start + retained + CHUNK);
        end > first
    }

    /// Returns whether it has not grown for `timeout`, and is deleted or is an archive that rotation has added.
    pub(crate) fn is_obsolete(&self, timeout: Duration) -> bool {
        self.work
            .lock()
            .obsolete_since
            .is_some_and(|since| since.elapsed() >= timeout)
    }

    /// Returns whether it can be closed. `timeout` applies once rotation has replaced it. A file that was only deleted
    /// gets a day, because its writer may still have it open.
    pub(crate) fn is_expired(&self, timeout: Duration) -> bool {
        let is_replaced = self.is_replaced.load(Ordering::Relaxed);
        self.is_obsolete(if is_replaced { timeout } else { CLOSE_TIMEOUT })
    }

    /// Fails if a block that was just read may have been freed, and so have read as zeros.
    pub(crate) fn check_retained(&self, block: u64) -> Result<()> {
        match &self.kind {
            Kind::File(store) if block + CHUNK_BLOCKS <= self.index().first_block => Err(Error::Io {
                path: store.load().path.clone(),
                error: std::io::Error::other("the stream dropped its oldest lines during the query"),
            }),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::View;

    #[test]
    fn a_block_that_was_freed_is_an_error() {
        let view = View::new(crate::Options::default()).unwrap();
        view.set_stream_retention(0);
        let text = ("x".repeat(4095) + "\n").repeat(3 * CHUNK as usize / 4096);
        let _pipe = view.add_pipe("app", Box::new(std::io::Cursor::new(text))).unwrap();
        assert!(view.wait_until(Duration::from_secs(120), |it| {
            it.sources.iter().any(|it| it.dropped > 0)
        }));
        let sources = view.shared().sources.all();
        assert!(sources[0].check_retained(0).is_err());
        assert!(sources[0].check_retained(2 * CHUNK_BLOCKS).is_ok());
    }

    #[test]
    fn a_deleted_file_is_closed_after_a_day_unless_its_path_is_awaited() {
        let (watched, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let paths = [watched.path().join("a.log"), other.path().join("b.log")];
        paths.iter().for_each(|path| std::fs::write(path, "line\n").unwrap());
        let view = View::open([watched.path(), &paths[1]], crate::Options::default()).unwrap();
        let shared = view.shared();
        let _polling = shared.polling.lock();
        let open_after_poll = || {
            crate::work::poll_sources(shared);
            Vec::from_iter(shared.sources.all().iter().filter_map(|source| source.path()))
        };
        paths.iter().for_each(|path| std::fs::remove_file(path).unwrap());
        assert_eq!(open_after_poll(), paths);
        assert!(
            !shared
                .sources
                .all()
                .iter()
                .any(|source| source.is_expired(Duration::ZERO))
        );
        for source in shared.sources.all().iter() {
            *source.work.lock().obsolete_since.as_mut().unwrap() -= CLOSE_TIMEOUT;
        }
        assert_eq!(open_after_poll(), paths[1..]);
    }
}
