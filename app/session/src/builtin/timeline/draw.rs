//! Draws the timeline: the histogram with its marks and axis, and the records.

use qd_core::{HumanDuration, Record, Timestamp, Value, filter::FieldType};
use qd_kit::{
    Canvas, Column, Detail, Focus, Row, Table,
    format::{clock, count, severity_role},
    indent, line, row_at,
};
use qd_os::text::escape_line;
use qd_tty::Rect;
use qd_ui::{
    Role,
    pane_frame::{FrameState, PaneFrame},
    width,
};

use super::{Content, SearchState, Timeline};

/// The rows of the histogram, its marks and its axis.
const STRIP_ROWS: u16 = 4;
const EIGHTHS: [&str; 9] = [
    " ", "\u{2581}", "\u{2582}", "\u{2583}", "\u{2584}", "\u{2585}", "\u{2586}", "\u{2587}", "\u{2588}",
];

const HELP: &str = "\
Left Right  move all panes by one bar       < >    longer, shorter bars
j k         move them to another record     n N    next warning, mark, pane
Enter 1-9   go to the record in its pane    l      each pane at that time
/ * ! \\     filter, by pane, invert, clear  m @    save, load a filter
d y         describe, copy as JSON          p      show only the histogram
V E         mark a range, export a bundle   t G    time menu, live
Below the bars: ! alert  N note  x errors  w warnings  ^ the time cursor";

/// Returns the mark below the histogram for an alert, an incident or a note.
pub(super) fn mark(record: &Record) -> Option<(&'static str, Role)> {
    match record.get("event") {
        Some(Value::Str(event)) if matches!(&**event, "alert-fired" | "incident-began") => Some(("!", Role::TextError)),
        Some(Value::Str(event)) if &**event == "note" => Some(("N", Role::TextInfo)),
        _ => None,
    }
}

/// Returns a row's text. A structured log line gives only its message, since its time and level have columns.
fn message(record: &Record) -> &str {
    match record.get("message").or(record.get("msg")) {
        Some(Value::Str(text)) => text,
        _ => record.body(),
    }
}

fn fields(record: &Record) -> String {
    let present = record.fields().iter().filter(|(_, value)| *value != Value::Null);
    Vec::from_iter(present.map(|(name, value)| format!("{name}={value}"))).join("  ")
}

impl Timeline {
    /// Draws the timeline at the bottom of the screen, between the bars.
    pub(super) fn draw_box(&mut self, canvas: &mut Canvas<'_>, screen: Rect) {
        let available = screen.h.saturating_sub(2);
        let height = match self.content {
            Content::Nothing if self.prompt.is_none() => STRIP_ROWS + 2,
            _ if self.query.around => (available / 2).max(22),
            Content::Record | Content::Help => (available / 2).max(STRIP_ROWS + 10),
            _ => (available / 2).max(STRIP_ROWS + 9),
        }
        .min(available);
        let outer = Rect::new(screen.x, screen.y + 1 + available - height, screen.w, height);
        if outer.w < 20 || outer.h < STRIP_ROWS + 2 {
            canvas.paragraph(screen, "the screen is too small for the timeline", Role::TextWarn);
            return;
        }
        self.strip = Rect::new(outer.x + 1, outer.y + 1, outer.w - 2, STRIP_ROWS);
        if std::mem::replace(&mut self.query.bars, self.strip.w) != self.strip.w {
            self.reload();
        }
        let title = match (self.query.at.filter(|_| self.query.around), self.filter.as_str()) {
            (Some(at), _) => format!("timeline \u{25b8} around {}", clock(at)),
            (None, "") => "timeline".to_owned(),
            (None, filter) => format!("timeline  [{}]", escape_line(filter)),
        };
        canvas.clear(outer);
        let peak = self.draw_strip(canvas);
        let right = match self.data.search {
            SearchState::Running(percent) => format!("searching {percent}%"),
            SearchState::Cancelled(percent) => format!("search cancelled at {percent}%"),
            SearchState::Complete => format!("peak {} in {}", count(peak), HumanDuration(self.query.step)),
        };
        PaneFrame {
            title: &title,
            right: &right,
            state: FrameState::Focused,
            scroll: None,
            ticks: &[],
        }
        .draw(canvas.frame, outer, canvas.theme);

        let (x, w) = (self.strip.x, self.strip.w);
        let prompt_height = self
            .prompt
            .as_ref()
            .map_or(0, |(filter, _)| filter.prompt.height(w))
            .min(height - 2);
        self.draw_content(
            canvas,
            Rect::new(
                x,
                self.strip.bottom(),
                w,
                (height - 2).saturating_sub(STRIP_ROWS + prompt_height),
            ),
        );
        if let Some((filter, _)) = &self.prompt {
            let area = Rect::new(x, outer.bottom() - 1 - prompt_height, w, prompt_height);
            canvas.clear(area);
            let cursor = filter.prompt.draw(canvas, area);
            canvas.frame.set_cursor(cursor);
        }
    }

    fn draw_content(&mut self, canvas: &mut Canvas<'_>, area: Rect) {
        self.list = Rect::default();
        let detail = match (self.content, self.selected(), &self.data.error) {
            (Content::Help, ..) => Detail::new(
                "keys \u{b7} Esc closes",
                HELP.lines().map(|text| line(text, Role::Text)).collect(),
            ),
            (_, None, error) | (_, _, error @ Some(_)) => {
                let text = match error {
                    Some(error) => error,
                    None if self.data.number != self.query.number || self.data.search.is_running() => {
                        "reading the recording"
                    }
                    None if self.data.search != SearchState::Complete => {
                        "no record matched before the search was cancelled"
                    }
                    None if self.filter.is_empty() => "nothing is recorded yet",
                    None => "no record matches; \\ clears the filter",
                };
                canvas.paragraph(area, text, Role::Text);
                return;
            }
            (Content::Record, Some(record), None) => Detail::new(
                format!("{} {} {}", record.wall(), record.severity(), record.source().as_str()),
                vec![line(record.body(), Role::Text), line(fields(record), Role::TextDim)],
            ),
            _ => return self.draw_records(canvas, area),
        };
        self.detail.is_wrapped = true;
        self.detail.set(detail);
        if !area.is_empty() {
            self.detail.draw(canvas, area, Focus::Focused);
        }
    }

    /// Returns the number of records in the highest bar.
    fn draw_strip(&self, canvas: &mut Canvas<'_>) -> u64 {
        let total = |counts: &[u64]| counts.iter().fold(0_u64, |sum, n| sum.saturating_add(*n));
        let peak = self.data.bars.iter().map(|bar| total(&bar.counts)).max().unwrap_or(0);
        let (strip, step, cursor) = (self.strip, self.query.step, self.time.get());
        let mut put =
            |column: u16, row: usize, text: &str, role| canvas.text(indent(row_at(strip, row), column), text, role);
        let mut cursor_column = None;
        for (column, bar) in (0..strip.w).zip(&self.data.bars) {
            let contains = |at: Timestamp| (bar.at..bar.at.after(step)).contains(&at);
            let (letter, worst) = match (total(&bar.counts[4..]), bar.counts[3]) {
                (1.., _) => ("x", Role::LogError),
                (0, 1..) => ("w", Role::LogWarn),
                (0, 0) => (" ", Role::LogInfo),
            };
            let eighths = total(&bar.counts).saturating_mul(16).div_ceil(peak.max(1)) as usize;
            put(column, 0, EIGHTHS[eighths.saturating_sub(8)], worst);
            put(column, 1, EIGHTHS[eighths.min(8)], worst);
            let marks = self.data.marks.iter().filter(|record| contains(record.wall()));
            let (letter, role) = marks.filter_map(mark).min().unwrap_or((letter, worst));
            put(column, 2, letter, role);
            let second = (bar.at.0 / 1_000_000_000).unsigned_abs();
            if second.is_multiple_of(15 * step.as_secs()) && strip.w - column >= 9 {
                put(column, 3, &format!("\u{2502}{}", clock(bar.at)), Role::TextDim);
            }
            cursor_column = cursor_column.or(cursor.is_some_and(contains).then_some(column));
        }
        if let Some(column) = cursor_column {
            put(column, 3, "^", Role::SearchCurrent);
        }
        peak
    }

    /// Draws the records, and the fields of the selected one on the last row.
    fn draw_records(&mut self, canvas: &mut Canvas<'_>, area: Rect) {
        self.list = Rect {
            h: area.h.saturating_sub(1),
            ..area
        };
        let (records, height) = (&self.data.rows, usize::from(self.list.h));
        self.top = self
            .top
            .min(self.row)
            .max((self.row + 1).saturating_sub(height))
            .min(records.len().saturating_sub(height));
        for (digit, row) in (1..=9).zip(self.source_rows()) {
            if let Some(offset) = row.checked_sub(self.top) {
                canvas.text(indent(row_at(self.list, offset), 1), &digit.to_string(), Role::TextInfo);
            }
        }
        let row = |(index, record): (usize, &Record)| {
            let millis = record.wall().0.rem_euclid(1_000_000_000) / 1_000_000;
            Row::new(index.to_string(), ())
                .text(format!(" {}.{millis:03}", clock(record.wall())))
                .accent(Role::TextDim)
                .text(record.severity().to_string())
                .accent(severity_role(Some(record.severity())))
                .text(record.source().as_str())
                .accent(Role::TextInfo)
                .text(String::from_iter(message(record).chars().take(area.w.into())))
        };
        // The table gets only the visible rows, so that the selection keeps its screen row when the records reload.
        let rows = Vec::from_iter(records.iter().enumerate().skip(self.top).take(height).map(row));
        let source_width = records
            .iter()
            .map(|record| width(record.source().as_str()))
            .max()
            .unwrap_or(0)
            .min(12) as u16
            + 1;
        let widths = [14, 6, source_width, area.w.saturating_sub(25 + source_width)];
        let mut table = Table::default();
        table.select(self.row.to_string());
        table.sync(&rows);
        table.draw(
            canvas,
            self.list,
            &widths.map(|width| Column::new("", width, FieldType::Text, "")),
            &rows,
            Focus::Focused,
        );
        canvas.text(
            indent(row_at(area, height), 3),
            &self.selected().map(fields).unwrap_or_default(),
            Role::TextDim,
        );
    }
}
