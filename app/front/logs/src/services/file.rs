//! Measures a log file from its end. No descriptor stays open between two reads.

use std::{fs::File, io, os::unix::fs::MetadataExt, path::Path, time::Duration};

use qd_core::Timestamp;
use qd_logs_view::Scanner;
use qd_os::sparse;
use rustix::fs::{Mode, OFlags};

use super::tally::{HISTORY_MINUTES, MINUTE, Tally};

/// The most that one read takes. The entries of a faster log are estimated from this part.
const MAX_READ_BYTES: u64 = 512 << 10;
/// The part of a file without recent entries that is searched for its last error.
const MAX_IDLE_READ_BYTES: u64 = 64 << 10;
/// The end of a read whose entries are parsed for the preview.
const PREVIEW_BYTES: usize = 16 << 10;
/// If a file's last entry is further from its last change, its times are in another zone or were misread.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(20 * 60);

/// Opens a regular file. Neither a named pipe in its place nor a hung mount blocks.
pub(super) fn open(path: &Path) -> io::Result<File> {
    super::check_mount(path)?;
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let opened = rustix::fs::open(path, flags, Mode::empty());
    let file = qd_root::files::or_open_as_root(opened.map(File::from).map_err(Into::into), path)?;
    if file.metadata()?.is_file() {
        Ok(file)
    } else {
        Err(io::Error::other("not a regular file"))
    }
}

#[derive(Default)]
pub(super) struct FileMeter {
    pub(super) tally: Tally,
    /// Present after the first read.
    scanner: Option<Scanner>,
    inode: u64,
    offset: u64,
}

impl FileMeter {
    /// Counts the entries since the last read, or at first the last ones.
    pub(super) fn read(&mut self, path: &Path, now: Timestamp) -> io::Result<()> {
        if now.since(self.tally.covered_to) > MINUTE {
            *self = Self::default();
        }
        let file = open(path)?;
        let info = file.metadata()?;
        let modified = Timestamp(info.mtime().saturating_mul(1_000_000_000)).min(now);
        let length = sparse::data_end(&file, info.len())?;
        if std::mem::replace(&mut self.inode, info.ino()) != info.ino() || length < self.offset {
            self.offset = 0;
        }
        let is_idle = now.since(modified) > MINUTE * HISTORY_MINUTES;
        let limit = if is_idle { MAX_IDLE_READ_BYTES } else { MAX_READ_BYTES };
        let (offset, start) = (self.offset, self.offset.max(length.saturating_sub(limit)));
        let is_cut = start > offset && sparse::next_data(&file, offset)?.is_some_and(|data| data < start);
        let excerpt = sparse::read_lines(&file, start..length, offset)?;
        let is_line_end = |byte: &u8| *byte == b'\n';
        let end = excerpt.text.iter().rposition(is_line_end).map_or(0, |at| at + 1);
        self.offset = excerpt.end - (excerpt.text.len() - end) as u64;
        let (text, tally) = (&excerpt.text[..end], &mut self.tally);
        if let Some(scanner) = &mut self.scanner {
            let weight = sparse::sample_weight(&file, offset, start..length)?;
            let plausible = tally.covered_to..now;
            scanner.set_modified(modified);
            scanner.scan(text, &mut |entry| {
                let time = entry.time().filter(|time| plausible.contains(time));
                tally.add(entry, time.or(Some(modified)), weight);
            });
        } else {
            let mut last = None;
            self.scanner
                .insert(Scanner::new(text, modified))
                .scan(text, &mut |entry| {
                    last = entry.time().or(last);
                    tally.add(entry, last, 1.0);
                });
            let has_times = last.is_some_and(|last| last.since(modified).max(modified.since(last)) < MAX_CLOCK_SKEW);
            if !has_times && length > offset {
                // It is only known that nothing was written since.
                tally.covered_from = modified;
            } else if is_cut {
                tally.covered_from = tally.first_time().unwrap_or(modified);
            }
        }
        let preview = text[..text.len().saturating_sub(PREVIEW_BYTES)]
            .iter()
            .rposition(is_line_end)
            .map_or(0, |at| at + 1);
        if let Some(scanner) = &mut self.scanner {
            scanner.scan(&text[preview..], &mut |entry| tally.store(entry));
        }
        tally.advance(now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn measure(meter: &mut FileMeter, path: &Path) -> Option<(f64, f64, bool)> {
        meter.read(path, qd_kit::now().at).unwrap();
        meter
            .tally
            .rate(0)
            .map(|rate| (rate.lines.round(), rate.errors.round(), rate.is_estimate))
    }

    #[test]
    fn entries_are_counted_once_and_a_flood_is_estimated() {
        let (mut file, mut meter) = (tempfile::NamedTempFile::new().unwrap(), FileMeter::default());
        let now = qd_kit::now().at;
        write!(file, "{} ERROR old\n{now} INFO up\n{now} ERR", now.before(MINUTE * 3)).unwrap();
        assert_eq!(measure(&mut meter, file.path()), Some((1.0, 0.0, false)));
        writeln!(file, "OR down").unwrap();
        assert_eq!(measure(&mut meter, file.path()), Some((2.0, 1.0, false)));
        assert_eq!(meter.tally.last_error.as_ref().unwrap().message, "down");
        file.write_all(format!("{now} INFO flood\n").repeat(50_000).as_bytes())
            .unwrap();
        let (lines, _, is_estimate) = measure(&mut meter, file.path()).unwrap();
        assert!(is_estimate && (lines - 50_000.0).abs() < 50.0, "{lines}");
    }

    #[test]
    fn a_hole_counts_as_no_entries() {
        let (file, mut meter) = (tempfile::NamedTempFile::new().unwrap(), FileMeter::default());
        let log_at = |offset: u64| {
            let line = format!("{} ERROR down\n", qd_kit::now().at);
            std::os::unix::fs::FileExt::write_all_at(file.as_file(), line.as_bytes(), offset).unwrap();
        };
        log_at((1 << 40) + 5);
        assert_eq!(measure(&mut meter, file.path()), Some((1.0, 1.0, false)));
        log_at(2 << 40);
        file.as_file().set_len(3 << 40).unwrap();
        assert_eq!(measure(&mut meter, file.path()), Some((2.0, 2.0, false)));
    }

    #[test]
    fn a_fresh_log_without_times_has_no_rate() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        writeln!(file, "ERROR down").unwrap();
        assert_eq!(measure(&mut FileMeter::default(), file.path()), None);
    }
}
