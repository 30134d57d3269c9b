//! The pane's layout: tab bar, table or custom body, details, charts and status line.

use std::time::Duration;

use qd_core::EngineState;
use qd_frame::Frame;
use qd_tty::{Rect, Size};
use qd_ui::{ResolvedTheme, Role};
use ratatui::layout::{
    Constraint::{Fill, Length, Percentage},
    Direction::{Horizontal, Vertical},
};

use super::{ResourcePane, rows_of};
use crate::{
    Canvas, Chart, Cursor, Detail, Focus, View,
    canvas::{indent, row_at, split, to_u16},
    context::Modal,
    format,
    hooks::HookAccess,
    row::section_headings,
};

/// From this width, details are drawn beside a table instead of below it.
const SIDE_BY_SIDE_WIDTH: u16 = 140;
/// Below this height, only the part with the focus is drawn.
const MIN_SPLIT_HEIGHT: u16 = 10;
/// From this height, charts get rows even if the table could use them.
const ALWAYS_CHART_HEIGHT: u16 = 16;
const MIN_CHART_HEIGHT: u16 = 5;
const MAX_CHART_HEIGHT: u16 = 10;
/// The height to which charts grow into rows that would otherwise stay blank.
const MAX_GROWN_CHART_HEIGHT: u16 = 20;
/// The rows that a [`crate::Tab::table_first`] tab gives to its overview before it has charts.
const MIN_OVERVIEW_HEIGHT: u16 = 9;
const MIN_CHART_WIDTH: u16 = 30;

impl<V: View> ResourcePane<V> {
    /// Draws the pane and returns the text cursor.
    pub fn draw(&mut self, frame: &mut Frame, area: Rect, theme: &ResolvedTheme, focus: Focus) -> Cursor {
        (self.area, self.cx.due) = (area, None);
        (self.detail_area, self.prompt_area) = (None, None);
        self.cx.height = area.h;
        self.update_with_focus(focus);
        self.fills_screen = super::zoom::fills_screen(area, frame.size());
        self.cx.tabs.iter_mut().for_each(|state| state.table.hide());
        let mut canvas = Canvas { frame, theme };
        canvas.clear(area);
        let cursor = match self.view.engine().map(|engine| engine.state()) {
            Some(state) if !state.is_running() && self.cx.modal.is_none() => {
                draw_engine_state(&mut canvas, area, V::KIND, &state)
            }
            _ => self.draw_parts(&mut canvas, area, focus),
        };
        if self.screen.size() != area.size() {
            self.screen.resize(area.size());
        }
        for y in 0..area.h {
            let row = frame.row(area.y + y).iter().skip(area.x.into());
            self.screen
                .row_mut(y)
                .iter_mut()
                .zip(row)
                .for_each(|(copy, cell)| *copy = *cell);
        }
        cursor.filter(|_| focus == Focus::Focused)
    }

    fn draw_parts(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus) -> Cursor {
        let has_tabs = self.view.tabs().iter().filter(|tab| !tab.is_panel).count() > 1;
        let is_bare = self.cx.is_compact() && self.cx.main_tab == 0;
        let has_tab_bar = has_tabs && area.h > 5 && !is_bare;
        let (banners, summary) = (self.view.overview_hooks().banners(), self.view.summary(&self.cx));
        if let Some(Modal::Prompt(prompt, action)) = &mut self.cx.modal
            && let Some(help) = self.view.dialog_hooks().prompt_help(action)
        {
            prompt.help = help;
        }
        let footer_height = match &self.cx.modal {
            Some(Modal::Filter(filter)) => filter.prompt.height(area.w),
            Some(Modal::Prompt(prompt, _) | Modal::TimePrompt(prompt)) => prompt.height(area.w),
            Some(Modal::Confirm(confirm, _)) => confirm.height(area.w),
            _ => self
                .cx
                .status
                .message_height(area.w)
                .max(u16::from(summary.is_some() && area.h > 2)),
        };
        let banner_height = to_u16(banners.len()).min(area.h / 4);
        // A question names the exact change, so a compact pane gives it all the rows that it needs.
        let max_footer_height = match self.cx.modal {
            Some(Modal::Confirm(..)) if self.cx.is_compact() => area.h,
            _ => (area.h / 2).max(2),
        };
        let footer_height = footer_height.min(max_footer_height).min(area.h);
        let heights = [
            Length(has_tab_bar.into()),
            Fill(1),
            Length(banner_height),
            Length(footer_height),
        ];
        let [tab_bar, main, banner_area, footer] = split(area, Vertical, heights);

        let mut spare = self.draw_tab_bar(canvas, tab_bar);
        let cursor = self.draw_main(canvas, main, focus);
        for (index, banner) in banners.iter().enumerate() {
            canvas.line(indent(row_at(banner_area, index), 1), banner);
        }
        self.prompt_area = matches!(self.cx.modal, Some(Modal::Filter(_) | Modal::Prompt(..))).then_some(footer);
        let caret = match &self.cx.modal {
            Some(Modal::Filter(filter)) => filter.prompt.draw(canvas, footer),
            Some(Modal::Prompt(prompt, _) | Modal::TimePrompt(prompt)) => prompt.draw(canvas, footer),
            Some(Modal::Confirm(confirm, _)) => confirm.draw(canvas, footer),
            _ => {
                // Drawing a custom body can change what the summary refers to.
                let summary = if self.tab().is_table() {
                    summary
                } else {
                    self.view.summary(&self.cx)
                };
                let rest = self.cx.status.draw(canvas, footer, &summary.unwrap_or_default());
                spare = if has_tab_bar { spare } else { rest };
                cursor
            }
        };
        let mut metrics = self.view.overview_hooks().metrics(&self.cx);
        while !metrics.is_empty() && !canvas.text_right(spare, &metrics.join("  "), Role::TextDim) {
            metrics.pop();
        }
        caret
    }

    fn draw_main(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus) -> Cursor {
        self.update_menu();
        match &mut self.cx.modal {
            _ if area.is_empty() => {}
            Some(Modal::Menu(menu)) => menu.draw(canvas, area),
            Some(Modal::Page(page)) => page.draw(canvas, area, Focus::Focused),
            Some(Modal::Form(form, _)) => return form.draw(canvas, area),
            _ => return self.draw_split(canvas, area, focus),
        }
        None
    }

    /// Draws the current tab, and the details or the panel if one is open.
    fn draw_split(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus) -> Cursor {
        let (main_tab, panel) = (self.cx.main_tab, self.cx.panel);
        let has_detail = self.is_detail_visible();
        let is_second_focused = self.cx.is_detail_focused() || panel.is_some();
        // Views rely on this call for every draw, even if the details then cover the result.
        let areas = panel
            .is_none()
            .then(|| self.view.overview_hooks().draw_around_table(canvas, area, &self.cx));
        if self.zoom.is_some() {
            canvas.clear(area);
            self.draw_detail(canvas, area);
            return None;
        }
        if let Some(areas) = areas.flatten() {
            // An unfocused pane marks its selection without a highlight, which would draw the eye from the prompt.
            let is_focused = focus == Focus::Focused && !is_second_focused;
            self.draw_table(canvas, areas.table, main_tab, is_focused.into());
            if has_detail && !areas.detail.is_empty() {
                self.draw_detail(canvas, areas.detail);
            }
            return None;
        }
        let tab = &self.view.tabs()[main_tab];
        let (is_table, is_fixed, is_table_first) = (tab.is_table(), tab.has_fixed_detail, tab.is_table_first);
        let [first, second] = if !has_detail && panel.is_none() {
            [area, Rect::default()]
        } else if area.h < MIN_SPLIT_HEIGHT {
            if is_second_focused || !is_table {
                [Rect::default(), area]
            } else {
                [area, Rect::default()]
            }
        } else if is_table && !is_fixed && area.w >= SIDE_BY_SIDE_WIDTH {
            let [first, _, second] = split(area, Horizontal, [Percentage(45), Length(1), Fill(1)]);
            [first, second]
        } else {
            let height = if is_fixed {
                let has_charts =
                    area.h >= ALWAYS_CHART_HEIGHT && !self.view.overview_hooks().charts(&self.cx).is_empty();
                let charts = if has_charts {
                    (area.h / 4).max(MIN_CHART_HEIGHT)
                } else {
                    0
                };
                self.table_height(main_tab).saturating_add(charts).min(area.h / 5 * 3)
            } else if is_table_first {
                self.table_height(main_tab).min(area.h / 3)
            } else if is_table {
                (area.h / 3).clamp(4, 12)
            } else {
                area.h * 2 / 5
            };
            split(area, Vertical, [Length(height), Fill(1)])
        };
        let mut cursor = None;
        if !is_table && !first.is_empty() {
            cursor = self.view.body_hooks_mut().draw_body(
                canvas,
                first,
                if is_second_focused { Focus::Unfocused } else { focus },
                &mut self.cx,
            );
        } else if is_table && (second.is_empty() || is_fixed) {
            self.draw_dashboard(canvas, first, (!is_second_focused).into());
        } else if is_table {
            self.draw_table(canvas, first, main_tab, (!is_second_focused).into());
        }
        if second.is_empty() {
        } else if has_detail {
            self.draw_detail(canvas, second);
        } else if let Some(panel) = panel {
            let title = format!("{} \u{b7} Esc closes", self.view.tabs()[panel].name);
            canvas.header(second, (&[], 0), &title, Focus::Focused);
            self.draw_table(
                canvas,
                Rect::new(second.x, second.y + 1, second.w, second.h - 1),
                panel,
                Focus::Focused,
            );
        }
        cursor.filter(|_| !is_second_focused)
    }

    fn table_height(&self, tab: usize) -> u16 {
        let stored = &self.cx.tabs[tab].rows;
        let headings = section_headings(stored).flatten().count();
        let rows = to_u16(rows_of(&self.view, tab, stored).row_count() + headings);
        if self.view.tabs()[tab].is_table_first {
            rows.saturating_add(u16::from(rows > 0))
        } else {
            rows.saturating_add(1).max(3)
        }
    }

    /// Draws the current tab's table, and the overview and charts in the space below it.
    fn draw_dashboard(&mut self, canvas: &mut Canvas<'_>, area: Rect, focus: Focus) {
        let (wanted, charts) = (
            self.table_height(self.cx.main_tab),
            self.view.overview_hooks().charts(&self.cx),
        );
        let is_table_first = self.view.tabs()[self.cx.main_tab].is_table_first;
        let chart_height = match area.h {
            height if is_table_first && height.saturating_sub(wanted) < MIN_OVERVIEW_HEIGHT + MIN_CHART_HEIGHT => 0,
            _ if charts.is_empty() || area.w < MIN_CHART_WIDTH => 0,
            height if height >= ALWAYS_CHART_HEIGHT => (height / 4)
                .clamp(MIN_CHART_HEIGHT, MAX_CHART_HEIGHT)
                .min(height.saturating_sub(wanted).max(MIN_CHART_HEIGHT)),
            height if height.saturating_sub(wanted) >= MIN_CHART_HEIGHT => MIN_CHART_HEIGHT,
            _ => 0,
        };
        let rest = area.h - chart_height;
        let table_share = if is_table_first { rest } else { rest.div_ceil(2).max(3) };
        let size = Size::new(area.w.saturating_sub(2), rest - wanted.min(table_share).min(rest));
        let mut overview = self.view.overview_hooks().overview(size, &self.cx);
        overview.truncate(size.rows.into());
        let overview_height = to_u16(overview.len());
        let table_height = wanted.min(rest - overview_height);
        let spare = (rest - table_height - overview_height).saturating_sub(1);
        let follows = self.view.tabs()[self.cx.main_tab].follows;
        // A stream soon needs the spare rows itself.
        let max_height = if follows {
            MAX_CHART_HEIGHT
        } else {
            MAX_GROWN_CHART_HEIGHT
        };
        let chart_height = if chart_height == 0 {
            0
        } else {
            (chart_height + spare).min(chart_height.max(area.h / 2)).min(max_height)
        };
        // Charts stay close to their table, unless each new row of a stream would move them.
        let mut area = area;
        if chart_height > 0 && !follows {
            area.h = area.h.min(table_height + overview_height + 1 + chart_height);
        }
        let table = if overview.is_empty() {
            area.h - chart_height
        } else {
            table_height
        };
        let [table, lines, chart_area] = split(area, Vertical, [Length(table), Fill(1), Length(chart_height)]);

        self.draw_table(canvas, table, self.cx.main_tab, focus);
        for (index, line) in overview.iter().enumerate() {
            canvas.line(indent(row_at(lines, index), 1), line);
        }
        if draw_charts(canvas, chart_area, &charts) {
            self.cx.redraw_in(Duration::from_secs(1));
        }
    }

    fn draw_table(&mut self, canvas: &mut Canvas<'_>, area: Rect, tab: usize, focus: Focus) {
        let state = &mut self.cx.tabs[tab];
        let rows = rows_of(&self.view, tab, &state.rows);
        state
            .table
            .draw(canvas, area, &self.view.tabs()[tab].columns, rows, focus);
        if rows.row_count() == 0 && area.h > 1 {
            let text = match state.filter {
                Some(_) if state.total > 0 => format!(
                    "0 of {} match the filter \u{b7} Esc clears it",
                    format::grouped(state.total as u64)
                ),
                _ => self.view.empty_text(tab),
            };
            canvas.paragraph(
                indent(Rect::new(area.x, area.y + 1, area.w, area.h - 1), 2),
                &text,
                Role::TextDim,
            );
        }
    }

    fn draw_detail(&mut self, canvas: &mut Canvas<'_>, area: Rect) {
        let width = area.w.saturating_sub(2);
        let key = self.view.detail_version(&self.cx).map(|version| (width, version));
        let is_frozen = self.cx.detail.content.is_tail && self.cx.detail.offset() > 0;
        if !is_frozen && (key.is_none() || key != self.detail_key) {
            let detail = self.view.detail(width, &self.cx);
            self.cx
                .detail
                .set(detail.unwrap_or_else(|| Detail::new("nothing is selected", Vec::new())));
            self.detail_key = key;
        }
        let focus = self.cx.is_detail_focused().into();
        self.cx.detail.draw(canvas, area, focus);
        self.detail_area = Some(Rect::new(area.x + 1, area.y + 1, width, area.h.saturating_sub(1)));
    }
}

/// Draws as many charts as fit side by side. Returns whether one of them changes as time passes.
fn draw_charts(canvas: &mut Canvas<'_>, area: Rect, charts: &[Chart]) -> bool {
    let count = (area.w / MIN_CHART_WIDTH).min(to_u16(charts.len()));
    let Some(width) = area.w.checked_div(count).filter(|_| area.h > 0) else {
        return false;
    };
    let mut is_active = false;
    for (index, chart) in (0..count).zip(charts) {
        chart.draw(canvas, Rect::new(area.x + index * width + 1, area.y, width - 2, area.h));
        is_active |= chart.is_active(width);
    }
    is_active
}

fn draw_engine_state(canvas: &mut Canvas<'_>, area: Rect, kind: &str, state: &EngineState) -> Cursor {
    let (text, role) = match (state, state.failure()) {
        (EngineState::BackingOff { .. }, Some(failure)) => (
            format!(
                "The {kind} engine failed.\n{}\nIt retries automatically; r retries now.",
                failure.message
            ),
            Role::TextError,
        ),
        (_, Some(failure)) => (
            format!("The {kind} engine failed.\n{}\nr restarts it.", failure.message),
            Role::TextError,
        ),
        (EngineState::Stopped(_), _) => (format!("The {kind} engine has stopped; r restarts it."), Role::TextDim),
        (state, None) => (state.as_str().to_owned(), Role::TextDim),
    };
    canvas.paragraph(area, &text, role);
    None
}
