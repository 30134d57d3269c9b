//! Measures all units with one `journalctl` for each read.

use std::{collections::HashMap, io, path::Path};

use qd_core::Timestamp;
use qd_logs_source::journal::{History, JournalReader, is_denied};

use super::tally::{MINUTE, Tally};
use crate::{report::is_error, scan_journal};

/// The output of one read. It holds the first 10,000 records, even with long messages.
const MAX_OUTPUT_BYTES: usize = 32 << 20;

#[derive(Debug)]
pub(super) struct JournalMeter {
    whole: Tally,
    units: HashMap<String, Tally>,
    reader: JournalReader,
}

impl Default for JournalMeter {
    fn default() -> Self {
        Self {
            whole: Tally::default(),
            units: HashMap::new(),
            reader: JournalReader::new("", History::Recent).brief(),
        }
    }
}

impl JournalMeter {
    fn new_records(&mut self, root: &Path) -> io::Result<Vec<u8>> {
        if is_denied(root) && !qd_root::is_active() {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let records = self.reader.read_to_end(MAX_OUTPUT_BYTES)?;
        if records.len() >= MAX_OUTPUT_BYTES {
            return Err(io::Error::other("journalctl printed too much"));
        }
        Ok(records)
    }

    /// Counts the entries since the last read, or at first the last ones. `root` is the machine's.
    pub(super) fn read(&mut self, root: &Path, now: Timestamp) -> io::Result<()> {
        if now.since(self.whole.covered_to) > MINUTE {
            *self = Self::default();
        }
        let is_first = !self.reader.has_cursor();
        let records = self.new_records(root).inspect_err(|_| *self = Self::default())?;
        scan_journal(&records, now, &mut |writer, entry| {
            let is_error = is_error(entry, None);
            let own = (writer.unit.clone()).map(|unit| self.units.entry(unit).or_default());
            for tally in own.into_iter().chain([&mut self.whole]) {
                tally.add(entry, is_error, entry.time(), 1.0);
                tally.store(entry, is_error);
            }
        });
        if is_first && self.reader.lacks_history() {
            self.whole.covered_from = self.whole.first_time().unwrap_or(now);
        }
        self.whole.advance(now);
        self.units.retain(|_, tally| {
            tally.advance(now);
            tally.first_time().is_some() || tally.last_error.is_some()
        });
        Ok(())
    }

    /// Returns the counts of a unit, or for an empty name those of the whole journal.
    pub(super) fn tally(&self, unit: &str) -> Tally {
        let own = if unit.is_empty() {
            Some(&self.whole)
        } else {
            self.units.get(unit)
        };
        let mut tally = own.cloned().unwrap_or_default();
        tally.covered_from = self.whole.covered_from;
        tally.covered_to = self.whole.covered_to;
        tally
    }
}
