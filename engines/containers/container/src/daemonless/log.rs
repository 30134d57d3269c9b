//! The bounded log of a container, in the CRI format: `TIME STREAM F|P TEXT`.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

pub(crate) const FILE_NAME: &str = "container.log";
pub(crate) const MAX_FILE_SIZE: u64 = 10 << 20;
/// A longer line is split into partial (`P`) entries, as containerd does.
const MAX_ENTRY_LENGTH: usize = 16 << 10;

/// A log file and its predecessor with the suffix `.1`.
pub(crate) struct LogFile {
    path: PathBuf,
    file: File,
    size: u64,
    max_size: u64,
    lost_entries: usize,
    last_error: Option<io::Error>,
}

impl LogFile {
    pub(crate) fn open(path: &Path, max_size: u64) -> io::Result<Self> {
        let file = open_for_append(path)?;
        Ok(Self {
            path: path.to_owned(),
            size: file.metadata()?.len(),
            file,
            max_size,
            lost_entries: 0,
            last_error: None,
        })
    }

    /// Appends whole entries. They are dropped and counted if the disk is full.
    pub(crate) fn append(&mut self, entries: &[u8]) {
        if let Err(error) = self.try_append(entries) {
            let _ = self.file.set_len(self.size);
            self.lost_entries += entries.iter().filter(|byte| **byte == b'\n').count();
            self.last_error = Some(error);
        }
    }

    fn try_append(&mut self, entries: &[u8]) -> io::Result<()> {
        if self.size > 0 && self.size + entries.len() as u64 > self.max_size {
            match fs::rename(&self.path, self.path.with_added_extension("1")) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => (self.file, self.size) = (open_for_append(&self.path)?, 0),
            }
        }
        self.file.write_all(entries)?;
        self.size += entries.len() as u64;
        Ok(())
    }

    /// Describes the entries that could not be written.
    pub(crate) fn loss(&self) -> Option<String> {
        let error = self.last_error.as_ref()?;
        Some(format!("{} log lines were lost: {error}", self.lost_entries))
    }
}

fn open_for_append(path: &Path) -> io::Result<File> {
    qd_os::private::options().append(true).create(true).open(path)
}

/// The conversion of one stream's bytes into entries.
pub(crate) struct LineEncoder {
    stream: &'static str,
    is_terminal: bool,
    pending: Vec<u8>,
}

impl LineEncoder {
    pub(crate) fn new(stream: &'static str, is_terminal: bool) -> Self {
        Self {
            stream,
            is_terminal,
            pending: Vec::new(),
        }
    }

    /// Returns the entries that `chunk` completes. An empty chunk ends the stream.
    pub(crate) fn encode(&mut self, chunk: &[u8], time: jiff::Timestamp) -> Vec<u8> {
        self.pending.extend_from_slice(chunk);
        if chunk.is_empty() && !self.pending.is_empty() {
            self.pending.push(b'\n');
        }
        let prefix = format!("{time:.9} {} ", self.stream);
        let (mut entries, mut rest) = (Vec::new(), &self.pending[..]);
        loop {
            let (tag, mut text, used) = match rest.iter().take(MAX_ENTRY_LENGTH + 1).position(|byte| *byte == b'\n') {
                Some(end) => (b"F ", &rest[..end], end + 1),
                None if rest.len() > MAX_ENTRY_LENGTH => {
                    let is_boundary = |end: &usize| rest[*end] & 0xc0 != 0x80;
                    let end = (MAX_ENTRY_LENGTH - 3..=MAX_ENTRY_LENGTH).rfind(is_boundary);
                    let end = end.unwrap_or(MAX_ENTRY_LENGTH);
                    (b"P ", &rest[..end], end)
                }
                None => break,
            };
            if self.is_terminal && tag == b"F " {
                text = text.strip_suffix(b"\r").unwrap_or(text);
            }
            for part in [prefix.as_bytes(), tag, text, b"\n"] {
                entries.extend_from_slice(part);
            }
            rest = &rest[used..];
        }
        let used = self.pending.len() - rest.len();
        self.pending.drain(..used);
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(is_terminal: bool, chunks: &[&[u8]]) -> Vec<String> {
        let mut encoder = LineEncoder::new("stdout", is_terminal);
        let entries = chunks
            .iter()
            .flat_map(|chunk| encoder.encode(chunk, jiff::Timestamp::UNIX_EPOCH));
        let text = String::from_utf8(entries.collect()).unwrap();
        let strip = |line: &str| {
            line.strip_prefix("1970-01-01T00:00:00.000000000Z stdout ")
                .unwrap()
                .to_owned()
        };
        text.split_terminator('\n').map(strip).collect()
    }

    #[test]
    fn lines_are_joined_across_reads_and_split_between_characters() {
        assert_eq!(encode(false, &[b"a", b"b\r\n\nc", b""]), ["F ab\r", "F ", "F c"]);
        assert_eq!(encode(true, &[b"a\r", b"\n", b""]), ["F a"]);
        let long = "€".repeat(10_000);
        let entries = encode(false, &[long.as_bytes(), b""]);
        assert_eq!(Vec::from_iter(entries.iter().map(|entry| &entry[..2])), ["P ", "F "]);
        assert_eq!(String::from_iter(entries.iter().map(|entry| &entry[2..])), long);
    }

    #[test]
    fn the_log_keeps_two_files_and_counts_losses() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        let mut log = LogFile::open(&path, 4).unwrap();
        (1..=5).for_each(|n| log.append(format!("{n}\n").as_bytes()));
        assert_eq!(
            fs::read_to_string(dir.path().join("container.log.1")).unwrap(),
            "3\n4\n"
        );
        assert_eq!((fs::read_to_string(&path).unwrap().as_str(), log.loss()), ("5\n", None));
        let mut full = LogFile::open(Path::new("/dev/full"), u64::MAX).unwrap();
        full.append(b"a\nb\n");
        assert!(full.loss().unwrap().starts_with("2 log lines were lost: No space"));
    }
}
