//! Measures a log file from its end. No descriptor stays open between two reads.

use std::{io, path::Path, time::Duration};

use qd_catalog::Program;
use qd_core::Timestamp;

use super::tally::{HISTORY_MINUTES, MINUTE, Tally};
use crate::{Follower, OpenLog, report::is_error};

/// The most that one read takes. The entries of a faster log are estimated from this part.
const MAX_READ_BYTES: u64 = 512 << 10;
/// The part of a file without recent entries that is searched for its last error.
const MAX_IDLE_READ_BYTES: u64 = 64 << 10;
/// The end of a read whose entries are parsed for the preview.
const PREVIEW_BYTES: usize = 16 << 10;
/// If a file's last entry is further from its last change, its times were misread.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(20 * 60);

#[derive(Debug, Default)]
pub(super) struct FileMeter {
    pub(super) tally: Tally,
    follower: Follower,
}

impl FileMeter {
    /// Counts the entries since the last read, or at first the last ones.
    pub(super) fn read(&mut self, path: &Path, program: Option<&'static Program>, now: Timestamp) -> io::Result<()> {
        if now.since(self.tally.covered_to) > MINUTE {
            *self = Self::default();
        }
        let log = OpenLog::open_for_user(path)?;
        let modified = log.modified().min(now);
        let is_idle = now.since(modified) > MINUTE * HISTORY_MINUTES;
        let limit = if is_idle { MAX_IDLE_READ_BYTES } else { MAX_READ_BYTES };
        let addition = self.follower.read(&log, limit)?;
        let text = &addition.text;
        let tally = &mut self.tally;
        if addition.is_backlog {
            let mut last = None;
            self.follower.scan(text, &mut |entry, time| {
                last = time.or(last);
                tally.add(entry, is_error(entry, program), last, 1.0);
            });
            let has_times = last.is_some_and(|last| last.since(modified).max(modified.since(last)) < MAX_CLOCK_SKEW);
            if !has_times && addition.cost > 0 {
                // It is only known that nothing was written since.
                tally.covered_from = modified;
            } else if addition.is_cut {
                tally.covered_from = tally.first_time().unwrap_or(modified);
            }
        } else {
            let plausible = tally.covered_to..now;
            self.follower.scan(text, &mut |entry, time| {
                let time = time.filter(|time| plausible.contains(time));
                tally.add(
                    entry,
                    is_error(entry, program),
                    time.or(Some(modified)),
                    addition.weight,
                );
            });
        }
        let skipped = &text[..text.len().saturating_sub(PREVIEW_BYTES)];
        let preview = skipped.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        self.follower.scan(&text[preview..], &mut |entry, _| {
            tally.store(entry, is_error(entry, program))
        });
        tally.advance(now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use qd_core::{Clock, RealClock};

    use super::*;

    fn measure(meter: &mut FileMeter, path: &Path) -> Option<(f64, f64, bool)> {
        meter.read(path, None, RealClock::new().now().wall).unwrap();
        meter
            .tally
            .rate(0)
            .map(|rate| (rate.lines.round(), rate.errors.round(), rate.is_estimate))
    }

    #[test]
    fn entries_are_counted_once_and_a_flood_is_estimated() {
        let (mut file, mut meter) = (tempfile::NamedTempFile::new().unwrap(), FileMeter::default());
        let now = RealClock::new().now().wall;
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
            let line = format!("{} ERROR down\n", RealClock::new().now().wall);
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
