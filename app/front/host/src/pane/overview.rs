//! The lines and charts below a table: block devices, interfaces and connections.

use std::sync::Arc;

use qd_host_model::{Edge, HostState};
use qd_kit::{Chart, Line, line};
use qd_os::text::escape_line;
use qd_tty::Size;
use qd_ui::{Role, width};
use qd_watch_tables::{Column, Format, Query, Row, Sort, Table, TableKind, Visibility, edge_text};

use super::{
    Context, DISKS, HostView, NETWORK, SERVICES, charts,
    grid::{self, GridColumn},
    rows::{accent, edge_role},
};

/// The rows that a list needs, with its header and a blank line.
const MIN_LIST_ROWS: usize = 4;
const MAX_NAME_WIDTH: usize = 24;
const WIDE_COLUMNS: u16 = 118;
/// A lower pane gives the rows of the charts to a long list of sockets.
const ALWAYS_CHART_HEIGHT: u16 = 30;
const SHORT_LIST_ROWS: usize = 8;

/// The version and tab that an overview was made for.
type CacheKey = (u64, usize);

/// The last overview and charts. A pane is drawn more often than its snapshot changes.
#[derive(Default)]
pub(super) struct OverviewCache {
    lines: Option<((CacheKey, Size), Vec<Line>)>,
    charts: Option<(CacheKey, Vec<Chart>)>,
}

impl HostView {
    pub(super) fn cached_charts(&self, cx: &Context) -> Vec<Chart> {
        let (tab, mut cache) = (cx.main_tab(), self.overview.borrow_mut());
        let is_long = |state| self.lists[tab].rows(state).table.len() > SHORT_LIST_ROWS;
        if tab == NETWORK && self.size.rows < ALWAYS_CHART_HEIGHT && self.state().is_some_and(is_long) {
            return Vec::new();
        }
        cache.charts.take_if(|(key, _)| *key != (self.version, tab));
        let is_past = self.live_blocker().is_some();
        let build = || ((self.version, tab), charts::charts(&self.snapshot, tab, is_past));
        cache.charts.get_or_insert_with(build).1.clone()
    }

    pub(super) fn cached_overview(&self, size: Size, cx: &Context) -> Vec<Line> {
        let key = ((self.version, cx.main_tab()), size);
        let lines = &mut self.overview.borrow_mut().lines;
        lines.take_if(|(cached, _)| *cached != key);
        let build = || {
            let lines = match (self.state(), cx.main_tab()) {
                (Some(state), DISKS) if !self.is_small() => devices(TableKind::Disks, state, size),
                (Some(state), NETWORK) if !self.is_small() && self.lists[NETWORK].origin.is_none() => {
                    let is_long = self.lists[NETWORK].rows(state).table.len() > SHORT_LIST_ROWS;
                    let rows = size.rows.min(self.size.rows / if is_long { 4 } else { 3 });
                    devices(TableKind::Interfaces, state, Size::new(size.cols, rows))
                }
                (Some(state), SERVICES) => connections(&self.service_edges(state), size),
                _ => Vec::new(),
            };
            (key, lines)
        };
        lines.get_or_insert_with(build).1.clone()
    }

    pub(super) fn missing_state_text(&self) -> String {
        let waiting = match self.live_blocker() {
            Some(_) => "loading the history\u{2026}",
            None => "taking the first sample\u{2026}",
        };
        self.snapshot.notice.clone().unwrap_or_else(|| waiting.to_owned())
    }
}

pub(super) fn wrapped(text: &str, columns: u16, role: Role) -> Vec<Line> {
    let text = escape_line(text);
    let rows = qd_ui::wrap(&text, columns.max(1).into());
    rows.into_iter().map(|row| line(&text[row], role)).collect()
}

pub(super) fn line_width(line: &[(String, Role)]) -> usize {
    line.iter().map(|(text, _)| width(text)).sum()
}

/// Returns as many edges as fit.
fn connections(edges: &[Edge], size: Size) -> Vec<Line> {
    let (rows, mut lines) = (usize::from(size.rows), Vec::new());
    if rows >= MIN_LIST_ROWS {
        let heading = if edges.is_empty() {
            "no TCP connections are open"
        } else {
            "connections: client \u{2192} address (server)"
        };
        lines.extend([Line::new(), line(heading, Role::TextDim)]);
    }
    for (index, edge) in edges.iter().enumerate() {
        let text = wrapped(&edge_text(edge), size.cols, edge_role(edge));
        let remaining = edges.len() - index;
        if index > 0 && lines.len() + text.len() + usize::from(remaining > 1) > rows {
            lines.push(line(format!("{remaining:>4} more \u{b7} E lists all"), Role::TextDim));
            break;
        }
        lines.extend(text);
    }
    lines
}

/// Returns the block devices or interfaces that have moved the most data. That order stays still, unlike one by rate.
fn devices(kind: TableKind, state: &Arc<HostState>, size: Size) -> Vec<Line> {
    let (totals, more) = match kind {
        TableKind::Disks => (["write_total", "read_total"], "B lists all"),
        _ => (["in_total", "out_total"], "I lists all"),
    };
    let sort = totals.into_iter().filter_map(|name| kind.column(name));
    let query = Query {
        sort: sort.map(Sort::natural).collect(),
        ..Query::default()
    };
    let table = Table::new(kind, state, &query);
    let room = usize::from(size.rows).saturating_sub(2);
    if table.is_empty() || room < 2 {
        return Vec::new();
    }
    let count = if table.len() > room { room - 1 } else { table.len() };
    let mut lines = vec![Line::new()];
    lines.extend(table_lines(&table, size.cols, count));
    if count < table.len() {
        let hidden = table.len() - count;
        lines.push(line(format!(" {hidden} more \u{b7} {more}"), Role::TextDim));
    }
    lines
}

/// Formats the header and the first rows of a table.
fn table_lines(table: &Table, columns: u16, count: usize) -> Vec<Line> {
    let is_shown = |column: &&Column| {
        column.visibility == Visibility::Always || column.visibility == Visibility::Wide && columns >= WIDE_COLUMNS
    };
    let shown: Vec<_> = table.kind().columns().iter().filter(is_shown).collect();
    let grid_column = |column: &&Column| match column.format {
        Format::Name | Format::Bool | Format::Text => {
            GridColumn::text(column.label, column.label.len(), MAX_NAME_WIDTH)
        }
        _ => GridColumn::number(column.label, usize::from(column.width).saturating_sub(1)),
    };
    let cells = |row: Row<'_>| {
        Vec::from_iter(
            shown
                .iter()
                .map(|column| (row.text(column), accent(&row, column).unwrap_or(Role::Text))),
        )
    };
    let rows = Vec::from_iter(table.rows().take(count).map(cells));
    let (heading, mut lines) = grid::layout(
        &Vec::from_iter(shown.iter().map(grid_column)),
        &rows,
        columns.saturating_sub(1),
    );
    lines.insert(0, line(heading.to_uppercase(), Role::TextInfo));
    lines
        .into_iter()
        .map(|row| [line(" ", Role::Text), row].concat())
        .collect()
}
