//! Follows a file through rotation and truncation, within a budget of bytes.

use std::{io, path::Path};

use qd_core::Timestamp;
use qd_logs_entry::{ScannedEntry, Scanner};
use qd_logs_source::{Position, Remainder, is_compressed, rotations};
use qd_os::sparse;

use super::{
    file::{OpenLog, is_binary, zone_offset},
    text::LogLines,
};

/// The size of the end from which the format is detected, and of each part of the past that is read.
const PART_BYTES: u64 = 32 << 10;
/// The format is detected again while the file is shorter than this, since the first lines are often a banner.
const DETECTION_BYTES: u64 = 4 << 10;

/// The lines that one read has found.
#[derive(Debug, Default)]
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

impl Addition {
    /// Adds the lines of the next file. Their weights are averaged by size.
    fn append(&mut self, next: Addition) {
        if self.cost == 0 {
            *self = next;
            return;
        }
        let represented = self.weight * self.cost as f64 + next.weight * next.cost as f64;
        self.cost += next.cost;
        self.weight = represented / self.cost as f64;
        self.is_cut |= next.is_cut;
        self.text.extend(next.text);
    }
}

/// Whether the last line of a file can still be completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    MayGrow,
    Final,
}

/// The position in a log, and its format. It holds no descriptor, so the file can be deleted or unmounted between reads.
#[derive(Debug, Default)]
pub struct Follower {
    /// The start of the next line. It is `None` before the first read.
    position: Option<Position>,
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
        self.position.as_ref().map(Position::offset)
    }

    /// Continues at an offset where a line starts. All lines after it count as added.
    pub fn seek(&mut self, offset: u64) {
        self.position = Some(Position::at(offset));
    }

    /// Reads what has been added, or at first the last lines. Of more than `limit` bytes, the end is a sample.
    ///
    /// After a rotation or truncation, the rest of the old file comes first, unless it is compressed or gone.
    pub fn read(&mut self, log: &OpenLog, limit: u64) -> io::Result<Addition> {
        let Some(position) = &self.position else {
            return self.read_file(log, 0, limit, Ending::MayGrow);
        };
        let unread = position.unread(Path::new(&log.path), &log.file)?;
        let mut rotated = Vec::new();
        for Remainder { file, offset } in unread.rotated {
            rotated.push((OpenLog::new(file, &log.path)?, offset));
        }
        let files = rotated.iter().map(|(file, offset)| (file, *offset));
        let files = Vec::from_iter(files.chain(unread.offset.map(|offset| (log, offset))));
        let mut all = Addition::default();
        for (index, (file, offset)) in files.iter().enumerate() {
            let files_left = (files.len() - index) as u64;
            let ending = if files_left == 1 {
                Ending::MayGrow
            } else {
                Ending::Final
            };
            all.append(self.read_file(file, *offset, (limit - all.cost) / files_left, ending)?);
        }
        Ok(all)
    }

    /// Reads one file from `offset` on, and moves the position to its end.
    fn read_file(&mut self, log: &OpenLog, offset: u64, limit: u64, ending: Ending) -> io::Result<Addition> {
        let offset = offset.min(log.end);
        let start = offset.max(log.end.saturating_sub(limit));
        let LogLines {
            mut text,
            unfinished_start,
        } = log.read_lines(start..log.end, offset)?;
        let has_grown = std::mem::replace(&mut self.end, log.end) != log.end;
        let mut unfinished = 0;
        if is_binary(&text) {
            text.clear();
        } else if ending == Ending::Final {
            text.extend(text.last().is_some_and(|last| *last != b'\n').then_some(b'\n'));
        } else if has_grown || !self.takes_unfinished_line {
            unfinished = text.iter().rev().take_while(|byte| **byte != b'\n').count();
        }
        text.truncate(text.len() - unfinished);
        // The reader stops before the end if only NULs follow.
        let next_line = if unfinished == 0 { log.end } else { unfinished_start };
        let is_backlog = self.position.is_none();
        self.position.get_or_insert_default().advance(&log.file, next_line)?;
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
        let is_rotated = |path: &String| path.len() > log.path.len() && path.starts_with(&log.path);
        let mut paths = rotations(&log.path).into_iter().map(|(path, _)| path);
        let last = paths.rfind(is_rotated).filter(|path| !is_compressed(path));
        if let Some(rotated) = last.and_then(|path| OpenLog::open(&path).ok()) {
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
        fs::write(&path, "").unwrap();
        assert_eq!(append("a longer fifth\n").0, "a longer fifth\n");
    }

    #[test]
    fn the_end_of_a_rotated_file_is_read_within_the_limit() {
        let directory = tempfile::tempdir().unwrap();
        let (path, rotated) = (directory.path().join("a.log"), directory.path().join("a.log.1"));
        let mut follower = Follower::default();
        let mut read = || follower.read(&OpenLog::open_for_user(&path).unwrap(), 1000).unwrap();
        let mut old = fs::File::create(&path).unwrap();
        old.write_all(b"one\n").unwrap();
        read();
        fs::rename(&path, &rotated).unwrap();
        fs::write(&path, "").unwrap();
        old.write_all(b"two\nthr").unwrap();
        assert_eq!(read().text, b"two\n");
        old.write_all(b"ee").unwrap();
        fs::write(&path, "four\n").unwrap();
        assert_eq!(read().text, b"three\nfour\n");

        fs::write(&rotated, "four\n".repeat(1001)).unwrap();
        fs::write(&path, "five\n".repeat(1000)).unwrap();
        let sample = read();
        assert_eq!((sample.cost, sample.weight, sample.is_cut), (1000, 10.0, true));
    }
}
