//! Reads a log as one stream of bytes, through rotation and truncation.

use std::{
    collections::VecDeque,
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::PathBuf,
};

use qd_os::sparse;

use crate::{PathStatus, Position, Remainder, file_id, open_for_user};

/// The result of one read of a [`FileFollower`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileEvent {
    /// This many bytes were read.
    Data(usize),
    /// A hole was skipped. It ends an unfinished line.
    Hole,
    /// The next bytes are the first of a file, because the log was rotated or truncated.
    Restart,
    /// All bytes so far have been read. A later read may return more.
    End,
}

/// A reader of a log that keeps its file open, and so also gets the last lines of a deleted one. It never waits.
#[derive(Debug)]
pub struct FileFollower {
    path: PathBuf,
    file: File,
    position: Position,
    /// The files to read after this one.
    queue: VecDeque<Remainder>,
    /// A line feed in the log's encoding.
    line_feed: &'static [u8],
    /// Whether the last bytes that [`Read::read`] returned were not a line feed.
    is_in_line: bool,
}

impl FileFollower {
    /// Starts at the first byte of a regular file that has just been opened at `path`.
    #[must_use]
    pub fn new(path: PathBuf, file: File) -> Self {
        Self {
            path,
            file,
            position: Position::default(),
            queue: VecDeque::new(),
            line_feed: b"\n",
            is_in_line: false,
        }
    }

    /// Sets the bytes with which [`Read::read`] ends an unfinished line. In UTF-16, one byte would shift all later text.
    pub fn set_line_feed(&mut self, line_feed: &'static [u8]) {
        self.line_feed = line_feed;
    }

    /// Returns the file that is being read.
    #[must_use]
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Reads the next bytes into `buffer`, which must not be empty.
    pub fn next_event(&mut self, buffer: &mut [u8]) -> io::Result<FileEvent> {
        let mut successor = None;
        loop {
            match self.read_file(buffer)? {
                Some(FileEvent::End) => {}
                Some(event) => return Ok(event),
                None => self.queue_unread(self.file.try_clone()?)?,
            }
            if let Some(file) = successor.take().filter(|_| self.queue.is_empty()) {
                self.queue_unread(file)?;
            }
            if let Some(Remainder { file, offset }) = self.queue.pop_front() {
                self.file = file;
                self.file.seek(SeekFrom::Start(offset))?;
                self.position.advance(&self.file, offset)?;
                if offset == 0 {
                    return Ok(FileEvent::Restart);
                }
            } else {
                // The old file is read once more, since it may have grown just before it was replaced.
                successor = self.open_successor()?;
                if successor.is_none() {
                    return Ok(FileEvent::End);
                }
            }
        }
    }

    /// Reads from the open file. Returns `None` if it was truncated.
    fn read_file(&mut self, buffer: &mut [u8]) -> io::Result<Option<FileEvent>> {
        let offset = self.file.stream_position()?;
        let (event, end) = match sparse::next_data(&self.file, offset)? {
            Some(data) if data > offset => (FileEvent::Hole, self.file.seek(SeekFrom::Start(data))?),
            None if offset < self.file.metadata()?.len() => (FileEvent::End, offset),
            _ => match self.file.read(buffer)? {
                0 => (FileEvent::End, offset),
                count => (FileEvent::Data(count), offset + count as u64),
            },
        };
        // The check comes after the read, so that bytes from the middle of a rewritten file are never returned.
        let info = self.file.metadata()?;
        if !self.position.is_in(&self.file, &info) {
            return Ok(None);
        }
        // Files in /proc have contents, but no length. Reading some of them again would consume data.
        if end <= info.len() {
            self.position.advance(&self.file, end)?;
        }
        Ok(Some(event))
    }

    /// Opens the file that has replaced this one, once it has data. Until then, the writer may append to the old one.
    fn open_successor(&self) -> io::Result<Option<File>> {
        let id = file_id(&self.file.metadata()?);
        let has_data = || qd_root::files::metadata(&self.path).is_ok_and(|info| info.is_file && info.len > 0);
        if !PathStatus::check(&self.path, id, None).is_replaced || !has_data() {
            return Ok(None);
        }
        match open_for_user(&self.path) {
            // It was rotated again meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }

    /// Queues what follows the position, up to the end of `current`, before any other files.
    fn queue_unread(&mut self, current: File) -> io::Result<()> {
        let unread = self.position.unread(&self.path, &current)?;
        self.queue.push_front(Remainder {
            file: current,
            offset: unread.offset.unwrap_or(0),
        });
        for remainder in unread.rotated.into_iter().rev() {
            self.queue.push_front(remainder);
        }
        Ok(())
    }
}

/// Returns 0 at [`FileEvent::End`], and ends an unfinished line at a hole or at the end of a rotated file.
impl Read for FileFollower {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !buffer.is_empty() {
            let count = match self.next_event(buffer)? {
                FileEvent::Data(count) => count,
                FileEvent::Hole | FileEvent::Restart if self.is_in_line => {
                    let mut line_feed = self.line_feed;
                    line_feed.read(buffer)?
                }
                FileEvent::Hole | FileEvent::Restart => continue,
                FileEvent::End => break,
            };
            self.is_in_line = !buffer[..count].ends_with(self.line_feed);
            return Ok(count);
        }
        Ok(0)
    }
}
