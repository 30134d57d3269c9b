//! The first tab: the verdict, the problems, the vitals, the services and the processes, which get rows in that order.
//! The Processes tab has the vitals too.

use std::{cell::RefCell, sync::Arc};

use qd_core::TimeContext;
use qd_host_model::{Finding, HostState};
use qd_kit::{Canvas, Focus, Line, TableAreas, format, indent, line, row_at};
use qd_pane::{MonitorHooks, view::no_match_text};
use qd_tty::Rect;
use qd_ui::Role;
use qd_watch_tables::{Item, Query, Row, Table, TableKind};

use super::{
    Context, FINDINGS, HostView,
    grid::{self, GridColumn},
    overview::{line_width, wrapped},
    problems::{Entry, ProblemList, evidence_lines},
    rows::accent,
    selected_item,
    services::{service_count, service_lines},
    vitals::Vitals,
};

/// From this width, two lists are side by side.
const TWO_COLUMN_WIDTH: u16 = 116;
/// The least width of the services beside another list.
const SERVICES_WIDTH: u16 = 70;
const MIN_CHARTS_WIDTH: u16 = 100;
/// The heights of the charts, with their titles and axes.
const MIN_CHART_HEIGHT: u16 = 4;
const MAX_CHART_HEIGHT: u16 = 8;
/// The rows that the lists keep when there are charts.
const MIN_LISTS_HEIGHT: u16 = 5;
/// Up to this height, the list of services displaces the charts.
const LONG_LIST_HEIGHT: u16 = 10;
/// The rows that a list needs, with its heading.
const MIN_LIST_HEIGHT: u16 = 3;
/// Longer lines of text are hard to follow.
const MAX_TEXT_WIDTH: u16 = 160;
/// The columns of the processes, each with its name in the table.
const PROCESS_COLUMNS: [(&str, GridColumn<'_>); 6] = [
    ("name", GridColumn::text("process", 15, 15)),
    ("pid", GridColumn::number("pid", 7)),
    ("cpu", GridColumn::number("cpu", 5)),
    ("memory", GridColumn::number("memory", 7)),
    ("user", GridColumn::text("user", 8, 8)),
    ("command", GridColumn::rest("command")),
];

/// Lines of text, below a heading if there is one.
struct Block {
    area: Rect,
    heading: Option<String>,
    lines: Vec<Line>,
}

#[derive(Default)]
struct Dashboard {
    blocks: Vec<Block>,
    /// The area of each listed finding, with its index.
    findings: Vec<(Rect, usize)>,
    /// The number of services for which there was no room.
    hidden_services: usize,
    table: Rect,
    detail: Rect,
}

/// The version, the tab and its selected row, whether that follows and its details are open and focused, and the area.
type DashboardKey = (u64, [usize; 2], [bool; 3], Rect);

/// The last dashboard. A pane is drawn more often than its snapshot changes.
#[derive(Default)]
pub(super) struct DashboardCache(RefCell<Option<(DashboardKey, Dashboard)>>);

impl DashboardCache {
    pub(super) fn hidden_services(&self) -> usize {
        let cache = self.0.borrow();
        cache.as_ref().map_or(0, |(_, dashboard)| dashboard.hidden_services)
    }

    /// Returns the index of the finding that was drawn at a position.
    pub(super) fn finding_at(&self, x: u16, y: u16) -> Option<usize> {
        let cache = self.0.borrow();
        let mut findings = cache.as_ref()?.1.findings.iter();
        findings.find_map(|(area, index)| area.contains(x, y).then_some(*index))
    }
}

fn height(rows: usize) -> u16 {
    u16::try_from(rows).unwrap_or(u16::MAX)
}

/// Returns the width between an area's margins.
fn text_width(area: Rect) -> u16 {
    area.w.saturating_sub(2)
}

/// Removes up to `rows` rows from the top of an area, and returns them.
fn take_rows(area: &mut Rect, rows: u16) -> Rect {
    let taken = Rect::new(area.x, area.y, area.w, rows.min(area.h));
    *area = Rect::new(area.x, area.y + taken.h, area.w, area.h - taken.h);
    taken
}

/// Returns the height of charts in at most this many rows, if they fit.
fn chart_height(area: Rect, rows: u16) -> Option<u16> {
    (area.w >= MIN_CHARTS_WIDTH && rows >= MIN_CHART_HEIGHT).then_some(rows.min(MAX_CHART_HEIGHT))
}

impl Dashboard {
    /// Adds lines at the top of an area, and removes their rows from it. Returns those rows.
    fn add(&mut self, area: &mut Rect, heading: Option<String>, lines: Vec<Line>) -> Rect {
        let area = take_rows(area, height(lines.len() + usize::from(heading.is_some())));
        self.blocks.push(Block { area, heading, lines });
        area
    }

    fn add_findings(&mut self, area: &mut Rect, entries: Vec<Entry>) {
        for entry in entries {
            let rows = self.add(area, None, entry.lines);
            self.findings.push((rows, entry.index));
        }
    }

    fn add_evidence(&mut self, area: &mut Rect, finding: &Finding) {
        let mut lines = evidence_lines(finding, text_width(*area));
        if area.h < MIN_LIST_HEIGHT || lines.is_empty() {
            return;
        }
        if lines.len() >= usize::from(area.h) {
            let hidden = lines.drain(usize::from(area.h - 2)..).count();
            lines.push(line(
                format!("  Enter: {}", format::plural(hidden as u64, "more line")),
                Role::TextDim,
            ));
        }
        self.add(area, Some("evidence".to_owned()), lines);
        take_rows(area, 1);
    }

    fn add_processes(&mut self, mut area: Rect, state: &Arc<HostState>) {
        if area.h < MIN_LIST_HEIGHT {
            return;
        }
        let query = Query {
            limit: Some(usize::from(area.h - 1)),
            ..Query::default()
        };
        let table = Table::new(TableKind::Processes, state, &query);
        let cells = |row: Row<'_>| {
            let role = |name| accent(&row, TableKind::Processes.column(name)?);
            Vec::from(PROCESS_COLUMNS.map(|(name, _)| (row.named_text(name), role(name).unwrap_or(Role::Text))))
        };
        let columns = PROCESS_COLUMNS.map(|(_, column)| column);
        let (heading, lines) = grid::layout(&columns, &Vec::from_iter(table.rows().map(cells)), text_width(area));
        self.add(&mut area, Some(heading), lines);
    }

    /// Fills an area with the services, the evidence and the processes.
    fn add_lists(&mut self, area: Rect, state: &Arc<HostState>, services: &Table, finding: Option<&Finding>) {
        let is_split = area.w >= TWO_COLUMN_WIDTH && (!services.is_empty() || finding.is_some());
        let mut left = Rect {
            w: if is_split {
                (area.w / 2).max(SERVICES_WIDTH)
            } else {
                area.w
            },
            ..area
        };
        let mut right = indent(area, left.w.saturating_add(1));
        self.hidden_services = service_count(services);
        if !services.is_empty() && left.h > 1 {
            // The evidence keeps half of the rows. The processes get only what the services leave.
            let shares_rows = !is_split && finding.is_some() && left.h >= 2 * MIN_LISTS_HEIGHT;
            let rows = if shares_rows { left.h / 2 } else { left.h };
            let (heading, lines) = service_lines(services, state, text_width(left), usize::from(rows - 1));
            self.hidden_services -= lines.len();
            self.add(&mut left, Some(heading), lines);
            take_rows(&mut left, 1);
        }
        if let Some(finding) = finding {
            self.add_evidence(if is_split { &mut right } else { &mut left }, finding);
        }
        self.add_processes(if is_split && right.h > left.h { right } else { left }, state);
    }

    fn draw(&self, canvas: &mut Canvas<'_>, selected: usize) {
        for block in self.blocks.iter().filter(|block| !block.area.is_empty()) {
            let mut area = block.area;
            if let Some(heading) = &block.heading {
                canvas.heading(take_rows(&mut area, 1), &format!(" {heading}"));
            }
            for (index, line) in block.lines.iter().enumerate() {
                canvas.line(indent(row_at(area, index), 1), line);
            }
        }
        // A bar marks all rows of the selection. A highlight of that size would outshine the text.
        if let Some((area, _)) = self
            .findings
            .iter()
            .find(|(_, index)| *index == selected && self.findings.len() > 1)
        {
            (0..area.h).for_each(|row| canvas.select(row_at(*area, row.into()), Focus::Unfocused));
        }
    }
}

impl HostView {
    /// Draws everything but the table and the details, and returns their areas.
    pub(super) fn draw_dashboard(&self, canvas: &mut Canvas<'_>, area: Rect, cx: &Context) -> TableAreas {
        let flags = [cx.is_following(FINDINGS), cx.is_detail_open(), cx.is_detail_focused()];
        let key = (self.version, [cx.tab(), cx.selected_index()], flags, area);
        let mut cache = self.dashboard.0.borrow_mut();
        cache.take_if(|(cached, _)| *cached != key);
        let (_, dashboard) = cache.get_or_insert_with(|| (key, self.arrange(area, cx)));
        dashboard.draw(canvas, cx.selected_index());
        TableAreas::new(dashboard.table, dashboard.detail)
    }

    fn arrange(&self, mut area: Rect, cx: &Context) -> Dashboard {
        let (mut out, columns) = (Dashboard::default(), text_width(area));
        let Some(state) = self.state() else {
            out.add(
                &mut area,
                None,
                wrapped(&self.missing_state_text(), columns, Role::TextDim),
            );
            return out;
        };
        let vitals = Vitals::new(state, &self.snapshot.trend);
        if cx.tab() != FINDINGS {
            let lines = match chart_height(area, area.h / 5) {
                Some(rows) => [vitals.charts(columns.into(), rows.into()), vec![Line::new()]].concat(),
                None if area.h > MIN_LISTS_HEIGHT => vec![vitals.single_row(columns.into())],
                None => Vec::new(),
            };
            out.add(&mut area, None, lines);
            out.table = area;
            return out;
        }
        let rows = self.lists[FINDINGS].rows(state);
        let list = ProblemList {
            table: &rows.table,
            fold: rows.fold.as_ref().filter(|_| !cx.is_detail_open()),
            facts: &self.facts,
            clock: TimeContext::local(state.sample.time),
            selected: cx.selected_index(),
            // Without a problem, the other rows stay short until the user moves to them.
            is_expanded: !cx.is_detail_open() && (self.problem_count() > 0 || !cx.is_following(FINDINGS)),
            columns: columns.min(MAX_TEXT_WIDTH),
        };
        if !cx.is_detail_open() {
            return self.arrange_overview(area, state, &list, &vitals, cx);
        }
        // A low pane shows only the part that has the focus.
        if !self.is_small() || !cx.is_detail_focused() {
            let entries = list.entries(if self.is_small() { area.h } else { area.h / 4 }.into());
            out.add_findings(&mut area, entries);
        }
        out.detail = area;
        out
    }

    fn arrange_overview(
        &self,
        mut area: Rect,
        state: &Arc<HostState>,
        list: &ProblemList<'_>,
        vitals: &Vitals,
        cx: &Context,
    ) -> Dashboard {
        let (mut out, columns, services) = (Dashboard::default(), text_width(area), self.all_services(state));
        let below = area.h.saturating_sub(1);
        let rows = match self.problem_count() {
            _ if !list.is_expanded => below / 5,
            // Ended findings and information do not displace the services.
            0 | 1 => (below / 2).max(7).min(below),
            _ => below,
        };
        // The lowest pane leaves them out until it grows, or a filter asks for them.
        let is_omitted = rows == 0 && !list.is_expanded && self.lists[FINDINGS].filter_text.is_empty();
        let entries = if is_omitted {
            Vec::new()
        } else {
            list.entries(rows.into())
        };
        let mut notes = Vec::new();
        if list.table.is_empty() && list.table.total() > 0 {
            notes.push(line(no_match_text(list.table.total() as u64), Role::TextDim));
        }
        notes.extend(self.gap_lines(columns));
        let used = height(entries.iter().map(|entry| entry.lines.len()).sum::<usize>() + notes.len());
        let spare = below.saturating_sub(used);
        let services_height = height(service_count(services) + 1);
        // The services get their rows first. A long list still leaves the lowest charts.
        let after_services = spare.saturating_sub(services_height.max(MIN_LISTS_HEIGHT));
        let beside_long_list = spare.saturating_sub(LONG_LIST_HEIGHT).min(MIN_CHART_HEIGHT);
        let chart_share = (spare / 3 + 2).max(MIN_CHART_HEIGHT);
        let charts = chart_height(area, after_services.max(beside_long_list).min(chart_share));
        // Blank rows separate the parts while the lists can spare them.
        let needed = charts.map_or(services_height.max(MIN_LIST_HEIGHT), |rows| {
            rows + services_height.max(MIN_LISTS_HEIGHT - 1)
        });
        let blanks = spare.saturating_sub(needed);

        let mut verdict = vec![self.verdict_span(state)];
        let rest = usize::from(columns).saturating_sub(line_width(&verdict));
        if charts.is_some() {
            verdict.push((self.verdict_context(state, rest), Role::TextDim));
        } else {
            let row = vitals.single_row(rest.saturating_sub(3));
            verdict.push((" ".repeat(rest - line_width(&row)), Role::Text));
            verdict.extend(row);
        }
        // The frame has the verdict too, so it yields its row to a headline that needs it.
        if entries
            .first()
            .is_none_or(|entry| !list.is_expanded || entry.lines.len() <= usize::from(below))
        {
            out.add(&mut area, None, vec![verdict]);
        }
        take_rows(
            &mut area,
            (list.is_expanded && used > 0 && blanks > 1 + u16::from(charts.is_some())).into(),
        );
        out.add(&mut area, None, notes);
        out.add_findings(&mut area, entries);
        take_rows(&mut area, (blanks > 0).into());
        if let Some(rows) = charts {
            out.add(&mut area, None, vitals.charts(columns.into(), rows.into()));
            take_rows(&mut area, (blanks > 1).into());
        }
        let finding = match selected_item(cx) {
            Some(Item::Finding(finding)) if list.is_expanded => Some(&**finding),
            _ => None,
        };
        out.add_lists(area, state, services, finding);
        out
    }
}
