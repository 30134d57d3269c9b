//! Reads one generation of one file.
//!
//! A tail keeps the unfinished line, its offset and a few bytes before it. Each read starts with those bytes and
//! compares them, which detects a truncated and rewritten file of any length. Lines are ranges of the read buffer, so
//! only the unfinished line is copied.

mod chunks;
mod holes;

use std::{
    collections::VecDeque,
    fs::File,
    io,
    ops::{ControlFlow, Range},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Instant, SystemTime},
};

use bytes::Bytes;
use encoding_rs::Encoding;
use qd_os::input::fill_at;
use qd_pipeline_codecs::framing::truncated_len;
use qd_pipeline_model::{Line, MAX_BATCH_EVENTS, Origin};

use super::{
    checkpoint::Progress,
    content::{Gzip, Kind, OpenFile, head, kind},
    extension::Extension,
    mark::{HEAD, Mark, last},
    multiline::{Group, Rules},
    pool::Pool,
    split::Delimiter,
};

/// The number of offsets recorded for recognising a shorter copy.
const MAX_MARKS: usize = 64;
/// The maximum size of one read, regardless of line length.
const MAX_READ_BYTES: usize = 1 << 30;

/// Settings and buffers shared by all files of a source.
#[derive(Debug)]
pub(crate) struct ReadContext {
    pub(crate) delimiter: Delimiter,
    pub(crate) max_line: usize,
    pub(crate) charset: Option<&'static Encoding>,
    pub(crate) rules: Option<Rules>,
    pub(crate) pool: Pool,
    pub(crate) extension: Option<Box<dyn Extension>>,
}

impl ReadContext {
    /// Returns the length to which a line that exceeds the limit is cut.
    fn truncated_len(&self, line: &[u8]) -> usize {
        match self.charset {
            None => truncated_len(line, self.max_line),
            Some(_) if self.delimiter.unit() == 2 => self.max_line - self.max_line % 2,
            Some(_) => self.max_line,
        }
    }
}

/// Lines to send, and the file range that they cover.
#[derive(Debug)]
pub(crate) struct LineChunk {
    pub(crate) block: Bytes,
    pub(crate) lines: Vec<Line>,
    /// Bytes of the lines as they are in the file, without delimiters.
    pub(crate) bytes: u64,
    pub(crate) range: Range<u64>,
    pub(crate) tail: Mark,
}

/// The outcome of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    /// There may be more.
    More,
    /// The current end of the file was reached.
    End,
    /// The file was truncated or rewritten.
    Replaced,
}

/// Enough of a generation's content to recognise it or a copy of it.
#[derive(Debug)]
pub(crate) struct ReadHistory {
    pub(crate) progress: Arc<Progress>,
    /// The content's first bytes.
    pub(crate) head: Vec<u8>,
    /// Everything before it was sent.
    pub(crate) sent: u64,
    /// Offsets up to `sent`, each with the hash of the bytes before it, oldest first.
    pub(crate) marks: VecDeque<(u64, Mark)>,
}

#[derive(Debug)]
enum Content {
    /// Too short to detect.
    Unknown,
    Plain,
    Gzip {
        reader: Box<Gzip>,
        /// Decompressed but not yet processed.
        ahead: Vec<u8>,
    },
}

/// One generation of one file.
#[derive(Debug)]
pub(crate) struct Tail {
    pub(crate) path: PathBuf,
    pub(crate) dev: u64,
    pub(crate) ino: u64,
    pub(crate) known: ReadHistory,
    pub(crate) origin: Arc<Origin>,
    pub(crate) created: SystemTime,
    pub(crate) group: Option<Group>,
    /// Whether there may be more to read.
    pub(crate) ready: bool,
    /// When the end of the file was reached.
    pub(crate) end_since: Option<Instant>,
    /// When data was last read.
    pub(crate) last_data: Instant,
    /// When the file stopped matching any glob.
    pub(crate) lost_since: Option<Instant>,
    /// Truncated lines that are not yet reported.
    pub(crate) too_long: u64,
    file: File,
    content: Content,
    /// Where the unfinished line begins.
    begin: u64,
    before: Vec<u8>,
    partial: Vec<u8>,
    /// Whether the rest of the unfinished line is discarded, because its start was sent.
    skipping: bool,
    changed: Option<(i64, i64)>,
}

impl Tail {
    /// Starts following a file at `offset` in its content. Fails if the file is unreadable or ends before that.
    pub(crate) fn new(
        opened: OpenFile,
        path: &Path,
        offset: u64,
        progress: Arc<Progress>,
        origin: Arc<Origin>,
    ) -> io::Result<Tail> {
        let OpenFile { file, meta } = opened;
        let mut before = Vec::new();
        let kind = kind(&file)?;
        let content = match kind {
            Kind::Unknown => Content::Unknown,
            Kind::Plain => Content::Plain,
            Kind::Gzip => Content::Gzip {
                reader: Box::new(Gzip::new(&file)?),
                ahead: Vec::new(),
            },
        };
        let mut tail = Tail {
            path: path.to_owned(),
            dev: meta.dev(),
            ino: meta.ino(),
            known: ReadHistory {
                head: head(&file, kind)?,
                progress,
                sent: offset,
                marks: VecDeque::new(),
            },
            origin,
            created: meta
                .created()
                .or_else(|_| meta.modified())
                .unwrap_or_else(|_| SystemTime::now()),
            group: None,
            ready: true,
            end_since: None,
            last_data: Instant::now(),
            lost_since: None,
            too_long: 0,
            file,
            content,
            begin: offset,
            before: Vec::new(),
            partial: Vec::new(),
            skipping: false,
            changed: None,
        };
        match &mut tail.content {
            Content::Gzip { reader, ahead } => match reader.skip_to(offset)? {
                Some(found) => (before, *ahead) = found,
                None => return Err(io::ErrorKind::UnexpectedEof.into()),
            },
            _ => {
                let len = offset.min(super::mark::TAIL as u64);
                before.resize(usize::try_from(len).unwrap_or(0), 0);
                let n = fill_at(&tail.file, &mut before, offset - len)?;
                if n < before.len() {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
        }
        tail.before = before;
        if offset > 0 {
            tail.known.marks.push_back((offset, Mark::of(&tail.before)));
        }
        tail.update_progress();
        Ok(tail)
    }

    fn update_progress(&self) {
        let head = Mark::of(&self.known.head);
        let (path, dev, ino) = (&self.path, self.dev, self.ino);
        let born = super::checkpoint::born(self.file.metadata().and_then(|m| m.created()).ok());
        self.known.progress.update(|e| {
            e.head = head;
            e.path.clone_from(path);
            (e.dev, e.ino, e.born) = (dev, ino, born);
        });
    }

    /// Updates the path after a rename.
    pub(crate) fn renamed(&mut self, path: &Path, origin: Arc<Origin>) {
        self.path = path.to_owned();
        self.origin = origin;
        self.update_progress();
    }

    /// Whether the file's size or ctime changed since the last check. If so, marks the tail as ready.
    pub(crate) fn check_changed(&mut self) -> io::Result<bool> {
        let meta = self.file.metadata()?;
        let changed = (
            meta.size().cast_signed(),
            meta.ctime().wrapping_mul(1_000_000_000).wrapping_add(meta.ctime_nsec()),
        );
        let is_new = self.changed != Some(changed);
        self.changed = Some(changed);
        if is_new {
            self.ready = true;
        }
        Ok(is_new)
    }

    /// When the last name of the file was removed; `None` while it has one.
    pub(crate) fn unlinked_at(&self) -> Option<i64> {
        let meta = self.file.metadata().ok()?;
        (meta.nlink() == 0).then(|| meta.ctime().wrapping_mul(1_000_000_000).wrapping_add(meta.ctime_nsec()))
    }

    /// The end of what was read.
    pub(crate) fn position(&self) -> u64 {
        self.begin + self.partial.len() as u64
    }

    /// Whether an unfinished line waits for its end.
    pub(crate) fn has_partial(&self) -> bool {
        !self.partial.is_empty() && !self.skipping
    }

    pub(crate) fn take_damage(&mut self) -> Option<io::Error> {
        match &mut self.content {
            Content::Gzip { reader, .. } => reader.damage.take(),
            _ => None,
        }
    }

    pub(crate) fn is_gzip(&self) -> bool {
        matches!(self.content, Content::Gzip { .. })
    }

    /// Whether the file's first bytes are unchanged. Extends the recorded head if the file grew.
    fn same_head(&mut self) -> io::Result<bool> {
        let mut now = [0; HEAD];
        let n = fill_at(&self.file, &mut now, 0)?;
        let now = now.get(..n).unwrap_or_default();
        if !now.starts_with(&self.known.head) {
            return Ok(false);
        }
        if now.len() > self.known.head.len() {
            self.known.head = now.to_vec();
            self.update_progress();
        }
        Ok(true)
    }

    /// Reads up to about `limit` bytes and appends the complete lines to `out`. With `at_most`, stops after the line
    /// that exceeds that many bytes.
    pub(crate) fn read(
        &mut self,
        cx: &ReadContext,
        limit: usize,
        at_most: Option<usize>,
        out: &mut Vec<LineChunk>,
    ) -> io::Result<Status> {
        if matches!(self.content, Content::Unknown) {
            self.content = match kind(&self.file)? {
                Kind::Unknown if self.position() > 0 => Content::Plain,
                Kind::Unknown => return Ok(Status::End),
                Kind::Plain => Content::Plain,
                Kind::Gzip => Content::Gzip {
                    reader: Box::new(Gzip::new(&self.file)?),
                    ahead: Vec::new(),
                },
            };
        }
        if !self.is_gzip() && (self.end_since.is_some() || self.known.head.len() < HEAD) && !self.same_head()? {
            return Ok(Status::Replaced);
        }
        let prefix = self.before.len() + self.partial.len();
        let at = self.begin - self.before.len() as u64;
        let want = limit.max(self.partial.len()).min(MAX_READ_BYTES);
        let (block, n) = match &mut self.content {
            Content::Gzip { reader, ahead } => {
                let mut block = [self.before.as_slice(), &self.partial, ahead].concat();
                let had = ahead.len();
                ahead.clear();
                if had < want {
                    reader.read(want - had, &mut block)?;
                }
                let n = block.len();
                (block, n)
            }
            _ => {
                let mut block = cx.pool.take(prefix + want);
                let n = fill_at(&self.file, block.get_mut(..prefix + want).unwrap_or_default(), at)?;
                let same = n >= prefix
                    && block.get(..self.before.len()) == Some(&self.before[..])
                    && block.get(self.before.len()..prefix) == Some(&self.partial[..]);
                if !same {
                    cx.pool.give(block);
                    return Ok(Status::Replaced);
                }
                (block, n)
            }
        };
        let hole = self.find_hole(cx, block.get(..n).unwrap_or_default(), at);
        if let Some(index) = hole.filter(|index| *index <= prefix) {
            cx.pool.give(block);
            return self.skip_hole(cx, at + index as u64, out);
        }
        // The text before a hole comes first.
        let n = hole.unwrap_or(n);
        if n == prefix {
            cx.pool.give(block);
            return Ok(Status::End);
        }
        self.last_data = Instant::now();
        self.end_since = None;
        let data = block.get(..n).unwrap_or_default();
        let (lines, rest, stopped) = self.split(cx, data, at, at_most);
        self.keep(cx, data, at, rest, stopped);
        let chunks = self.chunks(cx, data, at, &lines);
        match chunks {
            Some(chunks) => {
                out.extend(chunks);
                cx.pool.give(block);
            }
            None if lines.is_empty() => {
                self.pass(data, at);
                cx.pool.give(block);
            }
            None => self.share(cx, block, n, at, lines, out),
        }
        let is_cut_short = stopped || hole.is_some();
        Ok(if n < prefix + want && !is_cut_short {
            Status::End
        } else {
            Status::More
        })
    }

    /// Splits a block into lines. Also returns the start of the remainder, and whether `at_most` stopped it.
    fn split(&mut self, cx: &ReadContext, data: &[u8], at: u64, at_most: Option<usize>) -> (Vec<Line>, usize, bool) {
        let mut begin = self.before.len();
        let from = begin + self.partial.len().saturating_sub(cx.delimiter.len() - 1);
        let mut lines = Vec::with_capacity((data.len() / 256).min(MAX_BATCH_EVENTS));
        let (mut skipping, mut too_long, mut taken, mut stopped) = (self.skipping, 0, 0, false);
        let mut add_line = |begin: usize, mut end: usize| {
            if end - begin > cx.max_line {
                too_long += 1;
                end = begin + cx.truncated_len(data.get(begin..end).unwrap_or_default());
            }
            lines.push(Line {
                start: u32::try_from(begin).unwrap_or(u32::MAX),
                end: u32::try_from(end).unwrap_or(u32::MAX),
                offset: at + begin as u64,
            });
            end - begin
        };
        cx.delimiter.each(data, from, at, |i| {
            if skipping {
                skipping = false;
            } else {
                taken += add_line(begin, i);
            }
            begin = i + cx.delimiter.len();
            if at_most.is_some_and(|m| taken > m) {
                stopped = true;
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        // The last bytes of the unfinished line may be the start of its delimiter.
        let is_too_long = data.len() - begin >= cx.max_line.saturating_add(cx.delimiter.len());
        if is_too_long && !stopped && !skipping {
            add_line(begin, data.len());
            skipping = true;
        }
        // Strip a UTF-8 byte order mark. Those of other character sets are removed during decoding.
        if let Some(first) = lines.first_mut().filter(|l| l.offset == 0)
            && cx.charset.is_none()
            && data
                .get(first.start as usize..first.end as usize)
                .is_some_and(|t| t.starts_with(b"\xef\xbb\xbf"))
        {
            first.start += 3;
        }
        self.skipping = skipping;
        self.too_long += too_long;
        (lines, begin, stopped)
    }

    /// Remembers the unfinished line.
    fn keep(&mut self, cx: &ReadContext, data: &[u8], at: u64, mut rest: usize, stopped: bool) {
        let unread = data.get(rest..).unwrap_or_default();
        if stopped {
            self.partial.clear();
            if let Content::Gzip { ahead, .. } = &mut self.content {
                *ahead = unread.to_vec();
            }
        } else {
            if self.skipping {
                // Keep just enough to find a delimiter that spans two reads.
                rest = rest.max(data.len().saturating_sub(cx.delimiter.len() - 1));
            }
            self.partial.clear();
            self.partial.extend_from_slice(data.get(rest..).unwrap_or_default());
        }
        self.before.clear();
        self.before
            .extend_from_slice(last(data.get(..rest).unwrap_or_default()));
        self.begin = at + rest as u64;
    }

    /// Ends a truncated or rewritten generation. Returns its history, and the file for the next one.
    pub(crate) fn replaced(self) -> (ReadHistory, io::Result<OpenFile>) {
        let opened = self.file.metadata().map(|meta| OpenFile { file: self.file, meta });
        (self.known, opened)
    }
}
