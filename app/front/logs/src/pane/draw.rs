//! Draws the lines. Their text reaches the screen only through `sanitize`.

use std::{collections::HashMap, io::ErrorKind, time::Duration};

use qd_core::Severity;
use qd_frame::{ColorDepth, Style};
use qd_kit::{
    Canvas, Focus, View,
    format::{grouped, severity_role},
    indent, row_at,
};
use qd_logs_view::{Anchor, Colour, Pos, Row, Screen, Span, plain};
use qd_tty::{Attrs, Color, Rect};
use qd_ui::{ResolvedTheme, Role, fit};
use unicode_width::UnicodeWidthStr;

use super::{
    Context, LogView,
    folded::{FOLDED_LINES, RepeatGroup, fold},
    histogram,
    row_cache::VisibleLine,
    service::ServiceState,
    show_error,
    sources::exit_message,
    tail_only::UNREAD_NOTICE,
};
use crate::layout::{Printable, Run, Text, Tone, from_column, source_color, wrap};

/// A narrower pane shows only its status and title.
const MIN_WIDTH: u16 = 18;
/// A narrower pane abbreviates the count of a folded line.
const MIN_WIDTH_FOR_WORDS: u16 = 40;
/// The pause before lines whose read timed out are requested again.
const READ_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_COLUMN_WIDTH: usize = 40;
/// The bytes of a value that are read to fill its column.
const MAX_CELL_BYTES: usize = 1024;
/// The bytes of each line that are scanned for secrets, which bounds the work on the session's thread.
const MAX_REDACTED_BYTES: usize = 8 << 10;

pub(super) fn append_for_redaction(all: &mut String, row: &Row) {
    append_start(all, &row.text());
}

fn append_start(all: &mut String, text: &str) {
    all.extend([&text[..text.floor_char_boundary(MAX_REDACTED_BYTES)], "\n"]);
}

/// Returns the style of a run's tone, with the log's own colours and attributes.
fn run_style(run: &Run, match_role: Role, theme: &ResolvedTheme) -> Style {
    let mut style = theme.style(match run.tone {
        Tone::Match => return theme.style(match_role),
        Tone::Dim => Role::TextDim,
        Tone::Level(Severity::Info) => Role::TextInfo,
        Tone::Level(level) => severity_role(Some(level)),
        Tone::Normal | Tone::Source(_) | Tone::Control => Role::Text,
    });
    let mut own = run.style;
    own.reverse |= run.tone == Tone::Control;
    if let Tone::Source(index) = run.tone {
        own.fg = Some(Colour::Indexed(source_color(index)));
    }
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

/// Draws a span of text in the first row of an area. Returns whether all of it fits.
fn draw_span(canvas: &mut Canvas<'_>, mut area: Rect, text: &Printable, span: Span, match_role: Role) -> bool {
    text.runs(span).all(|(text, run)| {
        let (text, style) = (
            canvas.theme.text(text.trim_end_matches('\n')),
            run_style(run, match_role, canvas.theme),
        );
        let fits = from_column(&text, area.w.into()).is_empty();
        area = indent(area, canvas.frame.put_str(area.x, area.y, area.w, &text, style));
        fits
    })
}

/// A line, cut to the pane's width.
struct FittedLine {
    gutter: Printable,
    text: Printable,
    /// The span of the text in each row.
    rows: Vec<Span>,
}

/// The text of the field columns, by the position of each entry.
type ColumnTexts = HashMap<Pos, Text>;

impl LogView {
    pub(super) fn draw(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus, cx: &mut Context) {
        if focus == Focus::Focused {
            self.find_writer();
        }
        let chart_height = self.histogram.as_ref().map_or(0, |_| histogram::height(area.h));
        let header_height = u16::from(!self.layout.shown_columns().is_empty() && area.h - chart_height > 2);
        let top = chart_height + header_height;
        let lines = Rect::new(area.x, area.y + top, area.w, area.h - top);
        (self.body_size, self.nav.height) = (area.size(), lines.h);
        self.drawn_rows.clear();
        let is_folded = self.is_low() && self.nav.is_following && !self.layout.is_raw && self.layout.columns.is_empty();
        let mut screen = self.visible_lines();
        if is_folded {
            screen = self.logs.rows(Anchor::End, FOLDED_LINES, 0);
        }
        if area.w < MIN_WIDTH {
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
                if matches!(&error, qd_logs_view::Error::Io { error, .. } if error.kind() == ErrorKind::TimedOut) {
                    cx.redraw_in(READ_RETRY_DELAY);
                }
                return;
            }
        };
        self.index_for_screen(&screen);
        self.arrange_rows(&screen);
        self.drawn_text.clear();
        let groups = is_folded.then(|| fold(&self.row_cache.lines, lines.h.into()));
        let is_shown = |index| {
            groups
                .as_ref()
                .is_none_or(|groups| groups.iter().any(|group| group.line == index))
        };
        for (_, line) in self
            .row_cache
            .lines
            .iter()
            .enumerate()
            .filter(|(index, _)| is_shown(*index))
        {
            append_for_redaction(&mut self.drawn_text, &line.row);
            // A secret is spelled differently once its escapes are resolved.
            append_start(&mut self.drawn_text, line.content.text.as_str());
        }
        let ellipsis = canvas.theme.marks().ellipsis;
        self.row_cache.gutter.row_width = usize::from(lines.w - 1 - self.mark_width());
        self.row_cache.gutter.ellipsis = ellipsis;
        let columns = self.column_texts(&screen, ellipsis);
        if header_height > 0 {
            let gutter_width = self.mark_width() + self.row_cache.gutter.width() as u16;
            self.draw_header(canvas, row_at(area, chart_height.into()), gutter_width);
        }
        if screen.rows.is_empty() {
            canvas.paragraph(lines, &self.empty_message(&screen, cx), Role::TextDim);
            return;
        }
        if let Some(groups) = groups {
            return self.draw_folded(canvas, lines, &groups, screen.at_start);
        }
        let text_area = Rect::new(lines.x, lines.y, lines.w - 1, lines.h);
        self.draw_lines(canvas, text_area, &screen, &columns, focus);
        self.drawn_rows.iter_mut().for_each(|(y, _)| *y -= area.y);
        self.draw_scrollbar(canvas, indent(lines, lines.w - 1), &screen, cx);
    }

    /// Draws each group with its count. The rows that are left go to wrapping, for the newest first.
    fn draw_folded(&mut self, canvas: &mut Canvas<'_>, area: Rect, groups: &[RepeatGroup], is_whole_log: bool) {
        let (mut spare, mut fitted) = (area.h - groups.len() as u16, Vec::new());
        for group in groups.iter().rev() {
            let is_minimum = group.is_early && !is_whole_log;
            let more = match (is_minimum, area.w) {
                (false, _) => "",
                (true, ..MIN_WIDTH_FOR_WORDS) => "+",
                (true, _) => " or more",
            };
            let count = if group.count > 1 {
                format!(" \u{d7}{}{more}", group.count)
            } else {
                String::new()
            };
            let (line, width) = (&self.row_cache.lines[group.line], area.w - 1 - count.width() as u16);
            let text = self.fit_to_width(line, &line.content.text, (width - self.mark_width()).into(), 1 + spare);
            spare -= text.rows.len() as u16 - 1;
            fitted.push((&line.row, text, count, width));
        }
        let mut y = 0;
        for (row, text, count, width) in fitted.into_iter().rev() {
            let rest = Rect::new(area.x, area.y + y, area.w, area.h - y);
            self.drawn_rows.push((y, row.pos));
            self.draw_line(canvas, Rect { w: width, ..rest }, row, &text, Role::SearchMatch);
            canvas.text(indent(rest, width), &count, Role::TextInfo);
            y += text.rows.len() as u16;
        }
    }

    fn empty_message(&mut self, screen: &Screen, cx: &mut Context) -> String {
        let snapshot = self.snapshot();
        let entries = grouped(self.logs.entry_counts().total);
        let exits = Vec::from_iter(snapshot.sources.iter().filter_map(exit_message));
        match snapshot.lines {
            0 if self.locations.is_empty()
                && let Some(text) = self.service.as_ref().and_then(ServiceState::empty_message) =>
            {
                plain(&text)
            }
            0 if self.locations.is_empty() && self.follower.is_some() => {
                "No readable system log. When a service fails, its log appears here.".to_owned()
            }
            0 if self.locations.is_empty() => "No readable system log. o opens a file.".to_owned(),
            _ if snapshot.sources.is_empty() => "No log is open. o opens one, r reopens the previous ones.".to_owned(),
            1.. if self.logs.has_postponed_lines() => {
                format!("0 of the last {entries} entries pass the filters, and {UNREAD_NOTICE}.")
            }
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
                format!("No matches so far: {percent:.0}% of {entries} entries scanned.")
            }
            _ => {
                let problems = self.logs.filter_problems();
                let problems = String::from_iter(problems.iter().map(|it| format!("\n{}", plain(&it.message))));
                let terms = if problems.is_empty() && snapshot.preview.is_none() {
                    self.explain_no_match(cx)
                } else {
                    String::new()
                };
                format!(
                    "0 of {entries} entries pass the filters. Esc clears the last one, F lists them.{problems}{terms}"
                )
            }
        }
    }

    /// Widens the columns to their visible values, and lays those out.
    fn column_texts(&mut self, screen: &Screen, ellipsis: &str) -> ColumnTexts {
        if self.layout.shown_columns().is_empty() {
            return ColumnTexts::new();
        }
        let mut entries = Vec::new();
        self.each_entry_in(&screen.rows, &mut |row, entry| {
            let cells = self.layout.columns.iter().map(|column| {
                let text = entry.value(&column.name).map(|value| value.text()).unwrap_or_default();
                plain(&text[..text.floor_char_boundary(MAX_CELL_BYTES)])
            });
            entries.push((row.pos, Vec::from_iter(cells)));
        });
        for (index, column) in self.layout.columns.iter_mut().enumerate() {
            let widest = entries
                .iter()
                .map(|(_, cells)| cells[index].width())
                .fold(column.width, usize::max);
            column.width = widest.max(column.name.width()).min(MAX_COLUMN_WIDTH);
        }
        let text = |cells: &[String]| {
            let padded = cells.iter().zip(&self.layout.columns).map(|(cell, column)| {
                let cell = fit(cell, column.width, ellipsis);
                format!("{cell}{}", " ".repeat(column.width.saturating_sub(cell.width()) + 1))
            });
            Text::new(String::from_iter(padded).trim_end())
        };
        entries.iter().map(|(pos, cells)| (*pos, text(cells))).collect()
    }

    fn mark_width(&self) -> u16 {
        u16::from(self.marks.all.iter().next().is_some() || !self.marked.is_empty())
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
        self.layout.is_wrapped && self.layout.shown_columns().is_empty()
    }

    fn fit_line(&self, line: &VisibleLine, columns: &ColumnTexts, height: u16) -> FittedLine {
        let text = columns.get(&line.row.pos).unwrap_or(&line.content.text);
        self.fit_to_width(line, text, self.row_cache.gutter.row_width, height)
    }

    /// Wraps a line to at most `height` rows, or scrolls it sideways.
    fn fit_to_width(&self, line: &VisibleLine, text: &Text, width: usize, height: u16) -> FittedLine {
        let (cache, source, height) = (&self.row_cache, line.row.pos.source, usize::from(height));
        let label = cache.labels.get(&source).map_or("", String::as_str);
        let gutter = cache
            .gutter
            .text(&line.content, label, source as usize)
            .printable(&[], width);
        if self.wraps() && (height > 1 || !self.is_low()) {
            let text = text.printable(&cache.highlights, width * height);
            let first_width = width.saturating_sub(gutter.text.width());
            let rows = wrap(
                &text.text,
                first_width,
                width.saturating_sub(cache.gutter.hanging_indent()).max(2),
            )
            .take(height)
            .collect();
            return FittedLine { gutter, text, rows };
        }
        let skipped = if self.layout.shown_columns().is_empty() {
            self.nav.left_column
        } else {
            0
        };
        let text = text.printable(&cache.highlights, skipped + width);
        let visible = text.text.len() - from_column(&text.text, skipped).len()..text.text.len();
        FittedLine {
            gutter,
            text,
            rows: vec![visible],
        }
    }

    fn draw_lines(
        &mut self,
        canvas: &mut Canvas<'_>,
        area: Rect,
        screen: &Screen,
        columns: &ColumnTexts,
        focus: Focus,
    ) {
        // Wrapped lines before the selected one may not all fit.
        let (lines, mut used) = (&self.row_cache.lines, 0);
        let upwards = lines[..=screen.at]
            .iter()
            .rev()
            .map(|line| self.fit_line(line, columns, area.h));
        let mut fitted = Vec::from_iter(upwards.take_while(|line| {
            used += line.rows.len();
            used <= usize::from(area.h)
        }));
        let mut rest = area;
        for (index, line) in lines.iter().enumerate().skip(screen.at + 1 - fitted.len()) {
            if rest.h == 0 {
                break;
            }
            self.drawn_rows.push((rest.y, line.row.pos));
            let fitted = fitted.pop().unwrap_or_else(|| self.fit_line(line, columns, rest.h));
            let (height, is_selected) = (fitted.rows.len() as u16, index == screen.at);
            let match_role = if is_selected {
                Role::SearchCurrent
            } else {
                Role::SearchMatch
            };
            self.draw_line(canvas, rest, &line.row, &fitted, match_role);
            if is_selected && focus == Focus::Focused && !self.nav.is_following {
                canvas.theme.highlight(canvas.frame, Rect { h: height, ..rest });
            }
            rest = Rect::new(rest.x, rest.y + height, rest.w, rest.h - height);
        }
        if screen.pending {
            let is_postponed = self.logs.has_postponed_lines();
            canvas.text(
                rest,
                if is_postponed { UNREAD_NOTICE } else { "loading\u{2026}" },
                Role::TextDim,
            );
        }
    }

    fn draw_line(&self, canvas: &mut Canvas<'_>, area: Rect, row: &Row, line: &FittedLine, match_role: Role) {
        let marks = canvas.theme.marks();
        if self.mark_width() > 0 {
            let mark = match self.mark_of(row) {
                _ if self.marked.lines.contains(&row.pos) => "+",
                _ if self.marked.range_start == Some(row.pos) => "V",
                Some(mark) if mark.bookmark => marks.marked,
                Some(mark) if mark.comment.is_some() => "\"",
                Some(_) => "#",
                None => " ",
            };
            canvas.text(area, mark, Role::TextInfo);
        }
        let area = indent(area, self.mark_width());
        draw_span(canvas, area, &line.gutter, 0..line.gutter.text.len(), match_role);
        let mut is_whole = true;
        for (index, span) in line.rows.iter().enumerate() {
            let left = if index == 0 {
                line.gutter.text.width()
            } else {
                self.row_cache.gutter.hanging_indent()
            };
            let fits = draw_span(
                canvas,
                indent(row_at(area, index), left as u16),
                &line.text,
                span.clone(),
                match_role,
            );
            is_whole = fits && line.text.text[span.end..].trim_start().is_empty();
        }
        let row_end = |width| indent(row_at(area, line.rows.len() - 1), area.w - width);
        if row.cut {
            canvas.text(row_end(4), " cut", Role::TextWarn);
        } else if !is_whole || line.text.is_partial {
            canvas.text(row_end(1), marks.more_right, Role::TextDim);
        }
    }
}
