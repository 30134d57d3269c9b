//! Prints the entries of `qd logs query`.

use std::io::{self, IsTerminal, Write};

use qd_logs_view::{EntryEncoder, Error, ExportFormat, SelectedEntry, View};

use super::{
    args::{OutputFormat, QueryArgs},
    readable::ReadablePrinter,
};

/// The number of bytes that are collected before a write.
const BUFFER_BYTES: usize = 60 << 10;

impl QueryArgs {
    /// Returns whether entries are printed as their original lines.
    pub(super) fn prints_raw_lines(&self) -> bool {
        self.output == OutputFormat::Text && self.fields.is_empty() && (self.raw || !io::stdout().is_terminal())
    }

    pub(super) fn wants_all_fields(&self) -> bool {
        self.fields == ["all"]
    }
}

pub(super) struct EntryPrinter {
    encoder: EntryEncoder,
    readable: Option<ReadablePrinter>,
    format: OutputFormat,
    buffer: Vec<u8>,
    matches: u64,
    out: Box<dyn Write + Send>,
}

impl EntryPrinter {
    /// `all_fields` has the names that `--fields all` adds to CSV.
    pub(super) fn new(args: &QueryArgs, all_fields: Vec<String>) -> EntryPrinter {
        let mut encoder = EntryEncoder::new(match args.output {
            OutputFormat::Text => ExportFormat::Raw,
            OutputFormat::Json => ExportFormat::JsonLines,
            OutputFormat::Csv => ExportFormat::Csv,
        });
        if args.wants_all_fields() {
            encoder = encoder.with_extra_fields(all_fields);
        } else if !args.fields.is_empty() {
            encoder = encoder.with_fields(args.fields.clone());
        }
        if args.selection(None).has_context() {
            encoder = encoder.with_context();
        }
        EntryPrinter {
            buffer: encoder.header(),
            encoder,
            readable: None,
            matches: 0,
            format: args.output,
            out: super::export::stdout(args.output),
        }
    }

    /// Prints readable rows instead. They are already safe for a terminal.
    pub(super) fn set_readable(&mut self, readable: ReadablePrinter) {
        (self.readable, self.out) = (Some(readable), Box::new(io::stdout()));
    }

    pub(super) fn print(&mut self, entry: SelectedEntry<'_>) -> Result<(), Error> {
        let is_new_match = !entry.is_context && entry.visited_rows == 0 && !entry.rows.first().continues;
        self.matches += u64::from(is_new_match);
        if entry.follows_gap && self.format == OutputFormat::Text {
            self.buffer.extend_from_slice(b"--\n");
        }
        match &mut self.readable {
            // A followed entry can grow after its first rows were printed.
            Some(readable) => {
                if let (_, Some(rows)) = entry.split() {
                    readable.write(&mut self.buffer, &rows, entry.source, entry.is_context);
                }
            }
            None => self.encoder.write(&mut self.buffer, entry),
        }
        if self.buffer.len() > BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    pub(super) fn flush(&mut self) -> Result<(), Error> {
        let written = self.out.write_all(&self.buffer).and_then(|()| self.out.flush());
        self.buffer.clear();
        written.map_err(|error| Error::Write {
            path: "standard output".into(),
            error,
        })
    }

    /// Returns a message for each requested field that no printed entry has.
    pub(super) fn field_warnings(&self, view: &View) -> Vec<String> {
        self.encoder
            .missing_fields()
            .map(|name| view.describe_missing_field(name))
            .collect()
    }

    /// Returns the number of matching entries that were printed.
    pub(super) fn matches(&self) -> u64 {
        self.matches
    }

    /// Returns whether the fields of any entry were printed.
    pub(super) fn has_printed_fields(&self) -> bool {
        self.encoder.count() > 0
    }
}
