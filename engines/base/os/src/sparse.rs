//! Reads logs that have holes.
//!
//! After `copytruncate`, a writer without `O_APPEND` continues at its old offset, which leaves a hole of any size.
//! Crashes and preallocation leave holes too. A hole reads as NULs, which take time and fill the page cache. Its edges
//! are rounded to the file system's blocks, so the data next to it usually begins or ends with NULs as well.
//!
//! Where holes cannot be located, the whole file counts as data. No function here moves the file's position.

use std::{
    borrow::Borrow,
    fs::File,
    io::{self, BufRead, Read},
    ops::Range,
    os::unix::fs::MetadataExt,
};

use rustix::{fs::SeekFrom, io::Errno};

use crate::input::fill_at;

/// The shortest run of NULs that counts as a hole. Shorter runs are part of a line.
pub const MIN_HOLE_BYTES: usize = 16;
const READ_BYTES: usize = 64 << 10;
/// The largest unit in which a file system allocates data: a huge page.
const MAX_BLOCK_BYTES: u64 = 2 << 20;

/// Returns the result of a seek, or `None` if nothing was found before the end of the file.
fn locate(file: &File, target: SeekFrom) -> rustix::io::Result<Option<u64>> {
    let position = rustix::fs::tell(file)?;
    match rustix::fs::seek(file, target) {
        Ok(found) => rustix::fs::seek(file, SeekFrom::Start(position)).map(|_| Some(found)),
        Err(Errno::NXIO) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_unsupported(error: Errno) -> bool {
    matches!(error, Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS | Errno::SPIPE)
}

/// Returns the first offset from `offset` on that holds data, or `None` if only a hole or nothing follows.
pub fn next_data(file: &File, offset: u64) -> io::Result<Option<u64>> {
    let metadata = file.metadata()?;
    if metadata.is_file() && offset >= metadata.len() {
        return Ok(None);
    }
    // ZFS and NFS, which have no block device, flush a changed file before they answer. Elsewhere the byte is not read,
    // because a cached page of preallocated space counts as data.
    let is_seek_slow = metadata.is_file() && rustix::fs::major(metadata.dev()) == 0;
    let mut byte = [0];
    if is_seek_slow && fill_at(file, &mut byte, offset)? == 1 && byte != [0] {
        return Ok(Some(offset));
    }
    match locate(file, SeekFrom::Data(offset)) {
        // Some devices ignore a seek and return 0.
        Ok(found) => Ok(found.map(|data| data.max(offset))),
        Err(error) if is_unsupported(error) => Ok(Some(offset)),
        Err(error) => Err(error.into()),
    }
}

/// Returns the first offset from `offset` on that is in a hole, or `None` if there is none before the end of the file.
///
/// Its time grows with the data that it passes, so do not call it before every read.
pub fn next_hole(file: &File, offset: u64) -> io::Result<Option<u64>> {
    // The end counts as a hole, and the file may grow meanwhile.
    let length = file.metadata()?.len();
    match locate(file, SeekFrom::Hole(offset)) {
        Ok(found) => Ok(found.filter(|hole| (offset..length).contains(hole))),
        Err(error) if is_unsupported(error) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the holes in a range, in order. It is as slow as [`next_hole`].
pub fn holes(file: &File, range: Range<u64>) -> io::Result<Vec<Range<u64>>> {
    let (mut found, mut offset) = (Vec::new(), range.start);
    while offset < range.end
        && let Some(start) = next_hole(file, offset)?.filter(|start| *start < range.end)
    {
        // A hole that has just been filled must not stop the progress.
        offset = next_data(file, start)?.unwrap_or(range.end).clamp(start, range.end);
        found.extend((offset > start).then_some(start..offset));
        offset = offset.max(start + 1);
    }
    Ok(found)
}

/// Returns the number of bytes in a range that are not in holes. It is as slow as [`next_hole`].
pub fn data_bytes(file: &File, range: Range<u64>) -> io::Result<u64> {
    let length = |range: &Range<u64>| range.end.saturating_sub(range.start);
    Ok(length(&range) - holes(file, range.clone())?.iter().map(length).sum::<u64>())
}

/// Returns how many lines each line in `sample` stands for, if those from `start` up to it are skipped. Holes have none.
pub fn sample_weight(file: &File, start: u64, sample: Range<u64>) -> io::Result<f64> {
    if start >= sample.start {
        return Ok(1.0);
    }
    // Only lines count, not the NULs between the last line and a hole.
    let skipped = data_bytes(file, start..data_end(file, sample.start)?)?;
    Ok(1.0 + skipped as f64 / data_bytes(file, sample)?.max(1) as f64)
}

/// Reads the first bytes of a file, by which its format is recognised. Returns their number.
///
/// If the file starts with a hole, they are the bytes after it and after the NULs that follow it.
pub fn read_head(file: &File, buffer: &mut [u8]) -> io::Result<usize> {
    let mut start = 0;
    if let Some(data @ 1..) = next_data(file, 0)? {
        let mut bytes = vec![0; READ_BYTES];
        let count = fill_at(file, &mut bytes, data)?;
        start = data + bytes[..count].iter().take_while(|byte| **byte == 0).count() as u64;
    }
    fill_at(file, buffer, start)
}

/// Returns the length of a file of `length` bytes without a hole at its end and the NULs that lead up to that hole.
pub fn data_end(file: &File, length: u64) -> io::Result<u64> {
    let data_from = |offset| next_data(file, offset).map(|data| data.filter(|data| *data < length));
    if length == 0 || data_from(length - 1)?.is_some() {
        return Ok(length);
    }
    // There is data just before `low`, and none from `high` on.
    let (mut low, mut high) = (0, length - 1);
    while low < high {
        let middle = low.midpoint(high);
        match data_from(middle)? {
            Some(data) => low = data + 1,
            None => high = middle,
        }
    }
    let (mut end, mut bytes) = (low, vec![0; READ_BYTES]);
    while end > 0 && low - end < MAX_BLOCK_BYTES {
        let start = end.saturating_sub(READ_BYTES as u64);
        let count = fill_at(file, &mut bytes[..(end - start) as usize], start)?;
        if let Some(last) = bytes[..count].iter().rposition(|byte| *byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(end)
}

/// The text in a range of a file, from [`read_lines`].
#[derive(Debug, Default)]
pub struct Excerpt {
    /// The lines. The last one may be unfinished.
    pub text: Vec<u8>,
    /// The file offset after the text.
    pub end: u64,
}

/// Reads the lines that start in a range, as [`TextReader`] does.
///
/// Unless the range starts at `line_start`, an offset at which a line is known to start, its first line may be a
/// fragment and is left out. A line that follows a hole is whole.
pub fn read_lines(file: &File, range: Range<u64>, line_start: u64) -> io::Result<Excerpt> {
    let mut reader = TextReader::new(file, range.clone());
    if range.start != line_start {
        reader.skip_fragment()?;
    }
    let mut text = Vec::new();
    reader.read_to_end(&mut text)?;
    Ok(Excerpt {
        text,
        end: reader.position(),
    })
}

/// A reader of the text in a range of a file, without holes and runs of NULs. A line that they interrupt ends there.
///
/// At the end of the file it returns 0, and continues when the file has grown.
#[derive(Debug)]
pub struct TextReader<F> {
    file: F,
    /// The part of the file that has not been read.
    range: Range<u64>,
    text: Vec<u8>,
    consumed: usize,
    /// The NULs since the last other byte. They are held back until it is known whether they are a hole.
    nuls: usize,
    is_in_line: bool,
}

impl<F: Borrow<File>> TextReader<F> {
    /// Creates a reader of a range that starts with a line. The range may extend beyond the end of the file.
    pub fn new(file: F, range: Range<u64>) -> Self {
        Self {
            file,
            range,
            text: Vec::new(),
            consumed: 0,
            nuls: 0,
            is_in_line: false,
        }
    }

    /// Returns the file.
    pub fn file(&self) -> &File {
        self.file.borrow()
    }

    /// Returns the file offset of the next byte. It is too high while buffered text precedes a run of NULs.
    pub fn position(&self) -> u64 {
        self.range
            .start
            .saturating_sub((self.text.len() - self.consumed) as u64)
    }

    /// Skips to the next line, for a range that may start within one. Call it before the first read.
    pub fn skip_fragment(&mut self) -> io::Result<()> {
        self.is_in_line = true;
        self.skip_until(b'\n').map(drop)
    }

    /// Refills the buffer, possibly with nothing. Returns false at the end of the data.
    fn refill(&mut self) -> io::Result<bool> {
        let file = self.file.borrow();
        let Some(start) = next_data(file, self.range.start)?.filter(|start| *start < self.range.end) else {
            return Ok(false);
        };
        let mut bytes = vec![0; (self.range.end - start).min(READ_BYTES as u64) as usize];
        let mut count = fill_at(file, &mut bytes, start)?;
        // The writer of a preallocated file will overwrite the NULs at its end.
        if bytes[..count].ends_with(&[0]) && next_data(file, start + count as u64)?.is_none() {
            count = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        }
        bytes.truncate(count);
        if start > self.range.start {
            self.nuls = MIN_HOLE_BYTES;
        }
        self.range.start = start + count as u64;
        self.consumed = 0;
        if self.nuls == 0 && !bytes.contains(&0) {
            self.is_in_line = bytes.last().map_or(self.is_in_line, |last| *last != b'\n');
            self.text = bytes;
        } else {
            self.text.clear();
            bytes.into_iter().for_each(|byte| self.push(byte));
        }
        Ok(count > 0)
    }

    fn push(&mut self, byte: u8) {
        if byte == 0 {
            self.nuls = self.nuls.saturating_add(1);
            return;
        }
        let nuls = std::mem::take(&mut self.nuls);
        if nuls < MIN_HOLE_BYTES {
            self.text.resize(self.text.len() + nuls, 0);
        } else if self.is_in_line {
            self.text.push(b'\n');
        }
        self.text.push(byte);
        self.is_in_line = byte != b'\n';
    }
}

impl<F: Borrow<File>> BufRead for TextReader<F> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() && self.refill()? {}
        Ok(&self.text[self.consumed..])
    }

    fn consume(&mut self, count: usize) {
        self.consumed = (self.consumed + count).min(self.text.len());
    }
}

impl<F: Borrow<File>> Read for TextReader<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Seek, os::unix::fs::FileExt};

    use super::*;

    /// Too long to be read within a test's time.
    const HOLE: u64 = 1 << 40;

    fn sparse_file(parts: &[(u64, &str)], length: u64) -> File {
        let file = tempfile::tempfile().unwrap();
        file.set_len(length).unwrap();
        for (offset, text) in parts {
            file.write_all_at(text.as_bytes(), *offset).unwrap();
        }
        file
    }

    fn lines(file: &File, range: Range<u64>) -> String {
        String::from_utf8(read_lines(file, range, 0).unwrap().text).unwrap()
    }

    #[test]
    fn holes_are_located_without_moving_the_position() {
        let mut file = sparse_file(&[(0, "a\n"), (HOLE, "b\n")], 0);
        assert_eq!(next_data(&file, 1).unwrap(), Some(1));
        assert_eq!(next_data(&file, HOLE / 2).unwrap(), Some(HOLE));
        assert_eq!(next_data(&file, HOLE + 2).unwrap(), None);
        assert!((2..=MAX_BLOCK_BYTES).contains(&next_hole(&file, 0).unwrap().unwrap()));
        assert_eq!(next_hole(&file, HOLE).unwrap(), None);
        assert!((4..=MAX_BLOCK_BYTES + 2).contains(&data_bytes(&file, 0..HOLE + 2).unwrap()));
        assert_eq!(data_bytes(&file, HOLE / 2..HOLE - 1).unwrap(), 0);
        assert_eq!(file.stream_position().unwrap(), 0);
    }

    #[test]
    fn a_sample_stands_for_skipped_data_alone() {
        let file = sparse_file(&[(0, "a\nb\nc\n"), (HOLE, "d\n")], 0);
        assert_eq!(sample_weight(&file, 0, 4..6).unwrap(), 3.0);
        assert_eq!(sample_weight(&file, 6, HOLE - 100..HOLE + 2).unwrap(), 1.0);
    }

    #[test]
    fn the_head_follows_a_leading_hole() {
        for (offset, text) in [(0, "\0a\0"), (HOLE + 7, "ab\n")] {
            let mut head = [1; 4];
            assert_eq!(read_head(&sparse_file(&[(offset, text)], 0), &mut head).unwrap(), 3);
            assert_eq!(&head[..3], text.as_bytes());
        }
    }

    #[test]
    fn data_ends_before_a_final_hole() {
        for (parts, length, expected) in [
            (&[(0, "a\n")][..], 2, 2),
            (&[(0, "a\n")], HOLE, 2),
            (&[(0, "a\n"), (HOLE + 5, "b\n")], 2 * HOLE, HOLE + 7),
            (&[], HOLE, 0),
            (&[], 0, 0),
        ] {
            assert_eq!(data_end(&sparse_file(parts, length), length).unwrap(), expected);
        }
    }

    #[test]
    fn lines_around_holes_are_whole() {
        let file = sparse_file(&[(HOLE + 3, "a\nb\0c\ncut"), (2 * HOLE + 100, "d\ne\n")], 3 * HOLE);
        assert_eq!(lines(&file, 0..u64::MAX), "a\nb\0c\ncut\nd\ne\n");
        assert_eq!(lines(&file, 2 * HOLE - 9..3 * HOLE), "d\ne\n");
        assert_eq!(lines(&file, 2 * HOLE + 9..3 * HOLE), "d\ne\n");
        assert_eq!(lines(&file, 2 * HOLE + 101..3 * HOLE), "e\n");
        assert_eq!(lines(&file, 5..HOLE / 2), "");
        assert_eq!(read_lines(&file, 0..u64::MAX, 0).unwrap().end, 2 * HOLE + 104);
    }

    #[test]
    fn reading_continues_in_a_preallocated_file_and_after_a_new_hole() {
        let file = sparse_file(&[(0, "a\nb")], HOLE);
        let (mut reader, mut text) = (TextReader::new(&file, 0..u64::MAX), String::new());
        reader.read_to_string(&mut text).unwrap();
        file.write_all_at(b"c\n", 3).unwrap();
        reader.read_to_string(&mut text).unwrap();
        file.write_all_at(b"d\n", 2 * HOLE + 1).unwrap();
        reader.read_to_string(&mut text).unwrap();
        assert_eq!((text.as_str(), reader.position()), ("a\nbc\nd\n", 2 * HOLE + 3));
    }
}
