//! Draws the timeline: the histogram with its marks and its axis, and the records.

use qd_core::{HumanDuration, Now, Record, Severity, Timestamp, Value};
use qd_frame::Frame;
use qd_os::text::escape_line;
use qd_tty::Rect;
use qd_ui::{
    Look, Role,
    pane_frame::{FrameState, PaneFrame},
};

use super::{Lower, Timeline};
use crate::{
    moment, put_wrapped,
    sheet::{count, put_line, wash},
};

/// Rows of the histogram, its marks and its axis.
const STRIP: u16 = 4;
const EIGHTHS: [&str; 9] = [
    " ", "\u{2581}", "\u{2582}", "\u{2583}", "\u{2584}", "\u{2585}", "\u{2586}", "\u{2587}", "\u{2588}",
];

const HELP: &str = "\
Left Right  move all panes by one bar       < >    longer, shorter bars
j k         move them to another record     n N    next warning, mark, pane
Enter 1-9   go to the record in its pane    l      each pane around it
/ * ! \\     filter, by pane, invert, clear  m @    save the filter, take one
d y         describe, copy as JSON          p      preview: only the strip
V E         mark a range, export a bundle   t G    time menu, live
Below the bars: ! alert  N note  x errors  w warnings  ^ the time cursor";

/// The mark of a record on the strip.
pub(super) fn mark(record: &Record) -> Option<(&'static str, Role)> {
    match record.get("event") {
        Some(Value::Str(event)) if &**event == "alert-fired" => Some(("!", Role::TextError)),
        Some(Value::Str(event)) if &**event == "note" => Some(("N", Role::TextInfo)),
        _ => None,
    }
}

const fn role(severity: Severity) -> Role {
    match severity {
        Severity::Trace | Severity::Debug => Role::LogDebug,
        Severity::Info => Role::LogInfo,
        Severity::Warn => Role::LogWarn,
        Severity::Error | Severity::Fatal => Role::LogError,
    }
}

/// What a row shows: of a structured log line its message, since the line begins with what has columns here.
fn message(record: &Record) -> &str {
    match record.get("message").or(record.get("msg")) {
        Some(Value::Str(text)) => text,
        _ => record.body(),
    }
}

fn fields(record: &Record) -> String {
    let given = record.fields().iter().filter(|(_, value)| *value != Value::Null);
    escape_line(
        &given
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join("  "),
    )
}

impl Timeline {
    pub(super) fn paint(&mut self, area: Rect, frame: &mut Frame, look: &Look) {
        let (room, now) = (area.h.saturating_sub(2), moment::now());
        let height = match self.lower {
            Lower::Nothing => STRIP + 2,
            _ if self.asked.around => (room / 2).max(22),
            _ => (room / 2).max(STRIP + 9),
        }
        .min(room);
        let outer = Rect::new(area.x, area.y + 1 + room - height, area.w, height);
        if outer.w < 20 || outer.h < STRIP + 2 {
            put_wrapped(frame, area, "no room for the timeline", look.style(Role::TextWarn));
            return;
        }
        self.strip = Rect::new(outer.x + 1, outer.y + 1, outer.w - 2, STRIP);
        if std::mem::replace(&mut self.asked.bars, self.strip.w) != self.strip.w {
            self.ask();
        }
        let title = match (self.asked.at.filter(|_| self.asked.around), self.text.as_str()) {
            (Some(at), _) => format!("timeline \u{25b8} around {}", at.time_of_day(&now.zone)),
            (None, "") => "timeline".to_owned(),
            (None, text) => format!("timeline  [{}]", escape_line(text)),
        };
        frame.fill(outer, look.blank(Role::Background));
        let peak = self.paint_strip(frame, look, &now);
        let searching = if self.found.searching { "searching \u{b7} " } else { "" };
        let right = format!("{searching}peak {} in {}", count(peak), HumanDuration(self.asked.step));
        PaneFrame {
            title: &title,
            right: &right,
            state: FrameState::Focused,
            scroll: None,
            ticks: &[],
        }
        .draw(frame, outer, look);

        let lower = Rect::new(self.strip.x, self.strip.bottom(), self.strip.w, height - STRIP - 2);
        let words = match (self.lower, self.selected(), &self.found.trouble) {
            (Lower::Help, ..) => HELP.to_owned(),
            (_, _, Some(why)) => escape_line(why),
            (_, None, _) if self.found.number != self.asked.number || self.found.searching => {
                "reading the recording".to_owned()
            }
            (_, None, _) if self.text.is_empty() => "nothing is recorded yet".to_owned(),
            (_, None, _) => "no record matches; \\ clears the filter".to_owned(),
            (Lower::Record, Some(r), _) => format!(
                "{} {} {}\n{}\n{}",
                r.wall(),
                r.severity(),
                escape_line(r.source().as_str()),
                escape_line(r.body()),
                fields(r)
            ),
            _ => return self.paint_rows(lower, frame, look, &now),
        };
        put_wrapped(frame, lower, &words, look.style(Role::Text));
    }

    /// Gives the height of the highest bar, in records.
    fn paint_strip(&self, frame: &mut Frame, look: &Look, now: &Now) -> u64 {
        let total = |counts: &[u64]| counts.iter().fold(0_u64, |sum, n| sum.saturating_add(*n));
        let peak = self.found.bars.iter().map(|bar| total(&bar.counts)).max().unwrap_or(0);
        let (strip, cursor) = (self.strip, moment::shared().1);
        let mut put = |x: u16, row: u16, text: &str, role| {
            frame.put_str(x, strip.y + row, strip.right() - x, &look.text(text), look.style(role))
        };
        let mut under = None;
        for (x, bar) in (strip.x..strip.right()).zip(&self.found.bars) {
            let within = |at: Timestamp| (bar.at..bar.at.after(self.asked.step)).contains(&at);
            let (letter, worst) = match (total(&bar.counts[4..]), bar.counts[3]) {
                (1.., _) => ("x", Role::LogError),
                (0, 1..) => ("w", Role::LogWarn),
                (0, 0) => (" ", Role::LogInfo),
            };
            let eighths = total(&bar.counts).saturating_mul(16).div_ceil(peak.max(1)) as usize;
            put(x, 0, EIGHTHS[eighths.saturating_sub(8)], worst);
            put(x, 1, EIGHTHS[eighths.min(8)], worst);
            let marked = self
                .found
                .marks
                .iter()
                .filter(|r| within(r.wall()))
                .filter_map(mark)
                .min();
            let (letter, role) = marked.unwrap_or((letter, worst));
            put(x, 2, letter, role);
            if (bar.at.0 / 1_000_000_000)
                .unsigned_abs()
                .is_multiple_of(15 * self.asked.step.as_secs())
                && strip.right() - x >= 9
            {
                put(
                    x,
                    3,
                    &format!("\u{2502}{}", bar.at.time_of_day(&now.zone)),
                    Role::TextDim,
                );
            }
            under = under.or(cursor.is_some_and(within).then_some(x));
        }
        if let Some(x) = under {
            put(x, 3, "^", Role::SearchCurrent);
        }
        peak
    }

    fn paint_rows(&mut self, area: Rect, frame: &mut Frame, look: &Look, now: &Now) {
        // The last line has the fields of the selected one.
        self.list = Rect {
            h: area.h.saturating_sub(1),
            ..area
        };
        let (rows, height, heads) = (&self.found.rows, usize::from(self.list.h), self.heads());
        self.top = self
            .top
            .min(self.row)
            .max((self.row + 1).saturating_sub(height))
            .min(rows.len().saturating_sub(height));
        let width = rows
            .iter()
            .map(|r| r.source().as_str().chars().count())
            .max()
            .unwrap_or(0)
            .min(12);
        for (y, (n, record)) in (area.y..self.list.bottom()).zip(rows.iter().enumerate().skip(self.top)) {
            let key = heads
                .iter()
                .take(9)
                .position(|head| *head == n)
                .map_or(" ".to_owned(), |key| (key + 1).to_string());
            let millis = record.wall().0.rem_euclid(1_000_000_000) / 1_000_000;
            let line = [
                (
                    format!("{}{key} ", if n == self.row { look.marks().pointer } else { " " }),
                    Role::TextInfo,
                ),
                (
                    format!("{}.{millis:03} ", record.wall().time_of_day(&now.zone)),
                    Role::TextDim,
                ),
                (format!("{:<5} ", record.severity()), role(record.severity())),
                (
                    format!("{:<width$.width$} ", escape_line(record.source().as_str())),
                    Role::TextInfo,
                ),
                (
                    escape_line(&message(record).chars().take(area.w.into()).collect::<String>()),
                    Role::Text,
                ),
            ];
            put_line(frame, area.x, y, area.right(), &line, look);
            if n == self.row {
                wash(frame, area, y, look);
                put_line(
                    frame,
                    area.x + 3,
                    self.list.bottom(),
                    area.right(),
                    &[(fields(record), Role::TextDim)],
                    look,
                );
            }
        }
    }
}
