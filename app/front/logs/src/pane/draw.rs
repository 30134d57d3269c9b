//! Draws the lines. Their text reaches the screen only through `sanitize`.

use jiff::tz::TimeZone;
use qd_core::{Severity, Timestamp};
use qd_frame::{ColorDepth, Style};
use qd_kit::{
    Canvas, Focus, View,
    format::{grouped, severity_role},
    indent, now, row_at,
};
use qd_logs_view::{Colour, Row, Screen, StyledText, plain, sanitize};
use qd_tty::{Attrs, Color, Rect};
use qd_ui::{ResolvedTheme, Role, fit};
use unicode_width::UnicodeWidthStr;

use super::{
    Context, LogView,
    containers::cri_message,
    histogram, journal, show_error,
    sources::exit_message,
    text::{from_column, relative, split_at_matches, value_text},
    view_state::TimeDisplay,
};

/// A narrower pane, or one with a single row, shows only its status and title.
const MIN_WIDTH: u16 = 18;
const MAX_COLUMN_WIDTH: usize = 40;
/// The bytes of each line that are scanned for secrets, which bounds the work on the session's thread.
const MAX_REDACTED_BYTES: usize = 8 << 10;
const SOURCE_COLORS: [u8; 12] = [6, 5, 3, 4, 2, 1, 14, 13, 11, 12, 10, 9];

pub(super) fn append_for_redaction(all: &mut String, row: &Row) {
    let text = row.text();
    all.extend([&text[..text.floor_char_boundary(MAX_REDACTED_BYTES)], "\n"]);
}

/// Returns a level's letter, so that it is visible without colour.
fn level_letter(level: Option<Severity>) -> &'static str {
    match level {
        None => " ",
        Some(Severity::Trace) => "T",
        Some(Severity::Debug) => "D",
        Some(Severity::Info) => "I",
        Some(Severity::Warn) => "W",
        Some(Severity::Error) => "E",
        Some(Severity::Fatal) => "F",
    }
}

/// Applies a chunk's own colours and attributes to the line's style.
fn chunk_style(chunk: &StyledText, mut style: Style, theme: &ResolvedTheme) -> Style {
    if chunk.escaped {
        style.attrs |= Attrs::REVERSE;
        return style;
    }
    let own = &chunk.style;
    if theme.depth() != ColorDepth::Mono && (own.fg.is_some() || own.bg.is_some()) {
        let color = |colour| match colour {
            Colour::Indexed(index) => Color::indexed(index),
            Colour::Rgb(r, g, b) => Color::rgb(r, g, b),
        };
        (style.fg, style.bg) = (own.fg.map_or(style.fg, color), own.bg.map_or(style.bg, color));
    }
    let attrs = [
        (own.bold, Attrs::BOLD),
        (own.dim, Attrs::DIM),
        (own.italic, Attrs::ITALIC),
        (own.reverse, Attrs::REVERSE),
        (own.strike, Attrs::STRIKE),
    ];
    for (_, attr) in attrs.into_iter().filter(|(is_set, _)| *is_set) {
        style.attrs |= attr;
    }
    if own.fg.is_some() || own.bg.is_some() || own.dim {
        theme.adapt(style)
    } else {
        style
    }
}

/// The columns before each line's text: source colour, mark, level and time.
struct Gutter {
    /// The style of each source colour. Empty with a single source.
    source_styles: Vec<Style>,
    has_marks: bool,
    /// The IDs of the sources that are journals.
    journals: Vec<u32>,
    /// The width of the containers' labels, or 0 with a single source.
    label_width: usize,
    ellipsis: &'static str,
    width: u16,
    /// The origin of relative times.
    origin: Option<Timestamp>,
    zone: TimeZone,
}

impl LogView {
    pub(super) fn draw(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, cx: &mut Context) {
        let chart_height = self.histogram.as_ref().map_or(0, |_| histogram::height(area.h));
        let header_height = u16::from(!self.layout.columns.is_empty() && area.h - chart_height > 2);
        let top = chart_height + header_height;
        let lines = Rect::new(area.x, area.y + top, area.w, area.h - top);
        (self.body_size, self.nav.height) = (area.size(), lines.h);
        self.drawn_rows.clear();
        let screen = self.visible_lines();
        if area.w < MIN_WIDTH || area.h < 2 {
            canvas.text(area, &self.status(cx), Role::Text);
            canvas.text(row_at(area, 1), &self.title(cx), Role::Text);
            return;
        }
        if chart_height > 0 {
            show_error(self.refresh_histogram(area.w, cx), cx);
            self.draw_histogram(canvas, Rect::new(area.x, area.y, area.w, chart_height));
        }
        let screen = match screen {
            Ok(screen) => screen,
            Err(error) => {
                canvas.paragraph(lines, &plain(&error.to_string()), Role::TextError);
                return;
            }
        };
        self.drawn_text.clear();
        screen
            .rows
            .iter()
            .for_each(|row| append_for_redaction(&mut self.drawn_text, row));
        self.widen_columns(&screen);
        let gutter = self.gutter(&screen, canvas.theme);
        if header_height > 0 {
            self.draw_header(canvas, row_at(area, chart_height.into()), gutter.width);
        }
        if screen.rows.is_empty() {
            canvas.paragraph(lines, &self.empty_message(&screen), Role::TextDim);
            return;
        }
        let text_area = Rect::new(lines.x, lines.y, lines.w - 1, lines.h);
        self.draw_lines(canvas, text_area, &screen, &gutter, focus);
        self.drawn_rows.iter_mut().for_each(|(y, _)| *y -= area.y);
        self.draw_scrollbar(canvas, indent(lines, lines.w - 1), &screen, cx);
    }

    fn empty_message(&self, screen: &Screen) -> String {
        let snapshot = self.snapshot();
        let lines = grouped(snapshot.lines);
        let exits = Vec::from_iter(snapshot.sources.iter().filter_map(exit_message));
        match snapshot.lines {
            _ if snapshot.sources.is_empty() => "No log is open. o opens one, r reopens the previous ones.".to_owned(),
            _ if !snapshot.indexed => format!("Indexing: {:.0}% done.", snapshot.progress * 100.0),
            0 if exits.is_empty() => {
                let reasons = self.interruptions().into_iter().take(3);
                let reasons = reasons.map(|text| format!("\n{}", plain(&text)));
                format!("There are no lines yet.{}", String::from_iter(reasons))
            }
            0 => format!("{}\nr reopens it.", plain(&exits.join("; "))),
            total if screen.pending || !snapshot.filtered => {
                let enabled = snapshot.filters.iter().filter(|filter| filter.enabled);
                let scanned = enabled.map(|filter| filter.evaluated).min().unwrap_or(0);
                let percent = scanned as f64 * 100.0 / total as f64;
                format!("No matches so far: {percent:.0}% of {lines} lines scanned.")
            }
            _ => format!("0 of {lines} lines pass the filters. Esc clears the last one, F lists them."),
        }
    }

    fn widen_columns(&mut self, screen: &Screen) {
        if self.layout.columns.is_empty() {
            return;
        }
        for row in &screen.rows {
            let text = row.text();
            let parsed = row.parse(&text);
            for column in &mut self.layout.columns {
                let width = parsed
                    .get(&column.name)
                    .map_or(0, |value| plain(&value_text(value)).width());
                column.width = column.width.max(width).max(column.name.width()).min(MAX_COLUMN_WIDTH);
            }
        }
    }

    fn gutter(&self, screen: &Screen, theme: &ResolvedTheme) -> Gutter {
        let snapshot = self.snapshot();
        let has_sources = snapshot.sources.len() > 1;
        let journals = (snapshot.sources.iter()).filter(|source| source.name.starts_with("journal://"));
        let has_marks = self.marks.all.iter().next().is_some() || !self.marked.is_empty();
        let source_style = |index: &u8| match theme.style(Role::Text) {
            style if theme.depth() == ColorDepth::Mono => style,
            style => theme.adapt(Style {
                fg: Color::indexed(*index),
                ..style
            }),
        };
        let labels = self.feeds.labels.lock();
        let label_widths = labels.values().map(|label| label.width());
        let label_width = label_widths.max().filter(|_| has_sources).unwrap_or(0);
        let has_times = self.layout.times != TimeDisplay::Hidden;
        Gutter {
            ellipsis: theme.marks().ellipsis,
            label_width: label_width.min(usize::from(self.body_size.cols / 4)),
            source_styles: SOURCE_COLORS.iter().filter(|_| has_sources).map(source_style).collect(),
            has_marks,
            journals: journals.map(|source| source.id).collect(),
            width: u16::from(has_sources) + u16::from(has_marks) + if has_times { 15 } else { 2 },
            origin: screen.rows.get(screen.at).and_then(|row| row.time),
            zone: now().zone,
        }
    }

    fn draw_header(&self, canvas: &mut Canvas<'_>, area: Rect, gutter_width: u16) {
        canvas.frame.fill(area, canvas.theme.blank(Role::BarText));
        let mut rest = indent(area, gutter_width);
        for (index, column) in self.layout.columns.iter().enumerate() {
            let (mut style, width) = (canvas.theme.style(Role::BarText), column.width as u16);
            if index == self.layout.selected_column {
                style.attrs |= Attrs::REVERSE;
            }
            let cell = Rect::new(rest.x, rest.y, width.min(rest.w), rest.h);
            canvas.styled(cell, &plain(&column.name), style);
            rest = indent(rest, width + 1);
        }
    }

    fn wraps(&self) -> bool {
        self.layout.is_wrapped && self.layout.columns.is_empty()
    }

    fn draw_lines(&mut self, canvas: &mut Canvas<'_>, area: Rect, screen: &Screen, gutter: &Gutter, focus: Focus) {
        // Wrapped lines before the selected one may not all fit.
        let mut first = 0;
        if self.wraps() {
            let (text_width, mut used) = (usize::from(area.w.saturating_sub(gutter.width).max(1)), 0);
            let overflows = |row: &Row| {
                let text = row.text();
                let (prefix, text) = self.line_parts(row, &text, gutter);
                let width: usize = sanitize(text).iter().map(|chunk| chunk.text.width()).sum();
                used += (prefix.width() + width).div_ceil(text_width).max(1);
                used > usize::from(area.h)
            };
            let last_hidden = screen.rows[..=screen.at].iter().rposition(overflows);
            first = last_hidden.map_or(0, |index| (index + 1).min(screen.at));
        }
        let mut rest = area;
        for (index, row) in screen.rows.iter().enumerate().skip(first) {
            if rest.h == 0 {
                break;
            }
            self.drawn_rows.push((rest.y, row.pos));
            let base = canvas.theme.style(severity_role(row.level));
            self.draw_gutter(canvas, rest, row, gutter, base);
            let height = self.draw_text(canvas, indent(rest, gutter.width), row, gutter, index == screen.at);
            if index == screen.at && focus == Focus::Focused && !self.nav.is_following {
                canvas.theme.highlight(canvas.frame, Rect { h: height, ..rest });
            }
            rest = Rect::new(rest.x, rest.y + height, rest.w, rest.h - height);
        }
        if screen.pending {
            canvas.text(rest, "loading\u{2026}", Role::TextDim);
        }
    }

    fn draw_gutter(&self, canvas: &mut Canvas<'_>, mut area: Rect, row: &Row, gutter: &Gutter, base: Style) {
        let (theme, dim) = (canvas.theme, canvas.theme.style(Role::TextDim));
        let mut put = |text: &str, style| {
            let used = canvas.frame.put_str(area.x, area.y, area.w, &theme.text(text), style);
            area = indent(area, used);
        };
        if let Some(style) = gutter.source_styles.get(row.pos.source as usize % SOURCE_COLORS.len()) {
            put("\u{258c}", *style);
        }
        if gutter.has_marks {
            let mark = match self.mark_of(row) {
                _ if self.marked.lines.contains(&row.pos) => "+",
                _ if self.marked.range_start == Some(row.pos) => "V",
                Some(mark) if mark.bookmark => theme.marks().marked,
                Some(mark) if mark.comment.is_some() => "\"",
                Some(_) => "#",
                None => " ",
            };
            put(mark, theme.style(Role::TextInfo));
        }
        let style = if row.level >= Some(Severity::Warn) { base } else { dim };
        put(level_letter(row.level.filter(|_| !row.continues)), style);
        match (self.layout.times, row.time, gutter.origin) {
            (TimeDisplay::Clock, Some(time), _) => put(&format!(" {:.12}", time.time_of_day(&gutter.zone)), dim),
            (TimeDisplay::Relative, Some(time), Some(origin)) => {
                put(&format!(" {:>12}", relative(time.0.saturating_sub(origin.0))), dim)
            }
            _ => {}
        }
    }

    /// Returns the prefix and the text to show. A container's line gets its time and label instead of the CRI prefix,
    /// and a journal's its time and program instead of the syslog header.
    fn line_parts<'t>(&self, row: &Row, text: &'t str, gutter: &Gutter) -> (String, &'t str) {
        let clock = || {
            let time = row.time.filter(|_| self.layout.times == TimeDisplay::Hidden);
            time.map_or_else(String::new, |time| format!("{:.8} ", time.time_of_day(&gutter.zone)))
        };
        if gutter.journals.contains(&row.pos.source)
            && let Some((origin, message)) = journal::short_parts(text).filter(|_| !row.continues)
        {
            return (clock() + &plain(&origin), message);
        }
        let label = self.feeds.labels.lock().get(&row.pos.source).cloned();
        let Some((label, message)) = label.zip(cri_message(text)) else {
            return (String::new(), text);
        };
        let mut prefix = clock();
        if gutter.label_width > 0 {
            // The names of replicas differ at their ends.
            let mut label = plain(&label);
            if label.width() > gutter.label_width {
                let excess = label.width() + gutter.ellipsis.width() - gutter.label_width;
                label = [gutter.ellipsis, from_column(&label, excess).0].concat();
            }
            prefix += &format!("{label:0$} ", gutter.label_width);
        }
        (prefix, message)
    }

    /// Returns a line's text, or its columns, as styled spans with the search matches highlighted.
    fn spans(
        &self,
        row: &Row,
        gutter: &Gutter,
        theme: &ResolvedTheme,
        base: Style,
        is_selected: bool,
    ) -> Vec<(String, Style)> {
        let match_style = theme.style(if is_selected {
            Role::SearchCurrent
        } else {
            Role::SearchMatch
        });
        let styled = |text: &str| {
            let matches = self.search.as_ref().map(|search| search.pattern.spans(text));
            let chunks = split_at_matches(text, sanitize(text), &matches.unwrap_or_default());
            chunks.into_iter().map(move |(chunk, is_match)| {
                let style = if is_match {
                    match_style
                } else {
                    chunk_style(&chunk, base, theme)
                };
                (chunk.text, style)
            })
        };
        let text = row.text();
        if self.layout.columns.is_empty() || row.continues {
            let (prefix, text) = self.line_parts(row, &text, gutter);
            let prefix = Some((prefix, theme.style(Role::TextDim))).filter(|(prefix, _)| !prefix.is_empty());
            return prefix.into_iter().chain(styled(text)).collect();
        }
        let (parsed, mut spans) = (row.parse(&text), Vec::new());
        for column in &self.layout.columns {
            let value = parsed
                .get(&column.name)
                .map_or_else(String::new, |value| plain(&value_text(value)));
            let value = fit(&value, column.width, theme.marks().ellipsis);
            spans.extend(styled(&value));
            spans.push((" ".repeat(column.width.saturating_sub(value.width()) + 1), base));
        }
        spans
    }

    /// Returns the number of rows that the line took.
    fn draw_text(&self, canvas: &mut Canvas<'_>, area: Rect, row: &Row, gutter: &Gutter, is_selected: bool) -> u16 {
        let base = canvas.theme.style(severity_role(row.level));
        let (theme, mut x, mut y) = (canvas.theme, area.x, area.y);
        let can_scroll = !self.layout.is_wrapped && self.layout.columns.is_empty();
        let mut skip = if can_scroll { self.nav.left_column } else { 0 };
        'spans: for (span, style) in self.spans(row, gutter, theme, base, is_selected) {
            let (mut text, skipped) = from_column(&span, skip);
            skip = skip.saturating_sub(skipped);
            while !text.is_empty() {
                let used = canvas
                    .frame
                    .put_str(x, y, area.right().saturating_sub(x), &theme.text(text), style);
                x += used;
                text = from_column(text, used.into()).0;
                if text.is_empty() || (used == 0 && x == area.x) {
                    break;
                }
                if !self.wraps() {
                    let (mark, style) = (theme.marks().more_right, theme.style(Role::TextDim));
                    canvas.frame.put_str(area.right() - 1, y, 1, mark, style);
                    break 'spans;
                }
                if y + 1 >= area.bottom() {
                    break 'spans;
                }
                (x, y) = (area.x, y + 1);
            }
        }
        if row.cut {
            let row_end = indent(Rect { y, h: 1, ..area }, area.w.saturating_sub(4));
            canvas.text(row_end, " cut", Role::TextWarn);
        }
        y - area.y + 1
    }
}
