//! Reads a range of a log as lines of UTF-8, from the encoding that its byte order mark or the user's settings name.

use std::{io, ops::Range};

use encoding_rs::{Encoding, UTF_8};
use qd_logs_entry::decode;

use super::file::OpenLog;
use crate::{formats, fragments};

/// The start of a file that has its byte order mark, and shows whether the configured encoding is impossible.
const HEAD_BYTES: usize = 512;

/// The lines in a range of a log.
#[derive(Debug)]
pub(crate) struct LogLines {
    /// UTF-8, possibly with invalid bytes. The last line may be unfinished.
    pub(crate) text: Vec<u8>,
    /// The file offset after the last line feed, where an unfinished line starts.
    pub(crate) unfinished_start: u64,
}

/// Returns the error for a log in which neither errors nor secrets can be recognised.
pub(crate) fn interleaved_nuls_error() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the text has interleaved NULs: set its `encoding` (utf-16le or utf-16be) under `logs` in the configuration",
    )
}

/// Converts whole lines to UTF-8. `encoding` is absent if they are UTF-8 already.
pub(crate) fn to_utf8(mut bytes: Vec<u8>, encoding: Option<&'static Encoding>) -> Vec<u8> {
    if let Some(encoding) = encoding {
        return encoding.decode_with_bom_removal(&bytes).0.into_owned().into_bytes();
    }
    if let Some((_, length)) = Encoding::for_bom(&bytes).filter(|(marked, _)| *marked == UTF_8) {
        bytes.drain(..length);
    }
    bytes
}

/// Removes the lines of a text with interleaved NULs, which must not be quoted. Fails if they are most of it.
fn without_interleaved_nuls(text: Vec<u8>) -> io::Result<Vec<u8>> {
    if !decode::has_interleaved_nuls(&text) {
        return Ok(text);
    }
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let readable = Vec::from_iter(lines.filter(|line| !line.contains(&0)).flatten().copied());
    if readable.len() < text.len() / 2 {
        return Err(interleaved_nuls_error());
    }
    Ok(readable)
}

impl OpenLog {
    /// Returns its encoding, unless that is UTF-8. A file that stays open may be rewritten, so this reads its start.
    fn encoding(&self) -> io::Result<Option<&'static Encoding>> {
        let mut head = [0; HEAD_BYTES];
        let count = qd_os::input::fill_at(&self.file, &mut head, 0)?;
        decode::encoding(&head[..count], formats::encoding(&self.path))
    }

    /// Reads the lines that start in a range. Unless it starts at `line_start`, an offset at which a line is known to
    /// start, its first line may be a fragment and is left out.
    pub(crate) fn read_lines(&self, range: Range<u64>, line_start: u64) -> io::Result<LogLines> {
        let encoding = self.encoding()?;
        if let Some(encoding) = encoding.filter(|encoding| decode::is_utf16(encoding)) {
            return self.read_code_units(range, line_start, encoding);
        }
        let excerpt = fragments::read_masked(&self.file, range, line_start)?;
        let unfinished = excerpt.text.iter().rev().take_while(|byte| **byte != b'\n').count();
        Ok(LogLines {
            unfinished_start: excerpt.end - unfinished as u64,
            text: without_interleaved_nuls(to_utf8(excerpt.text, encoding))?,
        })
    }

    /// Does the same for UTF-16, in which a line feed has two bytes and a NUL is no hole.
    fn read_code_units(&self, range: Range<u64>, line_start: u64, encoding: &'static Encoding) -> io::Result<LogLines> {
        let start = range.start - range.start % 2;
        let mut bytes = vec![0; range.end.saturating_sub(start) as usize];
        let count = qd_os::input::fill_at(&self.file, &mut bytes, start)?;
        let (units, _odd_byte) = bytes[..count].as_chunks::<2>();
        let line_feed = decode::line_feed(encoding);
        let mut line_starts = (1..=units.len()).filter(|index| units[index - 1] == *line_feed);
        let first = if range.start == line_start {
            0
        } else {
            line_starts.next().unwrap_or(units.len())
        };
        let unfinished = line_starts.next_back().unwrap_or(first);
        let mut text = to_utf8(units[first..].as_flattened().to_vec(), Some(encoding));
        // Truncation and power loss leave zeros.
        text.retain(|byte| *byte != 0);
        Ok(LogLines {
            text,
            unfinished_start: start + 2 * unfinished as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::Write,
        time::{Duration, Instant},
    };

    use qd_logs_entry::{ParserConfig, SourceRule};

    use super::*;
    use crate::{Follower, read_range};

    const LINE: &str = "2020-01-01T00:00:01Z ERROR диск полон\n";

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    /// Returns the messages at the end of a file, and the number of its entries.
    fn read(bytes: &[u8]) -> io::Result<(Vec<String>, usize)> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("a.log").display().to_string();
        std::fs::write(&path, bytes)?;
        let entries = OpenLog::open(&path)?.tail(1001, |entry| entry.message())?;
        let mut messages = Vec::from_iter(entries.into_iter().map(|(_, message)| message));
        messages.dedup();
        let (deadline, mut count) = (Instant::now() + Duration::from_secs(86_400), 0);
        read_range(&path, 0..=1 << 32, deadline, &mut |_, _| count += 1).1?;
        Ok((messages, count))
    }

    #[test]
    fn a_byte_order_mark_decides_the_encoding() {
        for count in [1, 100] {
            let text = format!("\u{feff}{}", LINE.repeat(count));
            let little = utf16(&text, u16::to_le_bytes);
            let big = utf16(&text, u16::to_be_bytes);
            for bytes in [little, big, text.into_bytes()] {
                assert_eq!(read(&bytes).unwrap(), (vec!["диск полон".to_owned()], count));
            }
        }
    }

    #[test]
    fn text_with_interleaved_nuls_is_reported_and_never_quoted() {
        let error = read(&utf16(&LINE.repeat(100), u16::to_le_bytes)).unwrap_err();
        assert!(error.to_string().contains("`encoding`"), "{error}");
        let appended = utf16(" password=hunter2xyz\n", u16::to_le_bytes);
        let (messages, _) = read(&[LINE.repeat(100).into_bytes(), appended].concat()).unwrap();
        assert_eq!(messages, ["диск полон"]);
    }

    #[test]
    fn utf16_is_followed_wherever_a_write_ends() {
        let bytes = utf16("\u{feff}one Ċ\ntwo 😀\n", u16::to_le_bytes);
        let (mut file, mut follower) = (tempfile::NamedTempFile::new().unwrap(), Follower::default());
        let mut text = Vec::new();
        for byte in bytes {
            file.write_all(&[byte]).unwrap();
            let log = OpenLog::open_for_user(file.path()).unwrap();
            text.extend(follower.read(&log, 1000).unwrap().text);
        }
        assert_eq!(String::from_utf8(text).unwrap(), "one Ċ\ntwo 😀\n");
    }

    #[test]
    fn the_configured_encoding_is_chosen_by_the_path() {
        let mut rule = SourceRule::matching("shop.log").unwrap();
        rule.set("encoding", "windows-1251").unwrap();
        let mut config = ParserConfig::default();
        config.rules.push(rule);
        let encoding = config.encoding("/srv/shop.log".as_ref());
        assert_eq!(to_utf8(b"\xe4\xe8\xf1\xea".to_vec(), encoding), "диск".as_bytes());
        assert_eq!(config.encoding("/srv/other.log".as_ref()), None);
    }
}
