//! The selected container's problems, charts and log, beside or below the table.

use std::{cell::RefCell, sync::Arc};

use qd_container::{Container, ContainerRow, LogLine, LogTail};
use qd_core::follow::FollowState;
use qd_kit::{Canvas, Focus, Line, TableAreas, format, indent, line, row_at};
use qd_tty::Rect;
use qd_ui::Role;

use super::{ContainerView, Context, charts, detail, task::Spawner};

/// From this width, the preview is beside the table, which then has room for the columns up to `memory`.
const SIDE_BY_SIDE_WIDTH: u16 = 140;
const MIN_TABLE_WIDTH: u16 = 76;
/// Below this height, there is no preview.
const MIN_HEIGHT: u16 = 12;
const MIN_TABLE_HEIGHT: u16 = 4;
/// The rows of the log that remain below the charts.
const MIN_LOG_HEIGHT: u16 = 10;

/// The log of the selected container. It is read only while something draws it.
#[derive(Default)]
pub(super) struct SelectedLog(RefCell<Option<(String, LogTail)>>);

/// Returns a log line without the colours and cursor movements that programs write for a terminal.
fn plain_text(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace('\t', "  ");
    let mut parts = text.split("\x1b[");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |plain, part| {
        let rest = part.trim_start_matches(|c| matches!(c, ' '..='?'));
        plain + rest.strip_prefix(|c| matches!(c, '@'..='~')).unwrap_or(rest)
    })
}

impl SelectedLog {
    /// Reads this container's log for the next few seconds. No new connection is made to an unreachable endpoint.
    fn renew(&self, row: &ContainerRow, spawner: &Spawner) {
        let (mut current, container) = (self.0.borrow_mut(), &row.container);
        if !(current.as_ref()).is_some_and(|(id, tail)| *id == container.id && tail.renew()) {
            let start = || LogTail::start(&spawner.runtime, Arc::clone(container), Arc::clone(&spawner.wake));
            *current = (!row.is_stale).then(|| (container.id.clone(), start()));
        }
    }

    pub(super) fn stop(&self) {
        self.0.take();
    }

    /// Returns up to `count` lines: the last of the log, and the reason if it is empty or cannot be read.
    pub(super) fn lines(&self, container: &Container, count: usize) -> Vec<Line> {
        let current = self.0.borrow();
        let tail = current.as_ref().filter(|(id, _)| *id == container.id);
        let (last, state) = tail
            .map(|(_, tail)| (tail.last(count), tail.state()))
            .unwrap_or_default();
        let format = |one: &LogLine| {
            let time = (format!("{} ", format::clock(one.time)), Role::TextDim);
            vec![time, (plain_text(&one.text), Role::Text)]
        };
        let mut lines = Vec::from_iter(last.iter().map(format));
        lines.extend(match state {
            FollowState::Reconnecting(error) => Some(line(format!("cannot read the log: {error}"), Role::TextError)),
            _ if !last.is_empty() => None,
            _ if tail.is_none() => Some(line(
                "cannot read the log: the endpoint is unreachable",
                Role::TextError,
            )),
            FollowState::Connecting => Some(line("reading the log\u{2026}", Role::TextDim)),
            _ => Some(line("no log lines yet", Role::TextDim)),
        });
        lines.split_off(lines.len().saturating_sub(count))
    }
}

/// Divides an area after some rows.
fn split_rows(area: Rect, rows: u16) -> [Rect; 2] {
    let h = rows.min(area.h);
    [Rect { h, ..area }, Rect::new(area.x, area.y + h, area.w, area.h - h)]
}

/// Divides an area into that of the table and the rest. Above the rest, the table has at most `max_height` rows.
fn split(area: Rect, table_rows: usize, max_height: u16) -> [Rect; 2] {
    if area.w >= SIDE_BY_SIDE_WIDTH {
        let w = (area.w / 20 * 9).max(MIN_TABLE_WIDTH);
        return [Rect { w, ..area }, indent(area, w + 1)];
    }
    let wanted = u16::try_from(table_rows + 1).unwrap_or(u16::MAX);
    split_rows(area, wanted.min(max_height).max(MIN_TABLE_HEIGHT))
}

fn draw_lines(canvas: &mut Canvas<'_>, area: Rect, lines: &[Line]) {
    for (index, line) in lines.iter().enumerate() {
        canvas.line(indent(row_at(area, index), 1), line);
    }
}

impl ContainerView {
    /// Draws the preview, or the charts of the details. Returns `None` to leave the layout to the kit.
    pub(super) fn draw_preview(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context) -> Option<TableAreas> {
        let row = super::selected(cx);
        let section = cx.is_detail_open().then_some(cx.detail.section);
        let has_room = area.h >= MIN_HEIGHT;
        let has_preview = section.is_none() && self.has_preview && has_room;
        match row.filter(|_| has_preview || section == Some(detail::LOGS)) {
            Some(row) => self.log.renew(row, &self.spawner),
            None => self.log.stop(),
        }
        let container = &row?.container;
        if section == Some(detail::USAGE) && has_room {
            let [table, rest] = split(area, cx.rows().len(), area.h / 4);
            let [header, plots] = split_rows(rest, 2);
            self.history.draw(&container.id, canvas, plots);
            return Some(TableAreas::new(table, header));
        }
        if !has_preview {
            return None;
        }
        let [table, preview] = split(area, cx.rows().len(), area.h / 2);
        let [header, body] = split_rows(preview, 1);
        let title = format!("{} \u{b7} p hides", container.name);
        canvas.header(header, (&[], 0), &title, Focus::Unfocused);
        let facts = detail::headlines(container, self.exits.describe(container));
        let [top, rest] = split_rows(body, (facts.len() as u16).min(body.h / 2));
        draw_lines(canvas, top, &facts);
        let chart_rows = (rest.h.saturating_sub(MIN_LOG_HEIGHT) / charts::MIN_HEIGHT).min(1 + u16::from(rest.h >= 32));
        let has_charts = container.is_active() || self.history.contains(&container.id);
        let [plots, log] = split_rows(rest, u16::from(has_charts) * chart_rows * charts::MIN_HEIGHT);
        self.history.draw(&container.id, canvas, plots);
        draw_lines(canvas, log, &self.log.lines(container, log.h.into()));
        Some(TableAreas::new(table, Rect::default()))
    }
}
