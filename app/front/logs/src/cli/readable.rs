//! Prints entries on a terminal in the pane's readable layout.

use std::io::IsTerminal;

use jiff::civil::Date;
use qd_command::Cli;
use qd_core::{Severity, Timestamp};
use qd_logs_view::{EntryRows, Pattern, Span};
use unicode_width::UnicodeWidthStr;

use crate::layout::{
    Content, DateStyle, Gutter, Printable, Text, TimeColumn, Tone, filter_patterns, source_color, source_labels, wrap,
};

/// A narrower terminal, or one without a size, wraps the rows itself.
const MIN_WRAP_WIDTH: usize = 20;

/// A printer for standard output, whose width it follows.
pub(super) struct ReadablePrinter {
    gutter: Gutter,
    sources: Vec<String>,
    labels: Vec<String>,
    highlights: Vec<Pattern>,
    has_colors: bool,
    /// The date of the last entry that had one.
    date: Option<Date>,
    /// The time of the last entry that had one.
    previous_time: Option<Timestamp>,
}

impl ReadablePrinter {
    /// Creates a printer that highlights `highlights` and the words of `filters`.
    pub(super) fn new(cli: &Cli, sources: &[String], mut highlights: Vec<Pattern>, filters: &[String]) -> Self {
        highlights.extend(filters.iter().flat_map(|filter| filter_patterns(filter)));
        let variable = |name| std::env::var_os(name).unwrap_or_default();
        let mut printer = Self {
            gutter: Gutter::default(),
            sources: sources.to_vec(),
            labels: Vec::new(),
            highlights,
            has_colors: variable("NO_COLOR").is_empty() && variable("TERM") != "dumb",
            date: None,
            previous_time: None,
        };
        if cli.ascii {
            printer.gutter.ellipsis = "~";
        }
        printer.label_sources();
        printer
    }

    /// Adds the time since the previous entry. These rows also go to pipes, without colours.
    pub(super) fn with_gaps(mut self) -> Self {
        self.gutter.has_gaps = true;
        self.gutter.time = TimeColumn::Precise;
        self.has_colors &= std::io::stdout().is_terminal();
        self
    }

    /// Appends an entry, after a line with its date if that has changed. `source` may be one that has appeared since.
    pub(super) fn write(&mut self, out: &mut Vec<u8>, entry: &EntryRows, source: &str, is_context: bool) {
        let index = self.sources.iter().position(|name| name == source).unwrap_or_else(|| {
            self.sources.push(source.to_owned());
            self.label_sources();
            self.sources.len() - 1
        });
        let width = rustix::termios::tcgetwinsize(std::io::stdout()).map_or(0, |size| usize::from(size.ws_col));
        let width = if width < MIN_WRAP_WIDTH { usize::MAX } else { width };
        self.gutter.row_width = width;
        for row in entry.rows() {
            let mut content = Content::readable(row, entry.first().line_format(), source);
            if row.cut {
                content.text.push(" cut", Tone::Level(Severity::Warn));
            }
            content.previous_time = self.previous_time;
            self.previous_time = content.time.or(self.previous_time);
            self.gutter.fit(&content);
            // Printed rows cannot make room for the level of a later one.
            self.gutter.has_levels |= content.time.is_some();
            self.write_date(out, &content);
            let gutter = self
                .gutter
                .text(&content, &self.labels[index], index)
                .printable(&[], usize::MAX);
            self.paint(out, &gutter, 0..gutter.text.len(), is_context);
            let text = content.text.printable(&self.highlights, usize::MAX);
            let indent = self.gutter.hanging_indent();
            for span in wrap(&text.text, width.saturating_sub(gutter.text.width()), width - indent) {
                out.extend(std::iter::repeat_n(b' ', if span.start == 0 { 0 } else { indent }));
                self.paint(out, &text, span, is_context);
                out.push(b'\n');
            }
        }
    }

    fn label_sources(&mut self) {
        self.labels = source_labels(&Vec::from_iter(self.sources.iter().map(String::as_str)));
        self.labels.iter().for_each(|label| self.gutter.fit_label(label));
    }

    /// Prints the first date and each new year on a line. From the second date on, every row has its own.
    fn write_date(&mut self, out: &mut Vec<u8>, content: &Content) {
        let time = content.time.filter(|_| content.has_date);
        let Some(date) = time.and_then(|time| self.gutter.local(time)).map(|time| time.date()) else {
            return;
        };
        let previous = self.date.replace(date);
        if previous.is_some_and(|previous| previous != date) {
            self.gutter.date = DateStyle::MonthDay;
        }
        if previous.is_none_or(|previous| previous.year() != date.year()) {
            let line = Text::new(&format!("-- {date} --")).printable(&[], usize::MAX);
            self.paint(out, &line, 0..line.text.len(), true);
            out.push(b'\n');
        }
    }

    /// Appends a part of a row. The log's own colours are dropped.
    fn paint(&self, out: &mut Vec<u8>, text: &Printable, span: Span, is_dimmed: bool) {
        for (text, run) in text.runs(span) {
            let sgr = match run.tone {
                _ if !self.has_colors => "",
                _ if is_dimmed => "2",
                Tone::Normal => "",
                Tone::Dim | Tone::Level(Severity::Trace | Severity::Debug) => "2",
                Tone::Level(Severity::Info) => "32",
                Tone::Level(Severity::Warn) => "1;33",
                Tone::Level(Severity::Error | Severity::Fatal) => "1;31",
                Tone::Source(index) => &match source_color(index) {
                    color @ 0..8 => format!("3{color}"),
                    bright => format!("9{}", bright - 8),
                },
                Tone::Match => "30;43",
                Tone::Control => "7",
            };
            match sgr {
                "" => out.extend_from_slice(text.as_bytes()),
                _ => out.extend_from_slice(format!("\x1b[{sgr}m{text}\x1b[0m").as_bytes()),
            }
        }
    }
}
