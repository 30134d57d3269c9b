//! Follows a file through rotation and truncation, within a budget of bytes.

use std::io;

use qd_core::Timestamp;
use qd_logs_entry::{ScannedEntry, Scanner};
use qd_os::sparse;

use super::file::{FileId, OpenLog, file_id, is_binary, zone_offset};
use super::text::LogLines;

/// The size of the end from which the format is detected, and of each part of the past that is read.
const PART_BYTES: u64 = 32 << 10;
/// The format is detected again while the file is shorter than this, since the first lines are often a banner.
const DETECTION_BYTES: u64 = 4 << 10;

/// The lines that one read has found.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Addition {
    /// Whole lines.
    pub text: Vec<u8>,
    /// The number of added lines that each line stands for. It exceeds 1 if the addition was longer than the limit.
    pub weight: f64,
    /// Whether these are the last lines that the file had when it was first read, which may be of any age.
    pub is_backlog: bool,
    /// Whether lines before these were skipped.
    pub is_cut: bool,
    /// The bytes that were read.
    pub cost: u64,
}

/// The position in a log, and its format. It holds no descriptor, so the file can be deleted or unmounted between reads.
#[derive(Debug, Default)]
pub struct Follower {
    id: Option<FileId>,
    /// The start of the next line. It is `None` before the first read.
    offset: Option<u64>,
    /// The end of the data at the last read.
    end: u64,
    scanner: Option<Scanner>,
    /// The nanoseconds to add to its times, if the writer's time zone is not ours.
    zone_offset: i64,
    takes_unfinished_line: bool,
}

impl Follower {
    /// Makes it return an unfinished line once the file has stopped growing. A crashed program never finishes its line.
    pub fn take_unfinished_lines(&mut self) {
        self.takes_unfinished_line = true;
    }

    /// Returns the start of the next line, or `None` before the first read.
    #[must_use]
    pub fn offset(&self) -> Option<u64> {
        self.offset
    }

    /// Continues at an offset where a line starts. All lines after it count as added.
    pub fn seek(&mut self, offset: u64) {
        self.offset = Some(offset);
    }

    /// Reads what has been added, or at first the last lines. Of more than `limit` bytes, the end is a sample.
    ///
    /// A file that has been truncated, or that is not the one of the last read, is read from its start.
    pub fn read(&mut self, log: &OpenLog, limit: u64) -> io::Result<Addition> {
        let id = file_id(log.metadata());
        let is_replaced = self.id.replace(id).is_some_and(|previous| previous != id);
        if is_replaced || self.offset > Some(log.metadata().len()) {
            self.offset = Some(0);
        }
        let is_backlog = self.offset.is_none();
        let offset = self.offset.unwrap_or(0).min(log.end);
        let start = offset.max(log.end.saturating_sub(limit));
        let LogLines {
            mut text,
            unfinished_start,
        } = log.read_lines(start..log.end, offset)?;
        let has_grown = std::mem::replace(&mut self.end, log.end) != log.end;
        let mut unfinished = 0;
        if is_binary(&text) {
            text.clear();
        } else if has_grown || !self.takes_unfinished_line {
            unfinished = text.iter().rev().take_while(|byte| **byte != b'\n').count();
        }
        text.truncate(text.len() - unfinished);
        // The reader stops before the end if only NULs follow.
        self.offset = Some(if unfinished == 0 { log.end } else { unfinished_start });
        if !text.is_empty() && (self.scanner.is_none() || offset < DETECTION_BYTES) {
            self.detect(log)?;
        }
        if let Some(scanner) = self.scanner.as_mut().filter(|_| !text.is_empty()) {
            scanner.set_modified(log.modified());
        }
        Ok(Addition {
            text,
            weight: if is_backlog {
                1.0
            } else {
                sparse::sample_weight(&log.file, offset, start..log.end)?
            },
            is_backlog,
            is_cut: start > offset && sparse::next_data(&log.file, offset)?.is_some_and(|data| data < start),
            cost: log.end - start,
        })
    }

    fn detect(&mut self, log: &OpenLog) -> io::Result<()> {
        let sample = log.last_text(PART_BYTES)?;
        let mut last = None;
        let scanner = self.scanner.insert(log.scanner(&sample));
        scanner.scan(&sample, &mut |entry| last = entry.time().or(last));
        self.zone_offset = last.map_or(0, |last| zone_offset(log.modified(), last));
        Ok(())
    }

    /// Passes each entry in lines of an [`Addition`], with its own time corrected for the writer's zone.
    pub fn scan(&mut self, text: &[u8], each: &mut dyn FnMut(&ScannedEntry<'_>, Option<Timestamp>)) {
        let Some(scanner) = &mut self.scanner else { return };
        let corrected = |time: Timestamp| Timestamp(time.0.saturating_add(self.zone_offset));
        scanner.scan(text, &mut |entry| each(entry, entry.time().map(corrected)));
    }

    /// Returns parts of the past for [`Follower::scan`], oldest first.
    ///
    /// They are both ends of the last rotated file, the start, and parts whose distance from the end halves.
    #[must_use]
    pub fn sample_past(&self, log: &OpenLog) -> Vec<Vec<u8>> {
        let mut parts = Vec::new();
        if let Ok(rotated) = OpenLog::open(&format!("{}.1", log.path)) {
            parts.push(rotated.text(0..PART_BYTES));
            parts.push(rotated.text(rotated.end.saturating_sub(PART_BYTES).max(PART_BYTES)..rotated.end));
        }
        let mut distance = self.end;
        while distance > 2 * PART_BYTES {
            parts.push(log.text(self.end - distance..self.end - distance + PART_BYTES));
            distance /= 2;
        }
        parts.push(log.text(self.end - distance..self.end));
        parts.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, io::Write};

    use super::*;

    #[test]
    fn each_line_is_read_once_through_rotation_and_truncation() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.log");
        let mut follower = Follower::default();
        let mut append = |text: &str| {
            let mut file = fs::File::options().create(true).append(true).open(&path).unwrap();
            file.write_all(text.as_bytes()).unwrap();
            let addition = follower.read(&OpenLog::open_for_user(&path).unwrap(), 1000).unwrap();
            (String::from_utf8(addition.text).unwrap(), addition.is_backlog)
        };
        assert_eq!(append("one\ntw"), ("one\n".to_owned(), true));
        assert_eq!(append("").0, "");
        assert_eq!(append("o\n"), ("two\n".to_owned(), false));
        fs::rename(&path, directory.path().join("a.log.1")).unwrap();
        assert_eq!(append("a longer third\n"), ("a longer third\n".to_owned(), false));
        fs::write(&path, "").unwrap();
        assert_eq!(append("four\n").0, "four\n");
    }
}
