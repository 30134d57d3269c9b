//! Exports filtered entries as raw text, JSON lines or CSV.

use std::collections::HashSet;
use std::io::Write;

use qd_logs_entry::{Error, Result};

use crate::encode::EntryEncoder;
use crate::entry_walk::{EntryWalk, join};
use crate::find::Job;
use crate::row::{Pos, Row};
use crate::screen::Anchor;
use crate::select::SelectedEntry;
use crate::view::View;

/// The number of bytes that are collected before a write.
const BUFFER_BYTES: usize = 60 << 10;

/// The output format of an export.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExportFormat {
    /// The original bytes, with a newline after each line.
    Raw,
    /// One object per entry: `time`, `level`, `source`, `line`, `body` (with its stack trace), `fields`.
    JsonLines,
    /// `time,level,source,line,body` after a header, quoted per RFC 4180. Formulas get a leading apostrophe.
    Csv,
}

impl View {
    fn export_row(&self, out: &mut Vec<u8>, row: &Row, encoder: &EntryEncoder) {
        if encoder.redacts_context_secrets {
            write_line(out, &self.without_context_secrets(row));
        } else {
            write_line(out, row);
        }
    }

    fn export_entry(&self, out: &mut Vec<u8>, entry: SelectedEntry<'_>, encoder: &mut EntryEncoder) {
        let rows = entry.rows.rows().map(|row| self.without_context_secrets(row));
        let redacted = encoder.redacts_context_secrets.then(|| join(rows)).flatten();
        let rows = redacted.as_ref().unwrap_or(entry.rows);
        encoder.write(out, SelectedEntry { rows, ..entry });
    }

    /// Writes the given lines in order on a background thread, skipping those that no longer exist. JSON and CSV have
    /// the whole entry of each line, once. Yields the count.
    pub fn export_lines(
        &self,
        lines: Vec<Pos>,
        writer: Box<dyn Write + Send>,
        format: ExportFormat,
    ) -> Result<Job<u64>> {
        self.export_lines_with(lines, writer, EntryEncoder::new(format))
    }

    /// As [`View::export_lines`], with the encoder's columns.
    pub fn export_lines_with(
        &self,
        lines: Vec<Pos>,
        mut writer: Box<dyn Write + Send>,
        mut encoder: EntryEncoder,
    ) -> Result<Job<u64>> {
        let (view, format) = (self.clone(), encoder.format);
        self.job(move |shared, cancelled| {
            if format != ExportFormat::Raw {
                view.wait_for_postponed(cancelled)?;
            }
            let (mut walk, mut seen) = (EntryWalk::new(shared), HashSet::new());
            let (mut count, mut out) = (0, encoder.header());
            for pos in lines {
                if cancelled() {
                    return Err(Error::Cancelled);
                }
                let source = shared.sources.get(pos.source)?.name.clone();
                if format == ExportFormat::Raw {
                    let screen = view.rows(Anchor::At(pos), 0, 1)?;
                    if let Some(row) = screen.rows.first().filter(|row| row.pos == pos) {
                        view.export_row(&mut out, row, &encoder);
                        count += 1;
                    }
                } else if let Some(rows) = walk.entry_at(pos)?.filter(|rows| seen.insert(rows.first().pos)) {
                    view.export_entry(&mut out, SelectedEntry::new(&rows, &source), &mut encoder);
                    count = encoder.count();
                }
                writer.write_all(&out).map_err(write_error)?;
                out.clear();
            }
            writer
                .write_all(&out)
                .and_then(|()| writer.flush())
                .map_err(write_error)?;
            Ok(count)
        })
    }

    /// Writes all entries that pass the filters, in view order, on a background thread. Yields the number of raw lines,
    /// or of entries.
    pub fn export(&self, writer: Box<dyn Write + Send>, format: ExportFormat) -> Result<Job<u64>> {
        self.export_with(writer, EntryEncoder::new(format))
    }

    /// As [`View::export`], with the encoder's columns.
    pub fn export_with(&self, mut writer: Box<dyn Write + Send>, mut encoder: EntryEncoder) -> Result<Job<u64>> {
        let (view, format) = (self.clone(), encoder.format);
        self.job(move |_, cancelled| {
            let mut out = encoder.header();
            let mut write_if_full = |out: &mut Vec<u8>| {
                if out.len() > BUFFER_BYTES {
                    writer.write_all(out).map_err(write_error)?;
                    out.clear();
                }
                Ok(())
            };
            let count = if format == ExportFormat::Raw {
                view.each(cancelled, &mut |row| {
                    view.export_row(&mut out, row, &encoder);
                    write_if_full(&mut out).map(|()| true)
                })?
            } else {
                view.select_matches(None, cancelled, &mut |entry| {
                    view.export_entry(&mut out, entry, &mut encoder);
                    write_if_full(&mut out)
                })?;
                encoder.count()
            };
            writer
                .write_all(&out)
                .and_then(|()| writer.flush())
                .map_err(write_error)?;
            Ok(count)
        })
    }
}

fn write_error(error: std::io::Error) -> Error {
    Error::Write {
        path: "the export".into(),
        error,
    }
}

pub(crate) fn write_line(out: &mut Vec<u8>, row: &Row) {
    out.extend_from_slice(row.bytes());
    out.push(b'\n');
}
