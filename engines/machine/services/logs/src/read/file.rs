//! Opens a log file and reads its end.

use std::{
    fs::{File, Metadata},
    io,
    ops::Range,
    path::Path,
};

use qd_core::Timestamp;
use qd_inspect::files::{modified, open_regular};
use qd_logs_entry::{ScannedEntry, Scanner, decode};
use qd_os::sparse;

use crate::formats;

/// The size of each earlier part that [`OpenLog::tail_with_history`] reads. It shows which errors are usual.
const HISTORY_BYTES: u64 = 16 << 10;
/// The start of a file in which the header of CSV is looked for, with some rows that confirm it.
const HEADER_SAMPLE_BYTES: u64 = 4 << 10;
/// This many undated entries at the end of a file get the time of its last change. Earlier ones may be much older.
const MAX_UNDATED: usize = 40;
/// The start of a text that decides whether it is binary.
pub(crate) const BINARY_PROBE_BYTES: usize = 512;

/// Returns whether a text starts with binary data. A log that was truncated while open starts with NULs alone.
/// UTF-16 is text.
pub(crate) fn is_binary(text: &[u8]) -> bool {
    let head = &text[..text.len().min(BINARY_PROBE_BYTES)];
    let head = &head[head.iter().take_while(|byte| **byte == 0).count()..];
    let is_control = |byte: &&u8| byte.is_ascii_control() && !b"\t\n\r\x1b".contains(*byte);
    // One byte in nine of compressed data is a control character. A stray NUL must not hide the lines around it.
    let has_many_controls = head.iter().filter(is_control).count() * 100 > head.len();
    head.contains(&0) && has_many_controls && !decode::has_interleaved_nuls(head)
}

/// Returns the nanoseconds to add to a log's times, if its last entry differs from its last change as time zones do.
pub(crate) fn zone_offset(modified: Timestamp, last_entry: Timestamp) -> i64 {
    const MINUTE: i64 = 60_000_000_000;
    let difference = modified.0.saturating_sub(last_entry.0);
    let minutes = difference.saturating_add(MINUTE / 2).div_euclid(MINUTE);
    // Zones are multiples of 15 minutes, from UTC-12 to UTC+14.
    if minutes % 15 == 0 && minutes.abs() <= 26 * 60 {
        minutes * MINUTE
    } else {
        0
    }
}

/// Fails if `path` is on a mount that hangs.
///
/// A child process checks first, because a thread that blocks on a FUSE daemon would keep a command from exiting. The
/// thread then notices a mount that has only just stopped responding.
pub fn check_mount(path: &Path) -> io::Result<()> {
    qd_os::mounts::check(path)?;
    qd_os::remote::check(path)
}

/// Returns the cause of a failed read, with the remedy for a denied one.
#[must_use]
pub fn describe_error(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::PermissionDenied => {
            format!(
                "permission denied; {}",
                qd_root::remedy(qd_root::Capability::DacOverride)
            )
        }
        _ => error.to_string(),
    }
}

/// An open log file, with its size and time as of the last [`OpenLog::refresh`].
#[derive(Debug)]
pub struct OpenLog {
    pub(crate) file: File,
    /// Selects the user's settings for this log.
    pub(crate) path: String,
    info: Metadata,
    /// The end of its data, before any hole at its end.
    pub(crate) end: u64,
}

impl OpenLog {
    /// Opens a log that qd has found by itself. The caller has checked that its mount responds.
    ///
    /// A link is refused, because a service can write its log's directory. An empty file or one that is not regular
    /// fails with [`io::ErrorKind::InvalidInput`].
    pub fn open(path: &str) -> io::Result<Self> {
        Self::new(open_regular(path)?, path)
    }

    /// Opens a log as the user would: through links, and through the root view if permission is denied.
    ///
    /// Neither a named pipe in its place nor a hung mount blocks.
    pub fn open_for_user(path: &Path) -> io::Result<Self> {
        check_mount(path)?;
        Self::new(qd_logs_source::open_for_user(path)?, &path.to_string_lossy())
    }

    /// Wraps a regular file that was opened at `path`.
    pub fn new(file: File, path: &str) -> io::Result<Self> {
        let info = file.metadata()?;
        if !info.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        Ok(Self {
            end: sparse::data_end(&file, info.len())?,
            path: path.to_owned(),
            file,
            info,
        })
    }

    /// Updates the size and time of a file that has stayed open.
    pub fn refresh(&mut self) -> io::Result<()> {
        self.info = self.file.metadata()?;
        self.end = sparse::data_end(&self.file, self.info.len())?;
        Ok(())
    }

    /// Returns its metadata.
    #[must_use]
    pub fn metadata(&self) -> &Metadata {
        &self.info
    }

    /// Returns the time of its last change.
    #[must_use]
    pub fn modified(&self) -> Timestamp {
        modified(&self.info)
    }

    /// Returns the lines that start in a range, or nothing if they are binary.
    pub(crate) fn text(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let text = self.read_lines(range, 0)?.text;
        Ok(if is_binary(&text) { Vec::new() } else { text })
    }

    /// Returns the lines that start in the last `bytes`, or nothing if they are binary.
    pub fn last_text(&self, bytes: u64) -> io::Result<Vec<u8>> {
        self.text(self.end.saturating_sub(bytes)..self.end)
    }

    /// Creates a scanner for its lines, which detects their format in `sample`. CSV is detected at the file's start,
    /// because only its header names the columns, including those with secrets.
    #[must_use]
    pub fn scanner(&self, sample: &[u8]) -> Scanner {
        let detect = |sample: &[u8]| formats::scanner(&self.path, sample, self.modified());
        let is_partial = (sample.len() as u64) < self.end;
        let head = is_partial
            .then(|| self.text(0..self.end.min(HEADER_SAMPLE_BYTES)).ok())
            .flatten();
        let table = head.as_deref().map(detect).filter(Scanner::reads_table);
        let mut scanner = table.unwrap_or_else(|| detect(sample));
        if let Some(head) = &head {
            scanner.find_secret_columns(head);
        }
        scanner
    }

    /// Converts the entries in the last `bytes`, and returns them with their times, oldest first.
    ///
    /// Times are corrected for the writer's zone. An undated entry has the time of the entry before it, or at the end of
    /// the file that of the last change.
    pub fn tail<T>(
        &self,
        bytes: u64,
        convert: impl FnMut(&ScannedEntry<'_>) -> T,
    ) -> io::Result<Vec<(Option<Timestamp>, T)>> {
        Ok(self.convert(&[self.last_text(bytes)?], convert))
    }

    /// Does the same as [`OpenLog::tail`], after 16 KiB each from the start and the middle of a longer file.
    pub fn tail_with_history<T>(
        &self,
        bytes: u64,
        convert: impl FnMut(&ScannedEntry<'_>) -> T,
    ) -> io::Result<Vec<(Option<Timestamp>, T)>> {
        let start = self.end.saturating_sub(bytes);
        let mut parts = Vec::new();
        if start > 2 * HISTORY_BYTES {
            for offset in [0, start / 2] {
                // Old text in another encoding must not hide the end.
                parts.extend(self.text(offset..offset + HISTORY_BYTES).ok());
            }
        }
        parts.push(self.last_text(bytes)?);
        Ok(self.convert(&parts, convert))
    }

    fn convert<T>(
        &self,
        parts: &[Vec<u8>],
        mut convert: impl FnMut(&ScannedEntry<'_>) -> T,
    ) -> Vec<(Option<Timestamp>, T)> {
        let mut scanner = self.scanner(parts.last().map(Vec::as_slice).unwrap_or_default());
        let mut entries = Vec::new();
        for text in parts {
            scanner.scan(text, &mut |entry| entries.push((entry.time(), convert(entry))));
        }
        let last = entries.iter().rev().find_map(|(time, _)| *time);
        let offset = last.map_or(0, |time| zone_offset(self.modified(), time));
        let undated = entries.iter().rev().take_while(|(time, _)| time.is_none()).count();
        let mut previous = None;
        for (time, _) in &mut entries {
            previous = time.map(|time| Timestamp(time.0.saturating_add(offset))).or(previous);
            *time = previous;
        }
        for (time, _) in entries.iter_mut().rev().take(undated.min(MAX_UNDATED)) {
            *time = Some(self.modified());
        }
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_long_csv_file_is_read_with_its_header() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let rows = "2020-01-01T00:00:01Z,ERROR,ann,hunter2xyz,refused\n".repeat(1000);
        std::fs::write(&file, format!("time,level,user,password,outcome\n{rows}")).unwrap();
        let log = OpenLog::open(file.path().to_str().unwrap()).unwrap();
        let (_, message) = log.tail(1 << 10, |entry| entry.message()).unwrap().pop().unwrap();
        assert_eq!(message, "2020-01-01T00:00:01Z,ERROR,ann,[redacted],refused");
    }

    #[test]
    fn a_secret_column_is_redacted_in_a_table_of_no_known_format() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let rows = "2020-01-01T00:00:01Z|ERROR|ann|hunter2xyz|refused\n".repeat(1000);
        std::fs::write(&file, format!("time|level|user|password|outcome\n{rows}")).unwrap();
        let log = OpenLog::open(file.path().to_str().unwrap()).unwrap();
        let (_, message) = log.tail(1 << 10, |entry| entry.message()).unwrap().pop().unwrap();
        assert!(message.ends_with("ann|[redacted]|refused"), "{message}");
    }

    #[test]
    fn a_stray_nul_does_not_make_a_log_binary() {
        let lines = "2020-01-01T00:00:01Z ERROR order lost\n".repeat(10);
        assert!(!is_binary(format!("a\0b\n{lines}").as_bytes()));
        assert!(!is_binary(format!("\0\0\0\0\0\0\0\0{lines}").as_bytes()));
        assert!(is_binary(&Vec::from_iter((1..=255).chain(0..=255))));
    }
}
