//! The aligned columns before a message: time, gap, level and source.

use std::collections::{HashMap, HashSet};

use jiff::{ZonedDateTime, tz::TimeZone};
use qd_core::{Severity, Timestamp};
use qd_logs_view::plain;
use unicode_width::UnicodeWidthStr;

use super::{Content, Text, Tone, from_column, relative::relative};

/// The row widths from which levels are words instead of letters, and times have milliseconds.
const MIN_WIDTH_FOR_WORDS: usize = 60;
const MIN_WIDTH_FOR_MILLIS: usize = 100;
/// With fewer columns beside the gutter, further rows start below it, after [`NARROW_INDENT`].
const MIN_MESSAGE_WIDTH: usize = 44;
const NARROW_INDENT: usize = 2;
const MAX_LABEL_WIDTH: usize = 32;
const RELATIVE_WIDTH: usize = 10;
const GAP_WIDTH: usize = 7;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum DateStyle {
    #[default]
    Hidden,
    MonthDay,
    Full,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TimeColumn {
    Hidden,
    /// Has milliseconds if the log has them and there is room.
    #[default]
    Clock,
    /// Always has milliseconds.
    Precise,
    /// The distance from this time.
    Relative(Timestamp),
}

/// The columns appear and widen with the lines that need them. They never shrink, so that rows do not jump.
#[derive(Debug, Clone)]
pub(crate) struct Gutter {
    /// The columns of a whole row.
    pub(crate) row_width: usize,
    pub(crate) time: TimeColumn,
    pub(crate) date: DateStyle,
    pub(crate) zone: TimeZone,
    pub(crate) ellipsis: &'static str,
    /// Whether levels are letters at any width.
    pub(crate) is_compact: bool,
    pub(crate) has_levels: bool,
    /// Whether each entry has the time since the one before it.
    pub(crate) has_gaps: bool,
    has_times: bool,
    has_fractions: bool,
    widest_label: usize,
}

impl Default for Gutter {
    fn default() -> Self {
        Self {
            row_width: usize::MAX,
            time: TimeColumn::default(),
            date: DateStyle::default(),
            zone: qd_kit::now().zone,
            ellipsis: "\u{2026}",
            is_compact: false,
            has_levels: false,
            has_gaps: false,
            has_times: false,
            has_fractions: false,
            widest_label: 0,
        }
    }
}

impl Gutter {
    /// Makes room for a line's time and level.
    pub(crate) fn fit(&mut self, content: &Content) {
        self.has_times |= content.time.is_some();
        self.has_fractions |= content.time.is_some_and(|time| time.0 % 1_000_000_000 != 0);
        self.has_levels |= content.level.is_some();
    }

    /// Makes room for a source's label.
    pub(crate) fn fit_label(&mut self, label: &str) {
        self.widest_label = self.widest_label.max(label.width());
    }

    pub(crate) fn local(&self, time: Timestamp) -> Option<ZonedDateTime> {
        Some(
            jiff::Timestamp::from_nanosecond(time.0.into())
                .ok()?
                .to_zoned_datetime(self.zone.clone()),
        )
    }

    fn has_millis(&self) -> bool {
        self.time == TimeColumn::Precise || self.has_fractions && self.row_width >= MIN_WIDTH_FOR_MILLIS
    }

    /// Returns the widths of the time, the gap, the level and the source.
    fn widths(&self) -> [usize; 4] {
        let clock = "00:00:00".len() + if self.has_millis() { ".000".len() } else { 0 };
        let time = match (self.time, self.date) {
            _ if !self.has_times => 0,
            (TimeColumn::Hidden, _) => 0,
            (TimeColumn::Relative(_), _) => RELATIVE_WIDTH,
            (_, DateStyle::Hidden) => clock,
            (_, DateStyle::MonthDay) => "Jan 01 ".len() + clock,
            (_, DateStyle::Full) => "2000-01-01 ".len() + clock,
        };
        let has_words = !self.is_compact && self.row_width >= MIN_WIDTH_FOR_WORDS;
        let level = usize::from(self.has_levels) * if has_words { "ERROR".len() } else { 1 };
        let label = self.widest_label.min(self.row_width / 4).min(MAX_LABEL_WIDTH);
        // A tiny pane keeps a third of its width for the message.
        let gap = if self.has_gaps && self.has_times { GAP_WIDTH } else { 0 };
        let has_room = time + gap + level + label + 3 <= self.row_width - self.row_width / 3;
        [if has_room { time } else { 0 }, gap, level, label]
    }

    /// Returns the column at which messages start.
    pub(crate) fn width(&self) -> usize {
        self.widths()
            .iter()
            .filter(|width| **width > 0)
            .map(|width| width + 1)
            .sum()
    }

    /// Returns the column at which wrapped rows start.
    pub(crate) fn hanging_indent(&self) -> usize {
        match self.width() {
            width if width > 0 && self.row_width.saturating_sub(width) >= MIN_MESSAGE_WIDTH => width,
            _ => NARROW_INDENT,
        }
    }

    fn time_text(&self, content: &Content) -> Option<String> {
        let time = content.time?;
        if let TimeColumn::Relative(origin) = self.time {
            return Some(relative(time.0.saturating_sub(origin.0)));
        }
        let date = match self.date {
            DateStyle::MonthDay if content.has_date => "%b %d ",
            DateStyle::Full if content.has_date => "%Y-%m-%d ",
            _ => "",
        };
        let format = [date, "%H:%M:%S", if self.has_millis() { "%.3f" } else { "" }].concat();
        Some(self.local(time)?.strftime(&format).to_string())
    }

    /// Returns the columns of a line. A later line of an entry is only indented.
    pub(crate) fn text(&self, content: &Content, label: &str, source: usize) -> Text {
        if content.continues {
            return Text::new(&" ".repeat(self.hanging_indent().min(self.width())));
        }
        let ([time_width, gap_width, level_width, label_width], mut text) = (self.widths(), Text::default());
        if time_width > 0 {
            let time = self.time_text(content).unwrap_or_default();
            text.push(&format!("{time:>time_width$} "), Tone::Dim);
        }
        if gap_width > 0 {
            let times = content.time.zip(content.previous_time);
            let gap = times
                .map(|(time, previous)| qd_logs_view::relative(time, previous))
                .unwrap_or_default();
            text.push(&format!("{gap:>gap_width$} "), Tone::Normal);
        }
        if level_width > 0 {
            let name = content.level.map_or("", Severity::name).to_ascii_uppercase();
            let tone = content.level.map_or(Tone::Normal, Tone::Level);
            text.push(&format!("{name:>level_width$.level_width$}"), tone);
            text.push(" ", Tone::Normal);
        }
        if label_width > 0 {
            let label = self.shortened(label, label_width);
            text.push(&label, Tone::Source(source));
            text.push(
                &" ".repeat((label_width + 1).saturating_sub(label.width())),
                Tone::Normal,
            );
        }
        text
    }

    /// Keeps the end of a long label, where the names of replicas differ.
    fn shortened(&self, label: &str, width: usize) -> String {
        match label.width().saturating_sub(width) {
            0 => label.to_owned(),
            excess => [self.ellipsis, from_column(label, excess + self.ellipsis.width())].concat(),
        }
    }
}

/// Returns a short, printable label for each source: its file's name, after the hosts or directories that set it apart from
/// others of that name. A rotated file has the current file's label. All are empty if there is only one log.
pub(crate) fn source_labels(names: &[&str]) -> Vec<String> {
    let all: HashSet<&str> = names.iter().copied().collect();
    let current = |name| {
        all.get(qd_service_logs::unrotated(name).as_str())
            .copied()
            .unwrap_or(name)
    };
    let names = Vec::from_iter(names.iter().copied().map(current));
    if names.iter().all(|name| *name == names[0]) {
        return vec![String::new(); names.len()];
    }
    let paths = names
        .iter()
        .map(|name| Vec::from_iter(name.rsplit('/').filter(|part| !part.is_empty())));
    let paths = Vec::from_iter(paths);
    let mut namesakes = HashMap::<_, Vec<_>>::new();
    for path in &paths {
        namesakes.entry(path.first()).or_default().push(path);
    }
    let label = |path: &Vec<&str>| {
        let differs = |index: usize| {
            namesakes[&path.first()]
                .iter()
                .any(|other| other.get(index) != path.get(index))
        };
        let mut parts = Vec::from_iter(
            (1..path.len())
                .rev()
                .filter(|index| differs(*index))
                .map(|index| path[index]),
        );
        if parts.is_empty() || namesakes.len() > 1 {
            parts.extend(path.first());
        }
        plain(parts.join("/").trim_end_matches(':'))
    };
    paths.iter().map(label).collect()
}
